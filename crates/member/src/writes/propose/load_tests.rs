//! Tests of how long a client waits, and what share it gets, beside the load of others. Time is simulated.

use std::iter;
use std::sync::atomic::Ordering::Relaxed;

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{LeaseRevokeRequest, PutRequest, RequestOp, TxnRequest};
use quorate_proto::quorate::command::LeaseRenew;
use quorate_raft::EntryUsage;
use quorate_state::{ApplyPlan, Options, Preloaded, State};
use quorate_storage::memory::Memory;

use super::dispatch::Next;
use super::queue::Conditions;
use super::tests::{LEADER, MS, by, expensive, proposer, put, submit_all, submit_for};
use super::*;
use crate::writes::batching::Role;

const SECOND: Duration = Duration::from_secs(1);

/// A leader that writes one entry at a time. Only [`expensive`] commands take time to apply.
struct Leader {
    proposer: Proposer,
    /// The state for estimates; `None` while it is busy.
    state: Option<State>,
    backlog_bytes: usize,
    /// What each entry adds to the storage.
    stored_bytes: usize,
}

impl Leader {
    fn new() -> Leader {
        Leader { state: Some(empty_state()), ..Leader::with_busy_state() }
    }

    fn with_busy_state() -> Leader {
        Leader { proposer: proposer(), state: None, backlog_bytes: 0, stored_bytes: 0 }
    }

    fn with_backlog(mib: usize) -> Leader {
        Leader { backlog_bytes: mib << 20, ..Leader::with_busy_state() }
    }

    fn next(&self) -> Next {
        let conditions = Conditions { backlog_bytes: self.backlog_bytes, ..LEADER };
        self.proposer.next_attempt(conditions, self.state.as_ref())
    }

    /// Starts all attempts that are due, and returns their commands. The attempts never end.
    fn start_all(&self) -> Vec<Command> {
        let attempts = iter::from_fn(|| self.next().due());
        attempts.flat_map(|mut attempt| attempt.proposal.groups.remove(0).commands).collect()
    }

    /// Waits for the next entry, applies it, and returns its commands.
    async fn apply_next(&self) -> Vec<Command> {
        let mut attempt = loop {
            match self.next() {
                Next::Write(attempt) => break attempt,
                Next::WakeAt(at) => tokio::time::sleep_until(at.into()).await,
                Next::Idle => panic!("no command waits"),
            }
        };
        let mut marks = vec![clock::now()];
        for command in &attempt.proposal.groups[0].commands {
            if let Some(Body::DeleteRange(range)) = &command.body {
                tokio::time::advance(MS * range.key[0].into()).await;
            }
            marks.push(clock::now());
        }
        let took = clock::now() - marks[0];
        let usage = EntryUsage { took, marks, stored_bytes: self.stored_bytes };
        self.proposer.charge(&attempt.proposal, &usage);
        self.proposer.queue.lock().finished(attempt.size(), None, took, Role::Leader);
        attempt.proposal.groups.remove(0).commands
    }

    /// Applies all queued commands, and returns the number of entries.
    async fn drain(&self) -> usize {
        let mut entries = 0;
        while self.proposer.queue.lock().len() > 0 {
            self.apply_next().await;
            entries += 1;
        }
        entries
    }

    /// Submits `command`, which differs from all queued ones, and returns the time until it is applied.
    async fn latency(&self, connection: &Arc<Connection>, command: Command) -> Duration {
        let began = clock::now();
        submit_for(&self.proposer, connection, command.clone());
        while !self.apply_next().await.contains(&command) {}
        clock::now() - began
    }

    fn submit_for_each(&self, connections: &[Arc<Connection>], command: &Command) {
        for connection in connections {
            submit_for(&self.proposer, connection, command.clone());
        }
    }

    /// Each connection of `crowd` sends a slow command. Asserts that a connection whose commands are fast waits for at
    /// most one of them at a time.
    async fn assert_light_connection_passes(&self, crowd: &[Arc<Connection>]) {
        self.submit_for_each(crowd, &expensive(200));
        let light = light_connection();
        for _ in 0..4 {
            let latency = self.latency(&light, expensive(5)).await;
            assert!(latency < 400 * MS, "{latency:?}");
        }
    }
}

fn empty_state() -> State {
    State::open(Arc::new(Memory::new()), Options { value_cache_bytes: 0 }).unwrap()
}

/// A connection whose recent commands were fast.
fn light_connection() -> Arc<Connection> {
    let connection = Connection::new();
    connection.probation.store(0, Relaxed);
    connection
}

fn crowd() -> [Arc<Connection>; 8] {
    std::array::from_fn(|_| Connection::new())
}

fn txn(requests: Vec<Request>) -> Command {
    let success = requests.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
    Command::from(Body::Txn(TxnRequest { success, ..TxnRequest::default() }))
}

#[test]
fn leases_are_renewed_and_revoked_during_a_flood() {
    let leader = Leader::new();
    while leader.proposer.submit(0, put(8 << 10)).is_ok() {
        leader.start_all();
    }
    // Each renewal gets an entry, although none of the earlier ones has ended.
    let renewal = [Command::from(Body::LeaseRenew(LeaseRenew::default()))];
    for _ in 0..2 * limits::PROPOSALS_IN_FLIGHT_MAX {
        submit_all(&leader.proposer, renewal.clone());
        assert_eq!(leader.start_all(), renewal);
    }
    let revocation = Command::from(Body::LeaseRevoke(LeaseRevokeRequest::default()));
    for count in [1000, 1] {
        submit_all(&leader.proposer, vec![revocation.clone(); count]);
        assert_eq!(leader.start_all().len(), count);
    }
}

#[test]
fn put_follows_at_most_one_huge_value_or_open_ended_txn() {
    let Some(Body::DeleteRange(range)) = expensive(1).body else { unreachable!() };
    for command in [put(3 << 20), txn(vec![Request::RequestDeleteRange(range)])] {
        let leader = Leader::with_busy_state();
        submit_all(&leader.proposer, vec![command; 4]);
        assert_eq!(leader.start_all().len(), 1);
        submit_all(&leader.proposer, [put(1), put(20 << 10)]);
        assert_eq!(leader.start_all().len(), 2);
    }
}

#[test]
fn put_precedes_the_slow_commands_of_all_lanes() {
    let leader = Leader::new();
    leader.submit_for_each(&[light_connection(), Connection::new()], &expensive(200));
    submit_all(&leader.proposer, [put(1)]);
    assert_eq!(leader.start_all(), [put(1), expensive(200)], "the next put follows only one");
}

#[tokio::test(start_paused = true)]
async fn light_connection_passes_new_ones() {
    Leader::with_busy_state().assert_light_connection_passes(&crowd()).await;
}

#[tokio::test(start_paused = true)]
async fn light_connection_passes_those_that_are_often_slow() {
    let leader = Leader::with_busy_state();
    let crowd = crowd();
    for millis in [200, 1, 1] {
        leader.submit_for_each(&crowd, &expensive(millis));
        leader.drain().await;
    }
    leader.assert_light_connection_passes(&crowd).await;
}

#[tokio::test(start_paused = true)]
async fn light_connection_passes_those_that_were_deferred() {
    let leader = Leader::new();
    let crowd = crowd();
    // The first command uses up the time of the entry. The others are deferred, which takes no time.
    submit_all(&leader.proposer, [expensive(200)]);
    leader.submit_for_each(&crowd, &expensive(0));
    assert_eq!(leader.drain().await, 1);
    leader.assert_light_connection_passes(&crowd).await;
}

#[tokio::test(start_paused = true)]
async fn light_connection_starves_no_other() {
    let leader = Leader::with_busy_state();
    leader.submit_for_each(&vec![light_connection(); 100], &expensive(5));
    for _ in 0..2 {
        assert!(leader.latency(&Connection::new(), expensive(1)).await < 10 * MS);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_commands_take_short_turns_and_fast_ones_share_entries() {
    let leader = Leader::new();
    leader.latency(&Connection::new(), expensive(20)).await;
    submit_all(&leader.proposer, vec![expensive(20); 40]);
    let latency = leader.latency(&Connection::new(), expensive(1)).await;
    assert!(latency < 50 * MS, "{latency:?}");
    leader.drain().await;
    submit_all(&leader.proposer, vec![expensive(0); 200]);
    assert!(leader.drain().await < 10);
}

#[tokio::test(start_paused = true)]
async fn stream_of_new_connections_starves_no_other() {
    let leader = Leader::with_busy_state();
    let old = Connection::new();
    leader.latency(&old, expensive(20)).await;
    submit_for(&leader.proposer, &old, expensive(20));
    for _ in 0..20 {
        submit_for(&leader.proposer, &Connection::new(), expensive(250));
        if leader.apply_next().await == [expensive(20)] {
            return;
        }
        leader.proposer.fail_timed_out(clock::now(), true, |_| Error::Timeout);
    }
    panic!("the old connection got no turn");
}

#[tokio::test(start_paused = true)]
async fn users_get_equal_bytes_however_large_their_values_are() {
    let leader = Leader::new();
    submit_all(&leader.proposer, vec![by("bulk", put(600 << 10)); 20]);
    submit_all(&leader.proposer, vec![by("modest", put(20 << 10)); 30]);
    let mut written = Vec::new();
    for _ in 0..4 {
        written.extend(leader.apply_next().await);
    }
    assert_eq!(written.iter().filter(|command| command.user == "modest").count(), 30);
}

#[tokio::test(start_paused = true)]
async fn idle_user_saves_up_no_turns() {
    let leader = Leader::new();
    let connection = Connection::new();
    for _ in 0..20 {
        leader.latency(&connection, expensive(20)).await;
    }
    submit_all(&leader.proposer, vec![by("idle", expensive(20)); 20]);
    assert!(leader.latency(&connection, expensive(20)).await <= 60 * MS);
}

#[test]
fn burst_of_txns_does_not_make_the_state_busy() {
    let put = Request::RequestPut(PutRequest { key: "k".into(), ..PutRequest::default() });
    for leader in [Leader::new(), Leader::with_busy_state()] {
        submit_all(&leader.proposer, vec![txn(vec![put.clone(); 50]); 300]);
        let attempt = leader.next().due().expect("the commands are due");
        let commands = attempt.proposal.groups[0].commands.iter().map(|command| (command, true));
        assert_eq!(empty_state().plan(commands, &Preloaded::default()), ApplyPlan::Inline);
    }
}

/// The rates are those in the header of `lane.rs`.
#[tokio::test(start_paused = true)]
async fn backlog_limits_the_rate_of_writes() {
    for (backlog_mib, value_kib, kib_per_second) in [(8, 8, 4096), (12, 4, 256), (8, 32, 256)] {
        let leader = Leader::with_backlog(backlog_mib);
        let count = 3 * kib_per_second / value_kib + 1;
        submit_all(&leader.proposer, vec![put(value_kib << 10); count]);
        let began = clock::now();
        leader.drain().await;
        let took = clock::now() - began;
        assert!(took.abs_diff(3 * SECOND) < 200 * MS, "{count} of {value_kib} KiB took {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn huge_values_are_throttled_but_do_not_time_out() {
    let leader = Leader::with_backlog(8);
    let connection = light_connection();
    leader.latency(&connection, put(3 << 20)).await;
    let latency = leader.latency(&connection, put(3 << 20)).await;
    assert!((2 * SECOND..leader.proposer.request_timeout).contains(&latency), "{latency:?}");
}

#[tokio::test(start_paused = true)]
async fn short_commands_that_store_much_are_throttled() {
    let leader = Leader { stored_bytes: 256 << 10, ..Leader::with_backlog(8) };
    leader.latency(&Connection::new(), expensive(1)).await;
    assert!(leader.latency(&Connection::new(), expensive(1)).await >= SECOND);
}

#[tokio::test(start_paused = true)]
async fn put_passes_a_throttled_bulk_writer() {
    let leader = Leader::with_backlog(12);
    leader.latency(&Connection::new(), put(1)).await;
    submit_all(&leader.proposer, vec![put(4 << 10); 100]);
    leader.apply_next().await;
    let latency = leader.latency(&Connection::new(), put(1)).await;
    assert!(latency < 200 * MS, "{latency:?}");
}

#[tokio::test(start_paused = true)]
async fn throttled_writer_resumes_when_the_storage_has_caught_up() {
    let mut leader = Leader::with_backlog(8);
    submit_all(&leader.proposer, vec![put(1 << 20); 2]);
    leader.apply_next().await;
    let began = clock::now();
    let Next::WakeAt(at) = leader.next() else { panic!("the second value is not throttled") };
    leader.backlog_bytes = 0;
    tokio::time::sleep_until(at.into()).await;
    leader.apply_next().await;
    assert!(clock::now() - began < 10 * MS);
}

/// Passes 32,000 puts of 64 connections through the queue. The result is the time that the test takes.
#[tokio::test(start_paused = true)]
#[ignore = "a benchmark"]
async fn manual_queue_small_puts() {
    let leader = Leader::new();
    let connections: Vec<_> = iter::repeat_with(Connection::new).take(64).collect();
    for _ in 0..500 {
        leader.submit_for_each(&connections, &put(10));
        leader.drain().await;
        leader.proposer.pending.lock().clear();
    }
}
