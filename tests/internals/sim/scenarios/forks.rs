//! Scenarios in which a member gets a disk from a copy of its cluster. The module `sim::forks` draws such cases at random.

use std::time::Duration;

use quorate::pb::quorate::peer::AddMember;
use quorate::pb::quorate::peer::change_request::Change;

use crate::sim::forks::{COPY, Copied, Course, REAL, Side, Story, play};
use crate::sim::machines::host::Crash;
use crate::sim::machines::net::peer_urls;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{SECOND, SimCluster, run_scenario, run_scenario_in};

impl SimCluster {
    /// Runs a copy of this cluster, which writes `writes` keys and commits them on all its members.
    fn run_busy_copy(&self, writes: u32) -> Copied {
        let fork_index = self.last_index();
        self.run_copy(async |cluster| {
            let side = Side::new(cluster, COPY);
            for _ in 0..writes {
                side.write().await;
            }
            side.commit_beyond(fork_index).await;
        })
    }
}

/// The copy has the newest log. After a restart of all, it is alone with one real member for several election timeouts.
pub(crate) fn copy_that_is_ahead_wins_no_election(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let story = Story {
            before_fork: Duration::ZERO,
            real: Course::default(),
            copy: Course { elections: 5, writes: 100, ..Course::default() },
            order: vec![0, 1, 2],
            swapped: [0].into(),
            restarts_all: true,
            start_pause: 5 * SECOND,
            after_swap: Duration::ZERO,
        };
        play(cluster, &story).await;
    })
}

/// The real cluster has purged all entries that the copy has, so its leader would send a snapshot.
pub(crate) fn copy_that_is_behind_gets_no_snapshot(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let story = Story {
            before_fork: Duration::ZERO,
            real: Course { elections: 5, writes: 100, ..Course::default() },
            copy: Course::default(),
            order: vec![0, 1, 2],
            swapped: [seed as usize % 3].into(),
            restarts_all: false,
            start_pause: Duration::ZERO,
            after_swap: Duration::ZERO,
        };
        play(cluster, &story).await;
    })
}

/// Regression: the first requests of a new leader named no committed entry. So the copy mistook it for a deposed leader,
/// and responded with its own vote. If that vote was for the same member, the member led on in the copy's term, and wrote
/// other entries under the copy's log ids.
pub(crate) fn new_leader_takes_no_term_from_a_copy(seed: u64) -> Vec<String> {
    const ELECTIONS: u32 = 10;
    run_scenario(seed, async |cluster| {
        let leader = cluster.settled_leader().await;
        let story = Story {
            before_fork: Duration::ZERO,
            real: Course::default(),
            copy: Course { elections: ELECTIONS, ..Course::default() },
            order: vec![0, 1, 2],
            swapped: [leader].into(),
            restarts_all: false,
            start_pause: Duration::ZERO,
            after_swap: Duration::ZERO,
        };
        play(cluster, &story).await;
        cluster.hosts[leader].crash(Crash::Kill).await;
        let rule = "terms do not cross a fork (crates/raft/src/replica/forks.rs)";
        cluster.check_term(ELECTIONS.into(), rule);
    })
}

/// The real cluster has appended nothing since the fork, so the copy's log extends its log until the leader reacts.
pub(crate) fn copy_of_an_idle_cluster_is_taken_out(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        cluster.wait_for_latest_level().await;
        let side = Side::new(cluster, REAL);
        side.write().await;
        let leader = cluster.settled_leader().await;
        let follower = (leader + 1) % 3;
        let copy = cluster.run_busy_copy(20);
        side.swap_disk(follower, &copy).await;
        cluster.hosts[follower].start().await;
        tokio::join!(biased; side.try_read(follower), side.check_taken_out_soon());
        side.check_real_members_serve().await;
    })
}

/// A replica with a later history usually shows that its sole voter has an old disk. But this replica has followed the
/// voter's running process, so its own disk is the wrong one. For even seeds, the voter is idle after the fork.
pub(crate) fn replica_from_a_copy_does_not_stop_its_sole_voter(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 1, spares: 1, ..Plan::without_faults(seed) }, async |cluster| {
        let [voter, replica] = &cluster.hosts[..] else { panic!("there are two machines") };
        cluster.wait_for_latest_level().await;
        let add =
            AddMember { peer_urls: peer_urls(1), is_learner: true, replaces: 0, is_replica: true };
        let added = voter.change_members(Change::Add(add)).await;
        added.expect("it is up").expect("there is room for a replica");
        replica.replace_machine();
        replica.start().await;
        let side = Side::new(cluster, REAL);
        side.commit_beyond(cluster.last_index()).await;
        cluster.settled_leader().await;
        let copy = cluster.run_busy_copy(20);
        if seed % 2 == 1 {
            side.commit_beyond(cluster.last_index()).await;
        }
        side.swap_disk(replica.number, &copy).await;
        replica.start().await;
        tokio::join!(biased; side.try_read(replica.number), side.check_taken_out_soon());
        side.check_real_members_serve().await;
    })
}
