//! The HTTP client for `object_store`: HTTP/1.1 through hyper, over the connections of `quorate-client`.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::{HOST, HeaderValue};
use http::{Uri, uri};
use http_body_util::BodyExt;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use parking_lot::Mutex;
use quorate_client::Tls;
use quorate_client::raw::{Address, Dialer};
use rustls::ClientConfig;
use tokio::time::timeout;

use super::listing::PageEnd;
use crate::client::now;

const WARNING_INTERVAL: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A response must begin within this time, plus the time to send the request at [`BYTES_PER_SECOND_MIN`].
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const BYTES_PER_SECOND_MIN: u64 = 128 * 1024;

/// Creates the clients for the bucket and for the services that issue credentials.
#[derive(Debug)]
pub(super) struct Connector {
    /// Whether failed requests are retried for so long that the user must be told.
    pub(super) warns: bool,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        let allows_http = allows_http.is_some_and(|value| value == "true");
        Ok(HttpClient::new(Service { allows_http, warns: self.warns, ..Service::default() }))
    }
}

#[derive(Debug, Default)]
struct Service {
    allows_http: bool,
    warns: bool,
    warned_at: Mutex<Option<Instant>>,
    /// Open connections by origin. A connection can be reused once its last response has been read.
    connections: Mutex<Vec<(String, SendRequest<HttpRequestBody>)>>,
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let response = self.send(request).await;
        let problem = match &response {
            Ok(response) if response.status().is_server_error() => response.status().to_string(),
            Err(error) if error.kind() != HttpErrorKind::InvalidRequest => error.to_string(),
            _ => return response,
        };
        let mut warned_at = self.warned_at.lock();
        if self.warns && warned_at.is_none_or(|at| now() >= at + WARNING_INTERVAL) {
            *warned_at = Some(now());
            eprintln!("Warning: a request to {host} has failed, and is retried: {problem}");
        }
        response
    }
}

impl Service {
    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let authority = uri.authority().map_or("", uri::Authority::as_str);
        let origin = format!("{}://{authority}", uri.scheme_str().unwrap_or_default());
        let mut connection = match self.take_idle(&origin) {
            Some(connection) => connection,
            None => self.connect(&uri).await?,
        };
        request.headers_mut().insert(HOST, HeaderValue::from_str(authority).map_err(invalid)?);
        *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let sending_seconds = request.body().content_length() as u64 / BYTES_PER_SECOND_MIN;
        let limit = RESPONSE_TIMEOUT + Duration::from_secs(sending_seconds);
        let response = match timeout(limit, connection.send_request(request)).await {
            Ok(response) => response.map_err(|error| HttpError::new(HttpErrorKind::Request, error)),
            Err(elapsed) => Err(HttpError::new(HttpErrorKind::Timeout, elapsed)),
        };
        // After a failure, drop the other connections, because they are probably broken, too.
        let response = response.inspect_err(|_| self.connections.lock().clear())?;
        self.connections.lock().push((origin, connection));
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        if uri.query().is_none() {
            return Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))));
        }
        // Read listings and other replies here, because object_store resumes only the bodies of objects.
        let (mut head, body) = response.into_parts();
        let body = timeout(2 * RESPONSE_TIMEOUT, body.collect()).await;
        let body = body.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?;
        let body = body.map_err(interrupted)?.to_bytes();
        if let Some(end) = PageEnd::of(&body) {
            head.extensions.insert(end);
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    fn take_idle(&self, origin: &str) -> Option<SendRequest<HttpRequestBody>> {
        let mut connections = self.connections.lock();
        connections.retain(|(_, connection)| !connection.is_closed());
        let at = connections.iter().position(|(to, it)| to == origin && it.is_ready())?;
        Some(connections.swap_remove(at).1)
    }

    async fn connect(&self, uri: &Uri) -> Result<SendRequest<HttpRequestBody>, HttpError> {
        let (tls, default_port) = match uri.scheme_str() {
            Some("https") => (Some(tls().map_err(invalid)?), 443),
            Some("http") if self.allows_http => (None, 80),
            _ => return Err(invalid("the URL must begin with https://")),
        };
        let port = uri.port_u16().unwrap_or(default_port);
        let address = Address::parse(&format!("{}:{port}", uri.host().unwrap_or_default()));
        let dialer = address.and_then(|address| Dialer::new(address, tls)).map_err(invalid)?;
        let failed = |error: io::Error| match error.kind() {
            // A certificate was refused, which no retry changes.
            io::ErrorKind::InvalidData => invalid(error),
            _ => HttpError::new(HttpErrorKind::Connect, error),
        };
        let socket = timeout(CONNECT_TIMEOUT, dialer.connect(Some(b"http/1.1"))).await;
        let socket = socket.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let opened = handshake(TokioIo::new(socket.map_err(failed)?)).await;
        let (connection, driver) = opened.map_err(io::Error::other).map_err(failed)?;
        #[expect(clippy::disallowed_methods, reason = "a client is never simulated")]
        tokio::spawn(driver);
        Ok(connection)
    }
}

/// Trusts the CAs in `AWS_CA_BUNDLE`, or else those of the system. They are read for each connection, because they may
/// be renewed.
fn tls() -> Result<Arc<ClientConfig>, String> {
    let bundle = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty());
    let tls = bundle.map_or_else(Tls::new, |path| Tls::new().ca_file(path));
    tls.config().map_err(|error| error.to_string())
}

fn invalid(error: impl ToString) -> HttpError {
    HttpError::new(HttpErrorKind::InvalidRequest, io::Error::other(error.to_string()))
}
