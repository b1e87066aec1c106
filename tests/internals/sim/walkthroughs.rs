//! Walkthroughs: a trace of each mechanism of consensus, with a comment at each step.
//!
//! The files in `tests/scripts/walkthroughs/` are traces like those of `traces.rs`, with comments between the events.
//! The test compares the events. `QUORATE_BLESS=1` rewrites them, and leaves each comment above the same event.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate::pb::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, RangeRequest};
use quorate::pb::quorate::peer::change_request::Change;
use support::history::{Op, Outcome};
use support::workload::ClusterClient;
use tokio::time::sleep;

use super::machines::host::{Crash, member_id};
use super::plan::Plan;
use super::run::connection;
use super::scenarios::SimCluster;
use super::traces::{distant, near, note, put, record, run_in};

const SEED: u64 = 1;
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn election() {
    check("election", near(SEED), async |cluster| {
        let scenario = async |&[leader, ..]: &[usize; 3]| {
            note(leader, "hangs");
            cluster.hosts[leader].pause(true);
            sleep(2 * SECOND).await;
        };
        let trace = record(cluster, async |_| {}, scenario).await;
        cluster.hosts.iter().for_each(|host| host.pause(false));
        trace
    });
}

#[test]
fn immediate_failover() {
    check("immediate_failover", near(SEED), async |cluster| {
        let scenario = async |&[leader, ..]: &[usize; 3]| kill(cluster, leader).await;
        record(cluster, async |_| {}, scenario).await
    });
}

#[test]
fn handover() {
    check("handover", near(SEED), async |cluster| {
        let scenario = async |&[leader, ..]: &[usize; 3]| {
            note(leader, "finds damage in its state");
            cluster.hosts[leader].set_damaged(true);
            sleep(SECOND).await;
        };
        record(cluster, async |_| {}, scenario).await
    });
}

#[test]
fn early_commit() {
    check("early_commit", distant(SEED), async |cluster| {
        let scenario = async |&[leader, follower, _]: &[usize; 3]| {
            let node = cluster.hosts[follower].with(|member, _| member.node().clone()).unwrap();
            assert!(!node.health.pipeline_latency().is_zero());
            let early_commits = &node.peers().metrics().early_commits;
            let before = early_commits.load(Relaxed);
            call(cluster, follower, put(0)).await;
            assert_eq!(early_commits.load(Relaxed), before + 1);
            call(cluster, leader, get()).await;
        };
        record(cluster, async |_| {}, scenario).await
    });
}

#[test]
fn read_rounds() {
    check("read_rounds", near(SEED), async |cluster| {
        let scenario = async |&[leader, follower, _]: &[usize; 3]| {
            call(cluster, leader, get()).await;
            note(follower, "has a slow disk for a moment");
            cluster.hosts[follower].stall(SECOND / 20);
            call(cluster, leader, put(0)).await;
            call(cluster, follower, get()).await;
        };
        record(cluster, async |_| {}, scenario).await
    });
}

#[test]
fn catching_up() {
    check("catching_up", near(SEED), async |cluster| {
        let scenario = async |&[leader, follower, _]: &[usize; 3]| {
            kill(cluster, follower).await;
            call(cluster, leader, put(0)).await;
            call(cluster, leader, put(0)).await;
            restart(cluster, follower).await;
        };
        record(cluster, async |_| {}, scenario).await
    });
}

#[test]
fn snapshot() {
    let snapshot_count = Plan::without_faults(SEED).snapshot_count;
    check("snapshot", Plan { snapshot_count, ..near(SEED) }, async |cluster| {
        let prepare = async |&[leader, follower, _]: &[usize; 3]| {
            kill(cluster, follower).await;
            cluster.put(leader, 200, 10).await;
            // Wait for the periodic purge of the log.
            sleep(35 * SECOND).await;
        };
        let scenario = async |&[_, follower, _]: &[usize; 3]| restart(cluster, follower).await;
        record(cluster, prepare, scenario).await
    });
}

#[test]
fn membership_change() {
    check("membership_change", near(SEED), async |cluster| {
        let scenario = async |&[leader, _, lost]: &[usize; 3]| {
            kill(cluster, lost).await;
            note(leader, "is asked to remove follower B");
            let remove = Change::Remove(member_id(lost));
            cluster.hosts[leader].change_members(remove).await.unwrap().unwrap();
        };
        record(cluster, async |_| {}, scenario).await
    });
}

#[test]
fn rejoining() {
    check("rejoining", near(SEED), async |cluster| {
        let scenario = async |&[leader, follower, _]: &[usize; 3]| {
            note(follower, "has its disk copied");
            let copy = cluster.hosts[follower].copy();
            call(cluster, leader, put(0)).await;
            sleep(SECOND).await;
            kill(cluster, follower).await;
            note(follower, "has its disk restored from the copy");
            cluster.hosts[follower].restore(&copy);
            restart(cluster, follower).await;
        };
        record(cluster, async |_| {}, scenario).await
    });
}

#[test]
fn lease_across_failover() {
    const LEASE: i64 = 5;
    check("lease_across_failover", near(SEED), async |cluster| {
        let prepare = async |&[leader, ..]: &[usize; 3]| {
            call(cluster, leader, Op::Grant(LeaseGrantRequest { id: LEASE, ttl: 2 })).await;
            sleep(SECOND / 2).await;
        };
        let scenario = async |&[leader, ..]: &[usize; 3]| {
            call(cluster, leader, Op::KeepAlive(LeaseKeepAliveRequest { id: LEASE })).await;
            kill(cluster, leader).await;
            sleep(2 * SECOND).await;
            note(leader, "had promised the lease until now");
            sleep(2 * SECOND).await;
        };
        record(cluster, prepare, scenario).await
    });
}

fn get() -> Op {
    Op::Range(RangeRequest { key: "k".into(), ..RangeRequest::default() })
}

async fn call(cluster: &SimCluster, member: usize, op: Op) {
    let outcome = connection(&cluster.world, &cluster.hosts, member).call(op).await;
    assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
}

async fn kill(cluster: &SimCluster, member: usize) {
    note(member, "is killed");
    cluster.hosts[member].crash(Crash::Kill).await;
}

/// Starts `member`, and gives it time to catch up.
async fn restart(cluster: &SimCluster, member: usize) {
    note(member, "starts");
    cluster.hosts[member].start().await;
    sleep(3 * SECOND).await;
}

/// Compares the trace of `scenario` with the events of the walkthrough `name`.
fn check(name: &str, plan: Plan, scenario: impl AsyncFnOnce(&SimCluster) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts/walkthroughs").join(name);
    let walkthrough = fs::read_to_string(&path).expect("each walkthrough has a header");
    let trace = run_in(plan, scenario);
    if std::env::var_os("QUORATE_BLESS").is_some() {
        return fs::write(&path, with_comments(&trace, &walkthrough)).unwrap();
    }
    let events = walkthrough.lines().filter(|line| !is_comment(line));
    assert!(events.eq(trace.lines()), "the events of {name} have changed to:\n{trace}");
}

fn is_comment(line: &str) -> bool {
    line.is_empty() || line.starts_with('#')
}

/// The events of `trace` with the comments of `walkthrough`. A comment is kept even if its event is gone.
fn with_comments(trace: &str, walkthrough: &str) -> String {
    let mut events: Vec<&str> = trace.lines().collect();
    let mut comments = Vec::new();
    let mut merged = Vec::new();
    for line in walkthrough.lines() {
        if is_comment(line) {
            comments.push(line);
        } else if let Some(at) = events.iter().position(|event| *event == line) {
            merged.extend(events.drain(..at));
            merged.append(&mut comments);
            merged.push(events.remove(0));
        } else {
            merged.append(&mut comments);
        }
    }
    [merged, comments, events].concat().join("\n") + "\n"
}

#[test]
fn blessing_keeps_every_comment() {
    let walkthrough = "# first\na\n\n# second\nb\n# third\ngone\n";
    let blessed = with_comments("a\nnew\nb\nlast\n", walkthrough);
    assert_eq!(blessed, "# first\na\nnew\n\n# second\nb\n# third\nlast\n");
}
