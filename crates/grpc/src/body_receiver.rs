//! Receives the bodies of plain HTTP requests, which have to be complete before they can be decoded. Unlike a gRPC
//! message, such a body does not begin with its size.
//!
//! Receiving a body has a timeout, so that slow or stalled clients cannot tie up memory that other requests need.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body::Body;
use http_body_util::BodyExt;
use quorate_tasks::clock;

/// The timeout for receiving a whole body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The time within which a client has to send more of a body.
const BODY_STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a body could not be received.
#[derive(Debug, PartialEq, Eq)]
pub enum ReceiveError {
    /// The client is too slow.
    TooSlow,
    /// The client has disconnected or has violated the protocol.
    Failed(String),
}

/// A body that is being received.
pub struct IncomingBody<B> {
    body: B,
    deadline: Instant,
}

impl<B: Body<Data = Bytes, Error: ToString> + Unpin> IncomingBody<B> {
    /// Begins to receive `body`.
    pub fn new(body: B) -> Self {
        IncomingBody { body, deadline: clock::now() + BODY_TIMEOUT }
    }

    /// The next part; `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ReceiveError> {
        loop {
            let left = self.deadline.saturating_duration_since(clock::now());
            let frame = tokio::time::timeout(left.min(BODY_STALL_TIMEOUT), self.body.frame()).await;
            let Some(frame) = frame.map_err(|_| ReceiveError::TooSlow)? else { return Ok(None) };
            let frame = frame.map_err(|error| ReceiveError::Failed(error.to_string()))?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
    }

    /// Receives and discards the rest of a refused request, up to `bytes_max` bytes. Many clients read the response
    /// only after they have sent everything.
    pub async fn discard(mut self, bytes_max: usize) {
        let mut bytes = 0;
        while bytes <= bytes_max
            && let Ok(Some(data)) = self.next().await
        {
            bytes += data.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;

    /// Regression: for a whole minute, eight stalled uploads held all the memory that request bodies may use.
    #[tokio::test(start_paused = true)]
    async fn stalled_bodies_end_soon() {
        type Part = Result<Frame<Bytes>, Infallible>;
        let mut body = IncomingBody::new(StreamBody::new(futures_util::stream::pending::<Part>()));
        let begun = clock::now();
        assert_eq!(body.next().await, Err(ReceiveError::TooSlow));
        assert_eq!(clock::now() - begun, BODY_STALL_TIMEOUT);
    }
}
