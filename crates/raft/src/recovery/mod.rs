//! Recovery from a damaged or restored log, and from entries that crash members.
//!
//! - `rejoin`: a restarted member finds out which entries it must have before it may vote
//! - `regression`: the leader finds out that a running follower has lost entries
//! - `past_entry`: serves a snapshot to members that crash in an entry, and purges that entry
//! - `copies`: keeps the evidence against disks from a copy of the cluster
//! - `tail`: the commands that a starting member has yet to replay

mod copies;
mod past_entry;
pub(super) mod regression;
pub(super) mod rejoin;
pub(super) mod tail;

use std::sync::Arc;

use super::election::leadership::LeaderView;
use super::engine::Engine;
use super::log::PurgePoint;

/// The part of a node that helps members which have lost entries, or cannot apply one.
pub struct Recovery {
    engine: Arc<Engine>,
    view: Arc<LeaderView>,
    purge_point: Arc<PurgePoint>,
}

impl Recovery {
    pub(super) fn new(
        engine: &Arc<Engine>,
        view: &Arc<LeaderView>,
        purge_point: &Arc<PurgePoint>,
    ) -> Arc<Recovery> {
        Arc::new(Recovery {
            engine: Arc::clone(engine),
            view: Arc::clone(view),
            purge_point: Arc::clone(purge_point),
        })
    }
}
