//! The event log of a simulation. It is used to analyse failures, and the logs of two runs are compared to check that
//! runs are deterministic.

use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use quorate::clock;
use quorate::tasks::Scope;
use support::server::{FORKED, reports_difference};
use tokio::time::Instant;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;

use crate::sim::invariants::REFUSAL;

/// The simulated time.
pub(crate) fn now() -> Instant {
    Instant::from_std(clock::now())
}

/// The lines of one simulation. Clones share the log.
#[derive(Clone)]
pub(crate) struct EventLog {
    inner: Arc<Inner>,
}

struct Inner {
    start: Instant,
    text: Mutex<String>,
    difference: OnceLock<String>,
    fork: OnceLock<String>,
    on_refusal: OnceLock<LineCallback>,
}

type LineCallback = Box<dyn Fn(&str) + Send + Sync>;

impl EventLog {
    /// Creates a log that starts at the current simulated time.
    pub(crate) fn new() -> EventLog {
        let start = now();
        let inner = Inner {
            start,
            text: Mutex::default(),
            difference: OnceLock::new(),
            fork: OnceLock::new(),
            on_refusal: OnceLock::new(),
        };
        EventLog { inner: Arc::new(inner) }
    }

    /// The start of the log.
    pub(crate) fn start(&self) -> Instant {
        self.inner.start
    }

    /// The time since the start of the log.
    pub(crate) fn now(&self) -> Duration {
        now() - self.inner.start
    }

    /// Appends a line from `source`, a member or a part of the simulation.
    pub(crate) fn record(&self, source: &str, what: impl fmt::Display) {
        use fmt::Write;
        let time = self.now();
        let seconds = time.as_secs();
        let micros = time.subsec_micros();
        let mut text = self.inner.text.lock();
        // Writing to a string never fails.
        writeln!(text, "{seconds:>4}.{micros:06} {source:<8} {what}").ok();
    }

    /// All lines so far.
    pub(crate) fn text(&self) -> String {
        self.inner.text.lock().clone()
    }

    /// The first line in which a member has reported that digests differ.
    pub(crate) fn difference(&self) -> Option<&str> {
        self.inner.difference.get().map(String::as_str)
    }

    /// The first line in which a member has reported that another one has forked from it.
    pub(crate) fn fork(&self) -> Option<&str> {
        self.inner.fork.get().map(String::as_str)
    }

    /// Calls `callback` with each line in which a voter refuses a candidate for its history, as it is written.
    pub(crate) fn on_refusal(&self, callback: impl Fn(&str) + Send + Sync + 'static) {
        assert!(self.inner.on_refusal.set(Box::new(callback)).is_ok(), "a log has one callback");
    }

    /// Captures the log output of members on this thread while the guard lives.
    pub(crate) fn capture(&self) -> tracing::subscriber::DefaultGuard {
        let targets = Targets::new()
            .with_target("quorate", LevelFilter::INFO)
            .with_target("quorate_raft::replica::forks", LevelFilter::DEBUG);
        let lines = tracing_subscriber::fmt::layer()
            .with_writer(self.clone())
            .without_time()
            .with_ansi(false)
            .with_target(false);
        tracing::subscriber::set_default(tracing_subscriber::registry().with(lines).with(targets))
    }
}

impl MakeWriter<'_> for EventLog {
    type Writer = Line;

    fn make_writer(&self) -> Line {
        Line(self.clone())
    }
}

/// The fields of one tracing event, formatted as a line.
pub(crate) struct Line(EventLog);

impl io::Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let scope = Scope::current();
        let source = scope.as_ref().map_or("?", Scope::name);
        let text = bytes.utf8_chunks().map(|chunk| chunk.valid()).collect::<String>();
        self.0.record(source, text.trim_end());
        if reports_difference(&text) {
            self.0.inner.difference.get_or_init(|| format!("{source}: {}", text.trim()));
        }
        if text.contains(FORKED) {
            self.0.inner.fork.get_or_init(|| format!("{source}: {}", text.trim()));
        }
        if text.contains(REFUSAL) {
            let callback = self.0.inner.on_refusal.get().expect("it is set before members start");
            callback(&format!("{source}: {}", text.trim()));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
