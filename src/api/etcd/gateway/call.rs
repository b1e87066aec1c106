//! Executes a request: JSON is converted to a message, [`Api`] handles it, and the response is converted to JSON.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Request, Response};
use quorate_base::memory::{Charge, Consumer};
use quorate_grpc::{self as grpc, Body, Code, IncomingBody, PREFIX_BYTES, Status, offload};
use quorate_member::Error;
use quorate_proto::describe;

use super::scanner::Values;
use super::stream::{CallBody, JsonRequests, Lines, TextBody};
use super::{errors, from_json, metadata, routes, stream, to_json};
use crate::api::etcd::Api;
use crate::api::etcd::auth::RequestLimit;

/// The maximum size of a JSON body, as a multiple of the maximum message size. JSON is longer than protobuf because of
/// base64 and field names. Above this limit, a unary request is refused, and a stream is closed.
const JSON_BYTES_PER_BYTE: usize = 4;

/// The maximum size in bytes of a JSON value on a stream whose call is going to be refused.
const REFUSED_BYTES_MAX: usize = 64 * 1024;

/// The body of a refused request is still read and discarded up to this size.
const DISCARDED_BYTES_MAX: usize = 16 * 1024 * 1024;

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The gateway for one connection.
#[derive(Clone)]
pub(crate) struct Gateway {
    api: Arc<Api>,
}

impl Gateway {
    /// Creates the gateway for `api`.
    pub(crate) fn new(api: Arc<Api>) -> Self {
        Gateway { api }
    }

    /// The connection that memory is charged to.
    pub(super) fn memory(&self) -> &Consumer {
        self.api.memory()
    }

    /// Handles a request. The response is always JSON.
    pub(super) async fn respond(&self, request: Request<TextBody>) -> Response<Body> {
        match self.call(request).await {
            Ok(response) => response,
            Err(status) => failed(&status, errors::json(&status)),
        }
    }

    /// Largest JSON text that the client of `request` may send for a message.
    pub(super) async fn json_bytes_max(&self, request: &Parts) -> usize {
        let call = routes::find(request.uri.path()).map(|method| call_head(request, method));
        json_bytes_max(match call {
            Some(Ok(call)) => self.api.admit(&call).await.ok(),
            _ => None,
        })
    }

    async fn call(&self, request: Request<TextBody>) -> Result<Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let method = routes::find(head.uri.path());
        let method = method.ok_or_else(|| Status::new(Code::NotFound, "Not Found"))?;
        if head.method != Method::POST {
            return Err(Status::new(Code::Unimplemented, "Method Not Allowed"));
        }
        let call = call_head(&head, method)?;
        let admitted = self.api.admit(&call).await;
        let requests = if method.takes_stream {
            let bytes_max = json_bytes_max(admitted.ok());
            let body = Some(body);
            let values = Values::default();
            let message = method.request;
            let memory = Charge::new(self.memory());
            CallBody::Many(JsonRequests { body, values, message, bytes_max, memory })
        } else {
            let body = IncomingBody::new(body);
            match admitted {
                Ok(limit) => {
                    let message = read_message(body, method.request, limit, self.memory()).await?;
                    CallBody::One(Some(stream::framed(&message)))
                }
                Err(_) => {
                    body.discard(DISCARDED_BYTES_MAX).await;
                    // `admit` has refused the call. Make the call anyway, without a message: the API refuses it for the
                    // same reason, before it tries to read the message.
                    CallBody::One(None)
                }
            }
        };
        let call = Request::from_parts(call, requests);
        let (head, body) = Arc::clone(&self.api).call(call).await.into_parts();
        let status = grpc::read_status(&head.headers);
        match body {
            Body::Unary(Some(frame)) => unary_response(method.answer, frame).await,
            Body::Stream(_) => match Lines::start(body, method.answer, self.memory()).await {
                // As in etcd: the response to an empty stream has no content type.
                Ok(lines) if lines.is_empty() => Ok(Response::new(Body::Empty)),
                Ok(lines) => Ok(succeeded(Body::Lines(Box::pin(lines)))),
                Err(status) => Ok(failed(&status, errors::line(&status))),
            },
            // As in etcd, a streaming call uses the error format of streams, even if it fails before its first message.
            _ if method.answers_stream => Ok(failed(&status, errors::line(&status))),
            _ => Err(status),
        }
    }
}

/// The maximum size of a message in JSON. `limit` is `None` if the call will be refused.
fn json_bytes_max(limit: Option<RequestLimit>) -> usize {
    limit.map_or(REFUSED_BYTES_MAX, |limit| limit.bytes_max * JSON_BYTES_PER_BYTE)
}

/// The method, path and headers of the gRPC call for `request`.
fn call_head(request: &Parts, method: &describe::Method) -> Result<Parts, Status> {
    let mut call = Request::new(());
    *call.method_mut() = Method::POST;
    *call.uri_mut() = http::Uri::from_static(method.path);
    *call.headers_mut() = metadata::metadata(&request.headers)?;
    Ok(call.into_parts().0)
}

/// Reads the body of a request with one message. Returns the encoded message.
async fn read_message(
    mut body: IncomingBody<TextBody>,
    message: &'static describe::Message,
    limit: RequestLimit,
    consumer: &Consumer,
) -> Result<Vec<u8>, Status> {
    let bytes_max = json_bytes_max(Some(limit));
    let mut values = Values::default();
    let mut memory = Charge::new(consumer);
    let mut length = 0;
    while let Some(data) = body.next().await? {
        length += data.len();
        let refusal = match grpc::check_size(length, bytes_max) {
            Err(status) => Some(limit.refusal(status)),
            Ok(()) => (!memory.try_hold_more(data.len())).then(|| Error::TooManyRequests.into()),
        };
        if let Some(refusal) = refusal {
            drop((values, memory));
            body.discard(DISCARDED_BYTES_MAX).await;
            return Err(refusal);
        }
        values.push(&data);
    }
    let read = move || match values.last()? {
        // As in etcd: an empty body is an empty message, and anything after the first value is ignored.
        None => Ok(Vec::new()),
        Some(json) => from_json::read_message(message, &json),
    };
    let read = offload(length, read).await;
    read.map_err(|problem| Status::new(Code::InvalidArgument, problem))
}

/// Converts a response with one message.
async fn unary_response(
    message: &'static describe::Message,
    frame: Bytes,
) -> Result<Response<Body>, Status> {
    let length = frame.len();
    let write = move || {
        let mut json = Vec::with_capacity(frame.len() * 2);
        to_json::write_message(message, &frame[PREFIX_BYTES..], &mut json).map(|()| json)
    };
    let json = offload(length, write).await.map_err(errors::unconvertible)?;
    Ok(succeeded(Body::Full(Some(json.into()))))
}

fn succeeded(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    let name = HeaderName::from_static("grpc-metadata-content-type");
    response.headers_mut().insert(name, HeaderValue::from_static("application/grpc"));
    response
}

fn failed(status: &Status, json: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Body::Full(Some(json.into())));
    *response.status_mut() = errors::http_status(status.code);
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    if status.code == Code::Unauthenticated
        && let Ok(challenge) = HeaderValue::from_str(&status.message)
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}
