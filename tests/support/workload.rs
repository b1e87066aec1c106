//! A randomised client workload, drawn from a seed, that runs on any implementation of [`ClusterClient`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join, join_all};
use quorate_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchResponse};

use super::history::{Call, History, Op, Outcome, Reply, Watched};

mod holders;
mod lists;
mod pairs;
pub mod request;
mod watchers;

use watchers::Watcher;

/// Pause of a client after a failure.
const FAILURE_PAUSE: Duration = Duration::from_millis(50);

/// The interval between compactions, in multiples of [`Mix::pause_max`].
const COMPACTION_PAUSES: Range<u32> = 50..500;

/// One client's connection to the cluster, over a simulated or a real network.
///
/// The futures run on the thread of the test and need not be `Send`.
pub trait ClusterClient {
    /// A stream with one watcher.
    type Watch: WatchStream;

    /// The time since the start of the run; all clients use the same clock.
    fn now(&self) -> Duration;

    /// Sleeps on the same clock.
    async fn sleep(&self, time: Duration);

    /// Sends one request to the current member, without retries. Returns within bounded time.
    async fn call(&self, op: Op) -> Outcome;

    /// Opens a stream with one watcher to the current member. If that fails, the stream ends at once.
    fn watch(&self, request: WatchCreateRequest) -> Self::Watch;

    /// Switches to another member.
    fn switch_member(&self);
}

/// A stream with one watcher; dropping it cancels the watcher.
pub trait WatchStream {
    /// The next response; `None` when the stream has ended or failed. Cancel-safe: dropping the future loses no
    /// response.
    async fn next(&mut self) -> Option<WatchResponse>;

    /// Requests a progress notification.
    fn request_progress(&mut self);
}

/// A client: its connection, and the history that records its calls.
pub struct Client<'h, D> {
    pub number: usize,
    pub connection: D,
    pub history: &'h RefCell<History>,
}

impl<D: ClusterClient> Client<'_, D> {
    /// Sends a request and records the call. If the future is dropped, the outcome is recorded as unknown.
    pub async fn call(&self, op: Op) -> Outcome {
        let called_at = self.connection.now();
        let mut pending = Pending { client: self, op: Some(op.clone()), called_at };
        let outcome = self.connection.call(op).await;
        pending.end(outcome.clone());
        outcome
    }
}

/// Records a call even if its future is dropped.
struct Pending<'c, 'h, D: ClusterClient> {
    client: &'c Client<'h, D>,
    op: Option<Op>,
    called_at: Duration,
}

impl<D: ClusterClient> Pending<'_, '_, D> {
    fn end(&mut self, outcome: Outcome) {
        if let Some(op) = self.op.take() {
            let client = self.client.number;
            let called_at = self.called_at;
            let returned_at = self.client.connection.now();
            let call = Call { client, op, called_at, returned_at, outcome };
            self.client.history.borrow_mut().calls.push(call);
        }
    }
}

impl<D: ClusterClient> Drop for Pending<'_, '_, D> {
    fn drop(&mut self) {
        self.end(Outcome::Unknown("the response was not awaited".to_owned()));
    }
}

/// The number of clients of each kind, and their pace.
#[derive(Debug, Clone)]
pub struct Mix {
    /// The number of members; client `n` starts at member `n` modulo this.
    pub members: usize,
    /// Clients that get, put, replace and delete a few hot keys.
    pub registers: usize,
    /// Clients that change several keys in one Txn.
    pub txns: usize,
    /// Clients that append to several lists in one Txn.
    pub appenders: usize,
    /// Clients that read ranges: linearizably, serializably, and at past revisions.
    pub readers: usize,
    /// Clients that hold leases, and let some of them expire.
    pub leases: usize,
    /// Clients that compete for the same lock.
    pub locks: usize,
    /// The number of watchers with a randomly drawn key range. In addition, each member gets one watcher of all keys.
    pub watchers: usize,
    /// Whether the workload compacts the history. It compacts only revisions that every watcher of all keys has
    /// received.
    pub compacts: bool,
    /// The longest pause between two calls of a client.
    pub pause_max: Duration,
    /// The shortest TTL of a lease, in seconds; at least the server's minimum.
    pub ttl_seconds_min: i64,
    /// The size of the occasional large values.
    pub value_bytes_max: usize,
}

impl Default for Mix {
    /// A mixed workload on three members.
    fn default() -> Mix {
        Mix {
            members: 3,
            registers: 3,
            txns: 2,
            appenders: 3,
            readers: 2,
            leases: 2,
            locks: 2,
            watchers: 3,
            compacts: true,
            pause_max: Duration::from_millis(10),
            ttl_seconds_min: 2,
            value_bytes_max: 3000,
        }
    }
}

/// Clients that run until they are stopped.
///
/// The test calls `run` while it injects faults. After all faults have ended, the test calls `stop`. The clients then
/// finish their calls, and read all keys at each member once more. `run` returns when all watchers have received all
/// events. The history can be read at any time, even after `run` was cancelled.
pub struct Workload {
    seed: u64,
    mix: Mix,
    stopped: Cell<bool>,
    /// The last revision that watchers have to receive.
    last: Cell<Option<i64>>,
    history: RefCell<History>,
    /// A counter for generating unique values and keys.
    next_number: Cell<u64>,
    /// For each watcher of all keys, the revision up to which it has received every event.
    floors: RefCell<BTreeMap<usize, i64>>,
    /// The newest revision in any response.
    newest: Cell<i64>,
    /// The newest revision whose compaction was acknowledged.
    compacted: Cell<i64>,
    /// The current generation of each list.
    generations: RefCell<[u64; LISTS]>,
}

/// The number of lists that the appending clients share.
const LISTS: usize = 3;

impl Workload {
    /// Clients as in `mix`, whose random choices are drawn from `seed`.
    pub fn new(seed: u64, mix: Mix) -> Workload {
        Workload {
            seed,
            mix,
            stopped: Cell::new(false),
            last: Cell::new(None),
            history: RefCell::default(),
            next_number: Cell::new(0),
            floors: RefCell::default(),
            newest: Cell::new(0),
            compacted: Cell::new(0),
            generations: RefCell::default(),
        }
    }

    /// Runs all clients. `open(n)` creates the connection of client `n`, which starts at member `n` modulo the number
    /// of members.
    pub async fn run<D: ClusterClient>(&self, open: impl Fn(usize) -> D) {
        let base = self.history.borrow().base.revision;
        let mut rng = Rng::with_seed(self.seed);
        let number = Cell::new(0);
        let next = || {
            let client = number.replace(number.get() + 1);
            Client { number: client, connection: open(client), history: &self.history }
        };
        let mut clients: Vec<LocalBoxFuture<'_, ()>> = Vec::new();
        let mix = &self.mix;
        clients
            .extend((0..mix.registers).map(|_| self.registers(next(), rng.fork()).boxed_local()));
        clients.extend((0..mix.txns).map(|_| self.txns(next(), rng.fork()).boxed_local()));
        clients.extend((0..mix.appenders).map(|_| self.appends(next(), rng.fork()).boxed_local()));
        clients.extend((0..mix.readers).map(|_| self.reads(next(), rng.fork()).boxed_local()));
        clients.extend((0..mix.leases).map(|_| self.leases(next(), rng.fork()).boxed_local()));
        clients.extend((0..mix.locks).map(|_| self.locks(next(), rng.fork()).boxed_local()));
        let compactors = usize::from(mix.compacts);
        clients.extend((0..compactors).map(|_| self.compacts(next(), rng.fork()).boxed_local()));
        let mut watchers: Vec<LocalBoxFuture<'_, ()>> = Vec::new();
        for number in 0..mix.members + mix.watchers {
            self.history
                .borrow_mut()
                .watches
                .push(Watched { watcher: number, streams: Vec::new() });
            let request = self.draw_watch(number < mix.members, &mut rng);
            let is_reference = number < mix.members;
            if is_reference {
                self.floors.borrow_mut().insert(number, base);
            }
            let watcher = Watcher { number, request, is_reference };
            watchers.push(self.watch(open(number), watcher, rng.fork()).boxed_local());
        }
        let ended = async {
            join_all(clients).await;
            self.finish((0..mix.members).map(|_| next()).collect()).await;
        };
        join(ended, join_all(watchers)).await;
    }

    /// Lets `run` finish. All faults must have ended.
    pub fn stop(&self) {
        self.stopped.set(true);
    }

    /// The history so far.
    pub fn history(&self) -> &RefCell<History> {
        &self.history
    }

    /// The complete history.
    pub fn into_history(self) -> History {
        self.history.into_inner()
    }

    /// A number that is unique in this run.
    fn number(&self) -> u64 {
        self.next_number.replace(self.next_number.get() + 1)
    }

    /// A value that is unique in this run.
    fn value(&self, rng: &mut Rng) -> Bytes {
        let mut value = format!("v{}", self.number());
        if rng.u8(..16) == 0 {
            let padding = rng.usize(..=self.mix.value_bytes_max);
            value.extend(std::iter::repeat_n('.', padding));
        }
        value.into()
    }

    /// Sends a request and pauses. If no member responded, the client switches to another one.
    async fn call<D: ClusterClient>(
        &self,
        client: &Client<'_, D>,
        rng: &mut Rng,
        op: Op,
    ) -> Option<Reply> {
        let outcome = client.call(op).await;
        let reply = match outcome {
            Outcome::Ok(reply) => {
                self.newest.set(self.newest.get().max(reply.revision()));
                Some(reply)
            }
            Outcome::Refused(_) => None,
            Outcome::Unsent(_) | Outcome::Unknown(_) => {
                client.connection.switch_member();
                client.connection.sleep(FAILURE_PAUSE).await;
                None
            }
        };
        client.connection.sleep(self.mix.pause_max.mul_f64(rng.f64())).await;
        reply
    }

    /// Reads all keys at every member, both linearizably and serializably. Retries until the reads succeed.
    async fn finish<D: ClusterClient>(&self, clients: Vec<Client<'_, D>>) {
        for client in clients {
            for serializable in [false, true] {
                let all = RangeRequest { serializable, ..request::all() };
                while client.call(Op::Range(all.clone())).await.reply().is_none() {
                    client.connection.sleep(FAILURE_PAUSE).await;
                }
            }
        }
        let history = self.history.borrow();
        self.last.set(history.calls.iter().filter_map(|call| call.revision()).max());
    }
}
