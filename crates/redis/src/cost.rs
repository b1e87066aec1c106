//! Estimates how long commands take.
//!
//! A member applies a log entry as a whole, and applies no other entry in the meantime. A slow pipeline is therefore
//! split into several entries, and a command that would block all members for so long that followers could start an
//! election is refused. Scripts and log entries are charged for their commands, so a changed estimate needs a feature
//! level. The estimates assume a slow machine. `UNITS` lists what the time of each command depends on.

use std::sync::LazyLock;

use bytes::Bytes;

use crate::command::{Args, ByName, Spec, find, flag};
use crate::commands::{self, lcs};
use crate::keyspace::View;
use crate::keyspace::entry::{Entry, Text};
use crate::keyspace::stream::Stream;
use crate::number::integer;
use crate::rdb;
use crate::rules::Rules;
use crate::split::count_of;

/// The maximum estimate for a command that usually visits few elements of a large key. The size of its key alone must
/// not cause a refusal.
const SOME_ELEMENTS_NANOS_MAX: u64 = 10_000_000;

/// The duration of a step of a script.
pub(crate) const STEP_NANOS: u64 = 10;

/// An element that is larger than this counts as several elements.
const ELEMENT_BYTES: u64 = 200;

/// Commands that return or remove at most this many elements are fast, whatever the size of their keys.
const FEW_ELEMENTS: u64 = 100;

/// The time to pick one random element when repeats are allowed.
const REPEATED_NANOS: u64 = 1200;

/// What the time of a command depends on, with the nanoseconds per unit.
#[derive(Debug, Clone, Copy)]
enum Unit {
    /// Only its arguments and its reply.
    Arguments,
    /// The elements of its keys.
    Element(u64),
    /// The elements of its keys, of which it usually visits few.
    SomeElements(u64),
    /// The elements that it returns. A script is charged for them when it receives the reply.
    Returned(u64),
    /// The elements that it stores.
    Stored(u64),
    /// The elements that it removes.
    Removed(u64),
    /// The elements or keys that it examines, according to COUNT.
    Page(u64),
    /// The elements that it removes and returns, according to COUNT.
    Popped(u64),
    /// The elements of its key if it returns many distinct random elements. If repeats are allowed, only the returned
    /// elements.
    Chosen(u64),
    /// The entries that it reads from streams.
    Read(u64),
    /// The elements of its key, for each pattern.
    Sorted(u64),
    /// The pending entries of its streams.
    Pending(u64),
    /// The pending entries of its stream, if it deletes a consumer or a group.
    Dismissed(u64),
    /// The bytes of the strings at its keys, which are copied.
    KibiByte(u64),
    /// The bytes of a string that is changed, unless the string is chunked.
    CopiedKibiByte(u64),
    /// The bytes of the strings at its keys, and of the string that it stores.
    StoredKibiByte { read: u64, stored: u64 },
    /// The bytes of a string that it returns.
    ReturnedKibiByte(u64),
    /// The words that LCS computes for two strings.
    Comparison(u64),
    /// The HyperLogLogs that it reads or writes, each with all registers.
    Sketch(u64),
    /// The keys of the database.
    Key(u64),
    /// The value that the command contains, in the format of RESTORE.
    Payload,
    /// Nothing that can be estimated: scripts have a limit of their own.
    Script,
}

/// The unit of each command on keys, with the names of the commands.
const UNITS: &[(Unit, &str)] = &[
    (Unit::Script, "eval evalsha eval_ro evalsha_ro"),
    (Unit::Key(100), "keys"),
    // The keys are freed on another thread.
    (Unit::Key(3), "flushdb flushall"),
    (Unit::Payload, "restore"),
    (Unit::CopiedKibiByte(3000), "append setrange setbit bitfield"),
    (Unit::KibiByte(500), "bitcount bitpos"),
    (Unit::StoredKibiByte { read: 500, stored: 4000 }, "bitop"),
    (Unit::ReturnedKibiByte(500), "getrange substr"),
    (Unit::Comparison(3), "lcs"),
    (Unit::Sketch(20_000), "pfadd pfcount pfmerge"),
    (
        Unit::Element(600),
        "sinterstore sunionstore sdiffstore zunionstore zinterstore zdiffstore geosearchstore copy \
         sunion zunion zinter zdiff dump",
    ),
    (Unit::Sorted(600), "sort sort_ro"),
    (Unit::Element(60), "sinter sdiff sintercard zintercard smembers hgetall hkeys hvals"),
    (
        Unit::SomeElements(60),
        "linsert lrem lpos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch",
    ),
    (
        Unit::Returned(60),
        "lrange zrange zrevrange zrangebyscore zrevrangebyscore zrangebylex zrevrangebylex xrange \
         xrevrange",
    ),
    (Unit::Stored(600), "zrangestore"),
    (Unit::Removed(300), "ltrim xtrim xadd"),
    (Unit::Removed(600), "zremrangebyrank zremrangebyscore zremrangebylex"),
    (Unit::Page(60), "scan hscan sscan zscan"),
    (Unit::Popped(1200), "spop zpopmin zpopmax zmpop bzmpop"),
    (Unit::Popped(300), "lpop rpop lmpop blmpop"),
    (Unit::Chosen(60), "srandmember hrandfield zrandmember"),
    (Unit::Read(300), "xread"),
    (Unit::Read(1500), "xreadgroup"),
    (Unit::Pending(80), "xpending xautoclaim xinfo"),
    (Unit::Dismissed(1000), "xgroup"),
    (
        Unit::Arguments,
        "get set setnx setex psetex getset getdel getex mget mset msetnx incr decr incrby decrby \
         incrbyfloat strlen getbit bitfield_ro \
         del unlink exists touch type rename renamenx move expire pexpire expireat pexpireat ttl \
         pttl expiretime pexpiretime persist randomkey dbsize swapdb object memory \
         hset hmset hsetnx hget hmget hlen hexists hstrlen hdel hincrby hincrbyfloat \
         lpush rpush lpushx rpushx blpop brpop lmove blmove rpoplpush \
         brpoplpush llen lindex lset \
         sadd srem sismember smismember scard smove \
         zadd zincrby zrem zcard zscore zmscore zrank zrevrank zcount zlexcount \
         bzpopmin bzpopmax geoadd geodist geohash geopos \
         xack xclaim xdel xlen xsetid \
         publish spublish script config",
    ),
];

/// [`UNITS`] by command.
static BY_COMMAND: LazyLock<ByName<Unit>> = LazyLock::new(|| {
    let all = UNITS
        .iter()
        .flat_map(|(unit, names)| names.split(' ').map(|name| (name.as_bytes(), *unit)));
    all.collect()
});

/// The unit of a command's time. Commands that the connection executes are not in the table.
fn unit(spec: &Spec) -> Unit {
    BY_COMMAND.get(spec.name.as_bytes()).copied().unwrap_or(Unit::Arguments)
}

/// The estimated cost of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// Time in microseconds, without scripts.
    pub micros: u64,
    /// Whether the command is a script.
    pub is_script: bool,
}

impl Cost {
    const SCRIPT: Cost = Cost { micros: 0, is_script: true };

    /// The cost of a command, if it does not depend on the keys.
    pub fn fixed(args: &[Bytes]) -> Option<Cost> {
        let (spec, _) = args.first().and_then(|name| find(name)).unzip();
        let Some(spec) = spec else { return Some(Cost::default()) };
        match unit(spec) {
            Unit::Arguments => Some(Cost::default()),
            Unit::Removed(_) if commands::trims_few(spec.name, args) => Some(Cost::default()),
            Unit::Popped(_) if popped_max(spec, args) <= FEW_ELEMENTS => Some(Cost::default()),
            Unit::Chosen(_) if chosen_max(args) <= FEW_ELEMENTS => Some(Cost::default()),
            Unit::Read(_) if commands::read_max(args) <= FEW_ELEMENTS => Some(Cost::default()),
            Unit::ReturnedKibiByte(_) if returns_few_bytes(args) => Some(Cost::default()),
            Unit::Sketch(each) => {
                let micros = spec.keys_of(args).len() as u64 * each / 1000;
                Some(Cost { micros, is_script: false })
            }
            Unit::Script => Some(Cost::SCRIPT),
            _ => None,
        }
    }
}

/// The number of elements that a command may remove according to its arguments.
fn popped_max(spec: &Spec, args: Args<'_>) -> u64 {
    count_of(spec.name, args).map_or(1, |count| count.try_into().unwrap_or(0))
}

/// The number of random elements that a command returns according to its arguments.
fn chosen_max(args: Args<'_>) -> u64 {
    let count = args.get(2).and_then(|count| integer(count).ok());
    count.map_or(1, i64::unsigned_abs)
}

/// Whether GETRANGE returns a short part, whatever the length of the string.
fn returns_few_bytes(args: Args<'_>) -> bool {
    const BYTES: i64 = 1024;
    let end = |at: usize| args.get(at).and_then(|end| integer(end).ok());
    let ends = end(2).zip(end(3));
    ends.is_some_and(|(start, end)| start >= 0 && end >= 0 && end - start < BYTES)
}

fn size(entry: &Entry) -> u64 {
    (entry.len() as u64).max(entry.bytes() as u64 / ELEMENT_BYTES)
}

impl View<'_> {
    /// Estimates the cost of a command with the current keys.
    pub fn cost(&self, number: usize, args: &[Bytes]) -> Cost {
        let found = args.first().and_then(|name| find(name));
        let Some((spec, _)) = found.filter(|(spec, _)| spec.takes(args.len())) else {
            return Cost::default();
        };
        let unit = unit(spec);
        let nanos = self.of(number).nanos(unit, spec, args);
        let nanos = match unit {
            Unit::Script => return Cost::SCRIPT,
            Unit::SomeElements(_) | Unit::Removed(_) | Unit::Pending(_) | Unit::Dismissed(_) => {
                nanos.min(SOME_ELEMENTS_NANOS_MAX)
            }
            _ => nanos,
        };
        Cost { micros: nanos / 1000, is_script: false }
    }

    /// The maximum time that a command may take, in nanoseconds. The member uses it to choose the thread that applies
    /// the log entry.
    pub fn nanos_max(&self, args: &[Bytes]) -> u64 {
        let found = args.first().and_then(|name| find(name));
        let Some((spec, _)) = found.filter(|(spec, _)| spec.takes(args.len())) else { return 0 };
        match unit(spec) {
            Unit::Script => u64::MAX,
            unit => self.nanos(unit, spec, args),
        }
    }

    /// The steps that a script is charged for a command, excluding those for the arguments and the reply.
    pub(crate) fn steps(&self, spec: &Spec, args: Args<'_>) -> u64 {
        if self.space.rules < Rules::Level2 {
            return self.steps_at_level_1(spec, args);
        }
        match unit(spec) {
            Unit::Returned(_) => 0,
            Unit::Read(_) if !spec.is(flag::WRITE) => 0,
            unit => self.nanos(unit, spec, args) / STEP_NANOS,
        }
    }

    /// The steps that a command counts towards the budget of its log entry. Scripts count their own.
    pub(crate) fn entry_steps(&self, spec: &Spec, args: Args<'_>) -> u64 {
        self.nanos(unit(spec), spec, args) / STEP_NANOS
    }

    /// The estimated time of a command in nanoseconds, excluding the time for its arguments. The number of arguments
    /// must already have been checked.
    fn nanos(&self, unit: Unit, spec: &Spec, args: Args<'_>) -> u64 {
        let keys = || spec.keys_at(self.space.rules, args).into_iter();
        let entries = || keys().filter_map(|key| self.entry(key));
        let elements = || entries().map(size).sum::<u64>();
        let count_at = |at: usize| args.get(at).and_then(|count| integer(count).ok());
        match unit {
            Unit::Arguments | Unit::Script => 0,
            Unit::Element(each) | Unit::SomeElements(each) => elements().saturating_mul(each),
            Unit::Returned(each) | Unit::Stored(each) | Unit::Removed(each) => {
                (commands::affected(self, spec.name, args) as u64).saturating_mul(each)
            }
            Unit::Page(each) => {
                let options_at = if spec.name == "scan" { 2 } else { 3 };
                let all = match spec.name {
                    "scan" => self.database().table.len() as u64,
                    _ => elements(),
                };
                // The last COUNT applies.
                let mut options = (options_at..args.len()).step_by(2).rev();
                let count = options.find(|at| commands::is(&args[*at], "COUNT"));
                let count = count.and_then(|at| count_at(at + 1)).unwrap_or(10);
                all.min(count.unsigned_abs()) * each
            }
            Unit::Popped(each) => {
                let count = popped_max(spec, args);
                let len_max = || entries().map(|entry| entry.len() as u64).max().unwrap_or(0);
                (if count <= FEW_ELEMENTS { count } else { count.min(len_max()) }) * each
            }
            Unit::Chosen(each) => match count_at(2) {
                // The count is out of range, so the command fails at once.
                Some(count) if count < -commands::REPEATING_COUNT_MAX => 0,
                Some(count) if count < 0 => count.unsigned_abs().saturating_mul(REPEATED_NANOS),
                Some(count) if count > commands::DRAWN_MAX as i64 => elements() * each,
                _ => 0,
            },
            Unit::Sorted(each) => {
                let is_pattern =
                    |word: &&Bytes| commands::is(word, "BY") || commands::is(word, "GET");
                let patterns = args.iter().skip(2).filter(is_pattern).count() as u64;
                elements().saturating_mul(each * patterns.max(1))
            }
            Unit::Sketch(each) => keys().len() as u64 * each,
            Unit::Key(each) => self.database().table.len() as u64 * each,
            Unit::Read(_) | Unit::Pending(_) | Unit::Dismissed(_) => {
                self.stream_nanos(unit, spec, args)
            }
            _ => self.text_nanos(unit, spec, args),
        }
    }

    /// [`View::nanos`] for commands on streams.
    fn stream_nanos(&self, unit: Unit, spec: &Spec, args: Args<'_>) -> u64 {
        match unit {
            Unit::Read(each) => (commands::read(self, args) as u64).saturating_mul(each),
            Unit::Pending(each) => {
                let keys = spec.keys_at(self.space.rules, args).into_iter();
                let streams = keys.filter_map(|key| self.get::<Stream>(key).ok().flatten());
                // XINFO STREAM FULL also returns entries.
                let is_full = args.get(3).is_some_and(|option| commands::is(option, "FULL"));
                let entries = |stream: &Stream| if is_full { stream.count() } else { 0 };
                let counts = streams.map(|it| it.groups.pending() + entries(it));
                counts.sum::<usize>() as u64 * each
            }
            Unit::Dismissed(each) => match args.get(1) {
                Some(part)
                    if commands::is(part, "DESTROY") || commands::is(part, "DELCONSUMER") =>
                {
                    self.stream_nanos(Unit::Pending(each), spec, args)
                }
                _ => 0,
            },
            _ => 0,
        }
    }

    /// [`View::nanos`] for commands on strings.
    fn text_nanos(&self, unit: Unit, spec: &Spec, args: Args<'_>) -> u64 {
        let keys = || spec.keys_at(self.space.rules, args).into_iter();
        let texts = || keys().filter_map(|key| self.string(key).ok().flatten());
        let text_bytes = || texts().map(|text| text.len() as u64);
        match unit {
            Unit::KibiByte(each) => text_bytes().sum::<u64>() / 1024 * each,
            Unit::StoredKibiByte { read, stored } => {
                let written = || texts().map(Text::written_bytes);
                // NOT turns the unwritten parts of a string into ones, so they have to be stored, too.
                let is_inverted =
                    args.get(1).is_some_and(|operation| commands::is(operation, "NOT"));
                let written = if is_inverted { usize::MAX } else { written().sum() } as u64;
                let longest = text_bytes().max().unwrap_or(0).min(written);
                text_bytes().sum::<u64>() / 1024 * read + longest / 1024 * stored
            }
            Unit::ReturnedKibiByte(each) => {
                commands::returned_bytes(self, args) as u64 / 1024 * each
            }
            Unit::CopiedKibiByte(each) => {
                let copied = texts().filter(|text| !matches!(text, Text::Chunked(_)));
                copied.map(|text| text.len() as u64).sum::<u64>() / 1024 * each
            }
            Unit::Comparison(each) => {
                let lens: Vec<usize> = keys()
                    .map(|key| self.string(key).ok().flatten().map_or(0, Text::len))
                    .collect();
                let words = match lens[..] {
                    [one, other] => lcs::words(one, other),
                    _ => 0,
                };
                // Cap the estimate: LCS refuses longer strings.
                words.min(lcs::WORDS_MAX) as u64 * each
            }
            Unit::Payload => {
                let payload = args.get(3).map_or(&[][..], |payload| payload);
                // A string is only copied, but the elements of other types are inserted one by one.
                let each = if payload.first() == Some(&0) { 3000 } else { 15_000 };
                (rdb::unpacked_bytes(payload, self.space) as u64 / 1024).saturating_mul(each)
            }
            _ => 0,
        }
    }

    /// [`View::steps`] as in release 0.2.0, so that a script is aborted at the same step on members of both releases.
    fn steps_at_level_1(&self, spec: &Spec, args: Args<'_>) -> u64 {
        const WHOLE: &[&str] = &[
            "sort",
            "sinter",
            "sunion",
            "sdiff",
            "sintercard",
            "sinterstore",
            "sunionstore",
            "sdiffstore",
            "zunion",
            "zinter",
            "zdiff",
            "zunionstore",
            "zinterstore",
            "zdiffstore",
            "lrem",
            "linsert",
            "lpos",
            "copy",
            "georadius",
            "georadius_ro",
            "georadiusbymember",
            "georadiusbymember_ro",
            "geosearch",
            "geosearchstore",
        ];
        // The cost of reading and writing all registers, regardless of how many are used.
        const SKETCH_STEPS: u64 = 2000;
        let count = |key: &&Bytes| self.entry(key).map_or(0, |entry| entry.len() as u64);
        match spec.name {
            "keys" | "flushdb" | "flushall" => self.database().table.len() as u64 / 4,
            // A string that readers still share is copied before it is changed.
            "append" | "setrange" | "setbit" | "bitfield" => {
                let text = args.get(1).and_then(|key| self.string(key).ok().flatten());
                match text {
                    // Chunked strings are changed in place.
                    None | Some(Text::Chunked(_)) => 0,
                    Some(text) => text.len() as u64 / 64,
                }
            }
            "xpending" | "xautoclaim" | "xinfo" => {
                let keys = spec.keys_at(self.space.rules, args).into_iter();
                let streams = keys.filter_map(|key| self.get::<Stream>(key).ok().flatten());
                streams.map(|stream| stream.groups.pending() as u64).sum::<u64>() * 8
            }
            "pfadd" | "pfcount" | "pfmerge" => SKETCH_STEPS * args.len() as u64,
            name if WHOLE.contains(&name) => {
                spec.keys_at(self.space.rules, args).iter().map(count).sum::<u64>() * 8
            }
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Keyspace, command};

    #[test]
    fn every_command_on_keys_has_one_unit() {
        let mut names: Vec<&str> = UNITS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        names.sort_unstable();
        let is_on_keys = |spec: &&Spec| !matches!(spec.run, command::Run::Session);
        let specs = command::all().map(|(spec, _)| spec).filter(is_on_keys);
        let mut all: Vec<&str> = specs.map(|spec| spec.name).collect();
        all.sort_unstable();
        assert_eq!(names, all);
    }

    /// Regression: scripts could use an hour for commands that counted as a few steps, such as LCS.
    #[test]
    fn steps_of_a_command_grow_with_the_values_that_it_visits() {
        let words = |line: &str| -> Vec<Bytes> {
            line.split(' ').map(|word| Bytes::from(word.to_owned())).collect()
        };
        let mut space = Keyspace::default();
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
        // Only patterns make it slower.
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
        space.begin(1000, 7, false);
        let members: String = (0..10_000).map(|number| format!(" {number}")).collect();
        space.work(3).call(&words(&format!("sadd s{members}")));
        space.work(3).call(&words("setbit text 400000000 1"));
        let _ = space.finish();
        let cost = |line: &str| space.view(0, 1000, 1000, 0).cost(3, &words(line));
        assert_eq!(cost("sunionstore t s s").micros, 12_000);
        assert_eq!(cost("setbit text 7 1"), Cost::default(), "it is changed in place");
        assert!(cost("bitcount text").micros > 20_000);
        assert!(cost("evalsha 0 0").is_script);
        // A list with a listpack that has 16 MiB after decompression.
        let payload = b"\x12\x01\x02\xc3\x01\x80\x01\0\0\0\0";
        let restore = [&b"restore"[..], b"k", b"0", payload].map(Bytes::from_static);
        let micros = space.view(0, 1000, 1000, 0).cost(3, &restore).micros;
        assert_eq!(micros, 16 * 1024 * 15);
        let fixed = |line: &str| Cost::fixed(&words(line));
        assert_eq!(
            ["get s", "EVAL 0 0", "SMEMBERS s"].map(fixed),
            [Some(Cost::default()), Some(Cost::SCRIPT), None]
        );
        // Keys and fields may be named like options.
        assert_eq!(
            ["xadd s * maxlen 1", "xadd maxlen maxlen 0 * a 1"].map(fixed),
            [Some(Cost::default()), None]
        );
    }
}
