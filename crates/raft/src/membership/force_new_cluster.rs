//! `--force-new-cluster` and `member continue-alone`: makes this member a cluster of one after the majority was lost.
//!
//! The last entries of the log may have been acknowledged and may exist nowhere else, so they are kept. At the end of
//! the log, the member appends a membership that contains only itself. The other members count as removed: if one of
//! them returns, it is refused and cannot rejoin under its old id.
//!
//! The removed voters may have acknowledged further writes. So the next entry skips their revisions, and raises the
//! feature level to one that can do so. If a crash has kept only the membership, the next start appends that entry.
//!
//! The cluster keeps its incarnation id, because its log continues. With a new id, the other members could not be told
//! that they were removed, and two of them that return would serve as a second cluster.
//!
//! It is easy to leave the flag in a configuration file by mistake. To avoid removing the other members by accident,
//! the member refuses to start in three cases: the cluster works without this member, another member has newer entries,
//! or this member's previous start also used the flag. Without the last check, the first member to start after a power
//! failure would remove all other members.
//!
//! **Invariant:** Raft starts only once an entry of the same term follows the forced membership.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::vote::leader_id_adv::LeaderId;
use openraft::{EntryPayload, RaftLogReader};
use quorate_base::identity::MemberId;
use quorate_base::limits;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, Group, Proposal, RaiseLevel, SkipRevisions};
use quorate_proto::quorate::peer::RejoinRequest;
use quorate_state::level::{Level, V0_9, release_of};
use quorate_state::{State, revision};
use quorate_tasks::clock;

use crate::codec::{self, MembershipConfig};
use crate::log::{LogStore, reaches};
use crate::membership::join::has_leader;
use crate::options::StartError;
use crate::peers::{CONFLICTING_HISTORY, Peers, failure_reason};
use crate::proposal;
use crate::recovery::rejoin::{check_not_forked, newest_membership};
use crate::types::{Entry, LogId, ProposalBytes, StoredMembership, Vote};

/// How many election timeouts to wait for the running members to elect a leader. They may lack a leader only because
/// this member was their leader until it was restarted.
pub(super) const LEADERLESS_ELECTION_TIMEOUTS: u32 = 3;

/// Why a member does not become a cluster of its own.
#[derive(Debug, thiserror::Error)]
pub enum ForceNewClusterError {
    /// The other members would lose writes.
    #[error(
        "--force-new-cluster would remove all other members, and {0}. Start this member without the flag; or, to give \
         up the other members, stop them first"
    )]
    OthersActive(#[from] ActiveMember),
    /// The flag was probably left in the configuration.
    #[error(
        "--force-new-cluster would remove {others} other member(s), and this member's last start used the flag, too: was \
         it left in the configuration? Start it without the flag. If the majority is lost again, do that once, then \
         start it with the flag"
    )]
    Leftover {
        /// The number of other members.
        others: usize,
    },
    /// The log cannot be used.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The data directory cannot be written.
    #[error(transparent)]
    Storage(#[from] quorate_storage::StorageError),
}

/// A member that must not be removed, or must not remove the others.
#[derive(Debug, thiserror::Error)]
#[error("member {id}{address} {what}")]
pub struct ActiveMember {
    id: MemberId,
    /// ` at URLS`; empty if they are unknown.
    address: String,
    what: &'static str,
}

impl ActiveMember {
    fn new(id: u64, members: &StoredMembership, what: &'static str) -> ActiveMember {
        let address = members.get_node(&id).map(|node| format!(" at {}", node.peer_urls.join(",")));
        ActiveMember { id: MemberId(id), address: address.unwrap_or_default(), what }
    }

    pub(super) fn with_leader(id: u64, members: &StoredMembership) -> ActiveMember {
        ActiveMember::new(id, members, "has a leader, so the cluster needs no recovery")
    }
}

/// The status of another member, from the weakest to the strongest reason not to remove it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PeerStatus {
    /// It does not respond. Contains the error.
    Unreachable(String),
    /// It is running, but has no leader.
    Leaderless,
    /// Its log has newer entries, which may have been acknowledged.
    Ahead,
    /// It has forked from this member, so neither log is newer.
    Forked,
    /// It is about to remove the others itself.
    ContinuesAlone,
    /// It belongs to a majority.
    HasLeader,
}

fn failed(error: impl std::fmt::Display) -> StartError {
    StartError(error.to_string())
}

/// Advances `log` to the last entry that `state` has applied. The state is ahead of the log after a restore, and after
/// a crash during the installation of a leader's snapshot. Normally, Raft advances the log itself when it starts.
async fn skip_to_state(log: &LogStore, state: &State) -> Result<(), StartError> {
    let Some(applied) = state.applied().map(codec::log_id_of) else { return Ok(()) };
    if log.last_index().is_some_and(|last| last >= applied.index) {
        return Ok(());
    }
    log.clone().purge(applied).await.map_err(failed)?;
    log.flush().await.map_err(failed)
}

/// Checks that the other members cannot continue without this one.
///
/// # Errors
/// If the other members can continue or have newer entries, or if the flag was left in the configuration.
pub async fn check_others_stopped(
    peers: &Peers,
    log: &LogStore,
    state: &State,
) -> Result<(), ForceNewClusterError> {
    skip_to_state(log, state).await?;
    let members = newest_membership(log, state)?;
    let others = members.nodes().filter(|(id, _)| **id != peers.member_id()).count();
    if log.had_force_flag() && others > 0 {
        return Err(ForceNewClusterError::Leftover { others });
    }
    peers.update(members.nodes().map(|(id, node)| (*id, node.peer_urls.as_slice())));
    ask_others(peers, log, &members).await?;
    Ok(())
}

/// Returns the status of the other `members`, unless one of them may have a better claim to continue.
pub(super) async fn ask_others(
    peers: &Peers,
    log: &LogStore,
    members: &StoredMembership,
) -> Result<Vec<(u64, PeerStatus)>, ActiveMember> {
    let deadline = clock::now() + LEADERLESS_ELECTION_TIMEOUTS * peers.timeouts().election;
    let others = Vec::from_iter(members.nodes().filter(|(id, _)| **id != peers.member_id()));
    loop {
        let requests =
            others.iter().map(|(id, node)| peer_status(peers, log, **id, &node.peer_urls));
        let statuses = join_all(requests).await;
        let statuses = Vec::from_iter(others.iter().map(|(id, _)| **id).zip(statuses));
        match statuses.iter().max_by_key(|(_, status)| status) {
            Some((id, PeerStatus::HasLeader)) => {
                return Err(ActiveMember::with_leader(*id, members));
            }
            Some((id, PeerStatus::Ahead)) => {
                return Err(ActiveMember::new(
                    *id,
                    members,
                    "has newer entries than this one, so continue with that",
                ));
            }
            Some((id, PeerStatus::Forked)) => {
                let what = "has committed other entries than this one. One of them runs on a volume from a copy of the \
                            cluster: stop that one";
                return Err(ActiveMember::new(*id, members, what));
            }
            Some((id, PeerStatus::ContinuesAlone)) => {
                return Err(ActiveMember::new(*id, members, "is about to continue alone itself"));
            }
            // The others may be about to elect a leader.
            Some((_, PeerStatus::Leaderless)) if clock::now() < deadline => {}
            Some((_, PeerStatus::Leaderless | PeerStatus::Unreachable(_))) | None => {
                return Ok(statuses);
            }
        }
        tokio::time::sleep(limits::JOIN_RETRY).await;
    }
}

/// Records whether this start uses the flag.
///
/// # Errors
/// If the log cannot be written.
pub async fn record_force_flag(log: &LogStore, is_set: bool) -> Result<(), StartError> {
    log.record_force_flag(is_set).await.map_err(failed)
}

async fn peer_status(peers: &Peers, log: &LogStore, member: u64, urls: &[String]) -> PeerStatus {
    let asked = urls.iter().map(|url| has_leader(peers.connector(), url, peers.cluster_id()));
    if join_all(asked).await.contains(&true) {
        return PeerStatus::HasLeader;
    }
    let last = log.last_log_id();
    let request = RejoinRequest {
        last: last.as_ref().map(codec::log_id_to_pb),
        committed: log.committed().as_ref().map(codec::log_id_to_pb),
    };
    let is_missing = |entry| !reaches(last, codec::log_id_from_pb(entry));
    match peers.rejoin(member, request, peers.timeouts().join()).await {
        Err(status) if status.metadata().contains_key(CONFLICTING_HISTORY) => PeerStatus::Forked,
        Ok(reply) if reply.is_continuing_alone => PeerStatus::ContinuesAlone,
        Ok(reply) if check_not_forked(peers, log, member, reply.committed).is_err() => {
            PeerStatus::Forked
        }
        Ok(reply) if reply.committed.into_iter().chain(reply.last).any(is_missing) => {
            PeerStatus::Ahead
        }
        Ok(_) => PeerStatus::Leaderless,
        Err(status) => PeerStatus::Unreachable(failure_reason(&status)),
    }
}

/// Makes `member` the only member of its cluster. Must be called before its Raft node starts. The member gets the
/// `peer_urls`, if any, because it may have lost its majority through a change of addresses. `keeps_revision` is for data
/// that was just restored, because the restore has chosen its revision.
///
/// # Errors
/// If the log cannot be written, or does not contain this member.
pub async fn force_new_cluster(
    log: &LogStore,
    state: &State,
    member: u64,
    peer_urls: Option<&[String]>,
    keeps_revision: bool,
) -> Result<(), StartError> {
    let membership = newest_membership(log, state)?;
    // A stale log does not list the voters that were added later.
    let removes_voter = membership.voter_ids().any(|id| id != member) || log.is_stale();
    let continuation = match removes_voter && !keeps_revision {
        true => Continuation::skipping(state),
        false => Continuation { level: state.level(), skip_to: None },
    };
    remove_others(log, &membership, member, peer_urls, continuation).await
}

/// How the cluster of one begins.
pub(super) struct Continuation {
    /// Its feature level.
    level: Level,
    /// Its first revision, unless it keeps the current one.
    skip_to: Option<i64>,
}

impl Continuation {
    /// For a member with `state`, whose cluster may have acknowledged writes that it lacks.
    pub(super) fn skipping(state: &State) -> Continuation {
        Continuation { level: state.level().max(V0_9), skip_to: Some(unused_revision(state)) }
    }
}

/// A revision above all those that the cluster of `state` can have reached.
fn unused_revision(state: &State) -> i64 {
    // After a power failure, the wall clock may be far behind.
    let now_ms = clock::unix_ms().max(state.time_unix_ms());
    revision::unused_after(state.revision().cast_unsigned(), now_ms).cast_signed()
}

/// Appends a membership of `member` alone, and the entry that follows it. Raft must not be running.
pub(super) async fn remove_others(
    log: &LogStore,
    membership: &StoredMembership,
    member: u64,
    peer_urls: Option<&[String]>,
    Continuation { level, skip_to }: Continuation,
) -> Result<(), StartError> {
    let Some(mut node) = membership.get_node(&member).cloned() else {
        return Err(StartError("this member has not joined a cluster yet".to_owned()));
    };
    // A flag that was left in the configuration must not undo a later `member update`.
    match peer_urls.filter(|urls| *urls != node.peer_urls && !log.had_force_flag()) {
        Some(urls) => {
            tracing::warn!(
                old = node.peer_urls.join(","),
                new = urls.join(","),
                "this member takes its peer URLs from --initial-advertise-peer-urls"
            );
            node.peer_urls = urls.to_vec();
        }
        None if membership.nodes().count() == 1 && !log.is_stale() => return Ok(()),
        None => {}
    }
    // The only member has to vote, even if it was a read replica.
    node.is_replica = false;
    let others = membership.nodes().count() - 1;
    let last = log.last_log_id();
    let voted = log.saved_vote().map(|vote| vote.leader_id.term);
    // The new term must also be above the term of the minimum log id (see `recovery/rejoin.rs`). Otherwise this member
    // would never campaign: its log must first reach that id, and no member is left to send it entries.
    let logged = last.max(log.min_log_id()).map(|last| last.leader_id.term);
    let term = voted.max(logged).unwrap_or_default().successor(level);
    let leader_id = LeaderId { term, node_id: member };
    let membership =
        MembershipConfig::new(vec![BTreeSet::from([member])], BTreeMap::from([(member, node)]));
    let membership = membership.map_err(failed)?;
    let log_id = LogId::new(leader_id, last.map_or(0, |last| last.index + 1));
    let entry = Entry { log_id, payload: EntryPayload::Membership(membership) };
    log.set_forced_new_cluster();
    log.clone().save_vote(&Vote { leader_id, committed: false }).await.map_err(failed)?;
    append(log, vec![entry, entry_after(log_id, skip_to)]).await?;
    tracing::warn!(
        others,
        last = last.map(|last| last.index),
        revision = skip_to,
        "this member now forms a cluster of its own, and the other members are removed. If its settings have \
         --force-new-cluster, remove that before you add members, or its next start is refused"
    );
    Ok(())
}

/// Skips revisions if the log ends with a forced membership, because a crash has lost the entry after it. Must be called
/// before the Raft node starts.
///
/// # Errors
/// If the log cannot be read or written.
pub async fn complete_forced_cluster(log: &LogStore, state: &State) -> Result<(), StartError> {
    let applied = state.applied().map(codec::log_id_of);
    let membership = *newest_membership(log, state)?.log_id();
    let is_pending = |id: &LogId| Some(*id) == log.last_log_id() && Some(*id) > applied;
    let Some(last) = membership.filter(|id| log.is_forced_new_cluster() && is_pending(id)) else {
        return Ok(());
    };
    let before = log.clone().try_get_log_entries(last.index.saturating_sub(1)..last.index).await;
    let previous = before.map_err(failed)?.first().map(|entry| entry.log_id).or(applied);
    // An elected leader begins its term with a blank entry, so only a forced membership is the first of its term.
    if previous.is_none_or(|previous| previous.leader_id == last.leader_id) {
        return Ok(());
    }
    append(log, vec![entry_after(last, Some(unused_revision(state)))]).await
}

/// The entry that follows the forced `membership`. It is blank if there is no revision to skip to.
fn entry_after(membership: LogId, skip_to: Option<i64>) -> Entry {
    let log_id = LogId::new(membership.leader_id, membership.index + 1);
    let Some(revision) = skip_to else { return Entry { log_id, payload: EntryPayload::Blank } };
    let raise = RaiseLevel {
        level: V0_9.0,
        release: release_of(V0_9).to_owned(),
        incarnation: fastrand::u64(1..),
        creates_watch_rule: false,
        cancels_hold: true,
    };
    let bodies = [Body::RaiseLevel(raise), Body::SkipRevisions(SkipRevisions { revision })];
    let commands = bodies.map(|body| Command { is_own: true, ..body.into() }).to_vec();
    let group = Group { origin: log_id.leader_id.node_id, commands, ..Group::default() };
    // The cluster's clock does not advance, so no lease expires for the outage.
    let proposal =
        Proposal { time_of_day_ms: clock::unix_ms(), groups: vec![group], ..Proposal::default() };
    Entry {
        log_id,
        payload: EntryPayload::Normal(ProposalBytes(proposal::encode(V0_9, &proposal))),
    }
}

async fn append(log: &LogStore, entries: Vec<Entry>) -> Result<(), StartError> {
    log.clone().append(entries, IOFlushed::noop()).await.map_err(failed)?;
    log.flush().await.map_err(failed)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_state::Position;
    use quorate_storage::memory::Memory;
    use quorate_wal::sim::SimDisk;
    use quorate_wal::{Identity, Options};

    use super::*;
    use crate::types::MemberNode;

    fn empty_state() -> State {
        State::open(Arc::new(Memory::new()), quorate_state::Options { value_cache_bytes: 0 })
            .unwrap()
    }

    /// An entry with the `voters` among the members 1 and 2.
    fn membership(log_id: LogId, voters: &[u64]) -> Entry {
        let nodes = BTreeMap::from([1, 2].map(|id| (id, MemberNode::default())));
        let config = MembershipConfig::new(vec![voters.iter().copied().collect()], nodes).unwrap();
        Entry { log_id, payload: EntryPayload::Membership(config) }
    }

    /// The log of member 1, after it has removed member 2.
    async fn forced_log(voters: &[u64]) -> LogStore {
        let identity = Identity { cluster_id: 1, member_id: 1 };
        let log = LogStore::open(Options::on(Arc::new(SimDisk::new()), identity)).unwrap();
        append(&log, vec![membership(codec::log_id_of(Position::default()), voters)])
            .await
            .unwrap();
        force_new_cluster(&log, &empty_state(), 1, None, false).await.unwrap();
        log
    }

    /// The indexes of the entries that skip revisions, once the member has started.
    async fn skips_at_start(log: &LogStore) -> Vec<u64> {
        complete_forced_cluster(log, &empty_state()).await.unwrap();
        let mut entries = log.clone().try_get_log_entries(..).await.unwrap();
        entries.retain(|entry| matches!(entry.payload, EntryPayload::Normal(_)));
        entries.iter().map(|entry| entry.log_id.index).collect()
    }

    #[tokio::test]
    async fn revisions_are_skipped_only_if_a_voter_is_removed() {
        assert_eq!(skips_at_start(&forced_log(&[1, 2]).await).await, [2]);
        assert!(skips_at_start(&forced_log(&[1]).await).await.is_empty());
    }

    #[tokio::test]
    async fn start_repeats_the_skip_that_a_crash_has_lost() {
        let mut log = forced_log(&[1, 2]).await;
        let forced = *log.membership().unwrap().log_id();
        log.truncate_after(forced).await.unwrap();
        assert_eq!(skips_at_start(&log).await, [2]);
        assert_eq!(skips_at_start(&log).await, [2]);
    }

    #[tokio::test]
    async fn later_change_of_members_skips_nothing() {
        let log = forced_log(&[1]).await;
        let last = log.last_log_id().unwrap();
        append(&log, vec![membership(LogId::new(last.leader_id, last.index + 1), &[1])])
            .await
            .unwrap();
        assert!(skips_at_start(&log).await.is_empty());
    }
}
