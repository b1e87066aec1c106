//! The metrics of `backup run`: in the file `quorate_backup.prom`, for the textfile collector of Prometheus' node
//! exporter, and over HTTP.

use std::cell::Cell;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use futures_util::{StreamExt, stream};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::commands::keys::history::Time;
use crate::error::{Error, at};

const FILE: &str = "quorate_backup.prom";
const LAST_SUCCESS: &str = "quorate_backup_last_success_timestamp_seconds";
const FAILURES: &str = "quorate_backup_failures";

/// The maximum number of open connections. Further ones wait, so that clients cannot use up the file descriptors of the
/// backup.
const CONNECTIONS_MAX: usize = 32;
const REQUEST_BYTES_MAX: u64 = 16 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state of `backup run`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Metrics {
    /// The newest moment that can be restored, in seconds of Unix time; 0 if there is none.
    pub(super) last_success: u64,
    /// Attempts that failed since the last success.
    pub(super) failures: u64,
    /// Consecutive attempts to upload a base that have failed.
    pub(super) base_failures: u64,
    /// The number of gaps: how often a continuous backup could not continue the log; `None` for snapshots.
    pub(super) gaps: Option<u64>,
    /// When the last gap occurred, in seconds of Unix time; 0 if there was none.
    pub(super) last_gap: u64,
}

impl Metrics {
    /// Reads the metrics that an earlier process has written to `dir`, except for the gaps.
    pub(super) fn read(dir: Option<&Path>) -> Metrics {
        let text = dir.and_then(|dir| fs::read_to_string(dir.join(FILE)).ok()).unwrap_or_default();
        let value = |name| {
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            value.and_then(|value| value.trim().parse().ok()).unwrap_or(0)
        };
        Metrics {
            // Discard a time in the future, which would silence the alerts.
            last_success: Some(value(LAST_SUCCESS))
                .filter(|it| *it <= Time::now().unix_ms / 1000)
                .unwrap_or(0),
            failures: value(FAILURES),
            ..Metrics::default()
        }
    }

    /// The metrics in Prometheus' text format.
    fn text(&self) -> String {
        let mut text = String::new();
        let mut add = |name: &str, kind: &str, help: &str, value: u64| {
            text += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
        };
        add(LAST_SUCCESS, "gauge", "The newest moment that can be restored.", self.last_success);
        add(FAILURES, "gauge", "Attempts that failed since then.", self.failures);
        if let Some(gaps) = self.gaps {
            let help = "The continuous backup has every write before this time.";
            add("quorate_backup_continuous_timestamp_seconds", "gauge", help, self.last_success);
            let help = "How often the log could not be continued, so that a new base was needed.";
            add("quorate_backup_gaps_total", "counter", help, gaps);
            let help = "When that last happened in this process.";
            add("quorate_backup_last_gap_timestamp_seconds", "gauge", help, self.last_gap);
            let help = "Attempts to upload a base that failed since the last one succeeded.";
            add("quorate_backup_base_failures", "gauge", help, self.base_failures);
        }
        text
    }

    /// Replaces the file atomically, as the collector requires. Does nothing without a directory.
    pub(super) fn write(&self, dir: Option<&Path>) -> Result<(), Error> {
        let Some(dir) = dir else { return Ok(()) };
        // Include the pid in the name, because two processes may share the directory.
        let part = dir.join(format!("{FILE}.{}.part", std::process::id()));
        fs::write(&part, self.text()).map_err(at(&part))?;
        Ok(fs::rename(part, dir.join(FILE))?)
    }
}

/// Serves `GET /metrics` on `listener`, if there is one.
pub(super) async fn serve(listener: Option<TcpListener>, metrics: &Cell<Metrics>) -> Infallible {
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
async fn respond(mut socket: TcpStream, metrics: &Cell<Metrics>) -> io::Result<()> {
    let mut lines = BufReader::new((&mut socket).take(REQUEST_BYTES_MAX)).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    // Read the headers, because closing a socket with unread data resets the connection.
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let (status, body) = match request.split([' ', '?']).take(2).eq(["GET", "/metrics"]) {
        true => ("200 OK", metrics.get().text()),
        false => ("404 Not Found", String::new()),
    };
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    );
    socket.write_all(response.as_bytes()).await
}
