//! Records commands: counts the commands of scripts for INFO and keeps them for MONITOR, and keeps slow commands for
//! SLOWLOG. The trace is local to this member and does not affect results.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;

use super::View;
use crate::command;
use crate::commands::full_name;
use crate::reply::{Answer, Error, RecordedCall, Reply};

/// The maximum size of the commands of all scripts in a log entry. Further ones are not recorded.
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
    /// By command, with its subcommand.
    pub commands: BTreeMap<&'static str, ScriptCalls>,
    /// Errors by their first word, excluding those that became the script's reply.
    pub errors: BTreeMap<String, u64>,
}

impl ScriptStats {
    fn count(&mut self, arguments: &[Bytes], result: &Answer) {
        let error = error_of(result);
        if let Some(error) = error {
            *self.errors.entry(error_code(error).to_owned()).or_default() += 1;
        }
        let Some((spec, _)) = command::find(&arguments[0]) else { return };
        let counts = self.commands.entry(full_name(spec.name, arguments)).or_default();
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
    stats: ScriptStats,
    /// The last error of a command in the current script.
    last_error: Option<Error>,
    /// Whether all commands of scripts are kept.
    is_on: AtomicBool,
    /// Returns the time since some fixed moment. The member provides this function; it is unset if nothing is recorded.
    stopwatch: OnceLock<fn() -> Duration>,
    /// A command that takes at least this many microseconds is kept.
    slow_us: AtomicU64,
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

    fn is_slow(&self, took: Duration) -> bool {
        took >= Duration::from_micros(self.slow_us.load(Relaxed))
    }

    /// Counts a command of a script. Also keeps it if it was executed and MONITOR or SLOWLOG needs it. `began` is the
    /// time of the call.
    pub(crate) fn add(
        &mut self,
        database: usize,
        arguments: &[Bytes],
        result: &Answer,
        began: Option<Duration>,
    ) {
        self.stats.count(arguments, result);
        if let Some(error) = error_of(result) {
            self.last_error = Some(error.clone());
        }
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

impl View<'_> {
    /// Statistics of the commands of scripts since this keyspace was loaded.
    pub fn script_stats(&self) -> ScriptStats {
        self.space.trace.stats.clone()
    }

    /// Starts or stops recording all commands of scripts, which are returned in [`Reply::Traced`].
    pub fn trace_scripts(&self, is_on: bool) {
        self.space.trace.is_on.store(is_on, Relaxed);
    }

    /// From now on, commands that take at least `slow_us` microseconds are returned in [`Reply::Traced`]. `stopwatch`
    /// returns the time since some fixed moment, and is used for nothing else.
    pub fn record_slow(&self, slow_us: u64, stopwatch: fn() -> Duration) {
        self.space.trace.slow_us.store(slow_us, Relaxed);
        self.space.trace.stopwatch.get_or_init(|| stopwatch);
    }

    /// Copies the recording settings from `before`, the keyspace that this one replaces.
    pub fn record_like(&self, before: &View<'_>) {
        let before = &before.space.trace;
        self.trace_scripts(before.is_on.load(Relaxed));
        if let Some(stopwatch) = before.stopwatch.get() {
            self.record_slow(before.slow_us.load(Relaxed), *stopwatch);
        }
    }

    /// The time at which the next command begins, for [`View::timed`].
    pub fn stopwatch(&self) -> Option<Duration> {
        self.space.trace.now()
    }

    /// If the command that started at `began` was slow, attaches it to its reply. Resets `began` to now, for the next
    /// command.
    pub fn timed(
        &self,
        database: usize,
        arguments: &[Bytes],
        reply: Reply,
        began: &mut Option<Duration>,
    ) -> Reply {
        let now = self.stopwatch();
        let Some((now, began)) = now.zip(std::mem::replace(began, now)) else { return reply };
        let took = now.saturating_sub(began);
        if !self.space.trace.is_slow(took) {
            return reply;
        }
        let arguments = arguments.to_vec();
        reply.with_call(RecordedCall { database, arguments, took, is_in_script: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Keyspace;

    #[test]
    fn commands_of_scripts_are_counted() {
        let mut space = Keyspace::default();
        for script in [
            "redis.call('set', 'k', 'v') return redis.call('lpush', 'k', 'v')",
            "redis.pcall('get') redis.pcall('incr', 'k') error('another one')",
        ] {
            space.begin(1000, 7, false);
            space.work(0).call(&[Bytes::from("eval"), Bytes::from(script), Bytes::from("0")]);
            drop(space.finish());
        }
        let ScriptStats { commands, errors } = space.view(0, 1000, 1000, 0).script_stats();
        let counts: Vec<_> =
            commands.iter().map(|(name, it)| (*name, it.calls, it.rejected, it.failed)).collect();
        assert_eq!(
            counts,
            [("get", 0, 1, 0), ("incr", 1, 0, 1), ("lpush", 1, 0, 1), ("set", 1, 0, 0)]
        );
        // The error of LPUSH became the reply.
        assert_eq!((errors["ERR"], errors["WRONGTYPE"]), (2, 0));
    }
}
