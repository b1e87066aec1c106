//! Client histories: requests, responses and their times, as the checkers read them.
//!
//! Operations and replies are the API's own messages, so a history contains everything a client can observe: header
//! revisions, previous pairs, the branch that a Txn took. All times are relative to the start of the run, on one clock.

use std::time::Duration;

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest,
    TxnResponse, WatchCreateRequest, WatchResponse,
};
use quorate_proto::mvccpb::KeyValue;

/// A request of a client.
#[derive(Debug, Clone, PartialEq)]
pub enum Op {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactionRequest),
    Grant(LeaseGrantRequest),
    Revoke(LeaseRevokeRequest),
    /// One keep-alive and its response, on any stream.
    KeepAlive(LeaseKeepAliveRequest),
    TimeToLive(LeaseTimeToLiveRequest),
}

impl Op {
    /// Whether it can modify the store or a lease.
    pub fn writes(&self) -> bool {
        match self {
            Op::Range(_) | Op::TimeToLive(_) => false,
            Op::Txn(txn) => txn_writes(txn),
            Op::Put(_) | Op::Delete(_) | Op::Compact(_) => true,
            Op::Grant(_) | Op::Revoke(_) | Op::KeepAlive(_) => true,
        }
    }

    /// Whether it may be answered from a stale state.
    pub fn is_serializable(&self) -> bool {
        match self {
            Op::Range(range) => range.serializable,
            Op::Txn(txn) => txn.success.iter().chain(&txn.failure).all(|op| {
                matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable)
            }),
            _ => false,
        }
    }
}

fn txn_writes(txn: &TxnRequest) -> bool {
    let writes = |op: &RequestOp| match &op.request {
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => true,
        Some(Request::RequestTxn(txn)) => txn_writes(txn),
        Some(Request::RequestRange(_)) | None => false,
    };
    txn.success.iter().chain(&txn.failure).any(writes)
}

/// A response to a client.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    Range(RangeResponse),
    Put(PutResponse),
    Delete(DeleteRangeResponse),
    Txn(TxnResponse),
    Compact(CompactionResponse),
    Grant(LeaseGrantResponse),
    Revoke(LeaseRevokeResponse),
    KeepAlive(LeaseKeepAliveResponse),
    TimeToLive(LeaseTimeToLiveResponse),
}

impl Reply {
    /// The response header.
    pub fn header(&self) -> Option<&ResponseHeader> {
        match self {
            Reply::Range(reply) => reply.header.as_ref(),
            Reply::Put(reply) => reply.header.as_ref(),
            Reply::Delete(reply) => reply.header.as_ref(),
            Reply::Txn(reply) => reply.header.as_ref(),
            Reply::Compact(reply) => reply.header.as_ref(),
            Reply::Grant(reply) => reply.header.as_ref(),
            Reply::Revoke(reply) => reply.header.as_ref(),
            Reply::KeepAlive(reply) => reply.header.as_ref(),
            Reply::TimeToLive(reply) => reply.header.as_ref(),
        }
    }

    /// The revision in the header; 0 without one.
    pub fn revision(&self) -> i64 {
        self.header().map_or(0, |header| header.revision)
    }
}

/// How a call ended.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    Ok(Reply),
    /// A member refused the call with this error text. It is never applied.
    Refused(String),
    /// The call reached no member, because connecting failed with this error text.
    Unsent(String),
    /// The call failed with this error text. It may have been applied, or may be applied at any later time, or never.
    Unknown(String),
}

impl Outcome {
    /// The outcome of a call that failed with the gRPC status `code` and the message `text`.
    ///
    /// Only the codes of deterministic refusals prove that the call had no effect. If a client knows that the request
    /// was never sent, it returns [`Outcome::Unsent`] instead of calling this function.
    pub fn failed(code: tonic::Code, text: &str) -> Outcome {
        use tonic::Code;
        let is_certain = match code {
            Code::InvalidArgument | Code::OutOfRange | Code::NotFound => true,
            Code::FailedPrecondition => true,
            Code::ResourceExhausted => !text.contains("was executed"),
            _ => text == "etcdserver: too many requests",
        };
        let text = format!("{code:?}: {text}");
        if is_certain { Outcome::Refused(text) } else { Outcome::Unknown(text) }
    }

    /// The reply, if there is one.
    pub fn reply(&self) -> Option<&Reply> {
        match self {
            Outcome::Ok(reply) => Some(reply),
            Outcome::Refused(_) | Outcome::Unsent(_) | Outcome::Unknown(_) => None,
        }
    }
}

/// One call of a client. A client has at most one call in flight.
#[derive(Debug, Clone)]
pub struct Call {
    pub client: usize,
    pub op: Op,
    pub called_at: Duration,
    /// When the client received the outcome. If that is `Unknown`, the call may still take effect later.
    pub returned_at: Duration,
    pub outcome: Outcome,
}

impl Call {
    /// The header revision of its reply; `None` without a reply.
    pub fn revision(&self) -> Option<i64> {
        self.outcome.reply().map(Reply::revision)
    }
}

/// The responses to one watcher, over all streams on which it was resumed.
#[derive(Debug, Clone, Default)]
pub struct Watched {
    /// A number that is unique in the history.
    pub watcher: usize,
    pub streams: Vec<WatchedStream>,
}

/// The responses to one watcher on one stream.
#[derive(Debug, Clone, Default)]
pub struct WatchedStream {
    pub request: WatchCreateRequest,
    /// All responses with the times of their arrival, `created` and `canceled` included.
    pub responses: Vec<(Duration, WatchResponse)>,
}

/// The store at the start of the run.
#[derive(Debug, Clone)]
pub struct Base {
    pub revision: i64,
    pub kvs: Vec<KeyValue>,
}

impl Default for Base {
    /// An empty store, as in a new cluster.
    fn default() -> Base {
        Base { revision: 1, kvs: Vec::new() }
    }
}

/// Everything that clients observed in one run.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub base: Base,
    /// Ordered by `returned_at`.
    pub calls: Vec<Call>,
    pub watches: Vec<Watched>,
}

impl History {
    /// The number of events sent to watchers.
    pub fn events(&self) -> u64 {
        let streams = self.watches.iter().flat_map(|watched| &watched.streams);
        let responses = streams.flat_map(|stream| &stream.responses);
        responses.map(|(_, response)| response.events.len() as u64).sum()
    }
}
