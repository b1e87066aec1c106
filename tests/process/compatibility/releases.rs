//! Rolling upgrades with real processes. While clients write, members are switched to a newer release one by one, and
//! also back to the older release. No acknowledged write is lost or applied twice, and a new leader is elected soon.
//! Features of the newer release stay disabled until all members run it.
//!
//! `tests/releases.sh` builds the last release. It also builds a mock "next release" by applying
//! `tests/next-level.patch` to the current code. It runs these tests against both.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_OLD_SERVER` | the binary of the last release |
//! | `QUORATE_OLD_CTL` | the `quoratectl` of that release, for the tests of uploaders and turns |
//! | `QUORATE_NEXT_SERVER` | the binary of the next release |
//! | `QUORATE_SEED` | the seed that a failed run printed |
//! | `QUORATE_STRICT=1` | enforce the limit [`UNAVAILABLE_MAX`] |
//! | `QUORATE_TEST_SERVER` | the binary to test instead of our own |

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_proto::etcdserverpb::DowngradeRequest;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_state::level::{self, Level};
use quorate_tasks::clock;
use rustix::process::Signal;
use support::client::{assert_same_data, channel, kv, maintenance, put, save};
use support::cluster::Cluster;
use support::files::prints;
use support::limits;
use support::load::{Clients, Load};
use support::program::quoratectl;
use support::server::{Launch, MemberAddresses, Server, ended_well, program_under_test};
use support::{is_strict, seed};
use tonic::{Code, Status};

use super::upgrade_apis::{API_FLAGS, Clients as ApiClients};
use crate::cluster::alone;
use crate::cluster::formations::{Machines, assert_serve};
use crate::operations::backup::restore;
use crate::operations::continuous::{ENCRYPT, Operator};

/// The longest time without an acknowledged write while members are restarted.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(2);

/// How long a step may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Much longer than the cluster takes to raise its feature level when nothing prevents it.
const LEVEL_TIME: Duration = limits::LEVEL_RAISE_DELAY.saturating_mul(2);

/// The only file that a program touches before it knows whether it can read the data directory.
const LOCK: &str = "member/LOCK";

/// Low limits, so that a member that missed 400 entries needs a snapshot.
const SHORT_LOG: [&str; 2] = ["--snapshot-count=50", "--snapshot-catchup-entries=10"];

/// A program, and its name in the output.
struct Release {
    name: &'static str,
    program: PathBuf,
}

/// The release that `variable` names, and the one under test.
fn releases(name: &'static str, variable: &str) -> (Release, Release) {
    let program = std::env::var_os(variable).unwrap_or_else(|| panic!("{variable} is not set"));
    let other = Release { name, program: program.into() };
    (other, Release { name: "tested", program: program_under_test() })
}

/// Stops a member with SIGTERM.
pub(super) async fn stop(member: &mut Server) {
    member.signal(Signal::TERM);
    let status = member.until_exit(TIMEOUT).await;
    assert!(ended_well(status), "a stopped member ended with {status}:\n{}", member.recent_log());
}

/// Starts a stopped member with the program of `release`, and waits until it serves.
async fn start_as(member: &mut Server, release: &Release) {
    member.restart_as(&release.program);
    member.until_ready().await;
}

/// Switches the member `at` to `release`. Makes it the leader first, because restarting the leader is the hardest case.
async fn exchange(cluster: &mut Cluster, load: &Load, at: usize, release: &Release) {
    cluster.make_leader(at).await;
    load.until_more(200, TIMEOUT).await;
    let begin = clock::now();
    stop(&mut cluster.members[at]).await;
    let stopped = clock::now() - begin;
    load.until_more(200, TIMEOUT).await;
    start_as(&mut cluster.members[at], release).await;
    let ready = clock::now() - begin;
    load.until_more(200, TIMEOUT).await;
    let gap = load.longest_gap(begin, clock::now());
    let revision = assert_same_data(&cluster.endpoints()).await;
    eprintln!(
        "member {at} has the {} release: stopped after {} ms, back after {} ms, {} ms without a write; all \
         members are equal at revision {revision}",
        release.name,
        stopped.as_millis(),
        ready.as_millis(),
        gap.as_millis()
    );
}

/// The value of `key` in a member's `IDENTITY` file.
fn identity(member: &Server, key: &str) -> Option<String> {
    let path = member.launched().data_dir.join("member/IDENTITY");
    let text = fs::read_to_string(path).expect("a member has an identity");
    text.lines().find_map(|line| line.strip_prefix(key)).map(str::to_owned)
}

/// The feature level that the files of `member` require.
pub(super) fn level_of(member: &Server) -> Level {
    Level(identity(member, "level ").map_or(0, |level| level.parse().expect("a level is a number")))
}

/// Waits until the files of all members have reached `level`.
pub(super) async fn until_level(cluster: &Cluster, level: Level) {
    let deadline = clock::now() + TIMEOUT;
    for member in &cluster.members {
        while level_of(member) < level {
            let name = &member.launched().addresses.name;
            assert!(clock::now() < deadline, "{name} is at level {} for ever", level_of(member));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Starts `release` on the data of `member`. Panics unless the start is refused with a message that contains all
/// `words`, and every file stays unchanged. Then restarts the member with its previous program.
async fn assert_refuses_newer_data(member: &mut Server, release: &Release, words: &[&str]) {
    stop(member).await;
    let dir = member.launched().data_dir.clone();
    let own = member.launched().program.clone();
    let before = prints(&dir, LOCK);
    member.restart_as(&release.program);
    let status = member.until_exit(TIMEOUT).await;
    assert_eq!(status.code(), Some(1), "{}", member.recent_log());
    let line = member.until_line("cannot start", TIMEOUT).await;
    for word in words {
        assert!(line.contains(word), "{word:?} is not in: {line}");
    }
    assert_eq!(prints(&dir, LOCK), before, "a release touched data that it cannot read");
    member.restart_as(&own);
    member.until_ready().await;
}

/// Panics unless every member has all acknowledged writes, and all members have the same data.
async fn check(cluster: &Cluster, load: &Load) {
    let endpoints = cluster.endpoints();
    for endpoint in &endpoints {
        load.check(endpoint).await;
    }
    assert_same_data(&endpoints).await;
}

/// Changes the data of all APIs through each member. Returns the data, which must be the same on all members.
pub(super) async fn change_and_compare(cluster: &Cluster) -> String {
    for member in &cluster.members {
        ApiClients::new(member).await.change().await;
    }
    let data = ApiClients::new(&cluster.members[0]).await.describe().await;
    for member in &cluster.members[1..] {
        assert_eq!(ApiClients::new(member).await.describe().await, data);
    }
    assert_same_data(&cluster.endpoints()).await;
    data
}

/// Writes at least several hundred entries through the member at `endpoint`. Some values are long enough for value
/// files.
async fn write(endpoint: &str, prefix: &str) {
    let writer = |writer| {
        let mut kv = kv(channel(endpoint, TIMEOUT));
        async move {
            // Write for long enough that the log is purged, even where writes are fast. A leader does not purge its log
            // while it is trying to reach the stopped member, and retries the purge later.
            let end = clock::now() + 8 * limits::CHECKPOINT_POLL;
            for number in (0..).take_while(|number| *number < 400 || clock::now() < end) {
                let value = "x".repeat(if number % 16 == 0 { 2000 } else { 1 });
                let put = put(format!("{prefix}/{writer}/{number}"), value);
                kv.put(put).await.expect("two members take writes");
            }
        }
    };
    join_all((0..8).map(writer)).await;
}

/// An action of Downgrade that exists only in the next release.
const MARK: i32 = 99;

/// Sends a *mark*, the command that only the next release has. Returns the number of marks that the member at
/// `endpoint` has counted.
async fn mark(endpoint: &str) -> Result<u64, Status> {
    let request = DowngradeRequest { action: MARK, ..DowngradeRequest::default() };
    let answer = maintenance(channel(endpoint, TIMEOUT)).downgrade(request).await?.into_inner();
    Ok(answer.version.parse().expect("the next release answers with a count"))
}

/// `members` run the next release. Panics unless they refuse its new command, and the whole cluster keeps working.
/// Checks for as long as it could take the cluster to raise its feature level.
async fn assert_not_capable(cluster: &Cluster, load: &Load, members: &[Server]) {
    let deadline = clock::now() + LEVEL_TIME;
    while clock::now() < deadline {
        for member in members {
            let refusal = mark(member.endpoint()).await.expect_err("not all may read a mark");
            let error = (refusal.code(), refusal.message());
            assert_eq!(error, (Code::FailedPrecondition, "etcdserver: not capable"));
        }
        load.until_more(20, TIMEOUT).await;
    }
    assert!(cluster.members.iter().all(|member| level_of(member) == level::LATEST));
    assert_same_data(&cluster.endpoints()).await;
}

/// Enables or cancels a downgrade. While one is enabled, the cluster's feature level does not rise.
async fn downgrade(endpoint: &str, action: DowngradeAction, version: &str) {
    let request = DowngradeRequest { action: action.into(), version: version.to_owned() };
    let answer = maintenance(channel(endpoint, TIMEOUT)).downgrade(request).await;
    answer.expect("a cluster with a leader holds its level");
}

/// Sends a mark through each member. Panics unless each mark raises the count by one, starting from `counted`.
async fn assert_counts(cluster: &Cluster, counted: u64) {
    for (member, expected) in cluster.members.iter().zip(counted + 1..) {
        assert_eq!(mark(member.endpoint()).await.expect("all know marks"), expected);
    }
}

/// The tests with the last release.
mod last {
    use super::*;
    use crate::operations::turns::fleet::Fleet;

    /// Two members are upgraded, downgraded and upgraded again before the third member is upgraded. Until then, the cluster
    /// must stay at a feature level whose data the older release can read.
    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn rolling_upgrade_can_be_reverted_and_repeated() {
        let (old, new) = releases("old", "QUORATE_OLD_SERVER");
        let seed = seed();
        let mut cluster = Cluster::start(&old.program, 3);
        let load = Load::new(cluster.endpoints(), Clients { putters: 6, counters: 3 }, seed);
        let begin = clock::now();
        let upgrade = async {
            for (release, members) in [(&new, 0..2), (&old, 0..2), (&new, 0..3)] {
                for at in members {
                    exchange(&mut cluster, &load, at, release).await;
                }
            }
            until_level(&cluster, level::LATEST).await;
            load.until_more(200, TIMEOUT).await;
            load.stop();
        };
        join(upgrade, load.run()).await;
        let gap = load.longest_gap(begin, clock::now());
        eprintln!(
            "{} writes acknowledged, {} in doubt; at most {} ms without a write",
            load.acknowledged(),
            load.in_doubt(),
            gap.as_millis()
        );
        check(&cluster, &load).await;
        let data_dir = &cluster.members[0].launched().data_dir;
        assert!(data_dir.join("member/snap/db").exists());
        assert_refuses_newer_data(&mut cluster.members[0], &old, &["IDENTITY"]).await;
        check(&cluster, &load).await;
        assert!(!is_strict() || gap <= UNAVAILABLE_MAX, "{gap:?} without any write");
    }

    /// A member that was down during its upgrade may need a snapshot from a leader that runs another release.
    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn members_of_two_releases_exchange_snapshots() {
        let (old, new) = releases("old", "QUORATE_OLD_SERVER");
        let mut cluster = Cluster::start_with(&old.program, 3, &SHORT_LOG);
        // From the old release to the new one, and vice versa.
        for (leader, away, release) in [(0, 1, &new), (1, 2, &old)] {
            cluster.make_leader(leader).await;
            stop(&mut cluster.members[away]).await;
            write(cluster.members[leader].endpoint(), &format!("without {away}")).await;
            start_as(&mut cluster.members[away], release).await;
            // Wait for the log line as well, because the member may serve clients before it has received the snapshot.
            assert_same_data(&cluster.endpoints()).await;
            cluster.members[away].until_line("applied snapshot", TIMEOUT).await;
            assert_eq!(cluster.leader().await, leader, "the other release has sent the snapshot");
        }
    }

    /// After the leader has crashed, a member of either release wins the vote of the other one, and commits with it alone.
    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn members_of_two_releases_elect_each_other() {
        let (old, new) = releases("old", "QUORATE_OLD_SERVER");
        let mut cluster = Cluster::start(&old.program, 3);
        let put_at = async |member: &Server| {
            kv(channel(member.endpoint(), TIMEOUT)).put(put("key", "x")).await.unwrap();
        };
        for (winner, voter, release) in [(0, 1, &new), (1, 0, &old)] {
            cluster.make_leader(2).await;
            assert_same_data(&cluster.endpoints()).await;
            // The voter misses a write, so it cannot win.
            stop(&mut cluster.members[voter]).await;
            put_at(&cluster.members[2]).await;
            cluster.members[2].kill().await;
            start_as(&mut cluster.members[voter], release).await;
            assert_eq!(cluster.leader().await, winner);
            put_at(&cluster.members[voter]).await;
            start_as(&mut cluster.members[2], &old).await;
        }
        assert_same_data(&cluster.endpoints()).await;
    }

    /// Every member serves the same data in all four APIs, whichever releases write and read the data. The test covers an
    /// upgrade, a downgrade, a snapshot from each release to the other, and the rise of the feature level.
    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn four_apis_survive_a_rolling_upgrade() {
        let (old, new) = releases("old", "QUORATE_OLD_SERVER");
        let mut cluster =
            Cluster::start_with(&old.program, 3, &[&API_FLAGS[..], &SHORT_LOG].concat());
        ApiClients::new(&cluster.members[0]).await.fill().await;
        let mut data = change_and_compare(&cluster).await;
        let steps = [(0, &new), (1, &new), (1, &old), (1, &new), (2, &new)];
        for (step, (away, release)) in steps.into_iter().enumerate() {
            // Choose a leader that runs a different release than the member that needs the snapshot. That is not possible
            // in the last step, in which all members run the same release.
            let leader = if release.name == old.name || away == 2 { 0 } else { 2 };
            cluster.make_leader(leader).await;
            stop(&mut cluster.members[away]).await;
            write(cluster.members[leader].endpoint(), &format!("without {away}")).await;
            start_as(&mut cluster.members[away], release).await;
            assert_eq!(ApiClients::new(&cluster.members[away]).await.describe().await, data);
            // Do not wait for a snapshot in the fourth step. This member has just received a snapshot, so the leader may
            // still retain the entries that the member needs.
            if step != 3 {
                cluster.members[away].until_line("applied snapshot", TIMEOUT).await;
            }
            cluster.make_leader(away).await;
            data = change_and_compare(&cluster).await;
        }
        until_level(&cluster, level::LATEST).await;
        assert_eq!(ApiClients::new(&cluster.members[0]).await.describe().await, data);
        change_and_compare(&cluster).await;
    }

    /// A cluster that was restored by an earlier release must not raise its feature level while a member is absent, because
    /// that member may return with the earlier release. A new cluster does not have to wait.
    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn absent_member_holds_back_a_restored_cluster() {
        let (old, new) = releases("old", "QUORATE_OLD_SERVER");
        let scratch = tempfile::tempdir().unwrap();
        let file = scratch.path().join("snapshot.db");
        let source = Server::start_alone(&old.program);
        fs::write(&file, save(source.endpoint()).await).unwrap();
        let all: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
        let start = |addresses: &MemberAddresses| {
            let dir = scratch.path().join(&addresses.name);
            restore(&file, addresses, &all, &dir, &[]);
            let alone = Launch::alone(&old.program, &dir, &[]);
            Server::launch(Launch { addresses: addresses.clone(), all: all.clone(), ..alone })
        };
        let mut cluster = Cluster { members: all[..2].iter().map(start).collect() };
        for member in &mut cluster.members {
            member.until_ready().await;
        }
        for member in &mut cluster.members {
            member.kill().await;
        }
        cluster.members.iter_mut().for_each(|member| member.restart_as(&new.program));
        for member in &mut cluster.members {
            member.until_ready().await;
        }
        let leader = &cluster.members[cluster.leader().await];
        leader.until_line("holds back the feature level: it is unreachable", TIMEOUT).await;
        assert!(level_of(leader) < level::LATEST);
    }

    /// Members of both releases form one cluster from a restore by the older `quoratectl`.
    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn members_of_two_releases_restore_one_cluster() {
        let (old, new) = releases("old", "QUORATE_OLD_SERVER");
        let mut machines = Machines::new(&old.program).await;
        machines.ctl = std::env::var_os("QUORATE_OLD_CTL").expect("QUORATE_OLD_CTL is set").into();
        // Repeat each case, because the owner of the data is drawn at random.
        for old_members in [1, 2].repeat(3) {
            machines.restore(0..3);
            let mut members = [0, 1, 2].map(|at| {
                machines.program.clone_from(if at < old_members {
                    &old.program
                } else {
                    &new.program
                });
                machines.start(at)
            });
            assert_serve(&mut members, &["saved"]).await;
        }
    }

    /// The forgotten member reports that one of the others was removed.
    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn forgotten_member_of_the_old_release_disturbs_no_restore() {
        let (old, new) = releases("old", "QUORATE_OLD_SERVER");
        let mut machines = Machines::new(&old.program).await;
        machines.restore_twice().await;
        let _forgotten = machines.start(2);
        machines.program = new.program;
        let mut cluster = Cluster { members: [0, 1].map(|at| machines.start(at)).into() };
        assert_serve(&mut cluster.members, &["saved"]).await;
        stop(&mut cluster.members[0]).await;
        cluster.members[0].restart();
        assert_serve(&mut cluster.members, &["saved"]).await;
    }

    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn member_does_not_serve_beside_a_cluster_of_the_old_release() {
        let (old, _) = releases("old", "QUORATE_OLD_SERVER");
        alone::assert_restored_member_is_kept_out(Machines::new(&old.program).await, &[]).await;
        alone::assert_listed_member_refuses(&old.program, &old.program, false).await;
    }

    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn member_that_was_restored_alone_is_upgraded_with_its_old_list() {
        let (old, _) = releases("old", "QUORATE_OLD_SERVER");
        alone::assert_restored_member_keeps_its_old_list(Machines::new(&old.program).await).await;
    }

    #[test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    fn machines_of_two_releases_share_the_turns() {
        let old = std::env::var("QUORATE_OLD_CTL").expect("tests/releases.sh sets it");
        let mut fleet = Fleet::new(0, 1);
        fleet.start_as(&old, "old0", &[]);
        fleet.until_proven("first");
        fleet.start_as(&old, "old1", &[]);
        ["new0", "new1"].into_iter().for_each(|name| fleet.start(name, &[]));
        fleet.until_listed("4 current");
        for round in 0..4 {
            fleet.set(&format!("hold-good{round}"), true);
            fleet.ctl(&format!("put /app/v good{round}"));
            fleet.until_turns("waiting", 3);
            fleet.until_turns("applying", 1);
            fleet.set(&format!("hold-good{round}"), false);
            fleet.ctl("rollout /app/ --wait");
            fleet.take_runs();
            assert!(
                fleet.not_applied("put /app/v bad --undo-on-failure").contains("it was undone")
            );
            assert_eq!(fleet.having_run("bad").len(), 1);
            fleet.until_listed("4 current");
        }
    }

    /// Uploaders of both releases back a cluster up without a gap while it is upgraded, and the older one can also begin a
    /// backup afterwards. Only restoring needs the newer release.
    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn uploaders_of_two_releases_survive_an_upgrade() {
        let (old, new) = releases("old", "QUORATE_OLD_SERVER");
        let (old_ctl, _) = releases("old", "QUORATE_OLD_CTL");
        let mut cluster = Cluster::start_with(&old.program, 3, &API_FLAGS);
        ApiClients::new(&cluster.members[0]).await.fill().await;
        let [mut early, mut late, current] = ["backup"; 3].map(Operator::new);
        early.program.clone_from(&old_ctl.program);
        late.program = old_ctl.program;
        let mut uploaders = Vec::new();
        for operator in [&early, &current] {
            uploaders.push(operator.upload(&cluster.endpoints(), ENCRYPT));
            operator.until_covered(&cluster.members[0]).await;
        }
        for member in &mut cluster.members {
            stop(member).await;
            start_as(member, &new).await;
            ApiClients::new(member).await.change().await;
        }
        until_level(&cluster, level::LATEST).await;
        uploaders.push(late.upload(&cluster.endpoints(), ENCRYPT));
        let data = change_and_compare(&cluster).await;
        for (mut operator, uploader) in [early, current, late].into_iter().zip(uploaders) {
            operator.until_covered(&cluster.members[0]).await;
            uploader.stop();
            assert!(!operator.run("list URL").contains("gap"));
            if operator.program != quoratectl() {
                let error = operator.error("verify URL --identity=key");
                assert!(error.contains(&format!("is of level {}", level::LATEST)), "{error}");
                operator.program = quoratectl().to_owned();
            }
            let (member, _) = operator.restore("--identity=key --keep-revision").await;
            assert_eq!(ApiClients::new(&member).await.describe().await, data);
        }
    }

    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn forgotten_leader_of_the_old_release_stops_no_member() {
        let (old, _) = releases("old", "QUORATE_OLD_SERVER");
        alone::assert_forgotten_leader_stops_no_member(Machines::new(&old.program).await).await;
    }
}

/// The tests with the next release.
mod next {
    use super::*;

    /// One member gets a release with a new feature level and a new command. Then all members are upgraded, downgraded and
    /// upgraded again. The command is not used until every member can read it. Once it is in use, no downgrade is possible.
    #[tokio::test]
    #[ignore = "it needs another release: tests/releases.sh runs it"]
    async fn new_command_needs_all_members_upgraded() {
        let (next, own) = releases("next", "QUORATE_NEXT_SERVER");
        let seed = seed();
        let mut cluster = Cluster::start(&own.program, 3);
        until_level(&cluster, level::LATEST).await;
        let load = Load::new(cluster.endpoints(), Clients { putters: 6, counters: 3 }, seed);
        let changes = async {
            exchange(&mut cluster, &load, 0, &next).await;
            assert_not_capable(&cluster, &load, &cluster.members[..1]).await;
            downgrade(cluster.members[0].endpoint(), DowngradeAction::Enable, "3.6").await;
            for (release, members) in [(&next, 1..3), (&own, 0..3), (&next, 0..3)] {
                for at in members {
                    exchange(&mut cluster, &load, at, release).await;
                }
                if release.name == next.name {
                    assert_not_capable(&cluster, &load, &cluster.members).await;
                }
            }
            downgrade(cluster.members[1].endpoint(), DowngradeAction::Cancel, "").await;
            until_level(&cluster, Level(level::LATEST.0 + 1)).await;
            assert_counts(&cluster, 0).await;
            load.stop();
        };
        join(changes, load.run()).await;
        for member in &mut cluster.members {
            stop(member).await;
        }
        cluster.members.iter_mut().for_each(Server::restart);
        for member in &mut cluster.members {
            member.until_ready().await;
        }
        assert_counts(&cluster, 3).await;
        check(&cluster, &load).await;
        let brought_by =
            identity(&cluster.members[0], "release ").expect("newer data name a release");
        let releases =
            [&*format!("release {brought_by}"), concat!("release ", env!("CARGO_PKG_VERSION"))];
        assert_refuses_newer_data(&mut cluster.members[0], &own, &releases).await;
        assert_counts(&cluster, 6).await;
        check(&cluster, &load).await;
    }
}
