//! The console: a web page for operators below `/console/`, and the data behind it.
//!
//! ```text
//!   /console/              the page (assets)
//!   /console/api/login     sets the session cookie, /console/api/logout removes it (session)
//!   /console/api/cluster   every member's figures (members, report)
//!   /console/api/leases    leases and locks (leases)
//!   /console/api/v3/…      the JSON gateway, on behalf of the user of the cookie
//! ```
//!
//! **Invariant:** the console lets a user see and do only what the same user could see and do through etcd's API. The
//! session cookie is accepted only for requests that come from the console's own page.

use std::ops::ControlFlow;

use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use serde::Serialize;

use super::{Pages, error, forbid_sniffing, not_allowed, not_found, path, with};
use crate::api::grpc::Body;
use crate::tasks;

mod assets;
mod leases;
mod members;
pub(crate) mod report;
mod session;

use leases::LeasesAndLocks;

const ROOT: &str = "/console/";
const API: &str = "/console/api/";
const GATEWAY: &str = "/console/api/v3/";

/// Whether `path` belongs to the console, even if it matches no page.
pub(crate) fn serves(path: &str) -> bool {
    path == "/console" || path.starts_with(ROOT)
}

/// Handles a request to a path that the console [`serves`]. Returns its response, or a request to pass on to the JSON
/// gateway.
pub(crate) async fn handle(
    pages: &Pages,
    request: Request<Incoming>,
    is_secure: bool,
) -> ControlFlow<Response<Body>, Request<Incoming>> {
    let path = request.uri().path();
    if path == "/console" {
        return ControlFlow::Break(path::redirect(ROOT, request.uri()));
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
    if !session::is_from_own_page(&request) {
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
        (&Method::GET, "cluster" | "leases") => {
            match session::client(pages, request.headers()).await {
                Err(refusal) => session::refuse(&refusal),
                Ok(client) if name == "cluster" => {
                    json(text(&members::overview(pages, &client).await))
                }
                Ok(client) => match pages.member.coordination(&client).await {
                    Ok(found) => {
                        // Encode on a blocking thread: thousands of locks take milliseconds.
                        let text =
                            tasks::spawn_blocking(move || text(&LeasesAndLocks::from(&*found)));
                        json(text.await.expect("a panic ends the process"))
                    }
                    Err(refusal) => session::refuse(&refusal),
                },
            }
        }
        (_, "login" | "logout" | "cluster" | "leases") => not_allowed(),
        _ => not_found(),
    };
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    ControlFlow::Break(response)
}

fn text(content: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(content).expect("numbers and texts are JSON")
}

fn json(text: Vec<u8>) -> Response<Body> {
    let mut response = with(StatusCode::OK, "application/json", text);
    forbid_sniffing(&mut response);
    response
}
