//! The cases of the Redis API, which `redis.txt` lists.

use std::cell::RefCell;
use std::io::Write as _;
use std::time::Duration;

use fastrand::Rng;
use quorate_redis::command::{self, flag};
use quorate_tasks::clock;
use support::redis::Redis;

use super::{Addresses, Load, Outcome, TIMEOUT, assert_covers, exchange};

/// Commands that are exempt from this test. They affect other clients by design, and therefore need the role `root`.
const EXEMPT: [&str; 1] = ["flushall"];

/// The limits of `docs/redis.md`.
const STRING_BYTES_MAX: usize = 64 << 20;
const COMMAND_BYTES_MAX: usize = 80 << 20;
const ARGUMENT_OVERHEAD_BYTES: usize = 32;
const COMMAND_OVERHEAD_BYTES: usize = 64;

/// The number of elements in a prepared key. A command that visits two such keys stays just below the limit at which it
/// would be refused as `too expensive`.
const ELEMENTS: usize = 400_000;

const ENDLESS: &str = "while(1)do(redis.call)('exists','n')end";

/// Substrings of the errors that a member returns to protect itself.
const REFUSALS: [&str; 6] =
    ["OOM ", "too many steps", "TRYAGAIN", "too expensive", "too large", "timed out"];

/// Substrings of the errors that indicate a bug in a test case.
const MISTAKES: [&str; 7] =
    ["wrong number", "syntax", "WRONGTYPE", "unknown command", "NOSCRIPT", "compiling", "NOGROUP"];

fn cases() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("redis.txt").lines().filter(|line| !line.starts_with('#'));
    lines.flat_map(|line| line.split("; ")).filter(|case| !case.is_empty())
}

/// The names of the commands of a case.
fn names(case: &str) -> impl Iterator<Item = &str> {
    case.split(", ").filter_map(|command| command.trim_start_matches('*').split(' ').next())
}

/// The values of the placeholders `SHA` and `DUMP` in `redis.txt`. They have to be fetched from the members.
#[derive(Default)]
struct Values {
    sha: Vec<u8>,
    dump: Vec<u8>,
    /// The length of `BIG`, if it is not the maximum.
    big_bytes: Option<usize>,
}

fn put_argument(out: &mut Vec<u8>, argument: &[u8]) {
    write!(out, "${}\r\n", argument.len()).unwrap();
    out.extend(argument);
    out.extend(b"\r\n");
}

/// Encodes a command of `redis.txt`, with at most `repeats_max` repetitions. A `/` in a word stands for a space.
fn encode(command: &str, values: &Values, repeats_max: usize) -> Vec<u8> {
    if let Some((before, repeated)) = command.strip_suffix('}').and_then(|it| it.split_once(" {")) {
        let repeats_max = repeats_max.min((ELEMENTS - 1) / repeated.split(' ').count());
        return encode(&format!("{before} ({repeated})"), values, repeats_max);
    }
    let (before, repeated, after) = match command.split_once(" (") {
        Some((before, rest)) => rest.split_once(')').map(|it| (before, it.0, it.1)).unwrap(),
        None => (command, "", ""),
    };
    let mut middle = Vec::new();
    let (mut repeats, mut count) = (0, 0);
    // Leaves room for the other arguments.
    let mut bytes = 4096;
    while !repeated.is_empty() && bytes < COMMAND_BYTES_MAX && repeats < repeats_max {
        for word in repeated.replace('#', &repeats.to_string()).split(' ') {
            put_argument(&mut middle, word.as_bytes());
            bytes += word.len() + ARGUMENT_OVERHEAD_BYTES;
            count += 1;
        }
        repeats += 1;
    }
    let put_words = |out: &mut Vec<u8>, words: &str| {
        for word in words.split_whitespace() {
            match word {
                "BIG" => {
                    put_argument(out, &vec![b'x'; values.big_bytes.unwrap_or(STRING_BYTES_MAX)])
                }
                "ALL" => put_argument(out, ELEMENTS.to_string().as_bytes()),
                "COUNTED" => put_argument(out, repeats.to_string().as_bytes()),
                "SHA" => put_argument(out, &values.sha),
                "DUMP" => put_argument(out, &values.dump),
                _ => put_argument(out, word.replace('/', " ").as_bytes()),
            }
        }
    };
    count += before.split_whitespace().count() + after.split_whitespace().count();
    let mut out = format!("*{count}\r\n").into_bytes();
    put_words(&mut out, before);
    out.append(&mut middle);
    put_words(&mut out, after);
    out
}

fn encode_case(case: &str, values: &Values) -> Vec<u8> {
    let commands = case.split(", ").map(|command| match command.strip_prefix('*') {
        Some(repeated) => {
            let words = repeated.split(' ').map(|word| word.len() + ARGUMENT_OVERHEAD_BYTES);
            let bytes = COMMAND_OVERHEAD_BYTES + words.sum::<usize>();
            encode(repeated, values, 0).repeat(COMMAND_BYTES_MAX / bytes - 1)
        }
        None => encode(command, values, ELEMENTS),
    });
    commands.collect::<Vec<_>>().concat()
}

async fn send(member: &Addresses, request: &[u8], copies: usize) -> Outcome {
    let parts = [vec![request; copies], vec![b"quit\r\n"]].concat();
    let reply = exchange(&member.redis, &parts).await;
    let line = reply.split(|byte| *byte == b'\r').next().unwrap().escape_ascii().to_string();
    let has = |parts: &[&str]| line.starts_with('-') && parts.iter().any(|it| line.contains(it));
    match () {
        () if line.is_empty() => Outcome::Refused("the connection was closed".to_owned()),
        () if has(&MISTAKES) => Outcome::Invalid(line),
        () if has(&REFUSALS) => Outcome::Refused(line),
        () => Outcome::Executed,
    }
}

/// The commands that create the prepared key `name`.
fn creation(name: &str) -> Option<Vec<u8>> {
    let encode = |command| encode(command, &Values::default(), ELEMENTS);
    Some(match name {
        "text" => encode("set text BIG"),
        "short" => encode(&format!("set short {}", "x".repeat(32_000))),
        "key0" => encode("mset (key# x)"),
        "list" => encode("rpush list (m#)"),
        "set" => encode("sadd set (m#)"),
        "hash" => encode("hset hash (m# x)"),
        "sorted" => encode("zadd sorted (# m#)"),
        "stream" => {
            let entries = (0..ELEMENTS / 4).map(|number| format!("xadd stream {number}-1 a b\r\n"));
            let groups = "xgroup create stream old 0\r\nxreadgroup group old one streams stream >\r\n\
                          xgroup create stream fresh 0\r\n";
            (entries.collect::<String>() + groups).into_bytes()
        }
        _ => return None,
    })
}

/// Replaces the data with the prepared keys in `keys`.
async fn prepare(member: &Addresses, keys: &[&str]) {
    send(member, b"select 1\r\nflushdb\r\nselect 0\r\nflushdb\r\n", 1).await;
    for request in keys.iter().filter_map(|key| creation(key)) {
        let deadline = clock::now() + TIMEOUT;
        // Retry, because the space that the previous case used is freed in the background.
        while let Outcome::Refused(reason) = send(member, &request, 1).await {
            assert!(clock::now() < deadline, "the members do not recover: {reason}");
        }
    }
}

/// How long the slowest kind of script runs until it is aborted.
pub(super) async fn time_of_a_script(member: &Addresses) -> Duration {
    let script = cases().find(|case| case.starts_with("eval ")).unwrap();
    let began = clock::now();
    send(member, &encode_case(script, &Values::default()), 1).await;
    clock::now() - began
}

/// Loads the endless script and prepares the list. Returns the script's SHA-1 and a dump of the list.
async fn values(member: &Addresses) -> Values {
    let mut redis = Redis::at(&member.redis).await.unwrap();
    let sha = redis.call_bytes(&[b"script", b"load", ENDLESS.as_bytes()]).await.unwrap();
    prepare(member, &["list"]).await;
    Values { sha: sha.into_bytes(), dump: redis.call_for_bytes("dump list").await, big_bytes: None }
}

pub(super) async fn run(load: &Load<'_>) {
    let member = &load.addresses[0];
    let values = values(member).await;
    // The keys that are currently prepared; `None` if a case may have changed them.
    let prepared = RefCell::new(None);
    for case in cases().filter(|case| Load::is_selected(&format!("redis {case}"))) {
        let is_write = |name: &str| command::find(name.as_bytes()).unwrap().0.is(flag::WRITE);
        let words = case.split(", ").flat_map(|command| command.split(' ').skip(1));
        let names_key = |word: &&str| {
            "text short key0 list set hash sorted stream".split(' ').any(|it| it == *word)
        };
        let mut keys: Vec<&str> = words.filter(names_key).collect();
        keys.dedup();
        let prepare = async || {
            if prepared.take().as_ref() != Some(&keys) {
                prepare(member, &keys).await;
            }
            prepared.replace((!names(case).any(is_write)).then(|| keys.clone()));
        };
        let request = encode_case(case, &values);
        let send = async |member: &Addresses, copies| send(member, &request, copies).await;
        prepare().await;
        load.run(&format!("redis {case}"), send).await;
    }
}

/// The kinds of keys in a program, each with a command that fills such a key.
const FILLERS: [(&str, &str); 6] = [
    ("text", "append text BIG"),
    ("list", "rpush list (m#)"),
    ("set", "sadd set (m#)"),
    ("hash", "hset hash (m# x)"),
    ("sorted", "zadd sorted (# m#)"),
    ("stream", "xadd stream * (m# x)"),
];

/// Runs the commands in its arguments, each of which is preceded by its length, and keeps their replies.
const INTERPRETER: &str = "local at, replies = 1, {} while at <= #ARGV do local n = tonumber(ARGV[at]) \
    replies[at] = redis.pcall(unpack(ARGV, at + 1, at + math.min(n, 7000))) at = at + n + 1 end";

/// Random commands on keys of one kind. What a command stores in a new key is the input of the next one.
fn random_commands(random: &mut Rng) -> Vec<String> {
    let (kind, filler) = random.choice(FILLERS).unwrap();
    let is_single = |it: &&str| !it.starts_with('*') && !["multi", "exec", "discard"].contains(it);
    let all: Vec<&str> = cases().flat_map(|case| case.split(", ")).filter(is_single).collect();
    let of_kind =
        Vec::from_iter(all.iter().filter(|it| it.split(' ').skip(1).any(|word| word == kind)));
    let copy = format!("copy {kind} new replace");
    let mut source = format!("{kind}{}", random.u8(..8));
    let mut commands = Vec::new();
    for step in 0..random.usize(2..8) {
        let command = match random.u8(..6) {
            _ if step == 0 => filler,
            0 | 1 => &copy,
            2 => random.choice(&all).unwrap(),
            _ => random.choice(&of_kind).unwrap(),
        };
        let is_long = command.contains(['(', '{']) || command.contains("BIG");
        for _ in 0..if is_long { 1 } else { random.choice([1, 1, 3, 40]).unwrap() } {
            let target = format!("{kind}{}", random.u8(..));
            let words = command.split(' ').enumerate().map(|(at, word)| match word {
                "new" => &target,
                _ if at > 0 && word == kind => &source,
                _ => word,
            });
            commands.push(Vec::from_iter(words).join(" "));
            if command.contains(" new") && command.contains(&format!(" {kind}")) {
                source = target;
            }
        }
    }
    commands
}

/// Runs random commands as a pipeline, a transaction or a script, while another client tracks all keys.
pub(super) async fn run_program(member: &Addresses, random: &mut Rng) {
    let values = Values { big_bytes: Some(1 << random.u8(16..24)), ..Values::default() };
    let (form, repeats) = (random.u8(..3), 1 << random.u8(10..17));
    let commands = random_commands(random);
    eprintln!("redis, form {form}, {repeats} elements: {:.300}", commands.join(", "));
    let encoded = Vec::from_iter(commands.iter().map(|it| encode(it, &values, repeats)));
    let request = match form {
        0 => encoded.concat(),
        1 => [&b"multi\r\n"[..], &encoded.concat(), b"exec\r\n"].concat(),
        _ => {
            let (mut count, mut arguments) = (3, Vec::new());
            for word in ["eval", INTERPRETER, "0"] {
                put_argument(&mut arguments, word.as_bytes());
            }
            for command in &encoded {
                let end = command.iter().position(|byte| *byte == b'\r').unwrap();
                count += 1 + str::from_utf8(&command[1..end]).unwrap().parse::<usize>().unwrap();
                put_argument(&mut arguments, &command[1..end]);
                arguments.extend(&command[end + 2..]);
            }
            [format!("*{count}\r\n").into_bytes(), arguments].concat()
        }
    };
    tokio::select! {
        _ = exchange(&member.redis, &[b"hello 3\r\nclient tracking on bcast\r\npsubscribe *\r\n"]) => {}
        _ = send(member, &request, 1) => {}
    }
}

#[test]
fn every_command_has_a_case() {
    assert_covers(command::all().map(|(spec, _)| spec.name), cases().flat_map(names).chain(EXEMPT));
}
