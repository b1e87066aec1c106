//! Every command publishes the same keyspace notifications as a real Redis, in the same order.
//!
//! `events.txt` contains commands with the events that Redis publishes for them: Redis 8.8 for the expiry of fields,
//! and otherwise Redis 7.2. To record the events again from a Redis server, run the following. It **deletes all data on
//! that server**:
//!
//! ```text
//! REDIS_SERVER=127.0.0.1:6379 QUORATE_BLESS=1 cargo test --test redis events::
//! ```
#![expect(clippy::unwrap_used, reason = "it is a test")]

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use bytes::Bytes;
use quorate_redis::{Keyspace, Notice};

use crate::entry::BeginEntry as _;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/events.txt");
const ENABLE: &str = "config set notify-keyspace-events EAmn";

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

/// Formats an event as it appears in `events.txt`: the database (omitted if it is 0), the event's name, and the key.
fn shown(channel: &str, key: &str) -> String {
    let (database, event) =
        channel.strip_prefix("__keyevent@").and_then(|rest| rest.split_once("__:")).unwrap();
    let database = if database == "0" { String::new() } else { format!("{database}:") };
    format!("{database}{event} {key}")
}

/// Runs each command of `script`. Returns the script with each command followed by the events that `events_of` returns.
fn replay(script: &str, mut events_of: impl FnMut(&str) -> Vec<String>) -> String {
    let mut out = String::new();
    for line in script.lines() {
        let command = line.split(" => ").next().unwrap_or_default();
        out += command;
        if !command.is_empty() && !command.starts_with('#') {
            let events = events_of(command).join(", ");
            out += &format!(" => {}", if events.is_empty() { "nothing" } else { &events });
        }
        out.push('\n');
    }
    out
}

fn ours(script: &str) -> String {
    let mut space = Keyspace::default();
    let mut now_ms = 1000;
    let mut events_of = |line: &str| {
        now_ms += 1;
        space.begin_entry(now_ms, 7, false);
        space.work(0).call(&words(line));
        let (_, notices) = space.finish();
        let event = |notice| match notice {
            Notice::Message { channel, payload, .. } => {
                let [channel, key] =
                    [&channel, &payload].map(|it| std::str::from_utf8(it).unwrap());
                Some(shown(channel, key))
            }
            _ => None,
        };
        notices.into_iter().filter_map(event).collect()
    };
    events_of(ENABLE);
    replay(script, events_of)
}

/// A Redis server, with a connection that receives the events.
struct Server {
    commands: TcpStream,
    events: BufReader<TcpStream>,
}

impl Server {
    fn connect(address: &str) -> Server {
        let mut events = TcpStream::connect(address).unwrap();
        events.write_all(b"psubscribe __keyevent@*\r\n").unwrap();
        let commands = TcpStream::connect(address).unwrap();
        let mut server = Server { commands, events: BufReader::new(events) };
        // Skip the reply to PSUBSCRIBE.
        server.lines(6);
        server.events_of("flushall");
        server.events_of(ENABLE);
        server
    }

    fn lines(&mut self, count: usize) -> Vec<String> {
        let lines = (&mut self.events).lines().take(count);
        lines.map(|line| line.unwrap()).collect()
    }

    /// Returns the events of a command. A marker message is published after the command, and all events that arrive
    /// before the marker belong to the command. A SCAN before the marker makes Redis remove expired keys at once.
    /// Otherwise it would remove them a little later.
    fn events_of(&mut self, command: &str) -> Vec<String> {
        const END: &str = "__keyevent@end";
        let mut out = Vec::new();
        let end = format!("publish {END} _");
        for arguments in [command, "scan 0 count 1000", &end].map(words) {
            out.extend_from_slice(format!("*{}\r\n", arguments.len()).as_bytes());
            for argument in arguments {
                out.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
                out.extend_from_slice(&argument);
                out.extend_from_slice(b"\r\n");
            }
        }
        // The replies are never read.
        self.commands.write_all(&out).unwrap();
        let mut events = Vec::new();
        loop {
            // An event consists of `pmessage`, the pattern, the channel and the message. Each is preceded by a line
            // with its length.
            let message = self.lines(9);
            if message[6] == END {
                return events;
            }
            events.push(shown(&message[6], &message[8]));
        }
    }
}

#[test]
fn commands_publish_the_events_of_redis() {
    let script = std::fs::read_to_string(SCRIPT).unwrap();
    if std::env::var_os("QUORATE_BLESS").is_some()
        && let Some((address, _in_use)) = crate::oracle::reserve()
    {
        let mut server = Server::connect(&address);
        let recorded = replay(&script, |command| server.events_of(command));
        std::fs::write(SCRIPT, recorded).unwrap();
        return;
    }
    let ours = ours(&script);
    let pairs = script.lines().zip(ours.lines());
    let differing: Vec<String> = pairs
        .filter(|(redis, ours)| redis != ours)
        .map(|(redis, ours)| format!("redis: {redis}\nours:  {ours}\n"))
        .collect();
    assert!(differing.is_empty(), "events differ:\n{}", differing.concat());
}
