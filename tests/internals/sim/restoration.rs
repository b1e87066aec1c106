//! A cluster starts with one member and grows to three while other faults happen. Then the first member's disk is
//! restored from a copy whose membership lists only that member.
//!
//! The restored member must exit before it answers any client, because the other members have made progress since the
//! copy. It can detect that its disk is old only if it reaches another member, so the disk is restored only after the
//! other faults have ended. Clients read and write all the time, and the checkers detect lost writes.

use std::sync::Arc;
use std::time::Duration;

use quorate::pb::quorate::peer::AddMember;
use quorate::pb::quorate::peer::change_request::Change;
use quorate::tasks;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::sim::machines::host::{
    Crash, DiskCopy, Host, NOT_ADDED, OLD_DISK, REMOVED, World, member_id,
};
use crate::sim::machines::net::peer_urls;
use crate::sim::operators::wait_signal;

/// After all faults have ended, the cluster must have grown to three members within this time.
const GROWN_MAX: Duration = Duration::from_secs(60);

const RULE: &str = "a sole voter with an old disk stops (crates/raft/src/peers/stale_disk.rs)";

/// Grows the cluster, and then restores the first member's disk.
pub(crate) struct Restoration<'w> {
    world: &'w World,
    hosts: &'w [Arc<Host>],
    copy: Option<DiskCopy>,
}

impl<'w> Restoration<'w> {
    pub(crate) fn new(world: &'w World, hosts: &'w [Arc<Host>]) -> Restoration<'w> {
        Restoration { world, hosts, copy: None }
    }

    /// If the plan enables a restoration, copies the first member's disk, and then adds members until `until`.
    pub(crate) async fn run(&mut self, until: Instant) {
        if !self.world.plan.faults.restoration {
            return;
        }
        self.hosts.iter().for_each(|host| host.allow_error(NOT_ADDED));
        sleep(self.world.plan.election_timeout * 2).await;
        // Copy the disk only after the member has recorded itself as the disk's owner. If the member was killed during
        // its first start, the disk may still be empty, and the copy would look like the disk of a new cluster.
        let is_claimed = async {
            while !self.hosts[0].copy().is_claimed() {
                sleep(self.world.plan.heartbeat_interval).await;
            }
        };
        if timeout_at(until, is_claimed).await.is_err() {
            return;
        }
        self.copy = Some(self.hosts[0].copy());
        self.world.log.record("operator", "copies the first disk");
        // For half of the seeds, restart the member, so that all later entries have a higher term than the entries in
        // the copy.
        if self.world.plan.seed.is_multiple_of(2) {
            self.hosts[0].stop().await;
            self.hosts[0].start().await;
        }
        drop(timeout_at(until, self.grow()).await);
    }

    /// Call this after all other faults have ended. Restores the first member's disk from the copy, checks that the
    /// member exits, and replaces it.
    pub(crate) async fn settle(&self) {
        let Some(copy) = &self.copy else { return };
        if timeout(GROWN_MAX, self.grow()).await.is_err() {
            let text = format!("not within {GROWN_MAX:?}");
            return self.world.checks.violated(
                "one member becomes three (crates/raft/src/membership/changes.rs)",
                text,
            );
        }
        let first = &self.hosts[0];
        first.allow_error(OLD_DISK);
        first.crash(Crash::Kill).await;
        first.restore(copy);
        self.world.log.record("operator", "restores the first disk");
        first.start().await;
        sleep(self.world.plan.election_timeout * 2).await;
        first.start().await;
        if !first.is_lost() {
            return self.world.checks.violated(RULE, "it runs on");
        }
        first.allow_error(&[REMOVED]);
        if timeout(GROWN_MAX, self.add_member(0, member_id(0))).await.is_err() {
            self.world.checks.violated(RULE, "it cannot be replaced");
        }
    }

    async fn grow(&self) {
        for at in 1..self.hosts.len() {
            self.add_member(at, 0).await;
        }
    }

    /// Adds a member on the machine `at`, and waits until it is a voter. If `replaces` is not 0, the new member
    /// replaces the member with that id.
    async fn add_member(&self, at: usize, replaces: u64) {
        let add =
            AddMember { peer_urls: peer_urls(at), is_learner: false, replaces, is_replica: false };
        while self.hosts[at].is_lost() {
            let contact = self.hosts.iter().find(|host| host.leads());
            // Check the member list, because an earlier attempt with an unknown outcome may have succeeded.
            let is_listed = |host: &Arc<Host>| {
                let listed = host.with(|member, _| member.cluster.members()).unwrap_or_default();
                listed.iter().any(|it| it.id != replaces && it.peer_ur_ls == add.peer_urls)
            };
            if let Some(contact) = contact {
                let added = contact.change_members(Change::Add(add.clone())).await;
                self.world.log.record("operator", format_args!("adds m{at}: {added:?}"));
                if matches!(added, Some(Ok(_))) || is_listed(contact) {
                    self.hosts[at].replace_machine();
                }
            }
            sleep(self.world.plan.heartbeat_interval).await;
        }
        let is_ready = || self.hosts[at].is_ready();
        while !is_ready() {
            if !self.hosts[at].is_up() && !self.hosts[at].is_starting() {
                let host = Arc::clone(&self.hosts[at]);
                drop(tasks::spawn("start", async move { host.start().await }));
            }
            wait_signal(self.world.plan.heartbeat_interval, is_ready).await;
        }
    }
}
