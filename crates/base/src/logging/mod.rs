//! Logging, in the format that etcd's operators and tools know: each line is a JSON object with the keys `level`, `ts`,
//! `caller` and `msg`, followed by the fields of the event in order.
//!
//! ```text
//! {"level":"info","ts":"2026-11-22T04:52:48.519296Z","caller":"server/mod.rs:42","msg":"ready","name":"n1"}
//! ```
//!
//! Events come from [`tracing`]. Spans are not logged, because the hot path has no spans. Events of other crates are
//! logged only at level warn and above, or at info and above if the log level is debug. The thread that logs an event
//! writes the whole line in a single call, so lines are never interleaved.
//!
//! | file | content |
//! |---|---|
//! | `rotate` | log files that are replaced when they are full |
//! | `journal` | output to the systemd journal |
//! | `date` | calendar dates |
//!
//! Fields are escaped but not redacted, so code must never log tokens or the values of keys. The field `json_fields` is
//! inserted verbatim. It holds text of the form `,"key":value`, for fields that [`tracing`] cannot express, such as
//! arrays.

mod date;
mod journal;
mod rotate;

use std::borrow::Cow;
use std::fmt::{self, Write as _};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use thiserror::Error;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};

use crate::release;
use date::Date;
use journal::Journal;
use rotate::RotatingFile;
pub use rotate::Rotation;

/// `--log-level`. With `panic` and `fatal` nothing is logged, because the process prints such errors without the
/// logger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the words are the documentation")]
pub enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
    Panic,
    Fatal,
}

/// `--log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// A JSON object per line.
    Json,
    /// Tab-separated, for reading by humans.
    Console,
}

/// One of `--log-outputs`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the words are the documentation")]
pub enum LogOutput {
    Stderr,
    Stdout,
    /// The systemd journal.
    Journal,
    File(PathBuf),
}

/// The logging configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSettings {
    /// The lowest level that is logged.
    pub level: LogLevel,
    /// The format of a line.
    pub format: LogFormat,
    /// Each line is written to all of these outputs.
    pub outputs: Vec<LogOutput>,
    /// How the log file is rotated, if it is.
    pub rotation: Option<Rotation>,
    /// `--quorate-audit-log`: the file to which the member appends a line for each write.
    pub audit_file: Option<PathBuf>,
}

impl Default for LogSettings {
    fn default() -> Self {
        let outputs = vec![LogOutput::Stderr];
        Self {
            level: LogLevel::Info,
            format: LogFormat::Json,
            outputs,
            rotation: None,
            audit_file: None,
        }
    }
}

/// The reason why logging cannot be initialized.
#[derive(Debug, Error)]
pub enum LoggingError {
    /// A file in `--log-outputs` cannot be opened.
    #[error("open sink {path:?}: open {}: {}", path.display(), release::error_text(source))]
    Open {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// There is no systemd journal, or it refuses the connection.
    #[error("can't find journal (dial unixgram {}: connect: {})", journal::SOCKET, release::error_text(.0))]
    Journal(#[source] io::Error),
    /// Logging has already been initialized.
    #[error("logging was started twice")]
    Twice(#[source] TryInitError),
}

impl FromStr for LogLevel {
    type Err = ();

    /// As in zap, case is ignored and an empty string means info.
    fn from_str(text: &str) -> Result<Self, ()> {
        Ok(match text.to_ascii_lowercase().as_str() {
            "debug" => Self::Debug,
            "info" | "" => Self::Info,
            "warn" | "warning" => Self::Warn,
            "error" => Self::Error,
            "panic" | "dpanic" => Self::Panic,
            "fatal" => Self::Fatal,
            _ => return Err(()),
        })
    }
}

/// Initializes logging for the process. Call it once, before the first event.
pub fn init(settings: &LogSettings) -> Result<(), LoggingError> {
    let outputs = Outputs::open(&settings.outputs, settings.rotation)?;
    subscriber(settings.level, settings.format, outputs).try_init().map_err(LoggingError::Twice)
}

fn subscriber<W>(level: LogLevel, format: LogFormat, outputs: W) -> impl Subscriber + Send + Sync
where
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    let (ours, foreign) = match level {
        LogLevel::Debug => (LevelFilter::DEBUG, LevelFilter::INFO),
        LogLevel::Info => (LevelFilter::INFO, LevelFilter::WARN),
        LogLevel::Warn => (LevelFilter::WARN, LevelFilter::WARN),
        LogLevel::Error => (LevelFilter::ERROR, LevelFilter::ERROR),
        LogLevel::Panic | LogLevel::Fatal => (LevelFilter::OFF, LevelFilter::OFF),
    };
    // Hide openraft's warnings, because it logs one for each undelivered message. Quorate instead logs once that a
    // member is unreachable.
    let raft = if level == LogLevel::Debug { foreign } else { foreign.min(LevelFilter::ERROR) };
    let targets = Targets::new().with_default(foreign);
    let targets = targets.with_target("openraft", raft).with_target("quorate", ours);
    // Silence these parts of openraft, which log an error for each request that arrives while the member stops.
    // Quorate itself logs why a member fails.
    let requests = if level == LogLevel::Debug { foreign } else { LevelFilter::OFF };
    let targets = targets
        .with_target("openraft::raft::stream_append", requests)
        .with_target("openraft::raft::raft_inner", requests);
    let lines =
        tracing_subscriber::fmt::layer().event_format(Lines { format }).with_writer(outputs);
    tracing_subscriber::registry().with(targets).with(lines)
}

/// Formats a line for tracing-subscriber.
struct Lines {
    format: LogFormat,
}

impl<S, N> FormatEvent<S, N> for Lines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let level = level_word(*event.metadata().level());
        let ts = timestamp();
        let caller = Caller(event.metadata());
        // JSON's encoder leaves DEL and the C1 controls, on which terminals act, too.
        let rest = escape_controls(&fields.rest);
        match self.format {
            LogFormat::Json => {
                write!(writer, "{{\"level\":\"{level}\",\"ts\":\"{ts}\",\"caller\":\"{caller}\"")?;
                let message = Json(&fields.message).to_string();
                writeln!(writer, ",\"msg\":{}{rest}}}", escape_controls(&message))
            }
            LogFormat::Console => {
                write!(writer, "{ts}\t{level}\t{caller}\t{}", escape_controls(&fields.message))?;
                match rest.strip_prefix(',') {
                    Some(rest) => writeln!(writer, "\t{{{rest}}}"),
                    None => writeln!(writer),
                }
            }
        }
    }
}

/// Replaces the control characters in `text` with JSON's escapes, so that it is one line, and safe on a terminal.
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    if !text.contains(char::is_control) {
        return text.into();
    }
    let escape = |character: char| match character {
        '\n' => "\\n".to_owned(),
        '\t' => "\\t".to_owned(),
        _ if character.is_control() => format!("\\u{:04x}", u32::from(character)),
        _ => character.to_string(),
    };
    text.chars().map(escape).collect()
}

fn level_word(level: Level) -> &'static str {
    match level {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        _ => "debug",
    }
}

#[expect(clippy::disallowed_methods, reason = "log lines have the current time")]
fn since_epoch() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// The current time, in the format of log lines.
pub fn timestamp() -> impl fmt::Display {
    timestamp_at(since_epoch())
}

/// A Unix time, in the same format.
pub fn timestamp_at(since_1970: Duration) -> impl fmt::Display {
    Timestamp(since_1970)
}

/// The keys that every line has.
const OWN_KEYS: [&str; 4] = ["level", "ts", "caller", "msg"];

/// The fields of an event: the message, and all other fields in order, each as `,"key":value`.
#[derive(Default)]
struct Fields {
    message: String,
    rest: String,
}

impl Fields {
    fn push(&mut self, field: &Field, value: &dyn fmt::Display) {
        let name = field.name();
        // Rename fields that collide with the standard keys: typed JSON parsers reject duplicates.
        let prefix = if OWN_KEYS.contains(&name) { "field." } else { "" };
        write!(self.rest, ",\"{prefix}{name}\":{value}").expect("writing to a String cannot fail");
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        self.record_str(field, &text);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.message.push_str(value);
        } else if field.name() == "json_fields" {
            self.rest.push_str(value);
        } else {
            self.push(field, &Json(value));
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.push(field, &value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.push(field, &value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.push(field, &value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        if value.is_finite() {
            self.push(field, &value);
        } else {
            self.push(field, &Json(&value.to_string()));
        }
    }
}

/// A string in JSON.
struct Json<'a>(&'a str);

impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self.0).map_err(|_| fmt::Error)?)
    }
}

/// The directory, file and line of the event, such as `wal/writer.rs:120`, as in zap.
struct Caller<'a>(&'a Metadata<'a>);

impl fmt::Display for Caller<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.0.file().unwrap_or("unknown");
        // Skip `src`, so that a file at the root of a crate is named after that crate.
        let mut names = path.rsplit(['/', '\\']).filter(|name| *name != "src");
        let file = names.next().unwrap_or(path);
        let directory = names.next().unwrap_or("src");
        write!(f, "{directory}/{file}:{}", self.0.line().unwrap_or(0))
    }
}

/// Formats a time since 1970 in UTC, in Go's format `2006-01-02T15:04:05.999999Z0700`, without trailing zeros.
struct Timestamp(Duration);

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Date { year, month, day, hour, minute, second } = Date::after_1970(self.0);
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")?;
        let micros = format!("{:06}", self.0.subsec_micros());
        match micros.trim_end_matches('0') {
            "" => f.write_str("Z"),
            digits => write!(f, ".{digits}Z"),
        }
    }
}

/// All outputs. Cheap to clone, which happens for each line.
#[derive(Debug, Clone)]
struct Outputs {
    sinks: Arc<Vec<Sink>>,
    /// The level of the current line.
    level: Level,
}

#[derive(Debug)]
enum Sink {
    Stderr,
    Stdout,
    Journal(Journal),
    File(File),
    Rotating(RotatingFile),
}

impl Outputs {
    fn open(outputs: &[LogOutput], rotation: Option<Rotation>) -> Result<Self, LoggingError> {
        let open = |output: &LogOutput| match output {
            LogOutput::Stderr => Ok(Sink::Stderr),
            LogOutput::Stdout => Ok(Sink::Stdout),
            LogOutput::Journal => {
                Journal::connect().map(Sink::Journal).map_err(LoggingError::Journal)
            }
            LogOutput::File(path) => {
                let file = match rotation {
                    Some(rotation) => RotatingFile::open(path, rotation).map(Sink::Rotating),
                    None => {
                        let mut options = OpenOptions::new();
                        options.create(true).append(true).open(path).map(Sink::File)
                    }
                };
                file.map_err(|source| LoggingError::Open { path: path.clone(), source })
            }
        };
        let sinks = outputs.iter().map(open).collect::<Result<_, _>>()?;
        Ok(Self { sinks: Arc::new(sinks), level: Level::INFO })
    }
}

impl Write for Outputs {
    /// Writes the line to all outputs. Fails if any of them fails.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut result = Ok(line.len());
        for sink in self.sinks.iter() {
            let written = match sink {
                Sink::Stderr => io::stderr().write_all(line),
                Sink::Stdout => io::stdout().write_all(line),
                // The file is in append mode, so a single call appends the whole line.
                Sink::File(file) => (&*file).write_all(line),
                Sink::Rotating(file) => file.write_line(line),
                Sink::Journal(journal) => journal.write_line(self.level, line),
            };
            if let Err(error) = written {
                result = Err(error);
            }
        }
        result
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

impl<'w> MakeWriter<'w> for Outputs {
    type Writer = Self;

    fn make_writer(&'w self) -> Self {
        self.clone()
    }

    fn make_writer_for(&'w self, event: &Metadata<'_>) -> Self {
        Self { level: *event.level(), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use serde_json::Value;

    use super::*;

    #[derive(Clone, Default)]
    struct Buffer(Arc<Mutex<Vec<u8>>>);

    impl Write for Buffer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(level: LogLevel, format: LogFormat, act: impl FnOnce()) -> String {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let all = subscriber(level, format, move || writer.clone());
        tracing::subscriber::with_default(all, act);
        let bytes = buffer.0.lock().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn json_line_has_zaps_keys_in_order() {
        let line = logged(LogLevel::Info, LogFormat::Json, || {
            tracing::info!(name = "a\"b", count = 3_u64, on = true, path = ?"x", "ready\nto serve");
        });
        assert!(line.starts_with("{\"level\":\"info\",\"ts\":\"20"), "{line}");
        assert!(line.contains("Z\",\"caller\":\"logging/mod.rs:"), "{line}");
        let tail = r#","msg":"ready\nto serve","name":"a\"b","count":3,"on":true,"path":"\"x\""}"#;
        assert!(line.ends_with(&format!("{tail}\n")), "{line}");
        assert!(serde_json::from_str::<Value>(&line).unwrap().is_object());
    }

    /// Regression: the first line of every start had a duplicate key, which typed JSON parsers reject.
    #[test]
    fn keys_are_unique() {
        let line = logged(LogLevel::Info, LogFormat::Json, || {
            tracing::info!(level = 2_u64, msg = "b", "a");
        });
        assert!(
            line.ends_with(",\"msg\":\"a\",\"field.level\":2,\"field.msg\":\"b\"}\n"),
            "{line}"
        );
    }

    #[test]
    fn console_line_is_tab_separated() {
        let line = logged(LogLevel::Info, LogFormat::Console, || {
            tracing::warn!(slow = 1, "hm");
            tracing::warn!("plain");
        });
        let (first, second) = line.trim_end().split_once('\n').unwrap();
        assert!(first.contains("Z\twarn\tlogging/mod.rs:"), "{first}");
        assert!(first.ends_with("\thm\t{\"slow\":1}"), "{first}");
        assert!(second.ends_with("\tplain"), "{second}");
    }

    /// Regression: the name of a member could forge lines, and control the terminal that showed the log.
    #[test]
    fn control_characters_are_escaped_in_both_formats() {
        let name = "a\n\t\x1b[2J\x7f\u{9b}";
        let escaped = r"a\n\t\u001b[2J\u007f\u009b";
        for format in [LogFormat::Console, LogFormat::Json] {
            let line = logged(LogLevel::Info, format, || tracing::warn!(name, "{name} has joined"));
            assert_eq!(line.matches(escaped).count(), 2, "{line:?}");
        }
    }

    #[test]
    fn level_filters_events() {
        let act = || {
            tracing::debug!("own debug");
            tracing::info!("own info");
            tracing::info!(target: "openraft::core", "foreign info");
            tracing::warn!(target: "openraft::core", "a message did not arrive");
            tracing::error!(target: "openraft::core", "foreign error");
            tracing::error!(target: "openraft::raft::stream_append", "RaftCore stopped");
            tracing::error!(target: "openraft::raft::raft_inner", "failed to send RaftMsg");
        };
        let count = |level| logged(level, LogFormat::Json, act).lines().count();
        assert_eq!(count(LogLevel::Debug), 7);
        assert_eq!(count(LogLevel::Info), 2);
        assert_eq!(count(LogLevel::Error), 1);
        assert_eq!(count(LogLevel::Fatal), 0);
        assert_eq!("WARN".parse(), Ok(LogLevel::Warn));
        assert!("loud".parse::<LogLevel>().is_err());
    }

    #[test]
    fn timestamps_have_gos_format() {
        for (seconds, micros, text) in [
            (0, 0, "1970-01-01T00:00:00Z"),
            (951_782_400, 120_000, "2000-02-29T00:00:00.12Z"),
            (1_709_251_199, 999_999, "2024-02-29T23:59:59.999999Z"),
            (1_795_323_168, 519_296, "2026-11-22T04:52:48.519296Z"),
            (4_107_542_400, 1, "2100-03-01T00:00:00.000001Z"),
        ] {
            let time = Duration::from_secs(seconds) + Duration::from_micros(micros);
            assert_eq!(Timestamp(time).to_string(), text);
        }
    }

    #[test]
    fn line_is_written_to_all_outputs() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().join("a"), dir.path().join("b")];
        let outputs = Outputs::open(&paths.clone().map(LogOutput::File), None).unwrap();
        let all = subscriber(LogLevel::Info, LogFormat::Json, outputs);
        tracing::subscriber::with_default(all, || tracing::info!("to both"));
        for path in paths {
            assert!(std::fs::read_to_string(path).unwrap().contains("to both"));
        }
        let missing = Outputs::open(&[LogOutput::File(dir.path().join("no/such/dir"))], None);
        assert!(missing.unwrap_err().to_string().ends_with("no such file or directory"));
    }
}
