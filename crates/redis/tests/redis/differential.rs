//! Random commands get the same replies from a real Redis and from this keyspace.
//!
//! `tests/oracles.sh tests/run.sh --test=redis differential::` starts Redis 7.4 and sets `REDIS_SERVER`. The
//! tests **delete all data** of that server. `QUORATE_SEED` repeats a run, and `QUORATE_COMMANDS` sets the number of
//! commands.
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
}

impl Ours {
    fn call(&mut self, args: &[Bytes], now_ms: u64, version: Version) -> Tree {
        self.space.begin(now_ms, 7, self.held.is_some());
        let reply = self.space.work(0).call(args);
        let (journal, _) = self.space.finish();
        let is_there = |slot: &Slot| self.disk.contains_key(slot);
        assert!(!journal.added.iter().any(|(slot, _)| is_there(slot)), "a slot is used once");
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
        let mut loader =
            Loader::new(&self.space.encoded_metadata()).expect("the metadata is valid");
        for (slot, record) in &self.disk {
            loader.take(*slot, record).expect("records are sound");
        }
        let (space, stale) = loader.finish().expect("all parts are there");
        assert_eq!(space.bytes(), self.space.bytes(), "memory is counted anew");
        self.space = space;
        if self.held.take().is_none() {
            assert!(stale.is_empty(), "nothing is left behind: {stale:?}");
        }
        self.remove(stale);
    }
}

/// Templates of commands. Letters stand for random words:
///
/// - Keys: `K` any key; `L`, `H`, `S`, `Z` and `T` keys that usually hold a list, a hash, a set, a sorted set or a
///   string; `Y` a sorted set with equal scores; `G` a key with positions, `I` one with search results; `J` a
///   HyperLogLog; `D` a stream.
/// - Values: `M` a member, `V` a value, `N` an integer, `X` a number, `R` and `E` times to live, `O` an offset, `P` a
///   pattern, `A` and `AA` ids.
/// - Ranges and positions: `B` and `C` ends of ranges by score and by name, `Q` and `W` degrees, `F` and `U` a length
///   with its unit.
///
/// Words in brackets are optional, and `a|b` is either `a` or `b`.
const SHAPES: &str = include_str!("shapes.txt");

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

struct Shapes {
    random: fastrand::Rng,
    rows: Vec<&'static str>,
}

/// Commands that create a value of each type, large enough to be stored in several records.
fn growth() -> Vec<Vec<Bytes>> {
    let many = |head: &str, one: &dyn Fn(usize) -> String| {
        let all: String = (0..600).map(|number| format!(" {}", one(number))).collect();
        format!("{head}{all}")
    };
    let lines = [
        many("sadd s0", &|number| number.to_string()),
        many("sadd s1", &|number| format!("member:{number}")),
        many("hset h0", &|number| format!("{number} value:{number}")),
        many("zadd z0", &|number| format!("{number} {number}")),
        many("rpush l0", &|number| format!("element:{number}")),
        "setrange t0 50000 end".to_owned(),
        "setbit t1 700000 1".to_owned(),
        "xgroup create d0 g1 0 mkstream".to_owned(),
    ];
    let entries = (1000..1300).map(|id| format!("xadd d0 {id}-0 field {}", "x".repeat(40)));
    let words = |line: String| line.split(' ').map(|it| Bytes::from(it.to_owned())).collect();
    let read = "xreadgroup group g1 c1 streams d0 >".to_owned();
    lines.into_iter().chain(entries).chain([read]).map(words).collect()
}

impl Shapes {
    fn new(seed: u64) -> Shapes {
        let is_row = |line: &&str| !line.is_empty() && !line.starts_with('#');
        let rows = SHAPES.lines().filter(is_row).collect();
        Shapes { random: fastrand::Rng::with_seed(seed), rows }
    }

    fn pick(&mut self, from: &[&str]) -> String {
        from[self.random.usize(..from.len())].to_owned()
    }

    fn key(&mut self, kind: &str) -> String {
        let is_of_its_own = ["Y", "G", "J", "I", "D"].contains(&kind);
        let kind = if self.random.u8(..12) == 0 && !is_of_its_own {
            self.pick(&["L", "H", "S", "Z", "T"])
        } else {
            kind.to_owned()
        };
        format!("{}{}", kind.to_lowercase(), self.random.u8(..4))
    }

    fn word(&mut self, word: &str) -> String {
        let random = self.random.u32(..);
        match word {
            "K" => {
                let kind = self.pick(&["L", "H", "S", "Z", "T"]);
                self.key(&kind)
            }
            "L" | "H" | "S" | "Z" | "T" | "Y" => self.key(word),
            "M" => self.pick(&["a", "b", "c", "d", "e", "1", "2", "10", "a long member", ""]),
            "V" => self.pick(&[
                "",
                "x",
                "hello",
                "7",
                "-3",
                "3.25",
                "0",
                "10",
                "9223372036854775807",
                "foo bar",
                "\u{7}\n",
            ]),
            "N" => self.pick(&[
                "0",
                "1",
                "2",
                "3",
                "-1",
                "-2",
                "5",
                "100",
                "-100",
                "7",
                "abc",
                "1.5",
                "9223372036854775807",
            ]),
            "X" => self.pick(&[
                "0", "1", "2", "1.5", "-2.25", "3", "0.1", "100", "inf", "-inf", "nan", "x", "100",
                "1e16",
            ]),
            // These times to live outlast the test, even if a command interprets them as milliseconds.
            "R" => self.pick(&[
                "4000000",
                "5000000",
                "100000000",
                "0",
                "-1",
                "abc",
                "9223372036854775807",
            ]),
            "B" => {
                self.pick(&["0", "1", "(1", "2", "(3", "-inf", "+inf", "inf", "100", "x", "(-2.25"])
            }
            "C" => self.pick(&["-", "+", "[a", "(a", "[c", "(d", "[", "x", "[1"]),
            "O" => self.pick(&["0", "1", "2"]),
            "G" | "J" | "I" | "D" => self.key(word),
            "A" => self
                .pick(&["*", "1-1", "5", "9-*", "100-3", "0-1", "200-*", "7-0", "x", "0-0", "300"]),
            "AA" => self.pick(&[
                "-", "+", "0", "5", "(5-1", "9-1", "100", "(100-3", "1-1", "x", "(0-0", "(0",
            ]),
            "Q" => format!("{:.4}", self.random.f64() * 362.0 - 181.0),
            "W" => format!("{:.4}", self.random.f64() * 172.0 - 86.0),
            "F" => self.pick(&["0", "1", "50", "700.5", "5000", "12000", "30000", "-1", "x"]),
            "U" => self.pick(&["m", "km", "KM", "ft", "mi", "km", "km", "miles"]),
            "E" => self.random.u32(1000..100_000_000).to_string(),
            "P" => self.pick(&["*", "?1", "l*", "[hs]*", "*2", "a*", "nothing", "[^l]?"]),
            _ if word.contains('|') => {
                let all: Vec<&str> = word.split('|').collect();
                let chosen = all[random as usize % all.len()].to_owned();
                self.word(&chosen)
            }
            _ => word.to_owned(),
        }
    }

    fn next(&mut self) -> Vec<Bytes> {
        let row = self.rows[self.random.usize(..self.rows.len())];
        let mut command: Vec<String> = Vec::new();
        let mut skipping = false;
        for word in row.split_whitespace() {
            match word {
                "[" => skipping = self.random.bool(),
                "]" => skipping = false,
                _ if skipping => {}
                _ => command.push(self.word(word)),
            }
        }
        // Occasionally drop the last argument, but not for commands that pop or pick random elements. Their last
        // argument is a count that covers all members, and without it the reply would be random.
        let is_left_to_chance = command[0].contains("pop") || command[0].contains("rand");
        if self.random.u8(..50) == 0 && command.len() > 1 && !is_left_to_chance {
            command.pop();
        }
        command.into_iter().map(|word| Bytes::from(word.into_bytes())).collect()
    }
}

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
        // Treat the errors for strings that are too long as equal. Redis and Quorate have different limits for LCS, but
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
        // In Redis, the scores of a large sorted set have 17 digits here, and come in a different order.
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
        other => other,
    }
}

/// Connects to the server and deletes all its data. Returns `None` if `REDIS_SERVER` is not set. Other tests wait for
/// the server until the guard is dropped.
fn server() -> Option<(Server, MutexGuard<'static, ()>)> {
    let (address, guard) = crate::oracle::reserve()?;
    let stream = TcpStream::connect(address).expect("REDIS_SERVER answers");
    stream.set_nodelay(true).unwrap();
    let mut server = Server { reader: BufReader::new(stream) };
    server.say("flushall");
    Some((server, guard))
}

#[test]
fn scripts_respond_like_redis() {
    let Some((mut server, _in_use)) = server() else { return };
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
#[ignore = "slow: .ci/run runs it"]
fn reloaded_keyspace_behaves_identically() {
    let (seed, count) = run(10_000);
    let mut shapes = Shapes::new(seed);
    let mut stays = Ours::default();
    let mut restarts = Ours::default();
    for number in 0..count {
        let commands = if number % 1000 == 0 { growth() } else { vec![shapes.next()] };
        let now_ms = 1_000_000 + u64::from(number);
        for command in commands {
            let answers = [&mut stays, &mut restarts]
                .map(|ours| (ours.call(&command, now_ms, Version::Resp3), ours.metadata()));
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
        // Only small hashes keep the order of their fields.
        (b"hgetall" | b"hkeys" | b"hvals" | b"hscan", Tree::Many(..), Tree::Many(..)) => {
            let encoding = server.call(&["object".into(), "encoding".into(), command[1].clone()]);
            encoding == Tree::Bytes("hashtable".to_owned())
                && settled("keys", theirs.clone()) == settled("keys", ours.clone())
        }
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
        let Some((server, _in_use)) = server() else { return };
        compare_random_commands(server, seed, count);
    }
}

fn compare_random_commands(mut server: Server, seed: u64, count: u32) {
    let version = if seed.is_multiple_of(2) { Version::Resp2 } else { Version::Resp3 };
    if version == Version::Resp3 {
        server.say("hello 3");
    }
    let mut shapes = Shapes::new(seed);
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
