//! Who leads: campaigns, heartbeats, failover and transfers.
//!
//! - `leadership`: this member's view of the leader and of its own role
//! - `leader_contact`: whether the leader is alive
//! - `votes`: answers candidates, and enables campaigns after a start
//! - `campaigns`: when this member may campaign
//! - `failover`: replaces a crashed leader without waiting for the election timeout
//! - `heartbeats`: when a leader sends heartbeats
//! - `voters`: ranks the possible successors of a leader
//! - `transfer`: hands leadership to one of them

pub(super) mod campaigns;
mod failover;
mod heartbeats;
mod leader_contact;
pub(super) mod leadership;
mod transfer;
pub(super) mod voters;
pub(super) mod votes;

use std::sync::Arc;
use std::time::Instant;

use self::campaigns::Campaigns;
use self::leadership::LeaderView;
use super::engine::Engine;

/// The part of a node that votes, campaigns and transfers leadership.
pub struct Elections {
    engine: Arc<Engine>,
    view: Arc<LeaderView>,
    pub(super) campaigns: Arc<Campaigns>,
    /// Set if this member restarts as the sole voter. If its disk was restored from an old copy, there may be other
    /// voters that it does not know about. So it delays its campaign to give those voters time to call it. A call
    /// arrives in either case: if they have a leader, that leader sends heartbeats, and if they have none, each of them
    /// contacts all other members.
    delays_campaign: bool,
    /// The end of an election timeout that has begun before openraft's; see [`votes::resume_election_timer`].
    first_campaign_at: Option<Instant>,
}

impl Elections {
    pub(super) fn new(
        engine: &Arc<Engine>,
        view: &Arc<LeaderView>,
        campaigns: Arc<Campaigns>,
        delays_campaign: bool,
        first_campaign_at: Option<Instant>,
    ) -> Arc<Elections> {
        Arc::new(Elections {
            engine: Arc::clone(engine),
            view: Arc::clone(view),
            campaigns,
            delays_campaign,
            first_campaign_at,
        })
    }
}
