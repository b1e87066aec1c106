//! Copies Redis streams, by converting them to the commands that recreate them on the target.

use super::resp::{Command, Connection, Reply, command};
use super::target::Target;
use crate::error::Error;

/// Entries that are read at a time.
const ENTRIES: &[u8] = b"1000";

/// The name of a consumer group that is created only to bring an empty stream into existence. The group is destroyed
/// immediately afterwards.
const TEMPORARY_GROUP: &[u8] = b"quoratectl";

/// Writes the `first` entries of a stream, and then copies the remaining entries. Entries keep their ids. Consumer
/// groups keep their position and their pending entries.
pub(super) async fn copy(
    from: &mut Connection,
    to: &mut Target,
    key: &[u8],
    first: Reply,
) -> Result<(), Error> {
    let mut entries = first.array();
    let is_empty = entries.is_empty();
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
    let info = fields(from.call(command(&[b"XINFO", b"STREAM", key])).await?);
    let groups = from.call(command(&[b"XINFO", b"GROUPS", key])).await?.array();
    if is_empty && groups.is_empty() {
        // No command creates an empty stream without groups, so create a group with MKSTREAM and destroy it.
        let create = [b"XGROUP", b"CREATE", key, TEMPORARY_GROUP, b"0", b"MKSTREAM"];
        to.write(key, command(&create)).await?;
        to.write(key, command(&[b"XGROUP", b"DESTROY", key, TEMPORARY_GROUP])).await?;
    }
    for group in groups {
        let group = fields(group);
        let name = value(&group, "name");
        let position = value(&group, "last-delivered-id");
        let mut create = command(&[b"XGROUP", b"CREATE", key, &name, &position, b"MKSTREAM"]);
        create.extend(counter(&group, "entries-read", b"ENTRIESREAD"));
        to.write(key, create).await?;
        pending(from, to, key, &name).await?;
    }
    // Set the last ID explicitly: the newest entries may have been deleted, and their IDs must not be reused.
    let mut set_id = command(&[b"XSETID", key, &value(&info, "last-generated-id")]);
    set_id.extend(counter(&info, "entries-added", b"ENTRIESADDED"));
    if set_id.len() > 3 {
        set_id.extend(command(&[b"MAXDELETEDID", &value(&info, "max-deleted-entry-id")]));
    }
    to.write(key, set_id).await?;
    Ok(())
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
        for entry in entries {
            let [id, consumer, idle, deliveries] = &entry.array()[..] else { continue };
            let id = id.clone().bytes();
            let consumer = consumer.clone().bytes();
            let idle = idle.integer().to_string();
            let deliveries = deliveries.integer().to_string();
            let mut claim = command(&[b"XCLAIM", key, group, &consumer, b"0", &id]);
            let counts = [b"IDLE", idle.as_bytes(), b"RETRYCOUNT", deliveries.as_bytes()];
            claim.extend(command(&counts));
            claim.extend(command(&[b"FORCE", b"JUSTID"]));
            to.write(key, claim).await?;
        }
    }
}

/// Parses a reply that alternates names and values.
fn fields(reply: Reply) -> Vec<(String, Reply)> {
    let parts = reply.array();
    parts.chunks_exact(2).map(|pair| (pair[0].text(), pair[1].clone())).collect()
}

fn value(fields: &[(String, Reply)], name: &str) -> Vec<u8> {
    let found = fields.iter().find(|(field, _)| field == name);
    found.map(|(_, value)| value.clone().bytes()).unwrap_or_default()
}

/// Returns `option` followed by the value of the counter `name`. Returns nothing if the source does not report the
/// counter, which is the case before Redis 7.0.
fn counter(fields: &[(String, Reply)], name: &str, option: &[u8]) -> Command {
    match fields.iter().find(|(field, _)| field == name) {
        Some((_, Reply::Integer(count))) => command(&[option, count.to_string().as_bytes()]),
        _ => Command::new(),
    }
}
