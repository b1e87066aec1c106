//! Raises the cluster's feature level, and keeps all other entries back until it is [`FLOOR`] or above.
//!
//! | the cluster | the leader raises it |
//! |---|---|
//! | is new, restored or imported | at once, to the level of the majority that forms it |
//! | has data below the floor | to the floor, once a majority supports that. It cancels a downgrade first |
//! | is at the floor or above | once all members have supported the next level for a while, unless a downgrade is enabled |
//!
//! Members report the levels that they support with every call and in the response to each append stream. So the leader
//! decides based on the releases that are running now. A member may still be rolled back to an older release just
//! before the leader writes the entry that raises the level. That member stops when it reaches the entry.
//!
//! **Invariant:** below the floor, a leader writes no commands but those of this file.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use openraft::storage::RaftLogReader;
use quorate_base::limits;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, Group, HoldLevel, Proposal, RaiseLevel};
use quorate_state::level::{self, FLOOR, Level};
use quorate_tasks::clock;

use super::Node;
use crate::proposal;
use crate::types::MemberRole;

/// The interval at which the leader checks whether the feature level can be raised.
const LEVEL_POLL: Duration = Duration::from_millis(250);

/// The polling interval while the cluster cannot serve until its level has risen.
const LEVEL_POLL_URGENT: Duration = Duration::from_millis(5);

/// The index of the first entry that a leader writes after imported data. The data itself counts as entry 1.
const FIRST_INDEX: u64 = 2;

impl Node {
    /// Waits until this member has applied the entry that raises the feature level to [`FLOOR`] or above.
    pub async fn wait_for_floor(&self) {
        // The sender lives as long as the node.
        drop(self.watch_applied().wait_for(|_| self.level() >= FLOOR).await);
    }

    /// Why the feature level stays below [`FLOOR`], and the remedy. `None` if it is not below, or about to rise.
    pub async fn floor_obstacle(&self) -> Option<String> {
        let level = self.level();
        let is_behind = self.applied_index() < self.committed_index();
        if level >= FLOOR || self.is_leader() || is_behind {
            return None;
        }
        let is_held = self.state.read_async().await.downgrade_target().is_some();
        let remedy = if is_held && self.has_leader() {
            "A downgrade holds it there: run `quoratectl downgrade cancel` at another member"
                .to_owned()
        } else if let Some(outdated) = self.peers().outdated_members() {
            format!("Upgrade or remove {outdated}")
        } else if self.has_leader() {
            "Its leader raises the level only when all members respond: start them, or upgrade the leader".to_owned()
        } else {
            return None;
        };
        Some(format!(
            "this member serves at feature level {FLOOR} or above, but its cluster is at level {level}. {remedy}"
        ))
    }

    /// Waits while this member leads, but has to raise the feature level before it proposes. Gives up at `deadline`.
    pub async fn wait_may_propose(&self, deadline: Instant) {
        while !self.may_propose() && self.is_leader() && clock::now() < deadline {
            tokio::time::sleep(LEVEL_POLL_URGENT).await;
        }
    }

    /// Whether the feature level lets this member propose commands as the leader.
    pub(super) fn may_propose(&self) -> bool {
        let level = self.level();
        level >= FLOOR
            && (level == self.peers().version().supported() || self.is_founded.load(Relaxed))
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
        let mut logged = None;
        while self.node.level() < self.supported_level() {
            if !self.node.is_leader() {
                agreed_since = None;
                // The sender lives as long as the node.
                drop(leadership.wait_for(|now| now.is_leader).await);
            }
            // Decide only after the entries of earlier leaders, which may raise or hold the level themselves.
            let deadline = clock::now() + self.node.engine.election_timeout();
            let is_current = self.node.clocks.wait_timestamp_ms(deadline).await.is_some();
            if !is_current || self.raise_before_serving().await {
                tokio::time::sleep(LEVEL_POLL_URGENT).await;
                continue;
            }
            self.node.is_founded.store(true, Relaxed);
            let next = self.level_supported_by_all();
            let now = clock::now();
            agreed_since = agreed_since.filter(|(level, _)| *level == next).or(Some((next, now)));
            let since = agreed_since.map_or(now, |(_, since)| since);
            let is_stable = now.saturating_duration_since(since) >= limits::LEVEL_RAISE_DELAY;
            if is_stable && next > self.node.level() && !self.is_held().await {
                self.raise_to(next).await;
            } else if is_stable && self.node.is_leader() {
                self.log_obstacle(&mut logged);
            }
            tokio::time::sleep(LEVEL_POLL).await;
        }
    }

    /// Takes the next step towards the level at which the cluster begins to serve. Returns false if it is there.
    async fn raise_before_serving(&self) -> bool {
        let is_founded = self.node.is_founded.load(Relaxed);
        let is_new = self.is_new_cluster().await || (!is_founded && self.is_new_import().await);
        if !is_new && self.node.level() >= FLOOR {
            return false;
        }
        let Some(supported) = self.level_of_majority() else { return true };
        let target = if is_new { supported } else { FLOOR };
        if self.node.level() >= target {
            return false;
        }
        if !self.is_held().await {
            self.raise_to(target).await;
        } else if self.node.level() < FLOOR {
            tracing::warn!(
                "canceling the downgrade: this release cannot serve below feature level {FLOOR}"
            );
            self.write(Body::HoldLevel(HoldLevel::default())).await;
        } else {
            return false;
        }
        true
    }

    fn supported_level(&self) -> Level {
        self.node.peers().version().supported()
    }

    async fn is_held(&self) -> bool {
        self.node.state.read_async().await.downgrade_target().is_some()
    }

    /// Whether nothing has been written yet. A new cluster need not allow a rollback to an older release.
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
            .is_some_and(|entry| entry.log_id.leader_id.term.0 == self.node.leadership().term)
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
        let found = self.others().into_iter().find_map(obstacle);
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

    fn others(&self) -> Vec<u64> {
        let ids = self.node.members().into_iter().map(|member| member.id);
        ids.filter(|id| *id != self.node.engine.member_id).collect()
    }

    /// The highest level that all members support. It is 0 if a member is unreachable, because that member may return
    /// with an older release.
    fn level_supported_by_all(&self) -> Level {
        let peers = self.node.peers();
        let supported = |id| peers.version().supported_by(id).filter(|_| !peers.is_unreachable(id));
        let levels = self.others().into_iter().map(|id| supported(id).unwrap_or(Level(0)));
        levels.fold(self.supported_level(), Level::min)
    }

    /// The highest level that all members support which have reported [`FLOOR`] or above; `None` unless they include
    /// a majority of the voters.
    fn level_of_majority(&self) -> Option<Level> {
        let version = self.node.peers().version();
        let me = self.node.engine.member_id;
        let supported =
            |id| if id == me { Some(version.supported()) } else { version.supported_by(id) };
        let level_of = |member: &MemberRole| supported(member.id).filter(|level| *level >= FLOOR);
        let members = self.node.members();
        let voters = || members.iter().filter(|member| member.is_voter);
        let is_majority = 2 * voters().filter_map(level_of).count() > voters().count();
        members.iter().filter_map(level_of).min().filter(|_| is_majority)
    }

    async fn raise_to(&self, level: Level) {
        debug_assert!(level >= FLOOR, "no cluster serves below the floor");
        let release = level::release_of(level).to_owned();
        // The rule is part of this entry, so no failover can lose it, or create it again after root has deleted it.
        let creates_watch_rule =
            self.node.engine.options.creates_watch_rule && self.is_new_cluster().await;
        let incarnation = fastrand::u64(1..);
        let raise = RaiseLevel {
            level: level.0,
            release,
            incarnation,
            creates_watch_rule,
            cancels_hold: false,
        };
        self.write(Body::RaiseLevel(raise)).await;
    }

    /// Writes `body`, and waits at most an election timeout for its effect. The caller checks the state again.
    async fn write(&self, body: Body) {
        let Some(time_unix_ms) = self.node.clocks.timestamp_ms() else { return };
        let Some(leader) = self.node.leader_term() else { return };
        let command = Command { is_own: true, ..body.into() };
        // No caller waits for the result. The default epoch is 0, which no proposer uses.
        let group = Group {
            origin: self.node.engine.member_id,
            commands: vec![command],
            ..Group::default()
        };
        let proposal = Proposal { time_unix_ms, groups: vec![group], ..Proposal::default() };
        let payload = proposal::encode(self.node.level().max(FLOOR), &proposal);
        let written = self.node.write_at_any_level(leader, payload);
        drop(tokio::time::timeout(self.node.engine.election_timeout(), written).await);
    }
}
