//! Both directions of a streaming call: JSON values are converted to gRPC messages, and responses to lines of JSON.
//!
//! **Invariant:** a line is sent in one piece, including its line feed.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame};
use http_body_util::combinators::UnsyncBoxBody;
use quorate_base::memory::{Charge, Consumer};
use quorate_grpc::{Body, Code, FrameBuilder, Status, read_status, take_message};
use quorate_proto::describe::Message;

use super::scanner::Values;
use super::{errors, from_json, to_json};

/// The body of an HTTP request or WebSocket.
pub(super) type TextBody = UnsyncBoxBody<Bytes, String>;

/// The request body of the gateway's gRPC call.
pub(super) enum CallBody {
    /// A single message.
    One(Option<Bytes>),
    /// One message for each JSON value, as it arrives.
    Many(JsonRequests),
}

/// A stream of JSON values that are converted to messages.
pub(super) struct JsonRequests {
    /// `None` after the client has half-closed the stream.
    pub(super) body: Option<TextBody>,
    pub(super) values: Values,
    pub(super) message: &'static Message,
    /// The maximum size of a JSON value. A larger value ends the stream of requests.
    pub(super) bytes_max: usize,
    /// Accounts for the memory of `values`.
    pub(super) memory: Charge,
}

impl HttpBody for CallBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match &mut *self {
            CallBody::One(message) => message.take(),
            CallBody::Many(incoming) => ready!(incoming.poll_next(context)),
        };
        Poll::Ready(next.map(|message| Ok(Frame::data(message))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, CallBody::One(None))
    }
}

impl JsonRequests {
    /// The next message with its gRPC length prefix. `None` after the last message.
    ///
    /// As in etcd, an invalid value ends the stream of requests as if the body had ended.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        loop {
            let next = match self.body {
                Some(_) => self.values.next(),
                None => self.values.last(),
            };
            self.memory.hold(self.values.pending_bytes());
            match (next, &mut self.body) {
                (Ok(Some(json)), _) => {
                    let message = from_json::read_message(self.message, &json);
                    return Poll::Ready(message.ok().map(|message| framed(&message)));
                }
                (Ok(None), Some(body)) if self.values.pending_bytes() <= self.bytes_max => {
                    match ready!(Pin::new(body).poll_frame(context)) {
                        Some(Ok(frame)) => {
                            if let Ok(data) = frame.into_data() {
                                self.values.push(&data);
                            }
                        }
                        Some(Err(_)) | None => self.body = None,
                    }
                }
                _ => return Poll::Ready(None),
            }
        }
    }
}

/// Adds the gRPC prefix to an encoded message.
pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut frame = FrameBuilder::with_capacity(message.len());
    frame.buffer().extend_from_slice(message);
    frame.finish()
}

/// The responses of a stream, as one line of JSON each.
pub(super) struct Lines {
    body: Body,
    message: &'static Message,
    buffer: BytesMut,
    first: Option<Bytes>,
    has_ended: bool,
    memory: Consumer,
}

impl Lines {
    /// Converts the responses in `body`. Waits for the first one.
    ///
    /// # Errors
    /// If the call fails before its first response.
    pub(super) async fn start(
        body: Body,
        message: &'static Message,
        memory: &Consumer,
    ) -> Result<Lines, Status> {
        let buffer = BytesMut::new();
        let mut lines =
            Lines { body, message, buffer, first: None, has_ended: false, memory: memory.clone() };
        lines.first = poll_fn(|context| lines.poll_line(context)).await.transpose()?;
        Ok(lines)
    }

    /// Whether the call has ended without a response.
    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    /// The next line, or the status of a failed call. `None` after the end.
    fn poll_line(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            match take_message(&mut self.buffer, usize::MAX) {
                Ok(Some((_, message))) => return Poll::Ready(Some(self.line(&message))),
                Ok(None) => {}
                Err(status) => return Poll::Ready(Some(Err(status))),
            }
            if self.has_ended {
                return Poll::Ready(None);
            }
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            let Some(Ok(frame)) = frame else {
                self.has_ended = true;
                continue;
            };
            match frame.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(frame) => {
                    self.has_ended = true;
                    let trailers = frame.into_trailers().unwrap_or_else(|_| HeaderMap::new());
                    let status = read_status(&trailers);
                    if status.code != Code::Ok {
                        return Poll::Ready(Some(Err(status)));
                    }
                }
            }
        }
    }

    fn line(&self, message: &[u8]) -> Result<Bytes, Status> {
        let mut line = Vec::with_capacity(message.len() * 2);
        line.extend_from_slice(b"{\"result\":");
        to_json::write_message(self.message, message, &mut line).map_err(errors::unconvertible)?;
        line.extend_from_slice(b"}\n");
        Ok(Charge::new(&self.memory).attach(line.into()))
    }
}

impl HttpBody for Lines {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        let next = ready!(self.poll_line(context));
        let line = next.map(|line| line.unwrap_or_else(|status| errors::line(&status).into()));
        Poll::Ready(line.map(|line| Ok(Frame::data(line))))
    }
}
