//! Tests of the contents and order of log entries.

use super::*;
use crate::pb::etcdserverpb::PutRequest;
use crate::watch::{Feed, Hub};

const TERM: u64 = 5;

/// Creates a proposer with one worker thread.
fn proposer() -> Proposer {
    let (worker, _messages) = Worker::new(0, Hub::new(&Feed::new(1, 1, 0), 0));
    let options = ProposerOptions {
        member_id: 1,
        request_bytes_max: limits::REQUEST_BYTES_MAX,
        request_timeout: Duration::from_secs(7),
    };
    Proposer::new(options, vec![worker], Arc::default())
}

fn put(bytes: usize) -> Command {
    let value = vec![b'v'; bytes].into();
    Command::from(Body::Put(PutRequest { key: "k".into(), value, ..PutRequest::default() }))
}

/// A group with a small write of member 2's client.
fn follower_group(sequence: u64) -> Group {
    Group { origin: 2, epoch: 1, sequence, commands: vec![put(10)] }
}

/// The origins of the groups in the next entry.
fn next_origins(proposer: &Proposer) -> Vec<u64> {
    let attempt = proposer.next_attempt(TERM).expect("something is due");
    attempt.proposal.groups.iter().map(|group| group.origin).collect()
}

/// Clients that wrote values of more than half a MiB at the leader used to starve all writes through followers.
#[test]
fn large_values_at_the_leader_do_not_starve_followers() {
    let proposer = proposer();
    let _waits = proposer.submit_forwarded(follower_group(1), TERM);
    let mut slots = Vec::new();
    let mut entries = Vec::new();
    for _ in 0..4 {
        // The leader's queue is never empty.
        slots.extend((0..3).map(|_| proposer.submit(0, put(600 << 10)).unwrap()));
        entries.push(next_origins(&proposer));
    }
    assert_eq!(entries, [vec![1], vec![1, 2], vec![1], vec![1]]);
}

#[test]
fn large_groups_of_followers_do_not_starve_the_leader() {
    let proposer = proposer();
    let group = |sequence| Group { commands: vec![put(600 << 10)], ..follower_group(sequence) };
    let _wait: Vec<_> =
        (1..9).map(|sequence| proposer.submit_forwarded(group(sequence), TERM)).collect();
    let mut slots = Vec::new();
    let mut entries = Vec::new();
    for _ in 0..4 {
        slots.push(proposer.submit(0, put(10)).unwrap());
        entries.push(next_origins(&proposer));
    }
    assert_eq!(entries, [vec![1, 2], vec![2], vec![1, 2], vec![2]]);
}

/// Regression: a group took effect minutes after its follower had given up, and overwrote newer values.
#[test]
fn abandoned_group_is_not_proposed() {
    let proposer = proposer();
    drop(proposer.submit_forwarded(follower_group(1), TERM));
    assert!(proposer.next_attempt(TERM).is_none());
    drop(proposer.submit_forwarded(follower_group(2), TERM));
    let _waits = proposer.submit_forwarded(follower_group(3), TERM);
    proposer.fail_timed_out(clock::now(), false, |_| Error::Timeout);
    {
        let queue = proposer.queue.lock();
        assert_eq!((queue.forwarded.len(), queue.waiting(), queue.weight), (1, 1, 1));
    }
    let attempt = proposer.next_attempt(TERM).expect("one group is still waiting");
    assert_eq!(attempt.proposal.groups.len(), 1);
    assert_eq!(attempt.proposal.groups[0].sequence, 3);
    assert_eq!(proposer.queue.lock().forwarded_bytes, 0);
}

/// Large values used to be written one at a time, each after the round trip of the previous one.
#[test]
fn full_entry_does_not_wait_for_the_previous_one() {
    let proposer = proposer();
    let _first = proposer.submit(0, put(10)).unwrap();
    assert_eq!(next_origins(&proposer), [1]);
    let _small = proposer.submit(0, put(10)).unwrap();
    assert!(proposer.next_attempt(TERM).is_none(), "a small write waits for others");
    let _large = proposer.submit(0, put(600 << 10)).unwrap();
    assert_eq!(next_origins(&proposer), [1]);
}

/// Regression: a request timed out with an unknown outcome while its script was still running.
#[test]
fn outcome_of_a_long_script_is_awaited() {
    let proposer = proposer();
    let mut receiver = proposer.submit(0, put(1)).expect("the queue has space");
    let _attempt = proposer.next_attempt(TERM).expect("the command is due");
    let late = clock::now() + Duration::from_secs(60);
    proposer.fail_timed_out(late, true, |_| Error::Timeout);
    assert!(!proposer.pending.lock().is_empty(), "it may be applied soon");
    proposer.fail_timed_out(late, false, |_| Error::Timeout);
    assert!(proposer.pending.lock().is_empty());
    assert!(receiver.try_recv().is_err(), "the worker thread delivers the reply");
}

/// Regression: if a single client sent its next command before the member had noticed that the previous entry was
/// complete, the member mistook it for a second client's command and waited for more. This delayed each write by 2 ms
/// at the follower, and again at the leader.
#[test]
fn single_client_does_not_wait_for_others() {
    const TOOK: Duration = Duration::from_millis(2);
    let proposer = proposer();
    let mut receiver = proposer.submit(0, put(1)).expect("the queue has space");
    for _ in 0..20 {
        let attempt = proposer.next_attempt(TERM).expect("the command is due");
        let Group { origin, epoch, sequence, .. } = attempt.proposal.groups[0];
        let applied = Applied {
            outcome: Err(RequestError::LeaseNotFound),
            revision: 1,
            events: Vec::new(),
            events_omitted: false,
        };
        proposer.complete(GroupId { origin, epoch, sequence }, vec![applied]);
        receiver = proposer.submit(0, put(1)).expect("the queue has space");
        let mut queue = proposer.queue.lock();
        let attempt = queue.finished_attempt(1, Some(sequence), TOOK);
        queue.batching.finished(attempt, Role::Follower, clock::now());
    }
    assert!(receiver.try_recv().is_err(), "the last command is queued");
}

/// Submits a write that fills an entry and times out after `seconds`. Returns its group.
fn propose_with_timeout(proposer: &mut Proposer, seconds: u64) -> Group {
    proposer.request_timeout = Duration::from_secs(seconds);
    drop(proposer.submit(0, put(600 << 10)).expect("the queue has space"));
    next_group(proposer)
}

fn next_group(proposer: &Proposer) -> Group {
    proposer.next_attempt(TERM).expect("the command is due").proposal.groups.remove(0)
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
    assert_eq!(proposer.queue.lock().waiting(), 1);
}

/// Regression: a command that had waited for a leader timed out together with the newest one in its group.
#[test]
fn commands_with_distant_deadlines_are_not_grouped() {
    let mut proposer = proposer();
    for seconds in [1, 1, 7] {
        proposer.request_timeout = Duration::from_secs(seconds);
        drop(proposer.submit(0, put(10)).expect("the queue has space"));
    }
    assert_eq!(next_group(&proposer).commands.len(), 2);
    assert_eq!(proposer.queue.lock().waiting(), 1);
}
