//! Raises the cluster's feature level once every member supports the next level; see [`quorate_state::level`].
//!
//! Members report the levels that they support with every call and in the response to each append stream. So the leader
//! decides based on the releases that are running now. A member may still be rolled back to an older release just
//! before the leader writes the entry that raises the level. That member stops when it reaches the entry.

use std::sync::Arc;
use std::time::Duration;

use openraft::storage::RaftLogReader;
use quorate_base::limits;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, Group, Proposal, RaiseLevel};
use quorate_state::level::{self, Level};
use quorate_tasks::clock;

use super::Node;
use crate::proposal;

/// The interval at which the leader checks whether the feature level can be raised.
const LEVEL_POLL: Duration = Duration::from_millis(250);

/// The polling interval in a new cluster, where the level is raised immediately.
const LEVEL_POLL_NEW: Duration = Duration::from_millis(5);

/// The index of the first entry that a leader writes after imported data. The data itself counts as entry 1.
const FIRST_INDEX: u64 = 2;

/// Waits until a new cluster has left level 0, at which it would refuse most commands of its first clients. Gives
/// up after two election timeouts, because a member of release 0.1.0 can hold the level back.
pub async fn wait_first_level(node: &Node) {
    let is_empty = node.state.read_async().await.revision() == 1;
    let deadline = clock::now() + node.engine.election_timeout() * 2;
    while is_empty && node.level() == Level(0) && clock::now() < deadline {
        tokio::time::sleep(LEVEL_POLL_NEW).await;
    }
}

/// The task that raises the feature level.
pub(super) struct LevelRaiser {
    pub(super) node: Arc<Node>,
}

impl LevelRaiser {
    /// While this member leads, raises the feature level as far as possible. Returns once the cluster has reached the
    /// highest level that this release supports.
    pub(super) async fn run(self) {
        let mut leadership = self.node.watch_leadership();
        let mut agreed_since = None;
        let mut is_founded = false;
        let mut logged = None;
        while self.node.level() < self.supported_level() {
            if !self.node.is_leader() {
                agreed_since = None;
                // The sender lives as long as the node.
                drop(leadership.wait_for(|now| now.is_leader).await);
            }
            let is_new = self.is_new_cluster().await || (!is_founded && self.is_new_import().await);
            let next = self.level_supported_by_all(is_new);
            is_founded |= next > Level(0) && next <= self.node.level();
            let now = clock::now();
            agreed_since = agreed_since.filter(|(level, _)| *level == next).or(Some((next, now)));
            let since = agreed_since.map_or(now, |(_, since)| since);
            let is_stable = now.saturating_duration_since(since) >= limits::LEVEL_RAISE_DELAY;
            if next > self.node.level() && (is_new || is_stable) && !self.is_held().await {
                self.raise_to(next).await;
            } else if is_stable && self.node.is_leader() {
                self.log_obstacle(&mut logged);
            }
            let pause = if is_new { LEVEL_POLL_NEW } else { LEVEL_POLL };
            tokio::time::sleep(pause).await;
        }
    }

    fn supported_level(&self) -> Level {
        self.node.peers().version().supported()
    }

    async fn is_held(&self) -> bool {
        self.node.state.read_async().await.downgrade_target().is_some()
    }

    /// Whether nothing has been written yet. A cluster of release 0.1.0 that never had a key also counts as new. A new
    /// cluster need not allow a rollback to an older release.
    async fn is_new_cluster(&self) -> bool {
        let state = self.node.state.read_async().await;
        state.cluster_version().level == Level(0) && state.revision() == 1 && !state.is_imported()
    }

    /// Whether this member is the first leader of a cluster that began with a backup or with data from etcd. No earlier
    /// release has run such a cluster, so it counts as new even though it has data.
    async fn is_new_import(&self) -> bool {
        let is_imported = self.node.state.read_async().await.is_imported();
        let mut log = self.node.engine.replica.log.clone();
        let retained = log.first_index().zip(log.last_index());
        if !is_imported
            || retained.is_none_or(|(first, last)| !(first..=last).contains(&FIRST_INDEX))
        {
            return false;
        }
        let first = log.try_get_log_entries(FIRST_INDEX..=FIRST_INDEX).await.unwrap_or_default();
        first
            .first()
            .is_some_and(|entry| entry.log_id.leader_id.term == self.node.leadership().term)
    }

    /// Logs which member holds back the feature level. `logged` remembers the last message, so that it is not repeated.
    fn log_obstacle(&self, logged: &mut Option<(u64, String)>) {
        let peers = self.node.peers();
        let level = self.node.level();
        let obstacle = |id: u64| match peers.version().supported_by(id) {
            Some(supported) if supported <= level => {
                Some((id, format!("it runs release {}", level::release_of(supported))))
            }
            Some(_) if !peers.is_unreachable(id) => None,
            _ => Some((id, "it is unreachable, so its release is unknown".to_owned())),
        };
        let members = self.node.members();
        let mut others =
            members.iter().map(|member| member.id).filter(|id| *id != self.node.engine.member_id);
        let found = others.find_map(obstacle);
        if let Some((id, reason)) = found.as_ref().filter(|_| found != *logged) {
            tracing::warn!(
                member = format!("{id:x}"),
                feature_level = level.0,
                "a member holds back the feature level: {reason}. The features of later releases are unavailable \
                 until it runs release {} or is removed",
                level::release_of(self.supported_level())
            );
        }
        *logged = found;
    }

    /// The highest level that all members support. It is 0 if a member is unreachable, because that member may return
    /// with an older release.
    ///
    /// A new cluster is an exception, because it needs an incarnation id before it stores data, and it gets that id
    /// when the level is raised. So in a new cluster, an unreachable member counts with the last level that it
    /// reported. Members that have never reported a level are ignored as long as they are a minority.
    fn level_supported_by_all(&self, is_new: bool) -> Level {
        let peers = self.node.peers();
        let version = peers.version();
        let members = self.node.members();
        let others =
            members.iter().map(|member| member.id).filter(|id| *id != self.node.engine.member_id);
        let mut lowest = version.supported();
        let mut silent = 0;
        for id in others {
            match version.supported_by(id) {
                Some(level) if is_new || !peers.is_unreachable(id) => lowest = lowest.min(level),
                None if is_new => silent += 1,
                _ => return Level(0),
            }
        }
        if silent * 2 < members.len() { lowest } else { Level(0) }
    }

    async fn raise_to(&self, level: Level) {
        let deadline = clock::now() + self.node.engine.election_timeout();
        let Some(time_unix_ms) = self.node.clocks.wait_timestamp_ms(deadline).await else { return };
        let release = level::release_of(level).to_owned();
        // The rule is part of this entry, so no failover can lose it, or create it again after root has deleted it.
        let creates_watch_rule = self.node.engine.options.creates_watch_rule
            && level >= level::V0_8
            && self.is_new_cluster().await;
        let incarnation = fastrand::u64(1..);
        let raise = RaiseLevel { level: level.0, release, incarnation, creates_watch_rule };
        let command = Command::from(Body::RaiseLevel(raise));
        // No caller waits for the result. The default epoch is 0, which no proposer uses.
        let group = Group {
            origin: self.node.engine.member_id,
            commands: vec![command],
            ..Group::default()
        };
        let proposal = Proposal { time_unix_ms, groups: vec![group], ..Proposal::default() };
        // Encode for at least level 1, so that a member that still runs release 0.1.0 fails to decode the entry and
        // stops.
        let needed = self.node.level().max(level::V0_2);
        let Some(leader) = self.node.leader_term() else { return };
        let written = self.node.write(leader, proposal::encode(needed, &proposal));
        // On a timeout, the loop checks the level again.
        drop(tokio::time::timeout(self.node.engine.election_timeout(), written).await);
    }
}
