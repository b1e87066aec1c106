//! gRPC codes of all errors, as in etcd's `rpctypes`.

use quorate_member::{ContinuousError, Error};
use quorate_proto::quorate::peer::ChangeRefusal;
use quorate_proto::reason::Reason;
use quorate_state::{AuthError, CopyError, RequestError};

use super::{Code, ReceiveError, Status};

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        Status::new(request_error_code(&error), error.to_string())
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let code = match &error {
            Error::Request(refusal) => request_error_code(refusal),
            Error::NoLeader
            | Error::LeaderChanged
            | Error::Timeout
            | Error::TimeoutLeaderFailure
            | Error::TimeoutApplied
            | Error::Members(
                ChangeRefusal::None | ChangeRefusal::Unknown | ChangeRefusal::Unhealthy,
            )
            | Error::Stopped => Code::Unavailable,
            Error::Canceled => Code::Cancelled,
            Error::TimeoutNoLeader => Code::DeadlineExceeded,
            Error::Members(ChangeRefusal::MembersChanged) => Code::Aborted,
            Error::Members(ChangeRefusal::NotFound) => Code::NotFound,
            // etcd's `rpctypes` declares this error with another code, but the etcd server sends it as Unknown.
            Error::Members(ChangeRefusal::NotEnoughStarted) => Code::Unknown,
            Error::NotLeader
            | Error::BadLeaderTransferee
            | Error::NotCapable
            // Keep etcd's code and text here: clientv3 tries the next endpoint only if both match.
            | Error::NotSupportedForLearner
            | Error::Members(_) => Code::FailedPrecondition,
            // The etcd server sends these errors as Unknown, although etcd's `rpctypes` gives them another code or
            // none.
            Error::TooManyRequests | Error::TimeoutLeaderTransfer | Error::Password(_) => {
                Code::Unknown
            }
            Error::NoMemory | Error::OutOfMemory(_) => Code::ResourceExhausted,
            Error::Storage(_) => Code::Unavailable,
        };
        Status::new(code, error.to_string())
    }
}

impl From<ContinuousError> for Status {
    fn from(error: ContinuousError) -> Status {
        let reason = match error {
            ContinuousError::Attempt(error) => return error.into(),
            ContinuousError::Purged(_) => Reason::LogPurged,
            ContinuousError::OtherHistory(_) => Reason::OtherHistory,
        };
        Status { reason: Some(reason), ..Status::new(Code::OutOfRange, error.to_string()) }
    }
}

impl From<ReceiveError> for Status {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::TooSlow => {
                Status::new(Code::Cancelled, "timed out while receiving the request body")
            }
            ReceiveError::Failed(error) => Status::new(Code::Cancelled, error),
        }
    }
}

/// The gRPC code of a deterministic error, which every member computes alike.
fn request_error_code(error: &RequestError) -> Code {
    match error {
        RequestError::EmptyKey
        | RequestError::KeyNotFound
        | RequestError::ValueProvided
        | RequestError::LeaseProvided
        | RequestError::TooManyOps
        | RequestError::DuplicateKey
        | RequestError::InvalidSortOption
        | RequestError::RequestIdReused
        | RequestError::RollbackRevision
        | RequestError::RollbackTooLarge
        | RequestError::ImportOrder
        | RequestError::ImportRanges
        | RequestError::ImportTooLarge
        | RequestError::RetentionInvalid
        | RequestError::RequestTooLarge => Code::InvalidArgument,
        RequestError::Compacted
        | RequestError::Purged
        | RequestError::Evicted
        | RequestError::FutureRev
        | RequestError::LeaseTtlTooLarge
        | RequestError::TimeUnknown => Code::OutOfRange,
        RequestError::LeaseNotFound | RequestError::RetentionNotFound => Code::NotFound,
        RequestError::LeaseExists
        | RequestError::DowngradeInProcess
        | RequestError::RetentionFull => Code::FailedPrecondition,
        // The same code as for `Error::TooManyRequests`.
        RequestError::EntryFull => Code::Unknown,
        RequestError::NoSpace
        | RequestError::NoSpaceToDelete
        | RequestError::NoMemory
        | RequestError::HistoryFull
        | RequestError::TooExpensive
        | RequestError::TooManyRequestIds => Code::ResourceExhausted,
        RequestError::RollbackOutdated => Code::Aborted,
        RequestError::Corrupt => Code::DataLoss,
        // A client that has reached a copy too early is to try again.
        RequestError::Copy(CopyError::ReadOnly) => Code::Unavailable,
        RequestError::Copy(CopyError::Malformed) => Code::InvalidArgument,
        RequestError::Copy(_) => Code::FailedPrecondition,
        RequestError::Auth(refusal) => auth_error_code(refusal),
    }
}

fn auth_error_code(refusal: &AuthError) -> Code {
    match refusal {
        AuthError::RootUserNotExist
        | AuthError::RootRoleNotExist
        | AuthError::UserExists
        | AuthError::UserNotFound
        | AuthError::RoleExists
        | AuthError::RoleNotFound
        | AuthError::RoleNotGranted
        | AuthError::PermissionNotGranted
        | AuthError::NotEnabled => Code::FailedPrecondition,
        AuthError::UserEmpty
        | AuthError::RoleEmpty
        | AuthError::Failed
        | AuthError::PermissionNotGiven
        | AuthError::InvalidManagement
        | AuthError::OldRevision => Code::InvalidArgument,
        AuthError::PermissionDenied => Code::PermissionDenied,
        AuthError::InvalidToken => Code::Unauthenticated,
        AuthError::NoPassword | AuthError::VerifyOnly => Code::Unknown,
    }
}
