//! `locks`: lists locks and elections with their holders and the clients that wait.
//!
//! etcd clients implement a lock or an election as a queue of keys `<name>/<lease in hexadecimal>`. Each key is
//! attached to the lease in its name, and the oldest key belongs to the holder. This command finds the queues by that
//! key format, so it does not matter which client created them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, SystemTime};

use clap::Args;
use quorate_client::coordination::candidate::{first_of, lingering_lease, prefix_of};
use quorate_client::coordination::lease;
use quorate_proto::mvccpb::KeyValue;
use serde_json::{Value, json};

use crate::client::pages::{Pages, read_keys};
use crate::client::{Client, client_and_format};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::{Format, aligned, table};
use crate::terminal::paint::readable;
use crate::{calendar, go};

/// Long help of `locks`.
pub(crate) const HELP: &str = "\
Shows the locks and elections whose names begin with PREFIX: the holder or leader, then those that wait, in order.

BY and AGE are known for clients of `quoratectl lock --owner`, which stores its user and the time at which it asked \
for the lock. For elections, BY is the proposal. TTL is the time until the key expires if its client stops renewing \
the lease. The state is `blocked` if an older key under NAME/ is not a candidate; a warning names that key.";

/// Arguments of `locks`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LocksArgs {
    /// Show only names that begin with this
    #[arg(value_name = "PREFIX")]
    prefix: Option<OsString>,
}

/// The value that `quoratectl lock --owner` stores in its key: the user, the machine and the time of the request.
pub(crate) fn signature(at: SystemTime) -> String {
    let user =
        std::env::var("USER").unwrap_or_else(|_| rustix::process::getuid().as_raw().to_string());
    let system = rustix::system::uname();
    format!("{user}@{} {}", system.nodename().to_string_lossy(), calendar::format(at))
}

/// A key in a queue.
struct Waiter {
    key: KeyValue,
    /// Seconds until the key expires, unless its lease is renewed.
    ttl: i64,
    /// For the first candidate: an older key that keeps it from holding the lock.
    blocked_by: Option<String>,
}

impl Waiter {
    /// Parses the key's value into the owner and, if the value contains it, the time at which the lock was requested.
    fn signature(&self) -> (String, Option<SystemTime>) {
        let text = readable(&self.key.value);
        match text.rsplit_once(' ').map(|(who, at)| (who.to_owned(), calendar::parse(at))) {
            Some((who, Some(at))) => (who, Some(at)),
            _ => (text, None),
        }
    }
}

/// Runs `locks`.
pub(crate) async fn run(
    args: &LocksArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    if !matches!(format, Format::Simple | Format::Table | Format::Json) {
        let text = "only simple, table and json are supported as output format";
        return Err(Error::BadFeature(text.to_owned()));
    }
    let prefix = args.prefix.clone().unwrap_or_default();
    let mut queues: BTreeMap<Vec<u8>, Vec<Waiter>> = BTreeMap::new();
    let mut pages = Pages::of_prefix(&client, &prefix, 0);
    while let Some(page) = pages.next().await? {
        let keys: Vec<_> =
            page.into_iter().map(|kv| kv.key).filter(|key| has_lease_suffix(key)).collect();
        for key in read_keys(&client, &keys).await?.into_iter().flatten() {
            let Some(name) = queue_of(&key).map(<[u8]>::to_vec) else { continue };
            let ttl = client.explained(lease::time_to_live(&client, key.lease, false)).await?.ttl;
            queues.entry(name).or_default().push(Waiter { key, ttl, blocked_by: None });
        }
    }
    for (name, queue) in &mut queues {
        queue.sort_by_key(|waiter| waiter.key.create_revision);
        queue[0].blocked_by = foreign_key(&client, name, queue[0].key.create_revision).await;
        if let Some(key) = &queue[0].blocked_by {
            eprintln!("Warning: {} is blocked by the key {key}", readable(name));
        }
    }
    if format == Format::Json {
        let all = queues.iter().map(|(name, queue)| describe(name, queue));
        writeln!(out, "{}", Value::Array(all.collect()))?;
        return Ok(());
    }
    let now = calendar::now();
    let rows: Vec<Vec<String>> =
        queues.iter().flat_map(|(name, queue)| rows(name, queue, now)).collect();
    if rows.is_empty() {
        eprintln!("No lock is held.");
        let name = prefix.as_bytes().strip_suffix(b"/").unwrap_or(prefix.as_bytes());
        if !name.is_empty()
            && let Some(key) = foreign_key(&client, name, i64::MAX).await
        {
            eprintln!("The key {key} would block a lock named {}.", readable(name));
        }
        return Ok(());
    }
    let columns = ["NAME", "STATE", "BY", "AGE", "TTL"];
    match format {
        Format::Table => write!(out, "{}", table(&columns, rows))?,
        _ => {
            for line in aligned(&columns, &rows, &[0, 1, 2]) {
                writeln!(out, "{line}")?;
            }
        }
    }
    Ok(())
}

/// The oldest key in the queue `name`, if it was created before `revision` and belongs to no candidate. A failure is
/// ignored, because the user may have access to only a part of the queue.
async fn foreign_key(client: &Client, name: &[u8], revision: i64) -> Option<String> {
    let prefix = prefix_of(name);
    let first = client.range(&first_of(&prefix)).await.ok()?.kvs.pop()?;
    let is_notice = first.lease != 0 && first.key.strip_prefix(&prefix[..]) == Some(b"term");
    let is_foreign = !is_notice && queue_of(&first) != Some(name);
    (is_foreign && first.create_revision < revision).then(|| readable(&first.key))
}

/// Whether a key ends with what looks like a lease ID. Keys-only pages omit the lease, so this is only a first filter.
fn has_lease_suffix(key: &[u8]) -> bool {
    let last = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    (1..=16).contains(&last.len())
        && last.len() < key.len()
        && last.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The name of the queue that a key belongs to; `None` if the key does not have the form of a queue's key.
fn queue_of(key: &KeyValue) -> Option<&[u8]> {
    let without = |lease: i64| key.key.strip_suffix(format!("/{lease:x}").as_bytes());
    without(key.lease).or_else(|| without(lingering_lease(key.lease))).filter(|_| key.lease != 0)
}

fn rows(name: &[u8], queue: &[Waiter], now: SystemTime) -> Vec<Vec<String>> {
    let row = |(position, waiter): (usize, &Waiter)| {
        let (by, asked) = waiter.signature();
        let age = asked.and_then(|asked| now.duration_since(asked).ok());
        let age = age.map(|age| go::format_duration(Duration::from_secs(age.as_secs())));
        vec![
            readable(name),
            if waiter.blocked_by.is_some() {
                "blocked"
            } else if position == 0 {
                "held"
            } else {
                "waiting"
            }
            .to_owned(),
            if by.is_empty() { "-".to_owned() } else { by },
            age.unwrap_or_else(|| "-".to_owned()),
            format!("{}s", waiter.ttl),
        ]
    };
    queue.iter().enumerate().map(row).collect()
}

fn describe(name: &[u8], queue: &[Waiter]) -> Value {
    let candidates = queue.iter().map(|waiter| {
        let (by, asked) = waiter.signature();
        json!({
            "key": readable(&waiter.key.key),
            "by": by,
            "asked_at": asked.map(calendar::format),
            "lease": format!("{:x}", waiter.key.lease),
            "ttl_seconds": waiter.ttl,
            "create_revision": waiter.key.create_revision,
        })
    });
    let mut lock = json!({ "name": readable(name), "candidates": candidates.collect::<Vec<_>>() });
    if let Some(key) = &queue[0].blocked_by {
        lock["blocked_by"] = json!(key);
    }
    lock
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn key(key: &str, lease: i64, value: &str) -> KeyValue {
        let key = key.to_owned().into();
        let value = value.to_owned().into();
        KeyValue { key, value, lease, ..KeyValue::default() }
    }

    #[test]
    fn queue_contains_only_keys_that_end_with_their_lease() {
        assert_eq!(queue_of(&key("a/b/1f", 31, "")), Some(&b"a/b"[..]));
        assert_eq!(queue_of(&key("a/b/1f", 30, "")), None);
        assert_eq!(queue_of(&key("a/0", 0, "")), None);
        assert!(
            has_lease_suffix(b"a/b/1f")
                && !has_lease_suffix(b"a/b/x")
                && !has_lease_suffix(b"1f")
                && !has_lease_suffix(b"a/")
        );
    }

    #[test]
    fn signature_round_trips() {
        let at = UNIX_EPOCH + Duration::from_secs(1_795_000_000);
        let value = signature(at);
        let waiter = Waiter { key: key("a/1", 1, &value), ttl: 9, blocked_by: None };
        let (who, asked) = waiter.signature();
        assert_eq!((who, asked), (value.rsplit_once(' ').unwrap().0.to_owned(), Some(at)));
        let row = rows(b"a", &[waiter], at + Duration::from_secs(61)).remove(0);
        assert_eq!(row[3..], ["1m1s", "9s"]);
        let proposal = Waiter { key: key("a/1", 1, "node 7"), ttl: 9, blocked_by: None };
        assert_eq!(proposal.signature(), ("node 7".to_owned(), None));
    }
}
