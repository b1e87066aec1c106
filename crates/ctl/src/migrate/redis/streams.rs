//! Copies Redis streams, by converting them to the commands that recreate them on the target.
//!
//! The groups are written before the entries. A pending entry may have been deleted from the stream, but XCLAIM accepts
//! only entries that exist. So placeholders are claimed while the stream is still empty, and then removed.

use super::resp::{Command, Connection, Reply, command};
use super::target::Target;
use crate::error::Error;

/// Entries that are read at a time.
const ENTRIES: &[u8] = b"1000";

/// Creates an empty stream. No command does only that.
pub(super) fn create(key: &[u8]) -> [Command; 2] {
    [command(&[b"XADD", key, b"MAXLEN", b"0", b"0-1", b"", b""]), reset_counters(key)]
}

fn reset_counters(key: &[u8]) -> Command {
    command(&[b"XSETID", key, b"0-0", b"ENTRIESADDED", b"0"])
}

/// Sets the last id, because the newest entries may have been deleted and their ids must not be reused. `counters` are
/// the highest deleted id and the number of added entries.
pub(super) fn set_counters(key: &[u8], last: &str, counters: Option<(String, u64)>) -> Command {
    let mut set = command(&[b"XSETID", key, last.as_bytes()]);
    if let Some((deleted, added)) = counters {
        set.extend(["MAXDELETEDID", &deleted, "ENTRIESADDED", &added.to_string()].map(Vec::from));
    }
    set
}

pub(super) fn create_group(key: &[u8], name: &[u8], last: &str, read: Option<u64>) -> Command {
    let mut create = command(&[b"XGROUP", b"CREATE", key, name, last.as_bytes()]);
    if let Some(read) = read {
        create.extend(["ENTRIESREAD", &read.to_string()].map(Vec::from));
    }
    create
}

/// An entry that a consumer has not acknowledged.
pub(super) struct Claim<'a> {
    pub(super) id: String,
    pub(super) consumer: &'a [u8],
    /// The option of XCLAIM that sets the time of the last delivery. `None` if XNACK has released the entry.
    pub(super) time: Option<(&'static str, i64)>,
    pub(super) deliveries: u64,
}

/// Makes `claims` pending in a group of an empty stream. Their ids must ascend.
pub(super) fn claim<'a>(
    key: &[u8],
    group: &[u8],
    claims: impl Iterator<Item = Claim<'a>>,
) -> impl Iterator<Item = Command> {
    /// A time in 2001, so that any consumer can claim a released entry at once.
    const LONG_AGO: (&str, i64) = ("TIME", 1_000_000_000_000);
    let commands = claims.flat_map(move |Claim { id, consumer, time, deliveries }| {
        let (option, ms) = time.unwrap_or(LONG_AGO);
        let mut claim =
            command(&[b"XCLAIM", key, group, consumer, b"0", id.as_bytes(), b"FORCE", b"JUSTID"]);
        claim.extend(
            [option, &ms.to_string(), "RETRYCOUNT", &deliveries.to_string()].map(Vec::from),
        );
        [command(&[b"XADD", key, id.as_bytes(), b"", b""]), claim]
    });
    commands.chain([command(&[b"XTRIM", key, b"MAXLEN", b"0"]), reset_counters(key)])
}

/// Writes the `first` entries of a stream, and then copies the remaining entries. Entries keep their ids. Consumer
/// groups keep their position, their consumers and their pending entries.
pub(super) async fn copy(
    from: &mut Connection,
    to: &mut Target,
    key: &[u8],
    first: Reply,
) -> Result<(), Error> {
    for command in create(key) {
        to.write(key, command).await?;
    }
    for group in from.call(command(&[b"XINFO", b"GROUPS", key])).await?.array() {
        let (name, last) =
            (field(&group, "name").bytes(), field(&group, "last-delivered-id").text());
        to.write(key, create_group(key, &name, &last, counter(&group, "entries-read"))).await?;
        for consumer in from.call(command(&[b"XINFO", b"CONSUMERS", key, &name])).await?.array() {
            let consumer = field(&consumer, "name").bytes();
            to.write(key, command(&[b"XGROUP", b"CREATECONSUMER", key, &name, &consumer])).await?;
        }
        pending(from, to, key, &name).await?;
    }
    let mut entries = first.array();
    while !entries.is_empty() {
        let mut last = Vec::new();
        for entry in entries {
            let mut entry = entry.array().into_iter();
            last = entry.next().unwrap_or(Reply::Nil).bytes();
            let mut add = command(&[b"XADD", key, &last]);
            add.extend(entry.next().unwrap_or(Reply::Nil).strings());
            to.write(key, add).await?;
        }
        let after = [b"(", &last[..]].concat();
        let next = command(&[b"XRANGE", key, &after, b"+", b"COUNT", ENTRIES]);
        entries = from.call(next).await?.array();
    }
    let info = from.call(command(&[b"XINFO", b"STREAM", key])).await?;
    let deleted = field(&info, "max-deleted-entry-id").text();
    let counters = counter(&info, "entries-added").map(|added| (deleted, added));
    to.write(key, set_counters(key, &field(&info, "last-generated-id").text(), counters)).await
}

/// Restores the entries that the consumers of a group have not acknowledged.
async fn pending(
    from: &mut Connection,
    to: &mut Target,
    key: &[u8],
    group: &[u8],
) -> Result<(), Error> {
    let mut start = b"-".to_vec();
    loop {
        let next = command(&[b"XPENDING", key, group, &start, b"+", ENTRIES]);
        let entries = from.call(next).await?.array();
        let Some(last) = entries.last().cloned() else { return Ok(()) };
        let last = last.array().into_iter().next().unwrap_or(Reply::Nil).bytes();
        start = [b"(", &last[..]].concat();
        let claims = entries.iter().filter_map(|entry| {
            let Reply::Array(entry) = entry else { return None };
            let [id, Reply::Bytes(consumer), idle_ms, deliveries] = &entry[..] else { return None };
            let time = (idle_ms.integer() >= 0).then(|| ("IDLE", idle_ms.integer()));
            Some(Claim {
                id: id.text(),
                consumer,
                time,
                deliveries: deliveries.integer().unsigned_abs(),
            })
        });
        for command in claim(key, group, claims) {
            to.write(key, command).await?;
        }
    }
}

/// The value of `name` in a reply that alternates names and values.
fn field(reply: &Reply, name: &str) -> Reply {
    let Reply::Array(parts) = reply else { return Reply::Nil };
    let found = parts.as_chunks::<2>().0.iter().find(|pair| pair[0].text() == name);
    found.map_or(Reply::Nil, |pair| pair[1].clone())
}

/// The counter `name`; `None` if the source does not report it, which is the case before Redis 7.0.
fn counter(reply: &Reply, name: &str) -> Option<u64> {
    let Reply::Integer(count) = field(reply, name) else { return None };
    u64::try_from(count).ok()
}
