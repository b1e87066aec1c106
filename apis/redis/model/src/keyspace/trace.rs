//! Records commands. The commands that scripts call are counted for INFO and kept for MONITOR. Slow commands are kept
//! for SLOWLOG. The trace is local to this member and does not affect results.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use bytes::Bytes;

use crate::reply::{Answer, Error, RecordedCall, Reply};

/// The maximum total size of the script commands that are recorded for one log entry. Commands beyond this limit are
/// not recorded.
const CALLS_BYTES_MAX: usize = 16 << 20;

/// How often scripts have called a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScriptCalls {
    /// Calls that were executed.
    pub calls: u64,
    /// Calls that were refused before execution.
    pub rejected: u64,
    /// Executed calls that returned an error.
    pub failed: u64,
}

/// Statistics of all commands that scripts have called on this member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScriptStats {
    /// The calls by command name. The name includes the subcommand, if there is one.
    pub commands: BTreeMap<&'static str, ScriptCalls>,
    /// The number of errors by their first word. Errors that became a script's reply are not counted.
    pub errors: BTreeMap<String, u64>,
}

impl ScriptStats {
    fn count(&mut self, name: Option<&'static str>, result: &Answer) {
        let error = error_of(result);
        if let Some(error) = error {
            *self.errors.entry(error_code(error).to_owned()).or_default() += 1;
        }
        let Some(name) = name else { return };
        let counts = self.commands.entry(name).or_default();
        counts.calls += u64::from(result.is_ok());
        counts.rejected += u64::from(result.is_err());
        counts.failed += u64::from(result.is_ok() && error.is_some());
    }
}

fn error_of(answer: &Answer) -> Option<&Error> {
    match answer {
        Ok(Reply::Error(error)) | Err(error) => Some(error),
        Ok(_) => None,
    }
}

/// The first word of an error, such as `WRONGTYPE`.
fn error_code(error: &Error) -> &str {
    error.0.split(' ').next().unwrap_or_default()
}

/// The commands of scripts.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    pub(super) stats: ScriptStats,
    /// The last error of a command in the current script.
    last_error: Option<Error>,
    /// Whether all commands of scripts are kept.
    pub(super) is_on: AtomicBool,
    /// A function that returns the time since some fixed moment. The member provides it. The field is unset until
    /// `View::record_slow` is called.
    pub(super) stopwatch: OnceLock<fn() -> Duration>,
    /// A command that takes at least this many microseconds is kept.
    pub(super) slow_us: AtomicU64,
    calls: Vec<RecordedCall>,
    bytes: usize,
}

impl Trace {
    /// Begins a log entry.
    pub(super) fn begin(&mut self) {
        self.bytes = 0;
    }

    /// The time on the member's stopwatch.
    pub(crate) fn now(&self) -> Option<Duration> {
        self.stopwatch.get().map(|stopwatch| stopwatch())
    }

    pub(super) fn is_slow(&self, took: Duration) -> bool {
        took >= Duration::from_micros(self.slow_us.load(Relaxed))
    }

    /// Counts a command of a script under its full `name`, which is `None` if the command is unknown.
    pub(crate) fn count(&mut self, name: Option<&'static str>, result: &Answer) {
        self.stats.count(name, result);
        if let Some(error) = error_of(result) {
            self.last_error = Some(error.clone());
        }
    }

    /// Keeps a command of a script if it was executed and MONITOR or SLOWLOG needs it. `began` is the time of the call.
    pub(crate) fn add(
        &mut self,
        database: usize,
        arguments: &[Bytes],
        result: &Answer,
        began: Option<Duration>,
    ) {
        let took = self.now().zip(began).map(|(now, began)| now.saturating_sub(began));
        let is_recorded = self.is_on.load(Relaxed) || took.is_some_and(|took| self.is_slow(took));
        if result.is_ok() && is_recorded && self.bytes < CALLS_BYTES_MAX {
            self.bytes += arguments.iter().map(|it| it.len() + size_of::<Bytes>()).sum::<usize>();
            let arguments = arguments.to_vec();
            let took = took.unwrap_or_default();
            self.calls.push(RecordedCall { database, arguments, took, is_in_script: true });
        }
    }

    /// Ends a script, and returns the commands that were kept.
    pub(crate) fn end(&mut self, answer: &Answer) -> Vec<RecordedCall> {
        // Do not count an error that became the script's reply: the member that sends the reply counts it.
        if let Some(error) = self.last_error.take()
            && error_of(answer).is_some_and(|reply| reply.0.starts_with(&*error.0))
            && let Some(count) = self.stats.errors.get_mut(error_code(&error))
        {
            *count -= 1;
        }
        std::mem::take(&mut self.calls)
    }
}
