//! A gRPC client for raw messages: it sends bytes, and returns bytes or a status.
//!
//! Every method is called as a stream, since a unary response has the same format on the wire. Because the client
//! handles only bytes, it sends malformed bodies and calls unknown methods in the same way as valid requests.

use std::future::poll_fn;

use bytes::{Buf, BufMut, Bytes};
use futures_util::{Stream, StreamExt};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use http_body_util::{BodyExt, Full};
use tokio::sync::mpsc::UnboundedSender;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::client::{http_get, sample};

/// One metadata entry of a request.
pub type Metadata = (String, Bytes);

/// A response at the HTTP level.
#[derive(Clone, Debug)]
pub struct HttpAnswer {
    pub status: StatusCode,
    /// Headers and trailers combined.
    pub fields: HeaderMap,
    pub body: Bytes,
}

/// A connection to one member.
#[derive(Clone, Debug)]
pub struct Client {
    endpoint: String,
    channel: Channel,
    grpc: Grpc<Channel>,
    /// The default token, for requests that do not set the metadata `token` themselves.
    pub token: Option<Bytes>,
}

impl Client {
    /// Connects to `endpoint`, a URL.
    pub async fn connect(endpoint: &str) -> Client {
        let channel = Endpoint::from_shared(endpoint.to_owned())
            .expect("an endpoint is a URL")
            .connect()
            .await
            .unwrap_or_else(|error| panic!("cannot connect to {endpoint}: {error}"));
        let grpc = Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
        Client { endpoint: endpoint.to_owned(), channel, grpc, token: None }
    }

    /// The values of the member's metrics `names`; 0 for a missing one.
    pub async fn metrics(&self, names: &[String]) -> Vec<f64> {
        let text = http_get(&self.endpoint, "/metrics").await;
        names.iter().map(|name| sample(&text, name).unwrap_or(0.0)).collect()
    }

    /// The URL of the member.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Sends one HTTP/2 request. `body` is sent unchanged, so the caller must add the gRPC framing.
    ///
    /// # Errors
    /// A description of the error that broke the stream.
    pub async fn http(
        &mut self,
        method: &str,
        path: &str,
        body: Bytes,
        headers: &[Metadata],
    ) -> Result<HttpAnswer, String> {
        let mut request = http::Request::new(Body::new(Full::new(body)));
        *request.method_mut() = Method::from_bytes(method.as_bytes()).expect("a method");
        *request.uri_mut() = path.parse().expect("a path");
        for (name, value) in headers {
            let name = HeaderName::from_bytes(name.as_bytes()).expect("a header name");
            let value = HeaderValue::from_bytes(value).expect("a header value");
            request.headers_mut().append(name, value);
        }
        poll_fn(|context| GrpcService::poll_ready(&mut self.channel, context))
            .await
            .map_err(|error| error.to_string())?;
        let answer = GrpcService::call(&mut self.channel, request);
        let (head, body) = answer.await.map_err(|error| error.to_string())?.into_parts();
        let body = body.collect().await.map_err(|status| status.message().to_owned())?;
        let mut fields = head.headers;
        fields.extend(body.trailers().cloned().unwrap_or_default());
        Ok(HttpAnswer { status: head.status, fields, body: body.to_bytes() })
    }

    /// Sends one message to the method `path` and collects the messages of the response.
    ///
    /// # Errors
    /// The status of the response if it is not OK.
    pub async fn call(
        &mut self,
        path: &str,
        body: Bytes,
        metadata: &[Metadata],
    ) -> Result<Vec<Bytes>, Status> {
        let (request, path) = self.head(Request::new(body), path, metadata);
        self.grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let response = self.grpc.server_streaming(request, path, BytesCodec).await?;
        let mut stream = response.into_inner();
        let mut messages = Vec::new();
        while let Some(message) = stream.next().await {
            messages.push(message?);
        }
        Ok(messages)
    }

    /// Sends `messages` to the method `path` and forwards the responses to `answers`.
    ///
    /// # Errors
    /// The status of the response if it is not OK.
    pub async fn exchange(
        &mut self,
        path: &str,
        messages: impl Stream<Item = Bytes> + Send + 'static,
        metadata: &[Metadata],
        answers: &UnboundedSender<Result<Bytes, Status>>,
    ) -> Result<(), Status> {
        let (request, path) = self.head(Request::new(messages), path, metadata);
        self.grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut stream = self.grpc.streaming(request, path, BytesCodec).await?.into_inner();
        while let Some(message) = stream.next().await {
            // Ignore the error: `send` fails only if the test case has dropped the receiver of `answers`.
            answers.send(Ok(message?)).ok();
        }
        Ok(())
    }

    /// Adds `metadata` to `request` and parses `path`.
    fn head<T>(
        &self,
        mut request: Request<T>,
        path: &str,
        metadata: &[Metadata],
    ) -> (Request<T>, PathAndQuery) {
        let path = PathAndQuery::try_from(path).expect("a method is a path");
        let has_own = metadata.iter().any(|(name, _)| name == "token");
        let token = self.token.as_ref().filter(|_| !has_own);
        let token = token.map(|token| ("token", token));
        for (name, value) in metadata.iter().map(|(name, value)| (&**name, value)).chain(token) {
            let name = AsciiMetadataKey::from_bytes(name.as_bytes()).expect("a metadata name");
            let value = AsciiMetadataValue::try_from(value.as_ref()).expect("a metadata value");
            request.metadata_mut().append(name, value);
        }
        (request, path)
    }
}

/// A codec that passes messages through unchanged.
#[derive(Clone, Copy, Debug)]
struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = BytesCodec;
    type Decoder = BytesCodec;

    fn encoder(&mut self) -> BytesCodec {
        BytesCodec
    }

    fn decoder(&mut self) -> BytesCodec {
        BytesCodec
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
