//! Maintenance of sessions and nodes. Every member reports which of its sessions are active. The leader expires
//! inactive sessions, and deletes containers and TTL nodes that are no longer used.
//!
//! Requests renew their session through the log, but at most once per sixth of the session's timeout. If a request
//! arrives sooner than that after a renewal, another renewal is proposed once the sixth has passed. So a session never
//! expires before its timeout has passed since the last request. It may expire up to a sixth of the timeout later.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_base::limits;
use quorate_member::Client;
use quorate_tasks::{self as tasks, clock};
use quorate_zookeeper::{Command, Tree};

use super::ZooKeeperService;

/// The maximum number of sessions that are expired, or nodes that are deleted, at a time.
const DUE_MAX: usize = 1000;
/// The limit for the total number of ephemeral nodes in one batch of expired sessions. A single log entry may delete
/// all these nodes, which delays the entries behind it.
const EPHEMERALS_MAX: usize = 10_000;
/// A batch of idle nodes counts as full if its paths total this many bytes, or if it has [`DUE_MAX`] nodes.
const LONG_BATCH_BYTES: usize = 1 << 20;

/// Takes sessions from the front until their ephemeral nodes total [`EPHEMERALS_MAX`]. The remaining sessions are left
/// for the next check.
fn limit_by_ephemerals(tree: &Tree, mut sessions: Vec<i64>) -> Vec<i64> {
    let mut nodes = 0;
    let is_enough = |id: &i64| {
        let is_enough = nodes >= EPHEMERALS_MAX;
        nodes += tree.session(*id).map_or(0, |session| session.ephemerals);
        is_enough
    };
    let count = sessions.iter().position(is_enough).unwrap_or(sessions.len());
    sessions.truncate(count);
    sessions
}

/// Returns the containers and TTL nodes to delete at this check. The search normally runs once per `interval`. If it
/// finds a full batch, it runs again at the next check, so that no backlog builds up. `checks` counts the checks since
/// the last search.
fn idle_nodes(tree: &Tree, clock_ms: u64, checks: &AtomicU32, interval: Duration) -> Vec<String> {
    if limits::TIMEOUT_POLL * (checks.load(Relaxed) + 1) < interval {
        checks.fetch_add(1, Relaxed);
        return Vec::new();
    }
    let nodes = tree.due_nodes(clock_ms, DUE_MAX);
    if nodes.len() < DUE_MAX && nodes.iter().map(String::len).sum::<usize>() < LONG_BATCH_BYTES {
        checks.store(0, Relaxed);
    }
    nodes
}

impl ZooKeeperService {
    /// Renews a ZooKeeper session at `due` or shortly after.
    pub fn renew_session(&self, session: i64, due: Instant) {
        self.local.renewals.lock().insert((due, session));
    }

    /// Renews and expires sessions, deletes idle nodes, and disconnects clients while this member is not serving.
    /// Called several times per second.
    pub(crate) fn maintain(self: &Arc<Self>, client: &Client) {
        self.maintain_config(client);
        let now = clock::now();
        let local = &self.local;
        let health = &self.node.health;
        let silence = local.silence(health.is_serving(), now).max(health.out_of_touch_for());
        if !silence.is_zero() {
            self.local.workers.iter().for_each(|it| it.close_after(silence));
        }
        let active = local.take_renewals(now);
        if !active.is_empty() {
            let service = Arc::clone(self);
            let client = client.clone();
            tasks::spawn("zookeeper-renewal", async move {
                let command = Command::RenewSessions(active);
                if service.write(&client, &command).await.is_err()
                    && let Command::RenewSessions(active) = command
                {
                    let now = clock::now();
                    active.iter().for_each(|it| service.renew_session(*it, now));
                }
            });
        }
        match (self.node.is_leader(), self.node.has_leader()) {
            (true, true) => self.expire_due(client),
            (true, false) => self.local.term.majority_lost(),
            (false, _) => {}
        }
    }

    fn expire_due(self: &Arc<Self>, client: &Client) {
        let local = &self.local;
        if local.is_ending.load(Relaxed) {
            return;
        }
        let Some(state) = self.node.state.try_read() else { return };
        let tree = state.zookeeper();
        let clock_ms = self.node.clocks.now_ms();
        let sessions = limit_by_ephemerals(tree, tree.due_sessions(clock_ms, DUE_MAX));
        let nodes =
            idle_nodes(tree, clock_ms, &local.checks, self.local.options.node_check_interval);
        drop(state);
        if sessions.is_empty() && nodes.is_empty() {
            return;
        }
        if !self.node.has_recent_majority() {
            // Expire nothing: without a majority, clients may be unable to renew their sessions.
            return self.local.term.majority_lost();
        }
        local.is_ending.store(true, Relaxed);
        let service = Arc::clone(self);
        let client = client.clone();
        tasks::spawn("zookeeper-ends", async move {
            join_all(sessions.iter().map(|id| service.end_session(&client, *id))).await;
            let delete = |path| service.write(&client, &Command::DeleteIdle { path });
            // Ignore errors: a node that could not be deleted is still due, so a later check retries it.
            drop(join_all(nodes.iter().map(|path| delete(path))).await);
            service.local.is_ending.store(false, Relaxed);
        });
    }

    /// Ends a session with all its ephemeral nodes, which may take several commands.
    async fn end_session(&self, client: &Client, id: i64) {
        loop {
            let ended = self.write(client, &Command::ExpireSession(id)).await;
            let state = self.node.state.read_async().await;
            match state.zookeeper().session(id) {
                Some(session) if session.is_closing && ended.is_ok() => {}
                // The session continues: the first command of a new leader's term has restarted its timeout.
                Some(_) => return,
                None => return tracing::info!("ZooKeeper session 0x{id:x} has ended"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_zookeeper::{Caller, Create, Rules, Write, anyone, flag, op, permission};

    use super::*;

    /// Regression: at most one batch of idle nodes was deleted per interval.
    #[test]
    fn full_batch_of_idle_nodes_is_followed_by_the_next_at_once() {
        let mut tree = Tree::default();
        let acl = anyone(permission::ALL).to_vec();
        let create = Create {
            op: op::CREATE_TTL,
            path: "/",
            data: None,
            acl,
            flags: flag::TTL_SEQUENTIAL,
            ttl_ms: 1,
        };
        let caller =
            Caller { rules: Rules { allows_ttl: true, ..Rules::default() }, ..Caller::default() };
        tree.apply(&Command::Write { caller, writes: vec![Write::Create(create); 2500] });
        let checks = AtomicU32::new(0);
        let mut batches = Vec::new();
        for _ in 0..8 {
            let nodes = idle_nodes(&tree, 10, &checks, 3 * limits::TIMEOUT_POLL);
            let writes = nodes.iter().map(|path| Write::Delete { path, version: -1 }).collect();
            tree.apply(&Command::Write { caller: Caller::default(), writes });
            batches.push(nodes.len());
        }
        assert_eq!(batches, [0, 0, 1000, 1000, 500, 0, 0, 0]);
        assert_eq!(checks.load(Relaxed), 0, "the next interval has ended");
    }
}
