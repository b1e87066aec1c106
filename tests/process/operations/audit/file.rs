//! The file of the audit log: which member writes it, restarts, rotation, and disks that are full or hang.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use quorate_tasks as tasks;
use rustix::process::Signal;
use serde_json::{Value, json};
use support::client::{channel, get, kv, metric, put};
use support::cluster::Cluster;
use support::program::output;
use support::redis::Redis;
use support::server::{MemberAddresses, Server, program_under_test};
use support::wait::until_true;

use super::{Audited, DEADLINE, SECRET, assert_has, read};

async fn write(member: &Server, key: &str) {
    kv(channel(member.endpoint(), DEADLINE)).put(put(key, SECRET)).await.unwrap();
}

async fn stop(member: &mut Server) {
    member.signal(Signal::TERM);
    member.until_exit(DEADLINE).await;
}

/// Summarizes each record: a write by its first key, any other event by its name.
fn summary(records: &[Value]) -> Vec<&str> {
    records.iter().filter_map(|it| it["keys"][0]["key"].as_str().or(it["event"].as_str())).collect()
}

#[tokio::test]
async fn restart_repeats_no_record() {
    let mut audited = Audited::start();
    write(&audited.member, "a").await;
    audited.assert_writes(&[json!({"revision": 2})]).await;
    assert_eq!(fs::metadata(&audited.path).unwrap().permissions().mode() & 0o777, 0o600);
    audited.member.kill().await;
    // Remove the newline at the end of the last line, as a crash could.
    let text = fs::read_to_string(&audited.path).unwrap();
    fs::write(&audited.path, text.trim_end()).unwrap();
    audited.member.restart();
    audited.member.until_ready().await;
    write(&audited.member, "b").await;
    stop(&mut audited.member).await;
    assert_eq!(summary(&read(&audited.path)), ["start", "a", "start", "b", "stop"]);
}

#[tokio::test]
async fn only_the_receiving_member_records_even_if_the_client_has_left() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("shared.log");
    let flag = format!("--quorate-audit-log={}", path.display());
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[&flag]);
    let leader = cluster.leader().await;
    let follower = &cluster.members[(leader + 1) % 3];
    let name = follower.launched().addresses.name.clone();
    let mut client = kv(channel(follower.endpoint(), DEADLINE));
    client.range(get("key")).await.unwrap();
    let others = [leader, (leader + 2) % 3].map(|at| &cluster.members[at]);
    others.iter().for_each(|member| member.signal(Signal::STOP));
    // Abandon the call once the follower has proposed it.
    let proposed = until_true("the write is pending", async || {
        metric(follower.endpoint(), "etcd_server_proposals_pending").await > 0.0
    });
    tokio::select! {
        response = client.put(put("key", SECRET)) => panic!("{response:?}"),
        () = proposed => {}
    }
    drop(client);
    others.iter().for_each(|member| member.signal(Signal::CONT));
    until_true("the write is recorded", async || summary(&read(&path)).contains(&"key")).await;
    for member in &mut cluster.members {
        stop(member).await;
    }
    let mut records = read(&path);
    records.retain(|record| record["event"] == "write");
    assert_eq!(records.len(), 1, "{records:?}");
    assert_has(&records[0], &json!({"member": name, "result": "ok", "revision": 2}));
}

#[tokio::test]
async fn rotation_needs_no_signal() {
    let audited = Audited::start();
    write(&audited.member, "a").await;
    audited.assert_writes(&[json!({"revision": 2})]).await;
    let old = audited.path.with_extension("1");
    fs::rename(&audited.path, &old).unwrap();
    write(&audited.member, "b").await;
    audited.assert_writes(&[json!({"revision": 3})]).await;
    fs::write(&audited.path, "").unwrap();
    write(&audited.member, "c").await;
    audited.assert_writes(&[json!({"revision": 4})]).await;
    assert_eq!(summary(&read(&old)), ["start", "a"]);
}

#[tokio::test]
async fn records_wait_while_the_disk_is_full() {
    let audited = Audited::start_after(|path| symlink("/dev/full", path).unwrap());
    write(&audited.member, "a").await;
    audited.member.until_line("cannot write the audit log", DEADLINE).await;
    assert!(metric(audited.member.endpoint(), "quorate_audit_failures_total").await > 0.0);
    assert!(metric(audited.member.endpoint(), "quorate_audit_queued_bytes").await > 0.0);
    fs::remove_file(&audited.path).unwrap();
    audited.assert_writes(&[json!({"revision": 2})]).await;
    assert_eq!(metric(audited.member.endpoint(), "quorate_audit_lost_total").await, 0.0);
}

#[tokio::test]
#[ignore = "slow"]
async fn hanging_file_stops_no_write_and_leaves_a_gap_record() {
    let mut audited = Audited::start_after(|path| _ = output(Command::new("mkfifo").arg(path)));
    // `open` returns once the member has opened the pipe. The member's writes then block until the test reads the pipe.
    let pipe = fs::File::open(&audited.path).unwrap();
    let mut redis = Redis::to(&audited.member).await;
    let key = vec![b'k'; 500];
    let command = [vec![&b"DEL"[..]], vec![&key[..]; 100]].concat();
    let mut sent = 0;
    while metric(audited.member.endpoint(), "quorate_audit_lost_total").await == 0.0 {
        for _ in 0..50 {
            assert_eq!(redis.call_bytes(&command).await.unwrap(), ":0");
            sent += 1;
        }
        assert!(
            metric(audited.member.endpoint(), "quorate_audit_queued_bytes").await
                < f64::from(17 << 20)
        );
    }
    let lost = metric(audited.member.endpoint(), "quorate_audit_lost_total").await as u64;
    let reader = tasks::spawn_thread("reader", move || std::io::read_to_string(pipe).unwrap());
    let member = &audited.member;
    until_true("the queue is empty", async || {
        metric(member.endpoint(), "quorate_audit_queued_bytes").await == 0.0
    })
    .await;
    write(member, "after").await;
    stop(&mut audited.member).await;
    let text = reader.join().unwrap();
    let lines: Vec<&str> = text.lines().collect();
    let (before, last) = lines.split_at(lines.len() - 3);
    let last: Vec<Value> = last.iter().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(summary(&last), ["gap", "after", "stop"]);
    assert_eq!(last[0]["lost"], lost);
    assert_eq!(before.len() as u64 - 1 + lost, sent, "each write is recorded or counted");
}

#[tokio::test]
async fn member_stops_although_the_file_cannot_be_written() {
    let mut audited = Audited::start_after(|path| symlink("/dev/full", path).unwrap());
    stop(&mut audited.member).await;
    audited.member.until_line("the audit log lacks its last records", DEADLINE).await;
}

#[tokio::test]
async fn member_does_not_start_without_its_audit_log() {
    let directory = tempfile::tempdir().unwrap();
    let flag = format!("--quorate-audit-log={}/missing/audit.log", directory.path().display());
    let all = [MemberAddresses::free("alone")];
    let mut member = Server::spawn(&program_under_test(), &all[0], &all, &[&flag]);
    assert!(!member.until_exit(DEADLINE).await.success());
    let line = member.until_line("cannot open --quorate-audit-log", DEADLINE).await;
    assert!(line.contains("no such file or directory"), "{line}");
}
