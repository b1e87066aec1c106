//! Methods that control the recording of commands (see `trace`) and of keys (see `accesses`). A member uses them for
//! INFO, MONITOR, SLOWLOG and CLIENT TRACKING.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;

use super::View;
use super::trace::ScriptStats;
use crate::reply::{RecordedCall, Reply};

impl View<'_> {
    /// Statistics of the commands of scripts since this keyspace was loaded.
    pub fn script_stats(&self) -> ScriptStats {
        self.space.trace.stats.clone()
    }

    /// Starts or stops recording all commands that scripts call. The recorded commands are returned in
    /// [`Reply::Traced`].
    pub fn trace_scripts(&self, is_on: bool) {
        self.space.trace.is_on.store(is_on, Relaxed);
    }

    /// From now on, commands that take at least `slow_us` microseconds are returned in [`Reply::Traced`]. `stopwatch`
    /// returns the time since some fixed moment, and is used for nothing else.
    pub fn record_slow(&self, slow_us: u64, stopwatch: fn() -> Duration) {
        self.space.trace.slow_us.store(slow_us, Relaxed);
        self.space.trace.stopwatch.get_or_init(|| stopwatch);
    }

    /// From now on, log entries report the keys that they access; see [`Notice::Accesses`](super::Notice::Accesses).
    pub fn record_accesses(&self) {
        self.space.accesses.is_on.store(true, Relaxed);
    }

    /// Copies the recording settings from `before`, the keyspace that `self` replaces.
    pub fn record_like(&self, before: &View<'_>) {
        if before.space.accesses.is_on.load(Relaxed) {
            self.record_accesses();
        }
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

    /// If the command that started at `began` was slow, attaches a record of the command to its reply. Also resets
    /// `began` to the current time, for the next command.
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
    use crate::entry::BeginEntry as _;

    #[test]
    fn commands_of_scripts_are_counted() {
        let mut space = Keyspace::default();
        for script in [
            "redis.call('set', 'k', 'v') return redis.call('lpush', 'k', 'v')",
            "redis.pcall('get') redis.pcall('incr', 'k') error('another one')",
        ] {
            space.begin_entry(1000, 7, false);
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
        // LPUSH's WRONGTYPE error is not counted here, because it became the reply of the first script.
        assert_eq!((errors["ERR"], errors["WRONGTYPE"]), (2, 0));
    }
}
