//! Finds container and TTL nodes in the files of a ZooKeeper server.
//!
//! To clients, these nodes look like ordinary nodes. Their kind is recorded only in the snapshots and transaction logs,
//! which are in `version-2` under the data directory.
//!
//! ```text
//! snapshot: "ZKSN" version database │ sessions │ ACL lists │ nodes (the root is ""), then "/" as the end
//! log:      "ZKLG" version database │ (checksum, transaction, 'B')…, then zeros
//! ```

use crate::acl::Acl;
use crate::jute::Jute;
use crate::request::op;

const SNAPSHOT: &[u8] = b"ZKSN";
const LOG: &[u8] = b"ZKLG";

/// The `ephemeralOwner` value that marks a container node in a snapshot.
const CONTAINER_OWNER: i64 = i64::MIN;
/// The first byte of a TTL node's `ephemeralOwner`. The next two bytes are 0, and the remaining five bytes are the TTL
/// in milliseconds.
const TTL_OWNER: i64 = 0xff;
const TTL_BITS: u32 = 40;

/// A kind of node that is deleted when it is no longer used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdleKind {
    /// Deleted once its last child is deleted.
    Container,
    /// Deleted once it has no children and has not been modified for this many milliseconds.
    Ttl(i64),
}

impl IdleKind {
    fn of_owner(owner: i64) -> Option<IdleKind> {
        if owner == CONTAINER_OWNER {
            return Some(IdleKind::Container);
        }
        let is_ttl =
            (owner >> TTL_BITS).cast_unsigned() & 0xff_ffff == (TTL_OWNER << 16).cast_unsigned();
        is_ttl.then_some(IdleKind::Ttl(owner & ((1 << TTL_BITS) - 1)))
    }
}

/// A container or TTL node that existed at some time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdleNode {
    /// Its path.
    pub path: String,
    /// The zxid that created it, which distinguishes it from other nodes that have had this path.
    pub czxid: i64,
    /// Its kind.
    pub kind: IdleKind,
}

/// The container and TTL nodes in a snapshot or transaction log. The file may still be growing. Returns `None` if the
/// file is neither a snapshot nor a log, or if it is compressed.
pub fn idle_nodes(file: &[u8]) -> Option<Vec<IdleNode>> {
    let (magic, rest) = file.split_at_checked(4)?;
    let from = &mut &*rest;
    let _version = i32::read(from)?;
    let _database = i64::read(from)?;
    let mut found = Vec::new();
    match magic {
        SNAPSHOT => {
            // Keep what was read so far: a server that was killed leaves a truncated snapshot.
            let _end = read_snapshot(from, &mut found);
        }
        LOG => while read_transaction(from, &mut found).is_some() {},
        _ => return None,
    }
    Some(found)
}

fn read_snapshot(from: &mut &[u8], found: &mut Vec<IdleNode>) -> Option<()> {
    for _ in 0..i32::read(from)? {
        let _session = i64::read(from)?;
        let _timeout_ms = i32::read(from)?;
    }
    for _ in 0..i32::read(from)? {
        let _number = i64::read(from)?;
        let _acl = Vec::<Acl>::read(from)?;
    }
    loop {
        let path = <&str>::read(from)?;
        if path == "/" {
            return Some(());
        }
        let _data = Option::<&[u8]>::read(from)?;
        let _acl = i64::read(from)?;
        let czxid = i64::read(from)?;
        let _mzxid = i64::read(from)?;
        let _ctime_ms = i64::read(from)?;
        let _mtime_ms = i64::read(from)?;
        let _versions = [i32::read(from)?, i32::read(from)?, i32::read(from)?];
        let owner = i64::read(from)?;
        let _pzxid = i64::read(from)?;
        let kind = IdleKind::of_owner(owner);
        found.extend(kind.map(|kind| IdleNode { path: path.to_owned(), czxid, kind }));
    }
}

/// Reads the next transaction; `None` after the last one.
fn read_transaction(from: &mut &[u8], found: &mut Vec<IdleNode>) -> Option<()> {
    let _checksum = i64::read(from)?;
    let transaction = Option::<&[u8]>::read(from)?.filter(|bytes| !bytes.is_empty())?;
    let _end = u8::read(from)?;
    let from = &mut &*transaction;
    let _session = i64::read(from)?;
    let _xid = i32::read(from)?;
    let zxid = i64::read(from)?;
    let _time_ms = i64::read(from)?;
    let op = i32::read(from)?;
    if op == op::MULTI {
        for _ in 0..i32::read(from)? {
            let op = i32::read(from)?;
            let part = Option::<&[u8]>::read(from)?;
            found.extend(created(op, zxid, part.unwrap_or_default()));
        }
    } else {
        found.extend(created(op, zxid, from));
    }
    Some(())
}

fn created(op: i32, czxid: i64, mut record: &[u8]) -> Option<IdleNode> {
    if !matches!(op, op::CREATE_CONTAINER | op::CREATE_TTL) {
        return None;
    }
    let from = &mut record;
    let path = String::read(from)?;
    let _data = Option::<&[u8]>::read(from)?;
    let _acl = Vec::<Acl>::read(from)?;
    let _parent_creates = i32::read(from)?;
    let is_ttl = op == op::CREATE_TTL;
    let kind = if is_ttl { IdleKind::Ttl(Jute::read(from)?) } else { IdleKind::Container };
    Some(IdleNode { path, czxid, kind })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::anyone;

    fn put_all(out: &mut Vec<u8>, numbers: &[i64]) {
        numbers.iter().for_each(|number| number.put(out));
    }

    fn node(path: &str, czxid: i64, owner: i64, out: &mut Vec<u8>) {
        path.put(out);
        Some(&b"data"[..]).put(out);
        put_all(out, &[1, czxid, 9, 9, 9]);
        [0, 0, 0].iter().for_each(|version: &i32| version.put(out));
        put_all(out, &[owner, 9]);
    }

    #[test]
    fn snapshots_mark_containers_and_ttl_nodes_by_their_owner() {
        let mut file = b"ZKSN\0\0\0\x02".to_vec();
        put_all(&mut file, &[-1]);
        1.put(&mut file);
        put_all(&mut file, &[7]);
        4000.put(&mut file);
        1.put(&mut file);
        put_all(&mut file, &[1]);
        anyone(31).to_vec().put(&mut file);
        node("", 0, 0, &mut file);
        node("/c", 5, i64::MIN, &mut file);
        node("/session", 6, 0x1_0000_1234_0000, &mut file);
        node("/ttl", 7, (0xff << 56) | 60_000, &mut file);
        let whole = file.len();
        "/".put(&mut file);
        let container = IdleNode { path: "/c".into(), czxid: 5, kind: IdleKind::Container };
        let ttl = IdleNode { path: "/ttl".into(), czxid: 7, kind: IdleKind::Ttl(60_000) };
        assert_eq!(idle_nodes(&file), Some(vec![container.clone(), ttl]));
        assert_eq!(idle_nodes(&file[..whole - 1]), Some(vec![container]));
        assert_eq!(idle_nodes(b"\x1f\x8b\x08\0 a compressed one"), None);
    }

    #[test]
    fn logs_have_them_alone_or_in_a_multi() {
        let record = |path: &str, ttl_ms: Option<i64>| {
            let mut record = Vec::new();
            path.put(&mut record);
            None::<&[u8]>.put(&mut record);
            anyone(31).to_vec().put(&mut record);
            3.put(&mut record);
            ttl_ms.iter().for_each(|ttl_ms| ttl_ms.put(&mut record));
            record
        };
        let mut file = b"ZKLG\0\0\0\x02".to_vec();
        put_all(&mut file, &[0]);
        let mut add = |zxid: i64, op: i32, record: &[u8]| {
            let mut entry = Vec::new();
            put_all(&mut entry, &[7]);
            1.put(&mut entry);
            put_all(&mut entry, &[zxid, 9]);
            op.put(&mut entry);
            entry.extend_from_slice(record);
            put_all(&mut file, &[1]);
            Some(&entry[..]).put(&mut file);
            file.push(b'B');
        };
        add(1, op::CREATE, &record("/plain", None));
        add(2, op::CREATE_CONTAINER, &record("/c", None));
        let mut parts = Vec::new();
        2.put(&mut parts);
        op::CREATE.put(&mut parts);
        Some(&record("/other", None)[..]).put(&mut parts);
        op::CREATE_TTL.put(&mut parts);
        Some(&record("/ttl", Some(50))[..]).put(&mut parts);
        add(3, op::MULTI, &parts);
        file.extend_from_slice(&[0; 500]);
        let container = IdleNode { path: "/c".into(), czxid: 2, kind: IdleKind::Container };
        let ttl = IdleNode { path: "/ttl".into(), czxid: 3, kind: IdleKind::Ttl(50) };
        assert_eq!(idle_nodes(&file), Some(vec![container, ttl]));
    }
}
