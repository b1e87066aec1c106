//! Applying an entry changes the storage of all members identically, byte for byte.
//!
//! Source: Raft, figure 3, State Machine Safety: if a server has applied a log entry at a given index, no other server
//! will ever apply a different one for the same index. Every member computes the same result for an entry, refusals
//! included (crates/state/src/lib.rs). By induction, states at equal indexes are equal.
//!
//! The writes include the member's digest, so digests are compared at every index, too.

use std::collections::BTreeMap;

use prost::encoding::decode_varint;

use super::{Commit, Violation};

/// Checks that an entry makes the same writes on every member.
#[derive(Default)]
pub(crate) struct SameState {
    applied: BTreeMap<u64, (usize, u32)>,
}

impl SameState {
    pub(super) fn check(&mut self, member: usize, commit: &Commit<'_>) -> Option<Violation> {
        let digest = digest(commit);
        let (first, same) = *self.applied.entry(commit.index).or_insert((member, digest));
        (same != digest).then(|| {
            let Commit { index, term, leader, revision, .. } = commit;
            let text = format!(
                "applying {index} (term {term} of {leader:x}, now at revision {revision}) changes \
                 something else than on member {first}"
            );
            ("same state at the same index (Raft, figure 3, State Machine Safety)", text)
        })
    }
}

fn digest(commit: &Commit<'_>) -> u32 {
    let shared = commit.batch.writes.iter().filter(|(key, value)| !is_own(key, value.is_some()));
    shared.fold(0, |digest, (key, value)| {
        let digest = crc32c::crc32c_append(digest, key);
        match value {
            Some(block) if key.starts_with(b"mstamp/") => {
                crc32c::crc32c_append(digest, last_stamp(block).as_bytes())
            }
            Some(value) => crc32c::crc32c_append(crc32c::crc32c_append(digest, b"="), value),
            None => crc32c::crc32c_append(digest, b"-"),
        }
    })
}

/// Describes the newest stamp (the time and author of a revision) in `block`. Older stamps may differ between members,
/// because each member drops them when it deletes compacted records. See crates/state/src/stamps/block.rs for the
/// format.
fn last_stamp(mut block: &[u8]) -> String {
    let number = |block: &mut &[u8]| decode_varint(block).expect("a varint");
    let mut authors: Vec<&[u8]> = vec![b"(anonymous)", b"(lease expiry)"];
    let mut unix_ms = 0_u64;
    let mut last = String::new();
    while !block.is_empty() {
        let [offset, zigzag, records, author] = [(); 4].map(|()| number(&mut block));
        unix_ms = unix_ms.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
        if author as usize == authors.len() {
            let length = number(&mut block) as usize;
            authors.push(block.split_off(..length).expect("a name"));
        }
        if block.is_empty() {
            last = format!("{offset} {unix_ms} {records} {:?}", authors[author as usize]);
        }
    }
    last
}

/// Whether a write is local to the member, and may differ between members.
fn is_own(key: &[u8], is_put: bool) -> bool {
    // Two kinds of writes are local. One kind stores how far the deletion of compacted revisions has progressed. The
    // other kind removes obsolete records of Redis keys, the ZooKeeper tree and DynamoDB tables. A member deletes such
    // a record once no snapshot reads it, and stores a tombstone until then. A tombstone has a nonzero `Slot::sub`.
    let is_of_model = key.first().is_some_and(|first| b"dkl".contains(first)) && key.len() >= 13;
    key == b"mcompact" || is_of_model && (!is_put || key[9..13] != [0; 4])
}
