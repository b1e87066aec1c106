//! Tests of the contents and order of log entries.

use super::*;
use crate::pb::etcdserverpb::{DeleteRangeRequest, PutRequest};
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{RedisCommand, RedisCommands};
use crate::watch::{Feed, Hub};

const TERM: u64 = 5;

/// Creates a proposer with one worker thread.
fn proposer() -> Proposer {
    let (worker, _messages) = Worker::new(0, Hub::new(&Feed::new(1, 1, 0), 0));
    let options = ProposerOptions {
        member_id: 1,
        limiter: Limiter::default(),
        request_bytes_max: limits::REQUEST_BYTES_MAX,
        request_timeout: Duration::from_secs(7),
    };
    Proposer::new(options, vec![worker], Hooks::default())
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
    let attempt = proposer.next_attempt(TERM, None).expect("something is due");
    attempt.proposal.groups.iter().map(|group| group.origin).collect()
}

/// Regression: clients that wrote values of more than half a MiB at the leader starved all writes through followers.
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
    assert!(proposer.next_attempt(TERM, None).is_none());
    drop(proposer.submit_forwarded(follower_group(2), TERM));
    let _waits = proposer.submit_forwarded(follower_group(3), TERM);
    proposer.fail_timed_out(clock::now(), false, |_| Error::Timeout);
    {
        let queue = proposer.queue.lock();
        assert_eq!((queue.forwarded.len(), queue.waiting(), queue.weight), (1, 1, 1));
    }
    let attempt = proposer.next_attempt(TERM, None).expect("one group is still waiting");
    assert_eq!(attempt.proposal.groups.len(), 1);
    assert_eq!(attempt.proposal.groups[0].sequence, 3);
    assert_eq!(proposer.queue.lock().forwarded_bytes, 0);
}

/// Regression: large values were written one at a time, each after the round trip of the previous value.
#[test]
fn full_entry_does_not_wait_for_the_previous_one() {
    let proposer = proposer();
    let _first = proposer.submit(0, put(10)).unwrap();
    assert_eq!(next_origins(&proposer), [1]);
    let _small = proposer.submit(0, put(10)).unwrap();
    assert!(proposer.next_attempt(TERM, None).is_none(), "a small write waits for others");
    let _large = proposer.submit(0, put(600 << 10)).unwrap();
    assert_eq!(next_origins(&proposer), [1]);
}

/// Regression: a request timed out with an unknown outcome while its script was still running.
#[test]
fn outcome_of_a_long_script_is_awaited() {
    let proposer = proposer();
    let mut receiver = proposer.submit(0, put(1)).expect("the queue has space");
    let _attempt = proposer.next_attempt(TERM, None).expect("the command is due");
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
                AttemptSize { commands: clients, bytes: 0 },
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
    proposer.next_attempt(TERM, None).expect("the command is due").proposal.groups.remove(0)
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

/// Regression: a command that had waited for a leader did not time out until the newest command in its group did.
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

const LEADER: Leadership = Leadership {
    term: TERM,
    leader: Some(1),
    is_leader: true,
    is_learner: false,
    is_replica: false,
    is_joining: false,
};

const FOLLOWER: Leadership = Leadership { leader: Some(2), is_leader: false, ..LEADER };

fn by(user: &str, command: Command) -> Command {
    Command { user: user.to_owned(), ..command }
}

fn script(source: &'static str) -> Command {
    let arguments = ["eval", source, "0"].map(Into::into).to_vec();
    let commands = vec![RedisCommand { database: 0, arguments }];
    Command::from(Body::Redis(RedisCommands { commands, ..RedisCommands::default() }))
}

fn submit_all(proposer: &Proposer, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        drop(proposer.submit(0, command).expect("the queue has space"));
    }
}

fn commands_of(attempt: Attempt) -> Vec<Command> {
    attempt.proposal.groups.into_iter().flat_map(|group| group.commands).collect()
}

/// Proposes the next entry of the `separate` queue as the leader, and reports `took` as its apply time.
fn apply_separate(proposer: &Proposer, took: Duration) -> Vec<Command> {
    let (attempt, shares) = proposer.next_separate(LEADER, None).expect("something is due");
    assert!(proposer.next_separate(LEADER, None).is_none(), "one entry is in flight at a time");
    proposer.entry_took(took);
    proposer.queue.lock().separate.finished(&shares, true, clock::now());
    commands_of(attempt)
}

#[tokio::test(start_paused = true)]
async fn distant_members_pipeline_entries_up_to_a_limit() {
    let proposer = proposer();
    let pipeline = Pipeline::new(Duration::from_millis(32));
    proposer.queue.lock().pipeline = pipeline;
    submit_all(&proposer, [put(1)]);
    for _ in 0..limits::PIPELINE_DEPTH_MAX {
        assert!(proposer.queue.lock().may_start());
        assert_eq!(next_group(&proposer).commands, [put(1)]);
        submit_all(&proposer, [put(1)]);
        assert!(proposer.next_attempt(TERM, None).is_none(), "a burst shares an entry");
        tokio::time::advance(pipeline.gap).await;
    }
    assert!(!proposer.queue.lock().may_start());
}

#[test]
fn users_take_turns() {
    let proposer = proposer();
    submit_all(&proposer, vec![by("greedy", put(10)); 5000]);
    submit_all(&proposer, [by("modest", put(10))]);
    assert_eq!(next_group(&proposer).commands[1].user, "modest");
}

#[test]
fn small_write_passes_large_ones_and_a_full_queue() {
    let proposer = proposer();
    while proposer.submit(0, put(1 << 20)).is_ok() {}
    while proposer.submit(0, put(20 << 10)).is_ok() {}
    submit_all(&proposer, vec![put(15 << 10); 2]);
    assert_eq!(next_group(&proposer).commands, [put(1 << 20)]);
    assert_eq!(next_group(&proposer).commands, [put(15 << 10)]);
}

#[test]
fn ordinary_writes_and_renewals_pass_waiting_scripts() {
    let proposer = proposer();
    submit_all(&proposer, [script("first")]);
    let _running = proposer.next_separate(LEADER, None).expect("the script is due");
    let renewal = quorate_zookeeper::Command::RenewSessions(vec![7]).encode();
    let renewal = Command::from(Body::Zookeeper(renewal.into()));
    submit_all(&proposer, [script("second"), put(1), renewal.clone()]);
    assert_eq!(next_group(&proposer).commands, [put(1)]);
    let (attempt, _) = proposer.next_separate(LEADER, None).expect("the renewal is due");
    assert_eq!(commands_of(attempt), [renewal]);
    assert!(proposer.next_separate(LEADER, None).is_none(), "the second script waits");
}

#[test]
fn scripts_share_entries_while_they_are_fast_and_take_turns_otherwise() {
    let proposer = proposer();
    let (slow, lock) = (script("slow"), script("renew a lock"));
    submit_all(&proposer, [slow.clone(), lock.clone()]);
    assert_eq!(apply_separate(&proposer, Duration::from_millis(20)), [slow.clone(), lock.clone()]);

    submit_all(&proposer, [slow.clone()]);
    let (_, shares) = proposer.next_separate(LEADER, None).expect("the script is due");
    submit_all(&proposer, vec![slow.clone(); 10]);
    let group = Group { commands: vec![lock.clone()], ..follower_group(1) };
    let _waits = proposer.submit_forwarded(group, TERM);
    proposer.entry_took(Duration::from_millis(20));
    proposer.queue.lock().separate.finished(&shares, true, clock::now());
    assert_eq!(apply_separate(&proposer, Duration::ZERO), [lock], "it waits for one entry only");
    assert_eq!(apply_separate(&proposer, Duration::ZERO), vec![slow; 10]);
}

#[test]
fn wait_for_followers_follows_the_time_of_the_entry() {
    for (took_ms, timeout_ms) in [(20, None), (900, Some(900)), (60_000, Some(6000))] {
        let proposer = proposer();
        proposer.entry_took(Duration::from_millis(took_ms));
        let timeout = proposer.queue.lock().separate.follower_timeout();
        assert_eq!(timeout, timeout_ms.map(Duration::from_millis));
    }
}

#[test]
fn follower_forwards_each_share_separately() {
    let proposer = proposer();
    submit_all(&proposer, [script("a"), script("b"), script("a")]);
    let next = || proposer.next_separate(FOLLOWER, None).map(|(attempt, _)| commands_of(attempt));
    assert_eq!(next(), Some(vec![script("a"); 2]));
    submit_all(&proposer, [script("a")]);
    assert_eq!(next(), Some(vec![script("b")]));
    assert_eq!(next(), None, "one group of each share is in flight");
}

#[test]
fn deletions_of_ranges_do_not_share_an_entry_without_an_estimate() {
    let proposer = proposer();
    let range = DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: false };
    submit_all(&proposer, vec![Command::from(Body::DeleteRange(range)); 3]);
    assert_eq!(apply_separate(&proposer, Duration::ZERO).len(), 1);
    assert_eq!(proposer.queue.lock().separate.len(), 2);
}

#[test]
fn script_waits_for_its_turn_beyond_its_deadline_while_others_run() {
    let proposer = proposer();
    let _waits = proposer.submit(0, script("patient")).expect("the queue has space");
    submit_all(&proposer, [script("abandoned")]);
    let late = clock::now() + Duration::from_secs(60);
    proposer.fail_timed_out(late, true, |_| Error::Timeout);
    assert_eq!(proposer.queue.lock().separate.len(), 1);
    proposer.fail_timed_out(late, false, |_| Error::Timeout);
    assert!(proposer.is_idle());
}
