//! The request messages of a stream.
//!
//! Limits, compression and errors are the same as for unary calls. At most one HTTP/2 frame is read ahead, so a client
//! that sends faster than it is served is limited by flow control.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;

use super::call::Call;
use super::message::{self, PREFIX_BYTES, UNEXPECTED_EOF};
use super::status::{Code, Status};

/// The body of a request: from hyper, or from a simulated network.
pub trait RequestBody:
    http_body::Body<Data = Bytes, Error: fmt::Display> + Send + Unpin + 'static
{
}

impl<B> RequestBody for B where
    B: http_body::Body<Data = Bytes, Error: fmt::Display> + Send + Unpin + 'static
{
}

/// The requests of a bidirectional stream.
#[derive(Debug)]
pub(crate) struct RequestStream<B> {
    call: Call,
    /// `None` after the client has ended its side.
    body: Option<B>,
    buffer: BytesMut,
    bytes_max: usize,
    has_failed: bool,
}

impl<B: RequestBody> RequestStream<B> {
    pub(super) fn new(call: Call, body: B, bytes_max: usize) -> Self {
        let buffer = BytesMut::new();
        RequestStream { call, body: Some(body), buffer, bytes_max, has_failed: false }
    }

    /// The next message. `None` after the client has ended its side, or after an error. The call has to end with that
    /// error. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        if self.has_failed {
            return None;
        }
        let next = self.receive().await.transpose();
        self.has_failed = matches!(next, Some(Err(_)));
        next
    }

    async fn receive(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(framed) = take_message(&mut self.buffer, self.bytes_max)? {
                let (flag, message) = framed;
                return self.call.decompress(flag, message, self.bytes_max).map(Some);
            }
            let Some(body) = &mut self.body else { return self.ended() };
            match body.frame().await {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.buffer.extend_from_slice(&data),
                    // Trailers sent by a client are ignored.
                    Err(_) => self.body = None,
                },
                Some(Err(error)) => {
                    return Err(Status::new(Code::Cancelled, error.to_string()));
                }
                None => self.body = None,
            }
        }
    }

    /// As in grpc-go: an incomplete prefix at the end is ignored, an incomplete message is an error.
    fn ended(&self) -> Result<Option<Bytes>, Status> {
        if self.buffer.len() < PREFIX_BYTES {
            return Ok(None);
        }
        Err(Status::new(Code::Internal, UNEXPECTED_EOF))
    }
}

/// Removes a complete message from the start of `buffer`. Returns it with its compression flag.
pub(crate) fn take_message(
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<(u8, Bytes)>, Status> {
    let Some(announced) = message::message_bytes(buffer) else { return Ok(None) };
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
