//! A time limit of 13 s lets one script trim a job queue of 650,000 jobs, and little more.
//!
//! Steps are counted alike on every machine, so the test calls the data model, which is faster than a member.

use std::time::Duration;

use bytes::Bytes;
use quorate_redis::reply::Reply;
use quorate_redis::{Keyspace, KeyspaceLimits};
use quorate_state::steps_in;

const JOBS: u64 = 650_000;
/// The time that one of [`Keyspace::entry_steps`] stands for.
const ENTRY_STEP_NANOS: u64 = 6;

/// Applies an entry with one command, and returns its reply and its metered time.
fn apply(space: &mut Keyspace, steps: u64, words: &[&str]) -> (Reply, Duration) {
    let ample = 4 << 30;
    space.begin(1000, 7, false);
    space.set_limits(Some(KeyspaceLimits {
        steps,
        scratch_bytes: ample,
        disk_bytes: ample,
        share_bytes: ample,
        reserve_bytes: 0,
    }));
    let words: Vec<Bytes> = words.iter().map(|word| (*word).to_owned().into()).collect();
    let reply = space.work(0).call(&words);
    let took = Duration::from_nanos(space.entry_steps() * ENTRY_STEP_NANOS);
    space.finish();
    (reply, took)
}

/// Removes all but the newest of `jobs` completed jobs.
fn trim(jobs: u64, steps: u64) -> (Reply, Duration) {
    let add = "for id = ARGV[1] + 1, ARGV[1] + 1000 do
        redis.call('hset', 'bull:mail:' .. id, 'name', 'send', 'data', '{}', 'opts', '{}', 'timestamp', id, 'delay', 0,
            'priority', 0, 'processedOn', id, 'finishedOn', id, 'returnvalue', 'null', 'atm', 1, 'ats', 1)
        redis.call('zadd', 'bull:mail:completed', id, id)
    end";
    let mut space = Keyspace::default();
    for added in (0..jobs).step_by(1000) {
        apply(&mut space, steps, &["eval", add, "0", &added.to_string()]);
    }
    let script = include_str!("job_queue.lua");
    apply(&mut space, steps, &["eval", script, "1", "bull:mail:completed", "bull:mail:", "1"])
}

/// Regression: the script was refused from about 200,000 jobs on, so every job of such a queue failed.
#[test]
#[ignore = "slow"]
fn thirteen_seconds_just_admit_that_many_jobs() {
    let limit = Duration::from_secs(13);
    let (reply, took) = trim(JOBS, steps_in(limit));
    assert_eq!(reply, Reply::Integer(JOBS.cast_signed() - 1));
    assert!(took + Duration::from_secs(1) > limit, "{took:?} would be enough");
}
