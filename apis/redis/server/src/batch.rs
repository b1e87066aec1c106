//! Executes pipelined commands together. The first write and all commands after it are combined into a single command
//! in the Raft log.
//!
//! ```text
//! GET a   GET b   SET c 1   GET c   PING   INCR d
//! └─ one read ─┘  └─ one command of the log ┘        replies are sent in this order
//! ```
//!
//! A read that follows a write goes through the log too. That way it sees the write, and needs no separate read round
//! (a confirmation of the read index by a majority).

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_base::limits;
use quorate_base::memory::{Charge, SMALL_BYTES_MAX};
use quorate_member::{Error, time_slice};
use quorate_proto::quorate::command::{RedisCommand, RedisCommands};
use quorate_redis::command::{Run, Spec, flag};
use quorate_redis::reply::{Data, Error as Refusal, RecordedCall, Replies, Reply};
use quorate_redis::{View, declares_reads_only};
use quorate_state::RequestError;
use quorate_tasks::clock;

use super::connection::Connection;
use super::output::{memory_bytes, own_bytes};
use super::service::WrittenPart;
use super::session::{Call, Session};

/// A pipeline with scripts is aborted once it has run for this long and its client has disconnected. Shorter pipelines
/// run to completion, because some clients half-close right after sending.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

/// One item of a batch: either a reply that is already known, or a command to execute.
enum Step {
    Reply(Reply),
    Call { call: Call, database: usize },
}

/// Commands to execute together. Replies that are already known, such as errors, keep their place between the commands.
#[derive(Default)]
pub(super) struct Batch {
    /// The steps in order. The flag says whether the step's reply is sent to the client (see CLIENT REPLY).
    steps: Vec<(Step, bool)>,
    calls: usize,
    /// Total size of the calls' arguments.
    bytes: usize,
    writes: bool,
    has_script: bool,
}

impl Batch {
    pub(super) fn push_reply(&mut self, reply: Reply, is_wanted: bool) {
        self.steps.push((Step::Reply(reply), is_wanted));
    }

    pub(super) fn push_call(&mut self, call: Call, database: usize, is_wanted: bool) {
        self.calls += 1;
        self.bytes += bytes(&call);
        self.writes |= writes(&call);
        self.has_script |= call.spec.name.starts_with("eval");
        self.steps.push((Step::Call { call, database }, is_wanted));
    }

    /// Whether there is space for `call`.
    pub(super) fn fits(&self, call: &Call) -> bool {
        self.calls < limits::REDIS_PIPELINE_MAX
            && self.bytes + bytes(call) <= limits::REDIS_REQUEST_BYTES_MAX / 2
    }

    /// Whether any of the calls writes.
    pub(super) fn has_writes(&self) -> bool {
        self.writes
    }

    /// Whether any of the calls executes a script.
    pub(super) fn has_script(&self) -> bool {
        self.has_script
    }
}

/// The replies to a pipeline that is executed in parts. The replies of all parts together have the same size limit as
/// the replies of a single part.
#[derive(Default)]
struct PipelineReplies {
    all: Vec<Reply>,
    bytes: usize,
}

impl PipelineReplies {
    fn extend(&mut self, replies: Vec<Reply>) {
        self.bytes += replies.iter().map(Reply::bytes).sum::<usize>();
        self.all.extend(replies);
    }

    fn is_full(&self) -> bool {
        self.bytes > Replies::BYTES_MAX
    }

    /// Adds an error reply for each of `count` commands that are not executed.
    fn refuse(&mut self, count: usize) {
        self.all.extend(vec![Reply::Error(Replies::REFUSAL); count]);
    }
}

/// Why a write has failed.
pub(super) enum WriteFailure {
    /// The write was executed entirely or not at all.
    Whole(Error),
    /// A split write has stopped between its parts.
    Partial(Refusal),
}

impl From<Error> for WriteFailure {
    fn from(error: Error) -> WriteFailure {
        WriteFailure::Whole(error)
    }
}

impl WriteFailure {
    /// The replies to the failed write and to the rest of its pipeline, `count` in all.
    pub(super) fn into_replies(self, count: usize) -> Vec<Reply> {
        match self {
            WriteFailure::Whole(error) => vec![Reply::Error(to_redis_error(&error)); count],
            WriteFailure::Partial(error) => {
                let rest = "ERR an earlier command has failed; the command was not executed";
                let mut replies = vec![Reply::Error(error)];
                replies.resize(count, Reply::Error(Refusal::new(rest)));
                replies
            }
        }
    }
}

/// Approximate size of `call` in the log.
fn bytes(call: &Call) -> usize {
    call.arguments.iter().map(|argument| argument.len() + 8).sum()
}

/// Converts an error of the member to a Redis error. The first word tells client libraries whether they can safely
/// retry: CLUSTERDOWN and TRYAGAIN mean that the command was certainly not executed.
pub(super) fn to_redis_error(error: &Error) -> Refusal {
    refusal_of(error).unwrap_or_else(|| {
        Refusal(format!("ERR {error}; it is unknown whether the command was executed").into())
    })
}

/// Whether a write that has failed with `error` may still take effect.
pub(super) fn is_unknown(error: &Error) -> bool {
    refusal_of(error).is_none()
}

/// The Redis error for `error`, if the command was certainly not executed.
fn refusal_of(error: &Error) -> Option<Refusal> {
    Some(match error {
        Error::NoLeader | Error::TimeoutNoLeader | Error::NotCapable => {
            Refusal(format!("CLUSTERDOWN {error}; the command was not executed").into())
        }
        Error::TooManyRequests => {
            Refusal::new("TRYAGAIN too many requests; the command was not executed")
        }
        Error::Request(RequestError::NoSpace) => {
            Refusal::new("OOM the disk of the cluster is full; delete something")
        }
        Error::NoMemory | Error::OutOfMemory(_) => Refusal(format!("OOM {error}").into()),
        Error::Request(refusal) => Refusal(format!("ERR {refusal}").into()),
        _ => return None,
    })
}

/// Whether a command can increase memory usage. True for scripts.
pub(super) fn uses_memory(spec: &Spec) -> bool {
    spec.is(flag::DENYOOM) || matches!(spec.name, "eval" | "evalsha")
}

fn writes(call: &Call) -> bool {
    matches!(call.spec.run, Run::Write(_))
}

/// Attaches a SLOWLOG record to the reply of a command that was executed in parts.
fn recorded(command: &RedisCommand, reply: Reply, began: Instant) -> Reply {
    reply.with_call(RecordedCall {
        database: command.database as usize,
        arguments: command.arguments.clone(),
        took: clock::now().saturating_duration_since(began),
        is_in_script: false,
    })
}

impl Session {
    /// Waits while CLIENT PAUSE applies to one of `calls`.
    pub(super) fn wait_while_paused<'a, I: Iterator<Item = &'a Call>>(
        &'a self,
        calls: I,
    ) -> impl Future<Output = ()> + use<'a, I> {
        let calls = self.api.registry.is_paused().then(|| calls.collect::<Vec<_>>());
        async move {
            let Some(calls) = calls else { return };
            let mut writes = false;
            for call in calls {
                writes = writes || self.is_paused_write(call).await;
            }
            self.api.registry.wait_while_paused(writes).await;
        }
    }

    /// Whether CLIENT PAUSE WRITE applies to a command.
    async fn is_paused_write(&self, call: &Call) -> bool {
        match call.spec.name {
            "eval_ro" | "evalsha_ro" | "script" | "config" => false,
            "eval" => !declares_reads_only(&call.arguments[1]),
            "evalsha" => !self.api.service.has_read_only_script(&call.arguments[1]).await,
            _ => writes(call),
        }
    }

    /// Executes `batch` and writes its replies.
    pub(super) async fn execute(&mut self, batch: Batch, connection: &mut Connection) {
        time_slice::yield_if_over().await;
        let mut calls = Vec::with_capacity(batch.calls);
        let mut order = Vec::with_capacity(batch.steps.len());
        for (step, is_wanted) in batch.steps {
            order.push(match step {
                Step::Reply(reply) => (Some(reply), is_wanted),
                Step::Call { call, database } => {
                    calls.push((call, database));
                    (None, is_wanted)
                }
            });
        }
        let replies = match calls.is_empty() {
            true => Vec::new(),
            false if connection.unsent_bytes() <= SMALL_BYTES_MAX => {
                self.execute_calls(calls, batch.has_script.then_some(&mut *connection)).await
            }
            // Keep sending while the commands run: they may be waiting for memory that unsent replies still hold.
            false => Box::pin(connection.send_during(self.execute_calls(calls, None))).await,
        };
        let mut replies = replies.into_iter();
        let wanted = order.into_iter().filter_map(|(reply, is_wanted)| {
            let reply = reply.or_else(|| replies.next()).expect("each command has a reply");
            is_wanted.then_some(reply)
        });
        let wanted = wanted.collect();
        self.write_replies(wanted, connection).await;
        self.push_invalidations(connection).await;
        self.wait_sent(connection).await;
    }

    /// Executes commands in order, each in its database, and records statistics. Returns one reply per command. If
    /// `connection` is given, a long pipeline is aborted when the client disconnects.
    async fn execute_calls(
        &mut self,
        calls: Vec<(Call, usize)>,
        connection: Option<&mut Connection>,
    ) -> Vec<Reply> {
        let first = calls.first().map(|(call, _)| call.arguments.clone());
        let names: Vec<&'static str> = calls.iter().map(|(call, _)| call.full_name).collect();
        calls.iter().for_each(|(call, database)| self.show_to_monitors(*database, call));
        let keys = || {
            let keys_of = |(call, database): &(Call, usize)| -> Vec<(usize, Data)> {
                let keys = call.spec.keys_of(&call.arguments).into_iter();
                keys.map(|key| (*database, Data::from(&key[..]))).collect()
            };
            calls.iter().flat_map(keys_of).collect()
        };
        self.api.service.pubsub().yield_to_woken(keys).await;
        let began = clock::now();
        self.trace_scripts(names.iter().copied()).await;
        let mut replies = self.execute_in_parts(calls, connection).await;
        let is_single = replies.len() == 1;
        replies.iter_mut().for_each(|reply| self.show_recorded(reply, is_single));
        let took = clock::now().saturating_duration_since(began);
        let each = took / u32::try_from(names.len().max(1)).unwrap_or(u32::MAX);
        let stats = &self.api.registry.stats;
        names.iter().zip(&replies).for_each(|(name, reply)| stats.ran(name, each, Some(reply)));
        if is_single {
            self.api
                .registry
                .record_duration(Some(&self.entry), took, || first.unwrap_or_default());
        }
        replies
    }

    /// Like [`Session::execute_calls`], but records no statistics. Used for blocking commands, which are executed
    /// repeatedly.
    pub(super) async fn try_execute(&mut self, calls: Vec<(Call, usize)>) -> Vec<Reply> {
        let mut replies = self.execute_in_parts(calls, None).await;
        replies.iter_mut().for_each(|reply| drop(reply.take_calls()));
        replies
    }

    async fn execute_in_parts(
        &mut self,
        calls: Vec<(Call, usize)>,
        connection: Option<&mut Connection>,
    ) -> Vec<Reply> {
        let first_write = calls.iter().position(|(call, _)| writes(call)).unwrap_or(calls.len());
        self.wait_while_paused(calls.iter().map(|(call, _)| call)).await;
        let mut commands: Vec<RedisCommand> = calls
            .into_iter()
            .map(|(call, database)| RedisCommand {
                database: u32::try_from(database).unwrap_or(0),
                arguments: call.arguments,
            })
            .collect();
        // The first write and all commands after it.
        let ordered = commands.split_off(first_write);
        let mut replies = self.read_in_parts(commands).await;
        if !ordered.is_empty() {
            self.write_in_parts(ordered, &mut replies, connection).await;
        }
        replies.all
    }

    /// Executes read-only commands, and reserves the memory for their replies. If there is not enough memory, drops the
    /// replies, waits for memory, and executes the commands again.
    async fn read_in_parts(&mut self, commands: Vec<RedisCommand>) -> PipelineReplies {
        let count = commands.len();
        if count == 0 {
            return PipelineReplies::default();
        }
        self.reply_memory = None;
        let parts = self.api.service.split_pipeline(commands);
        let mut memory = Charge::new(self.memory.consumer());
        loop {
            if let Some(replies) = self.try_read(&parts, &mut memory).await {
                self.reply_memory = Some(memory);
                return replies;
            }
            if let Err(refusal) = memory.wait_for_retry().await {
                let all = results_or_errors(Err(refusal.into()), count);
                return PipelineReplies { all, bytes: 0 };
            }
        }
    }

    /// Executes read-only commands. Returns `None` if `memory` cannot reserve space for the replies.
    async fn try_read(
        &self,
        parts: &[Vec<RedisCommand>],
        memory: &mut Charge,
    ) -> Option<PipelineReplies> {
        let mut replies = PipelineReplies::default();
        let mut reserved = 0;
        let mut reserve = |more: &[Reply]| {
            reserved += memory_bytes(more);
            memory.try_reserve(reserved)
        };
        for part in parts {
            if replies.is_full() {
                replies.refuse(part.len());
                continue;
            }
            time_slice::yield_if_over().await;
            let read = self.read(part, &mut reserve).await.transpose()?;
            // Report these errors as retryable: a read has no effect.
            let read = read.map_err(|error| match error {
                Error::Timeout | Error::TimeoutApplied | Error::LeaderChanged => Error::NoLeader,
                error => error,
            });
            replies.extend(results_or_errors(read.map(Some), part.len()));
        }
        Some(replies)
    }

    /// Executes commands through the log. Commands that take a long time are spread over several entries.
    async fn write_in_parts(
        &mut self,
        commands: Vec<RedisCommand>,
        replies: &mut PipelineReplies,
        mut connection: Option<&mut Connection>,
    ) {
        let began = connection.is_some().then(clock::now);
        let mut left = commands.len();
        let mut parts = VecDeque::from(self.api.service.split_pipeline(commands));
        let mut held_bytes = 0;
        while let Some(part) = parts.pop_front() {
            if replies.is_full() || !self.memory.consumer().has_room_for(held_bytes) {
                return replies.refuse(left);
            }
            if let Some(connection) = &mut connection
                && began.is_some_and(|began| clock::now() >= began + ABANDONED_AFTER)
                && (self.entry.is_killed.load(Relaxed) || connection.has_ended().await)
            {
                self.is_closing = true;
                let refusal =
                    Refusal::new("ERR the connection has ended; the command was not executed");
                return replies.extend(vec![Reply::Error(refusal); left]);
            }
            let written = match self.write_part(part).await {
                Ok(written) => written,
                // Fail the remaining commands too: executing them would break the order.
                Err(failure) => return replies.extend(failure.into_replies(left)),
            };
            left -= written.replies.len();
            if left > 0 {
                held_bytes += written.replies.iter().map(own_bytes).sum::<usize>();
            }
            replies.extend(written.replies);
            written.deferred.into_iter().rev().for_each(|part| parts.push_front(part));
        }
    }

    /// Executes as many commands of a part as fit into one entry.
    async fn write_part(&self, part: Vec<RedisCommand>) -> Result<WrittenPart, WriteFailure> {
        if part.len() > 1 {
            return Ok(self.api.service.write_part(&self.client, part).await?);
        }
        let replies = self.write(part).await?.unwrap_or_default();
        Ok(WrittenPart { replies, ..WrittenPart::default() })
    }

    /// Executes commands through the log. A single command that is too long for one entry is executed in steps.
    pub(super) async fn write(
        &self,
        commands: Vec<RedisCommand>,
    ) -> Result<Option<Vec<Reply>>, WriteFailure> {
        let began = clock::now();
        if let [command] = &commands[..]
            && let Some(split) = self.split(command, true).await?
            && let Some(reply) = self.write_split(command.database, split).await?
        {
            return Ok(Some(vec![recorded(command, reply, began)]));
        }
        let commands = RedisCommands { commands, ..RedisCommands::default() };
        Ok(self.api.service.write(&self.client, commands).await?)
    }

    /// Executes read-only commands. Returns `None` if `reserve` refuses the memory for some of their replies.
    async fn read(
        &self,
        commands: &[RedisCommand],
        reserve: &mut impl FnMut(&[Reply]) -> bool,
    ) -> Result<Option<Vec<Reply>>, Error> {
        let is_no_touch = self.entry.info.lock().is_no_touch;
        let began = clock::now();
        if let [command] = commands
            && let Some(split) = self.split(command, false).await?
        {
            let replies = self.read_split(command.database, split, is_no_touch, reserve).await?;
            let record = |reply| recorded(command, reply, began);
            return Ok(replies.map(|all| all.into_iter().map(record).collect()));
        }
        let touches_keys = |at: usize| touches_keys(is_no_touch, &commands[at].arguments);
        let replies = self
            .api
            .service
            .read_all(&self.client, self.allows_stale, commands, touches_keys)
            .await?;
        Ok(reserve(&replies).then_some(replies))
    }

    /// If any client uses MONITOR, makes scripts record the commands that they call. Must be called before scripts are
    /// executed.
    pub(super) async fn trace_scripts(&self, mut commands: impl Iterator<Item = &'static str>) {
        let registry = &self.api.registry;
        let is_on = registry.monitor_count.load(Relaxed) > 0;
        if !commands.any(|name| name.starts_with("eval"))
            || !registry.traces_scripts.swap(is_on, Relaxed) && !is_on
        {
            return;
        }
        let set = |view: &View<'_>| view.trace_scripts(is_on);
        // Ignore an error here: if this read fails, the script fails as well.
        drop(self.api.service.read(&self.client, 0, true, set).await);
    }

    /// Takes the records of executed commands that are attached to `reply`, and passes them on. Commands called by a
    /// script are sent to MONITOR clients, and slow commands are added to SLOWLOG. If `is_single` is set, the client's
    /// own command is skipped here: the caller adds it to SLOWLOG with the total time that the client has waited.
    pub(super) fn show_recorded(&self, reply: &mut Reply, is_single: bool) {
        let registry = &self.api.registry;
        for RecordedCall { database, arguments, took, is_in_script } in reply.take_calls() {
            if is_in_script {
                registry.show_to_monitors("lua", database, &arguments);
                registry.record_duration(None, took, || arguments);
            } else if !is_single {
                registry.record_duration(Some(&self.entry), took, || arguments);
            }
        }
    }

    /// Counts a command, and sends it to clients that use MONITOR. As in Redis, administrative commands are not sent.
    pub(super) fn show_to_monitors(&self, database: usize, call: &Call) {
        self.api.registry.counts.commands.fetch_add(1, Relaxed);
        if !call.spec.is(flag::ADMIN) {
            let address = &self.entry.address;
            self.api.registry.show_to_monitors(address, database, call.shown_arguments());
        }
    }
}

/// Whether a command counts as an access to its keys for eviction. After CLIENT NO-TOUCH, only TOUCH counts.
pub(super) fn touches_keys(is_no_touch: bool, arguments: &[Bytes]) -> bool {
    !is_no_touch || arguments[0].eq_ignore_ascii_case(b"touch")
}

/// Returns the replies to `count` commands. If the attempt failed, each command gets the same error.
fn results_or_errors(result: Result<Option<Vec<Reply>>, Error>, count: usize) -> Vec<Reply> {
    match result {
        Ok(replies) => replies.unwrap_or_default(),
        Err(error) => vec![Reply::Error(to_redis_error(&error)); count],
    }
}
