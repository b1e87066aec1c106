//! Converts the errors of this member to AWS errors.

use quorate_dynamodb::{Error, ErrorKind};
use quorate_member::Error as MemberError;
use quorate_state::RequestError;

use super::service::DynamoDbError;

/// This member is overloaded. The request was not executed.
pub(super) fn throttled() -> Error {
    from_member(&MemberError::TooManyRequests)
}

pub(super) fn to_aws_error(error: DynamoDbError) -> Error {
    match error {
        DynamoDbError::Refused(refusal) => *refusal,
        DynamoDbError::Failed(error) => from_member(&error),
    }
}

/// Converts `error` to an AWS error. SDKs retry a request after `Throttling` and `InternalServer`, but not after the
/// other errors.
pub(super) fn from_member(error: &MemberError) -> Error {
    let (kind, result) = match error {
        MemberError::NoLeader
        | MemberError::TimeoutNoLeader
        | MemberError::TooManyRequests
        | MemberError::NoMemory
        | MemberError::OutOfMemory(_)
        | MemberError::NotCapable => (ErrorKind::Throttling, "the request was not executed"),
        MemberError::Request(RequestError::NoSpace) => {
            let message = "Collection size exceeded: the disk of the cluster is full.";
            return Error::new(ErrorKind::ItemCollectionSizeLimitExceeded, message);
        }
        MemberError::Request(RequestError::RequestTooLarge) => {
            (ErrorKind::Validation, "the request was not executed")
        }
        // The request was refused, for example because the CORRUPT alarm is active.
        MemberError::Request(_) => (ErrorKind::InternalServer, "the request was not executed"),
        _ => (ErrorKind::InternalServer, "it is unknown whether the request was executed"),
    };
    Error::new(kind, format!("{error}; {result}"))
}
