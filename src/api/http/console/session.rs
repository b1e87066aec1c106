//! Console sessions. A session is the token returned by etcd's Authenticate call, stored in a cookie that only the
//! console's own page can use.
//!
//! The cookie is invisible to scripts, browsers send it to `/console/` only, and `/v3/` ignores cookies.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, COOKIE, SET_COOKIE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use quorate_base::identity::ClusterId;
use quorate_grpc::Body;
use quorate_member::{Client, Error};
use quorate_proto::authpb::Permission;
use quorate_state::{Access, AuthError, Caller, Credential};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::api::http::{Pages, error, with};

/// The largest body of a login, or of a list of handles.
const BODY_BYTES_MAX: usize = 4096;

/// The timeout for receiving such a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Login {
    name: String,
    password: String,
}

#[derive(Deserialize)]
struct Handles {
    handles: Vec<String>,
}

/// What the page knows about its session.
#[derive(Serialize)]
pub(super) struct Session {
    /// Ends the session from any host name, and permits nothing else. `None` without a cookie.
    handle: Option<String>,
    permissions: Vec<Grant>,
}

/// A permission in the form of the JSON gateway.
#[derive(Serialize)]
struct Grant {
    #[serde(rename = "permType")]
    kind: &'static str,
    key: String,
    range_end: String,
}

/// An error in the form of the JSON gateway.
#[derive(Serialize)]
struct Refusal {
    message: String,
}

/// The cookie's name. It contains the cluster id, because browsers share cookies between all ports of a host.
fn cookie_name(cluster_id: ClusterId) -> String {
    format!("quorate-{cluster_id}")
}

/// The token of a request. The cookie takes precedence, because an authenticating proxy may forward its own credentials
/// in `Authorization`.
fn token(fields: &HeaderMap, cluster_id: ClusterId) -> Option<HeaderValue> {
    cookie(fields, cluster_id).or_else(|| fields.get(AUTHORIZATION).cloned())
}

/// The token in the cookie of a request.
fn cookie(fields: &HeaderMap, cluster_id: ClusterId) -> Option<HeaderValue> {
    let name = cookie_name(cluster_id);
    let cookies = fields.get_all(COOKIE).into_iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|text| text.split(';')).filter_map(|it| it.split_once('='));
    let cookie = pairs.find(|(found, token)| found.trim() == name && !token.trim().is_empty());
    cookie.and_then(|(_, token)| HeaderValue::from_str(token.trim()).ok())
}

/// Converts `request` to a call of the JSON gateway: removes the first `prefix` bytes of the path, and moves the token
/// from the cookie to a header.
pub(super) fn call<B>(mut request: Request<B>, cluster_id: ClusterId, prefix: usize) -> Request<B> {
    let path = &request.uri().path()[prefix..];
    *request.uri_mut() = Uri::try_from(path).expect("the end of a path is a path");
    if let Some(token) = token(request.headers(), cluster_id) {
        request.headers_mut().insert(AUTHORIZATION, token);
    }
    request
}

/// The client that a request comes from.
///
/// # Errors
/// Fails if authentication is enabled and the request has no valid token. A JSON Web Token that was issued before the
/// last change to users or roles counts as invalid, because it no longer gives access to keys.
pub(super) async fn client(pages: &Pages, fields: &HeaderMap) -> Result<Client, Error> {
    let member = &pages.member;
    let client = Client::new(Arc::clone(&pages.worker));
    let token = token(fields, member.identity().cluster_id);
    let caller =
        member.access.caller(&client, token.as_ref().map(HeaderValue::as_bytes), None).await?;
    if let Caller::User { credential: Credential::Revision(revision), .. } = &caller
        && *revision < member.access.permissions_version()
    {
        return Err(Error::Request(AuthError::OldRevision.into()));
    }
    let client = client.with_caller(caller);
    member.access.permits(&client, Access::Any).await?;
    Ok(client)
}

/// The response to a failed request. Status 401 makes the page ask for a password.
pub(super) fn refuse(error: &Error) -> Response<Body> {
    let status = match error {
        Error::Request(_) => StatusCode::UNAUTHORIZED,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    refusal(status, error.to_string())
}

/// An error response in the form of the JSON gateway.
pub(super) fn refusal(status: StatusCode, message: String) -> Response<Body> {
    let text = serde_json::to_vec(&Refusal { message });
    with(status, "application/json", text.expect("a text is JSON"))
}

/// Checks a password, and sets the cookie.
pub(super) async fn log_in(
    pages: &Pages,
    request: Request<Incoming>,
    is_secure: bool,
) -> Response<Body> {
    let from = request.extensions().get().map(SocketAddr::ip);
    let Some(Login { name, password }) = receive(request).await else {
        return error(StatusCode::BAD_REQUEST, "a login is JSON with name and password");
    };
    let client = Client::new(Arc::clone(&pages.worker)).with_address(from);
    match pages.member.access.authenticate(&client, &name, &password).await {
        Ok(token) => with_cookie(pages, &token, if is_secure { "; Secure" } else { "" }),
        Err(refusal) => refuse(&refusal),
    }
}

/// Ends the token, and removes the cookie. It does the latter even if it reports that the former has failed.
pub(super) async fn log_out(pages: &Pages, fields: &HeaderMap) -> Response<Body> {
    let mut response = with_cookie(pages, "", "; Max-Age=0");
    let client = Client::new(Arc::clone(&pages.worker));
    if let Some(token) = cookie(fields, pages.member.identity().cluster_id)
        && let Err(error) = pages.member.access.log_out(&client, token.as_bytes()).await
    {
        let failure = refuse(&error);
        *response.status_mut() = failure.status();
        *response.body_mut() = failure.into_body();
    }
    response
}

/// Describes the session of `client`, whose request has the header `fields`.
pub(super) async fn describe(pages: &Pages, client: &Client, fields: &HeaderMap) -> Session {
    let access = &pages.member.access;
    let handle = match cookie(fields, pages.member.identity().cluster_id) {
        Some(token) => access.handle_of(client, token.as_bytes()).await,
        None => None,
    };
    let grant = |permission: &Permission| Grant {
        kind: permission.perm_type().as_str_name(),
        key: STANDARD.encode(&permission.key),
        range_end: STANDARD.encode(&permission.range_end),
    };
    Session {
        handle,
        permissions: access.own_permissions(client).await.iter().map(grant).collect(),
    }
}

/// Ends the sessions whose handles are in the body. This needs no login.
pub(super) async fn end_all(pages: &Pages, request: Request<Incoming>) -> Response<Body> {
    let Some(Handles { handles }) = receive(request).await else {
        return error(StatusCode::BAD_REQUEST, "expected up to 4 KiB of JSON with handles");
    };
    let client = Client::new(Arc::clone(&pages.worker));
    match pages.member.access.end_sessions(&client, &handles).await {
        Ok(()) => with(StatusCode::OK, "application/json", &b"{}"[..]),
        // Not `refuse`: its status 401 would tell the page that its own session has ended.
        Err(error) => refusal(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

/// The JSON in the body of `request`; `None` if it is invalid, too large or too late.
async fn receive<T: DeserializeOwned>(request: Request<Incoming>) -> Option<T> {
    let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect();
    let body = tokio::time::timeout(BODY_TIMEOUT, body).await.ok()?.ok()?;
    serde_json::from_slice(&body.to_bytes()).ok()
}

fn with_cookie(pages: &Pages, token: &str, more: &str) -> Response<Body> {
    let name = cookie_name(pages.member.identity().cluster_id);
    let cookie = format!("{name}={token}; Path=/console/; HttpOnly; SameSite=Strict{more}");
    let mut response = with(StatusCode::OK, "application/json", &b"{}"[..]);
    let cookie = HeaderValue::from_str(&cookie).expect("tokens are base64, dots and digits");
    response.headers_mut().insert(SET_COOKIE, cookie);
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::http::access::is_cross_origin;

    fn request(fields: &[(&'static str, &'static str)]) -> Request<()> {
        let mut request = Request::post("/console/api/v3/kv/put").body(()).unwrap();
        for (name, value) in fields {
            request.headers_mut().append(*name, HeaderValue::from_static(value));
        }
        request
    }

    #[test]
    fn other_origins_are_refused() {
        let host = ("host", "a.example:2379");
        for (fields, expected) in [
            (&[host][..], true),
            (&[host, ("sec-fetch-site", "same-origin")], true),
            (&[host, ("sec-fetch-site", "none")], true),
            (&[host, ("sec-fetch-site", "same-site"), ("origin", "http://a.example:2379")], false),
            (&[host, ("sec-fetch-site", "cross-site")], false),
            (&[host, ("origin", "http://a.example:2379")], true),
            (&[host, ("origin", "http://a.example")], false),
            (&[host, ("origin", "null")], false),
        ] {
            assert_eq!(!is_cross_origin(&request(fields)), expected, "{fields:?}");
        }
    }

    #[test]
    fn gateway_uses_the_token_of_the_cookie() {
        let cookie = ("cookie", "a=b; quorate-2a=x.7; quorate-2b=y.8");
        let found = call(request(&[cookie]), ClusterId(0x2b), "/console/api".len());
        assert_eq!(found.uri(), "/v3/kv/put");
        assert_eq!(found.headers()[AUTHORIZATION], "y.8");
        let found = call(request(&[cookie]), ClusterId(0x2c), "/console/api".len());
        assert!(!found.headers().contains_key(AUTHORIZATION));
    }

    /// Regression test: behind a proxy with Basic authentication, the page asked for a login again and again.
    #[test]
    fn credentials_of_a_proxy_do_not_replace_the_cookie() {
        let basic = ("authorization", "Basic YTpi");
        let sent = [basic, ("cookie", "quorate-2b=y.8")];
        let found = call(request(&sent), ClusterId(0x2b), "/console/api".len());
        assert_eq!(found.headers()[AUTHORIZATION], "y.8");
        // Programs without cookies send their token in the `Authorization` header.
        let sent = [("authorization", "z.9"), ("cookie", "quorate-2b=")];
        let found = call(request(&sent), ClusterId(0x2b), "/console/api".len());
        assert_eq!(found.headers()[AUTHORIZATION], "z.9");
    }
}
