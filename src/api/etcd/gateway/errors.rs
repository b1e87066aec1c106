//! Error responses in the format of grpc-gateway.

use http::StatusCode;
use quorate_grpc::{Code, Status};

use super::to_json::write_text;

/// The body of an error response. Fields with default values are omitted.
pub(super) fn json(status: &Status) -> Vec<u8> {
    let mut json = format!("{{\"code\":{},\"message\":", status.code as i32).into_bytes();
    write_text(&status.message, &mut json);
    json.push(b'}');
    json
}

/// The last line of a failed stream.
pub(super) fn line(status: &Status) -> Vec<u8> {
    [b"{\"error\":", &json(status)[..], b"}\n"].concat()
}

/// The HTTP status for a gRPC code.
pub(super) fn http_status(code: Code) -> StatusCode {
    let status = match code {
        Code::Ok => 200,
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(status).expect("they are all in the range")
}

/// A response that cannot be converted is an internal error.
pub(super) fn unconvertible(error: prost::DecodeError) -> Status {
    Status::new(Code::Internal, error.to_string())
}
