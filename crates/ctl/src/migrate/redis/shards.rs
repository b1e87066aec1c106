//! Finds the servers that have the keys of a Redis source: the server itself, or every master of its Redis Cluster.
//!
//! A node of a cluster lists only its own keys, and a replica that has lost its master has stale keys. In both cases, a
//! copy of that one server would look complete although it is not.

use std::collections::BTreeMap;

use super::resp::{Connection, Location, Reply, command};
use crate::error::Error;
use crate::flags::GlobalFlags;

/// The number of hash slots of a Redis Cluster.
const SLOTS: i64 = 16_384;

/// Consecutive hash slots, and their master.
#[derive(Debug, PartialEq, Eq)]
struct SlotRange {
    first: i64,
    last: i64,
    /// The id of the master.
    id: String,
    /// `HOST:PORT` of the master.
    address: String,
}

/// Which master has which slots, in the order of the slots. Empty for a server that is not part of a cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Layout(Vec<SlotRange>);

/// Connects to all servers that have keys of the source at `location`. Returns at least one connection.
pub(super) async fn connect(
    location: &Location,
    flags: &GlobalFlags,
) -> Result<(Vec<Connection>, Layout), Error> {
    let mut named = Connection::open(location, flags).await?;
    // Try both commands: a user may lack the permission for INFO, and a proxy may lack HELLO.
    let questions = [command(&[b"INFO"]), command(&[b"HELLO", b"2"])];
    let mut replies = named.pipeline(&questions).await?.into_iter();
    let info = replies.next().map(Reply::bytes).unwrap_or_default();
    let says = |line: &[u8]| info.split(|byte| b"\r\n".contains(byte)).any(|it| it == line);
    let hello = replies.next().map(Reply::strings).unwrap_or_default();
    let is_cluster = says(b"cluster_enabled:1")
        || hello.as_chunks::<2>().0.iter().any(|pair| pair[0] == b"mode" && pair[1] == b"cluster");
    if !is_cluster {
        if says(b"master_link_status:down") {
            return Err(Error::General(format!(
                "{} is a replica that is not connected to its master, so its keys may be old; name the master in \
                 --from, or make this server one with REPLICAOF NO ONE",
                location.address
            )));
        }
        return Ok((vec![named], Layout::default()));
    }
    let layout = Layout::read(&mut named).await?;
    let own_id = named.call(command(&[b"CLUSTER", b"MYID"])).await?.text();
    let masters: BTreeMap<_, _> = layout.0.iter().map(|it| (&it.id, &it.address)).collect();
    // Reuse the existing connection to the node that the URL names, because the address that this node announces may be
    // unreachable from this machine.
    let mut shards = if masters.contains_key(&own_id) { vec![named] } else { Vec::new() };
    for (_, address) in masters.into_iter().filter(|(id, _)| **id != own_id) {
        let master = Connection::open(&location.with_address(address), flags).await;
        shards.push(master.map_err(|error| {
            Error::General(format!(
                "the source is a Redis Cluster, and all its masters are needed: {error}"
            ))
        })?);
    }
    Ok((shards, layout))
}

impl Layout {
    /// Reads the layout from a node. Fails unless every slot has a master.
    async fn read(node: &mut Connection) -> Result<Layout, Error> {
        let ranges = node.call(command(&[b"CLUSTER", b"SLOTS"])).await?.array();
        let own_host = node.address().rsplit_once(':').map_or("", |(host, _)| host);
        let ranges = ranges.into_iter().filter_map(|range| SlotRange::parse(range, own_host));
        let mut ranges: Vec<SlotRange> = ranges.collect();
        ranges.sort_by_key(|range| range.first);
        let served: i64 = ranges.iter().map(|range| range.last - range.first + 1).sum();
        if served != SLOTS {
            return Err(Error::General(format!(
                "the source is a Redis Cluster in which only {served} of {SLOTS} hash slots have a master; see \
                 `redis-cli --cluster check {}`",
                node.address()
            )));
        }
        Ok(Layout(ranges))
    }

    /// Fails if slots have moved since [`connect`]: their keys may have moved to a master that was already copied.
    pub(super) async fn check_unchanged(&self, shards: &mut [Connection]) -> Result<(), Error> {
        let owners = |layout: &Layout| -> Vec<_> {
            layout.0.iter().map(|range| (range.first, range.last, range.id.clone())).collect()
        };
        for shard in shards.iter_mut().filter(|_| !self.0.is_empty()) {
            if owners(&Layout::read(shard).await?) != owners(self) {
                let text = "hash slots of the source have moved meanwhile, so keys may be missing; run this again \
                            with --overwrite";
                return Err(Error::General(text.to_owned()));
            }
        }
        Ok(())
    }
}

impl SlotRange {
    /// Parses an element of the reply to `CLUSTER SLOTS`: `[first, last, [host, port, id], replicas…]`. If a master has
    /// no host, it is assumed to be on `own_host`, the host of the node that replied.
    fn parse(range: Reply, own_host: &str) -> Option<SlotRange> {
        let [first, last, Reply::Array(master), ..] = &range.array()[..] else { return None };
        let [host, port, id, ..] = &master[..] else { return None };
        let host = match host.text() {
            host if host.is_empty() => own_host.to_owned(),
            host if host.contains(':') => format!("[{host}]"),
            host => host,
        };
        let (first, last) = (first.integer(), last.integer());
        let address = format!("{host}:{}", port.integer());
        let is_valid = 0 <= first && first <= last && last < SLOTS;
        is_valid.then(|| SlotRange { first, last, id: id.text(), address })
    }
}
