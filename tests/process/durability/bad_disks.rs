//! Disks whose reads are slow, hang, fail or return damaged values, and disks without free inodes.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::Duration;

use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, RequestOp, TxnRequest,
};
use support::client::{assert_same_data, channel, get, http_get, kv, maintenance, put, revision};
use support::cluster::{Cluster, status};
use support::faults::machine::compile;
use support::files::files_below;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::skip::skip;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use super::broken_environment::SmallDisk;
use crate::operations::continuous::Operator;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Members without a value cache. The reads of the first one are disturbed by `bad_reads.c`.
struct Members {
    cluster: Cluster,
    dir: TempDir,
}

impl Members {
    /// Starts `count` members that have `hundreds` times 100 values in their value files, from `k0000` on.
    async fn start(count: usize, hundreds: usize) -> Members {
        let dir = TempDir::new().unwrap();
        let library =
            compile(dir.path(), "bad_reads", include_str!("bad_reads.c"), &["-shared", "-fPIC"]);
        let all: Vec<_> = (0..count).map(|at| MemberAddresses::free(&format!("m{at}"))).collect();
        let mut environment = vec![
            ("LD_PRELOAD".into(), library.into()),
            ("QUORATE_BAD_READS".into(), dir.path().into()),
        ];
        let launch = |addresses: &MemberAddresses| {
            let data_dir = dir.path().join(&addresses.name);
            Server::launch(Launch {
                addresses: addresses.clone(),
                all: all.clone(),
                environment: std::mem::take(&mut environment),
                ..Launch::alone(
                    &program_under_test(),
                    &data_dir,
                    &["--quorate-value-cache-bytes=1"],
                )
            })
        };
        let mut members: Vec<_> = all.iter().map(launch).collect();
        for member in &mut members {
            member.until_ready().await;
        }
        for first in (0..hundreds).map(|hundred| 100 * hundred) {
            let puts = (first..first + 100).map(|number| put(format!("k{number:04}"), [7; 900]));
            let success =
                puts.map(|put| RequestOp { request: Some(Request::RequestPut(put)) }).collect();
            client(&members[0]).txn(TxnRequest { success, ..Default::default() }).await.unwrap();
        }
        flush(&members[0]).await;
        Members { cluster: Cluster { members }, dir }
    }

    fn begin(&self, fault: &str) {
        fs::write(self.dir.path().join(fault), "").unwrap();
    }
}

fn client(member: &Server) -> KvClient<Channel> {
    kv(channel(member.endpoint(), TIMEOUT))
}

async fn flush(member: &Server) {
    maintenance(channel(member.endpoint(), TIMEOUT))
        .defragment(DefragmentRequest {})
        .await
        .unwrap();
}

/// Deletes the keys below `end`, and returns the number of previous pairs in the response.
async fn take(member: &Server, end: &'static str) -> Result<usize, tonic::Status> {
    let delete = DeleteRangeRequest { key: "k".into(), range_end: end.into(), prev_kv: true };
    Ok(client(member).delete_range(delete).await?.into_inner().prev_kvs.len())
}

async fn until_page(member: &Server, path: &str, text: &str) {
    let shown = async {
        while !http_get(member.endpoint(), path).await.contains(text) {
            sleep(Duration::from_millis(50)).await;
        }
    };
    // Less than the time after which an expensive entry counts as a stall.
    let shown = timeout(Duration::from_secs(25), shown).await;
    assert!(shown.is_ok(), "{path} lacks {text}:\n{}", member.recent_log());
}

/// Damages the value of `k0000`.
fn damage(member: &Server) {
    let files = files_below(&member.launched().data_dir);
    let values = files.iter().find_map(|path| path.to_str()?.strip_suffix("_table")).unwrap();
    fs::File::options().write(true).open(values).unwrap().write_all_at(b"damage", 8).unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn hung_read_is_a_stall_and_probes_respond() {
    let members = Members::start(3, 15).await;
    members.cluster.make_leader(1).await;
    let follower = &members.cluster.members[0];
    for end in ["k0001", "l"] {
        members.begin("hang");
        let observe = async {
            until_page(follower, "/health", "false").await;
            until_page(follower, "/metrics", "\nquorate_apply_stalled 1").await;
            until_page(follower, "/readyz", "failed").await;
            until_page(follower, "/livez", "ok").await;
            fs::remove_file(members.dir.path().join("hang")).unwrap();
        };
        // The deletion may time out, but takes effect.
        drop(tokio::join!(take(follower, end), observe));
        until_page(follower, "/health", "true").await;
    }
    assert_same_data(&members.cluster.endpoints()).await;
}

#[tokio::test]
async fn transient_read_error_is_no_damage() {
    let members = Members::start(1, 1).await;
    let member = &members.cluster.members[0];
    members.begin("fail");
    client(member).range(get("k0000")).await.unwrap();
    assert!(!members.dir.path().join("fail").exists(), "a read has failed");
    until_page(member, "/health", "true").await;
}

#[tokio::test]
async fn damaged_value_is_named_and_can_be_given_up() {
    let mut members = Members::start(1, 1).await;
    let member = &mut members.cluster.members[0];
    damage(member);
    client(member).range(get("k0000")).await.unwrap_err();
    let written = client(member).put(put("k0000", "new")).await.unwrap().into_inner();
    flush(member).await;
    member.kill().await;
    member.restart();
    assert!(!member.until_exit(TIMEOUT).await.success());
    let line = member.until_line("an earlier value of the key 'k0000' (revision 2)", TIMEOUT).await;
    fs::remove_file(line.split([' ', ',']).find(|word| word.ends_with("_suspect")).unwrap())
        .unwrap();
    member.restart();
    member.until_ready().await;
    let compact = CompactionRequest { revision: revision(&written.header), physical: true };
    client(member).compact(compact).await.unwrap();
    assert_eq!(take(member, "l").await.unwrap(), 100);
    until_page(member, "/health", "true").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn backups_leave_damaged_members() {
    let members = Members::start(3, 1).await;
    let endpoints = members.cluster.endpoints();
    assert_same_data(&endpoints).await;
    // Damage two members, so that the uploader is unlikely to begin with the intact one.
    for member in &members.cluster.members[..2] {
        flush(member).await;
        damage(member);
    }
    let operator = Operator::new("backup");
    let _uploader = operator.upload(&endpoints, "");
    let log = || fs::read_to_string(operator.path("log")).unwrap();
    operator.until("base", async || log().contains("Saved")).await;
    operator.run(&format!("run --once --dir=snapshots --endpoints={}", endpoints.join(",")));
}

#[tokio::test]
#[ignore = "slow"]
async fn disk_without_inodes_counts_as_full() {
    let Some(disk) = SmallDisk::mount(256) else { return skip("cannot mount a tmpfs") };
    let remount =
        Command::new("mount").args(["-o", "remount,nr_inodes=500"]).arg(disk.dir.path()).status();
    assert!(remount.unwrap().success());
    let mut member =
        Server::launch(Launch::alone(&program_under_test(), &disk.dir.path().join("data"), &[]));
    member.until_ready().await;
    flush(&member).await;
    let ballast = TempDir::new_in(&disk.dir).unwrap();
    assert!((0..500).any(|number| fs::write(ballast.path().join(number.to_string()), "").is_err()));
    // The put is accepted unless the member has already noticed the shortage.
    let is_written = client(&member).put(put("k1", [7; 2000])).await.is_ok();
    until_page(&member, "/health", "DISK FULL").await;
    client(&member).put(put("k2", [7; 2000])).await.unwrap_err();
    drop(ballast);
    until_page(&member, "/health", "true").await;
    client(&member).put(put("k3", [7; 2000])).await.unwrap();
    flush(&member).await;
    assert_eq!(take(&member, "l").await.unwrap(), 1 + usize::from(is_written));
}

mod busy {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn slow_reads_cause_no_election_and_no_stall() {
        let members = Members::start(3, 30).await;
        members.cluster.make_leader(0).await;
        let leader = &members.cluster.members[0];
        let term = status(leader.endpoint()).await.unwrap().raft_term;
        members.begin("slow");
        // The first entry's values are preloaded, and the second entry is applied on another thread.
        assert_eq!(take(leader, "k1000").await.unwrap(), 1000);
        assert_eq!(take(leader, "l").await.unwrap(), 2000);
        assert_eq!(status(leader.endpoint()).await.unwrap().raft_term, term);
        assert_eq!(leader.line("does not keep up"), None);
    }
}
