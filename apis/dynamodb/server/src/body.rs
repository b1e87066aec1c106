//! Receives the bodies of requests, with a limit for their size.

use bytes::{Bytes, BytesMut};
use hyper::body::{Body as _, Incoming};
use quorate_base::limits;
use quorate_base::memory::Charge;
use quorate_grpc::{IncomingBody, ReceiveError};

/// An oversized body is still read and discarded up to this size, because many clients read the response only after
/// they have sent everything.
pub(super) const DISCARDED_BYTES_MAX: usize = 4 * limits::DYNAMODB_REQUEST_BYTES_MAX;

/// Why a body could not be received.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BodyError {
    TooLarge,
    /// The member currently has no memory for the body.
    Busy,
    Failed(ReceiveError),
}

impl From<ReceiveError> for BodyError {
    fn from(error: ReceiveError) -> BodyError {
        BodyError::Failed(error)
    }
}

/// Receives a complete body. It is charged to `memory`.
pub(super) async fn receive(body: Incoming, memory: &mut Charge) -> Result<Bytes, BodyError> {
    let bytes_max = limits::DYNAMODB_REQUEST_BYTES_MAX;
    let announced = body.size_hint().lower();
    if announced > DISCARDED_BYTES_MAX as u64 {
        return Err(BodyError::TooLarge);
    }
    let is_too_large = announced > bytes_max as u64;
    let mut first = Bytes::new();
    let mut rest = BytesMut::new();
    let mut received = 0;
    let mut body = IncomingBody::new(body);
    while let Some(data) = body.next().await? {
        received += data.len();
        if received > DISCARDED_BYTES_MAX {
            return Err(BodyError::TooLarge);
        }
        if is_too_large || received > bytes_max {
            first = Bytes::new();
            rest = BytesMut::new();
            memory.hold(0);
            continue;
        }
        if !memory.try_hold_more(data.len()) {
            drop((first, rest));
            memory.hold(0);
            body.discard(DISCARDED_BYTES_MAX).await;
            return Err(BodyError::Busy);
        }
        // Most bodies arrive in one piece, which needs no copy.
        if first.is_empty() && rest.is_empty() {
            first = data;
        } else {
            rest.extend_from_slice(&std::mem::take(&mut first));
            rest.extend_from_slice(&data);
        }
    }
    if received > bytes_max {
        return Err(BodyError::TooLarge);
    }
    Ok(if rest.is_empty() { first } else { rest.freeze() })
}
