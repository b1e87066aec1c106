//! `locks`: lists locks and elections with their holders and the clients that wait.
//!
//! It finds the queues by the format of their keys, so it does not matter which client created them. [`quorate_locks`]
//! decides who holds a lock, as it does for the console.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, SystemTime};

use clap::Args;
use quorate_client::coordination::candidate::{first_of, prefix_of};
use quorate_client::coordination::lease;
use quorate_locks::{CandidateKey, Oldest, Queue, Standing, handover_lease, queue_of};
use quorate_proto::mvccpb::KeyValue;
use serde_json::{Value, json};
use tonic::Code;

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
the lease.

The STATE of the first candidate is `held`, or `handover` while it waits for the previous holder to stop. It is `blocked` \
if an older key under NAME/ is not a candidate; a warning names that key. It is `unknown` if PREFIX or your permissions \
cover only a part of the queue.";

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
}

/// A lock or an election.
struct Lock {
    name: Vec<u8>,
    standing: Standing,
    /// Oldest first, and never empty.
    queue: Vec<Waiter>,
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
    let locks = find(&client, &prefix).await?;
    for lock in &locks {
        if let Standing::Blocked(key) = &lock.standing {
            eprintln!("Warning: {} is blocked by the key {}", readable(&lock.name), readable(key));
        }
    }
    if format == Format::Json {
        writeln!(out, "{}", Value::from_iter(locks.iter().map(describe)))?;
        return Ok(());
    }
    let now = calendar::now();
    let rows: Vec<Vec<String>> = locks.iter().flat_map(|lock| rows(lock, now)).collect();
    if rows.is_empty() {
        eprintln!("No lock is held.");
        let name = prefix.as_bytes().strip_suffix(b"/").unwrap_or(prefix.as_bytes());
        if !name.is_empty()
            && let Standing::Blocked(key) = standing(&client, name, None).await?
        {
            eprintln!("The key {} would block a lock named {}.", readable(&key), readable(name));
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

/// The locks and elections that have a candidate whose key begins with `prefix`.
async fn find(client: &Client, prefix: &OsString) -> Result<Vec<Lock>, Error> {
    let mut queues: BTreeMap<Vec<u8>, Vec<Waiter>> = BTreeMap::new();
    let mut pages = Pages::of_prefix(client, prefix, 0);
    while let Some(page) = pages.next().await? {
        // Keys-only pages omit the lease, so this is only a first filter.
        let keys = page.into_iter().map(|kv| kv.key);
        let keys = Vec::from_iter(keys.filter(|key| CandidateKey::parse(key).is_some()));
        for key in read_keys(client, &keys).await?.into_iter().flatten() {
            let Some(name) = queue_of(&key.key, key.lease).map(<[u8]>::to_vec) else { continue };
            let ttl = client.explained(lease::time_to_live(client, key.lease, false)).await?.ttl;
            queues.entry(name).or_default().push(Waiter { key, ttl });
        }
    }
    let mut locks = Vec::new();
    for (name, mut queue) in queues {
        queue.sort_by_key(|waiter| waiter.key.create_revision);
        let standing = standing(client, &name, Some(&queue[0].key)).await?;
        locks.push(Lock { name, standing, queue });
    }
    Ok(locks)
}

/// The standing of the `first` candidate in the queue `name`, or of one that would join it now.
async fn standing(
    client: &Client,
    name: &[u8],
    first: Option<&KeyValue>,
) -> Result<Standing, Error> {
    let oldest = match client.explained(client.range(&first_of(&prefix_of(name)))).await {
        Err(Error::Rpc(status)) if status.code() == Code::PermissionDenied => None,
        response => response?.kvs.pop(),
    };
    let oldest = oldest.as_ref().map(|kv| Oldest {
        key: &kv.key,
        create_revision: kv.create_revision,
        lease: kv.lease,
    });
    let mut queue = Queue { name, first_revision: i64::MAX, has_handover_lease: false, oldest };
    if let Some(first) = first {
        let handover = lease::time_to_live(client, handover_lease(&first.key), false);
        queue.has_handover_lease = client.explained(handover).await?.granted_ttl > 0;
        queue.first_revision = first.create_revision;
    }
    Ok(queue.standing())
}

fn rows(Lock { name, standing, queue }: &Lock, now: SystemTime) -> Vec<Vec<String>> {
    let row = |(position, waiter): (usize, &Waiter)| {
        let (by, asked) = waiter.signature();
        let age = asked.and_then(|asked| now.duration_since(asked).ok());
        let age = age.map(|age| go::format_duration(Duration::from_secs(age.as_secs())));
        vec![
            readable(name),
            if position == 0 { standing.name() } else { "waiting" }.to_owned(),
            if by.is_empty() { "-".to_owned() } else { by },
            age.unwrap_or_else(|| "-".to_owned()),
            format!("{}s", waiter.ttl),
        ]
    };
    queue.iter().enumerate().map(row).collect()
}

fn describe(Lock { name, standing, queue }: &Lock) -> Value {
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
    let mut lock = json!({
        "name": readable(name),
        "state": standing.name(),
        "candidates": Value::from_iter(candidates),
    });
    if let Standing::Blocked(key) = standing {
        lock["blocked_by"] = json!(readable(key));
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
    fn signature_round_trips() {
        let at = UNIX_EPOCH + Duration::from_secs(1_795_000_000);
        let value = signature(at);
        let waiter = Waiter { key: key("a/1", 1, &value), ttl: 9 };
        let (who, asked) = waiter.signature();
        assert_eq!((who, asked), (value.rsplit_once(' ').unwrap().0.to_owned(), Some(at)));
        let lock = Lock { name: b"a".into(), standing: Standing::Held, queue: vec![waiter] };
        let row = rows(&lock, at + Duration::from_secs(61)).remove(0);
        assert_eq!(row[3..], ["1m1s", "9s"]);
        let proposal = Waiter { key: key("a/1", 1, "node 7"), ttl: 9 };
        assert_eq!(proposal.signature(), ("node 7".to_owned(), None));
    }
}
