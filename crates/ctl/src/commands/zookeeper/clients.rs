//! `zookeeper sessions` and `zookeeper watches`. Both commands collect their data by sending four-letter words
//! (ZooKeeper's admin commands) to all servers.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::{Value, json};

use super::rows::{hex, print_rows};
use crate::client::zookeeper::{Location, ask};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal::paint::readable;

/// What the servers report about a session.
#[derive(Debug, Default, PartialEq, Eq)]
struct Session {
    /// The client's address; empty while it is not connected.
    client: String,
    /// The server that it is connected to.
    server: String,
    timeout_ms: String,
    ephemerals: Vec<String>,
}

type Sessions = BTreeMap<i64, Session>;

/// Lists the sessions.
pub(super) async fn sessions(
    location: &Location,
    flags: &GlobalFlags,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let mut sessions = Sessions::new();
    for (server, text) in ask_all(location, "dump", flags).await? {
        add_dump(&text, &mut sessions);
        match ask(&server, "cons", location, flags).await {
            Ok(text) => add_connections(&server, &text, &mut sessions),
            Err(error) => eprintln!("Warning: {error}"),
        }
    }
    if is_json {
        let all = sessions.iter().map(|(id, session)| {
            let Session { client, server, timeout_ms, ephemerals } = session;
            let timeout_ms: Option<u64> = timeout_ms.parse().ok();
            json!({
                "session": hex(*id), "client": client, "server": server, "timeout_ms": timeout_ms,
                "ephemerals": ephemerals,
            })
        });
        return Ok(writeln!(out, "{}", Value::Array(all.collect()))?);
    }
    let rows = sessions.into_iter().map(|(id, session)| {
        let count = session.ephemerals.len().to_string();
        let first = session.ephemerals.first().map(|path| readable(path.as_bytes()));
        let Session { client, server, timeout_ms, .. } = session;
        vec![hex(id), client, server, timeout_ms, count, first.unwrap_or_default()]
    });
    let columns = ["SESSION", "CLIENT", "SERVER", "TIMEOUT MS", "EPHEMERALS", "FIRST"];
    print_rows(&columns, &rows.collect::<Vec<_>>(), &[0, 1, 2, 5], out)
}

/// Lists the watched paths.
pub(super) async fn watches(
    location: &Location,
    flags: &GlobalFlags,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let mut paths: BTreeMap<String, Vec<(i64, String)>> = BTreeMap::new();
    for (server, text) in ask_all(location, "wchp", flags).await? {
        for (path, sessions) in groups(&text) {
            let sessions = sessions.into_iter().filter_map(session_id);
            let watchers = sessions.map(|session| (session, server.clone()));
            paths.entry(path.to_owned()).or_default().extend(watchers);
        }
    }
    if is_json {
        let all = paths.iter().map(|(path, watchers)| {
            let sessions: Vec<String> = watchers.iter().map(|(session, _)| hex(*session)).collect();
            json!({ "path": path, "sessions": sessions })
        });
        return Ok(writeln!(out, "{}", Value::Array(all.collect()))?);
    }
    let rows = paths.iter().flat_map(|(path, watchers)| {
        let path = readable(path.as_bytes());
        watchers
            .iter()
            .map(move |(session, server)| vec![path.clone(), hex(*session), server.clone()])
    });
    print_rows(&["PATH", "SESSION", "SERVER"], &rows.collect::<Vec<_>>(), &[0, 1, 2], out)
}

/// Returns the replies of all reachable servers. Fails if no server is reachable.
async fn ask_all(
    location: &Location,
    word: &str,
    flags: &GlobalFlags,
) -> Result<Vec<(String, String)>, Error> {
    let mut answers = Vec::new();
    let mut failed = None;
    for server in &location.servers {
        match ask(server, word, location, flags).await {
            Ok(text) => answers.push((server.clone(), text)),
            Err(error) => failed = failed.or(Some(error)),
        }
    }
    match failed {
        Some(error) if answers.is_empty() => Err(error),
        Some(error) => {
            eprintln!("Warning: {error}");
            Ok(answers)
        }
        None => Ok(answers),
    }
}

fn session_id(text: &str) -> Option<i64> {
    let digits = text.trim_end_matches(':').strip_prefix("0x")?;
    u64::from_str_radix(digits, 16).ok().map(u64::cast_signed)
}

/// Groups the lines of `text`: each unindented line, together with the indented lines below it.
fn groups(text: &str) -> Vec<(&str, Vec<&str>)> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        match (line.strip_prefix('\t'), groups.last_mut()) {
            (Some(line), Some((_, lines))) => lines.push(line),
            _ => groups.push((line, Vec::new())),
        }
    }
    groups
}

/// Adds the sessions in a reply to `dump`. Leaders, followers and standalone servers list sessions in different
/// formats, but in every format a session's line starts with its id.
fn add_dump(text: &str, sessions: &mut Sessions) {
    let text = text.split("Connections dump:").next().unwrap_or_default();
    let (known, owners) = text.split_once("ephemeral nodes dump:").unwrap_or((text, ""));
    for line in known.lines() {
        let mut words = line.split_whitespace();
        let Some(id) = words.next().and_then(session_id) else { continue };
        let session = sessions.entry(id).or_default();
        let timeout = words.next().and_then(|word| word.strip_suffix("ms"));
        if let Some(timeout) = timeout {
            session.timeout_ms = timeout.to_owned();
        }
    }
    for (owner, paths) in groups(owners) {
        let Some(id) = session_id(owner) else { continue };
        let mut paths: Vec<String> = paths.into_iter().map(str::to_owned).collect();
        paths.sort_unstable();
        sessions.entry(id).or_default().ephemerals = paths;
    }
}

/// Adds the connections in a reply to `cons`. Each line of the reply looks like
/// ` /ADDRESS:PORT[1](queued=0,…,sid=0x1,…,to=30000,…)`.
fn add_connections(server: &str, text: &str, sessions: &mut Sessions) {
    for line in text.lines() {
        let Some((client, fields)) = line.trim().trim_start_matches('/').split_once('[') else {
            continue;
        };
        let field = |name: &str| {
            let mut fields = fields.split(['(', ',', ')']);
            fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
        };
        let Some(id) = field("sid").and_then(session_id).filter(|id| *id != 0) else { continue };
        let session = sessions.entry(id).or_default();
        session.client = client.to_owned();
        session.server = server.to_owned();
        session.timeout_ms = field("to").unwrap_or_default().to_owned();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_joined_from_both_words() {
        let dump = "SessionTracker dump:\nGlobal Sessions(2):\n0x1a\t4000ms\n0x2b\t30000ms\n\
                    ephemeral nodes dump:\nSessions with Ephemerals (1):\n0x1a:\n\t/b\n\t/a\n\
                    Connections dump:\nConnections Sets (1)/(1):\n0 expire at x:\n\t0x9\n";
        let connections = " /127.0.0.1:40[1](queued=0,recved=1,sent=1,sid=0x1a,lop=PING,to=4000,lcxid=0x1)\n \
                           /127.0.0.1:41[0](queued=0,recved=1,sent=0)\n\n";
        let mut sessions = Sessions::new();
        add_dump(dump, &mut sessions);
        add_connections("z1:2181", connections, &mut sessions);
        let connected = Session {
            client: "127.0.0.1:40".into(),
            server: "z1:2181".into(),
            timeout_ms: "4000".into(),
            ephemerals: vec!["/a".into(), "/b".into()],
        };
        let away = Session { timeout_ms: "30000".into(), ..Session::default() };
        assert_eq!(sessions, Sessions::from([(0x1a, connected), (0x2b, away)]));
    }

    #[test]
    fn watched_paths_have_their_sessions_below_them() {
        let text = "/a b\n\t0x1\n\t0x2\n/c\n\t0x1\n\n";
        assert_eq!(groups(text), [("/a b", vec!["0x1", "0x2"]), ("/c", vec!["0x1"])]);
    }
}
