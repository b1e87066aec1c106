//! The member list as clients see it.

use std::collections::BTreeSet;

use quorate_proto::etcdserverpb::Member;
use quorate_proto::quorate::operate::RosterMember;
use quorate_proto::quorate::operate::roster_member::Role;
use quorate_state::State;

use crate::codec;
use crate::types::{MemberNode, StoredMembership};

/// The voters of `membership`, without those that a joint configuration is still adding.
pub(crate) fn established_voters(membership: &StoredMembership) -> BTreeSet<u64> {
    membership.get_joint_config().first().cloned().unwrap_or_default()
}

/// The members according to the applied state, ordered by id.
///
/// A member is a started voter only once its vote counts, because operators then take their next step. Until then, a
/// replacement is listed as a learner. An added voter is listed as unstarted, because etcd's clients expect a voter.
pub fn list_members(state: &State) -> Vec<Member> {
    let membership = codec::decode_stored_membership(state.membership());
    let membership = membership.expect("it was decoded before it was applied");
    let voters = established_voters(&membership);
    let member = |(id, node): (&u64, &MemberNode)| {
        let is_pending = !voters.contains(id) && node.votes_when_ready && node.replaces == 0;
        let announced = state.members().get(id).filter(|_| !is_pending);
        Member {
            id: *id,
            // Like in etcd, an initial member has its name before it first starts.
            name: announced.map_or_else(|| node.name.clone(), |announced| announced.name.clone()),
            peer_ur_ls: node.peer_urls.clone(),
            client_ur_ls: announced
                .map_or_else(Vec::new, |announced| announced.client_urls.clone()),
            is_learner: !voters.contains(id) && !is_pending,
        }
    };
    membership.nodes().map(member).collect()
}

/// Like [`list_members`], with the roles that etcd's API cannot express. No member is marked as present.
pub fn list_roles(state: &State) -> Vec<RosterMember> {
    let membership = codec::decode_stored_membership(state.membership());
    let membership = membership.expect("it was decoded before it was applied");
    let voters = established_voters(&membership);
    let member = |(id, node): (&u64, &MemberNode)| {
        let role = match node {
            _ if voters.contains(id) => Role::Voter,
            MemberNode { votes_when_ready: true, .. } => Role::Joining,
            MemberNode { is_replica: true, .. } => Role::Replica,
            _ => Role::Learner,
        };
        let announced = state.members().get(id);
        RosterMember {
            id: *id,
            name: announced.map_or(&node.name, |announced| &announced.name).clone(),
            peer_urls: node.peer_urls.clone(),
            client_urls: announced
                .map(|announced| announced.client_urls.clone())
                .unwrap_or_default(),
            role: role.into(),
            replaces: membership.get_node(&node.replaces).map_or(0, |_| node.replaces),
            is_present: false,
        }
    };
    membership.nodes().map(member).collect()
}
