//! Statistics for INFO, LATENCY and MEMORY STATS: calls, duration and errors of each command.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_redis::reply::{Error, Reply};
use quorate_redis::{
    ScriptCalls, ScriptStats, command, find_subcommand, full_name, full_names, subcommands_of,
};
use quorate_tasks::clock;

use super::service::RedisStats;

/// The maximum number of distinct error codes that are counted, as in Redis. Scripts can return any code.
const ERRORS_MAX: usize = 128;
/// Minimum interval for computing the rate of commands.
const RATE_WINDOW: Duration = Duration::from_secs(1);

/// The number of buckets of a latency histogram. The first bucket counts calls of up to 1,024 ns, each further bucket
/// doubles the limit, and the last one counts all longer calls.
const LATENCY_BUCKETS: usize = 21;

/// Counters of one command since the last CONFIG RESETSTAT.
#[derive(Debug, Default)]
struct CommandStats {
    calls: AtomicU64,
    us: AtomicU64,
    /// Refused before execution.
    rejected: AtomicU64,
    failed: AtomicU64,
    /// A histogram of the durations of calls made by clients.
    latencies: [AtomicU64; LATENCY_BUCKETS],
}

impl CommandStats {
    fn counts(&self) -> [&AtomicU64; 4] {
        [&self.calls, &self.us, &self.rejected, &self.failed]
    }

    /// The fields of a command in LATENCY HISTOGRAM. `None` if no client has called it.
    fn histogram(&self) -> Option<Reply> {
        let mut total = 0;
        let mut buckets = Vec::new();
        for (bucket, count) in self.latencies.iter().enumerate() {
            let count = count.load(Relaxed);
            total += count;
            if count > 0 {
                // Report the same bucket bound as Redis, whose histograms have a precision of 1 in 128.
                let ns_max = (1024 << bucket) + (8 << bucket) - 1;
                buckets.extend([Reply::Integer(ns_max / 1000), signed(total)]);
            }
        }
        let fields = vec![
            Reply::text("calls"),
            signed(total),
            Reply::text("histogram_usec"),
            Reply::Map(buckets),
        ];
        (total > 0).then_some(Reply::Map(fields))
    }
}

fn signed(number: u64) -> Reply {
    Reply::Integer(number.cast_signed())
}

/// MEMORY STATS. As in INFO, the allocated memory counts only the keys, because `maxmemory` limits only the keys.
pub(super) fn memory(size: &RedisStats) -> Reply {
    let keys: usize = size.keys.iter().map(|(keys, _)| keys).sum();
    let percent = |part: u64, all: u64| {
        Reply::Double(quorate_redis::number::shortest(part as f64 * 100.0 / all.max(1) as f64))
    };
    let fields = [
        ("peak.allocated", signed(size.bytes_peak)),
        ("total.allocated", signed(size.bytes)),
        ("startup.allocated", Reply::Integer(0)),
        ("overhead.total", Reply::Integer(0)),
        ("keys.count", Reply::count(keys)),
        ("keys.bytes-per-key", signed(size.bytes / (keys as u64).max(1))),
        ("dataset.bytes", signed(size.bytes)),
        ("dataset.percentage", percent(size.bytes, size.bytes)),
        ("peak.percentage", percent(size.bytes, size.bytes_peak)),
    ];
    Reply::Map(fields.into_iter().flat_map(|(name, value)| [Reply::text(name), value]).collect())
}

/// Statistics of the commands of this member's clients.
#[derive(Debug)]
pub(super) struct Stats {
    pub(super) since: Instant,
    commands: HashMap<&'static str, CommandStats>,
    errors: Mutex<BTreeMap<String, u64>>,
    /// The statistics of scripts that are already included in `commands` and `errors`.
    scripts: Mutex<ScriptStats>,
    rate: Mutex<Rate>,
    /// Values of other counters at the last CONFIG RESETSTAT, by name.
    before: Mutex<BTreeMap<&'static str, u64>>,
}

/// The rate of commands in the last interval.
#[derive(Debug)]
struct Rate {
    at: Instant,
    commands: u64,
    per_second: u64,
}

impl Default for Stats {
    fn default() -> Self {
        let since = clock::now();
        Stats {
            since,
            commands: command::all()
                .map(|(spec, _)| spec.name)
                .chain(full_names())
                .map(|name| (name, CommandStats::default()))
                .collect(),
            errors: Mutex::default(),
            scripts: Mutex::default(),
            rate: Mutex::new(Rate { at: since, commands: 0, per_second: 0 }),
            before: Mutex::default(),
        }
    }
}

impl Stats {
    /// Records a command, given by its full name, and its first reply.
    pub(super) fn ran(&self, name: &str, took: Duration, reply: Option<&Reply>) {
        let Some(ran) = self.commands.get(name) else { return };
        ran.calls.fetch_add(1, Relaxed);
        ran.us.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Relaxed);
        let units = u64::try_from(took.as_nanos() / 1024).unwrap_or(u64::MAX);
        let bucket = (u64::BITS - units.leading_zeros()) as usize;
        ran.latencies[bucket.min(LATENCY_BUCKETS - 1)].fetch_add(1, Relaxed);
        match reply {
            Some(Reply::Error(error)) => self.failed(error),
            Some(Reply::RawError(text)) => {
                let code = text.split(|byte| *byte == b' ').next().unwrap_or_default();
                self.add_errors(&code.escape_ascii().to_string(), 1);
            }
            _ => return,
        }
        ran.failed.fetch_add(1, Relaxed);
    }

    /// Records a command that was refused before execution. `arguments` are empty if they are unknown.
    pub(super) fn rejected(&self, arguments: &[Bytes], error: &Error) {
        let found = arguments.first().and_then(|name| command::find(name));
        let name = found.map(|(spec, _)| full_name(spec.name, arguments));
        if let Some(ran) = name.and_then(|name| self.commands.get(name)) {
            ran.rejected.fetch_add(1, Relaxed);
        }
        self.failed(error);
    }

    fn failed(&self, error: &Error) {
        self.add_errors(error.0.split(' ').next().unwrap_or_default(), 1);
    }

    fn add_errors(&self, kind: &str, count: u64) {
        let mut errors = self.errors.lock();
        if errors.len() < ERRORS_MAX || errors.contains_key(kind) {
            *errors.entry(kind.to_owned()).or_default() += count;
        }
    }

    /// Updates the statistics with the commands that scripts have called since the last update. `totals` returns the
    /// cumulative statistics of all scripts.
    pub(super) fn add_scripts(&self, totals: impl FnOnce() -> ScriptStats) {
        // Take the lock before calling `totals`. Otherwise two clients could race, and older totals could be recorded
        // after newer ones.
        let mut before = self.scripts.lock();
        let now = totals();
        for (name, calls) in &now.commands {
            let Some(ran) = self.commands.get(name) else { continue };
            let ScriptCalls { calls: known, rejected, failed } =
                before.commands.get(name).copied().unwrap_or_default();
            ran.calls.fetch_add(calls.calls.saturating_sub(known), Relaxed);
            ran.rejected.fetch_add(calls.rejected.saturating_sub(rejected), Relaxed);
            ran.failed.fetch_add(calls.failed.saturating_sub(failed), Relaxed);
        }
        for (kind, count) in &now.errors {
            let new = count.saturating_sub(before.errors.get(kind).copied().unwrap_or(0));
            if new > 0 {
                self.add_errors(kind, new);
            }
        }
        *before = now;
    }

    /// Commands per second in the last interval. `commands` is the current total.
    pub(super) fn per_second(&self, commands: u64) -> u64 {
        let mut rate = self.rate.lock();
        let now = clock::now();
        let passed = now.saturating_duration_since(rate.at);
        if passed >= RATE_WINDOW {
            let new = commands.saturating_sub(rate.commands) as f64;
            let per_second = (new / passed.as_secs_f64()).round() as u64;
            *rate = Rate { at: now, commands, per_second };
        }
        rate.per_second
    }

    /// The increase of the counter `name` since the last CONFIG RESETSTAT. `now` is its current value.
    pub(super) fn since_reset(&self, name: &'static str, now: u64) -> u64 {
        now.saturating_sub(self.before.lock().get(name).copied().unwrap_or(0))
    }

    /// CONFIG RESETSTAT. `counters` has the current values for [`Stats::since_reset`].
    pub(super) fn reset(&self, counters: &[(&'static str, u64)]) {
        *self.before.lock() = counters.iter().copied().collect();
        self.errors.lock().clear();
        for ran in self.commands.values() {
            let all = ran.counts().into_iter().chain(&ran.latencies);
            all.for_each(|count| count.store(0, Relaxed));
        }
    }

    /// LATENCY. Only the subcommand HISTOGRAM returns data, because Quorate records no latency events.
    pub(super) fn latency(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        Ok(match find_subcommand("latency", subcommands_of("latency"), arguments)? {
            "histogram" => self.histograms(&arguments[2..]),
            "doctor" => Reply::Verbatim(
                "Latency events are not recorded. LATENCY HISTOGRAM and SLOWLOG GET have the durations of commands."
                    .into(),
            ),
            "graph" => {
                let event = arguments[2].escape_ascii();
                return Err(Error(format!("ERR No samples available for event '{event}'").into()));
            }
            "reset" => Reply::Integer(0),
            "help" => {
                let names = subcommands_of("latency").iter().map(|(name, _)| name.to_uppercase());
                let names = names.map(|name| Reply::Status(name.into()));
                Reply::Array(names.collect())
            }
            _ => Reply::Array(Vec::new()),
        })
    }

    /// Returns the histograms of the commands in `names` and of their subcommands. If `names` is empty, returns all
    /// histograms.
    fn histograms(&self, names: &[Bytes]) -> Reply {
        let spellings = |name: &'static str| [name, name.split('|').next().unwrap_or_default()];
        // Use one hash lookup per argument, because there may be millions of arguments.
        let all = self.commands.keys().copied().flat_map(spellings);
        let mut is_named: HashMap<&[u8], bool> =
            all.map(|name| (name.as_bytes(), names.is_empty())).collect();
        for name in names {
            if let Some(is_named) = is_named.get_mut(&name.to_ascii_lowercase()[..]) {
                *is_named = true;
            }
        }
        let is_wanted =
            |name: &&'static str| spellings(name).iter().any(|it| is_named[it.as_bytes()]);
        let mut wanted: Vec<&str> = self.commands.keys().copied().filter(is_wanted).collect();
        wanted.sort_unstable();
        let found = wanted
            .into_iter()
            .filter_map(|name| Some([Reply::text(name), self.commands.get(name)?.histogram()?]));
        Reply::Map(found.flatten().collect())
    }

    /// The lines of INFO's section `Commandstats`.
    pub(super) fn command_lines(&self) -> String {
        let mut all: Vec<(&&str, &CommandStats)> = self.commands.iter().collect();
        all.retain(|(_, ran)| ran.counts().iter().any(|count| count.load(Relaxed) > 0));
        all.sort_by_key(|(name, _)| **name);
        let line = |(name, ran): (&&str, &CommandStats)| {
            let [calls, us, rejected, failed] = ran.counts().map(|count| count.load(Relaxed));
            let each = us as f64 / calls.max(1) as f64;
            format!(
                "cmdstat_{name}:calls={calls},usec={us},usec_per_call={each:.2},rejected_calls={rejected},\
                 failed_calls={failed}\n"
            )
        };
        all.into_iter().map(line).collect()
    }

    /// The lines of INFO's section `Errorstats`.
    pub(super) fn error_lines(&self) -> String {
        let errors = self.errors.lock();
        errors.iter().map(|(kind, count)| format!("errorstat_{kind}:count={count}\n")).collect()
    }

    /// Total number of errors.
    pub(super) fn errors(&self) -> u64 {
        self.errors.lock().values().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_until_reset() {
        let stats = Stats::default();
        stats.ran("get", Duration::from_micros(7), Some(&Reply::Null));
        let wrong = Reply::Error(Error::WRONG_TYPE);
        stats.ran("get", Duration::from_micros(4), Some(&wrong));
        stats.rejected(&[Bytes::from_static(b"GET")], &Error::wrong_number("get"));
        let line =
            "cmdstat_get:calls=2,usec=11,usec_per_call=5.50,rejected_calls=1,failed_calls=1\n";
        assert_eq!(stats.command_lines(), line);
        assert_eq!(stats.error_lines(), "errorstat_ERR:count=1\nerrorstat_WRONGTYPE:count=1\n");
        assert_eq!(stats.since_reset("connections", 5), 5);
        stats.reset(&[("connections", 5)]);
        assert_eq!((stats.command_lines(), stats.errors()), (String::new(), 0));
        assert_eq!(stats.since_reset("connections", 7), 2);
    }
}
