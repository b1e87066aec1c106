//! Converts openraft's types to and from the messages of `proto/quorate/peer.proto`.
//!
//! The same encoding is used on the network and in the log. It does not depend on openraft's own serialization, so a
//! new openraft release cannot change the format on disk.
//!
//! - `offload`: encodes and decodes large groups on another thread

pub mod offload;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use openraft::vote::leader_id_adv::LeaderId;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, message};
use quorate_proto::quorate::peer as pb;
use quorate_state::Position;

use super::types::{
    Entry, LeaderTerm, LogId, MemberNode, ProposalBytes, StoredMembership, Term, Vote,
};

/// openraft's membership type.
pub type MembershipConfig = openraft::Membership<u64, MemberNode>;

const LOG_ID_TAG: u32 = 1;
const PROPOSAL_TAG: u32 = 2;

/// Why a message cannot be decoded.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CodecError {
    /// It is not valid protobuf.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    /// A required field is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// It is valid protobuf, but no correct member sends it. openraft would panic on some of these messages.
    #[error("invalid message: {0}")]
    Invalid(&'static str),
    /// The membership has no voter, or a voter without an address.
    #[error("membership is invalid: {0}")]
    Membership(String),
}

/// Encodes a log id.
pub fn log_id_to_pb(log_id: &LogId) -> pb::LogId {
    pb::LogId {
        term: log_id.leader_id.term.0,
        leader: log_id.leader_id.node_id,
        index: log_id.index,
    }
}

/// Decodes a log id.
pub fn log_id_from_pb(message: pb::LogId) -> LogId {
    let leader_id = LeaderId { term: Term(message.term), node_id: message.leader };
    LogId::new(leader_id, message.index)
}

/// Converts a log id to the state's type.
pub(crate) fn position(log_id: &LogId) -> Position {
    Position {
        index: log_id.index(),
        term: log_id.committed_leader_id().term.0,
        leader: log_id.committed_leader_id().node_id,
    }
}

/// Converts a position in the state to a log id.
pub(crate) fn log_id_of(at: Position) -> LogId {
    log_id_from_pb(pb::LogId { term: at.term, leader: at.leader, index: at.index })
}

/// Converts a leader to openraft's id for it.
pub(crate) fn leader_id(leader: LeaderTerm) -> LeaderId<Term, u64> {
    LeaderId { term: Term(leader.term), node_id: leader.member }
}

/// Encodes a vote.
pub fn vote_to_pb(vote: &Vote) -> pb::Vote {
    pb::Vote {
        term: vote.leader_id.term.0,
        candidate: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

/// Decodes a vote.
pub fn vote_from_pb(message: pb::Vote) -> Vote {
    let leader_id = LeaderId { term: Term(message.term), node_id: message.candidate };
    Vote { leader_id, committed: message.committed }
}

/// Encodes a membership.
pub fn membership_to_pb(membership: &MembershipConfig) -> pb::Membership {
    let voter_set = |ids: &BTreeSet<u64>| pb::VoterSet { ids: ids.iter().copied().collect() };
    let node = |(id, node): (&u64, &MemberNode)| pb::Node {
        id: *id,
        name: node.name.clone(),
        peer_urls: node.peer_urls.clone(),
        votes_when_ready: node.votes_when_ready,
        replaces: node.replaces,
        is_replica: node.is_replica,
    };
    pb::Membership {
        voter_sets: membership.get_joint_config().iter().map(voter_set).collect(),
        nodes: membership.nodes().map(node).collect(),
    }
}

/// Decodes a membership. The empty membership of an uninitialized member is valid.
pub fn membership_from_pb(message: pb::Membership) -> Result<MembershipConfig, CodecError> {
    let nodes: BTreeMap<u64, MemberNode> = message
        .nodes
        .into_iter()
        .map(|pb::Node { id, name, peer_urls, votes_when_ready, replaces, is_replica }| {
            (id, MemberNode { name, peer_urls, votes_when_ready, replaces, is_replica })
        })
        .collect();
    let voter_sets: Vec<BTreeSet<u64>> =
        message.voter_sets.into_iter().map(|set| set.ids.into_iter().collect()).collect();
    if voter_sets.is_empty() && nodes.is_empty() {
        return Ok(MembershipConfig::default());
    }
    checked_membership(voter_sets, nodes)
}

fn checked_membership(
    voter_sets: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, MemberNode>,
) -> Result<MembershipConfig, CodecError> {
    if voter_sets.iter().any(BTreeSet::is_empty) {
        return Err(CodecError::Membership("a set of voters is empty".to_owned()));
    }
    MembershipConfig::new(voter_sets, nodes)
        .map_err(|error| CodecError::Membership(error.to_string()))
}

/// Encodes a membership with its log id.
pub fn stored_membership_to_pb(stored: &StoredMembership) -> pb::StoredMembership {
    pb::StoredMembership {
        log_id: stored.log_id().as_ref().map(log_id_to_pb),
        membership: Some(membership_to_pb(stored.membership())),
    }
}

/// Decodes a membership with its log id.
pub fn stored_membership_from_pb(
    message: pb::StoredMembership,
) -> Result<StoredMembership, CodecError> {
    let membership = membership_from_pb(message.membership.unwrap_or_default())?;
    Ok(StoredMembership::new(message.log_id.map(log_id_from_pb), membership))
}

/// Encodes an entry. The proposal is shared, not copied.
pub fn entry_to_pb(entry: &Entry) -> pb::Entry {
    let body = match &entry.payload {
        EntryPayload::Blank => None,
        EntryPayload::Normal(proposal) => Some(pb::entry::Body::Proposal(proposal.0.clone())),
        EntryPayload::Membership(membership) => {
            Some(pb::entry::Body::Membership(membership_to_pb(membership)))
        }
    };
    pb::Entry { log_id: Some(log_id_to_pb(&entry.log_id)), body, checksum: None }
}

/// Decodes an entry.
pub fn entry_from_pb(message: pb::Entry) -> Result<Entry, CodecError> {
    let log_id = log_id_from_pb(message.log_id.ok_or(CodecError::Missing("log_id"))?);
    let payload = match message.body {
        None => EntryPayload::Blank,
        Some(pb::entry::Body::Proposal(bytes)) => EntryPayload::Normal(ProposalBytes(bytes)),
        Some(pb::entry::Body::Membership(membership)) => {
            EntryPayload::Membership(membership_from_pb(membership)?)
        }
    };
    Ok(Entry { log_id, payload })
}

/// Encodes an entry in two parts without copying the proposal. The first part is written to `out`.
///
/// The two parts together equal the encoding of [`entry_to_pb`], in which the proposal is the last field.
pub fn encode_entry_parts(entry: &Entry, out: &mut BytesMut) -> (Bytes, Bytes) {
    let tail = match &entry.payload {
        EntryPayload::Normal(ProposalBytes(bytes)) => {
            message::encode(LOG_ID_TAG, &log_id_to_pb(&entry.log_id), out);
            encode_key(PROPOSAL_TAG, WireType::LengthDelimited, out);
            encode_varint(bytes.len() as u64, out);
            bytes.clone()
        }
        EntryPayload::Blank | EntryPayload::Membership(_) => {
            out.put(entry_to_pb(entry).encode_to_vec().as_slice());
            Bytes::new()
        }
    };
    (out.split().freeze(), tail)
}

/// Decodes an entry. The proposal is a slice of `bytes`.
pub fn decode_entry(bytes: Bytes) -> Result<Entry, CodecError> {
    entry_from_pb(pb::Entry::decode(bytes)?)
}

/// Encodes a membership with its log id for the state.
pub fn encode_stored_membership(stored: &StoredMembership) -> Bytes {
    stored_membership_to_pb(stored).encode_to_vec().into()
}

/// Encodes the first membership of a cluster of `members` for the state.
///
/// # Errors
/// If there are no members, or one has no address.
pub fn encode_first_membership(members: &BTreeMap<u64, MemberNode>) -> Result<Bytes, CodecError> {
    let voters = members.keys().copied().collect();
    let membership = checked_membership(vec![voters], members.clone())?;
    let first = log_id_from_pb(pb::LogId::default());
    Ok(encode_stored_membership(&StoredMembership::new(Some(first), membership)))
}

/// Decodes a membership with its log id from the state.
pub fn decode_stored_membership(bytes: Bytes) -> Result<StoredMembership, CodecError> {
    stored_membership_from_pb(pb::StoredMembership::decode(bytes)?)
}

/// Encodes the last committed entry that each member has had.
pub(crate) fn acknowledged_to_pb(entries: &BTreeMap<u64, LogId>) -> Vec<pb::Acknowledged> {
    let to_pb = |(&member, entry)| pb::Acknowledged { member, entry: Some(log_id_to_pb(entry)) };
    entries.iter().map(to_pb).collect()
}

/// The inverse of [`acknowledged_to_pb`].
pub(crate) fn acknowledged_from_pb(entries: Vec<pb::Acknowledged>) -> BTreeMap<u64, LogId> {
    entries.into_iter().filter_map(|it| Some((it.member, log_id_from_pb(it.entry?)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_id(term: u64, node_id: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term: Term(term), node_id }, index)
    }

    fn entries() -> Vec<Entry> {
        let node = |name: &str| MemberNode {
            name: name.to_owned(),
            peer_urls: vec![format!("http://{name}:2380"), "http://[::1]:1".to_owned()],
            votes_when_ready: true,
            is_replica: true,
            replaces: 3,
        };
        let nodes: BTreeMap<u64, MemberNode> =
            [(1, node("a")), (u64::MAX, node("b")), (3, node("c"))].into();
        let joint = vec![BTreeSet::from([1, u64::MAX]), BTreeSet::from([1])];
        let membership = MembershipConfig::new(joint, nodes).unwrap();
        let proposal =
            |bytes: &'static [u8]| EntryPayload::Normal(ProposalBytes(Bytes::from_static(bytes)));
        vec![
            Entry { log_id: log_id(0, 0, 0), payload: EntryPayload::Blank },
            Entry { log_id: log_id(7, u64::MAX, 9), payload: EntryPayload::Membership(membership) },
            Entry { log_id: log_id(1 << 40, 3, u64::MAX), payload: proposal(b"put a b") },
            Entry { log_id: log_id(1, 3, 5), payload: proposal(b"") },
        ]
    }

    /// The two parts equal the protobuf encoding and can be decoded.
    #[test]
    fn entry_parts_equal_message() {
        let mut out = BytesMut::new();
        for entry in entries() {
            let (head, tail) = encode_entry_parts(&entry, &mut out);
            let parts = [head.as_ref(), tail.as_ref()].concat();
            assert_eq!(parts, entry_to_pb(&entry).encode_to_vec());
            assert_eq!(decode_entry(Bytes::from(parts)).unwrap(), entry);
        }
    }

    #[test]
    fn votes_and_memberships_round_trip() {
        let vote =
            Vote { leader_id: LeaderId { term: Term(5), node_id: u64::MAX }, committed: true };
        assert_eq!(vote_from_pb(vote_to_pb(&vote)), vote);
        let empty = StoredMembership::default();
        assert_eq!(stored_membership_from_pb(stored_membership_to_pb(&empty)).unwrap(), empty);
    }

    #[test]
    fn membership_without_voters_is_refused() {
        let message =
            pb::Membership { voter_sets: vec![pb::VoterSet::default()], nodes: Vec::new() };
        assert!(membership_from_pb(message).is_err());
        assert!(encode_first_membership(&BTreeMap::new()).is_err());
    }

    #[test]
    fn entry_without_log_id_is_refused() {
        let bytes = pb::Entry::default().encode_to_vec();
        assert!(matches!(decode_entry(Bytes::from(bytes)), Err(CodecError::Missing("log_id"))));
    }
}
