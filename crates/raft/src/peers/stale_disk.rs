//! Detects that the disk of a sole voter is older than its cluster.
//!
//! A sole voter commits every membership change itself, so its log contains every member that the cluster ever had.
//! Either of two events therefore proves that its disk was restored from an old copy: an unknown member calls, or
//! another member has committed conflicting entries. In both cases, the cluster has elected leaders after the copy was
//! made, and this member's log has no record of them. If this member kept running, it would elect itself again,
//! acknowledge writes that the other members later overwrite, and serve reads from the old copy.
//!
//! The unknown member may also call another id at this member's peer URL, because this member has been replaced since.
//! `formation/address.rs` decides which of those calls count.
//!
//! A learner's conflicting entries prove nothing if it has applied an entry that this process wrote as the leader. Then
//! the learner's disk has been replaced.
//!
//! **Invariant:** a call that proves the disk to be old is refused before Raft sees it, and this member stops. The
//! reason is recorded in the member's log, so that the member does not lead again after a restart.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use parking_lot::Mutex;
use quorate_tasks::watch;
use tonic::{Code, Status};

use crate::log::LogStore;

/// Instructions for the operator of `member`.
pub(crate) fn remedy(member: u64) -> String {
    format!(
        "this disk was restored from a copy that is older than the cluster, and would bring back stale data. \
         Move the data directory aside and replace this member: quoratectl member replace {member:x} \
         --peer-urls=URL tells how. If the others have no majority without it, first start the one with the \
         newest data with --force-new-cluster"
    )
}

/// Detects a stale disk by checking whether this member's log has ever listed each calling member.
pub struct StaleDisk {
    member_id: u64,
    /// Set before the member takes part in the cluster, if it has data.
    log: OnceLock<LogStore>,
    evidence: watch::Sender<Option<String>>,
    /// The members that have applied an entry which this process wrote as the leader.
    followers: Mutex<BTreeSet<u64>>,
}

impl StaleDisk {
    pub(super) fn new(member_id: u64) -> StaleDisk {
        let evidence = watch::Sender::new(None);
        StaleDisk { member_id, log: OnceLock::new(), evidence, followers: Mutex::default() }
    }

    /// Starts comparing callers with the members in `log`.
    pub fn set_log(&self, log: &LogStore) {
        self.log.get_or_init(|| log.clone());
    }

    /// Refuses a call of `member` if it proves that this disk is old. `is_leader` is set for calls that only a leader
    /// makes.
    pub(super) fn check(&self, member: u64, is_leader: bool) -> Result<(), Status> {
        let is_unknown_caller =
            |log: &&LogStore| log.is_sole_voter(self.member_id) && !log.has_listed(member);
        let Some(log) = self.log.get().filter(|log| is_unknown_caller(log)) else { return Ok(()) };
        let text =
            format!("member {member:x} sent a request, but this member's log has never listed it");
        if log.is_forced_new_cluster() && !is_leader {
            // After `--force-new-cluster`, an unknown caller does not prove that the disk is old. The caller may have
            // been added just before the majority was lost, by an entry that this log lacks. Refuse the call, but do
            // not report the caller as removed, which would make the caller stop. If this disk is old after all, the
            // caller is still a current member and must keep running.
            let text = format!("{text}; the cluster was continued with --force-new-cluster");
            return Err(Status::new(Code::FailedPrecondition, text));
        }
        self.set_evidence(&text);
        Err(Status::new(Code::FailedPrecondition, text))
    }

    /// Records that `member` follows this leader, and has applied the entry of `log` at `index`.
    pub(crate) fn record_applied(&self, log: &LogStore, member: u64, index: u64) {
        let writer = log.id_at(index).map(|entry| entry.leader_id);
        if log.saved_vote().is_some_and(|vote| Some(vote.leader_id) == writer) {
            self.followers.lock().insert(member);
        }
    }

    /// Whether a conflict with `member` would prove that this disk is old.
    pub(crate) fn is_suspect_beside(&self, log: &LogStore, member: u64) -> bool {
        log.is_sole_voter(self.member_id) && !self.followers.lock().contains(&member)
    }

    /// Records that `member` has committed a different entry than this member at the same index. A learner of a sole
    /// voter cannot do that, because it gets all its entries from that voter. So if this log lists `member` as a
    /// learner, `member` has since been promoted, and this disk is old.
    pub(crate) fn report_conflict(&self, member: u64) {
        let is_learner = |log: &LogStore| {
            let membership = log.membership().unwrap_or_default();
            self.is_suspect_beside(log, member)
                && membership.membership().get_node(&member).is_some()
        };
        if self.log.get().is_some_and(is_learner) {
            self.set_evidence(&format!(
                "member {member:x} has committed other entries than this member"
            ));
        }
    }

    fn set_evidence(&self, evidence: &str) {
        self.evidence.send_if_modified(|known| {
            let is_first = known.is_none();
            known.get_or_insert_with(|| format!("{evidence}: {}", remedy(self.member_id)));
            is_first
        });
    }

    /// Completes with the reason once this disk is known to be old.
    pub async fn detected(&self) -> String {
        let mut evidence = self.evidence.subscribe();
        let reason = evidence.wait_for(Option::is_some).await;
        // The sender lives as long as `self`.
        reason.map_or_else(|_| String::new(), |reason| reason.clone().unwrap_or_default())
    }
}
