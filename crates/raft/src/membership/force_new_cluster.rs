//! `--force-new-cluster`: turns this member into a cluster of its own after the majority was lost.
//!
//! The last entries of the log may have been acknowledged and may exist nowhere else, so they are kept. At the end of
//! the log, the member appends a membership that contains only itself. The other members count as removed: if one of
//! them returns, it is refused and cannot rejoin under its old id.
//!
//! The cluster keeps its incarnation id, because its log continues. With a new id, the other members could not be told
//! that they were removed, and two of them that return would serve as a second cluster.
//!
//! It is easy to leave the flag in a configuration file by mistake. To avoid removing the other members by accident,
//! the member refuses to start in three cases: the cluster works without this member, another member has newer entries,
//! or this member's previous start also used the flag. Without the last check, the first member to start after a power
//! failure would remove all other members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::vote::leader_id_adv::LeaderId;
use quorate_base::identity::MemberId;
use quorate_base::limits;
use quorate_proto::quorate::peer::RejoinRequest;
use quorate_state::State;
use quorate_tasks::clock;

use crate::codec::{self, MembershipConfig};
use crate::log::{LogStore, reaches};
use crate::membership::join::has_leader;
use crate::options::StartError;
use crate::peers::{Connector, Peers};
use crate::recovery::rejoin::newest_membership;
use crate::types::{Entry, LogId, Vote};

/// How many election timeouts to wait for the running members to elect a leader. They may lack a leader only because
/// this member was their leader until it was restarted.
const LEADERLESS_ELECTION_TIMEOUTS: u32 = 3;

/// Why a member does not become a cluster of its own.
#[derive(Debug, thiserror::Error)]
pub enum ForceNewClusterError {
    /// The other members would lose writes.
    #[error(
        "--force-new-cluster would remove all other members, and member {member} {what}. Start this member without \
         the flag; or, to give up the other members, stop them first"
    )]
    OthersActive {
        /// The other member.
        member: MemberId,
        /// The reason.
        what: &'static str,
    },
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

/// The status of another member, from the weakest to the strongest reason not to remove it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PeerStatus {
    /// It does not respond.
    Unreachable,
    /// It is running, but has no leader.
    Leaderless,
    /// It has committed entries that this member lacks.
    Ahead,
    /// It belongs to a majority.
    HasLeader,
}

/// Advances `log` to the last entry that `state` has applied. The state is ahead of the log after a restore, and after
/// a crash during the installation of a leader's snapshot. Normally, Raft advances the log itself when it starts.
async fn skip_to_state(log: &LogStore, state: &State) -> Result<(), StartError> {
    let Some(applied) = state.applied().map(codec::log_id_of) else { return Ok(()) };
    if log.last_index().is_some_and(|last| last >= applied.index) {
        return Ok(());
    }
    let purged = log.clone().purge(applied).await;
    purged.map_err(|error| StartError(error.to_string()))?;
    log.flush().await.map_err(|error| StartError(error.to_string()))
}

/// Checks that the other members cannot continue without this one.
///
/// # Errors
/// If the other members can continue or have newer entries, or if the flag was left in the configuration.
pub async fn check_others_stopped(
    peers: &Peers,
    connector: &dyn Connector,
    log: &LogStore,
    state: &State,
    election_timeout: Duration,
) -> Result<(), ForceNewClusterError> {
    skip_to_state(log, state).await?;
    let members = newest_membership(log, state)?;
    let others: Vec<(u64, &[String])> = members
        .nodes()
        .filter(|(id, _)| **id != peers.member_id())
        .map(|(id, node)| (*id, node.peer_urls.as_slice()))
        .collect();
    if log.had_force_flag() && !others.is_empty() {
        return Err(ForceNewClusterError::Leftover { others: others.len() });
    }
    peers.update(others.iter().copied());
    let deadline = clock::now() + LEADERLESS_ELECTION_TIMEOUTS * election_timeout;
    loop {
        let last = log.last_log_id();
        let requests =
            others.iter().map(|(id, urls)| peer_status(peers, connector, last, *id, urls));
        let statuses = join_all(requests).await;
        let most_active = statuses.into_iter().zip(&others).max_by_key(|(status, _)| *status);
        let Some((status, (member, _))) = most_active else { return Ok(()) };
        let what = match status {
            PeerStatus::HasLeader => "has a leader",
            PeerStatus::Ahead => "has committed entries that this one lacks",
            // The others may be about to elect a leader.
            PeerStatus::Leaderless if clock::now() < deadline => {
                tokio::time::sleep(limits::JOIN_RETRY).await;
                continue;
            }
            PeerStatus::Leaderless | PeerStatus::Unreachable => return Ok(()),
        };
        return Err(ForceNewClusterError::OthersActive { member: MemberId(*member), what });
    }
}

/// Records whether this start uses the flag.
///
/// # Errors
/// If the log cannot be written.
pub async fn record_force_flag(log: &LogStore, is_set: bool) -> Result<(), StartError> {
    log.record_force_flag(is_set).await.map_err(|error| StartError(error.to_string()))
}

async fn peer_status(
    peers: &Peers,
    connector: &dyn Connector,
    last: Option<LogId>,
    member: u64,
    urls: &[String],
) -> PeerStatus {
    let have_leader =
        join_all(urls.iter().map(|url| has_leader(connector, url, peers.cluster_id()))).await;
    if have_leader.contains(&true) {
        return PeerStatus::HasLeader;
    }
    let request = RejoinRequest { last: last.as_ref().map(codec::log_id_to_pb), committed: None };
    let is_missing = |entry| !reaches(last, codec::log_id_from_pb(entry));
    match peers.rejoin(member, request, peers.timeouts().join()).await {
        Ok(reply) if reply.committed.is_some_and(is_missing) => PeerStatus::Ahead,
        Ok(_) => PeerStatus::Leaderless,
        Err(_) => PeerStatus::Unreachable,
    }
}

/// Makes `member` the only member of its cluster. Must be called before its Raft node starts. The member gets the
/// `peer_urls`, if any, because it may have lost its majority through a change of addresses.
///
/// # Errors
/// If the log cannot be written, or does not contain this member.
pub async fn force_new_cluster(
    log: &LogStore,
    state: &State,
    member: u64,
    peer_urls: Option<&[String]>,
) -> Result<(), StartError> {
    let failed = |error: &dyn std::error::Error| StartError(error.to_string());
    let membership = newest_membership(log, state)?;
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
    let term = voted.max(logged).unwrap_or_default().successor(state.level());
    let leader_id = LeaderId { term, node_id: member };
    let membership =
        MembershipConfig::new(vec![BTreeSet::from([member])], BTreeMap::from([(member, node)]));
    let membership = membership.map_err(|error| failed(&error))?;
    let log_id = LogId::new(leader_id, last.map_or(0, |last| last.index + 1));
    let entry = Entry { log_id, payload: EntryPayload::Membership(membership) };
    let mut log = log.clone();
    log.set_forced_new_cluster();
    log.save_vote(&Vote { leader_id, committed: false }).await.map_err(|error| failed(&error))?;
    log.append([entry], IOFlushed::noop()).await.map_err(|error| failed(&error))?;
    log.flush().await.map_err(|error| failed(&error))?;
    tracing::warn!(
        others,
        last = last.map(|last| last.index),
        "this member now forms a cluster of its own, and the other members are removed. If its settings have \
         --force-new-cluster, remove that before you add members, or its next start is refused"
    );
    Ok(())
}
