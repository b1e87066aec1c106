//! The ZooKeeper state that is local to this member, as opposed to the replicated tree.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::admission::Admissions;
use super::connections::Connections;
use super::metrics::ZooKeeperClients;
use super::options::ZooKeeperOptions;
use super::term::ZooKeeperTerm;

/// The maximum number of sessions that one command renews.
const RENEWALS_MAX: usize = 10_000;

/// The ZooKeeper state that is local to this member. Unlike the tree, it is not replicated.
#[derive(Default)]
pub struct LocalZooKeeperState {
    pub(super) counts: Arc<ZooKeeperClients>,
    pub(super) options: ZooKeeperOptions,
    /// The connections, indexed by worker thread.
    pub(super) workers: Vec<Connections>,
    pub(super) term: ZooKeeperTerm,
    pub(super) admissions: Admissions,
    /// Sessions to renew, ordered by due time.
    pub(super) renewals: Mutex<BTreeSet<(Instant, i64)>>,
    /// When this member stopped serving; `None` while it is serving.
    silent_since: Mutex<Option<Instant>>,
    /// Whether sessions are being ended or nodes deleted.
    pub(super) is_ending: AtomicBool,
    /// Whether `/zookeeper/config` is being updated.
    pub(super) is_updating_config: AtomicBool,
    /// The number of checks for expired sessions since the last search for idle nodes.
    pub(super) checks: AtomicU32,
}

impl LocalZooKeeperState {
    /// Creates the state for a member with `workers` worker threads.
    pub fn new(options: ZooKeeperOptions, workers: usize) -> LocalZooKeeperState {
        let workers = (0..workers).map(|_| Connections::default()).collect();
        LocalZooKeeperState { options, workers, ..LocalZooKeeperState::default() }
    }

    /// Removes up to `RENEWALS_MAX` sessions whose renewal is due.
    pub(super) fn take_renewals(&self, now: Instant) -> Vec<i64> {
        let mut renewals = self.renewals.lock();
        let mut due = Vec::new();
        while let Some((at, session)) = renewals.first().copied()
            && at <= now
            && due.len() < RENEWALS_MAX
        {
            renewals.pop_first();
            due.push(session);
        }
        due
    }

    /// How long this member has not been serving.
    pub(super) fn silence(&self, is_serving: bool, now: Instant) -> Duration {
        let mut since = self.silent_since.lock();
        if is_serving {
            *since = None;
            return Duration::ZERO;
        }
        now - *since.get_or_insert(now)
    }
}
