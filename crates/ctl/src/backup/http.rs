//! The HTTP client for `object_store`: reqwest with our TLS, without proxies or redirects.
//!
//! `object_store`'s own adapter for reqwest hides the progress of an upload, so it could only limit whole requests.
//!
//! **Invariant:** a request times out only if no bytes move.

use std::convert::Infallible;
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, iter};

use bytes::Bytes;
use futures_util::stream;
use http::header::CONTENT_LENGTH;
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::Frame;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use parking_lot::Mutex;
use quorate_client::Tls;
use reqwest::{Body, Client};
use rustls::{ClientConfig, RootCertStore};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::listing::Page;
use crate::client::now;

const WARNING_INTERVAL: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a server may be silent before its response, and within it. A machine that is gone is also noticed by TCP,
/// for which reqwest sets keep-alives and a timeout of 30 s.
const HEAD_SILENCE_MAX: Duration = Duration::from_secs(15);
const BODY_SILENCE_MAX: Duration = Duration::from_secs(30);

/// The same for the completion of an upload in parts. It can take minutes, and not all servers send spaces meanwhile.
const COMPLETION_SILENCE_MAX: Duration = Duration::from_mins(2);

/// Buffers and proxies hide the progress of a request, so the time to send it at this rate does not count as silence.
const BYTES_PER_SECOND_MIN: u64 = 128 * 1024;

/// A request's progress is observed in pieces of this size.
const PIECE_BYTES: usize = 64 * 1024;

/// The maximum size of a response that is not an object.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Temporary errors of S3 whose status, 400 or 409, `object_store` takes for final.
const TEMPORARY_CODES: [&str; 3] = ["RequestTimeout", "IncompleteBody", "OperationAborted"];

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
    /// Discarded after a failure: its other connections are probably broken, too, and the CAs may have been renewed.
    client: Mutex<Option<Client>>,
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
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_secure = request.uri().scheme_str() == Some("https");
        if !is_secure && !self.allows_http {
            return Err(lasting("the URL must begin with https://"));
        }
        let cached = self.client.lock().clone();
        let has_current_cas = cached.is_none();
        let client = match cached {
            Some(client) => client,
            None => self.client.lock().insert(new_client(is_secure).map_err(lasting)?).clone(),
        };
        exchange(&client, request).await.map_err(|error| {
            *self.client.lock() = None;
            let cause = causes(&*error).last().unwrap_or(&*error);
            let reqwest = error.downcast_ref::<reqwest::Error>();
            match cause.downcast_ref::<rustls::Error>() {
                // A certificate was refused, which no retry changes.
                Some(tls) if has_current_cas && reqwest.is_some_and(reqwest::Error::is_connect) => {
                    lasting(quorate_tls::readable(io::Error::other(tls.clone())))
                }
                _ if reqwest.is_some_and(reqwest::Error::is_builder) => lasting(cause),
                // All requests of a backup can be repeated.
                _ => HttpError::new(HttpErrorKind::Request, io::Error::other(cause.to_string())),
            }
        })
    }
}

type Failure = Box<dyn Error + Send + Sync>;

/// Trusts the CAs in `AWS_CA_BUNDLE`, or else those of the system. Plain HTTP works without any.
fn new_client(is_secure: bool) -> Result<Client, Failure> {
    let tls = if is_secure {
        let bundle = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty());
        Arc::unwrap_or_clone(
            bundle.map_or_else(Tls::new, |path| Tls::new().ca_file(path)).config()?,
        )
    } else {
        ClientConfig::builder_with_provider(Arc::new(quorate_tls::provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth()
    };
    let builder = Client::builder().tls_backend_preconfigured(tls).connect_timeout(CONNECT_TIMEOUT);
    Ok(builder.http1_only().no_proxy().redirect(reqwest::redirect::Policy::none()).build()?)
}

async fn exchange(client: &Client, request: HttpRequest) -> Result<HttpResponse, Failure> {
    let (mut head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let query = head.uri.query().unwrap_or_default();
    let is_listing = query.contains("list-type=");
    let is_download = head.method == Method::GET && query.is_empty();
    let (head_silence, body_silence) = if head.method == Method::POST && query.contains("uploadId=")
    {
        (COMPLETION_SILENCE_MAX, COMPLETION_SILENCE_MAX)
    } else {
        let sending = Duration::from_secs(body.len() as u64 / BYTES_PER_SECOND_MIN);
        (HEAD_SILENCE_MAX + sending, BODY_SILENCE_MAX)
    };
    if head.method != Method::GET && head.method != Method::HEAD {
        head.headers.insert(CONTENT_LENGTH, body.len().into());
    }
    let progress = Arc::new(Notify::new());
    let request = http::Request::from_parts(head, in_pieces(body, Arc::clone(&progress)));
    let response = client.execute(request.try_into()?);
    let response = unless_silent(head_silence, &progress, response).await??;
    let (mut head, body) = http::Response::<Body>::from(response).into_parts();
    if is_download && head.status.is_success() {
        // `Download` watches this body, and resumes it.
        let body = body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error));
        return Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)));
    }
    // Read all other responses here, so that a failure in the middle is retried.
    let body = Limited::new(body, REPLY_BYTES_MAX).map_frame(|frame| {
        progress.notify_one();
        frame
    });
    let mut body = unless_silent(body_silence, &progress, body.collect()).await??.to_bytes();
    if matches!(head.status, StatusCode::BAD_REQUEST | StatusCode::CONFLICT) {
        let text = str::from_utf8(&body).unwrap_or_default();
        if let Some(code) = TEMPORARY_CODES.iter().find(|it| text.contains(&format!("<Code>{it}<")))
        {
            return Err(format!("{}: {code}", head.status).into());
        }
    }
    if is_listing && let Some((page, usable)) = Page::read(&body) {
        head.extensions.insert(page);
        body = usable.into();
    }
    Ok(HttpResponse::from_parts(head, body.into()))
}

/// A body that reports to `progress` whenever the connection takes a piece of it.
fn in_pieces(bytes: Bytes, progress: Arc<Notify>) -> Body {
    if bytes.len() <= PIECE_BYTES {
        return bytes.into();
    }
    let pieces = (0..bytes.len()).step_by(PIECE_BYTES).map(move |at| {
        progress.notify_one();
        Ok::<_, Infallible>(Frame::data(bytes.slice(at..bytes.len().min(at + PIECE_BYTES))))
    });
    Body::wrap(StreamBody::new(stream::iter(pieces)))
}

/// Waits for `work`, unless there is no `progress` for `limit`.
async fn unless_silent<T>(
    limit: Duration,
    progress: &Notify,
    work: impl Future<Output = T>,
) -> Result<T, String> {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            biased;
            result = &mut work => return Ok(result),
            () = progress.notified() => {}
            () = sleep(limit) => return Err(format!("the server was silent for {}s", limit.as_secs())),
        }
    }
}

/// `error` and its causes. The last one says what has happened.
fn causes<'e>(error: &'e (dyn Error + 'static)) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        // `source` would skip the error that this one wraps.
        Some(error) => error.get_ref().map(|cause| cause as _),
        None => error.source(),
    })
}

/// An error that `object_store` does not retry.
fn lasting(error: impl ToString) -> HttpError {
    HttpError::new(HttpErrorKind::InvalidRequest, io::Error::other(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: an upload below the minimum rate was cut off, however steady it was.
    #[tokio::test(start_paused = true)]
    async fn upload_times_out_only_if_it_stops() {
        let upload = async |pause| {
            let progress = Arc::new(Notify::new());
            let mut body = in_pieces(vec![0; 100 * PIECE_BYTES + 1].into(), Arc::clone(&progress));
            let send = async {
                let mut sent = 0;
                while let Some(piece) = body.frame().await {
                    sent += piece.unwrap().into_data().unwrap().len();
                    sleep(pause).await;
                }
                sent
            };
            unless_silent(HEAD_SILENCE_MAX, &progress, send).await
        };
        assert_eq!(upload(HEAD_SILENCE_MAX / 2).await, Ok(100 * PIECE_BYTES + 1));
        assert_eq!(
            upload(HEAD_SILENCE_MAX * 2).await.unwrap_err(),
            "the server was silent for 15s"
        );
    }
}
