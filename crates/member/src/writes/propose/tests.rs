//! Tests of the contents and order of log entries.

use std::sync::atomic::Ordering::Relaxed;

use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use quorate_proto::quorate::command::LeaseRenew;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::EntryUsage;
use quorate_state::Applied;

use super::dispatch::Next;
use super::queue::Conditions;
use super::*;
use crate::pipeline::Pipeline;
use crate::watch::{Feed, Hub};
use crate::writes::batching::Role;

const TERM: u64 = 5;
pub(super) const MS: Duration = Duration::from_millis(1);

pub(super) const LEADER: Conditions = Conditions {
    term: TERM,
    is_leader: true,
    pipeline: Pipeline { overlap: 0, gap: Duration::ZERO },
    backlog_bytes: 0,
};

impl Next {
    /// The attempt, if an entry was due.
    pub(super) fn due(self) -> Option<Attempt> {
        match self {
            Next::Write(attempt) => Some(attempt),
            Next::WakeAt(_) | Next::Idle => None,
        }
    }
}

impl Proposer {
    /// Queues a command that has no connection, and cannot be canceled.
    pub(super) fn submit(
        &self,
        worker: usize,
        command: Command,
    ) -> Result<oneshot::Receiver<Reply>, Error> {
        self.enqueue(command, Submitter { worker, ..Submitter::default() })
    }
}

/// Creates a proposer with one worker thread.
pub(super) fn proposer() -> Proposer {
    let (worker, _messages) = Worker::new(0, Hub::new(&Feed::new(1, 1, 0), 0));
    let options = ProposerOptions {
        member_id: 1,
        limiter: Limiter::default(),
        request_bytes_max: limits::REQUEST_BYTES_MAX,
        request_timeout: Duration::from_secs(7),
        process_bytes_max: Some(128 << 20),
    };
    Proposer::new(options, vec![worker], Hooks::default())
}

pub(super) fn put(bytes: usize) -> Command {
    let value = vec![b'v'; bytes].into();
    Command::from(Body::Put(PutRequest { key: "k".into(), value, ..PutRequest::default() }))
}

/// A group with a small write of member 2's client.
fn follower_group(sequence: u64) -> Group {
    Group { origin: 2, epoch: 1, sequence, commands: vec![put(10)] }
}

/// The origins of the groups in the next entry.
fn next_origins(proposer: &Proposer) -> Vec<u64> {
    let attempt = proposer.next_attempt(LEADER, None).due().expect("something is due");
    attempt.proposal.groups.iter().map(|group| group.origin).collect()
}

/// Regression: clients that wrote values of more than half a MiB at the leader starved all writes through followers.
#[test]
fn leader_and_follower_take_turns() {
    let proposer = proposer();
    submit_all(&proposer, vec![put(600 << 10); 8]);
    let group = |sequence| Group { commands: vec![put(600 << 10)], ..follower_group(sequence) };
    let _wait = [1, 2, 3, 4].map(|sequence| proposer.submit_forwarded(group(sequence), TERM));
    assert_eq!([(); 4].map(|()| next_origins(&proposer)), [[1], [2], [1], [2]]);
}

/// Regression: a group took effect minutes after its follower had given up, and overwrote newer values.
#[test]
fn abandoned_group_is_not_proposed() {
    let proposer = proposer();
    drop(proposer.submit_forwarded(follower_group(1), TERM));
    assert!(proposer.next_attempt(LEADER, None).due().is_none());
    drop(proposer.submit_forwarded(follower_group(2), TERM));
    let _waits = proposer.submit_forwarded(follower_group(3), TERM);
    proposer.fail_timed_out(clock::now(), false, |_| Error::Timeout);
    assert_eq!(proposer.queue.lock().len(), 1);
    let attempt = proposer.next_attempt(LEADER, None).due().expect("one group is still waiting");
    assert_eq!(attempt.proposal.groups.len(), 1);
    assert_eq!(attempt.proposal.groups[0].sequence, 3);
    assert!(proposer.is_idle());
}

/// Regression: a put that had timed out while there was no leader overwrote a newer value after the election.
#[test]
fn canceled_command_is_neither_proposed_nor_retried() {
    let proposer = proposer();
    let [first, second, third] = [1, 2, 3].map(|bytes| {
        let call = Arc::new(());
        let submitter = Submitter { call: Some(Arc::downgrade(&call)), ..Submitter::default() };
        drop(proposer.enqueue(put(bytes), submitter).unwrap());
        call
    });
    drop(first);
    let mut group = proposer.next_attempt(LEADER, None).due().unwrap().proposal.groups.remove(0);
    assert_eq!(group.commands, [put(2), put(3)]);
    for (call, left) in [(second, vec![put(3)]), (third, Vec::new())] {
        drop(call);
        proposer.mark_not_appended(group.sequence);
        assert_eq!(proposer.prepare_retry(&mut group), !left.is_empty());
        assert_eq!(group.commands, left);
    }
    assert!(proposer.is_idle());
}

/// Regression: large values were written one at a time, each after the round trip of the previous value.
#[test]
fn full_entry_does_not_wait_for_the_previous_one() {
    let proposer = proposer();
    let _first = proposer.submit(0, put(20 << 10)).unwrap();
    assert_eq!(next_origins(&proposer), [1]);
    let _second = proposer.submit(0, put(20 << 10)).unwrap();
    assert!(proposer.next_attempt(LEADER, None).due().is_none(), "it waits for others");
    let _large = proposer.submit(0, put(600 << 10)).unwrap();
    assert_eq!(next_origins(&proposer), [1]);
}

/// Regression: a request timed out with an unknown outcome while its script was still running.
#[test]
fn outcome_of_a_long_script_is_awaited() {
    let proposer = proposer();
    let mut receiver = proposer.submit(0, put(1)).expect("the queue has space");
    let _attempt = proposer.next_attempt(LEADER, None).due().expect("the command is due");
    let late = clock::now() + Duration::from_secs(60);
    proposer.fail_timed_out(late, true, |_| Error::Timeout);
    assert!(!proposer.pending.lock().is_empty(), "it may be applied soon");
    proposer.fail_timed_out(late, false, |_| Error::Timeout);
    assert!(proposer.pending.lock().is_empty());
    assert!(receiver.try_recv().is_err(), "the worker thread delivers the reply");
}

/// Regression: a single client could send its next command before the member had noticed that the previous entry was
/// complete. The member mistook that command for a second client's, and waited for more commands. This delayed each
/// write by 2 ms at the follower, and again at the leader.
#[test]
fn clients_that_return_quickly_are_not_counted_twice() {
    const TOOK: Duration = Duration::from_millis(2);
    let applied = |_| Applied {
        outcome: Err(RequestError::LeaseNotFound),
        revision: 1,
        events: Vec::new(),
        events_omitted: false,
    };
    for clients in [1, 8] {
        let proposer = proposer();
        let submit = |_| proposer.submit(0, put(1)).expect("the queue has space");
        let mut receivers: Vec<_> = (0..clients).map(submit).collect();
        for _ in 0..20 {
            let Group { origin, epoch, sequence, commands } = next_group(&proposer);
            assert_eq!(commands.len(), clients);
            proposer
                .complete(GroupId { origin, epoch, sequence }, (0..clients).map(applied).collect());
            receivers.extend((0..clients).map(submit));
            proposer.queue.lock().finished(
                AttemptSize { lane: Lane::Small, commands: clients, bytes: 0 },
                Some(sequence),
                TOOK,
                Role::Follower,
            );
        }
    }
}

/// Submits a write that fills an entry and times out after `seconds`. Returns its group.
fn propose_with_timeout(proposer: &mut Proposer, seconds: u64) -> Group {
    proposer.request_timeout = Duration::from_secs(seconds);
    drop(proposer.submit(0, put(600 << 10)).expect("the queue has space"));
    next_group(proposer)
}

fn next_group(proposer: &Proposer) -> Group {
    proposer.next_attempt(LEADER, None).due().expect("the command is due").proposal.groups.remove(0)
}

/// Regression: a command that was queued again after a change of leader timed out only after all commands that were
/// proposed in between.
#[test]
fn command_that_was_queued_again_keeps_its_deadline() {
    let mut proposer = proposer();
    let lost = propose_with_timeout(&mut proposer, 1);
    let other = propose_with_timeout(&mut proposer, 60);
    proposer.queue_again(lost);
    let repeated = next_group(&proposer);
    let at = |seconds| clock::now() + Duration::from_secs(seconds);
    proposer.fail_timed_out(at(10), false, |_| Error::Timeout);
    let left: Vec<u64> = proposer.pending.lock().keys().copied().collect();
    assert_eq!((left, repeated.sequence), (vec![other.sequence], other.sequence + 1));
}

#[test]
fn commands_that_were_queued_again_are_ordered_by_deadline() {
    let mut proposer = proposer();
    let lost = [1, 20, 40].map(|seconds| propose_with_timeout(&mut proposer, seconds));
    lost.into_iter().for_each(|group| proposer.queue_again(group));
    let late = clock::now() + Duration::from_secs(30);
    proposer.fail_timed_out(late, false, |_| Error::Timeout);
    assert_eq!(proposer.queue.lock().len(), 1);
}

/// Regression: a command that had waited for a leader did not time out until the newest command in its group did.
#[test]
fn commands_with_distant_deadlines_are_not_grouped() {
    let mut proposer = proposer();
    for seconds in [1, 1, 7] {
        proposer.request_timeout = Duration::from_secs(seconds);
        drop(proposer.submit(0, put(10)).expect("the queue has space"));
    }
    assert_eq!(next_group(&proposer).commands.len(), 2);
    assert_eq!(proposer.queue.lock().len(), 1);
}

pub(super) fn by(user: &str, command: Command) -> Command {
    Command { user: user.to_owned(), ..command }
}

/// An expensive command for which [`apply_next`] reports `millis`.
pub(super) fn expensive(millis: u8) -> Command {
    let range =
        DeleteRangeRequest { key: vec![millis].into(), range_end: "z".into(), prev_kv: false };
    Command::from(Body::DeleteRange(range))
}

pub(super) fn submit_all(proposer: &Proposer, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        drop(proposer.submit(0, command).expect("the queue has space"));
    }
}

pub(super) fn submit_for(proposer: &Proposer, connection: &Arc<Connection>, command: Command) {
    let submitter = Submitter { connection: Some(Arc::clone(connection)), ..Submitter::default() };
    drop(proposer.enqueue(command, submitter).unwrap());
}

/// Applies the next entry, which has one [`expensive`] command, and returns its milliseconds. Time must be paused.
async fn apply_next(proposer: &Proposer) -> u8 {
    let attempt = loop {
        match proposer.next_attempt(LEADER, None) {
            Next::Write(attempt) => break attempt,
            Next::WakeAt(at) => tokio::time::sleep_until(at.into()).await,
            Next::Idle => panic!("no command waits"),
        }
    };
    assert!(
        proposer.next_attempt(LEADER, None).due().is_none(),
        "one entry is in flight at a time"
    );
    assert_eq!(attempt.size().commands, 1);
    let Some(Body::DeleteRange(range)) = &attempt.proposal.groups[0].commands[0].body else {
        panic!("the command is not expensive")
    };
    let took = MS * range.key[0].into();
    let marks = vec![clock::now(), clock::now() + took];
    tokio::time::advance(took).await;
    proposer.charge(&attempt.proposal, &EntryUsage { took, marks, stored_bytes: 0 });
    proposer.queue.lock().finished(attempt.size(), None, took, Role::Leader);
    proposer.fail_timed_out(clock::now(), true, |_| Error::Timeout);
    range.key[0]
}

#[tokio::test(start_paused = true)]
async fn distant_members_pipeline_entries_up_to_a_limit() {
    let proposer = proposer();
    let distant = Conditions { pipeline: Pipeline::new(32 * MS), ..LEADER };
    submit_all(&proposer, [put(1)]);
    for _ in 0..limits::PIPELINE_DEPTH_MAX {
        assert!(proposer.next_attempt(distant, None).due().is_some());
        submit_all(&proposer, [put(1)]);
        assert!(proposer.next_attempt(distant, None).due().is_none(), "a burst shares an entry");
        tokio::time::advance(distant.pipeline.gap).await;
    }
    assert!(proposer.next_attempt(distant, None).due().is_none());
}

#[test]
fn other_users_and_connections_pass_a_full_queue() {
    let proposer = proposer();
    while proposer.submit(0, put(8 << 10)).is_ok() {}
    assert!(proposer.queue.lock().len() * (8 << 10) <= 32 << 20, "a quarter of the memory");
    submit_all(&proposer, [by("modest", put(1))]);
    submit_for(&proposer, &Connection::new(), put(2));
    let written = [next_group(&proposer).commands, next_group(&proposer).commands].concat();
    assert!(written.contains(&by("modest", put(1))) && written.contains(&put(2)));
}

#[test]
fn renewals_and_small_writes_pass_large_and_expensive_ones() {
    let proposer = proposer();
    submit_all(&proposer, [expensive(1), expensive(2)]);
    while proposer.submit(0, put(1 << 20)).is_ok() {}
    while proposer.next_attempt(LEADER, None).due().is_some() {}
    let renewal = Command::from(Body::LeaseRenew(LeaseRenew::default()));
    submit_all(&proposer, [put(1), renewal.clone()]);
    assert_eq!(next_group(&proposer).commands, [renewal]);
    assert_eq!(next_group(&proposer).commands, [put(1)]);
}

/// Regression: a client got one turn for each text of its scripts, and another client lost its lock.
#[tokio::test(start_paused = true)]
async fn fast_commands_pass_many_connections_with_slow_ones() {
    let proposer = proposer();
    (0..80).for_each(|_| submit_for(&proposer, &Connection::new(), expensive(200)));
    apply_next(&proposer).await;
    let holder = Connection::new();
    submit_for(&proposer, &holder, expensive(1));
    assert!([apply_next(&proposer).await, apply_next(&proposer).await].contains(&1));
    apply_next(&proposer).await;
    submit_for(&proposer, &holder, expensive(1));
    assert_eq!(apply_next(&proposer).await, 1, "the connection is known to be light");
    // The second group has no lane in its sequence number.
    for sequence in [Lane::Brief.tag(1), 2] {
        apply_next(&proposer).await;
        let group = Group { commands: vec![expensive(2)], ..follower_group(sequence) };
        let _waits = proposer.submit_forwarded(group, TERM);
        assert_eq!(apply_next(&proposer).await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn users_get_equal_time_however_many_connections_they_have() {
    let proposer = proposer();
    (0..80).for_each(|_| submit_for(&proposer, &Connection::new(), by("many", expensive(200))));
    submit_all(&proposer, vec![by("one", expensive(20)); 80]);
    let mut long_turns = 0;
    for _ in 0..44 {
        long_turns += u32::from(apply_next(&proposer).await == 200);
    }
    assert!((3..=5).contains(&long_turns), "{long_turns}");
}

#[test]
fn large_write_that_was_slow_by_chance_keeps_its_turn() {
    let proposer = proposer();
    for bytes in [600 << 10, 601 << 10] {
        let connection = Connection::new();
        (0..4).for_each(|_| submit_for(&proposer, &connection, put(bytes)));
    }
    let slow = proposer.next_attempt(LEADER, None).due().unwrap().proposal;
    let took = 200 * MS;
    let marks = vec![clock::now(), clock::now() + took];
    proposer.charge(&slow, &EntryUsage { took, marks, stored_bytes: 0 });
    assert!((0..3).any(|_| next_group(&proposer).commands == slow.groups[0].commands));
}

#[test]
fn follower_forwards_one_group_of_each_expensive_lane() {
    let proposer = proposer();
    let light = Connection::new();
    light.probation.store(0, Relaxed);
    let next = || {
        let attempt =
            proposer.next_attempt(Conditions { is_leader: false, ..LEADER }, None).due()?;
        Some(proposer.lane_of_group(&attempt.proposal.groups[0]))
    };
    submit_all(&proposer, [expensive(1), expensive(2)]);
    assert_eq!([next(), next()], [Some(Lane::Heavy), None]);
    submit_for(&proposer, &light, expensive(3));
    assert_eq!(next(), Some(Lane::Light));
}

#[test]
fn expensive_command_waits_beyond_its_deadline_while_others_run() {
    let proposer = proposer();
    let _waits = proposer.submit(0, expensive(1)).expect("the queue has space");
    submit_all(&proposer, [expensive(2)]);
    let late = clock::now() + Duration::from_secs(60);
    proposer.fail_timed_out(late, true, |_| Error::Timeout);
    assert_eq!(proposer.queue.lock().len(), 1, "the other one is abandoned");
    proposer.fail_timed_out(late, false, |_| Error::Timeout);
    assert!(proposer.is_idle());
}
