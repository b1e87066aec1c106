//! The errors of requests for the data of an API.

use http::StatusCode;
use quorate_member::Error;
use quorate_state::{AuthError, RequestError};

/// Why a request has no result. The page shows the message.
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl Refusal {
    pub(super) fn invalid(message: impl Into<String>) -> Refusal {
        Refusal { status: StatusCode::BAD_REQUEST, message: message.into() }
    }

    pub(super) fn denied(message: impl Into<String>) -> Refusal {
        Refusal { status: StatusCode::FORBIDDEN, message: message.into() }
    }

    pub(super) fn missing(message: impl Into<String>) -> Refusal {
        Refusal { status: StatusCode::NOT_FOUND, message: message.into() }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        let status = match &error {
            Error::Request(RequestError::Auth(AuthError::PermissionDenied)) => {
                StatusCode::FORBIDDEN
            }
            Error::Request(_) => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Refusal { status, message: error.to_string() }
    }
}
