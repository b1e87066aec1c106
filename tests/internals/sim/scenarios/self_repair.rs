//! Scenarios in which members with self-repair lose their disks.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use quorate::pb::etcdserverpb::{Member, PutRequest, RangeRequest};
use quorate::pb::quorate::peer::AddMember;
use quorate::pb::quorate::peer::change_request::Change;
use quorate::tasks;
use support::history::{Op, Outcome, Reply};
use support::workload::ClusterClient;
use tokio::time::sleep;

use crate::sim::machines::host::{Crash, member_id};
use crate::sim::machines::net::{Dialing, peer_urls};
use crate::sim::operators::wait_signal;
use crate::sim::plan::Plan;
use crate::sim::run::{check_convergence, connection};
use crate::sim::scenarios::{MS, SECOND, SimCluster, run_scenario, run_scenario_in};

const RULE: &str = "self-repair loses nothing (crates/raft/src/membership/self_repair.rs)";

impl SimCluster {
    /// Wipes the disks of `members` at the same moment, and starts them with self-repair. Does not wait for them.
    async fn wipe(&self, members: &[usize]) {
        for at in members {
            self.hosts[*at].crash(Crash::PowerLoss).await;
            self.hosts[*at].wipe_disk();
        }
        for at in members {
            let host = Arc::clone(&self.hosts[*at]);
            host.enable_self_repair();
            drop(tasks::spawn("start", async move { host.start().await }));
        }
    }

    /// Waits until the member on each host is a voter, and there are no other members.
    async fn until_repaired(&self) {
        let is_repaired = || {
            let ids = |at: usize| self.hosts[at].with(|member, _| member.cluster.members());
            let are_current = |listed: Vec<Member>| {
                listed.len() == self.hosts.len()
                    && self
                        .hosts
                        .iter()
                        .all(|host| listed.iter().any(|it| Some(it.id) == host.id()))
            };
            (0..self.hosts.len()).all(|at| ids(at).is_some_and(are_current))
                && self.settled_voters() == Some(self.hosts.len())
        };
        self.wait_for("all members are repaired", is_repaired).await;
    }

    /// Runs `faults` while a client writes new keys, and then checks that every acknowledged key exists.
    async fn check_writes_during(&self, faults: impl Future<Output = ()>) {
        let is_done = Cell::new(false);
        let acknowledged = RefCell::new(Vec::new());
        let write = async {
            for number in (0..).take_while(|_| !is_done.get()) {
                let key = format!("k{number}");
                let put = PutRequest { key: key.clone().into(), ..PutRequest::default() };
                let connection = connection(&self.world, &self.hosts, number % self.hosts.len());
                if let Outcome::Ok(_) = connection.call(Op::Put(put)).await {
                    acknowledged.borrow_mut().push(key);
                }
                sleep(Duration::from_millis(10)).await;
            }
        };
        let faults = async {
            sleep(Duration::from_secs(2)).await;
            faults.await;
            is_done.set(true);
        };
        tokio::join!(biased; write, faults);
        check_convergence(&self.world, &self.hosts).await;
        for key in acknowledged.into_inner() {
            if !self.exists(&key).await {
                self.violated(RULE, format!("{key} was acknowledged"));
            }
        }
    }

    async fn exists(&self, key: &str) -> bool {
        let get = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        let read = connection(&self.world, &self.hosts, 0).call(Op::Range(get)).await;
        matches!(read, Outcome::Ok(Reply::Range(found)) if found.count == 1)
    }
}

/// All three disks are wiped in turn, each after the previous member is a voter again. Some are wiped again while they
/// catch up.
pub(crate) fn three_disks_are_repaired_in_turn(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let mut rng = Rng::with_seed(seed);
        let faults = async {
            for at in 0..3 {
                cluster.wipe(&[at]).await;
                if rng.bool() {
                    cluster.wait_for("it has joined", || cluster.hosts[at].is_up()).await;
                    sleep(Duration::from_millis(rng.u64(..100))).await;
                    cluster.wipe(&[at]).await;
                }
                cluster.until_repaired().await;
                if cluster.hosts[at].id() == Some(member_id(at)) {
                    cluster.violated(RULE, format!("m{at} has kept its id"));
                }
            }
        };
        cluster.check_writes_during(faults).await;
    })
}

/// Regression: a repaired member was ready while the configuration still needed its former id. If the leader was wiped
/// at that moment, the cluster stopped.
pub(crate) fn repairs_follow_each_other_at_once(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { distance: 3 * MS, ..Plan::without_faults(seed) }, async |cluster| {
        let mut at = (cluster.settled_leader().await + 1) % 3;
        cluster.put(at, 10, 10).await;
        for repair in 0..8 {
            cluster.wipe(&[at]).await;
            let host = &cluster.hosts[at];
            let signal = || match repair % 2 {
                0 => host.is_ready(),
                _ => cluster.hosts.iter().any(|other| other.lists_as_voter(host)),
            };
            if !wait_signal(20 * SECOND, signal).await {
                let rule = "ready means that the next step is safe (crates/raft/src/election/leadership.rs)";
                return cluster.violated(rule, format!("repair {repair} does not end"));
            }
            at = cluster.leader(0..3).await;
        }
        let keys = cluster.keys(at, false).await;
        cluster.check(keys == Some(10), RULE, format!("{keys:?} keys of 10"));
    })
}

/// Three of five members are a majority, so the other two repair themselves at the same time.
pub(crate) fn two_of_five_disks_are_repaired_at_once(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 5, ..Plan::without_faults(seed) }, async |cluster| {
        let faults = async {
            let leader = cluster.leader(0..5).await;
            cluster.wipe(&[leader, (leader + 1) % 5]).await;
            cluster.until_repaired().await;
        };
        cluster.check_writes_during(faults).await;
    })
}

/// Two of three disks are wiped. The two members wait, whether the third is down or running. They join once an operator
/// has made the third a cluster of its own and has added them.
pub(crate) fn two_wiped_members_form_no_cluster(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let third = (cluster.leader(0..3).await + seed as usize) % 3;
        let wiped = [(third + 1) % 3, (third + 2) % 3];
        let survivor = &cluster.hosts[third];
        cluster.put(third, 40, 100).await;
        sleep(Duration::from_secs(1)).await;
        survivor.crash(Crash::Kill).await;
        cluster.wipe(&wiped).await;
        sleep(Duration::from_secs(60)).await;
        survivor.start().await;
        sleep(Duration::from_secs(60)).await;
        if wiped.iter().any(|at| cluster.hosts[*at].id().is_some()) {
            return cluster.violated(RULE, "a member has started without a majority".to_owned());
        }
        survivor.crash(Crash::Kill).await;
        survivor.force_new_cluster(true);
        survivor.start().await;
        for (voters, at) in (2..).zip(wiped) {
            let add = Change::Add(AddMember { peer_urls: peer_urls(at), ..AddMember::default() });
            let added = survivor.change_members(add).await;
            added.expect("it is up").expect("all members are there");
            cluster.wait_for("it votes", || cluster.settled_voters() == Some(voters)).await;
        }
        check_convergence(&cluster.world, &cluster.hosts).await;
        let keys = cluster.keys(wiped[1], false).await;
        if keys != Some(40) {
            cluster.violated(RULE, format!("{keys:?} keys of 40"));
        }
    })
}

/// Two machines with the same settings take the id of one replacement, and the leader reaches only the first. The
/// second, which has restarted since, then takes its place, beside a member that lacks a write.
pub(crate) fn second_machine_with_one_id_grants_no_vote(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.settled_leader().await;
        let [lagging, twice] = [1, 2].map(|offset| (leader + offset) % 3);
        let host = &cluster.hosts[twice];
        let set_dialing = |dialing| {
            for from in [leader, lagging] {
                cluster.world.net.change(from, twice, |link| link.dialing = dialing);
            }
        };
        set_dialing(Dialing::Fails);
        cluster.wipe(&[twice]).await;
        cluster.wait_for("it has joined", || host.is_up()).await;
        let second_machine = host.copy();
        set_dialing(Dialing::Works);
        cluster.until_repaired().await;
        cluster.settle().await;

        cluster.hosts[lagging].crash(Crash::Kill).await;
        cluster.put(leader, 1, 10).await;
        cluster.hosts[leader].crash(Crash::Kill).await;
        cluster.replace_disk(twice, async |_| host.restore(&second_machine)).await;
        cluster.hosts[lagging].start().await;
        sleep(20 * SECOND).await;
        cluster.check(!cluster.hosts[lagging].leads(), RULE, "a member without the write leads");
        cluster.hosts[leader].start().await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        cluster.check(cluster.exists("k0").await, RULE, "k0 was acknowledged");
    })
}
