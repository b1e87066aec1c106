//! Redis clients of the simulation, and the checks of their responses: a counter, a sum updated by optimistic
//! transactions, a queue, a lock, and keys that expire.
//!
//! The clients call the members directly, through the interface that the Redis front end uses.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::join_all;
use quorate::api::redis::service::RedisService;
use quorate::clock;
use quorate::pb::quorate::command::{RedisCommand, RedisCommands, RedisVersion};
use quorate_redis::reply::Reply;
use tokio::time::sleep;

use super::responses::{Increments, TimedResponse, overlaps};
use crate::sim::machines::host::{Crash, Host, World, member_id};
use crate::sim::scenarios::run_scenario;

/// TTL of the lock, in milliseconds.
const LOCK_MS: u64 = 1_500;

/// Deletes the lock if the client still holds it.
const UNLOCK: &str =
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0";

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

fn commands(arguments: Vec<Bytes>) -> RedisCommands {
    let commands = vec![RedisCommand { database: 0, arguments }];
    RedisCommands { commands, ..RedisCommands::default() }
}

fn text(reply: &Reply) -> Option<String> {
    match reply {
        Reply::Bulk(data) => Some(data.escape_ascii().to_string()),
        _ => None,
    }
}

/// A read of an expiring key.
struct KeyRead {
    key: u64,
    is_there: bool,
}

/// The responses to all clients.
#[derive(Default)]
struct Observed {
    counts: Increments,
    sums: Increments,
    pushed: BTreeSet<String>,
    pushes_in_doubt: BTreeSet<String>,
    popped: Vec<String>,
    pops_in_doubt: usize,
    /// Intervals in which a client certainly held the lock.
    held: Vec<(Duration, Duration)>,
    key_reads: Vec<TimedResponse<KeyRead>>,
}

/// All clients of one run.
pub(crate) struct Clients<'w> {
    world: &'w Arc<World>,
    hosts: &'w Rc<[Arc<Host>]>,
    is_over: Cell<bool>,
    observed: RefCell<Observed>,
    last_number: Cell<u64>,
}

impl<'w> Clients<'w> {
    pub(crate) fn new(world: &'w Arc<World>, hosts: &'w Rc<[Arc<Host>]>) -> Self {
        let is_over = Cell::new(false);
        let observed = RefCell::default();
        let last_number = Cell::new(0);
        Clients { world, hosts, is_over, observed, last_number }
    }

    /// Stops the clients after their current calls.
    pub(crate) fn stop(&self) {
        self.is_over.set(true);
    }

    /// Runs until [`Clients::stop`], and then checks the responses.
    pub(crate) async fn run(&self) {
        if self.world.plan.redis == 0 {
            return;
        }
        join_all((0..self.world.plan.redis).map(|client| self.client(client))).await;
        self.check().await;
    }

    fn now(&self) -> Duration {
        self.world.log.now()
    }

    fn number(&self) -> u64 {
        self.last_number.set(self.last_number.get() + 1);
        self.last_number.get()
    }

    async fn client(&self, client: usize) {
        let mut rng = Rng::with_seed(self.world.plan.seed ^ 0x4ed1_5000 ^ client as u64);
        while !self.is_over.get() {
            match rng.u8(..12) {
                0..=2 => self.count(&mut rng).await,
                3..=4 => self.add(&mut rng).await,
                5..=6 => self.push(&mut rng).await,
                7..=8 => self.pop(&mut rng).await,
                9 => self.hold(&mut rng).await,
                _ => self.see_end(&mut rng).await,
            }
            sleep(self.world.plan.mix.pause_max.mul_f64(rng.f64())).await;
        }
    }

    fn any(&self, rng: &mut Rng) -> &Arc<Host> {
        &self.hosts[rng.usize(..self.hosts.len())]
    }

    /// Runs a write at a random member. Returns `None` if the outcome is unknown, and `Some(None)` if a watched key has
    /// changed.
    async fn write(&self, rng: &mut Rng, commands: RedisCommands) -> Option<Option<Vec<Reply>>> {
        let call = async |host: &Arc<Host>| {
            host.call(|member, client| async move {
                RedisService::of(&member).write(&client, commands).await
            })
            .await
        };
        call(self.any(rng)).await
    }

    async fn execute(&self, rng: &mut Rng, arguments: Vec<Bytes>) -> Option<Reply> {
        self.write(rng, commands(arguments)).await?.and_then(|mut replies| replies.pop())
    }

    /// The value of a key, and its version.
    async fn read(&self, rng: &mut Rng, line: &str) -> Option<(Reply, u64)> {
        let words = words(line);
        let read = |member: Arc<quorate::member::Member>, client| async move {
            let read =
                |view: &quorate_redis::View<'_>| (view.call(&words), view.version(&words[1]));
            RedisService::of(&member).read(&client, 0, false, read).await
        };
        self.any(rng).call(read).await
    }

    async fn count(&self, rng: &mut Rng) {
        let begun = self.now();
        let reply = self.execute(rng, words("incr counter")).await;
        let mut observed = self.observed.borrow_mut();
        match reply {
            Some(Reply::Integer(value)) => {
                observed.counts.known.push(TimedResponse { begun, ended: self.now(), value })
            }
            _ => observed.counts.in_doubt += 1,
        }
    }

    /// Updates the sum with an optimistic transaction, like WATCH followed by MULTI.
    async fn add(&self, rng: &mut Rng) {
        let Some((before, version)) = self.read(rng, "get sum").await else { return };
        let value = text(&before).map_or(0, |text| text.parse::<i64>().unwrap()) + 1;
        let watched = vec![RedisVersion { database: 0, key: "sum".into(), version }];
        let begun = self.now();
        let changed = RedisCommands { watched, ..commands(words(&format!("set sum {value}"))) };
        let reply = self.write(rng, changed).await;
        let mut observed = self.observed.borrow_mut();
        match reply {
            Some(Some(_)) => {
                observed.sums.known.push(TimedResponse { begun, ended: self.now(), value })
            }
            Some(None) => {}
            None => observed.sums.in_doubt += 1,
        }
    }

    async fn push(&self, rng: &mut Rng) {
        let job = format!("job{}", self.number());
        let reply = self.execute(rng, words(&format!("rpush queue {job}"))).await;
        let mut observed = self.observed.borrow_mut();
        let known = matches!(reply, Some(Reply::Integer(_)));
        if known { &mut observed.pushed } else { &mut observed.pushes_in_doubt }.insert(job);
    }

    async fn pop(&self, rng: &mut Rng) {
        let reply = self.execute(rng, words("lpop queue")).await;
        let mut observed = self.observed.borrow_mut();
        match reply {
            Some(reply) => observed.popped.extend(text(&reply)),
            None => observed.pops_in_doubt += 1,
        }
    }

    /// Takes the lock if it is free, and holds it for a while.
    async fn hold(&self, rng: &mut Rng) {
        let name = self.number().to_string();
        let begun = self.now();
        let taken = self.execute(rng, words(&format!("set lock {name} NX PX {LOCK_MS}"))).await;
        let Some(Reply::Status(_)) = taken else { return };
        let from = self.now();
        let end = begun + Duration::from_millis(LOCK_MS);
        sleep(Duration::from_millis(rng.u64(..LOCK_MS))).await;
        let until = self.now().min(end);
        if from < until {
            self.observed.borrow_mut().held.push((from, until));
        }
        let arguments = ["eval", UNLOCK, "1", "lock", &name];
        self.execute(rng, arguments.map(|word| Bytes::copy_from_slice(word.as_bytes())).into())
            .await;
    }

    /// Sets a key with a short TTL, and reads it at random members around the time when it expires.
    async fn see_end(&self, rng: &mut Rng) {
        let key = self.number();
        let ttl_ms = rng.u64(200..600);
        let set = words(&format!("set expiring{key} x PX {ttl_ms}"));
        if !matches!(self.execute(rng, set).await, Some(Reply::Status(_))) {
            return;
        }
        sleep(Duration::from_millis(ttl_ms - 20)).await;
        for _ in 0..30 {
            let begun = self.now();
            let Some((reply, _)) = self.read(rng, &format!("get expiring{key}")).await else {
                continue;
            };
            let value = KeyRead { key, is_there: text(&reply).is_some() };
            self.observed.borrow_mut().key_reads.push(TimedResponse {
                begun,
                ended: self.now(),
                value,
            });
            sleep(Duration::from_millis(rng.u64(..5))).await;
        }
    }

    fn violated(&self, text: String) {
        let rule = "responses to Redis clients are consistent (docs/redis.md)";
        self.world.checks.violated(rule, text);
    }

    async fn last(&self, line: &str) -> Reply {
        let mut rng = Rng::with_seed(self.world.plan.seed);
        loop {
            if let Some((reply, _)) = self.read(&mut rng, line).await {
                return reply;
            }
            sleep(self.world.plan.heartbeat_interval).await;
        }
    }

    /// Checks the responses against the final state.
    async fn check(&self) {
        let number = |reply: &Reply| text(reply).map_or(0, |text| text.parse::<i64>().unwrap());
        let count = self.last("get counter").await;
        let sum = self.last("get sum").await;
        let Reply::Array(left) = self.last("lrange queue 0 -1").await else {
            return self.violated("the queue is no list".to_owned());
        };
        let observed = self.observed.borrow();
        let counts = observed.counts.violations("counter", number(&count));
        let sums = observed.sums.violations("sum", number(&sum));
        counts.into_iter().chain(sums).for_each(|text| self.violated(text));
        self.check_queue(&observed, left.iter().filter_map(text).collect());
        // Skip the overlap check under clock faults, because the lock's expiry depends on wall clocks.
        if !self.world.plan.faults.clocks {
            overlaps(&observed.held).into_iter().for_each(|text| self.violated(text));
        }
        for gone in observed.key_reads.iter().filter(|read| !read.value.is_there) {
            let later = |read: &&TimedResponse<KeyRead>| {
                read.value.key == gone.value.key && read.value.is_there && read.begun > gone.ended
            };
            if let Some(back) = observed.key_reads.iter().find(later) {
                let key = gone.value.key;
                let gone = gone.ended;
                let back = back.begun;
                self.violated(format!("expiring{key} was gone at {gone:?} and there at {back:?}"));
            }
        }
    }

    /// Checks that no element is popped twice, and that every missing element can be explained by a pop with an unknown
    /// outcome.
    fn check_queue(&self, observed: &Observed, left: Vec<String>) {
        let mut seen = BTreeSet::new();
        for job in observed.popped.iter().chain(&left) {
            let is_known = observed.pushed.contains(job) || observed.pushes_in_doubt.contains(job);
            if !is_known || !seen.insert(job) {
                self.violated(format!("{job} was taken twice, or never put there"));
            }
        }
        let lost: Vec<_> = observed.pushed.iter().filter(|job| !seen.contains(job)).collect();
        if lost.len() > observed.pops_in_doubt {
            self.violated(format!("{lost:?} are lost, {} pops in doubt", observed.pops_in_doubt));
        }
    }
}

/// Regression: until the first write, TIME returned the cluster clock. That clock had been initialized from one
/// leader's wall clock, and did not follow later changes of the wall clocks.
pub(crate) fn time_does_not_jump_at_the_first_write(seed: u64) -> Vec<String> {
    const HOUR_MS: i64 = 3_600_000;
    run_scenario(seed, async |cluster| {
        let clients = Clients::new(&cluster.world, &cluster.hosts);
        let rng = &mut Rng::with_seed(seed);
        // Waits until the cluster has reached the latest feature level.
        sleep(Duration::from_secs(6)).await;
        cluster.hosts.iter().for_each(|host| host.shift_clock(HOUR_MS));
        for is_written in [false, true] {
            while is_written && clients.execute(rng, words("set k x")).await.is_none() {
                sleep(cluster.world.plan.heartbeat_interval).await;
            }
            for host in cluster.hosts.iter() {
                let off_by_ms = |member: Arc<quorate::member::Member>, _| async move {
                    let time_ms = RedisService::of(&member).unique_us().await / 1000;
                    Ok(time_ms.abs_diff(clock::unix_ms()))
                };
                let off_by_ms = host.call(off_by_ms).await;
                if off_by_ms.is_none_or(|ms| ms > 500) {
                    clients.violated(format!("TIME is off by {off_by_ms:?} ms, {is_written}"));
                }
            }
        }
    })
}

/// The responses that a member computes from its local state. They are equal on all members at the same log index.
pub(crate) fn own_answers(host: &Host) -> Option<Vec<Reply>> {
    let questions = ["get counter", "get sum", "get lock", "lrange queue 0 -1", "keys *"];
    host.with(|member, _| {
        let state = member.reads.blocking_state();
        questions.iter().map(|question| state.redis(0, 0, 0).call(&words(question))).collect()
    })
}

/// Regression: the cluster clock stood still while all members were down. After the restart, the clock of Redis keys
/// was corrected only after the first commands had run. A lock that was taken before the correction expired too early,
/// by the length of the outage (seed 8000024).
pub(crate) fn keys_set_after_an_outage_keep_their_ttl(seed: u64) -> Vec<String> {
    const TTL: Duration = Duration::from_secs(3);
    run_scenario(seed, async |cluster| {
        let clients = Clients::new(&cluster.world, &cluster.hosts);
        let rng = &mut Rng::with_seed(seed);
        let set = words(&format!("set key x PX {}", TTL.as_millis()));
        // Set the clock of Redis keys once before the outage. The cluster has to set it again after the restart.
        while clients.execute(rng, set.clone()).await.is_none() {
            sleep(cluster.world.plan.heartbeat_interval).await;
        }
        join_all(cluster.hosts.iter().map(|host| host.crash(Crash::Kill))).await;
        sleep(Duration::from_secs(10)).await;
        join_all(cluster.hosts.iter().map(|host| host.start())).await;
        let begun = loop {
            let begun = clients.now();
            if clients.execute(rng, set.clone()).await.is_some() {
                break begun;
            }
            sleep(cluster.world.plan.heartbeat_interval).await;
        };
        while let Some((reply, _)) = clients.read(rng, "get key").await
            && clients.now() < begun + TTL
        {
            if text(&reply).is_none() {
                return clients.violated(format!("gone after {:?}", clients.now() - begun));
            }
            sleep(Duration::from_millis(100)).await;
        }
    })
}

/// Regression: KEYS restarted its scan of all keys again and again while some of the keys were expiring.
pub(crate) fn expiring_keys_do_not_repeat_a_read(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let clients = Clients::new(&cluster.world, &cluster.hosts);
        let rng = &mut Rng::with_seed(seed);
        let set = |ttl_ms: u64| words(&format!("set key{ttl_ms} x px {ttl_ms}"));
        let all = (1000..3000).map(|ttl_ms| RedisCommand { database: 0, arguments: set(ttl_ms) });
        let all = RedisCommands { commands: all.collect(), ..RedisCommands::default() };
        while clients.write(rng, all.clone()).await.is_none() {
            sleep(cluster.world.plan.heartbeat_interval).await;
        }
        sleep(Duration::from_millis(1100)).await;
        for host in cluster.hosts.iter().cycle().take(12) {
            let reads = Arc::new(AtomicUsize::new(0));
            let count = Arc::clone(&reads);
            let read = |member: Arc<quorate::member::Member>, client| async move {
                let read = |view: &quorate_redis::View<'_>| {
                    count.fetch_add(1, Relaxed);
                    view.call(&words("keys *"))
                };
                RedisService::of(&member).read(&client, 0, false, read).await
            };
            host.call(read).await;
            let reads = reads.load(Relaxed);
            if reads > 2 {
                clients.violated(format!("one KEYS read all keys {reads} times"));
            }
        }
    })
}

/// A cluster was formed with wrong clocks, and two of them were corrected. If it restarts with one right clock and the
/// wrong one, the corrected time must win.
pub(crate) fn corrected_time_survives_a_restart(seed: u64) -> Vec<String> {
    const HOUR_MS: i64 = 3_600_000;
    run_scenario(seed, async |cluster| {
        let clients = Clients::new(&cluster.world, &cluster.hosts);
        let rng = &mut Rng::with_seed(seed);
        let execute = async |rng: &mut Rng, line: &str| {
            while clients.execute(rng, words(line)).await.is_none() {
                sleep(cluster.world.plan.heartbeat_interval).await;
            }
        };
        execute(rng, "set lock x EX 600").await;
        cluster.hosts[1..3].iter().for_each(|host| host.shift_clock(-HOUR_MS));
        sleep(Duration::from_secs(15)).await;
        for host in &cluster.hosts[..3] {
            host.stop().await;
        }
        join_all(cluster.hosts[..2].iter().map(|host| host.start())).await;
        execute(rng, "set other x").await;
        let lock = loop {
            match clients.read(rng, "get lock").await {
                Some((reply, _)) => break reply,
                None => sleep(cluster.world.plan.heartbeat_interval).await,
            }
        };
        if text(&lock).is_none() {
            clients.violated("a lock ended early".to_owned());
        }
    })
}

/// Regression: a leader's wall clock was a day ahead. That leader expired all keys with a TTL, including locks, and
/// shifted the cluster's time permanently. One wrong clock out of three must have no effect. When a majority of the
/// clocks is corrected, the cluster's time must follow at once.
pub(crate) fn wrong_wall_clocks_move_no_lock(seed: u64) -> Vec<String> {
    const DAY_MS: i64 = 86_400_000;
    run_scenario(seed, async |cluster| {
        let clients = Clients::new(&cluster.world, &cluster.hosts);
        let rng = &mut Rng::with_seed(seed);
        let execute = async |rng: &mut Rng, line: &str| {
            while clients.execute(rng, words(line)).await.is_none() {
                sleep(cluster.world.plan.heartbeat_interval).await;
            }
        };
        let first = cluster.leader(0..3).await;
        execute(rng, "set lock x PX 30000").await;
        let wrong = (first + 1) % 3;
        cluster.hosts[wrong].shift_clock(if seed.is_multiple_of(2) { DAY_MS } else { -DAY_MS });
        let hand_over = |member: Arc<quorate::member::Member>, _| async move {
            member.cluster.move_leader(member_id(wrong)).await
        };
        cluster.hosts[first].call(hand_over).await;
        cluster.leader(std::iter::once(wrong)).await;
        for minutes in [0, 90] {
            // In the second round the wall clocks of all machines are corrected.
            cluster.hosts.iter().for_each(|host| host.shift_clock(minutes * 60_000));
            sleep(Duration::from_secs(6)).await;
            let unix_ms = cluster.hosts[first].with(|_, _| clock::unix_ms()).expect("it is up");
            execute(rng, &format!("set token x PXAT {}", unix_ms + 3_000)).await;
            sleep(Duration::from_secs(2)).await;
            let there = clients.read(rng, "get token").await;
            sleep(Duration::from_secs(2)).await;
            let gone = clients.read(rng, "get token").await;
            let is_right = there.is_none_or(|(reply, _)| text(&reply).is_some())
                && gone.is_none_or(|(reply, _)| text(&reply).is_none());
            if !is_right {
                clients.violated(format!("EXAT is wrong after clocks moved by {minutes} minutes"));
            }
        }
        if clients.read(rng, "get lock").await.is_some_and(|(reply, _)| text(&reply).is_none()) {
            clients.violated("a lock ended early".to_owned());
        }
        sleep(Duration::from_secs(15)).await;
        if clients.read(rng, "get lock").await.is_some_and(|(reply, _)| text(&reply).is_some()) {
            clients.violated("a lock ended late".to_owned());
        }
    })
}
