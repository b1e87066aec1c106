//! Access from web pages: CORS (`--cors`) and the host whitelist (`--host-whitelist`).
//!
//! Any web page can make a browser send requests to a member. `--cors` lists the origins whose pages may use the JSON
//! gateway and read responses; by default there are none. etcd executes requests from other origins too, and only keeps
//! those pages from reading the responses. That is not enough. Browsers send a plain-text POST without a preflight
//! request, so a page of any origin could still write.
//!
//! A browser presents its client certificate on behalf of any page. So on a connection with a certificate, `*` allows
//! nothing: every HTTP port refuses other origins unless `--cors` names them. gRPC calls need no check, because browsers
//! send their content type only after a preflight request, which fails.
//!
//! A page can bypass the origin check by making its own host name resolve to a member's address (DNS rebinding), so
//! that its requests count as same-origin. The browser still sends that name in `Host`. So a request of a page must
//! name a host that no other site can have. Browsers send `Origin` with every POST and WebSocket, which covers the
//! gateway, and every request for the console counts as that of a page. Any other GET looks like that of a program,
//! because such a page gets no `Sec-Fetch-*` headers. Only `--host-whitelist`, which applies to all requests, keeps it
//! from reading metrics and health checks. Over TLS the attack fails, because the member's certificate does not match
//! the page's host name.

use std::net::IpAddr;
use std::sync::Arc;

use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use quorate_base::config::{Config, HostWhitelist, Url};
use quorate_base::tls::Socket;
use quorate_grpc::{Body, CommonName};
use quorate_member::Member;

use super::error;

/// etcd's error text. It must match exactly, because clients compare it.
const NAME_IGNORED: &str = "CommonName of client sending a request against gateway will be ignored \
                            and not used as expected";

/// The paths of the JSON gateway.
const GATEWAY: [&str; 2] = ["/v3/", "/v3beta/"];

/// The prefix of the console's paths.
const CONSOLE: &str = "/console";

/// The header in which a browser says how the requesting page is related to the server, such as `same-origin`.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The header in which a browser says what the response is for. It is `document` for the page of a tab.
const FETCH_DESTINATION: HeaderName = HeaderName::from_static("sec-fetch-dest");

/// How a connection is protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Plain,
    Tls,
    /// The client has presented a certificate, which need not name a user.
    MutualTls,
}

impl Transport {
    pub(crate) fn of(socket: &Socket) -> Transport {
        match socket {
            Socket::Plain(_) => Transport::Plain,
            Socket::Tls(tls) if tls.certificate().is_some() => Transport::MutualTls,
            Socket::Tls(_) => Transport::Tls,
        }
    }
}

/// What `--cors` and `--host-whitelist` allow.
pub(crate) struct AccessControl {
    /// Allowed origins; `None` allows any.
    origins: Option<Vec<Url>>,
    whitelist: HostWhitelist,
    /// The hosts that the settings give this member, the others, and the allowed origins.
    configured_hosts: Vec<String>,
    /// Returns the names and hosts of the current members.
    member_hosts: Box<dyn Fn() -> Vec<String> + Send + Sync>,
}

/// The CORS headers for the response to an accepted request.
#[derive(Debug)]
pub(crate) struct CorsHeaders {
    origin: Option<HeaderValue>,
}

impl AccessControl {
    pub(crate) fn new(config: &Config, member: &Arc<Member>) -> AccessControl {
        let member = Arc::clone(member);
        let member_hosts = move || {
            let mut hosts = Vec::new();
            for listed in member.cluster.members() {
                hosts.extend(Url::hosts_of(listed.client_ur_ls.iter().chain(&listed.peer_ur_ls)));
                hosts.push(listed.name);
            }
            hosts
        };
        AccessControl::with_members(config, Box::new(member_hosts))
    }

    fn with_members(
        config: &Config,
        member_hosts: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    ) -> AccessControl {
        let urls = config.advertise_client_urls.iter().chain(config.initial_cluster.all_urls());
        let urls = urls.chain(config.cors.iter().flatten());
        AccessControl {
            origins: config.cors.clone(),
            whitelist: config.host_whitelist.clone(),
            configured_hosts: urls.map(|url| url.host().to_owned()).collect(),
            member_hosts,
        }
    }

    /// Checks that the sender of a request may use the client certificate of its connection. Returns the headers to add
    /// to the response, or the refusal.
    pub(crate) fn check_certificate<B>(
        &self,
        request: &Request<B>,
        transport: Transport,
    ) -> Result<HeaderMap, Box<Response<Body>>> {
        let mut headers = HeaderMap::new();
        if transport != Transport::MutualTls {
            return Ok(headers);
        }
        if self.named_origin(request).is_some() {
            headers
                .insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        } else if (is_cross_origin(request) || is_from_plain_page(request)) && !is_link(request) {
            let text = "this page may not use the client certificate; add its origin to --cors";
            return Err(Box::new(error(StatusCode::FORBIDDEN, text)));
        }
        Ok(headers)
    }

    /// Checks a request. Returns an error response if it is refused, or if it is a CORS preflight request.
    pub(crate) fn check<B>(
        &self,
        request: &Request<B>,
        is_encrypted: bool,
        needs_auth: bool,
    ) -> Result<CorsHeaders, Box<Response<Body>>> {
        if !is_encrypted {
            self.check_host(request)?;
        }
        // As in etcd, refuse a gateway request whose client certificate names a user. Only gRPC authenticates by
        // certificate, and an error is clearer than running the request without that user's permissions.
        let has_certificate = request.extensions().get::<CommonName>().is_some();
        if needs_auth && has_certificate && request.uri().path().starts_with("/v3/") {
            return Err(Box::new(error(StatusCode::BAD_REQUEST, NAME_IGNORED)));
        }
        let cors = CorsHeaders { origin: self.allowed_origin(request) };
        // As in etcd: preflight requests succeed for any path, even one that does not exist.
        if request.method() == Method::OPTIONS {
            let mut response = Response::new(Body::Empty);
            cors.add_to(&mut response);
            return Err(Box::new(response));
        }
        let is_gateway = GATEWAY.iter().any(|prefix| request.uri().path().starts_with(prefix));
        if cors.origin.is_none() && is_gateway && is_cross_origin(request) {
            let text = "requests from this page are not allowed; add its origin to --cors";
            return Err(Box::new(error(StatusCode::FORBIDDEN, text)));
        }
        Ok(cors)
    }

    /// Refuses a request without TLS that may be the result of DNS rebinding.
    fn check_host<B>(&self, request: &Request<B>) -> Result<(), Box<Response<Body>>> {
        let host = host(request);
        let text = match &self.whitelist {
            HostWhitelist::Only(hosts) if !hosts.iter().any(|known| known == host) => {
                tracing::warn!(host, "refused a request because of --host-whitelist");
                unknown_host(host)
            }
            HostWhitelist::ForPages
                if is_for_page(request)
                    && self.allowed_origin(request).is_none()
                    && !self.is_own_host(host) =>
            {
                format!(
                    "web pages may not reach this member as {host:?}, because another site could have pointed that name \
                     at it. Use the member's address or advertised host, or add the page's origin to --cors"
                )
            }
            _ => return Ok(()),
        };
        Err(Box::new(error(StatusCode::MISDIRECTED_REQUEST, &text)))
    }

    /// Whether no other site can have a page at `host`. Names without dots, such as `localhost`, are not in the public
    /// DNS.
    fn is_own_host(&self, host: &str) -> bool {
        let is_same = |known: &String| {
            known.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'))
        };
        !host.contains('.')
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || self.configured_hosts.iter().any(is_same)
            || (self.member_hosts)().iter().any(is_same)
    }

    /// The value of `Access-Control-Allow-Origin` for this request.
    fn allowed_origin<B>(&self, request: &Request<B>) -> Option<HeaderValue> {
        match self.origins {
            Some(_) => self.named_origin(request),
            None => Some(HeaderValue::from_static("*")),
        }
    }

    /// The origin of this request, if `--cors` lists it.
    fn named_origin<B>(&self, request: &Request<B>) -> Option<HeaderValue> {
        let origins = self.origins.as_ref()?;
        let origin = request.headers().get(header::ORIGIN)?;
        origins.iter().any(|known| known.is_origin(origin.as_bytes())).then(|| origin.clone())
    }
}

impl CorsHeaders {
    pub(crate) fn add_to(self, response: &mut Response<Body>) {
        let Some(origin) = self.origin else { return };
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        let fields = HeaderValue::from_static("accept, content-type, authorization");
        let headers = response.headers_mut();
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, fields);
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
}

/// The refusal of the peer port for a web page. No page has any use for that port, whatever `--cors` says.
pub(crate) fn refuse_at_peer_port<B>(request: &Request<B>) -> Option<Response<Body>> {
    (request.headers().contains_key(header::ORIGIN) || is_cross_origin(request))
        .then(|| error(StatusCode::FORBIDDEN, "web pages may not use the peer port"))
}

/// Whether a web page has sent the request, or it is for the console.
fn is_for_page<B>(request: &Request<B>) -> bool {
    request.headers().contains_key(header::ORIGIN) || request.uri().path().starts_with(CONSOLE)
}

/// Whether a tab follows a link, such as one to the console. The page with the link cannot read the response.
fn is_link<B>(request: &Request<B>) -> bool {
    request.method() == Method::GET
        && request.headers().get(FETCH_DESTINATION).is_some_and(|it| it == "document")
}

/// Whether the request comes from a page without TLS, which the network can forge even at the member's own address.
/// [`is_cross_origin`] ignores the scheme, because a proxy may have terminated TLS.
fn is_from_plain_page<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    !headers.contains_key(FETCH_SITE)
        && headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"http:"))
}

/// Whether the request comes from a page of another origin, and not from a page of this member, the address bar, or a
/// program other than a browser.
pub(super) fn is_cross_origin<B>(request: &Request<B>) -> bool {
    let field = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    // Check `Sec-Fetch-Site` first: it is correct even if a proxy has changed `Host`. Browsers send it only over TLS or
    // to localhost, and some omit it for WebSockets.
    if let Some(site) = field(FETCH_SITE) {
        return !matches!(site, "same-origin" | "none");
    }
    if !request.headers().contains_key(header::ORIGIN) {
        return false;
    }
    let named = request.uri().authority().map(Authority::as_str).or(field(header::HOST));
    // An origin without `://` is cross-origin: sandboxed pages and local files send `null`.
    let host = field(header::ORIGIN).and_then(|origin| origin.split_once("://"));
    host.is_none_or(|(_, host)| Some(host) != named)
}

/// The host name that the client uses for the member, without the port.
fn host<B>(request: &Request<B>) -> &str {
    let named = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let host = request.uri().authority().map(Authority::as_str).or(named).unwrap_or_default();
    match host.rsplit_once(':') {
        Some((name, _)) if name.starts_with('[') && name.ends_with(']') => &name[1..name.len() - 1],
        Some((name, _)) if !name.contains([':', '[', ']']) => name,
        _ => host,
    }
}

/// etcd's text for a host name that is not in the whitelist.
fn unknown_host(host: &str) -> String {
    format!(
        "\netcd received your request, but the Host header was unrecognized.\n\n\
         To fix this, choose one of the following options:\n\
         - Enable TLS, then any HTTPS request will be allowed.\n\
         - Add the hostname you want to use to the whitelist in settings.\n  \
         - e.g. etcd --host-whitelist {host:?}\n\n\
         This requirement has been added to help prevent \"DNS Rebinding\" attacks (CVE-2018-5702).\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rules of a member with `flags`, in a cluster that also has `m2.db.example`.
    fn with_flags(flags: &str) -> AccessControl {
        let no_file = |_: &_| unreachable!("no --config-file");
        let parsed = Config::from_env(flags.split_whitespace(), [("", ""); 0], no_file).unwrap();
        AccessControl::with_members(&parsed.config, Box::new(|| vec!["m2.db.example".to_owned()]))
    }

    /// Regression: a page whose own name resolved to the member could read and write keys.
    #[test]
    fn pages_need_a_host_that_no_other_site_can_have() {
        let advertised = "--advertise-client-urls=http://m1.db.example:2379";
        for (flags, host, expected) in [
            ("", "localhost:2379", true),
            ("", "m1", true),
            ("", "10.0.0.1:2379", true),
            ("", "[::ffff:10.0.0.1]", true),
            ("", "M2.db.example.:2379", true),
            (advertised, "m1.db.example:1", true),
            ("--cors=http://proxy.example:80", "proxy.example", true),
            ("--cors=*", "page.example", true),
            ("--host-whitelist=*", "page.example", true),
            ("--host-whitelist=page.example", "page.example", true),
            ("", "page.example:2379", false),
            ("", "10.0.0.1.page.example", false),
            ("", "localhost.page.example", false),
            (advertised, "m1.db.example.page.example", false),
            ("--cors=none", "page.example", false),
            ("--cors=http://proxy.example:80", "page.example", false),
        ] {
            let access = with_flags(flags);
            let is_accepted = |request: http::request::Builder, is_encrypted| {
                let request = request.header(header::HOST, host).body(()).unwrap();
                access.check(&request, is_encrypted, false).is_ok()
            };
            let put = || Request::post("/v3/kv/put");
            let from_page = || put().header(header::ORIGIN, format!("http://{host}"));
            assert_eq!(is_accepted(from_page(), false), expected, "{flags} {host}");
            let console = Request::get("/console/api/leases");
            assert_eq!(is_accepted(console, false), expected, "{flags} {host}");
            assert!(is_accepted(from_page(), true), "the certificate proves the name");
            assert!(is_accepted(put(), false), "a program may use {host}");
        }
    }

    #[test]
    fn host_has_no_port() {
        let named = |name: &str| {
            let request = Request::get("/version").header(header::HOST, name);
            host(&request.body(()).unwrap()).to_owned()
        };
        for (name, known) in [
            ("a.example:2379", "a.example"),
            ("a.example", "a.example"),
            ("[::1]:2379", "::1"),
            ("[::1]", "[::1]"),
            ("", ""),
        ] {
            assert_eq!(named(name), known);
        }
        let request = Request::get("http://b.example:1/version").header(header::HOST, "a.example");
        assert_eq!(host(&request.body(()).unwrap()), "b.example");
    }

    #[test]
    fn only_own_and_named_pages_can_use_a_certificate() {
        let named = with_flags("--cors=https://a.example:443");
        let any = with_flags("--cors=*");
        for (access, method, fields, expected) in [
            (&any, "POST", "", true),
            (&any, "POST", "origin=https://own.example:2379", true),
            (&any, "POST", "origin=http://localhost:1 sec-fetch-site=same-origin", true),
            (&any, "GET", "sec-fetch-site=cross-site sec-fetch-dest=document", true),
            (&named, "POST", "origin=https://a.example sec-fetch-site=cross-site", true),
            (&named, "POST", "origin=https://b.example sec-fetch-site=cross-site", false),
            (&any, "POST", "origin=https://a.example sec-fetch-site=cross-site", false),
            (&any, "POST", "sec-fetch-site=cross-site sec-fetch-dest=document", false),
            (&any, "GET", "sec-fetch-site=same-site sec-fetch-dest=script", false),
            (&any, "GET", "origin=http://own.example:2379", false),
            (&any, "OPTIONS", "origin=null", false),
        ] {
            let mut request =
                Request::builder().method(method).header(header::HOST, "own.example:2379");
            for (name, value) in fields.split(' ').filter_map(|field| field.split_once('=')) {
                request = request.header(name, value);
            }
            let request = request.body(()).unwrap();
            let is_accepted = |transport| access.check_certificate(&request, transport).is_ok();
            assert_eq!(is_accepted(Transport::MutualTls), expected, "{method} {fields}");
            assert!(is_accepted(Transport::Tls), "{method} {fields}");
        }
    }

    /// Regression test: `--cors` only kept other origins from reading responses, so a page of any origin could still
    /// write.
    #[test]
    fn other_origins_cannot_use_the_gateway() {
        let listed = with_flags(
            "--cors=http://a.example:8080,https://b.example:443 --advertise-client-urls=http://own.example:2379",
        );
        let all = with_flags("--cors=*");
        let is_accepted = |access: &AccessControl, path: &str, fields: &[(&str, &str)]| {
            let mut request = Request::post(path).header(header::HOST, "own.example:2379");
            for (name, value) in fields {
                request = request.header(*name, *value);
            }
            access.check(&request.body(()).unwrap(), false, false).is_ok()
        };
        let put = "/v3/kv/put";
        for (origin, expected) in [
            ("http://a.example:8080", true),
            ("https://b.example", true),
            ("http://own.example:2379", true),
            ("http://a.example", false),
            ("http://own.example", false),
            ("null", false),
        ] {
            assert_eq!(is_accepted(&listed, put, &[("origin", origin)]), expected, "{origin}");
            assert!(is_accepted(&all, put, &[("origin", origin)]), "{origin}");
        }
        let other = ("origin", "http://other.example");
        assert!(!is_accepted(&with_flags("--host-whitelist=*"), put, &[other]));
        assert!(!is_accepted(&listed, "/v3beta/kv/put", &[other]));
        assert!(is_accepted(&listed, "/health", &[other]));
        assert!(is_accepted(&listed, put, &[]), "no browser");
        assert!(is_accepted(&listed, put, &[other, ("sec-fetch-site", "same-origin")]));
    }
}
