//! The members that serve are one cluster, and the intended one: after repeated and failed restores, and with settings
//! that contradict the data.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCD_SERVER`, `ETCDUTL` | etcd's programs, whose data directories are taken over |

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::quorate::operate::ReplaceRequest;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use rustix::process::Signal;
use support::client::{channel, get, kv, put, save};
use support::cluster::status;
use support::program::{output, quoratectl};
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::skip::oracle;
use support::wait::until_true;
use tempfile::TempDir;

use super::members::add;

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const EXISTING: &str = "--initial-cluster-state=existing";
pub(super) const ALONE: &str = "has never had another member";
const BESIDE: &str = "forms no cluster beside the data at";
pub(super) const SET_ASIDE: &str = "already running with other data. It is set aside in";
const FAILED: &str = "a restore has failed or is incomplete";

/// Three machines, and a snapshot with the key `saved`.
pub(crate) struct Machines {
    scratch: TempDir,
    pub(super) all: Vec<MemberAddresses>,
    /// The program that restores.
    pub(crate) ctl: PathBuf,
    /// The program that members start with.
    pub(crate) program: PathBuf,
}

impl Machines {
    pub(crate) async fn new(program: &Path) -> Machines {
        let scratch = TempDir::new().unwrap();
        let source = Server::start_alone(program);
        write(&source, "saved").await;
        fs::write(scratch.path().join("snapshot.db"), save(source.endpoint()).await).unwrap();
        let all = ["a", "b", "c"].map(MemberAddresses::free).into();
        Machines { scratch, all, ctl: quoratectl().to_owned(), program: program.to_owned() }
    }

    pub(super) fn dir(&self, at: usize) -> PathBuf {
        self.scratch.path().join(&self.all[at].name)
    }

    pub(super) fn wipe(&self, at: usize) {
        fs::remove_dir_all(self.dir(at)).ok();
    }

    pub(super) fn command(&self, words: &str) -> Command {
        let mut command = Command::new(&self.ctl);
        command.current_dir(self.scratch.path()).args(words.split(' '));
        command
    }

    /// The command that restores the member `at` of a cluster of those `listed`.
    pub(super) fn restore_command(&self, at: usize, listed: Range<usize>) -> Command {
        let MemberAddresses { name, peer_url, .. } = &self.all[at];
        let cluster: Vec<_> =
            self.all[listed].iter().map(|it| format!("{}={}", it.name, it.peer_url)).collect();
        self.command(&format!(
            "snapshot restore snapshot.db --data-dir={name} --name={name} --initial-cluster={} \
             --initial-advertise-peer-urls={peer_url}",
            cluster.join(",")
        ))
    }

    /// Replaces the data of `members` by the snapshot.
    pub(crate) fn restore(&self, members: Range<usize>) {
        for at in members {
            self.wipe(at);
            output(&mut self.restore_command(at, 0..3));
        }
    }

    pub(super) fn start_with(&self, at: usize, listed: Range<usize>, flags: &[&str]) -> Server {
        let alone = Launch::alone(&self.program, &self.dir(at), flags);
        Server::launch(Launch {
            addresses: self.all[at].clone(),
            all: self.all[listed].to_vec(),
            ..alone
        })
    }

    pub(crate) fn start(&self, at: usize) -> Server {
        self.start_with(at, 0..3, &[])
    }

    /// Forms a cluster in which `a` is removed, stops it, and restores the same file again on `a` and `b`.
    pub(crate) async fn restore_twice(&self) {
        self.restore(0..3);
        let mut members = [0, 1, 2].map(|at| self.start(at));
        assert_serve(&mut members, &["saved"]).await;
        write(&members[2], "first").await;
        let list = ctl(&members[2], "member list");
        let (id, _) =
            list.lines().find(|line| line.contains(", a, ")).unwrap().split_once(',').unwrap();
        ctl(&members[2], &format!("member remove {id}"));
        stop(&mut members[2]).await;
        drop(members);
        self.restore(0..2);
    }
}

pub(super) fn ctl(member: &Server, words: &str) -> String {
    let mut command = Command::new(quoratectl());
    command
        .args(["--command-timeout=60s", "--endpoints", member.endpoint()])
        .args(words.split(' '));
    String::from_utf8(output(&mut command).stdout).unwrap()
}

pub(super) async fn write(member: &Server, key: &'static str) {
    kv(channel(member.endpoint(), TIMEOUT)).put(put(key, "v")).await.expect("a write");
}

pub(super) async fn stop(member: &mut Server) {
    member.signal(Signal::TERM);
    member.until_exit(TIMEOUT).await;
}

/// Waits until all `members` are ready, and checks that each has exactly `keys`.
pub(crate) async fn assert_serve(members: &mut [Server], keys: &[&str]) {
    for member in members {
        member.until_line("ready to serve client requests", TIMEOUT).await;
        let all = RangeRequest { range_end: "z".into(), ..get("a") };
        let found = kv(channel(member.endpoint(), TIMEOUT)).range(all).await.expect("a read");
        assert_eq!(Vec::from_iter(found.into_inner().kvs.into_iter().map(|it| it.key)), keys);
    }
}

pub(super) async fn assert_refuses(mut member: Server, reason: &str) {
    assert_eq!(member.until_exit(TIMEOUT).await.code(), Some(1));
    member.until_line(reason, TIMEOUT).await;
}

/// The directory in `data_dir` that has a refused restore.
pub(crate) fn find_set_aside(data_dir: &Path) -> PathBuf {
    let mut names = fs::read_dir(data_dir).unwrap().map(|entry| entry.unwrap().file_name());
    let name = names.find(|name| name.to_string_lossy().starts_with("old-restore-"));
    data_dir.join(name.expect("the restore is kept"))
}

/// The forgotten machine runs during the second restore, and would tell `a` that it was removed.
async fn assert_first_restore_is_kept_out(machines: &Machines) {
    machines.restore_twice().await;
    let forgotten = machines.start(2);
    let first = machines.start(0);
    first.until_line("still has the data of another incarnation", TIMEOUT).await;
    let mut members = [first, machines.start(1)];
    assert_serve(&mut members, &["saved"]).await;
    let line = forgotten.until_line("another incarnation of this cluster", TIMEOUT).await;
    assert!(line.contains("move its data directory aside"), "{line}");
    write(&members[0], "second").await;
    drop(forgotten);
    machines.wipe(2);
    assert_serve(&mut [machines.start(2)], &["saved", "second"]).await;
}

/// Regression: two restores of one file had the same incarnation, so their members mixed their logs.
#[tokio::test]
#[ignore = "slow"]
async fn second_restore_keeps_out_the_first() {
    assert_first_restore_is_kept_out(&Machines::new(&program_under_test()).await).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn second_restore_by_etcdutl_keeps_out_the_first() {
    let Some(etcdutl) = oracle("ETCDUTL") else { return };
    let mut machines = Machines::new(&program_under_test()).await;
    machines.ctl = etcdutl.into();
    assert_first_restore_is_kept_out(&machines).await;
    machines.wipe(0);
    output(&mut machines.restore_command(0, 0..1));
    assert_refuses(machines.start(0), ALONE).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn late_member_imports_its_own_copy_and_is_kept_out_of_the_next_restore() {
    let machines = Machines::new(&program_under_test()).await;
    machines.restore(0..3);
    let mut members = Vec::from([0, 1].map(|at| machines.start(at)));
    assert_serve(&mut members, &["saved"]).await;
    write(&members[0], "first").await;
    members.push(machines.start(2));
    assert_serve(&mut members, &["first", "saved"]).await;
    assert!(members.iter().all(|member| member.line("imported all keys").is_some()));
    drop(members);
    machines.restore(0..2);
    let mut members = [0, 1].map(|at| machines.start(at));
    assert_serve(&mut members, &["saved"]).await;
    let returned = machines.start(2);
    returned.until_line("this member is kept out", TIMEOUT).await;
    assert_serve(&mut members, &["saved"]).await;
}

/// Regression: a member was kept out only by calls under the ids that it knew. Otherwise it served the abandoned data,
/// and kept its clients.
#[tokio::test]
#[ignore = "slow"]
async fn member_and_replica_with_other_ids_are_kept_out() {
    let machines = Machines::new(&program_under_test()).await;
    let mut members =
        [0, 1, 2].map(|at| machines.start_with(at, 0..3, &["--initial-cluster-token=old"]));
    assert_serve(&mut members, &[]).await;
    let own = MemberAddresses::free("d");
    ctl(&members[0], &format!("member add d --replica --peer-urls={}", own.peer_url));
    let all = [&machines.all[..], std::slice::from_ref(&own)].concat();
    let mut replica = Server::spawn(&machines.program, &own, &all, &[EXISTING]);
    replica.until_ready().await;
    let [first, second, forgotten] = members;
    drop([first, second]);

    machines.restore(0..2);
    let mut members = [0, 1].map(|at| machines.start(at));
    assert_serve(&mut members, &["saved"]).await;
    for left_over in [forgotten, replica] {
        left_over.until_line("kept out", TIMEOUT).await;
        until_true("it refuses stale reads", async || {
            let read = RangeRequest { serializable: true, ..get("a") };
            let result = kv(channel(left_over.endpoint(), TIMEOUT)).range(read).await;
            result.is_err_and(|status| status.message().contains("kept out"))
        })
        .await;
    }
    assert_serve(&mut members, &["saved"]).await;
}

/// Only `c` has finished its import when the power fails, and it returns last.
#[tokio::test]
#[ignore = "slow"]
async fn member_of_an_interrupted_formation_joins_the_next() {
    let machines = Machines::new(&program_under_test()).await;
    machines.restore(0..3);
    // With this timeout, no leader is elected.
    let interrupted =
        [0, 1, 2].map(|at| machines.start_with(at, 0..3, &["--election-timeout=50000"]));
    let imported = async {
        while machines.dir(2).join("restore").exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, imported).await.expect("the import ends");
    drop(interrupted);
    machines.restore(0..2);
    let mut members = [0, 1].map(|at| machines.start(at));
    assert_serve(&mut members, &["saved"]).await;
    assert_serve(&mut [machines.start(2)], &["saved"]).await;
}

/// Regression: a spare machine served its old cluster of one, at the address of a new member.
#[tokio::test]
#[ignore = "slow"]
async fn data_of_a_single_member_joins_no_others() {
    let machines = Machines::new(&program_under_test()).await;
    Server::launch(Launch::alone(&machines.program, &machines.dir(0), &[])).until_ready().await;
    assert_refuses(machines.start(0), ALONE).await;
    assert_refuses(machines.start_with(0, 0..3, &[EXISTING]), ALONE).await;
    assert_serve(&mut [machines.start_with(0, 0..1, &[EXISTING])], &[]).await;

    let restored =
        output(&mut machines.command("snapshot restore snapshot.db --name=b --data-dir=b"));
    let printed = String::from_utf8([restored.stdout, restored.stderr].concat()).unwrap();
    assert!(
        printed.contains("Members of the restored cluster: b=http://localhost:2380"),
        "{printed}"
    );
    assert!(printed.contains("the backup had other members: alone=http://"), "{printed}");
    assert_refuses(machines.start(1), ALONE).await;
    assert_serve(&mut [machines.start_with(1, 1..2, &[])], &["saved"]).await;
    assert_refuses(machines.start(1), ALONE).await;
}

/// Runs a cluster of `program` that grows and shrinks to one member again, and restarts that with an outdated list.
async fn assert_outdated_list_only_warns(program: &Path) {
    let mut machines = Machines::new(program).await;
    let mut member = machines.start_with(0, 0..1, &[]);
    member.until_ready().await;
    let added = add(&member, &machines.all[1], true).await.unwrap();
    ctl(&member, &format!("member remove {:x}", added.id));
    stop(&mut member).await;
    machines.program = program_under_test();
    for _ in 0..2 {
        let mut member = machines.start(0);
        member.until_ready().await;
        assert!(member.line("--initial-cluster differs from the members in the data").is_some());
        fs::remove_dir_all(machines.dir(0).join("etcd")).ok();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn outdated_list_only_warns() {
    assert_outdated_list_only_warns(&program_under_test()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn outdated_list_of_an_etcd_only_warns() {
    let Some(etcd) = oracle("ETCD_SERVER") else { return };
    assert_outdated_list_only_warns(&PathBuf::from(etcd)).await;
}

/// Regression: members that were restored with different lists served two clusters.
#[tokio::test]
#[ignore = "slow"]
async fn restore_is_set_aside_if_a_listed_member_serves_alone() {
    let machines = Machines::new(&program_under_test()).await;
    output(&mut machines.restore_command(0, 0..1));
    let mut alone = machines.start_with(0, 0..1, &[]);
    alone.until_ready().await;
    machines.restore(1..3);
    for member in [1, 2].map(|at| machines.start(at)) {
        member.until_line("serves another cluster", TIMEOUT).await;
        assert_refuses(member, SET_ASIDE).await;
    }
    alone.kill().await;
    for member in &[1, 2].map(|at| machines.start(at)) {
        member.until_line(FAILED, TIMEOUT).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_by_etcdutl_is_set_aside_beside_its_running_cluster() {
    let Some(etcdutl) = oracle("ETCDUTL") else { return };
    let mut machines = Machines::new(&program_under_test()).await;
    machines.ctl = etcdutl.into();
    let mut members = [0, 1, 2].map(|at| machines.start(at));
    assert_serve(&mut members, &[]).await;
    stop(&mut members[0]).await;
    machines.restore(0..1);
    assert_refuses(machines.start(0), SET_ASIDE).await;
    let kept = find_set_aside(&machines.dir(0));
    assert!(kept.join("member/snap/db").exists());
    assert_refuses(machines.start(0), "has already been bootstrapped").await;
}

/// Short timeouts, so that a new cluster soon stops waiting for a member that does not respond.
const QUICK: [&str; 2] = ["--heartbeat-interval=30", "--election-timeout=300"];

/// Waits until each of `members` has logged once more that it waits because of the data of `other`. The interval of
/// that message exceeds the wait for a silent member.
async fn assert_wait_beside(members: &[Server], other: &MemberAddresses) {
    let text = format!("{BESIDE} {}", other.peer_url);
    let counts = Vec::from_iter(members.iter().map(|member| member.lines(&text).len()));
    for (member, count) in members.iter().zip(counts) {
        until_true("it waits", async || member.lines(&text).len() > count).await;
    }
}

/// Regression: the two new members formed an empty cluster, and kept the first one out.
#[tokio::test]
#[ignore = "slow"]
async fn empty_members_wait_beside_data_until_they_are_added() {
    let machines = Machines::new(&program_under_test()).await;
    let mut first = machines.start_with(0, 0..1, &[]);
    first.until_ready().await;
    write(&first, "kept").await;
    let mut added = [1, 2].map(|at| machines.start_with(at, 0..3, &QUICK));
    assert_wait_beside(&added, &machines.all[0]).await;
    assert_eq!(first.line("Choose a side"), None);

    // The first member restarts with the new list, too.
    stop(&mut first).await;
    assert_wait_beside(&added, &machines.all[0]).await;
    let mut first = machines.start_with(0, 0..3, &QUICK);
    first.until_ready().await;
    for at in 0..2 {
        add(&first, &machines.all[at + 1], false).await.expect("it is added");
        assert_serve(&mut added[at..=at], &["kept"]).await;
    }
}

/// The member with data has the cluster id of the list, but another member id, and no leader.
#[tokio::test]
#[ignore = "slow"]
async fn empty_members_wait_beside_a_replacement_until_it_is_wiped() {
    let machines = Machines::new(&program_under_test()).await;
    let start = |at| machines.start_with(at, 0..3, &QUICK);
    let mut members = [0, 1, 2].map(start);
    assert_serve(&mut members, &[]).await;
    write(&members[0], "old").await;
    let [first, second, third] = members;
    let header = status(third.endpoint()).await.and_then(|status| status.header);
    let id = header.expect("it responds").member_id;
    drop(third);
    machines.wipe(2);
    let request = ReplaceRequest { id, peer_urls: vec![machines.all[2].peer_url.clone()] };
    let mut operator = OperateClient::new(channel(first.endpoint(), TIMEOUT));
    operator.replace(request).await.expect("it is replaced");
    // The replacement's list yields another cluster id, as it does once the members have changed.
    let mut replacement = [machines.start_with(2, 1..3, &QUICK)];
    assert_serve(&mut replacement, &["old"]).await;

    drop([first, second]);
    (0..2).for_each(|at| machines.wipe(at));
    let mut members = Vec::from([0, 1].map(start));
    assert_wait_beside(&members, &machines.all[2]).await;
    drop(replacement);
    machines.wipe(2);
    members.push(start(2));
    assert_serve(&mut members, &[]).await;
}

/// Regression: after a failed restore, the members formed an empty cluster.
#[tokio::test]
#[ignore = "slow"]
async fn members_wait_until_a_failed_restore_is_repeated() {
    let machines = Machines::new(&program_under_test()).await;
    for failing in [
        "snapshot restore --data-dir=a",
        "snapshot restore . --data-dir=a",
        "snapshot restore s3://bucket/file --data-dir=a",
        "snapshot restore snapshot.db --bump-revision=1 --data-dir=a",
        "snapshot restore snapshot.db --initial-cluster=wrong --data-dir=a",
        "snapshot restore snapshot.db --unknown --data-dir a",
        "backup restore missing --time=soon --data-dir=a",
        "backup restore missing --revision=5 --data-dir=a",
        "backup restore snapshot.db --data-dir=a",
    ] {
        machines.wipe(0);
        assert!(!machines.command(failing).output().unwrap().status.success(), "{failing}");
        assert!(machines.dir(0).join("restore.part").exists(), "{failing}");
    }
    // Beside data that was set aside, a missing backup is a mistake.
    machines.wipe(0);
    fs::create_dir_all(machines.dir(0).join("old-1")).unwrap();
    machines.command("snapshot restore mistyped.db --data-dir=a").output().unwrap();
    assert!(machines.dir(0).join("restore.part").exists());
    fs::remove_dir(machines.dir(0).join("old-1")).unwrap();
    // A later restore that finds no backup leaves the mark.
    machines.command("backup restore missing --data-dir=a").output().unwrap();
    assert!(machines.dir(0).join("restore.part").exists());
    machines.command("backup restore snapshot.db --data-dir=b").output().unwrap();
    let mut members = [0, 1, 2].map(|at| machines.start(at));
    for member in &members {
        member.until_line(FAILED, TIMEOUT).await;
    }
    output(&mut machines.restore_command(0, 0..3));
    assert_serve(&mut members, &["saved"]).await;
    assert!(!machines.restore_command(1, 0..3).output().unwrap().status.success());
    assert!(!machines.dir(1).join("restore.part").exists(), "a directory with data is not marked");
}

/// Regression: after `restore || true` in a start script, the first start waited for `member init`.
#[tokio::test]
#[ignore = "slow"]
async fn member_starts_empty_if_there_is_no_backup_to_restore() {
    let machines = Machines::new(&program_under_test()).await;
    fs::create_dir(machines.scratch.path().join("empty")).unwrap();
    let restore = |words: &str| {
        let result = machines.command(&format!("{words} --data-dir=a")).output().unwrap();
        assert!(!result.status.success(), "{words}");
    };
    for words in ["snapshot restore missing.db", "backup restore missing", "backup restore empty"] {
        restore(words);
        assert!(!machines.dir(0).exists(), "{words}");
    }
    assert_serve(&mut [machines.start_with(0, 0..1, &[])], &[]).await;

    machines.wipe(0);
    let flags = ["--quorate-self-repair"];
    machines.start_with(0, 0..1, &flags).until_line("quoratectl member init", TIMEOUT).await;
    output(&mut machines.command("member init --data-dir=a"));
    restore("backup restore empty");
    assert_serve(&mut [machines.start_with(0, 0..1, &flags)], &[]).await;
}

/// Regression: the member kept its old peer URL, so that added members could not reach it.
#[tokio::test]
#[ignore = "slow"]
async fn forced_member_takes_its_new_address() {
    let mut machines = Machines::new(&program_under_test()).await;
    let mut members = [0, 1, 2].map(|at| machines.start(at));
    assert_serve(&mut members, &[]).await;
    drop(members);
    machines.all[0] = MemberAddresses::free("a");
    machines.start_with(0, 0..3, &["--force-new-cluster"]).until_ready().await;
    let mut member = machines.start(0);
    member.until_ready().await;
    assert!(ctl(&member, "member list").contains(&machines.all[0].peer_url));
}
