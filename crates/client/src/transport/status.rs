//! What a gRPC status says about a request: whether it had an effect, and whether another attempt may succeed.

use std::error::Error;

use tonic::{Code, ConnectError, Status, TimeoutExpired};

use crate::transport::refusal::Refusal;

/// Errors that are always returned before a write is executed. Their status codes alone do not show that.
const EARLY_REFUSALS: [Refusal; 6] = [
    Refusal::NoLeader,
    Refusal::Copy,
    Refusal::Overloaded,
    Refusal::NoRoomForId,
    Refusal::TooLargeToReceive,
    Refusal::ProposalDropped,
];

/// Whether a write certainly had no effect. Returns false if there is any doubt.
///
/// `ResourceExhausted` and `OutOfRange` do not prove that the write was rejected. Both can mean that the response was
/// too large. Also, etcd reports a full database only after it has applied the write that filled the database.
pub(crate) fn had_no_effect(status: &Status) -> bool {
    if is_unsent(status) {
        return true;
    }
    if status.source().is_some() {
        return false;
    }
    let text = status.message();
    match status.code() {
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::Unauthenticated
        | Code::Unimplemented => true,
        Code::OutOfRange => text.starts_with("etcdserver: "),
        _ => EARLY_REFUSALS.iter().any(|early| early.matches(text)),
    }
}

/// Whether the request was never sent, because its connection had been closed and could not be reopened.
pub(crate) fn is_unsent(status: &Status) -> bool {
    // tonic returns this message if the channel's task has exited because its runtime was shut down.
    has_cause::<ConnectError>(status) || status.message().starts_with("Service was not ready")
}

/// Whether the connection failed. A timeout does not count, because it does not show that the member is unreachable.
pub(crate) fn is_transport(status: &Status) -> bool {
    status.source().is_some() && !has_cause::<TimeoutExpired>(status)
}

/// Whether the member is unavailable, by the rules of etcd's client.
pub(crate) fn is_unavailable(status: &Status) -> bool {
    let broken = status.code() == Code::Unknown
        && status.source().is_some_and(|source| source.is::<tonic::transport::Error>());
    // Also count a connection that the server closed after the TLS handshake. Servers do that if the client has no
    // certificate.
    let closed = status.code() == Code::Cancelled && status.source().is_some();
    status.code() == Code::Unavailable || broken || closed
}

/// Whether the member or the connection is at fault, rather than the request. This includes responses that were cut
/// off, and members that are stopping.
pub(crate) fn is_member_failure(status: &Status) -> bool {
    let codes = [Code::Unavailable, Code::Internal, Code::Cancelled, Code::DeadlineExceeded];
    status.source().is_some() || is_unsent(status) || codes.contains(&status.code())
}

/// Whether the same request may succeed later.
pub(crate) fn is_temporary(status: &Status) -> bool {
    let transient = [Refusal::Overloaded, Refusal::Learner, Refusal::NoSpace, Refusal::NotCapable];
    is_member_failure(status)
        || transient.iter().any(|refusal| refusal.is(status))
        // etcd reports dropped proposals as `Unknown`, and the alarm CORRUPT as `DataLoss`.
        || matches!(status.code(), Code::Unknown | Code::DataLoss | Code::Aborted)
        || (status.code() == Code::ResourceExhausted && Refusal::NoMemory.is(status))
}

/// Whether the request timed out, or the member has no leader.
pub(crate) fn is_late(status: &Status) -> bool {
    status.code() == Code::DeadlineExceeded
        || Refusal::TimedOut.is(status)
        || Refusal::NoLeader.is(status)
}

/// Whether the [reason](crate::Failure::reason) of a failure says that the client certificate is missing or was
/// rejected.
pub fn is_certificate_refused(reason: &str) -> bool {
    let alert = reason.split_once("received fatal alert: ").map_or("", |(_, alert)| alert);
    matches!(
        alert,
        "CertificateRequired"
            | "BadCertificate"
            | "UnsupportedCertificate"
            | "CertificateRevoked"
            | "CertificateExpired"
            | "CertificateUnknown"
            | "UnknownCA"
            | "AccessDenied"
    )
}

fn has_cause<T: Error + 'static>(status: &Status) -> bool {
    std::iter::successors(status.source(), |error| (*error).source()).any(|error| error.is::<T>())
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn only_refusals_prove_that_a_write_had_no_effect() {
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        for status in [
            Status::from_error(Box::new(ConnectError(Box::new(refused)))),
            Status::unavailable("etcdserver: no leader"),
            Status::permission_denied("etcdserver: permission denied"),
            Status::out_of_range("etcdserver: mvcc: required revision has been compacted"),
            Status::unknown("etcdserver: too many requests"),
            Status::resource_exhausted("grpc: received message larger than max (11 vs. 10)"),
        ] {
            assert!(had_no_effect(&status), "{status}");
        }
        for status in [
            Status::from_error(Box::new(io::Error::from(io::ErrorKind::ConnectionReset))),
            Status::unavailable("etcdserver: request timed out"),
            Status::unavailable("etcdserver: leader changed"),
            Status::unavailable("etcdserver: server stopped"),
            Status::deadline_exceeded("context deadline exceeded"),
            Status::resource_exhausted("etcdserver: mvcc: database space exceeded"),
            Status::resource_exhausted("grpc: trying to send message larger than max (11 vs. 10)"),
            Status::out_of_range("Error, decoded message length too large"),
            Status::internal("Missing response message."),
        ] {
            assert!(!had_no_effect(&status), "{status}");
        }
    }
}
