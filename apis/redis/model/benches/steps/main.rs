//! Calibrates the steps of scripts. Runs each command and each Lua function in an endless loop, and compares the CPU
//! time until the script is stopped and undone with that of an empty loop. No ratio should exceed 2.
//!
//! `cargo bench -p quorate-redis --bench steps -- [--millis=N] [--level=4] [--guarded] [--events] [FILTER]...`
//!
//! `--millis` is the time limit. `--guarded` checks permissions, and `--events` turns on keyspace notifications. With
//! filters, only the loops whose line of output contains one of them are run.

#![expect(clippy::print_stdout, reason = "it prints its measurements")]

use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use quorate_redis::command::{self, Run, flag};
use quorate_redis::reply::{Error, Reply};
use quorate_redis::{Keyspace, KeyspaceLimits, Rules};
use rustix::time::{ClockId, clock_gettime};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const COMMANDS: &str = include_str!("commands.txt");
const FUNCTIONS: &str = include_str!("functions.txt");

/// The data on which commands run.
struct Shape {
    name: &'static str,
    /// The number of keys of each type.
    keys: u64,
    /// The number of elements of each collection.
    elements: u64,
    /// The length of values and elements.
    bytes: u64,
}

const SHAPES: [Shape; 5] = [
    Shape { name: "tiny", keys: 1, elements: 4, bytes: 8 },
    Shape { name: "many", keys: 100_000, elements: 2, bytes: 8 },
    Shape { name: "medium", keys: 500, elements: 100, bytes: 8 },
    Shape { name: "large", keys: 1, elements: 100_000, bytes: 8 },
    Shape { name: "long", keys: 30, elements: 30, bytes: 10_000 },
];

/// Creates the keys of a shape.
const FILL: &str = "
    for k = 0, keys - 1 do
        k = ':' .. k
        call('set', 'text' .. k, value:rep(elements))
        call('set', 'number' .. k, 1)
        for e = 0, elements - 1 do
            local member = value .. e
            call('rpush', 'list' .. k, member)
            call('sadd', 'set' .. k, member)
            call('hset', 'hash' .. k, member, value)
            call('zadd', 'sorted' .. k, e + 0.1, member)
            call('geoadd', 'places' .. k, e % 997 / 20, e % 991 / 20, member)
            call('xadd', 'stream' .. k, e + 1, 'a', value)
        end
        call('xgroup', 'create', 'stream' .. k, 'old', 0)
        call('xgroup', 'create', 'stream' .. k, 'new', 0)
        call('xreadgroup', 'group', 'old', 'one', 'streams', 'stream' .. k, '>')
    end
    for e = 1, math.min(elements, 5000) do call('pfadd', 'sketch:0', e) end
    call('mset', 'dump', call('dump', 'list:0'), 'dumpsorted', call('dump', 'sorted:0'))";

/// The variables of `functions.txt`.
const VARIABLES: &str = "
    local s, long, x = ('x'):rep(10), ('x'):rep(1e5)
    local function fill(n, f) local t = {} for i = 1, n do t[i] = f and f(i) or i end return t end
    local function named(n) local t = {} for i = 1, n do t['name' .. i] = i end return t end";

impl Shape {
    fn variables(&self) -> String {
        let Shape { keys, elements, bytes, .. } = self;
        format!(
            "local call, keys, elements, value = redis.pcall, {keys}, {elements}, ('x'):rep({bytes})
             local members = {{}} for e = 1, 50 do members[e] = value .. e end
             local first = value .. 0 "
        )
    }

    /// The Lua expression for a word of `commands.txt`. Keys and elements are visited in a scattered order.
    fn argument(&self, word: &str) -> String {
        match word.strip_prefix('$') {
            None => format!("'{word}'"),
            Some("value") => "value".to_owned(),
            Some("new") => "value .. -i".to_owned(),
            Some("index") => "i * 7919 % elements".to_owned(),
            Some("id") => "i * 7919 % elements + 1".to_owned(),
            Some("member") if self.elements < 10 => "first".to_owned(),
            Some("member") => "value .. i * 7919 % elements".to_owned(),
            Some("members") => "unpack(members)".to_owned(),
            Some(key @ ("dump" | "dumpsorted")) => format!("call('get', '{key}')"),
            Some(kind) if self.keys == 1 => format!("'{kind}:0'"),
            Some(kind) => format!("'{kind}:' .. i * 7919 % keys"),
        }
    }

    fn script(&self, line: &str) -> String {
        let call = |command: &str| {
            let words: Vec<_> = command.split(' ').map(|word| self.argument(word)).collect();
            format!("call({}) ", words.join(", "))
        };
        endless(&self.variables(), &line.split("; ").map(call).collect::<String>())
    }
}

fn endless(setup: &str, body: &str) -> String {
    format!("{setup} for i = 1, 1e15 do {body} end")
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.starts_with('#'))
}

fn read_clock(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().expect("the time is positive")
}

/// Does what the state does to check permissions: it looks up the command, and builds the full names of its keys.
fn guard(database: usize, arguments: &[Bytes]) -> Result<(), Error> {
    let keys = command::checked(arguments)?.keys_of(arguments);
    let own = |key: &Bytes| [format!("redis/{database}/").as_bytes(), key].concat();
    let names: Vec<_> = keys.into_iter().map(own).collect();
    black_box((names.clone(), names));
    Ok(())
}

#[derive(Clone, Copy, Default)]
struct Timing {
    millis: f64,
    /// Divided by the time of short loops just before and after. A core's speed varies with the load on its sibling.
    relative: f64,
}

impl Timing {
    fn median(all: &mut [Timing]) -> Timing {
        all.sort_by(|one, other| one.relative.total_cmp(&other.relative));
        all[all.len() / 2]
    }
}

#[derive(Default)]
struct Bench {
    millis: u64,
    rules: Rules,
    is_guarded: bool,
    has_events: bool,
    filters: Vec<String>,
    empty: Timing,
    ratios: Vec<f64>,
}

impl Bench {
    /// Applies a log entry with one command.
    fn apply(&self, space: &mut Keyspace, millis: u64, words: &[&str]) -> Reply {
        let words: Vec<_> = words.iter().map(|word| Bytes::from(word.to_string())).collect();
        space.begin(1000, 7, false);
        space.set_limits(Some(KeyspaceLimits {
            steps: millis * 500_000,
            scratch_bytes: 2 << 30,
            disk_bytes: 2 << 30,
            share_bytes: 2 << 30,
            reserve_bytes: 0,
        }));
        let mut work = if self.is_guarded { space.guarded_work(0, &guard) } else { space.work(0) };
        let reply = work.call(&words);
        space.finish();
        reply
    }

    fn keyspace(&self, fill: &str) -> Keyspace {
        let mut space = Keyspace::default();
        space.set_rules(self.rules);
        assert_eq!(self.apply(&mut space, 100_000, &["eval", fill, "0"]), Reply::Null);
        if self.has_events {
            self.apply(&mut space, 1000, &["config", "set", "notify-keyspace-events", "KEA"]);
        }
        // A member times each command for SLOWLOG.
        space.view(0, 0, 0, 0).record_slow(u64::MAX, || read_clock(ClockId::Monotonic));
        space
    }

    /// Runs a script, and returns its reply and its milliseconds.
    fn eval(&self, space: &mut Keyspace, script: &str) -> (Reply, f64) {
        let began = read_clock(ClockId::ThreadCPUTime);
        let reply = self.apply(space, self.millis, &["eval", script, "0"]);
        (reply, (read_clock(ClockId::ThreadCPUTime) - began).as_secs_f64() * 1000.0)
    }

    /// The time until `script` has reached a limit and is undone.
    fn time(&self, space: &mut Keyspace, script: &str) -> Timing {
        let gauge = format!("for i = 1, {} do end", self.millis * 10_000);
        let (_, before) = self.eval(space, &gauge);
        let (reply, millis) = self.eval(space, script);
        let (_, after) = self.eval(space, &gauge);
        assert!(format!("{reply:?}").contains("were undone"), "{script}: {reply:?}");
        Timing { millis, relative: millis / (before + after) }
    }

    fn is_wanted(&self, name: &str) -> bool {
        self.filters.is_empty() || self.filters.iter().any(|filter| name.contains(filter))
    }

    fn measure(&mut self, space: &mut Keyspace, name: &str, script: &str) {
        let mut took = self.time(space, script);
        if took.relative > 1.7 * self.empty.relative {
            // Confirm a high result.
            took = Timing::median(&mut [took, self.time(space, script), self.time(space, script)]);
        }
        let ratio = took.relative / self.empty.relative;
        println!("{ratio:5.2} {:7.1} ms  {name}", took.millis);
        self.ratios.push(ratio);
    }

    fn run(&mut self) {
        let mut space = self.keyspace("");
        self.empty = Timing::median(&mut [(); 5].map(|()| self.time(&mut space, &endless("", ""))));
        for line in lines(FUNCTIONS) {
            let name = format!("lua: {line}");
            let (setup, body) = line.split_once(" | ").unwrap_or(("", line));
            if self.is_wanted(&name) {
                self.measure(&mut space, &name, &endless(&format!("{VARIABLES} {setup}"), body));
            }
        }
        for shape in &SHAPES {
            let mut space = None;
            for line in lines(COMMANDS) {
                let name = format!("{}: {line}", shape.name);
                if self.is_wanted(&name) {
                    let space =
                        space.get_or_insert_with(|| self.keyspace(&(shape.variables() + FILL)));
                    self.measure(space, &name, &shape.script(line));
                }
            }
        }
    }
}

fn main() {
    for (spec, _) in command::all() {
        let is_refused =
            matches!(spec.run, Run::Session) || spec.is(flag::NOSCRIPT) && !spec.is(flag::BLOCKING);
        let is_listed = lines(COMMANDS).any(|line| line.split(' ').next() == Some(spec.name));
        assert!(is_refused || is_listed, "commands.txt lacks {}", spec.name);
    }
    let mut bench = Bench { millis: 10, ..Bench::default() };
    for argument in std::env::args().skip(1) {
        match argument.split_once('=').unwrap_or((&argument, "")) {
            ("--bench", _) => {}
            ("--millis", millis) => bench.millis = millis.parse().expect("--millis takes a number"),
            ("--level", "4") => bench.rules = Rules::Level4,
            ("--guarded", _) => bench.is_guarded = true,
            ("--events", _) => bench.has_events = true,
            _ => bench.filters.push(argument),
        }
    }
    bench.run();
    println!("An empty loop takes {:.1} of {} ms.", bench.empty.millis, bench.millis);
    let slow = bench.ratios.iter().filter(|ratio| **ratio > 2.0).count();
    bench.ratios.sort_by(f64::total_cmp);
    let usual = bench.ratios.get(bench.ratios.len() / 2).expect("a loop matches the filters");
    println!("{slow} of {} ratios exceed 2. Their median is {usual:.2}.", bench.ratios.len());
}
