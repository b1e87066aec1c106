//! Whether this member is kept out of its cluster, according to the calls and responses of the others.

use std::sync::atomic::Ordering;

use quorate_proto::quorate::peer::StandingRequest;
use quorate_proto::quorate::peer::peer_client::PeerClient;
use quorate_tasks::clock;
use tonic::metadata::MetadataMap;

use super::{Formation, REMEDY};
use crate::peers::Peers;
use crate::peers::health::reports_majority;

impl Peers {
    /// Why this member is kept out of its cluster, and what to do. `None` if it is not.
    pub fn exclusion(&self) -> Option<String> {
        let own = self.formation();
        let timeouts = self.timeouts();
        if let Some(reason) = self.foreign_voters.exclusion(own) {
            return Some(reason);
        }
        if let Some(other) = self.foreign_leaders.claimant(timeouts, clock::now())
            && self.foreign_voters.has_only(self.member_id)
        {
            return Some(format!(
                "this member is kept out, because it would serve a second cluster: it is alone in {own}, but the leader \
                 of {other} has a majority, and calls it as a member. To serve alone, remove it from that cluster or \
                 stop that cluster's members, and restart it. To join that cluster instead, stop this member, {REMEDY}. \
                 If it has run in that cluster before, replace it: quoratectl member replace ID --peer-urls=URL tells \
                 how"
            ));
        }
        None
    }

    /// Records a refused call with `metadata` by the leader of `other`.
    pub(in crate::peers) fn record_foreign_leader(&self, other: Formation, metadata: &MetadataMap) {
        if let Some(has_majority) = reports_majority(metadata) {
            self.foreign_leaders.record_claim(other, has_majority, self.timeouts(), clock::now());
        }
    }

    /// Declares that this process is forming a cluster of one without data.
    pub fn set_founder(&self) {
        self.is_founder.store(true, Ordering::Relaxed);
    }

    /// Whether [`Peers::set_founder`] has been called.
    pub fn is_founder(&self) -> bool {
        self.is_founder.load(Ordering::Relaxed)
    }

    /// Whether the call of `member`, which has this cluster's id, shows that this founder has had a cluster before.
    ///
    /// That id is a hash of the founder's own, so only its earlier cluster can have added the caller. Comparing
    /// incarnation ids shows the same, but a new cluster gets its id only after its first election.
    pub(in crate::peers) fn is_of_lost_cluster(&self, member: u64) -> bool {
        self.is_founder()
            && self.formation().incarnation == 0
            && self.urls(member).is_none()
            && !self.removed_members.contains(member)
    }

    /// Whether the member at `url` reports that it belongs to another formation.
    pub async fn is_other_formation_at(&self, url: &str) -> bool {
        let Ok(connection) = self.connector.connect(0, url) else { return false };
        let mut client = PeerClient::new(connection);
        // No member has the id 0, so the call is refused in any case, and has no effect within this formation.
        let call = client.standing(self.request(0, StandingRequest::default()));
        let Ok(Err(refusal)) = tokio::time::timeout(self.timeouts().join(), call).await else {
            return false;
        };
        Formation::of_refusal(&refusal.metadata().clone().into_headers()).is_some()
    }
}
