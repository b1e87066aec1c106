//! The request messages of a stream.
//!
//! Limits, compression and errors are the same as for unary calls. The stream reads only a little ahead, so HTTP/2 flow
//! control applies backpressure to a client that sends faster than it is served.

use std::convert::Infallible;

use bytes::{Buf, Bytes, BytesMut};
use http_body::Frame;
use http_body_util::BodyExt;
use quorate_base::memory::{Charge, Consumer};
use quorate_member::time_slice;

use super::call::Call;
use super::message::{self, RequestBody, UNEXPECTED_EOF};
use super::prefix::{PREFIX_BYTES, message_bytes};
use super::status::{Code, Status};

/// The flow-control window of a client's stream: how many bytes of requests the connection buffers for that stream.
pub const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;

/// While its handler is paused, a stream reads this many bytes ahead to find out whether the client is still sending.
const READ_AHEAD_BYTES: usize = 16 * 1024;

/// The requests of a bidirectional stream.
#[derive(Debug)]
pub struct RequestStream<B> {
    call: Call,
    /// `None` after the client has half-closed the stream.
    body: Option<B>,
    buffer: BytesMut,
    bytes_max: usize,
    has_failed: bool,
    /// The error of the body, if it has failed.
    error: Option<Status>,
    memory: Charge,
}

impl<B: RequestBody> RequestStream<B> {
    pub(super) fn new(call: Call, body: B, bytes_max: usize, memory: &Consumer) -> Self {
        let buffer = BytesMut::new();
        let memory = Charge::new(memory);
        let body = Some(body);
        RequestStream { call, body, buffer, bytes_max, has_failed: false, error: None, memory }
    }

    /// The next message. `None` after the client has half-closed the stream, or after an error. The caller must end the
    /// call with that error. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        if self.has_failed {
            return None;
        }
        time_slice::yield_if_over().await;
        let next = self.receive().await.transpose();
        self.has_failed = matches!(next, Some(Err(_)));
        next
    }

    /// Call this while the handler is not taking requests. Charges the memory of the requests that arrive meanwhile.
    /// Never completes. Cancel-safe.
    pub async fn pause(&mut self) -> Infallible {
        while self.body.is_some() && self.buffer.len() < READ_AHEAD_BYTES {
            self.read_frame().await;
        }
        if self.body.is_some() {
            // Assume a full flow-control window: the connection does not report how much more it has buffered.
            self.memory.hold(self.buffer.len() + STREAM_WINDOW_BYTES as usize);
        }
        std::future::pending().await
    }

    async fn receive(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let taken = take_message(&mut self.buffer, self.bytes_max)?;
            self.memory.hold(self.buffer.len());
            if let Some((flag, message)) = taken {
                return self.call.decompress(flag, message, self.bytes_max).map(Some);
            }
            if self.body.is_none() {
                return self.error.take().map_or_else(|| self.ended(), Err);
            }
            self.read_frame().await;
        }
    }

    async fn read_frame(&mut self) {
        let Some(body) = &mut self.body else { return };
        match body.frame().await.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => self.buffer.extend_from_slice(&data),
            // Trailers sent by a client are ignored.
            Some(Ok(Err(_))) | None => self.body = None,
            Some(Err(error)) => {
                self.error = Some(Status::new(Code::Cancelled, error.to_string()));
                self.body = None;
            }
        }
    }

    /// Handles the end of the stream. As in grpc-go, an incomplete prefix is ignored, but an incomplete message is an
    /// error.
    fn ended(&self) -> Result<Option<Bytes>, Status> {
        if self.buffer.len() < PREFIX_BYTES {
            return Ok(None);
        }
        Err(Status::new(Code::Internal, UNEXPECTED_EOF))
    }
}

/// Removes a complete message from the start of `buffer`. Returns it with its compression flag.
pub fn take_message(
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<(u8, Bytes)>, Status> {
    let Some(announced) = message_bytes(buffer) else { return Ok(None) };
    message::check_size(announced, bytes_max)?;
    if buffer.len() < PREFIX_BYTES + announced {
        return Ok(None);
    }
    let flag = buffer[0];
    buffer.advance(PREFIX_BYTES);
    let message = buffer.split_to(announced).freeze();
    if buffer.is_empty() {
        // An idle stream keeps no buffer.
        *buffer = BytesMut::new();
    }
    Ok(Some((flag, message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_stream_into_messages() {
        let mut buffer = BytesMut::new();
        let mut taken = Vec::new();
        for byte in b"\0\0\0\0\x01a\x01\0\0\0\x02bc\0\0\0\0\0\0\0" {
            buffer.extend_from_slice(&[*byte]);
            taken.extend(take_message(&mut buffer, 2).unwrap());
        }
        let messages = [(0, Bytes::from("a")), (1, Bytes::from("bc")), (0, Bytes::new())];
        assert_eq!(taken, messages);
        assert_eq!(buffer.len(), 2);
    }

    #[test]
    fn refuses_too_large_message_by_its_prefix() {
        let mut buffer = BytesMut::from(&b"\0\0\0\0\x03"[..]);
        let status = take_message(&mut buffer, 2).unwrap_err();
        assert_eq!(status.code, Code::ResourceExhausted);
    }
}
