//! The response to a call: its headers, and a body with one message or a stream of them.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use quorate_base::memory::Charge;
use quorate_tasks as tasks;

use super::call::{Call, Encoding, Rejection};
use super::message::RequestBody;
use super::requests::RequestStream;
use super::responses::{self, MethodMetrics, ResponseQueue, ResponseSender, StreamLimits};
use super::status::{Code, Status};
use super::{gzip, ok_trailers, status_headers};

/// Larger responses are compressed on another thread.
const GZIP_INLINE_BYTES_MAX: usize = 256 * 1024;

const PLAIN_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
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
    /// Charges a complete body to `memory` until the body has been sent. Streams account for their memory separately.
    pub fn charged(self, memory: Charge) -> Body {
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

impl Call {
    /// A successful unary response. `message` includes its prefix.
    pub fn response(&self, message: Bytes) -> Response<Body> {
        match self.encoding {
            Encoding::Gzip => self.with_body(Body::Unary(Some(gzip::compress(&message)))),
            Encoding::Identity | Encoding::Unknown(_) => self.with_body(Body::Unary(Some(message))),
        }
    }

    /// Whether [`Call::response`] would block the worker thread for long.
    pub fn compresses_slowly(&self, message: &Bytes) -> bool {
        self.encoding == Encoding::Gzip && message.len() > GZIP_INLINE_BYTES_MAX
    }

    /// Like [`Call::response`], on another thread.
    pub async fn large_response(&self, message: Bytes) -> Response<Body> {
        match tasks::spawn_blocking(move || gzip::compress(&message)).await {
            Ok(compressed) => self.with_body(Body::Unary(Some(compressed))),
            Err(_) => {
                let status = Status::new(Code::Unavailable, "etcdserver: server stopped");
                self.error_response(&status)
            }
        }
    }

    /// Opens a bidirectional stream. Pass the returned requests and sender to the handler, and the queue to
    /// [`Call::stream_response`].
    pub fn open<B: RequestBody>(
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

    /// Opens a stream of responses. Pass the returned sender to the handler, and the queue to
    /// [`Call::stream_response`].
    pub fn stream(
        &self,
        limits: StreamLimits,
        metrics: MethodMetrics,
    ) -> (ResponseSender, ResponseQueue) {
        responses::channel(limits, self.encoding == Encoding::Gzip, metrics)
    }

    /// The response to a streaming call.
    pub fn stream_response(&self, queue: ResponseQueue) -> Response<Body> {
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
    pub fn error_response(&self, status: &Status) -> Response<Body> {
        error_response(status, self.content_type.as_ref())
    }
}

impl Rejection {
    /// The response, with an HTTP status for clients that do not use gRPC.
    pub fn response(&self) -> Response<Body> {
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
