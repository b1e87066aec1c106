//! A drill runs on copies of all volumes, and one of its volumes then gets into the real cluster.
//!
//! `QUORATE_FORK_ROUNDS` sets how often a volume that is far ahead is swapped in (default: 1).

use std::time::Duration;

use futures_util::future::join_all;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use quorate_tasks::clock;
use rustix::process::Signal;
use support::client::{channel, get, kv, metric, put};
use support::cluster::Cluster;
use support::ctl::{ctl, try_ctl};
use support::number;
use support::purge::write_until_purged;
use support::server::{FORKED, MemberAddresses, Server, program_under_test};
use support::wait::until_true;

use super::recovery::{SELF_REPAIR, until_repaired};
use super::taken_out::{assert_serves_nothing, assert_taken_out_in_time};
use super::volumes::{self, Side};
use super::{
    TIMEOUT, assert_others_serve, id, kill_all, restart_adding, status_of, until_applied,
    until_latest_level, until_taken_out,
};

/// The member that gets the drill's volume, unless a test says otherwise.
const WRONG: usize = 2;

const NO_LEADER: &str = "has had no leader since it started";

/// The number of clients that write at once.
const WRITERS: usize = 50;

/// What one side does after the volumes were copied.
#[derive(Clone, Copy)]
struct Course {
    elections: usize,
    writes: usize,
    /// Whether its members purge their logs at the end.
    purges: bool,
}

/// The real cluster, unless it is ahead.
const QUIET: Course = Course { elections: 0, writes: 20, purges: false };

/// The side that is ahead.
const BUSY: Course = Course { elections: 5, writes: 150, purges: false };

/// Where a copied volume continues alone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Address {
    /// As in a network of its own, with the same names.
    Original,
    Staging,
}

/// A cluster in which each member has a volume of each side.
struct Drill {
    cluster: Cluster,
    /// The number of keys that the real side has written.
    real_writes: usize,
}

impl Drill {
    /// Starts a cluster of three members, and runs both sides. Afterwards, all members are stopped.
    async fn new(real: Course, drill: Course) -> Drill {
        let mut cluster = copied_cluster().await;
        run_side(&mut cluster, Side::Drill, drill).await;
        run_side(&mut cluster, Side::Real, real).await;
        Drill { cluster, real_writes: real.writes }
    }

    /// Like [`Drill::new`], but the drill is the member [`WRONG`] alone, which removes the others at `address`. The real
    /// side has not run since the copy.
    async fn alone_at(address: Address) -> Drill {
        let cluster = copied_cluster().await;
        let mut launch = cluster.members[WRONG].launched().clone();
        launch.extra.push("--force-new-cluster".to_owned());
        if address == Address::Staging {
            launch.addresses = MemberAddresses::free(&launch.addresses.name);
            launch.all = vec![launch.addresses.clone()];
        }
        let mut clone = Server::launch(launch);
        clone.until_ready().await;
        write(&clone, "Drill", 3).await;
        clone.kill().await;
        volumes::save(&clone, Side::Drill);
        Drill { cluster, real_writes: QUIET.writes }
    }

    /// Runs the real side without the member [`WRONG`], which so acknowledges nothing after the copy. Leaves it running.
    async fn write_without_original(&mut self) {
        (0..WRONG).for_each(|at| self.start(at, Side::Real));
        for member in &mut self.cluster.members[..WRONG] {
            member.until_ready().await;
        }
        write(&self.cluster.members[0], "Real", self.real_writes).await;
    }

    fn start(&mut self, at: usize, side: Side) {
        volumes::start(&mut self.cluster.members[at], side, &[] as &[&str]);
    }

    /// Gives the running member `at` the drill's volume, and waits until it is taken out.
    async fn swap(&mut self, at: usize) {
        self.cluster.members[at].kill().await;
        self.start(at, Side::Drill);
        assert_taken_out_in_time(&self.cluster.members[at], clock::now()).await;
    }

    /// Checks that the member `at` serves all real keys, and none of the drill's.
    async fn assert_has_real_data(&self, at: usize) {
        let member = &self.cluster.members[at];
        assert_eq!(count(member, "old").await, 1);
        assert_eq!(count(member, "Real").await, self.real_writes);
        assert_eq!(count(member, "Drill").await, 0);
    }

    /// Checks that `wrong` serves nothing, and that the others report it and serve the real data.
    async fn assert_is_outvoted(&self, wrong: usize) {
        assert_serves_nothing(&self.cluster.members[wrong]).await;
        assert_others_serve(&self.cluster, wrong).await;
        for at in (0..3).filter(|at| *at != wrong) {
            self.assert_has_real_data(at).await;
            let endpoint = self.cluster.members[at].endpoint();
            let is_counted = async || metric(endpoint, "quorate_members_differing").await == 1.0;
            until_true("the metric counts the wrong member", is_counted).await;
        }
    }
}

/// A stopped cluster of three members, whose volumes are kept as the real ones.
async fn copied_cluster() -> Cluster {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    cluster.expect_difference();
    for member in &cluster.members {
        until_latest_level(member).await;
    }
    write(&cluster.members[0], "old", 1).await;
    until_applied(&cluster).await;
    kill_all(&mut cluster).await;
    cluster.members.iter().for_each(|member| volumes::save(member, Side::Real));
    cluster
}

/// Waits until each member has saved that all members have its last entry. They must log at the level `debug`.
async fn until_acknowledged(cluster: &Cluster) {
    for member in &cluster.members {
        let index = status_of(member).await.raft_index;
        let saved = format!(r#"saved which entries all members have","index":{index}"#);
        member.until_line(&saved, TIMEOUT).await;
    }
}

/// Starts all members with their real volumes, and with `flags` in place of their earlier ones.
async fn start_all(cluster: &mut Cluster, flags: &[&str]) {
    cluster.members.iter_mut().for_each(|member| volumes::start(member, Side::Real, flags));
    for member in &mut cluster.members {
        member.until_ready().await;
    }
}

/// Runs `course` on the real volumes of the stopped `cluster`, and keeps the result as the volumes of `side`.
async fn run_side(cluster: &mut Cluster, side: Side, course: Course) {
    let short_log = ["--snapshot-count=100", "--snapshot-catchup-entries=10"];
    start_all(cluster, if course.purges { &short_log } else { &["--log-level=debug"] }).await;
    for _ in 0..course.elections {
        cluster.make_leader((cluster.leader().await + 1) % 3).await;
    }
    let leader = &cluster.members[cluster.leader().await];
    if side == Side::Drill {
        let delete = DeleteRangeRequest { key: "old/0".into(), ..DeleteRangeRequest::default() };
        kv(channel(leader.endpoint(), TIMEOUT)).delete_range(delete).await.unwrap();
    }
    write(leader, &format!("{side:?}"), course.writes).await;
    if course.purges {
        join_all(cluster.members.iter().map(|member| write_until_purged(member.endpoint()))).await;
    }
    // A log stores its committed position with the next entry that it flushes.
    until_applied(cluster).await;
    write(leader, "last", 1).await;
    until_applied(cluster).await;
    if !course.purges {
        until_acknowledged(cluster).await;
    }
    kill_all(cluster).await;
    cluster.members.iter().for_each(|member| volumes::save(member, side));
}

/// Writes `count` keys in the directory `name`.
async fn write(member: &Server, name: &str, count: usize) {
    let keys = kv(channel(member.endpoint(), TIMEOUT));
    let writer = async |first: usize| {
        for number in (first..count).step_by(WRITERS) {
            keys.clone().put(put(format!("{name}/{number}"), "")).await.unwrap();
        }
    };
    join_all((0..WRITERS).map(writer)).await;
}

/// Counts the keys in the directory `name`, by a linearizable read.
async fn count(member: &Server, name: &str) -> usize {
    let range_end = format!("{name}0").into();
    let all = RangeRequest { range_end, count_only: true, ..get(format!("{name}/")) };
    let read = kv(channel(member.endpoint(), TIMEOUT)).range(all).await.unwrap();
    read.into_inner().count.try_into().unwrap()
}

/// Regression: the drill's volume won the election, and its snapshot replaced the data of both real members.
#[tokio::test]
#[ignore = "slow"]
async fn volume_that_is_far_ahead_replaces_no_data() {
    let far_ahead = Course { writes: 10_000, purges: true, ..BUSY };
    let mut drill = Drill::new(QUIET, far_ahead).await;
    for round in 0..number("QUORATE_FORK_ROUNDS", 1) as usize {
        let wrong = round % 3;
        // Across a restart of all. The last member starts only once the first two have met.
        let [first, last] = [1, 2].map(|after| (wrong + after) % 3);
        drill.start(wrong, Side::Drill);
        drill.start(first, Side::Real);
        drill.cluster.members[first].until_line(FORKED, TIMEOUT).await;
        drill.start(last, Side::Real);
        drill.cluster.members[last].until_ready().await;
        assert_taken_out_in_time(&drill.cluster.members[wrong], clock::now()).await;
        drill.assert_is_outvoted(wrong).await;
        kill_all(&mut drill.cluster).await;

        // In a running cluster, in place of the leader and of a follower in turn.
        start_all(&mut drill.cluster, &[]).await;
        drill.cluster.make_leader(if round % 2 == 0 { wrong } else { first }).await;
        drill.swap(wrong).await;
        drill.assert_is_outvoted(wrong).await;
        kill_all(&mut drill.cluster).await;
    }
}

/// Regression: nobody compared a follower that was ahead, and it acknowledged entries without storing them.
#[tokio::test]
#[ignore = "slow"]
async fn follower_that_is_ahead_counts_for_no_commit() {
    let mut drill = Drill::new(QUIET, BUSY).await;
    start_all(&mut drill.cluster, &[]).await;
    drill.cluster.make_leader(0).await;
    drill.swap(WRONG).await;
    drill.assert_is_outvoted(WRONG).await;

    drill.cluster.members[1].kill().await;
    let mut keys = kv(channel(drill.cluster.members[0].endpoint(), Duration::from_secs(1)));
    keys.put(put("k", "")).await.expect_err("only the leader stores it");
    drill.cluster.members[1].restart();
    drill.cluster.members[1].until_ready().await;

    let wrong = &mut drill.cluster.members[WRONG];
    wrong.kill().await;
    restart_adding(wrong, SELF_REPAIR);
    until_repaired(&drill.cluster).await;
    drill.assert_has_real_data(WRONG).await;
}

/// Regression: once the leader had changed, the member passed its probes. No metric counted it, and self-repair did not
/// replace it.
#[tokio::test]
#[ignore = "slow"]
async fn follower_that_is_behind_fails_its_probes_and_repairs_itself() {
    let mut drill = Drill::new(BUSY, QUIET).await;
    start_all(&mut drill.cluster, &[]).await;
    drill.cluster.make_leader(0).await;
    drill.swap(WRONG).await;
    drill.cluster.make_leader(1).await;
    drill.assert_is_outvoted(WRONG).await;

    drill.cluster.members[WRONG].kill().await;
    volumes::start(&mut drill.cluster.members[WRONG], Side::Drill, &[SELF_REPAIR]);
    until_repaired(&drill.cluster).await;
    drill.assert_has_real_data(WRONG).await;
    let endpoint = drill.cluster.members[1].endpoint();
    let is_reset = async || metric(endpoint, "quorate_members_differing").await == 0.0;
    until_true("the metric no longer counts the replaced member", is_reset).await;
}

/// Regression: the drill's volume, with all its log, won the election. The real members refused it, and nobody served.
#[tokio::test]
#[ignore = "slow"]
async fn real_member_elects_no_copy_and_can_continue_alone() {
    let mut drill = Drill::new(QUIET, BUSY).await;
    drill.start(0, Side::Real);
    drill.start(WRONG, Side::Drill);
    drill.cluster.members[0].until_line(FORKED, TIMEOUT).await;
    // Regression: the real member advised continuing with the drill's newer entries, and that succeeded.
    for at in [0, WRONG] {
        let member = &drill.cluster.members[at];
        member.until_line(NO_LEADER, TIMEOUT).await;
        let error = try_ctl(member.endpoint(), "member continue-alone --yes").unwrap_err();
        assert!(error.contains("has committed other entries"), "{error}");
    }
    drill.start(1, Side::Real);
    drill.cluster.members[1].until_ready().await;
    assert_taken_out_in_time(&drill.cluster.members[WRONG], clock::now()).await;
    drill.assert_is_outvoted(WRONG).await;

    kill_all(&mut drill.cluster).await;
    restart_adding(&mut drill.cluster.members[0], "--force-new-cluster");
    drill.cluster.members[0].until_ready().await;
    drill.assert_has_real_data(0).await;
}

/// Regression: the drill had replaced a member, so its volume told the real one that it was removed.
#[tokio::test]
#[ignore = "slow"]
async fn volume_that_has_removed_a_member_does_not_stop_it() {
    let mut drill = Drill::new(QUIET, QUIET).await;
    (0..3).for_each(|at| drill.start(at, Side::Drill));
    for member in &mut drill.cluster.members {
        member.until_ready().await;
    }
    drill.cluster.make_leader(WRONG).await;
    let removed = id(&drill.cluster.members[0]).await;
    drill.cluster.members[0].kill().await;
    let leader = &drill.cluster.members[WRONG];
    let remove = async || try_ctl(leader.endpoint(), &format!("member remove {removed:x}")).is_ok();
    until_true("the drill removes a member", remove).await;
    write(leader, "after", 3).await;
    for member in &mut drill.cluster.members[1..] {
        member.signal(Signal::TERM);
        member.until_exit(TIMEOUT).await;
    }

    drill.cluster.members[WRONG].restart();
    drill.cluster.members[WRONG].until_line(NO_LEADER, TIMEOUT).await;
    (0..WRONG).for_each(|at| drill.start(at, Side::Real));
    for member in &mut drill.cluster.members[..WRONG] {
        member.until_ready().await;
    }
    // Regression: the volume refused this leader, and stayed without one instead of reporting that it had diverged.
    drill.cluster.make_leader(0).await;
    until_taken_out(&drill.cluster.members[WRONG]).await;
    drill.assert_is_outvoted(WRONG).await;
}

/// Regression: the clone told the real members that they were removed, and served in their place.
#[tokio::test]
#[ignore = "slow"]
async fn volume_that_has_continued_alone_stops_no_member() {
    let mut drill = Drill::alone_at(Address::Original).await;
    run_side(&mut drill.cluster, Side::Real, QUIET).await;
    for leader in [0, WRONG] {
        start_all(&mut drill.cluster, &[]).await;
        drill.cluster.make_leader(leader).await;
        drill.swap(WRONG).await;
        drill.assert_is_outvoted(WRONG).await;
        kill_all(&mut drill.cluster).await;
    }

    // Across a restart of all. The clone starts beside one real member, which has no majority.
    drill.start(0, Side::Real);
    drill.cluster.members[0].until_line(NO_LEADER, TIMEOUT).await;
    drill.start(WRONG, Side::Drill);
    drill.cluster.members[WRONG].until_line(FORKED, TIMEOUT).await;
    drill.start(1, Side::Real);
    until_taken_out(&drill.cluster.members[WRONG]).await;
    drill.assert_is_outvoted(WRONG).await;
    assert_eq!(drill.cluster.members[WRONG].line("ready to serve"), None);
    kill_all(&mut drill.cluster).await;

    // The clone serves already when the real members start.
    volumes::start(&mut drill.cluster.members[WRONG], Side::Drill, &[SELF_REPAIR]);
    drill.cluster.members[WRONG].until_ready().await;
    (0..WRONG).for_each(|at| drill.start(at, Side::Real));
    until_repaired(&drill.cluster).await;
    drill.assert_has_real_data(WRONG).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn volume_that_has_continued_alone_elsewhere_stops_no_member() {
    let mut drill = Drill::alone_at(Address::Staging).await;
    run_side(&mut drill.cluster, Side::Real, QUIET).await;
    start_all(&mut drill.cluster, &[]).await;
    drill.swap(WRONG).await;
    drill.assert_is_outvoted(WRONG).await;

    // The operator can still choose its data, but not beside a cluster that works.
    let refusal = try_ctl(drill.cluster.members[WRONG].endpoint(), "member continue-alone --yes");
    assert!(refusal.unwrap_err().contains("has a leader"));
    for member in &mut drill.cluster.members[..WRONG] {
        member.kill().await;
    }
    let chosen = &drill.cluster.members[WRONG];
    let shown = ctl(chosen.endpoint(), "member continue-alone --yes");
    assert!(
        shown.contains("Warning: the data of") && shown.contains("now serves alone"),
        "{shown}"
    );
    assert_eq!(count(chosen, "Drill").await, 3);
}

/// Regression: such a survivor was mistaken for a clone, and the members that it had removed served in its place.
#[tokio::test]
#[ignore = "slow"]
async fn survivor_that_has_continued_at_another_address_stops_the_members_that_return() {
    let mut drill = Drill::alone_at(Address::Staging).await;
    drill.start(WRONG, Side::Drill);
    drill.cluster.members[WRONG].until_ready().await;
    for at in 0..WRONG {
        drill.start(at, Side::Real);
        assert!(drill.cluster.members[at].until_exit(TIMEOUT).await.success());
    }
    assert_eq!(count(&drill.cluster.members[WRONG], "Drill").await, 3);
}

/// Nothing tells this clone from the survivor of a lost majority, which has served meanwhile behind a broken network.
#[tokio::test]
#[ignore = "slow"]
async fn removal_that_may_be_real_holds_until_the_operator_revokes_it() {
    let mut drill = Drill::alone_at(Address::Original).await;
    drill.write_without_original().await;
    drill.start(WRONG, Side::Drill);
    for member in &mut drill.cluster.members[..WRONG] {
        member.until_line("--quorate-serve-diverged", TIMEOUT).await;
        assert!(member.until_exit(TIMEOUT).await.success());
    }
    drill.cluster.members[WRONG].until_ready().await;
    assert_eq!(count(&drill.cluster.members[WRONG], "Drill").await, 3);

    drill.cluster.members[WRONG].kill().await;
    for flags in [&["--quorate-serve-diverged"][..], &[]] {
        drill.cluster.members[..WRONG].iter_mut().for_each(|member| member.restart_with(flags));
        for at in 0..WRONG {
            drill.cluster.members[at].until_ready().await;
            drill.assert_has_real_data(at).await;
        }
        for member in &mut drill.cluster.members[..WRONG] {
            member.kill().await;
        }
    }
}
