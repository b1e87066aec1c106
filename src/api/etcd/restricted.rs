//! The calls of a connection to a member that [cannot become ready](crate::api::phase).
//!
//! The other members may have a majority without this one, so each refusal must make the client try another endpoint.

use std::sync::OnceLock;

use bytes::Bytes;
use http::HeaderMap;
use http::header::USER_AGENT;
use quorate_grpc::{self as grpc, Call, Code, Status};
use quorate_member::Error;
use quorate_proto::etcdserverpb::{MemberListRequest, RangeRequest, TxnRequest};
use quorate_state::txn;
use tokio::sync::Notify;

use super::methods::{Method, Restricted};
use crate::api::phase::Restriction;

/// etcd's Go client spreads its calls over all connected endpoints. It repeats an unavailable write only if the text is
/// exactly this one, which tells it that the write had no effect.
const GO_RETRIES_WRITE: &str = "there is no connection available";

/// The client library of a connection, as far as it matters for failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Library {
    /// etcd's `clientv3`.
    EtcdGo,
    /// A library of the gRPC project, which chooses another endpoint only when its connection ends.
    Grpc,
    /// Any other, and the JSON gateway.
    Other,
}

/// Decides which calls of one connection are served.
pub(crate) struct Gate {
    restriction: Restriction,
    library: OnceLock<Library>,
    dismissal: Notify,
}

impl Gate {
    pub(crate) fn new(restriction: Restriction) -> Gate {
        Gate { restriction, library: OnceLock::new(), dismissal: Notify::new() }
    }

    pub(crate) fn restriction(&self) -> &Restriction {
        &self.restriction
    }

    /// Completes when the connection should be closed, so that its client uses another member.
    pub(crate) async fn dismissed(&self) {
        self.dismissal.notified().await;
    }

    /// Recognizes the client library by the headers of its first call.
    pub(super) fn recognize(&self, headers: &HeaderMap) {
        self.library.get_or_init(|| {
            let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
            let agent = agent.unwrap_or_default();
            if agent.contains("grpc-go/") && headers.contains_key("client-api-version") {
                Library::EtcdGo
            } else if agent.contains("grpc-") {
                Library::Grpc
            } else {
                Library::Other
            }
        });
    }

    /// Refuses a method that the member cannot serve. This precedes authentication, which may need a leader, and whose
    /// errors would not make the client move on.
    pub(super) fn check_method(&self, call: &Call, method: Method) -> Result<(), Status> {
        let is_served = match method.rules().restricted {
            Restricted::Never => false,
            Restricted::WithData => self.restriction.serves_data(),
            Restricted::Always => true,
        };
        if is_served && !call.needs_leader { Ok(()) } else { Err(self.refuse(call, method)) }
    }

    /// Refuses the requests of a served method that need a majority.
    pub(super) fn check_request(
        &self,
        call: &Call,
        method: Method,
        message: Bytes,
    ) -> Result<(), Status> {
        if is_linearizable(method, message)? { Err(self.refuse(call, method)) } else { Ok(()) }
    }

    fn library(&self) -> Library {
        self.library.get().copied().unwrap_or(Library::Other)
    }

    /// Closes the connection if its client would otherwise stay with this member.
    fn dismiss(&self) {
        if self.library() != Library::Other {
            self.dismissal.notify_one();
        }
    }

    /// The error for a failed login. The user or the password may be newer than this member's state, so the client
    /// must try the others.
    pub(super) fn refuse_login(&self, error: &Error) -> Status {
        self.dismiss();
        let reason = self.restriction.reason();
        let text =
            format!("{}: {reason}. Its own data refuses the login: {error}", Error::NoLeader);
        Status::new(Code::Unavailable, text)
    }

    /// The error for a call that another member must serve.
    pub(super) fn refuse(&self, call: &Call, method: Method) -> Status {
        self.dismiss();
        if self.library() == Library::EtcdGo {
            // Streams must not get etcd's exact "no leader" either, because it would end the client's watches.
            let is_always_repeated = !method.is_unary()
                || matches!(method, Method::Range | Method::MemberList | Method::Authenticate);
            if !is_always_repeated {
                return Status::new(Code::Unavailable, GO_RETRIES_WRITE);
            }
        } else if call.needs_leader && matches!(self.restriction, Restriction::NoLeader(_)) {
            // Clients that ask for this error compare its text.
            return Error::NoLeader.into();
        }
        Status::new(
            Code::Unavailable,
            format!("{}: {}", Error::NoLeader, self.restriction.reason()),
        )
    }
}

/// Whether a request of a method that can read a member's own state asks for the cluster's instead.
pub(super) fn is_linearizable(method: Method, message: Bytes) -> Result<bool, Status> {
    Ok(match method {
        Method::Range | Method::RangeStream => !grpc::decode::<RangeRequest>(message)?.serializable,
        Method::Txn => !txn::is_serializable(&grpc::decode::<TxnRequest>(message)?),
        Method::MemberList => grpc::decode::<MemberListRequest>(message)?.linearizable,
        _ => false,
    })
}
