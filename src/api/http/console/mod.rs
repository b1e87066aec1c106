//! The console: a web page for operators below `/console/`, and the data behind it.
//!
//! ```text
//!   /console/                  the page (assets)
//!   /console/api/login         sets the session cookie, /console/api/logout removes it (session)
//!   /console/api/session       the session's handle, and its user's permissions (session)
//!   /console/api/end-sessions  ends sessions by their handles (session)
//!   /console/api/status        what the login form shows (members)
//!   /console/api/cluster       every member's figures (members, report)
//!   /console/api/timeline      every member's last hour (timeline)
//!   /console/api/leases        leases and locks (leases)
//!   /console/api/v3/…          the JSON gateway, on behalf of the user of the cookie
//!   /console/api/etcd/…        the search for keys (keys)      ┐ routed by `browse`,
//!   /console/api/redis/…       keys and values (redis)         │ admitted by `ports`,
//!   /console/api/zookeeper/…   znodes (zookeeper)              │ bounded by `search`
//!   /console/api/dynamodb/…    tables and items (dynamodb)     ┘
//! ```
//!
//! `browser`, `refusal` and `json` have the types and responses that these requests share.
//!
//! **Invariant:** the console lets a user see and do only what the same user could see and do through the APIs. The
//! session cookie is accepted only for requests that come from the console's own page.

use std::ops::ControlFlow;

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use quorate_base::memory::Charge;
use quorate_grpc::Body;
use quorate_member::Error;

use super::{Pages, access, error, not_allowed, not_found, path};

mod assets;
mod browse;
mod browser;
mod dynamodb;
mod json;
mod keys;
mod leases;
mod members;
mod ports;
mod redis;
mod refusal;
pub(crate) mod report;
mod search;
mod session;
pub(crate) mod timeline;
mod zookeeper;

pub(crate) use browse::Console;
use json::{json, text};
pub(crate) use ports::PortRules;

const ROOT: &str = "/console/";
const API: &str = "/console/api/";
const GATEWAY: &str = "/console/api/v3/";

/// The resources that the page reads with GET.
const POLLED: [&str; 5] = ["status", "cluster", "leases", "session", "timeline"];

/// The memory that is reserved for the reports or timelines of all members.
const REPORTS_BYTES: usize = 1 << 20;

/// Whether `request` is for the console, even if it matches no page. That includes a browser's request for `/`. Other
/// clients get etcd's 404 there.
pub(crate) fn serves<B>(request: &Request<B>) -> bool {
    let accepted = || request.headers().get(header::ACCEPT).and_then(|types| types.to_str().ok());
    match request.uri().path() {
        "/" => {
            request.method() == Method::GET
                && accepted().is_some_and(|types| types.contains("text/html"))
        }
        path => path == "/console" || path.starts_with(ROOT),
    }
}

/// Handles a request that the console [`serves`]. Returns its response, or a request to pass on to the JSON gateway.
pub(crate) async fn handle(
    console: &Console,
    request: Request<Incoming>,
    is_secure: bool,
    memory: Charge,
) -> ControlFlow<Response<Body>, Request<Incoming>> {
    let pages = &console.pages;
    let uri = request.uri().clone();
    let path = uri.path();
    if !path.starts_with(ROOT) {
        let mut response = path::redirect(ROOT, &uri);
        // Browsers must not cache the redirect: another program may use the port later.
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        return ControlFlow::Break(response);
    }
    let Some(name) = path.strip_prefix(API) else {
        let response = match assets::find(path.strip_prefix(ROOT).unwrap_or_default()) {
            Some(asset) if request.method() == Method::GET => {
                assets::answer(asset, &pages.member, request.headers())
            }
            Some(_) => not_allowed(),
            None => not_found(),
        };
        return ControlFlow::Break(response);
    };
    if access::is_cross_origin(&request) {
        let text = "only the console's own page may use this address";
        return ControlFlow::Break(error(StatusCode::FORBIDDEN, text));
    }
    if path.starts_with(GATEWAY) {
        let cluster_id = pages.member.identity().cluster_id;
        return ControlFlow::Continue(session::call(request, cluster_id, API.len() - 1));
    }
    let mut response = match (request.method(), name) {
        (&Method::POST, "login") => session::log_in(pages, request, is_secure).await,
        (&Method::POST, "logout") => session::log_out(pages, request.headers()).await,
        (&Method::POST, "end-sessions") => Box::pin(session::end_all(pages, request)).await,
        (&Method::GET, _) if POLLED.contains(&name) => {
            let page = poll(pages, name, request.headers(), memory).await;
            page.map_or_else(|refusal| session::refuse(&refusal), json)
        }
        // Boxed to keep the future of every HTTP request small.
        (&Method::POST, _) if browse::serves(name) => {
            Box::pin(browse::handle(console, name, request, is_secure, memory)).await
        }
        (_, "login" | "logout" | "end-sessions") => not_allowed(),
        _ if POLLED.contains(&name) => not_allowed(),
        _ => not_found(),
    };
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    ControlFlow::Break(response)
}

/// The JSON of one of the resources that the page polls.
async fn poll(
    pages: &Pages,
    name: &str,
    fields: &HeaderMap,
    mut memory: Charge,
) -> Result<Vec<u8>, Error> {
    memory.reserve(REPORTS_BYTES).await?;
    if name == "status" {
        return Ok(text(&members::status(pages)));
    }
    let client = session::client(pages, fields).await?;
    match name {
        "cluster" => Ok(text(&members::overview(pages, &client).await)),
        "session" => Ok(text(&session::describe(pages, &client, fields).await)),
        "timeline" => Ok(text(&timeline::of_cluster(&pages.member).await)),
        _ => leases::page(&pages.member, &client, memory).await,
    }
}
