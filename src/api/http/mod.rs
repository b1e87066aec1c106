//! Plain HTTP: `/health`, `/livez`, `/readyz`, `/version`, `/metrics`, `/debug/vars`.
//!
//! Methods, content types and texts are etcd's. Client ports serve all pages, subject to the rules in `access`; the
//! ports of `--listen-metrics-urls` serve metrics and health only.
//!
//! - `pages`: routing, and `/health`. `gauges`: the values for `/metrics`.
//! - `access`: CORS and the host whitelist. `path`: redirects to canonical paths, as in Go.
//! - `probes`: `/livez` and `/readyz`. `vars`: `/debug/vars`. `peers`: the pages of the peer port. `console`: the web
//!   console for operators.
//! - this file: the types and responses that all pages share.

use std::sync::Arc;

pub(crate) mod access;
pub(crate) mod console;
mod gauges;
mod pages;
pub(crate) mod path;
pub(crate) mod peers;
mod probes;
mod vars;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use quorate_base::metrics::Metrics;
use quorate_base::release;
use quorate_grpc::Body;
use quorate_member::{Member, Worker};
use serde::Serialize;

pub(crate) use pages::{serves, starting, while_waiting};

/// Content type of plain text.
pub(crate) const TEXT: &str = "text/plain; charset=utf-8";

/// The kind of port that a request arrived at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    /// `--listen-client-urls`: gRPC, the gateway and all pages.
    Clients,
    /// `--listen-client-urls` if `--listen-client-http-urls` is set: gRPC only.
    Grpc,
    /// `--listen-client-http-urls`: the gateway and all pages.
    Http,
    /// `--listen-metrics-urls`: metrics and health, over HTTP/1.
    Metrics,
    /// `--quorate-dynamodb-urls`: the DynamoDB API only.
    DynamoDb,
    /// `admin.serverPort` of `--quorate-zookeeper-settings`: the ZooKeeper admin server, over HTTP/1.
    ZooKeeperAdmin,
}

/// The pages of a member, as served by one worker thread.
#[derive(Clone)]
pub(crate) struct Pages {
    pub(crate) member: Arc<Member>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) worker: Arc<Worker>,
}

#[derive(Serialize)]
struct Version {
    etcdserver: &'static str,
    etcdcluster: &'static str,
    storage: &'static str,
}

fn version() -> String {
    let version = Version {
        etcdserver: release::ETCD_VERSION,
        etcdcluster: release::CLUSTER_VERSION,
        storage: release::STORAGE_VERSION,
    };
    serde_json::to_string(&version).expect("three strings are JSON")
}

fn not_allowed() -> Response<Body> {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
    response
}

fn not_found() -> Response<Body> {
    error(StatusCode::NOT_FOUND, "404 page not found")
}

/// An error response in the format of Go's HTTP server.
fn error(code: StatusCode, text: &str) -> Response<Body> {
    let mut response = with(code, TEXT, format!("{text}\n"));
    forbid_sniffing(&mut response);
    response
}

/// Makes browsers respect the content type.
pub(crate) fn forbid_sniffing(response: &mut Response<Body>) {
    let nosniff = HeaderValue::from_static("nosniff");
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
}

pub(crate) fn with(
    code: StatusCode,
    content_type: &'static str,
    text: impl Into<Bytes>,
) -> Response<Body> {
    let mut response = Response::new(Body::Full(Some(text.into())));
    *response.status_mut() = code;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
