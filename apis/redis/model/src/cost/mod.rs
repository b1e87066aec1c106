//! Estimates how long commands take.
//!
//! A member applies a log entry as a whole, and applies no other entry in the meantime. A slow pipeline is therefore
//! split into several entries. A command is refused if it would block all members for so long that followers could
//! start an election.
//!
//! The estimates assume a slow machine. In an entry with limits, they have no effect on the results; see
//! `keyspace/limits.rs`. Entries of feature levels 2 and 3 are charged their estimates, so these must not change.
//!
//! - `estimate`: what the time of each command depends on.
//! - `meter`: work that cannot be estimated. `charge`: charges such work to the budget of a log entry.
//! - `legacy`: charges and defers commands by their estimates, in entries without limits.

pub(crate) mod charge;
mod estimate;
mod legacy;
mod meter;

use bytes::Bytes;

use crate::command::find;
use crate::commands::{self, args::is};
use crate::glob;
use crate::keyspace::View;
use crate::keyspace::fields::Fields;
use crate::number::integer;
use crate::spec::{Args, Spec, Unit};
pub(crate) use estimate::STEP_NANOS;
use estimate::{FEW_ELEMENTS, field_nanos, popped_max};
pub use meter::MatchMeter;

/// The cap on the estimate of a command that usually visits only a few elements of a large key. The cap keeps such a
/// command from being refused merely because its key is large.
const SOME_ELEMENTS_NANOS_MAX: u64 = 10_000_000;

/// The time that a command may spend, beyond its estimate, on work that a `MatchMeter` measures.
const METERED_NANOS_MAX: u64 = 150_000_000;

/// A log entry with a higher estimate is not applied on the raft thread.
const SHORT_ENTRY_NANOS_MAX: u64 = 10_000_000;

/// The surcharge for each key of a command whose time depends on the sizes of its keys. A short entry then has at most
/// 100 such keys, and its own arguments can add at most 20,000 elements to them.
const GROWN_KEY_NANOS: u64 = 100_000;

/// The estimated cost of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TimeEstimate {
    /// Time in microseconds, without scripts.
    pub micros: u64,
    /// Whether the command is a script.
    pub is_script: bool,
}

impl TimeEstimate {
    const SCRIPT: TimeEstimate = TimeEstimate { micros: 0, is_script: true };

    /// The cost of a command, if it does not depend on the keys.
    pub fn fixed(args: &[Bytes]) -> Option<TimeEstimate> {
        let (spec, _) = args.first().and_then(|name| find(name)).unzip();
        let Some(spec) = spec else { return Some(TimeEstimate::default()) };
        match spec.unit {
            Unit::Arguments | Unit::Plain => Some(TimeEstimate::default()),
            Unit::Removed(_) if commands::trims_few(spec.name, args) => {
                Some(TimeEstimate::default())
            }
            Unit::Popped(_) if popped_max(spec, args) <= FEW_ELEMENTS => {
                Some(TimeEstimate::default())
            }
            Unit::Chosen(_) if chosen_max(args) <= FEW_ELEMENTS => Some(TimeEstimate::default()),
            Unit::Read(_) if commands::read_max(args) <= FEW_ELEMENTS => {
                Some(TimeEstimate::default())
            }
            Unit::ReturnedKibiByte(_) if returns_few_bytes(args) => Some(TimeEstimate::default()),
            Unit::Sketch(each) => {
                let micros = spec.keys_of(args).len() as u64 * each / 1000;
                Some(TimeEstimate { micros, is_script: false })
            }
            Unit::Field(each) => {
                Some(TimeEstimate { micros: field_nanos(args, each) / 1000, is_script: false })
            }
            Unit::Script => Some(TimeEstimate::SCRIPT),
            _ => None,
        }
    }
}

/// The number of random elements that a command returns according to its arguments.
fn chosen_max(args: Args<'_>) -> u64 {
    let count = args.get(2).and_then(|count| integer(count).ok());
    count.map_or(1, i64::unsigned_abs)
}

/// Whether matching the pattern of KEYS, SCAN, SORT or a similar command may take longer for long names or values.
fn has_slow_pattern(spec: &Spec, args: Args<'_>) -> bool {
    match spec.name {
        "keys" => !glob::is_simple(&args[1]),
        "sort" | "sort_ro" => args.iter().any(|word| is(word, "BY") || is(word, "GET")),
        _ => args.windows(2).any(|pair| is(&pair[0], "MATCH") && !glob::is_simple(&pair[1])),
    }
}

/// Whether GETRANGE returns a short part, whatever the length of the string.
fn returns_few_bytes(args: Args<'_>) -> bool {
    const BYTES: i64 = 1024;
    let end = |at: usize| args.get(at).and_then(|end| integer(end).ok());
    let ends = end(2).zip(end(3));
    ends.is_some_and(|(start, end)| start >= 0 && end >= 0 && end - start < BYTES)
}

impl View<'_> {
    /// Estimates the cost of a command with the current keys.
    pub fn cost(&self, number: usize, args: &[Bytes]) -> TimeEstimate {
        let Some(spec) = spec_of(args) else { return TimeEstimate::default() };
        let unit = spec.unit;
        let nanos = self.of(number).nanos(unit, spec, args);
        let nanos = match unit {
            Unit::Script => return TimeEstimate::SCRIPT,
            Unit::SomeElements(_) | Unit::Removed(_) | Unit::Pending(_) | Unit::Dismissed(_) => {
                nanos.min(SOME_ELEMENTS_NANOS_MAX)
            }
            _ => nanos,
        };
        TimeEstimate { micros: nanos / 1000, is_script: false }
    }

    /// The maximum time that a command may take with the current keys, in nanoseconds. The member uses it to choose the
    /// thread that executes a read.
    pub fn read_nanos_max(&self, args: &[Bytes]) -> u64 {
        spec_of(args).map_or(0, |spec| self.current_nanos_max(spec, args))
    }

    /// As [`View::read_nanos_max`], for a command in a log entry. The member uses the sum to fill entries, and to choose
    /// the thread that applies them. `u64::MAX` means that the time is unknown, and only `apply` limits it.
    ///
    /// Earlier commands of the entry may change the keys that a command will find. So the result has a surcharge, which
    /// makes the sum large for every entry that could take long because of such changes.
    pub fn nanos_max(&self, args: &[Bytes]) -> u64 {
        let Some(spec) = spec_of(args) else { return 0 };
        let nanos = self.current_nanos_max(spec, args);
        let surcharge = match (spec.name, spec.unit) {
            _ if nanos > SHORT_ENTRY_NANOS_MAX => 0,
            // Later commands find the value under another name. Assume that they process all of it.
            ("rename" | "renamenx" | "move", _) => self.nanos(Unit::Element(600), spec, args),
            ("swapdb", _) => u64::MAX,
            _ if TimeEstimate::fixed(args).is_some() => 0,
            // A short SETBIT or SETRANGE may have created a very long string.
            (
                _,
                Unit::KibiByte(_)
                | Unit::StoredKibiByte { .. }
                | Unit::ReturnedKibiByte(_)
                | Unit::Comparison(_),
            ) => u64::MAX,
            (_, Unit::Sorted(_)) => args.len() as u64 * GROWN_KEY_NANOS,
            _ => spec.keys_of(args).len().max(1) as u64 * GROWN_KEY_NANOS,
        };
        nanos.saturating_add(surcharge)
    }

    fn current_nanos_max(&self, spec: &Spec, args: Args<'_>) -> u64 {
        let unit = spec.unit;
        let metered = match unit {
            Unit::Script => return u64::MAX,
            Unit::Key(_) | Unit::Page(_) | Unit::Sorted(_) if has_slow_pattern(spec, args) => {
                METERED_NANOS_MAX
            }
            _ if skips_expired_fields(spec) => {
                let fields = self.fields(&args[1]).ok().flatten();
                fields.map_or(0, Fields::check_nanos_max).min(METERED_NANOS_MAX)
            }
            _ => 0,
        };
        self.nanos(unit, spec, args).saturating_add(metered)
    }
}

/// The command that `args` call, unless it is unknown or has the wrong number of arguments.
fn spec_of(args: Args<'_>) -> Option<&'static Spec> {
    let (spec, _) = find(args.first()?)?;
    spec.takes(args.len()).then_some(spec)
}

/// Whether a command may pass over expired fields that neither its estimate nor its reply accounts for.
fn skips_expired_fields(spec: &Spec) -> bool {
    matches!(spec.name, "hrandfield" | "hscan")
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::entry::BeginEntry as _;

    use crate::{Keyspace, command};

    /// Regression: a script could run for an hour, because slow commands such as LCS were charged only a few steps.
    #[test]
    fn steps_of_a_command_grow_with_the_values_that_it_visits() {
        let words = |line: &str| -> Vec<Bytes> {
            line.split(' ').map(|word| Bytes::from(word.to_owned())).collect()
        };
        let mut space = Keyspace::default();
        // Scripts are charged by estimates only in old entries, which have no limits.
        space.begin(1000, 7, false);
        let all = |pair: &dyn Fn(u32) -> String| (0..5000).map(pair).collect::<String>();
        for line in [
            format!("set text {}", "x".repeat(16_000)),
            format!("rpush list{}", all(&|number| format!(" {number}"))),
            format!("sadd set{}", all(&|number| format!(" {number}"))),
            format!("hset hash{}", all(&|number| format!(" {number} 1"))),
            format!("zadd sorted{}", all(&|number| format!(" {number} {number}"))),
            "xadd stream 1-0 a 1".to_owned(),
            "xadd stream 2-0 a 1".to_owned(),
        ] {
            assert!(!matches!(space.work(0).call(&words(&line)), crate::reply::Reply::Error(_)));
        }
        let steps = |line: &str| {
            let words = words(line);
            let spec = command::checked(&words).unwrap();
            space.view(0, 1000, 1000, 0).steps(spec, &words)
        };
        for line in [
            "lcs text text",
            "bitcount text",
            "bitpos text 0",
            "bitop not to text",
            "copy list to",
            "dump hash",
            "zintercard 1 sorted",
            "zrangestore to sorted 0 -1",
            "zremrangebyrank sorted 0 -1",
            "ltrim list 1 0",
            "sscan set 0 match x count 9999",
            "sscan set 0 count 1 count 9999",
            "srandmember set 200",
            "sort list",
            "lrem list 0 x",
            "keys *x*",
            "zremrangebyscore sorted 100 (4000",
            "sunion set",
        ] {
            let least = if line.starts_with("keys") { 50 } else { 700 };
            assert!(steps(line) >= least, "{line}: {}", steps(line));
        }
        // Of SORT's options, only BY and GET patterns add steps.
        assert_eq!(steps("sort list alpha desc limit 0 2"), steps("sort list"));
        assert_eq!(steps("sort list by a_* get b_* desc"), 2 * steps("sort list"));
        for line in [
            "zrangestore to sorted 0 9",
            "zremrangebyrank sorted 0 1",
            "ltrim list 0 4999",
            "srandmember set 9",
            "sscan set 0",
            "lrange list 0 -1",
            "xadd stream maxlen ~ 1 * a 1",
            "xadd stream * a 1",
            "get text",
        ] {
            assert!(steps(line) <= 600, "{line}: {}", steps(line));
        }
    }

    #[test]
    fn cost_grows_with_the_number_of_examined_elements() {
        let words = |line: &str| -> Vec<Bytes> {
            line.split(' ').map(|word| Bytes::from(word.to_owned())).collect()
        };
        let mut space = Keyspace::default();
        space.begin_entry(1000, 7, false);
        let members: String = (0..10_000).map(|number| format!(" {number}")).collect();
        space.work(3).call(&words(&format!("sadd s{members}")));
        space.work(3).call(&words("setbit text 400000000 1"));
        let _ = space.finish();
        let cost = |line: &str| space.view(0, 1000, 1000, 0).cost(3, &words(line));
        assert_eq!(cost("sunionstore t s s").micros, 12_000);
        assert_eq!(cost("setbit text 7 1"), TimeEstimate::default(), "it is changed in place");
        assert!(cost("bitcount text").micros > 20_000);
        assert!(cost("evalsha 0 0").is_script);
        // The RESTORE payload of a list. Its listpack would take 16 MiB after decompression.
        let payload = b"\x12\x01\x02\xc3\x01\x80\x01\0\0\0\0";
        let restore = [&b"restore"[..], b"k", b"0", payload].map(Bytes::from_static);
        let micros = space.view(0, 1000, 1000, 0).cost(3, &restore).micros;
        assert_eq!(micros, 16 * 1024 * 15);
        let fixed = |line: &str| TimeEstimate::fixed(&words(line));
        assert_eq!(
            ["get s", "EVAL 0 0", "SMEMBERS s"].map(fixed),
            [Some(TimeEstimate::default()), Some(TimeEstimate::SCRIPT), None]
        );
        // Keys and fields may be named like options.
        assert_eq!(
            ["xadd s * maxlen 1", "xadd maxlen maxlen 0 * a 1"].map(fixed),
            [Some(TimeEstimate::default()), None]
        );
    }
}
