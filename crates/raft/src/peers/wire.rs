//! Converts openraft's requests and responses to and from the messages of `proto/quorate/peer.proto`.
//!
//! openraft trusts its peers, and panics if they violate its assumptions. So incoming messages are validated here.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use prost::Message;
use quorate_proto::quorate::peer as pb;

use crate::codec::{self, CodecError};
use crate::log::{Claim, Lineage};
use crate::types::{LeaderTerm, LogId, TypeConfig, Vote};

/// An upper bound for terms and indexes that no real cluster reaches. Without a bound, a member could accept the
/// largest possible term. A saved term never decreases and every election needs a higher term, so no further election
/// would be possible.
const NUMBER_LIMIT: u64 = 1 << 62;

/// Validates a term or an index.
pub(crate) fn number_from_pb(number: u64) -> Result<u64, CodecError> {
    let refusal = CodecError::Invalid("a term or index is too large");
    if number < NUMBER_LIMIT { Ok(number) } else { Err(refusal) }
}

/// Decodes and validates a log id.
pub(crate) fn log_id_from_pb(message: pb::LogId) -> Result<LogId, CodecError> {
    number_from_pb(message.term.max(message.index))?;
    Ok(codec::log_id_from_pb(message))
}

/// Decodes and validates a vote.
pub(crate) fn vote_from_pb(message: Option<pb::Vote>) -> Result<Vote, CodecError> {
    let message = message.ok_or(CodecError::Missing("vote"))?;
    number_from_pb(message.term)?;
    Ok(codec::vote_from_pb(message))
}

/// Decodes the vote of the leader `from`. It must be the leader's own vote, granted by a quorum.
pub(crate) fn leader_vote_from_pb(vote: Option<pb::Vote>, from: u64) -> Result<Vote, CodecError> {
    let vote = vote_from_pb(vote)?;
    if !vote.committed || vote.leader_id.node_id != from {
        return Err(CodecError::Invalid("the vote is not the sender's own as a leader"));
    }
    Ok(vote)
}

pub(crate) fn lineage_to_pb(lineage: &Lineage) -> pb::Lineage {
    pb::Lineage {
        starts: lineage.recent_starts().iter().map(codec::log_id_to_pb).collect(),
        last_index: lineage.last().map_or(0, |last| last.index),
    }
}

/// Decodes and validates what a member says about its history.
pub(crate) fn claim_from_pb(
    lineage: Option<pb::Lineage>,
    committed: Option<pb::LogId>,
) -> Result<Claim, CodecError> {
    let pb::Lineage { starts, last_index } = lineage.unwrap_or_default();
    let starts = starts.into_iter().map(log_id_from_pb).collect::<Result<_, _>>()?;
    let lineage = Lineage::new(starts, number_from_pb(last_index)?);
    Ok(Claim {
        lineage: lineage.ok_or(CodecError::Invalid("the leaderships are out of order"))?,
        committed: committed.map(log_id_from_pb).transpose()?,
    })
}

/// Checks that the entries are consecutive and start right after `previous`. Also checks that their terms never
/// decrease and do not exceed the leader's term, and that each term has a single leader.
fn check_entries(
    vote: &Vote,
    previous: Option<&pb::LogId>,
    entries: &[pb::Entry],
) -> Result<(), CodecError> {
    let mut next = previous.map_or(Some(0), |previous| previous.index.checked_add(1));
    let mut leader =
        previous.map(|previous| LeaderTerm { term: previous.term, member: previous.leader });
    let sender = LeaderTerm { term: vote.leader_id.term.0, member: vote.leader_id.node_id };
    let may_follow = |one: LeaderTerm, other: LeaderTerm| one == other || one.term < other.term;
    for entry in entries {
        let log_id = entry.log_id.as_ref().ok_or(CodecError::Missing("log_id"))?;
        if next != Some(number_from_pb(log_id.index)?) {
            return Err(CodecError::Invalid("entries are not consecutive"));
        }
        let writer = LeaderTerm { term: log_id.term, member: log_id.leader };
        let follows = leader.is_none_or(|leader| may_follow(leader, writer));
        if !follows || !may_follow(writer, sender) {
            return Err(CodecError::Invalid("terms of entries are out of order"));
        }
        leader = Some(writer);
        next = log_id.index.checked_add(1);
    }
    Ok(())
}

/// Encodes an append request, with a checksum for each entry.
pub(crate) fn append_request_to_pb(request: AppendEntriesRequest<TypeConfig>) -> pb::AppendRequest {
    let entry = |entry| {
        let mut entry = codec::entry_to_pb(entry);
        entry.checksum = Some(checksum(&entry));
        entry
    };
    pb::AppendRequest {
        vote: Some(codec::vote_to_pb(&request.vote)),
        previous: request.prev_log_id.as_ref().map(codec::log_id_to_pb),
        entries: request.entries.iter().map(entry).collect(),
        committed: request.leader_commit.as_ref().map(codec::log_id_to_pb),
        ..pb::AppendRequest::default()
    }
}

pub(crate) fn append_request_from_pb(
    request: pb::AppendRequest,
    from: u64,
) -> Result<AppendEntriesRequest<TypeConfig>, CodecError> {
    let vote = leader_vote_from_pb(request.vote, from)?;
    check_entries(&vote, request.previous.as_ref(), &request.entries)?;
    if request.entries.iter().any(|entry| entry.checksum.is_some_and(|sum| sum != checksum(entry)))
    {
        return Err(CodecError::Invalid("the checksum of an entry is wrong"));
    }
    let entries = request.entries.into_iter().map(codec::entry_from_pb);
    Ok(AppendEntriesRequest {
        vote,
        prev_log_id: request.previous.map(log_id_from_pb).transpose()?,
        entries: entries.collect::<Result<_, _>>()?,
        leader_commit: request.committed.map(log_id_from_pb).transpose()?,
    })
}

/// Computes the checksum that protects an entry on the network. Without this checksum, corruption that TCP's 16-bit
/// checksum misses would be written to the receiver's log. The log would then store a valid checksum for the corrupt
/// entry.
fn checksum(entry: &pb::Entry) -> u32 {
    let pb::LogId { term, leader, index } = entry.log_id.unwrap_or_default();
    let head = [term, leader, index].map(u64::to_le_bytes).concat();
    let sum = crc32c::crc32c(&head);
    match &entry.body {
        None => sum,
        Some(pb::entry::Body::Proposal(proposal)) => crc32c::crc32c_append(sum, proposal),
        Some(pb::entry::Body::Membership(membership)) => {
            crc32c::crc32c_append(sum, &membership.encode_to_vec())
        }
    }
}

pub(crate) fn append_result_to_pb(result: &AppendResult<TypeConfig>) -> pb::AppendResponse {
    let outcome = match result {
        Ok(matched) => {
            let log_id = matched.as_ref().map(codec::log_id_to_pb);
            pb::append_response::Outcome::Matched(pb::MaybeLogId { log_id })
        }
        Err(AppendError::Conflict { log_id: at, .. }) => {
            pb::append_response::Outcome::Conflict(codec::log_id_to_pb(at))
        }
        Err(AppendError::HigherVote(vote)) => {
            pb::append_response::Outcome::HigherVote(codec::vote_to_pb(vote))
        }
    };
    pb::AppendResponse { outcome: Some(outcome), sample: None }
}

pub(crate) fn append_result_from_pb(
    response: pb::AppendResponse,
) -> Result<AppendResult<TypeConfig>, CodecError> {
    Ok(match response.outcome.ok_or(CodecError::Missing("outcome"))? {
        pb::append_response::Outcome::Matched(matched) => {
            Ok(matched.log_id.map(log_id_from_pb).transpose()?)
        }
        pb::append_response::Outcome::Conflict(at) => {
            Err(AppendError::Conflict { log_id: log_id_from_pb(at)?, hint: None })
        }
        pb::append_response::Outcome::HigherVote(vote) => {
            Err(AppendError::HigherVote(vote_from_pb(Some(vote))?))
        }
    })
}

/// Encodes the `request` of a candidate that has the history of `claim`.
pub(crate) fn vote_request_to_pb(
    request: &VoteRequest<TypeConfig>,
    claim: &Claim,
) -> pb::VoteRequest {
    pb::VoteRequest {
        vote: Some(codec::vote_to_pb(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(codec::log_id_to_pb),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        lineage: Some(lineage_to_pb(&claim.lineage)),
        committed: claim.committed.as_ref().map(codec::log_id_to_pb),
    }
}

/// Decodes the request of the candidate `from` to a member whose saved vote is `own`.
///
/// A voter ignores its leader's lease only for a transfer that this leader has started. The message does not name the
/// leader, so a transfer is attributed to the voter's leader if the candidate's term is later than that leader's.
pub(crate) fn vote_request_from_pb(
    request: pb::VoteRequest,
    from: u64,
    own: Option<Vote>,
) -> Result<VoteRequest<TypeConfig>, CodecError> {
    let vote = vote_from_pb(request.vote)?;
    if vote.committed || vote.leader_id.node_id != from {
        return Err(CodecError::Invalid("the vote is not the sender's own as a candidate"));
    }
    let mut asked = VoteRequest::new(vote, request.last_log_id.map(log_id_from_pb).transpose()?);
    asked.leadership_transfer_from = own
        .filter(|own| request.leadership_transfer && own.leader_id.term < vote.leader_id.term)
        // openraft may still be saving that the vote is committed.
        .map(|own| Vote { committed: true, ..own });
    Ok(asked)
}

pub(crate) fn vote_response_to_pb(response: &VoteResponse<TypeConfig>) -> pb::VoteResponse {
    pb::VoteResponse {
        vote: Some(codec::vote_to_pb(&response.vote)),
        last_log_id: response.last_log_id.as_ref().map(codec::log_id_to_pb),
        granted: response.vote_granted,
    }
}

pub(crate) fn vote_response_from_pb(
    response: pb::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, CodecError> {
    let vote = vote_from_pb(response.vote)?;
    let last_log_id = response.last_log_id.map(log_id_from_pb).transpose()?;
    Ok(VoteResponse::new(vote, last_log_id, response.granted))
}

pub(crate) fn transfer_request_to_pb(
    request: &TransferLeaderRequest<TypeConfig>,
) -> pb::TransferLeaderRequest {
    pb::TransferLeaderRequest {
        vote: Some(codec::vote_to_pb(request.from_leader())),
        to: *request.to_node_id(),
        last_log_id: request.last_log_id().map(codec::log_id_to_pb),
    }
}

pub(crate) fn transfer_request_from_pb(
    request: pb::TransferLeaderRequest,
    from: u64,
) -> Result<TransferLeaderRequest<TypeConfig>, CodecError> {
    let vote = leader_vote_from_pb(request.vote, from)?;
    let last_log_id = request.last_log_id.map(log_id_from_pb).transpose()?;
    Ok(TransferLeaderRequest::new(vote, request.to, last_log_id))
}

pub(crate) fn transfer_reply_to_pb(
    response: &TransferLeaderResponse<TypeConfig>,
) -> pb::TransferLeaderReply {
    let vote = match response {
        Err(TransferLeaderError::VoteChanged { actual, .. }) => Some(codec::vote_to_pb(actual)),
        Ok(()) | Err(TransferLeaderError::LogNotFlushed { .. }) => None,
    };
    pb::TransferLeaderReply { vote, accepted: response.is_ok() }
}

pub(crate) fn transfer_reply_from_pb(
    reply: pb::TransferLeaderReply,
    request: &TransferLeaderRequest<TypeConfig>,
) -> TransferLeaderResponse<TypeConfig> {
    if reply.accepted {
        return Ok(());
    }
    Err(match vote_from_pb(reply.vote) {
        Ok(actual) => TransferLeaderError::VoteChanged { expected: *request.from_leader(), actual },
        // A refusal without a vote means that the receiver's log is behind.
        Err(_) => TransferLeaderError::LogNotFlushed {
            expected: request.last_log_id().copied(),
            actual: None,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: u64 = 7;

    fn append(previous: Option<(u64, u64)>, entries: &[(u64, u64, u64)]) -> pb::AppendRequest {
        let entry = |&(term, leader, index)| pb::Entry {
            log_id: Some(pb::LogId { term, leader, index }),
            ..pb::Entry::default()
        };
        pb::AppendRequest {
            vote: Some(pb::Vote { term: 5, candidate: LEADER, committed: true }),
            previous: previous.map(|(term, index)| pb::LogId { term, leader: LEADER, index }),
            entries: entries.iter().map(entry).collect(),
            ..pb::AppendRequest::default()
        }
    }

    /// Regression, found by a fuzzer: openraft panicked on each of the refused requests.
    #[test]
    fn invalid_appends_are_refused() {
        let is_taken = |request| append_request_from_pb(request, LEADER).is_ok();
        assert!(is_taken(append(None, &[(0, 1, 0), (3, 2, 1), (5, LEADER, 2)])));
        assert!(is_taken(append(Some((4, 9)), &[(4, LEADER, 10), (5, LEADER, 11)])));
        assert!(is_taken(append(Some((4, NUMBER_LIMIT - 1)), &[])));
        for (what, request) in [
            ("a gap", append(Some((4, 9)), &[(5, LEADER, 11)])),
            ("a repeated index", append(None, &[(5, LEADER, 0), (5, LEADER, 0)])),
            ("a missing start", append(None, &[(5, LEADER, 1)])),
            ("a decreasing term", append(Some((4, 9)), &[(3, LEADER, 10)])),
            ("a future term", append(Some((4, 9)), &[(6, LEADER, 10)])),
            ("two leaders in a term", append(None, &[(3, 1, 0), (3, 2, 1)])),
            ("another leader of this term", append(None, &[(5, 1, 0)])),
            (
                "an index above the limit",
                append(Some((4, NUMBER_LIMIT - 1)), &[(5, LEADER, NUMBER_LIMIT)]),
            ),
            ("a previous index above the limit", append(Some((4, u64::MAX)), &[])),
        ] {
            assert!(!is_taken(request), "{what}");
        }
    }

    /// A damaged entry would make this member's log differ permanently from the logs of the other members.
    #[test]
    fn damaged_entry_is_refused() {
        let log_id = Some(pb::LogId { term: 5, leader: LEADER, index: 0 });
        let body = Some(pb::entry::Body::Proposal("put a b".into()));
        let mut sent = append(None, &[]);
        let mut entry = pb::Entry { log_id, body, checksum: None };
        entry.checksum = Some(checksum(&entry));
        sent.entries = vec![entry.clone()];
        assert!(append_request_from_pb(sent.clone(), LEADER).is_ok());
        sent.entries[0].body = Some(pb::entry::Body::Proposal("put a c".into()));
        assert!(append_request_from_pb(sent.clone(), LEADER).is_err());
        // Release 0.8.0 sends no checksums until a new cluster has its first level.
        sent.entries[0].checksum = None;
        assert!(append_request_from_pb(sent, LEADER).is_ok());
    }

    #[test]
    fn votes_of_others_are_refused() {
        let vote = |committed| Some(pb::Vote { term: 5, candidate: LEADER, committed });
        assert!(leader_vote_from_pb(vote(true), LEADER).is_ok());
        assert!(leader_vote_from_pb(vote(false), LEADER).is_err());
        assert!(leader_vote_from_pb(vote(true), LEADER + 1).is_err());
        assert!(leader_vote_from_pb(None, LEADER).is_err());
        let asked = |committed| pb::VoteRequest { vote: vote(committed), ..Default::default() };
        assert!(vote_request_from_pb(asked(false), LEADER, None).is_ok());
        assert!(vote_request_from_pb(asked(true), LEADER, None).is_err());
        assert!(vote_request_from_pb(asked(false), LEADER + 1, None).is_err());
    }

    #[test]
    fn transfer_overrides_only_an_earlier_leader() {
        let vote = |term, candidate, committed| Some(pb::Vote { term, candidate, committed });
        let leader = vote(5, LEADER, true).map(codec::vote_from_pb);
        let transfer_from = |term, leadership_transfer| {
            let sent = pb::VoteRequest {
                vote: vote(term, 9, false),
                leadership_transfer,
                ..Default::default()
            };
            vote_request_from_pb(sent, 9, leader).unwrap().leadership_transfer_from
        };
        assert_eq!(transfer_from(6, true), leader);
        assert_eq!(transfer_from(6, false), None);
        assert_eq!(transfer_from(5, true), None, "a delayed request");
    }

    /// Regression: a forged vote with the largest possible term was saved and sent to all members. No later term
    /// existed, so no leader could be elected any more, even after restarts.
    #[test]
    fn huge_terms_and_indexes_are_refused() {
        let asked = |term, index| pb::VoteRequest {
            vote: Some(pb::Vote { term, candidate: LEADER, committed: false }),
            last_log_id: Some(pb::LogId { term: 1, leader: LEADER, index }),
            ..Default::default()
        };
        assert!(
            vote_request_from_pb(asked(NUMBER_LIMIT - 1, NUMBER_LIMIT - 1), LEADER, None).is_ok()
        );
        for (term, index) in [(NUMBER_LIMIT, 0), (u64::MAX, 0), (2, NUMBER_LIMIT), (2, u64::MAX)] {
            assert!(
                vote_request_from_pb(asked(term, index), LEADER, None).is_err(),
                "{term} {index}"
            );
        }
        let vote = pb::Vote { term: u64::MAX, candidate: LEADER, committed: false };
        let answer = pb::VoteResponse { vote: Some(vote), last_log_id: None, granted: false };
        assert!(vote_response_from_pb(answer).is_err());
        let outcome = Some(pb::append_response::Outcome::HigherVote(vote));
        assert!(append_result_from_pb(pb::AppendResponse { outcome, sample: None }).is_err());
        assert!(log_id_from_pb(pb::LogId { term: u64::MAX, leader: LEADER, index: 0 }).is_err());
    }
}
