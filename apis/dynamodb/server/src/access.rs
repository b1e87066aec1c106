//! Access rules for unsigned requests and for web pages.
//!
//! If authentication is enabled, each request needs a valid signature. A web page can sign requests only if the user
//! gives it a secret key. So `--cors=*` then lets pages of any origin use the API, as at AWS.
//!
//! If authentication is disabled, protected mode refuses clients on other machines. That does not stop web pages. A
//! browser on this machine sends requests on behalf of any page that it shows, including pages whose host name resolves
//! to this machine. Web pages always send the header `Origin`, so a request with that header is refused unless `--cors`
//! lists the origin.

use std::net::SocketAddr;
use std::sync::Arc;

use http::request::Parts;
use http::{HeaderName, HeaderValue, Response, header};
use quorate_base::config::{Config, Url};
use quorate_dynamodb::{Error, ErrorKind};
use quorate_grpc::{Body, CommonName};

/// How long browsers may cache the response to a preflight request, as at AWS.
const MAX_AGE_SECONDS: u32 = 172_800;

/// The rules for clients without a signature, and for web pages.
pub(super) struct AccessRules {
    /// `--cors`; `None` for `*`.
    origins: Option<Arc<[Url]>>,
    /// `--quorate-dynamodb-protected-mode`.
    is_protected: bool,
}

impl AccessRules {
    pub(super) fn new(config: &Config) -> Self {
        AccessRules {
            origins: config.cors.as_deref().map(Arc::from),
            is_protected: config.dynamodb.is_protected,
        }
    }

    /// Checks the origin of a request. Returns the value of `Access-Control-Allow-Origin` if a web page may read the
    /// response.
    ///
    /// # Errors
    /// If the request is refused.
    pub(super) fn check(
        &self,
        head: &Parts,
        needs_signature: bool,
    ) -> Result<Option<HeaderValue>, Error> {
        let is_local = head
            .extensions
            .get::<SocketAddr>()
            .is_some_and(|address| address.ip().to_canonical().is_loopback());
        let has_certificate = head.extensions.get::<CommonName>().is_some();
        if !needs_signature && self.is_protected && !is_local && !has_certificate {
            return Err(denied(
                "Clients on other machines are refused while authentication is disabled. Enable authentication, or start all members with --quorate-dynamodb-protected-mode=false",
            ));
        }
        let Some(origin) = head.headers.get(header::ORIGIN) else { return Ok(None) };
        let is_listed =
            |origins: &Arc<[Url]>| origins.iter().any(|known| known.is_origin(origin.as_bytes()));
        match &self.origins {
            Some(origins) if is_listed(origins) => Ok(Some(origin.clone())),
            None if needs_signature => Ok(Some(HeaderValue::from_static("*"))),
            _ if needs_signature => Ok(None),
            _ => Err(denied(
                "Requests of web pages are refused while authentication is disabled, except for origins that --cors lists",
            )),
        }
    }
}

fn denied(message: &str) -> Error {
    Error::new(ErrorKind::AccessDenied, message)
}

/// The response to a preflight request: allows the requested method and headers.
pub(super) fn preflight(head: &Parts) -> Response<Body> {
    let mut response = Response::new(Body::Empty);
    let headers = response.headers_mut();
    let mut repeat = |asked: HeaderName, allowed: HeaderName| {
        headers.extend(head.headers.get(asked).map(|value| (allowed, value.clone())));
    };
    repeat(header::ACCESS_CONTROL_REQUEST_METHOD, header::ACCESS_CONTROL_ALLOW_METHODS);
    repeat(header::ACCESS_CONTROL_REQUEST_HEADERS, header::ACCESS_CONTROL_ALLOW_HEADERS);
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from(MAX_AGE_SECONDS));
    response
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn head(address: &str, origin: Option<&'static str>) -> Parts {
        let mut request = Request::post("/").body(()).unwrap();
        request.extensions_mut().insert::<SocketAddr>(address.parse().unwrap());
        let origin = origin.map(|origin| (header::ORIGIN, HeaderValue::from_static(origin)));
        request.headers_mut().extend(origin);
        request.into_parts().0
    }

    #[test]
    fn tables_without_users_are_protected_from_other_machines_and_web_pages() {
        let page = "http://page.example:3000";
        let listed = Arc::from([Url::parse(page).unwrap()]);
        let rules = |origins, is_protected| AccessRules { origins, is_protected };
        let near = "127.0.0.1:5";
        let far = "192.0.2.1:5";
        let closed = rules(None, true);
        assert_eq!(closed.check(&head(near, None), false), Ok(None));
        assert_eq!(closed.check(&head("[::ffff:127.0.0.1]:5", None), false), Ok(None));
        assert!(closed.check(&head(far, None), false).is_err());
        assert!(closed.check(&head(near, Some(page)), false).is_err());
        assert_eq!(rules(None, false).check(&head(far, None), false), Ok(None));
        let open = rules(Some(listed), true);
        let allowed = Ok(Some(HeaderValue::from_static(page)));
        assert_eq!(open.check(&head(near, Some(page)), false), allowed);
        assert!(open.check(&head(near, Some("http://other.example")), false).is_err());
        // Browsers omit the default port.
        let secure =
            rules(Some(Arc::from([Url::parse("https://page.example:443").unwrap()])), true);
        assert!(secure.check(&head(near, Some("https://page.example")), false).is_ok());
        assert!(secure.check(&head(near, Some("http://page.example")), false).is_err());
        // With authentication, `*` allows any origin, because signatures protect the tables.
        let any = Ok(Some(HeaderValue::from_static("*")));
        assert_eq!(closed.check(&head(far, Some(page)), true), any);
        assert_eq!(open.check(&head(far, Some("http://other.example")), true), Ok(None));
    }
}
