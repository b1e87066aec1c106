//! The metrics of `backup run`: in the file `quorate_backup.prom`, for the textfile collector of Prometheus' node
//! exporter, and over HTTP. `backup verify` writes a file of its own.

use std::cell::Cell;
use std::convert::Infallible;
use std::fs;
use std::path::Path;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::error::{Error, at};
use crate::keys::time::Time;

const FILE: &str = "quorate_backup.prom";
const LAST_SUCCESS: &str = "quorate_backup_last_success_timestamp_seconds";
const FAILURES: &str = "quorate_backup_failures";
const HISTORIES: &str = "quorate_backup_histories";

/// An uploader is not ready while its backup is further behind than this.
const READY_SECONDS_MAX: u64 = 300;

/// The maximum number of open connections. Further ones wait, so that clients cannot use up the file descriptors of the
/// backup.
const CONNECTIONS_MAX: usize = 32;
const REQUEST_BYTES_MAX: usize = 16 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state of `backup run`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Metrics {
    /// The newest moment that can be restored, in seconds of Unix time; 0 if there is none.
    pub(crate) last_success: u64,
    /// Attempts that failed since the last success.
    pub(crate) failures: u64,
    /// Consecutive attempts to upload a base that have failed.
    pub(crate) base_failures: u64,
    /// The number of gaps: how often a continuous backup could not continue the log; `None` for snapshots.
    pub(crate) gaps: Option<u64>,
    /// When the last gap occurred, in seconds of Unix time; 0 if there was none.
    pub(crate) last_gap: u64,
    /// Consecutive attempts to delete expired objects that have failed.
    pub(crate) delete_failures: u64,
    /// The number of histories that a restore has to choose from.
    pub(crate) histories: u64,
    /// Whether this process has extended a backup that can be restored.
    pub(crate) has_progress: bool,
}

impl Metrics {
    /// Reads the metrics that an earlier process has written to `dir`, except for the gaps.
    pub(crate) fn read(dir: Option<&Path>) -> Metrics {
        let value = |name| dir.map_or(0, |dir| read_value(&dir.join(FILE), name));
        Metrics {
            // Discard a time in the future, which would silence the alerts.
            last_success: Some(value(LAST_SUCCESS))
                .filter(|it| *it <= Time::now().unix_ms / 1000)
                .unwrap_or(0),
            failures: value(FAILURES),
            histories: value(HISTORIES),
            ..Metrics::default()
        }
    }

    /// The metrics in Prometheus' text format.
    fn text(&self) -> String {
        let mut text = String::new();
        let mut add =
            |name: &str, kind: &str, help: &str, value| text += &family(name, kind, help, value);
        add(LAST_SUCCESS, "gauge", "The newest moment that can be restored.", self.last_success);
        add(FAILURES, "gauge", "Attempts that failed since then.", self.failures);
        add(HISTORIES, "gauge", "The histories that a restore has to choose from.", self.histories);
        if let Some(gaps) = self.gaps {
            let help = "The continuous backup has every write before this time.";
            add("quorate_backup_continuous_timestamp_seconds", "gauge", help, self.last_success);
            let help = "How often the log could not be continued, so that a new base was needed.";
            add("quorate_backup_gaps_total", "counter", help, gaps);
            let help = "When that last happened in this process.";
            add("quorate_backup_last_gap_timestamp_seconds", "gauge", help, self.last_gap);
            let help = "Attempts to upload a base that failed since the last one succeeded.";
            add("quorate_backup_base_failures", "gauge", help, self.base_failures);
            let help =
                "Attempts to delete expired objects that failed since the last one succeeded.";
            add("quorate_backup_delete_failures", "gauge", help, self.delete_failures);
        }
        text
    }

    /// Does nothing without a directory.
    pub(crate) fn write(&self, dir: Option<&Path>) -> Result<(), Error> {
        dir.map_or(Ok(()), |dir| replace(&dir.join(FILE), &self.text()))
    }

    /// Whether this process has recently extended a backup that can be restored.
    pub(super) fn is_ready(&self) -> bool {
        self.has_progress && self.last_success + READY_SECONDS_MAX >= Time::now().unix_ms / 1000
    }
}

/// Records the result of `backup verify` in `dir`.
pub(crate) fn write_verified(dir: &Path, has_passed: bool) -> Result<(), Error> {
    const PASSED: &str = "quorate_backup_verify_last_success_timestamp_seconds";
    const FAILED: &str = "quorate_backup_verify_failures";
    fs::create_dir_all(dir).map_err(at(dir))?;
    let file = dir.join("quorate_backup_verify.prom");
    let (passed, failed) = match has_passed {
        true => (Time::now().unix_ms / 1000, 0),
        false => (read_value(&file, PASSED), read_value(&file, FAILED) + 1),
    };
    let text = family(PASSED, "gauge", "When the backup was last verified.", passed)
        + &family(FAILED, "gauge", "Verifications that failed since then.", failed);
    replace(&file, &text)
}

fn family(name: &str, kind: &str, help: &str, value: u64) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n")
}

/// 0 if the file or the metric is missing.
fn read_value(file: &Path, name: &str) -> u64 {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0)
}

/// Replaces a file atomically, as the collector requires.
fn replace(file: &Path, text: &str) -> Result<(), Error> {
    // Include the pid in the name, because two processes may share the directory.
    let part = file.with_added_extension(format!("{}.part", std::process::id()));
    fs::write(&part, text).map_err(at(&part))?;
    Ok(fs::rename(part, file)?)
}

/// Serves `/metrics`, `/readyz` and `/livez` on `listener`, if there is one.
pub(crate) async fn serve(listener: Option<TcpListener>, metrics: &Cell<Metrics>) -> Infallible {
    if let Some(listener) = &listener {
        let accepted = stream::repeat(()).then(|()| listener.accept());
        let served = accepted.for_each_concurrent(CONNECTIONS_MAX, |accepted| async move {
            match accepted {
                // Ignore errors: Prometheus reports a failed scrape.
                Ok((socket, _)) => drop(timeout(REQUEST_TIMEOUT, respond(socket, metrics)).await),
                // Sleep, or an immediate error would make this a busy loop.
                Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
            }
        });
        served.await;
    }
    std::future::pending().await
}

/// Responds to one request, and closes the connection.
async fn respond(socket: TcpStream, metrics: &Cell<Metrics>) -> hyper::Result<()> {
    let page = |request: Request<Incoming>| {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let (status, body) = match request.uri().path() {
            "/metrics" if is_read => (StatusCode::OK, metrics.get().text()),
            "/readyz" if is_read && !metrics.get().is_ready() => {
                (StatusCode::SERVICE_UNAVAILABLE, "the backup is not current\n".to_owned())
            }
            "/readyz" | "/livez" if is_read => (StatusCode::OK, "ok\n".to_owned()),
            _ => (StatusCode::NOT_FOUND, String::new()),
        };
        let response = Response::builder().status(status);
        std::future::ready(response.header(CONTENT_TYPE, "text/plain; version=0.0.4").body(body))
    };
    let mut server = http1::Builder::new();
    server.keep_alive(false).half_close(true).max_buf_size(REQUEST_BYTES_MAX);
    server.serve_connection(TokioIo::new(socket), service_fn(page)).await
}
