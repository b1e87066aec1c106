//! The storage format of the tree: one record per object, and the *facts*, which hold the tree-wide metadata.
//!
//! Numbers are varints. The first byte of a record is its kind. Kinds must stay below 128, because the storage uses the
//! highest bit of that byte.

use quorate_data_model::varint::{put_number, take_number};
use quorate_data_model::{Digest, Slot, Stored};

use super::node::{Counters, Edge, Node, Owner};
use super::sessions::Session;
use crate::acl::Acl;
use crate::jute::Jute;

/// The tree-wide metadata, which belongs to no object and so has no record of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Facts {
    /// The slot of the next record.
    pub(super) next_slot: u64,
    /// The last zxid that was given out.
    pub(super) zxid: i64,
    /// Unix time minus the cluster's clock.
    pub(super) clock_offset_ms: i64,
    /// When the leader's term began, on the cluster's clock. All session timeouts were restarted at that time.
    pub(super) term_ms: u64,
    /// A checksum of all records that were written.
    pub(super) sum: u32,
}

impl Default for Facts {
    fn default() -> Self {
        Facts { next_slot: 1, zxid: 0, clock_offset_ms: 0, term_ms: 0, sum: 0 }
    }
}

impl Facts {
    /// Adds the facts to `digest`, except for the checksum, which covers writes from before the digest began.
    pub(super) fn add_to(&self, digest: &mut Digest) {
        let Facts { next_slot, zxid, clock_offset_ms, term_ms, sum: _ } = *self;
        digest.add_numbers(&[
            next_slot,
            zxid.cast_unsigned(),
            clock_offset_ms.cast_unsigned(),
            term_ms,
        ]);
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_number(&mut out, self.next_slot);
        put_signed(&mut out, self.zxid);
        put_signed(&mut out, self.clock_offset_ms);
        put_number(&mut out, self.term_ms);
        put_number(&mut out, self.sum.into());
        out
    }

    /// The inverse of [`Facts::encode`]; `None` if the bytes are damaged. Later releases may append fields.
    pub(super) fn decode(mut from: &[u8]) -> Option<Facts> {
        let from = &mut from;
        Some(Facts {
            // Reject slots of 2^62 or more. The slot is part of a record's storage key, and the storage requires its
            // two highest bits to be zero.
            next_slot: take_number(from).filter(|slot| (1..1 << 62).contains(slot))?,
            zxid: take_signed(from).filter(|zxid| *zxid >= 0)?,
            clock_offset_ms: take_signed(from)?,
            term_ms: take_number(from)?,
            sum: take_small(from)?,
        })
    }
}

/// The record that marks an object as deleted. It is the last record of that object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Tombstone {
    Node(u32, Edge),
    Counters(u32),
    Acl(u32),
    Session(i64),
    Renewal,
}

/// A decoded record.
#[derive(Debug)]
pub(super) enum Record<'r> {
    Node(u32, Edge, Node<'r>),
    Counters(u32, Counters),
    Acl(u32, Vec<Acl>),
    Session(i64, Session),
    /// The time of a renewal, and the renewed sessions.
    Renewal(u64, Vec<i64>),
    Tombstone(Tombstone),
}

const NODE: u8 = 1;
const COUNTERS: u8 = 2;
const ACL: u8 = 3;
const SESSION: u8 = 4;
const RENEWAL: u8 = 5;
const TOMBSTONE: u8 = 6;

pub(super) fn encode_node(index: u32, edge: &Edge, node: &Node<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(48 + edge.name.len() + node.data_len());
    out.push(NODE);
    put_number(&mut out, index.into());
    put_edge(&mut out, edge);
    put_fields(&mut out, node);
    out.extend_from_slice(node.data.unwrap_or_default());
    out
}

fn take_node<'r>(from: &mut &'r [u8]) -> Option<Record<'r>> {
    Some(Record::Node(take_small(from)?, take_edge(from)?, take_fields(from)?))
}

/// Writes everything that precedes a node's data.
pub(super) fn put_fields(out: &mut Vec<u8>, node: &Node<'_>) {
    put_number(out, node.acl.into());
    put_signed(out, node.owner.0);
    put_signed(out, node.czxid);
    put_signed(out, node.mzxid.wrapping_sub(node.czxid));
    put_signed(out, node.ctime_ms);
    put_signed(out, node.mtime_ms.wrapping_sub(node.ctime_ms));
    put_signed(out, node.version.into());
    put_signed(out, node.aversion.into());
    out.push(node.data.is_some().into());
}

/// The inverse of [`put_fields`]. Takes all bytes after the fields as the node's data.
pub(super) fn take_fields<'r>(from: &mut &'r [u8]) -> Option<Node<'r>> {
    let acl = take_small(from)?;
    let owner = Owner(take_signed(from)?);
    let czxid = take_signed(from)?;
    let mzxid = czxid.wrapping_add(take_signed(from)?);
    let ctime_ms = take_signed(from)?;
    let mtime_ms = ctime_ms.wrapping_add(take_signed(from)?);
    let version = take_signed(from)?.try_into().ok()?;
    let aversion = take_signed(from)?.try_into().ok()?;
    let has_data = bool::read(from)?;
    let data = std::mem::take(from);
    if !has_data && !data.is_empty() {
        return None;
    }
    Some(Node {
        czxid,
        mzxid,
        ctime_ms,
        mtime_ms,
        data: has_data.then_some(data),
        version,
        aversion,
        acl,
        owner,
        ..Node::default()
    })
}

/// Writes the slot and length of an object's record.
pub(super) fn put_stored(out: &mut Vec<u8>, record: Option<Stored>) {
    // Slots are numbered from 1, so the slot 0 means that there is no record.
    let (slot, len) = record.unwrap_or_default();
    put_number(out, slot.main);
    put_number(out, len.into());
}

pub(super) fn take_stored(from: &mut &[u8]) -> Option<Option<Stored>> {
    let slot = Slot { main: take_number(from)?, sub: 0 };
    let len = take_small(from)?;
    Some((slot.main != 0).then_some((slot, len)))
}

pub(super) fn encode_counters(index: u32, counters: Counters) -> Vec<u8> {
    let mut out = vec![COUNTERS];
    put_number(&mut out, index.into());
    put_signed(&mut out, counters.creates);
    put_signed(&mut out, counters.pzxid);
    out
}

pub(super) fn encode_acl(number: u32, list: &[Acl]) -> Vec<u8> {
    let mut out = vec![ACL];
    put_number(&mut out, number.into());
    put_number(&mut out, list.len() as u64);
    list.iter().for_each(|acl| acl.put(&mut out));
    out
}

fn take_acl(from: &mut &[u8]) -> Option<Record<'static>> {
    let number = take_small(from)?;
    let len = take_small(from)?;
    let list: Option<Vec<Acl>> = (0..len).map(|_| Acl::read(from)).collect();
    Some(Record::Acl(number, list?))
}

pub(super) fn encode_session(id: i64, session: &Session) -> Vec<u8> {
    let mut out = vec![SESSION];
    put_signed(&mut out, id);
    put_number(&mut out, session.timeout_ms.into());
    put_signed(&mut out, session.epoch.into());
    out.extend_from_slice(&session.password);
    put_number(&mut out, session.renewed_ms);
    out.push(session.is_closing.into());
    out
}

fn take_session(from: &mut &[u8]) -> Option<Record<'static>> {
    let id = take_signed(from)?;
    let timeout_ms = take_small(from)?;
    let epoch = take_signed(from)?.try_into().ok()?;
    let (password, rest) = from.split_first_chunk()?;
    *from = rest;
    let session = Session {
        timeout_ms,
        epoch,
        password: *password,
        renewed_ms: take_number(from)?,
        renewal: 0,
        is_closing: bool::read(from)?,
        ephemerals: Default::default(),
        record: None,
    };
    Some(Record::Session(id, session))
}

/// Encodes the record of a renewal. `ids` must be sorted.
pub(super) fn encode_renewal(renewed_ms: u64, ids: &[i64]) -> Vec<u8> {
    let mut out = vec![RENEWAL];
    put_number(&mut out, renewed_ms);
    let mut before = 0;
    for id in ids {
        put_signed(&mut out, id.wrapping_sub(before));
        before = *id;
    }
    out
}

fn take_renewal(from: &mut &[u8]) -> Option<Record<'static>> {
    let renewed_ms = take_number(from)?;
    let mut ids = Vec::new();
    let mut before = 0i64;
    while !from.is_empty() {
        before = before.wrapping_add(take_signed(from)?);
        ids.push(before);
    }
    Some(Record::Renewal(renewed_ms, ids))
}

pub(super) fn encode_tombstone(gone: &Tombstone) -> Vec<u8> {
    let mut out = vec![TOMBSTONE];
    match gone {
        Tombstone::Node(index, edge) => {
            out.push(NODE);
            put_number(&mut out, (*index).into());
            put_edge(&mut out, edge);
        }
        Tombstone::Counters(index) => {
            out.push(COUNTERS);
            put_number(&mut out, (*index).into());
        }
        Tombstone::Acl(number) => {
            out.push(ACL);
            put_number(&mut out, (*number).into());
        }
        Tombstone::Session(id) => {
            out.push(SESSION);
            put_signed(&mut out, *id);
        }
        Tombstone::Renewal => out.push(RENEWAL),
    }
    out
}

fn take_tombstone(from: &mut &[u8]) -> Option<Record<'static>> {
    Some(Record::Tombstone(match u8::read(from)? {
        NODE => Tombstone::Node(take_small(from)?, take_edge(from)?),
        COUNTERS => Tombstone::Counters(take_small(from)?),
        ACL => Tombstone::Acl(take_small(from)?),
        SESSION => Tombstone::Session(take_signed(from)?),
        RENEWAL => Tombstone::Renewal,
        _ => return None,
    }))
}

/// Decodes a record; `None` if it is damaged.
pub(super) fn decode(mut from: &[u8]) -> Option<Record<'_>> {
    let from = &mut from;
    let record = match u8::read(from)? {
        NODE => take_node(from)?,
        COUNTERS => {
            let index = take_small(from)?;
            let counters = Counters { creates: take_signed(from)?, pzxid: take_signed(from)? };
            Record::Counters(index, counters)
        }
        ACL => take_acl(from)?,
        SESSION => take_session(from)?,
        RENEWAL => take_renewal(from)?,
        TOMBSTONE => take_tombstone(from)?,
        _ => return None,
    };
    from.is_empty().then_some(record)
}

fn put_edge(out: &mut Vec<u8>, edge: &Edge) {
    put_number(out, edge.parent.into());
    put_number(out, edge.name.len() as u64);
    out.extend_from_slice(edge.name.as_bytes());
}

fn take_edge(from: &mut &[u8]) -> Option<Edge> {
    let parent = take_small(from)?;
    let len = take_small(from)?;
    let (name, rest) = from.split_at_checked(len as usize)?;
    *from = rest;
    Some(Edge { parent, name: std::str::from_utf8(name).ok()?.into() })
}

fn take_small(from: &mut &[u8]) -> Option<u32> {
    take_number(from)?.try_into().ok()
}

/// Writes a signed number in zigzag encoding.
fn put_signed(out: &mut Vec<u8>, number: i64) {
    put_number(out, (number << 1 ^ number >> 63).cast_unsigned());
}

fn take_signed(from: &mut &[u8]) -> Option<i64> {
    let number = take_number(from)?;
    Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_back() {
        for number in [0, 1, -1, 63, 64, -64, i64::MAX, i64::MIN, 1 << 60] {
            let mut out = Vec::new();
            put_signed(&mut out, number);
            put_number(&mut out, number.cast_unsigned());
            let from = &mut &out[..];
            assert_eq!(take_signed(from), Some(number));
            assert_eq!((take_number(from), from.len()), (Some(number.cast_unsigned()), 0));
        }
        assert_eq!(take_number(&mut &[0xff; 11][..]), None);
    }

    #[test]
    fn facts_read_back() {
        let facts = Facts { next_slot: 9, zxid: 1 << 61, clock_offset_ms: -5, term_ms: 7, sum: 3 };
        let encoded = facts.encode();
        assert_eq!(Facts::decode(&encoded), Some(facts));
        assert_eq!(Facts::decode(&encoded[..encoded.len() - 1]), None);
    }
}
