//! Receives the requests with which the page browses the data of each API, and routes them.
//!
//! They are POST requests with JSON, so that names and passwords stay out of URLs.
//!
//! **Invariant:** no request changes anything, and each does a bounded amount of work. An incomplete listing returns a
//! cursor, possibly with an empty page. Every cursor and every untruncated name in a response is short enough to be
//! sent back in a request.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use http::uri::Authority;
use http::{Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use quorate_base::memory::Charge;
use quorate_grpc::Body;
use quorate_member::Error;
use serde::de::DeserializeOwned;

use super::browser::Browser;
use super::json::{json, text};
use super::ports::{self, Origin, PortRules};
use super::refusal::Refusal;
use super::{dynamodb, keys, redis, session, zookeeper};
use crate::api::http::Pages;

/// A request may be this many times as large as the longest name. It has up to two names in base64, or one path in
/// which JSON's escapes can double each byte.
const NAMES_PER_REQUEST: usize = 3;

/// The room in a request for everything but names: the text of a search, and a login.
const OTHER_BYTES_MAX: usize = 128 * 1024;

/// The timeout for receiving a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory that is reserved for a page before it is read: 1 MiB of names, and their copies in base64 and JSON.
const PAGE_BYTES: usize = 4 << 20;

/// How many copies of the names in a request its handler makes.
const REQUEST_COPIES: usize = 4;

/// The console, as served by one worker thread.
pub(crate) struct Console {
    pub(crate) pages: Pages,
    pub(crate) rules: PortRules,
}

/// Whether this module handles the path `name`, which is relative to the console's API.
pub(super) fn serves(name: &str) -> bool {
    ["etcd/", "redis/", "zookeeper/", "dynamodb/"].iter().any(|api| name.starts_with(api))
}

/// Handles a POST request to the path `name`.
pub(super) async fn handle(
    console: &Console,
    name: &str,
    request: Request<Incoming>,
    is_secure: bool,
    mut memory: Charge,
) -> Response<Body> {
    let member = &console.pages.member;
    let client = match session::client(&console.pages, request.headers()).await {
        Ok(client) => client,
        Err(error) => return session::refuse(&error),
    };
    let address = address(&request);
    let is_local = address.is_loopback();
    let origin = Origin { is_local, is_secure, has_user: member.access.is_auth_enabled() };
    let browser = Browser { member, rules: &console.rules, client, address, origin };
    match route(&browser, name, request.into_body(), &mut memory).await {
        Ok(page) => json(page),
        Err(Refusal { status, message }) => session::refusal(status, message),
    }
}

/// The browser's address. A loopback address counts only if the page was opened at a loopback address, too. Otherwise
/// the request comes through a proxy, or from a page of another site whose name resolves to this machine.
fn address<B>(request: &Request<B>) -> IpAddr {
    let field = request.headers().get(header::HOST);
    let field = field.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let host = request.uri().authority().or(field.as_ref());
    let is_opened_locally = host.is_some_and(|host| ports::is_local(host.host()));
    let address = request.extensions().get().map(|from: &SocketAddr| from.ip().to_canonical());
    let address = address.filter(|address| is_opened_locally || !address.is_loopback());
    address.unwrap_or(Ipv4Addr::UNSPECIFIED.into())
}

async fn route(
    browser: &Browser<'_>,
    name: &str,
    body: Incoming,
    memory: &mut Charge,
) -> Result<Vec<u8>, Refusal> {
    // DynamoDB's keys are short, and its requests grow many times larger when they are parsed.
    let operation = name.strip_prefix("dynamodb/");
    let names = if operation.is_some() { 0 } else { NAMES_PER_REQUEST };
    let bytes_max = names * browser.rules.name_bytes_max + OTHER_BYTES_MAX;
    // The body has its own charge, because the handlers overwrite what `memory` holds.
    let mut body_memory = Charge::new(memory.consumer());
    let body = tokio::time::timeout(REQUEST_TIMEOUT, receive(body, bytes_max, &mut body_memory));
    let body = body.await.map_err(|_| Refusal::invalid("the request did not arrive in time"))??;
    memory.reserve(PAGE_BYTES + REQUEST_COPIES * body.len()).await.map_err(Error::from)?;
    if let Some(operation) = operation {
        return dynamodb::read(browser, operation, &body, memory).await;
    }
    Ok(match name {
        "etcd/keys" => text(&keys::search(browser, parse(&body)?, memory).await?),
        "redis/keys" => text(&redis::keys(browser, parse(&body)?, memory).await?),
        "redis/value" => text(&redis::value(browser, parse(&body)?).await?),
        "zookeeper/children" => text(&zookeeper::children(browser, parse(&body)?).await?),
        "zookeeper/sessions" => text(&zookeeper::sessions(browser, parse(&body)?).await?),
        "zookeeper/znode" => text(&zookeeper::znode(browser, parse(&body)?).await?),
        _ => return Err(Refusal::missing("there is no such request")),
    })
}

/// Reads a body of up to `bytes_max`, and counts it in `memory` as it arrives.
async fn receive(
    mut body: Incoming,
    bytes_max: usize,
    memory: &mut Charge,
) -> Result<Vec<u8>, Refusal> {
    let mut received = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Refusal::invalid("the request is incomplete"))?;
        let Ok(data) = frame.into_data() else { continue };
        if received.len() + data.len() > bytes_max {
            return Err(Refusal::invalid(format!("the request exceeds {bytes_max} bytes")));
        }
        if !memory.try_hold_more(data.len()) {
            let message = "this member is short of memory; try again later".to_owned();
            return Err(Refusal { status: StatusCode::SERVICE_UNAVAILABLE, message });
        }
        received.extend_from_slice(&data);
    }
    Ok(received)
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body)
        .map_err(|error| Refusal::invalid(format!("the request is invalid: {error}")))
}
