//! A minimal gRPC server on hyper's HTTP/2.
//!
//! Framing is most of the cost of a small request, so there is no middleware, boxed future or interceptor: one frame
//! in, one frame and the trailers out. Codes and texts of framing errors are grpc-go's, because etcd's users see them.
//!
//! - `call`: the headers of a call. `message`: messages with their length prefix. `gzip`: compressed messages.
//! - `requests`, `responses`: both directions of a stream.
//! - `deadline`: `grpc-timeout`. `status`: codes and texts.
//! - `unknown_fields`: messages that Go's parser accepts and prost rejects.
//! - `body_receiver`: bodies of requests that are not gRPC, for the JSON gateway and DynamoDB's API.
//! - `offload`: conversions that are too large for the worker thread.
//! - this file: response bodies.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};

use crate::memory::{Charge, Consumer};
use crate::tasks;

mod body_receiver;
mod call;
mod deadline;
mod gzip;
mod message;
mod offload;
mod requests;
mod responses;
mod status;
mod unknown_fields;

pub(crate) use body_receiver::{IncomingBody, ReceiveError};
pub use call::CommonName;
pub(crate) use call::{Call, Credentials, Encoding, Rejection, quoted};
pub(crate) use deadline::Deadlines;
pub(crate) use message::{
    FrameBuilder, PREFIX_BYTES, ReceivedMessage, check_response_size, check_size,
    check_stream_message_size, decode, decode_in_stream, encode, to_stream_status,
};
pub(crate) use offload::{is_inline, offload};
pub use requests::RequestBody;
pub(crate) use requests::{RequestStream, STREAM_WINDOW_BYTES, take_message};
pub use responses::ResponseQueue;
pub(crate) use responses::{Disconnected, MethodMetrics, ResponseSender};
pub use status::{Code, Status};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// The body of a response on the client port.
pub enum Body {
    /// No body.
    Empty,
    /// A plain HTTP body.
    Full(Option<Bytes>),
    /// One gRPC message, then an OK status.
    Unary(Option<Bytes>),
    /// The trailers of a unary response.
    Trailers(Option<Box<HeaderMap>>),
    /// The responses of a stream.
    Stream(ResponseQueue),
    /// The responses of a stream as lines of JSON, made by the gateway.
    Lines(Pin<Box<dyn HttpBody<Data = Bytes, Error = Infallible> + Send>>),
}

impl Body {
    /// Counts a complete body with `memory` until it has been sent. Streams count their own memory.
    pub(crate) fn charged(self, memory: Charge) -> Body {
        match self {
            Body::Full(Some(content)) => Body::Full(Some(memory.attach(content))),
            Body::Unary(Some(message)) => Body::Unary(Some(memory.attach(message))),
            other => other,
        }
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match &mut *self {
            Body::Empty => Poll::Ready(None),
            Body::Full(content) => Poll::Ready(content.take().map(|bytes| Ok(Frame::data(bytes)))),
            Body::Unary(message) => {
                let frame = message.take().map(|bytes| Ok(Frame::data(bytes)));
                *self = Body::Trailers(Some(Box::new(ok_trailers())));
                Poll::Ready(frame)
            }
            Body::Trailers(trailers) => {
                Poll::Ready(trailers.take().map(|map| Ok(Frame::trailers(*map))))
            }
            Body::Stream(queue) => queue.poll_frame(context).map(|frame| frame.map(Ok)),
            Body::Lines(lines) => lines.as_mut().poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Body::Empty | Body::Full(None) | Body::Trailers(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Empty => SizeHint::with_exact(0),
            Body::Full(content) => {
                SizeHint::with_exact(content.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            _ => SizeHint::default(),
        }
    }
}

fn ok_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

fn status_headers(status: &Status) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(4);
    headers.insert(GRPC_STATUS, HeaderValue::from(status.code as i32));
    if !status.message.is_empty() {
        let text = percent_encode(&status.message);
        let value = HeaderValue::from_str(&text).expect("percent-encoded text is visible ASCII");
        headers.insert(GRPC_MESSAGE, value);
    }
    headers
}

/// Percent-encodes `grpc-message`: escapes `%` and everything except printable ASCII.
fn percent_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b' '..=b'$' | b'&'..=b'~' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

/// The status in headers or trailers; OK if there is none.
pub(crate) fn read_status(fields: &HeaderMap) -> Status {
    let text = |name: HeaderName| {
        fields.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    };
    let code = text(GRPC_STATUS).parse().map_or(Code::Ok, Code::from_i32);
    Status::new(code, percent_decode(text(GRPC_MESSAGE)))
}

/// The inverse of [`percent_encode`].
pub(crate) fn percent_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8().unwrap_or_default().into_owned()
}

/// Limits of a stream.
#[derive(Debug, Clone)]
pub(crate) struct StreamLimits {
    /// Largest request message.
    pub(crate) request_bytes_max: usize,
    /// Largest response message.
    pub(crate) response_bytes_max: usize,
    /// Approximate size of the buffered responses at which the handler has to wait.
    pub(crate) buffered_bytes_max: usize,
    /// The connection, which is charged for the buffers.
    pub(crate) memory: Consumer,
}

/// Larger responses are compressed on another thread.
const GZIP_INLINE_BYTES_MAX: usize = 256 * 1024;

const PLAIN_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

impl Call {
    /// A successful unary response. `message` includes its prefix.
    pub(crate) fn response(&self, message: Bytes) -> Response<Body> {
        match self.encoding {
            Encoding::Gzip => self.with_body(Body::Unary(Some(gzip::compress(&message)))),
            Encoding::Identity | Encoding::Unknown(_) => self.with_body(Body::Unary(Some(message))),
        }
    }

    /// Whether [`Call::response`] would block the worker thread for long.
    pub(crate) fn compresses_slowly(&self, message: &Bytes) -> bool {
        self.encoding == Encoding::Gzip && message.len() > GZIP_INLINE_BYTES_MAX
    }

    /// Like [`Call::response`], on another thread.
    pub(crate) async fn large_response(&self, message: Bytes) -> Response<Body> {
        match tasks::spawn_blocking(move || gzip::compress(&message)).await {
            Ok(compressed) => self.with_body(Body::Unary(Some(compressed))),
            Err(_) => {
                let status = Status::new(Code::Unavailable, "etcdserver: server stopped");
                self.error_response(&status)
            }
        }
    }

    /// Opens both directions of a bidirectional stream. The first two results are for the handler; the queue is for
    /// [`Call::stream_response`].
    pub(crate) fn open<B: RequestBody>(
        &self,
        body: B,
        limits: StreamLimits,
        metrics: MethodMetrics,
    ) -> Result<(RequestStream<B>, ResponseSender, ResponseQueue), Status> {
        self.check_encoding()?;
        let requests =
            RequestStream::new(self.clone(), body, limits.request_bytes_max, &limits.memory);
        let (responses, queue) = self.stream(limits, metrics);
        Ok((requests, responses, queue))
    }

    /// Opens a stream of responses. The handler gets the sender; the queue is for [`Call::stream_response`].
    pub(crate) fn stream(
        &self,
        limits: StreamLimits,
        metrics: MethodMetrics,
    ) -> (ResponseSender, ResponseQueue) {
        responses::channel(limits, self.encoding == Encoding::Gzip, metrics)
    }

    /// The response to a streaming call.
    pub(crate) fn stream_response(&self, queue: ResponseQueue) -> Response<Body> {
        self.with_body(Body::Stream(queue))
    }

    fn with_body(&self, body: Body) -> Response<Body> {
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, self.content_type.clone().unwrap_or(PLAIN_TYPE));
        if self.encoding == Encoding::Gzip {
            headers.insert(GRPC_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }

    /// The response to a failed call: the status is in the headers, and there is no body.
    pub(crate) fn error_response(&self, status: &Status) -> Response<Body> {
        error_response(status, self.content_type.as_ref())
    }
}

impl Rejection {
    /// The response, with an HTTP status for clients that do not use gRPC.
    pub(crate) fn response(&self) -> Response<Body> {
        let mut response = error_response(&self.status, self.content_type.as_ref());
        *response.status_mut() = self.http;
        response
    }
}

fn error_response(status: &Status, content_type: Option<&HeaderValue>) -> Response<Body> {
    let mut response = Response::new(Body::Empty);
    *response.headers_mut() = status_headers(status);
    response.headers_mut().insert(CONTENT_TYPE, content_type.cloned().unwrap_or(PLAIN_TYPE));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_percent_encoded() {
        let text = "etcdserver: 100% é";
        assert_eq!(percent_encode(text), "etcdserver: 100%25 %C3%A9");
        let status = Status::new(Code::NotFound, text);
        assert_eq!(read_status(&status_headers(&status)), status);
    }
}
