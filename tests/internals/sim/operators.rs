//! Concurrent membership changes by two operators that do not coordinate.
//!
//! The operators add, promote, remove, replace and move members while other faults happen. Some added members never
//! start. Some leaders are killed between the two log entries of a change. Removed members return, with or without
//! their data. Afterwards [`Operators::settle`] completes any unfinished changes, and then the membership must match
//! the running machines.
//!
//! **Invariant:** no disk is wiped before its member is known to be removed. So whatever the operators do, every
//! acknowledged write must survive.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use quorate::member::Error;
use quorate::pb::etcdserverpb::Member;
use quorate::pb::quorate::peer::change_request::Change;
use quorate::pb::quorate::peer::{AddMember, ChangeRefusal, MoveMember};
use quorate::raft::codec::decode_stored_membership;
use quorate::raft::log::LogStore;
use quorate::tasks;
use tokio::time::{Instant, sleep};

use super::nemesis::FaultCounts;
use crate::sim::machines::host::{Crash, Host, NOT_ADDED, REMOVED, World};
use crate::sim::machines::log::now;
use crate::sim::machines::net::peer_urls;

/// The number of operators.
const OPERATORS: u64 = 2;

/// How often to check how far a membership change has come.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// After all faults have ended, the membership must match the machines within this time.
const SETTLED_MAX: Duration = Duration::from_secs(100);

/// Runs the operators' concurrent membership changes.
pub(crate) struct Operators<'w> {
    world: &'w World,
    hosts: &'w [Arc<Host>],
    /// The number of operators that wait for a response.
    waiting: Cell<u64>,
    counts: RefCell<FaultCounts>,
}

impl<'w> Operators<'w> {
    pub(crate) fn new(world: &'w World, hosts: &'w [Arc<Host>]) -> Operators<'w> {
        Operators { world, hosts, waiting: Cell::new(0), counts: RefCell::default() }
    }

    /// The number of changes and faults per kind.
    pub(crate) fn counts(&self) -> FaultCounts {
        self.counts.borrow().clone()
    }

    /// Changes the membership until `until`, if the plan enables it.
    pub(crate) async fn run(&self, until: Instant) {
        if !self.world.plan.faults.operators {
            return;
        }
        for host in self.hosts {
            host.allow_error(&[REMOVED]);
            host.allow_error(NOT_ADDED);
        }
        let operators = join_all((0..OPERATORS).map(|number| self.operate(number, until)));
        tokio::join!(biased; operators, self.kill_changing_leaders(until));
    }

    fn rng(&self, number: u64) -> Rng {
        Rng::with_seed(self.world.plan.seed.wrapping_mul(7).wrapping_add(number) ^ 0x5708_a11d)
    }

    fn count(&self, what: &'static str) {
        *self.counts.borrow_mut().entry(what).or_default() += 1;
    }

    /// Runs one operator.
    async fn operate(&self, number: u64, until: Instant) {
        let mut rng = self.rng(number);
        let mut joining: Option<&Arc<Host>> = None;
        while now() < until {
            let pause = random_duration(&mut rng, self.world.plan.fault_pause_max);
            match joining.take() {
                Some(host) => _ = wait_signal(pause, || host.is_ready()).await,
                None => sleep(pause).await,
            }
            self.restart_removed_members(&mut rng).await;
            let up: Vec<_> = self.hosts.iter().filter(|host| host.is_up()).collect();
            let Some(contact) = rng.choice(&up) else { continue };
            let listed = contact.with(|member, _| member.cluster.members()).unwrap_or_default();
            let Some((what, change)) = self.draw(&mut rng, &listed) else { continue };
            let added = self.change(contact, &change).await;
            if !matches!(added, Some(Ok(_))) {
                continue;
            }
            self.count(what);
            if let Change::Add(add) = &change
                && rng.u8(..4) > 0
            {
                let host = self.machine_at(&add.peer_urls);
                self.start_new_machine(host);
                joining = (!add.is_learner).then_some(host);
            }
        }
    }

    /// Draws a random change to the membership `listed`. Returns `None` if that change is not possible, for example
    /// because no machine is free.
    fn draw(&self, rng: &mut Rng, listed: &[Member]) -> Option<(&'static str, Change)> {
        let member = rng.choice(listed)?;
        let learner = listed.iter().find(|member| member.is_learner).unwrap_or(member).id;
        let free: Vec<usize> =
            self.hosts.iter().filter(|host| host.is_lost()).map(|host| host.number).collect();
        let free = rng.choice(&free).copied();
        let add = |is_learner, is_replica, replaces| {
            free.map(|free| {
                Change::Add(AddMember {
                    peer_urls: peer_urls(free),
                    is_learner,
                    replaces,
                    is_replica,
                })
            })
        };
        Some(match rng.u8(..12) {
            0..3 => ("operator: add", add(false, false, 0)?),
            3 => ("operator: add a learner", add(true, false, 0)?),
            4 => ("operator: add a replica", add(true, true, 0)?),
            5..7 => ("operator: promote", Change::Promote(learner)),
            7..9 => ("operator: remove", Change::Remove(member.id)),
            9..11 => ("operator: replace", add(false, false, member.id)?),
            // Do not move a member that has not started yet. It is identified by the URLs with which it was added, so
            // they must not change.
            _ if member.name.is_empty() => return None,
            _ => {
                let mut peer_urls = peer_urls(self.machine_at(&member.peer_ur_ls).number);
                peer_urls.rotate_left(rng.usize(..2));
                peer_urls.truncate(rng.usize(1..=2));
                ("operator: move", Change::Move(MoveMember { id: member.id, peer_urls }))
            }
        })
    }

    async fn change(&self, contact: &Host, change: &Change) -> Option<Result<u64, Error>> {
        self.waiting.set(self.waiting.get() + 1);
        let outcome = contact.change_members(change.clone()).await;
        self.waiting.set(self.waiting.get() - 1);
        self.world
            .log
            .record("operator", format_args!("{} {change:?}: {outcome:?}", contact.name()));
        outcome
    }

    fn machine_at(&self, urls: &[String]) -> &'w Arc<Host> {
        let is_there = |host: &&Arc<Host>| peer_urls(host.number).contains(&urls[0]);
        self.hosts.iter().find(is_there).expect("members have the URLs of machines")
    }

    /// The host of the member `id`, or `None` if that member has never run.
    fn host_of(&self, id: u64) -> Option<&'w Arc<Host>> {
        self.hosts.iter().find(|host| host.id() == Some(id))
    }

    /// If `host` has lost its machine and is neither up nor starting, gives it a new machine and starts a member there,
    /// which joins the cluster.
    fn start_new_machine(&self, host: &Arc<Host>) {
        if !host.is_lost() || host.is_up() || host.is_starting() {
            return;
        }
        host.replace_machine();
        let host = Arc::clone(host);
        drop(tasks::spawn("start", async move {
            host.start().await;
            // Wait for a start in progress: the nemesis may have started the member first.
            while host.is_starting() {
                sleep(POLL_INTERVAL).await;
            }
            if host.id().is_none() {
                // The member was removed before it joined.
                host.retire();
            }
        }));
    }

    /// Whether any member knows that the member on `host` was removed.
    fn is_removed(&self, host: &Host) -> bool {
        let Some(id) = host.id() else { return false };
        let knows = |other: &Arc<Host>| {
            other.with(|member, _| member.reads.blocking_state().removed_members().contains(&id))
        };
        self.hosts.iter().any(|other| knows(other) == Some(true))
    }

    /// Starts removed members that are down, some of them with an empty disk.
    async fn restart_removed_members(&self, rng: &mut Rng) {
        for host in self.hosts {
            let is_down = !host.is_lost() && !host.is_up() && !host.is_starting();
            if !is_down || !self.is_removed(host) {
                continue;
            }
            if rng.bool() {
                self.count("operator: return with data");
                host.start().await;
            } else {
                self.count("operator: return without data");
                host.retire();
                self.start_new_machine(host);
            }
        }
    }

    /// Kills leaders whose log ends in a half-finished change.
    async fn kill_changing_leaders(&self, until: Instant) {
        let mut rng = self.rng(OPERATORS);
        while now() < until {
            sleep(if self.waiting.get() > 0 { POLL_INTERVAL } else { POLL_INTERVAL * 5 }).await;
            let Some(leader) = self.hosts.iter().find(|host| host.leads()) else { continue };
            if leader.with(|member, log| is_changing(log, member.node().committed_index()))
                != Some(true)
            {
                continue;
            }
            if rng.bool() {
                self.count("operator: half a change");
                leader.crash(Crash::Kill).await;
                sleep(random_duration(&mut rng, self.world.plan.election_timeout * 4)).await;
                leader.start().await;
            } else {
                sleep(self.world.plan.election_timeout).await;
            }
        }
    }

    /// After all faults have ended: starts the members that were added but never ran, promotes all learners, and
    /// removes all replicas.
    pub(crate) async fn settle(&self) {
        if !self.world.plan.faults.operators {
            return;
        }
        let deadline = now() + SETTLED_MAX;
        while let Some(mismatch) = self.fix_next_mismatch().await {
            if now() >= deadline {
                let rule = "the membership matches the running members (crates/raft/src/membership/changes.rs)";
                return self.world.checks.violated(rule, mismatch);
            }
            sleep(self.world.plan.heartbeat_interval).await;
        }
        self.world.log.record("operator", "all members run and vote");
    }

    /// Finds the next mismatch between the membership and the machines, takes one step to fix it, and returns its
    /// description.
    async fn fix_next_mismatch(&self) -> Option<String> {
        let leader = self.hosts.iter().find(|host| host.leads());
        let listed = leader.and_then(|leader| leader.with(|member, _| member.cluster.members()));
        let (Some(leader), Some(listed)) = (leader, listed) else {
            return Some("no member leads".to_owned());
        };
        let ids: Vec<u64> = listed.iter().map(|member| member.id).collect();
        for host in self.hosts.iter().filter(|host| !host.is_lost()) {
            if host.is_starting() {
                return Some(format!("{} starts", host.name()));
            }
            if self.is_removed(host) {
                // A removed member learns of its removal from a member that it knows. If each of those was removed as
                // well or has never run, the operator must stop it.
                let known = host.with(|member, _| member.cluster.members()).unwrap_or_default();
                if !known.iter().any(|it| ids.contains(&it.id) && self.host_of(it.id).is_some()) {
                    host.crash(Crash::Kill).await;
                    host.retire();
                }
                return Some(format!("{} was removed, and runs on", host.name()));
            }
            if !host.is_up() {
                host.start().await;
                return Some(format!("{} is down", host.name()));
            }
            // A running member may be missing from the list because the list is stale. The leader that supplied the
            // list may have been paused and deposed, or its state disk may have hung.
            if host.id().is_some_and(|id| !ids.contains(&id)) {
                return Some(format!("{} runs, and is not listed", host.name()));
            }
        }
        for member in &listed {
            match self.host_of(member.id) {
                Some(host) if host.is_lost() => {
                    return Some(format!("{} is a member, and does not start", host.name()));
                }
                Some(_) => {}
                None => {
                    self.start_new_machine(self.machine_at(&member.peer_ur_ls));
                    return Some(format!("{:x} has never run", member.id));
                }
            }
        }
        // Promote last: a promotion is refused while too many pending voters have never run.
        if let Some(member) = listed.iter().find(|member| member.is_learner) {
            let outcome = self.change(leader, &Change::Promote(member.id)).await;
            if matches!(outcome, Some(Err(Error::Members(ChangeRefusal::IsReplica)))) {
                self.change(leader, &Change::Remove(member.id)).await;
            }
            return Some(format!("{:x} is a learner", member.id));
        }
        let voters = leader.with(|member, log| {
            // Read the membership from the state, because the log may have been purged since the last change.
            let applied =
                decode_stored_membership(member.reads.blocking_state().membership()).ok()?;
            (!is_joint(log)).then(|| applied.voter_ids().count())
        });
        let all = listed.len();
        (voters.flatten() != Some(all)).then(|| format!("{voters:?} of {all} vote"))
    }
}

/// Waits for `signal` like an operator that acts on it without delay. Returns false after `limit`.
pub(crate) async fn wait_signal(limit: Duration, signal: impl Fn() -> bool) -> bool {
    let deadline = now() + limit;
    while !signal() {
        if now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

/// Whether the last membership entry in `log` is after the index `committed`, or is the first of two.
fn is_changing(log: &LogStore, committed: u64) -> bool {
    let last = log.membership().and_then(|last| *last.log_id());
    is_joint(log) || last.is_some_and(|last| last.index > committed)
}

/// Whether the last membership entry in `log` is a joint configuration.
pub(crate) fn is_joint(log: &LogStore) -> bool {
    log.membership().is_some_and(|membership| membership.get_joint_config().len() > 1)
}

fn random_duration(rng: &mut Rng, max: Duration) -> Duration {
    Duration::from_micros(rng.u64(..=max.as_micros() as u64))
}
