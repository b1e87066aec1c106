//! Receives the bodies of plain HTTP requests, which have to be complete before they can be decoded. Unlike a gRPC
//! message, such a body does not begin with its size.
//!
//! Slow and stalled clients must not use up the memory for other requests. So there are limits for the time that a body
//! takes, and for the total size of the bodies that are being received. The JSON gateway and DynamoDB's API each have
//! one receiver per worker thread. The caller can keep the memory reserved while it executes the request: see
//! `IncomingBody::into_reservation`.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Extensions;
use http_body::Body;
use http_body_util::BodyExt;
use parking_lot::Mutex;

use crate::clock;
use crate::member::client_network;

/// The maximum total size of the bodies that a receiver is receiving. Bodies beyond it are refused.
const RECEIVED_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The maximum total size of the bodies from one client network, so that one client cannot block all others.
const RECEIVED_PER_CLIENT_MAX: usize = RECEIVED_BYTES_MAX / 2;

/// The timeout for receiving a whole body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The time within which a client has to send more of a body.
const BODY_STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a body is not received.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReceiveError {
    /// Other requests use all the memory that is available for bodies.
    Busy,
    /// The client is too slow.
    TooSlow,
    /// The client has disconnected or has violated the protocol.
    Failed(String),
}

/// The bodies that one API is receiving on a worker thread.
#[derive(Debug, Default)]
pub(crate) struct BodyReceiver(Mutex<Received>);

#[derive(Debug, Default)]
struct Received {
    bytes: usize,
    by_client: HashMap<Option<IpAddr>, usize>,
}

/// A body that is being received.
pub(crate) struct IncomingBody<'a, B> {
    body: B,
    /// Memory for the parts that the caller keeps.
    reserved: Reservation<'a>,
    deadline: Instant,
}

/// Memory that is reserved for a body until this is dropped.
pub(crate) struct Reservation<'a> {
    receiver: &'a BodyReceiver,
    from: Option<IpAddr>,
    bytes: usize,
}

impl BodyReceiver {
    /// Begins to receive `body`. `request` are the extensions of its request, with the client's address.
    pub(crate) fn receive<B>(&self, request: &Extensions, body: B) -> IncomingBody<'_, B> {
        let from = request.get().map(|address: &SocketAddr| client_network(address.ip()));
        let reserved = Reservation { receiver: self, from, bytes: 0 };
        IncomingBody { body, reserved, deadline: clock::now() + BODY_TIMEOUT }
    }
}

impl<B: Body<Data = Bytes, Error: ToString> + Unpin> IncomingBody<'_, B> {
    /// The next part; `None` after the last one.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, ReceiveError> {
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
    pub(crate) async fn discard(mut self, bytes_max: usize) {
        self.release();
        let mut bytes = 0;
        while bytes <= bytes_max
            && let Ok(Some(data)) = self.next().await
        {
            bytes += data.len();
        }
    }

    /// Reserves memory for a part that is kept until the body is complete.
    pub(crate) fn keep(&mut self, bytes: usize) -> Result<(), ReceiveError> {
        if self.reserved.bytes == 0 && self.body.is_end_stream() {
            // Most bodies arrive in one part. Such a body is already complete, so it needs no reservation.
            return Ok(());
        }
        self.reserved.add(bytes)
    }
}

impl<'a, B> IncomingBody<'a, B> {
    /// Releases the reserved memory. The caller must already have dropped the parts received so far.
    pub(crate) fn release(&mut self) {
        self.reserved.release();
    }

    /// Keeps at least `bytes` reserved after the body has been received.
    pub(crate) fn into_reservation(self, bytes: usize) -> Result<Reservation<'a>, ReceiveError> {
        let mut reserved = self.reserved;
        if bytes > reserved.bytes {
            reserved.add(bytes - reserved.bytes)?;
        }
        Ok(reserved)
    }
}

impl Reservation<'_> {
    /// Reserves `bytes` more. This always succeeds if no other body holds memory, because the size of each request is
    /// limited separately.
    fn add(&mut self, bytes: usize) -> Result<(), ReceiveError> {
        self.bytes += bytes;
        let mut received = self.receiver.0.lock();
        received.bytes += bytes;
        let of_client = received.by_client.entry(self.from).or_default();
        *of_client += bytes;
        let fits = |bytes: usize, max| bytes <= max || bytes == self.bytes;
        let is_free =
            fits(*of_client, RECEIVED_PER_CLIENT_MAX) && fits(received.bytes, RECEIVED_BYTES_MAX);
        if is_free { Ok(()) } else { Err(ReceiveError::Busy) }
    }

    fn release(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if bytes == 0 {
            return;
        }
        let mut received = self.receiver.0.lock();
        received.bytes -= bytes;
        if let Some(of_client) = received.by_client.get_mut(&self.from) {
            *of_client -= bytes;
            if *of_client == 0 {
                received.by_client.remove(&self.from);
            }
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;

    fn request(host: u8) -> Extensions {
        let mut request = Extensions::new();
        request.insert(SocketAddr::from(([10, 0, 0, host], 1)));
        request
    }

    /// Regression: eight uploads that never ended took all memory for bodies for a minute.
    #[tokio::test(start_paused = true)]
    async fn stalled_bodies_leave_memory_to_others_and_end_soon() {
        let receiver = BodyReceiver::default();
        type Part = Result<Frame<Bytes>, Infallible>;
        let unfinished = || StreamBody::new(futures_util::stream::pending::<Part>());
        let mut first = receiver.receive(&request(1), unfinished());
        first.keep(RECEIVED_PER_CLIENT_MAX + 1).expect("a single body has enough");
        let mut second = receiver.receive(&request(1), unfinished());
        assert_eq!(second.keep(1), Err(ReceiveError::Busy));
        drop(second);
        let mut other = receiver.receive(&request(2), unfinished());
        other.keep(1).unwrap();
        let begun = clock::now();
        assert_eq!(first.next().await, Err(ReceiveError::TooSlow));
        assert_eq!(clock::now() - begun, BODY_STALL_TIMEOUT);
        // A body that was received in one part counts from now on.
        let received = receiver.receive(&request(2), unfinished()).into_reservation(5).unwrap();
        assert_eq!(receiver.0.lock().bytes, RECEIVED_PER_CLIENT_MAX + 1 + 1 + 5);
        drop((first, other, received));
        assert_eq!(receiver.0.lock().bytes, 0);
        assert!(receiver.0.lock().by_client.is_empty());
    }
}
