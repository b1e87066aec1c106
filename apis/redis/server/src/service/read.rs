//! Reads Redis keys. Commands that may take long run on a blocking thread. On a worker thread, they would delay all
//! clients of that thread, including clients that renew leases.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_member::{Client, Error};
use quorate_proto::quorate::command::{RedisCommand, RedisCommands};
use quorate_redis::reply::{Replies, Reply};
use quorate_redis::{Notice, View, command};
use quorate_state::{Limits, State, steps_in};
use quorate_tasks as tasks;
use tokio::sync::Semaphore;

use super::RedisService;

/// Reads up to this estimated duration run on the worker thread.
const INLINE_NANOS_MAX: u64 = 2_000_000;
/// The estimated time per argument: a lookup and an element of the reply.
const ARGUMENT_NANOS: u64 = 200;

thread_local! {
    /// Allows only one long read per worker thread at a time, because the apply loop has to wait for all reads that
    /// have begun.
    static LONG_READS: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// The result of one attempt to execute commands.
struct Attempt {
    replies: Vec<Reply>,
    /// Key-miss notifications for the keys that were not found.
    misses: Vec<Notice>,
    /// Whether the attempt found a key that has expired according to this member's clock, but not yet according to the
    /// log.
    is_late: bool,
}

/// One attempt to execute read-only commands; see [`RedisService::read_all`].
struct Reads<'a> {
    commands: &'a [RedisCommand],
    touches_keys: &'a dyn Fn(usize) -> bool,
    is_repeated: bool,
}

impl RedisService {
    /// Reads database `number` with `read`, which may be called twice. The read is linearizable unless the client
    /// accepts stale data.
    ///
    /// # Errors
    /// See [`Reads::barrier`](quorate_member::Reads::barrier).
    pub async fn read<T>(
        &self,
        client: &Client,
        number: usize,
        allows_stale: bool,
        read: impl Fn(&View<'_>) -> T,
    ) -> Result<T, Error> {
        if !allows_stale {
            self.member.reads.barrier(client.worker()).await?;
        }
        let mut is_repeated = false;
        loop {
            {
                let state = self.member.reads.state().await;
                let view = self.view(&state, number, is_repeated);
                let found = read(&view);
                if !view.is_late() || allows_stale {
                    return Ok(found);
                }
            }
            self.expire_due_keys(client).await?;
            is_repeated = true;
        }
    }

    /// Executes read-only commands on one consistent state of the keys, and returns their replies. `touches_keys` takes
    /// the position of a command, and returns whether that command counts as a use of its keys for eviction.
    ///
    /// # Errors
    /// See [`RedisService::read`].
    pub async fn read_all(
        self: &Arc<Self>,
        client: &Client,
        allows_stale: bool,
        commands: &[RedisCommand],
        touches_keys: impl Fn(usize) -> bool,
    ) -> Result<Vec<Reply>, Error> {
        if !allows_stale {
            self.member.reads.barrier(client.worker()).await?;
        }
        let mut is_repeated = false;
        loop {
            let inline = {
                let state = self.member.reads.state().await;
                let reads = Reads { commands, touches_keys: &touches_keys, is_repeated };
                let execute = || self.execute_reads(&state, client, reads);
                is_short(&state, commands).then(execute)
            };
            let attempt = match inline {
                Some(attempt) => attempt,
                None => {
                    let are_uses = (0..commands.len()).map(&touches_keys).collect();
                    // Box this rarely used future, so that it does not enlarge the future of every call.
                    Box::pin(self.execute_long_reads(client, commands, are_uses, is_repeated))
                        .await?
                }
            };
            if !attempt.is_late || allows_stale {
                self.local.pubsub.deliver(attempt.misses);
                return Ok(attempt.replies);
            }
            drop(attempt);
            self.expire_due_keys(client).await?;
            is_repeated = true;
        }
    }

    /// Runs [`RedisService::execute_reads`] on a blocking thread.
    async fn execute_long_reads(
        self: &Arc<Self>,
        client: &Client,
        commands: &[RedisCommand],
        are_uses: Vec<bool>,
        is_repeated: bool,
    ) -> Result<Attempt, Error> {
        let permit = LONG_READS.with(Arc::clone).acquire_owned().await;
        // First let all entries that were waiting for the previous read be applied. If entries and long reads
        // alternated, a follower would fall further and further behind.
        self.node.health.wait_backlog_applied().await;
        self.node.state.wait_readable().await;
        let service = Arc::clone(self);
        let client = client.clone();
        let commands = commands.to_vec();
        let read = tasks::spawn_blocking(move || {
            let reads =
                Reads { commands: &commands, touches_keys: &|at| are_uses[at], is_repeated };
            let execute = |state: &State| service.execute_reads(state, &client, reads);
            // Pass the permit back with the result instead of releasing it here. That way, no other long read begins
            // before the caller can reserve memory for the replies.
            (service.node.state.read_long(execute), permit)
        });
        // The task can only fail when the member is stopping: a panic exits the process.
        read.await.map(|(attempt, _permit)| attempt).map_err(|_| Error::Stopped)
    }

    fn execute_reads(&self, state: &State, client: &Client, reads: Reads<'_>) -> Attempt {
        let Reads { commands, touches_keys, is_repeated } = reads;
        let view = self.view(state, 0, is_repeated);
        let mut misses = Vec::new();
        let mut tracking_steps = super::tracking::STEPS_MAX;
        let mut began = view.stopwatch();
        let mut one = |(at, command): (usize, &RedisCommand)| {
            let number = command.database as usize;
            // Check permissions here and not before the read barrier, so that they are as current as the keys.
            match state.permits_redis(client.caller(), number, &command.arguments) {
                Ok(()) => {
                    self.record_read(&view, command, touches_keys(at));
                    self.track_read(client, &command.arguments, &mut tracking_steps);
                    let reply = view.call_in(number, &command.arguments);
                    if !matches!(reply, Reply::Error(_)) {
                        misses.extend(view.misses(number, &command.arguments));
                    }
                    view.timed(number, &command.arguments, reply, &mut began)
                }
                Err(refusal) => Reply::Error(refusal),
            }
        };
        let mut replies = Replies::default();
        commands.iter().enumerate().for_each(|command| replies.add(|| one(command)));
        Attempt { replies: replies.into_vec(), misses, is_late: view.is_late() }
    }

    /// Registers the keys of a command if `client` may cache them. The caller holds the state's lock.
    fn track_read(&self, client: &Client, arguments: &[Bytes], steps_left: &mut usize) {
        let tracker = client.tracker();
        if tracker.tracks_reads
            && let Ok(spec) = command::checked(arguments)
        {
            self.local.tracking.register(tracker.id, &spec.keys_of(arguments), steps_left);
        }
    }

    /// Creates the view of the keys for a read. A repeated read uses the state's time instead of this member's clock.
    /// If it used this member's clock, it could find keys that have expired since the first attempt, and would have to
    /// be repeated once more. While many keys are expiring, a command like KEYS would be repeated again and again.
    fn view<'a>(&self, state: &'a State, number: usize, is_repeated: bool) -> View<'a> {
        let own_ms = || self.node.clocks.now_ms() + self.local.clock.missing_ms(&self.node);
        let clock_ms = if is_repeated { 0 } else { own_ms() };
        // Computing the limits takes a lock that all workers share.
        let bytes_max = match self.local.read_bytes_max.load(Relaxed) {
            0 => self.member.limits().scratch_bytes,
            known => known,
        };
        let steps = steps_in(self.member.options().command_time_limit);
        let limits = Limits { steps, scratch_bytes: bytes_max, ..Limits::default() };
        state.redis_within(limits, number, clock_ms, fastrand::u64(..))
    }

    /// Writes an empty entry, whose timestamp expires the same keys on all members.
    async fn expire_due_keys(&self, client: &Client) -> Result<(), Error> {
        self.write(client, RedisCommands::default()).await.map(drop)
    }
}

/// Whether `commands` may run on the worker thread.
fn is_short(state: &State, commands: &[RedisCommand]) -> bool {
    let mut nanos = 0_u64;
    commands.iter().all(|RedisCommand { database, arguments }| {
        nanos += arguments.len() as u64 * ARGUMENT_NANOS;
        // Skip the estimate if there are too many arguments, because computing it visits every argument.
        if nanos <= INLINE_NANOS_MAX {
            nanos = nanos
                .saturating_add(state.redis(*database as usize, 0, 0).read_nanos_max(arguments));
        }
        nanos <= INLINE_NANOS_MAX
    })
}
