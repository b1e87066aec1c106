//! Random commands get the same replies from a real Redis and from this keyspace.
//!
//! `tests/oracles.sh tests/run.sh --test=redis differential::` starts Redis 7.4 and 8.8, and sets `REDIS_SERVER` and
//! `REDIS_8_SERVER`. The tests **delete all data** of these servers. `QUORATE_SEED` repeats a run, and
//! `QUORATE_COMMANDS` sets the number of commands.
//!
//! The records that each command writes are stored as they would be on a member, and the keyspace is occasionally
//! reloaded from them. Without a Redis server, a keyspace that is often reloaded is compared with a keyspace that is
//! never reloaded.
#![expect(clippy::unwrap_used, reason = "it is a test")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::MutexGuard;

use bytes::Bytes;
use quorate_data_model::Slot;
use quorate_redis::resp::Version;
use quorate_redis::{Garbage, Keyspace, Loader};

use crate::entry::BeginEntry as _;
use crate::shapes::{Shapes, growth};

/// A reply in a comparable form.
#[derive(Debug, Clone, PartialEq, PartialOrd)]
enum Tree {
    Line(char, String),
    Bytes(String),
    Many(char, Vec<Tree>),
}

fn read_tree(from: &mut impl BufRead) -> Tree {
    let mut line = String::new();
    from.read_line(&mut line).expect("an answer comes");
    let line = line.trim_end();
    let (kind, text) = line.split_at(1);
    let kind = kind.chars().next().expect("a line has a kind");
    match kind {
        '$' | '=' if text != "-1" => {
            let mut bytes = vec![0; text.parse::<usize>().unwrap() + 2];
            from.read_exact(&mut bytes).expect("the rest comes");
            Tree::Bytes(bytes[..bytes.len() - 2].escape_ascii().to_string())
        }
        '*' | '~' | '%' | '>' if text != "-1" => {
            let count = text.parse::<usize>().unwrap() * if kind == '%' { 2 } else { 1 };
            Tree::Many(kind, (0..count).map(|_| read_tree(from)).collect())
        }
        _ => Tree::Line(kind, text.to_owned()),
    }
}

struct Server {
    reader: BufReader<TcpStream>,
    is_redis_8: bool,
}

impl Server {
    fn call(&mut self, args: &[Bytes]) -> Tree {
        let mut out = format!("*{}\r\n", args.len()).into_bytes();
        for arg in args {
            out.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
            out.extend_from_slice(arg);
            out.extend_from_slice(b"\r\n");
        }
        self.reader.get_mut().write_all(&out).expect("the server takes commands");
        read_tree(&mut self.reader)
    }

    fn say(&mut self, command: &str) -> Tree {
        self.call(
            &command
                .split(' ')
                .map(|word| Bytes::copy_from_slice(word.as_bytes()))
                .collect::<Vec<_>>(),
        )
    }

    fn time_ms(&mut self) -> u64 {
        let Tree::Many(_, parts) = self.say("time") else {
            panic!("TIME answers with two numbers")
        };
        let number = |part: &Tree| match part {
            Tree::Bytes(text) => text.parse::<u64>().unwrap(),
            other => panic!("{other:?}"),
        };
        number(&parts[0]) * 1000 + number(&parts[1]) / 1000
    }
}

/// A keyspace with its records, as on a member.
#[derive(Default)]
struct Ours {
    space: Keyspace,
    disk: BTreeMap<Slot, Vec<u8>>,
    /// Outdated records that have not been removed yet. A member delays such removals while all its records are being
    /// read.
    held: Option<Vec<(Slot, u32)>>,
    /// The digest of the last call's changes.
    digest: u64,
}

impl Ours {
    fn call(&mut self, args: &[Bytes], now_ms: u64, version: Version) -> Tree {
        self.space.begin_entry(now_ms, 7, self.held.is_some());
        let reply = self.space.work(0).call(args);
        let (journal, _) = self.space.finish();
        let is_there = |slot: &Slot| self.disk.contains_key(slot);
        assert!(!journal.added.iter().any(|(slot, _)| is_there(slot)), "a slot is used once");
        self.digest = journal.digest.0;
        self.disk.extend(journal.added);
        let mut gone = journal.removed;
        gone.extend(journal.orphaned);
        gone.extend(self.space.take_garbage().into_iter().flat_map(Garbage::records));
        match &mut self.held {
            Some(held) => held.extend(gone),
            None => self.remove(gone),
        }
        let mut out = Vec::new();
        version.write(&reply, &mut out);
        read_tree(&mut &out[..])
    }

    fn metadata(&self) -> Vec<u8> {
        self.space.encoded_metadata()
    }

    fn remove(&mut self, gone: Vec<(Slot, u32)>) {
        for (slot, len) in gone {
            // A record that was written and replaced in the same log entry never reached the disk.
            if let Some(record) = self.disk.remove(&slot) {
                assert_eq!(record.len(), len as usize, "{}", record.escape_ascii());
            }
        }
    }

    /// Loads the keyspace from its records, as a restart does.
    fn restart(&mut self) {
        let (space, stale) =
            Loader::load(&self.space.encoded_metadata(), &self.disk).expect("all parts are there");
        assert_eq!(space.bytes(), self.space.bytes(), "memory is counted anew");
        self.space = space;
        if self.held.take().is_none() {
            assert!(stale.is_empty(), "nothing is left behind: {stale:?}");
        }
        self.remove(stale);
    }
}

/// Commands whose replies have no order.
const UNORDERED: [&str; 11] = [
    "smembers",
    "sinter",
    "sunion",
    "sdiff",
    "keys",
    "scan",
    "sscan",
    "spop",
    "srandmember",
    "zrandmember",
    "hrandfield",
];

/// Normalizes differences that are allowed: the order of unordered elements, and times.
fn settled(name: &str, tree: Tree) -> Tree {
    match tree {
        Tree::Many(kind, mut parts) if UNORDERED.contains(&name) => {
            if let [Tree::Bytes(_), Tree::Many(..)] = &parts[..] {
                parts = parts.into_iter().map(|part| settled("keys", part)).collect();
            } else {
                parts.sort_by(|one, other| one.partial_cmp(other).expect("texts have an order"));
            }
            Tree::Many(kind, parts)
        }
        // Map all errors about oversized strings to the same text. Redis and Quorate have different limits for LCS, but
        // the longest strings in this test are far above both limits.
        Tree::Line('-', text) if name == "lcs" && text.contains("LCS") => {
            Tree::Line('-', "the strings are too long".to_owned())
        }
        // Round scores, because the last digit of a sine depends on the math library.
        Tree::Bytes(text) | Tree::Line(',', text) if name == "zrange" && text.len() > 15 => {
            let number = text.parse::<f64>();
            Tree::Bytes(number.map_or(text, |number| format!("{number:.12e}")))
        }
        Tree::Many(kind, parts) if name == "zrange" => {
            Tree::Many(kind, parts.into_iter().map(|part| settled(name, part)).collect())
        }
        // For a large sorted set, Redis's ZSCAN prints scores with 17 digits, and has another order.
        Tree::Many(kind, mut parts) if name == "zscan" => {
            if let Some(Tree::Many(_, members)) = parts.get_mut(1) {
                let pairs = members.chunks(2).map(|pair| match pair {
                    [member, Tree::Bytes(score)] => {
                        let score = score.parse::<f64>().expect("a score is a number");
                        Tree::Many(' ', vec![member.clone(), Tree::Bytes(score.to_string())])
                    }
                    other => panic!("{other:?}"),
                });
                let mut pairs: Vec<Tree> = pairs.collect();
                pairs.sort_by(|one, other| one.partial_cmp(other).expect("texts have an order"));
                *members = pairs;
            }
            Tree::Many(kind, parts)
        }
        Tree::Many(kind, mut parts) if ["xinfo", "xpending"].contains(&name) => {
            for at in 1..parts.len() {
                // Counts that depend on the memory layout of entries.
                let is_own =
                    matches!(&parts[at - 1], Tree::Bytes(fact) if fact.starts_with("radix-tree"));
                // A time or duration.
                let is_moment = matches!(&parts[at - 1], Tree::Bytes(fact) if
                    ["idle", "inactive", "seen-time", "active-time"].contains(&&fact[..]));
                let is_negative = matches!(&parts[at], Tree::Line(':', number) if number == "-1");
                if is_own || (is_moment && !is_negative) {
                    parts[at] = Tree::Line(':', "some".to_owned());
                }
            }
            // A pending entry: its id, possibly the consumer, a time, and a number.
            if let [Tree::Bytes(_), .., time @ Tree::Line(':', _), Tree::Line(':', _)] =
                &mut parts[..]
            {
                *time = Tree::Line(':', "some".to_owned());
            }
            Tree::Many(kind, parts.into_iter().map(|part| settled(name, part)).collect())
        }
        Tree::Line(':', number) if name.contains("ttl") || name.contains("expiretime") => {
            let number: i64 = number.parse().unwrap();
            Tree::Line(':', if number > 0 { "later".to_owned() } else { number.to_string() })
        }
        Tree::Many(kind, parts) if name.contains("ttl") || name.contains("expiretime") => {
            Tree::Many(kind, parts.into_iter().map(|part| settled(name, part)).collect())
        }
        other => other,
    }
}

/// Connects to the server and deletes all its data. Returns `None` if `variable` is not set. Other tests wait for
/// the server until the guard is dropped.
fn server(variable: &str) -> Option<(Server, MutexGuard<'static, ()>)> {
    let (address, guard) = crate::oracle::reserve_at(variable)?;
    let stream = TcpStream::connect(address).expect("the server answers");
    stream.set_nodelay(true).unwrap();
    let mut server =
        Server { reader: BufReader::new(stream), is_redis_8: variable == "REDIS_8_SERVER" };
    server.say("flushall");
    Some((server, guard))
}

#[test]
fn scripts_respond_like_redis() {
    let Some((mut server, _in_use)) = server("REDIS_SERVER") else { return };
    let mut ours = Ours::default();
    let now_ms = server.time_ms();
    let mut differing = String::new();
    let scripts = include_str!("scripts.txt").lines().filter(|line| !line.starts_with("# "));
    let scripts: Vec<String> = scripts.map(|script| script.replace('|', "\n")).collect();
    for (version, hello) in [(Version::Resp2, "hello 2"), (Version::Resp3, "hello 3")] {
        server.say(hello);
        for script in &scripts {
            let words = ["eval", script, "1", "k", "v", "7"];
            let command = words.map(|word| Bytes::copy_from_slice(word.as_bytes()));
            let theirs = server.call(&command);
            let answer = ours.call(&command, now_ms, version);
            if theirs != answer {
                differing +=
                    &format!("{version:?} {script}\n  redis: {theirs:?}\n  ours:  {answer:?}\n");
            }
        }
    }
    assert!(differing.is_empty(), "answers differ:\n{differing}");
}

/// The seed and the number of commands of a run.
fn run(commands: u32) -> (u64, u32) {
    let number = |name| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let seed = number("QUORATE_SEED").unwrap_or_else(|| fastrand::u64(..));
    eprintln!("QUORATE_SEED={seed}");
    (seed, number("QUORATE_COMMANDS").map_or(commands, |count| count as u32))
}

/// Members restart at different times. A member that has restarted must write the same records as one that has not.
#[test]
#[ignore = "slow"]
fn reloaded_keyspace_behaves_identically() {
    let (seed, count) = run(10_000);
    let mut shapes = Shapes::new(seed);
    let mut stays = Ours::default();
    let mut restarts = Ours::default();
    for number in 0..count {
        let commands = if number % 1000 == 0 { growth() } else { vec![shapes.next()] };
        let now_ms = 1_000_000 + u64::from(number);
        for command in commands {
            let answers = [&mut stays, &mut restarts].map(|ours| {
                (ours.call(&command, now_ms, Version::Resp3), ours.metadata(), ours.digest)
            });
            assert_eq!(answers[0], answers[1], "after command {number}, {command:?}");
        }
        if shapes.random.u8(..) < 16 {
            restarts.restart();
        }
    }
    assert!(stays.disk == restarts.disk, "records differ");
}

/// Whether two different replies to `command` are both right, because the reply is unspecified or differs between Redis
/// versions.
fn may_differ(server: &mut Server, command: &[Bytes], theirs: &Tree, ours: &Tree) -> bool {
    let has = |word: &str| command.iter().any(|it| it == word);
    match (&command[0][..], theirs, ours) {
        // Only small hashes without expiring fields keep the order of their fields.
        (b"hgetall" | b"hkeys" | b"hvals" | b"hscan", Tree::Many(..), Tree::Many(..)) => {
            let encoding = server.call(&["object".into(), "encoding".into(), command[1].clone()]);
            encoding != Tree::Bytes("listpack".to_owned())
                && settled("keys", theirs.clone()) == settled("keys", ours.clone())
        }
        // Redis 8.8 has reworded the syntax errors of these commands. Ours are those of Redis 7.4 and 8.0.
        (
            b"hexpire" | b"hexpireat" | b"hpexpire" | b"hpexpireat" | b"hgetex" | b"hsetex",
            Tree::Line('-', one),
            Tree::Line('-', other),
        ) => server.is_redis_8 && one.starts_with("ERR ") && other.starts_with("ERR "),
        // It is unspecified which of two invalid arguments is reported.
        (b"bitcount", Tree::Line('-', _), Tree::Line('-', _)) => true,
        // Valkey accepts a start without an end.
        (b"bitcount", Tree::Line('-', _), Tree::Line(':', _)) => command.len() == 3,
        (b"lcs", Tree::Line('-', text), _) => text == "the strings are too long",
        // Redis shares small integers between keys, and reports `i32::MAX` as their reference count.
        (b"object", Tree::Line(':', count), Tree::Line(':', _)) => *count == i32::MAX.to_string(),
        // The choice is random if the set has more members than were requested.
        (b"spop", Tree::Many(_, one), Tree::Many(_, other)) => {
            one.len() == 1000 && other.len() == 1000
        }
        // Approximate trimming depends on the layout of the stream in memory.
        (b"xtrim", Tree::Line(':', _), Tree::Line(':', _)) => has("~"),
        // Idle times depend on the speed of the test.
        (b"xpending", Tree::Many(..), Tree::Many(..)) => command
            .windows(2)
            .any(|pair| pair[0] == "IDLE" && pair[1] != "0" && pair[1] != "100000"),
        _ => false,
    }
}

/// The seeds are fixed, because a few rarely reached replies depend on the server's version. Set `QUORATE_SEED` or
/// `QUORATE_COMMANDS` to select another run.
#[test]
fn random_commands_respond_like_redis() {
    let is_asked =
        ["QUORATE_SEED", "QUORATE_COMMANDS"].iter().any(|it| std::env::var_os(it).is_some());
    for (seed, count) in if is_asked { vec![run(20_000)] } else { vec![(1, 20_000), (2, 20_000)] } {
        let Some((server, _in_use)) = server("REDIS_SERVER") else { return };
        compare_random_commands(server, Shapes::new(seed), seed, count);
    }
}

/// Only Redis 8 has HGETEX, HSETEX and HGETDEL.
#[test]
fn hash_commands_respond_like_redis_8() {
    let Some((server, _in_use)) = server("REDIS_8_SERVER") else { return };
    let (seed, count) = run(10_000);
    compare_random_commands(server, Shapes::of_hashes(seed), seed, count);
}

fn compare_random_commands(mut server: Server, mut shapes: Shapes, seed: u64, count: u32) {
    let version = if seed.is_multiple_of(2) { Version::Resp2 } else { Version::Resp3 };
    if version == Version::Resp3 {
        server.say("hello 3");
    }
    let mut ours = Ours::default();
    let mut now_ms = 0;
    let mut differing = BTreeMap::<String, String>::new();
    let mut last = Vec::new();
    for number in 0..count {
        if number.is_multiple_of(64) {
            now_ms = server.time_ms();
        }
        if number % 4000 == 2000 {
            for command in growth() {
                server.call(&command);
                ours.call(&command, now_ms, version);
            }
        }
        let command = shapes.next();
        let shown = command.iter().map(|word| format!("{:?}", word.escape_ascii().to_string()));
        let shown = shown.collect::<Vec<_>>().join(" ");
        // SORT does not sort if its BY pattern has no `*`, so the elements of a set come in any order.
        let is_unsorted = command.iter().any(|word| word == "nothing");
        let name =
            if is_unsorted { "keys".to_owned() } else { command[0].escape_ascii().to_string() };
        if name == "dbsize" {
            // Make Redis remove its expired keys. Otherwise it would still count them.
            server.say("scan 0 count 100000");
        }
        let theirs = settled(&name, server.call(&command));
        let mut same = command.clone();
        if let ("xadd", Tree::Bytes(id)) = (&name[..], &theirs) {
            // Use the id that Redis generated from the time.
            same.iter_mut().filter(|word| *word == "*").for_each(|word| *word = id.clone().into());
        }
        let answer = settled(&name, ours.call(&same, now_ms, version));
        last.push(shown.clone());
        if theirs != answer && may_differ(&mut server, &command, &theirs, &answer) {
            if name == "spop" || name == "xtrim" {
                server.call(&["del".into(), command[1].clone()]);
                ours.call(&["del".into(), command[1].clone()], now_ms, version);
            }
        } else if theirs != answer {
            let touches = |other: &&String| {
                let keys = command[1..].iter().map(|key| format!("\"{}\"", key.escape_ascii()));
                keys.filter(|key| key.len() == 4).any(|key| other.contains(&key))
            };
            let before: Vec<_> = last
                .iter()
                .rev()
                .filter(touches)
                .take(25)
                .map(|it| format!("    {it}\n"))
                .collect();
            let before: String = before.into_iter().rev().collect();
            last.clear();
            let shown = format!("{before}{shown}");
            let key = format!("{name} {theirs:?}").chars().take(60).collect();
            differing
                .entry(key)
                .or_insert_with(|| format!("{shown}\n  redis: {theirs:?}\n  ours:  {answer:?}"));
            // Resynchronize both sides.
            server.say("flushall");
            ours.call(&[Bytes::from("flushall")], now_ms, version);
        }
        if shapes.random.u16(..1000) == 0 {
            ours.restart();
        }
        if shapes.random.u16(..1000) == 0 && ours.held.is_none() {
            ours.held = Some(Vec::new());
        }
    }
    let shown: Vec<&String> = differing.values().collect();
    assert!(
        shown.is_empty(),
        "QUORATE_SEED={seed}: {} answers differ:\n{}",
        shown.len(),
        shown.iter().map(|it| format!("{it}\n")).collect::<String>()
    );
}
