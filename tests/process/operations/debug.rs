//! `quoratectl debug`: the archive contains all diagnostic data that can be read from a cluster, and nothing
//! confidential.

use std::collections::BTreeMap;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;

use flate2::read::GzDecoder;
use support::cluster::Cluster;
use support::ctl::{command_line, ctl};
use support::program::output;
use support::server::{Server, program_under_test};
use tempfile::TempDir;

/// The files of an archive, by their paths below its only directory.
fn unpacked(archive: &[u8]) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(GzDecoder::new(archive)).entries().unwrap() {
        let mut entry = entry.unwrap();
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        let path = entry.path().unwrap().display().to_string();
        files.insert(path.split_once('/').unwrap().1.to_owned(), text);
    }
    files
}

fn path(member: &Server, name: &str) -> String {
    format!("member-{}/{name}", member.endpoint().trim_start_matches("http://").replace(':', "_"))
}

#[tokio::test]
#[ignore = "slow"]
async fn archive_describes_all_members_without_secrets() {
    let flags = ["--bcrypt-cost=4", "--initial-cluster-token=hidden-token"];
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    cluster.leader().await;
    let first = &cluster.members[0];
    for line in [
        "put hidden-key hidden-value",
        "user add ann:hidden-password",
        "user add root:hidden-password",
        "user grant-role root root",
        "auth enable",
    ] {
        ctl(first.endpoint(), line);
    }
    // Do a linearizable read on each member, so that it knows the users and the addresses of the other members.
    for member in &cluster.members {
        output(&mut command_line(member.endpoint(), "--user=root:hidden-password get any"));
    }
    let scratch = TempDir::new().unwrap();
    let mut command = command_line(first.endpoint(), "--user=root:hidden-password debug");
    let printed = String::from_utf8(output(command.current_dir(scratch.path())).stdout).unwrap();
    let file = scratch.path().join(printed.trim().strip_prefix("Saved ").unwrap());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);
    let files = unpacked(&std::fs::read(file).unwrap());
    assert_eq!(files["problems.txt"], "");
    for member in &cluster.members {
        assert!(files["members.json"].contains(member.endpoint()));
        assert!(files[&path(member, "status.json")].contains("raftTerm"));
        assert!(files[&path(member, "raft.json")].contains("raftState"));
        assert!(files[&path(member, "metrics.txt")].contains("\netcd_server_has_leader "));
        assert!(files[&path(member, "flags.txt")].contains("\n--bcrypt-cost=4\n"));
    }
    for (path, text) in &files {
        assert!(!text.contains("hidden-"), "{path}: {text}");
    }

    let mut command = command_line(first.endpoint(), "--user=ann:hidden-password debug -");
    let files = unpacked(&output(&mut command).stdout);
    let refusal = format!("{}: etcdserver: permission denied", path(first, "flags.txt"));
    assert!(files["problems.txt"].contains(&refusal), "{}", files["problems.txt"]);

    // Without a majority, no client can log in.
    cluster.members[1].kill().await;
    cluster.members[2].kill().await;
    let [first, down, _] = &cluster.members[..] else { unreachable!("there are three members") };
    let files = unpacked(
        &output(&mut command_line(
            first.endpoint(),
            "--user=root:hidden-password --command-timeout=5s debug -",
        ))
        .stdout,
    );
    assert!(files[&path(first, "metrics.txt")].contains("\netcd_server_has_leader "));
    assert!(files["problems.txt"].contains("alarms.json: "), "{}", files["problems.txt"]);
    let nothing =
        command_line(down.endpoint(), "--command-timeout=200ms debug -").output().unwrap();
    assert_eq!((nothing.status.code(), nothing.stdout.len()), (Some(1), 0));
}
