//! The initial cluster: the members and ids that the flags describe, for a member whose data does not list them yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_base::config::InitialCluster;
use quorate_base::identity::Identity;
use quorate_raft::codec::MembershipConfig;
use quorate_raft::log::{Lineage, LogStore};
use quorate_raft::peers::Peers;
use quorate_raft::types::{MemberNode, StoredMembership};
use quorate_raft::{Connector, ListedUrls, MemberRecords, Waiting, find_members, is_superseded};
use quorate_tasks as tasks;

/// The cluster as configured by flags. Used only while the member has no data.
#[derive(Debug, Clone)]
pub struct InitialMembership {
    /// This member's identity in a cluster formed from these flags.
    pub identity: Identity,
    /// The members of `--initial-cluster`.
    pub members: BTreeMap<u64, MemberNode>,
    /// Whether the member joins a running cluster, to which it was added.
    pub joins: bool,
    /// The records of `--discovery-srv`, which may list other members by now.
    pub records: Option<Arc<dyn MemberRecords>>,
    /// The member's wait for its cluster.
    pub waiting: Arc<Waiting>,
}

impl InitialMembership {
    /// The peer URLs of the members, by name.
    pub(crate) fn peer_urls_by_name(&self) -> ListedUrls {
        let initial = self.members.values().map(|node| (node.name.clone(), node.peer_urls.clone()));
        let waiting = Arc::clone(&self.waiting);
        ListedUrls { initial: initial.collect(), records: self.records.clone(), waiting }
    }

    /// Asks the members listed in the flags for the current membership, until one of them replies. This matters for a
    /// member that has joined but has not yet been contacted by a leader. If that member was removed in the meantime,
    /// it learns so from the replies.
    pub(super) fn discover_members(
        &self,
        connector: &Arc<dyn Connector>,
        name: &str,
        peers: &Arc<Peers>,
    ) {
        let name = name.to_owned();
        let peer_urls_by_name = self.peer_urls_by_name();
        if !self.joins || self.members.len() < 2 {
            return;
        }
        let connector = Arc::clone(connector);
        let peers = Arc::clone(peers);
        tasks::spawn("discover-members", async move {
            let others = find_members(&*connector, &name, &peer_urls_by_name).await;
            if peers.others().is_empty() {
                peers.update(others.iter().map(|(id, node)| (*id, node.peer_urls.as_slice())));
            }
        });
    }

    /// Whether the cluster of these flags runs under another incarnation id than `own` has; see [`is_superseded`].
    pub(super) async fn is_superseded(&self, own: &Peers, connector: &Arc<dyn Connector>) -> bool {
        let incarnation = own.version().cluster_version().incarnation;
        let Identity { cluster_id, member_id } = self.identity;
        // Without its files, the member can join only if the flags describe it.
        if incarnation == 0 || cluster_id.0 != own.cluster_id() || member_id.0 != own.member_id() {
            return false;
        }
        let supported = own.version().supported();
        let peers = Peers::new(supported, self.identity, Arc::clone(connector), Arc::default());
        peers.update(self.members.iter().map(|(id, node)| (*id, node.peer_urls.as_slice())));
        Box::pin(is_superseded(&peers, incarnation)).await
    }

    /// Whether this describes a new cluster of which `identity` is a member.
    pub(super) fn forms(&self, identity: Identity) -> bool {
        !self.joins && self.identity == identity
    }

    /// Whether this describes a new cluster whose only member is `identity`.
    pub(super) fn forms_alone(&self, identity: Identity) -> bool {
        self.forms(identity) && self.members.keys().eq([&identity.member_id.0])
    }

    /// Enables the detection of a disk that was restored from an old copy. From here on, each peer that sends a request
    /// is checked against the membership in `log`. If the copy was made before the member first voted, it contains no
    /// membership yet. In that case, the membership is taken from the flags, provided that they describe a
    /// single-member cluster.
    pub(super) fn detect_stale_disk(&self, peers: &Peers, log: &LogStore, identity: Identity) {
        if self.forms_alone(identity) && !log.has_seen_term() {
            let voters = [identity.member_id.0].into();
            let members = MembershipConfig::new(vec![voters], self.members.clone());
            let members = members.expect("the voter is a member");
            log.adopt_state(&StoredMembership::new(None, members), Lineage::default());
        }
        peers.stale_disk().set_log(log);
    }

    /// The membership of a new cluster. `None` if the member `name` is not part of it.
    pub fn from_flags(
        cluster: &InitialCluster,
        token: &str,
        name: &str,
    ) -> Option<InitialMembership> {
        let members = cluster.members(token);
        let member_id = members.iter().find(|member| member.name == name)?.id;
        let members = members.into_iter().map(|member| {
            let peer_urls = member.peer_urls.iter().map(|url| url.as_str().to_owned()).collect();
            (member.id.0, MemberNode { name: member.name, peer_urls, ..MemberNode::default() })
        });
        let identity = Identity { cluster_id: cluster.cluster_id(token), member_id };
        Some(InitialMembership {
            identity,
            members: members.collect(),
            joins: false,
            records: None,
            waiting: Arc::default(),
        })
    }
}
