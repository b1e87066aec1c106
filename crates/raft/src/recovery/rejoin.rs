//! The rejoin check: a restarted member finds out from the others which entries it may have lost.
//!
//! If a disk was restored from an older copy or lost the end of its log, the member has forgotten votes and entries
//! that it acknowledged. It could then help to elect a leader that lacks acknowledged writes. So before the member
//! takes part in the cluster, it asks every other member for that member's saved vote and last committed entry. The
//! leader also reports the last entry that the restarted member had acknowledged. The highest log id among all reported
//! entries becomes the restarted member's *minimum log id*. The member votes only for candidates whose log reaches this
//! id. Every restarted member runs the check, so there is no need to know which disks were restored.
//!
//! Replies of members that have forked from this one do not count; see `replica/forks.rs`.
//!
//! **Invariant:** a member votes only for candidates whose log reaches its minimum log id, and campaigns only once its
//! own log reaches that id. The minimum log id is stored with the vote, so it survives restarts.
//! `election/votes.rs` enforces the rule.
//!
//! **Invariant:** a reported entry is on a majority of disks, or was on the restarted member's own. So a majority whose
//! disks are intact can always elect a leader. For that reason, the leader does not report what it has only announced
//! (`replication/early_commit.rs`): it may be the only member that has such an entry.
//!
//! **Limit:** the member waits at most an election timeout for responses. It does not notice that its disk is old if
//! the leader does not respond in that time, or has not received the acknowledgement of the lost entries.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use openraft::storage::RaftLogStorage;
use openraft::vote::leader_id_adv::LeaderId;
use prost::Message;
use quorate_proto::quorate::command::Proposal;
use quorate_proto::quorate::peer::{self as pb, RejoinReply, RejoinRequest};
use quorate_state::State;
use quorate_state::level::{FLOOR, Level};
use quorate_tasks::clock;
use tonic::{Code, Status};

use super::Recovery;
use crate::log::{Claim, Lineage, LogStore, reaches};
use crate::options::StartError;
use crate::peers::{Peers, conflicting_history, remedy};
use crate::types::{LogId, ProposalBytes, StoredMembership, Term, Vote};
use crate::{codec, proposal};

/// The delay before a restarting member retries unanswered requests.
const REJOIN_RETRY: Duration = Duration::from_millis(20);

/// The maximum number of terms that [`skip_terms`] skips. The actual number is random. The range is large enough that
/// two starts from the same copy of a disk hardly ever skip the same number of terms.
const TERMS_SKIPPED_MAX: u64 = 1 << 16;

/// Runs the rejoin check with the other members that the newest membership in `log` or `state` lists. Waits at most
/// `timeout`, and saves the result in `log`.
///
/// # Errors
/// If the disk is known to be stale, the log cannot be written, or the state's membership cannot be decoded.
pub async fn rejoin_check(
    peers: &Peers,
    log: &LogStore,
    state: &State,
    timeout: Duration,
) -> Result<(), StartError> {
    let failed = |error: &dyn std::error::Error| StartError(error.to_string());
    let me = peers.member_id();
    let members = newest_membership(log, state)?;
    if log.is_stale() {
        return Err(StartError(remedy(me)));
    }
    if log.was_removed() {
        peers.removed_members().set_removed();
        return Ok(());
    }
    peers.update(members.nodes().map(|(id, node)| (*id, node.peer_urls.as_slice())));
    // A sole voter with learners elects itself, so no other member keeps it from reusing a term.
    if log.is_sole_voter(me) && members.nodes().count() > 1 {
        skip_terms(log, me, state.level()).await.map_err(|error| failed(&error))?;
    }
    let others = members.nodes().map(|(id, _)| *id).filter(|id| *id != me);
    let deadline = clock::now() + timeout;
    let ask = async |other| {
        let reply = request_reply(peers, log, other, deadline).await?;
        check_not_forked(peers, log, other, reply.committed).is_ok().then_some(reply)
    };
    let replies: Vec<_> = join_all(others.map(ask)).await.into_iter().flatten().collect();
    save_replies(log, &replies).await.map_err(|error| failed(&error))
}

/// Returns the newest membership in `log` or `state`. Also passes the state's membership and lineage to `log`, which has
/// no entries for what arrived in a snapshot.
///
/// # Errors
/// If the state's membership cannot be decoded.
pub fn newest_membership(log: &LogStore, state: &State) -> Result<StoredMembership, StartError> {
    let applied = codec::decode_stored_membership(state.membership());
    let applied = applied.map_err(|error| StartError(error.to_string()))?;
    log.adopt_state(&applied, Lineage::of_state(state));
    Ok(log.membership().unwrap_or(applied))
}

/// Skips a random number of terms, so that a sole voter does not lead twice in the same term, even if its disk is an
/// old copy. If the voter reused a term, its learners would mistake new entries for entries that they already have.
async fn skip_terms(log: &LogStore, me: u64, level: Level) -> io::Result<()> {
    let voted = log.saved_vote().map(|vote| vote.leader_id.term).unwrap_or_default();
    // A drawn term is unique by itself.
    if voted.has_drawn_successor(level) {
        return Ok(());
    }
    let term = Term(voted.0 + fastrand::u64(1..=TERMS_SKIPPED_MAX));
    log.clone()
        .save_vote(&Vote { leader_id: LeaderId { term, node_id: me }, committed: false })
        .await
}

/// Repeats the request to the member `other` until it has responded or `deadline` has passed.
async fn request_reply(
    peers: &Peers,
    log: &LogStore,
    other: u64,
    deadline: Instant,
) -> Option<RejoinReply> {
    let request = RejoinRequest {
        last: log.last_log_id().as_ref().map(codec::log_id_to_pb),
        committed: log.committed().as_ref().map(codec::log_id_to_pb),
    };
    let mut preliminary = None;
    let mut first_failure = None;
    loop {
        let left = deadline.saturating_duration_since(clock::now());
        match peers.rejoin(other, request, left).await {
            Ok(reply) => return Some(reply),
            Err(status) if status.code() == Code::FailedPrecondition => {
                tracing::debug!(member = format!("{other:x}"), %status, "rejoin check refused");
                return None;
            }
            Err(status) => {
                preliminary = preliminary_reply(&status).or(preliminary);
                // The last request has hardly any time, so its error would hide the cause.
                let failure = first_failure.get_or_insert(status);
                if clock::now() >= deadline {
                    if preliminary.is_none() {
                        // Otherwise the first write would wait for this member again, to compare clocks.
                        peers.mark_unreachable(other, failure);
                    }
                    return preliminary;
                }
            }
        }
        tokio::time::sleep(REJOIN_RETRY).await;
    }
}

/// Checks that `log` has not committed another entry in place of the one that `member` has `committed`. Both sides of a
/// rejoin check do so, because only the one that is ahead can tell.
///
/// # Errors
/// If the two have forked.
pub(crate) fn check_not_forked(
    peers: &Peers,
    log: &LogStore,
    member: u64,
    committed: Option<pb::LogId>,
) -> Result<(), Status> {
    let claim = Claim { committed: committed.map(codec::log_id_from_pb), ..Claim::default() };
    match log.contradiction(&claim, [].into_iter()) {
        Some(fork) => Err(conflicting_history(peers.report_fork(member, fork.index))),
        None => Ok(()),
    }
}

/// Extracts the preliminary reply of a new leader from `status`. A final reply may never come: the leader must first
/// commit an entry of its own term, and may have no majority for that without the restarting member.
fn preliminary_reply(status: &Status) -> Option<RejoinReply> {
    let details = Some(status.details()).filter(|details| !details.is_empty());
    RejoinReply::decode(details?).ok()
}

/// Saves the newest leader's vote and the minimum log id.
async fn save_replies(log: &LogStore, replies: &[RejoinReply]) -> io::Result<()> {
    let last = log.last_log_id();
    let entry = |message: Option<_>| message.map(codec::log_id_from_pb);
    let acknowledged = replies.iter().filter_map(|reply| entry(reply.acknowledged)).max();
    let committed = replies.iter().filter_map(|reply| entry(reply.committed)).max();
    if let Some(acknowledged) = acknowledged.filter(|acknowledged| !reaches(last, *acknowledged)) {
        tracing::warn!(
            acknowledged = acknowledged.index,
            last = last.map(|last| last.index),
            "the log of this member ends before an entry that it had acknowledged: was its disk restored \
             from an older copy? It does not vote until it has caught up"
        );
    }
    // The minimum is the highest reported entry. There is no need to save it if the log reaches it already.
    let highest = acknowledged.into_iter().chain(committed).max();
    if let Some(min_log_id) = highest
        && !reaches(last, min_log_id)
    {
        log.raise_min_log_id(min_log_id).await?;
    }
    debug_assert!(
        highest.is_none_or(|entry| reaches(last, entry) || reaches(log.min_log_id(), entry)),
        "the log or its minimum log id reaches every reported entry"
    );
    // Adopt the newest leader's vote, which this member may have granted and forgotten.
    let votes = replies.iter().filter_map(|reply| reply.vote.map(codec::vote_from_pb));
    let newest = votes.filter(|vote| vote.committed).max_by_key(|vote| vote.leader_id);
    let own = log.saved_vote().map(|vote| vote.leader_id);
    if let Some(mut vote) = newest.filter(|vote| own.is_none_or(|own| vote.leader_id > own)) {
        // Save the vote as uncommitted. The leader confirms its election with the next append.
        vote.committed = false;
        log.clone().save_vote(&vote).await?;
    }
    Ok(())
}

impl Recovery {
    /// Tries to commit an empty entry if this member leads, and a restarting member's log ends with `last` of a later leader.
    ///
    /// Either this leader was deposed, and the entry has no effect. Or that member's volume is from a copy of this
    /// cluster. If the cluster has been idle since, the copy would be mistaken for its future, but the entry forks them.
    pub(crate) async fn prove_leadership(&self, last: Option<LogId>) {
        let vote = self.engine.replica.log.saved_vote();
        let is_challenged = last.map(|last| last.leader_id) > vote.map(|vote| vote.leader_id);
        let level = self.engine.peers.level();
        if is_challenged && level >= FLOOR && self.view.is_leader() && self.view.has_leader() {
            let empty = ProposalBytes(proposal::encode(level, &Proposal::default()));
            let written = self.engine.raft.client_write(empty);
            drop(tokio::time::timeout(self.engine.election_timeout() / 2, written).await);
        }
    }

    /// What this member knows about the restarting member `from`, whose log ends with `last`.
    ///
    /// # Errors
    /// If this member is a new leader. A new leader knows which entries are committed only after it has committed an
    /// entry of its own term. The details of the error contain a preliminary reply with what it knows so far.
    pub(crate) async fn rejoin_reply_for(
        &self,
        from: u64,
        last: Option<LogId>,
    ) -> Result<RejoinReply, Status> {
        let log = &self.engine.replica.log;
        let mut reply = rejoin_reply(log, self.engine.member_id);
        // A leader knows which entries are committed only once one of its own is.
        let lacks_own_commit = |vote: Vote| {
            log.committed().is_none_or(|committed| committed.leader_id < vote.leader_id)
        };
        let vote = log.saved_vote();
        if self.view.is_leader() && vote.is_some_and(lacks_own_commit) {
            let text = "this member has just become the leader";
            let known = reply.encode_to_vec();
            return Err(Status::with_details(Code::Unavailable, text, known.into()));
        }
        let acknowledged = self.engine.acknowledged_by(from);
        if acknowledged.is_some_and(|acknowledged| !reaches(last, acknowledged)) {
            // `allow_shorter_log` applies only once: to the next conflict, that is, the next append that does not match
            // the follower's log. That is enough. The restarting member accepts no appends yet, so the first conflict
            // will be caused by its lost entries.
            self.allow_shorter_log(from).await;
        }
        // An empty reply must stay empty; see `rejoin_reply`.
        if reply != RejoinReply::default() {
            reply.acknowledged = acknowledged.as_ref().map(codec::log_id_to_pb);
        }
        Ok(reply)
    }

    /// Records in the log that this member was removed, once it learns so.
    pub(crate) async fn record_removal(self: Arc<Self>) {
        self.engine.peers.removed_members().wait_removed().await;
        self.engine.replica.log.set_removed(true).await;
    }

    /// Exits the process once another member has proved that this disk is older than the cluster.
    pub(crate) async fn stop_on_stale_disk(self: Arc<Self>) {
        let reason = self.engine.peers.stale_disk().detected().await;
        self.mark_log_stale().await;
        self.engine.replica.observer.fatal(&reason);
    }

    /// Marks the log as older than the cluster, so that the member refuses to start with it again.
    pub async fn mark_log_stale(&self) {
        if let Err(error) = self.engine.replica.log.mark_stale().await {
            tracing::warn!(%error, "cannot mark the log as stale");
        }
    }
}

/// Builds the rejoin reply of the member `me` from its `log` alone.
///
/// If the log lists `me` as the sole voter, the reply is empty. If that log is current, the other members are learners,
/// which need no report because they do not vote before they have caught up. If the other members are in fact voters,
/// the disk of `me` is an old copy, and `me` may have committed entries on its own since the restore. If `me` reported
/// those entries, the other members would wait to receive them, and could never vote again.
pub(crate) fn rejoin_reply(log: &LogStore, me: u64) -> RejoinReply {
    if log.is_stale() || log.is_sole_voter(me) {
        return RejoinReply::default();
    }
    RejoinReply {
        vote: log.saved_vote().as_ref().map(codec::vote_to_pb),
        committed: log.committed().as_ref().map(codec::log_id_to_pb),
        acknowledged: None,
        is_continuing_alone: false,
        last: log.last_log_id().as_ref().map(codec::log_id_to_pb),
    }
}
