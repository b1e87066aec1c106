//! Statistics for operators, and the commands that the leader has to propose.

use super::apply::EPHEMERALS_AT_ONCE;
use super::data::Tree;
use super::link::first_paths;
use super::sessions::{Session, Sessions};
use crate::command::Command;

/// Statistics of the tree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Figures {
    /// Nodes. As in ZooKeeper, the root counts twice.
    pub nodes: u64,
    /// Ephemeral nodes.
    pub ephemerals: u64,
    /// Sessions.
    pub sessions: u64,
    /// The lengths of all paths and data: ZooKeeper's `approximate_data_size`.
    pub data_bytes: u64,
    /// The approximate memory usage of the tree.
    pub memory_bytes: u64,
    /// The size of the nodes, ACLs and sessions, to which [`Rules::bytes_max`](crate::Rules::bytes_max) applies.
    pub size_bytes: u64,
}

/// A session, for tools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionInfo {
    /// The session.
    pub id: i64,
    /// Its timeout in milliseconds.
    pub timeout_ms: u32,
    /// The number of connections that the session has had.
    pub epoch: i32,
    /// When it expires on the cluster's clock, unless it is renewed.
    pub end_ms: u64,
    /// Whether the session has ended but still has ephemeral nodes.
    pub is_closing: bool,
    /// How many ephemeral nodes it has.
    pub ephemerals: usize,
}

impl Tree {
    /// Statistics of the tree, in constant time.
    pub fn figures(&self) -> Figures {
        let data_bytes = self.data_bytes();
        let sessions = self.sessions.len() as u64;
        let nodes = self.nodes.len() as u64;
        Figures {
            nodes: nodes + 1,
            ephemerals: self.ephemerals as u64,
            sessions,
            // Add 1 for the path of the root.
            data_bytes: data_bytes + self.path_bytes.unsigned_abs() + 1,
            memory_bytes: self.memory_bytes(),
            size_bytes: self.size_bytes(),
        }
    }

    /// All sessions in the order of their ids.
    pub fn sessions(&self) -> impl Iterator<Item = SessionInfo> {
        self.sessions.iter().map(|(id, session)| self.session_info(id, session))
    }

    /// A session; `None` if it has ended.
    pub fn session(&self, id: i64) -> Option<SessionInfo> {
        self.sessions.get(id).map(|session| self.session_info(id, session))
    }

    fn session_info(&self, id: i64, session: &Session) -> SessionInfo {
        SessionInfo {
            id,
            timeout_ms: session.timeout_ms,
            epoch: session.epoch,
            end_ms: Sessions::end_ms(session, self.facts.term_ms),
            is_closing: session.is_closing,
            ephemerals: session.ephemerals.len(),
        }
    }

    /// Up to `count_max` sessions for which the leader has to propose [`ExpireSession`](crate::Command::ExpireSession)
    /// at `clock_ms` on the cluster's clock.
    pub fn due_sessions(&self, clock_ms: u64, count_max: usize) -> Vec<i64> {
        self.sessions.due(clock_ms, self.facts.term_ms, count_max)
    }

    /// If `command` ends a session, the number of that session's ephemeral nodes that it deletes; otherwise 0.
    pub fn ended_nodes(&self, command: &Command<'_>) -> usize {
        let (Command::CloseSession { session, .. } | Command::ExpireSession(session)) = command
        else {
            return 0;
        };
        self.sessions.get(*session).map_or(0, |it| it.ephemerals.len().min(EPHEMERALS_AT_ONCE))
    }

    /// The length of the longest ACL. Cost estimates need it, because every access to a node searches the node's ACL.
    pub fn acl_len_max(&self) -> usize {
        self.acls.len_max()
    }

    /// Paths of up to `count_max` container and TTL nodes for which the leader has to propose
    /// [`DeleteIdle`](crate::Command::DeleteIdle) at `clock_ms` on the cluster's clock. Returns fewer paths if they are
    /// very long. ZooKeeper checks for such nodes once a minute.
    pub fn due_nodes(&self, clock_ms: u64, count_max: usize) -> Vec<String> {
        let now_ms = self.unix_ms(clock_ms);
        let due = self.idle.iter().take_while(|(from_ms, _)| *from_ms <= now_ms);
        first_paths(due.take(count_max).map(|(_, index)| self.path_of(*index)))
    }
}
