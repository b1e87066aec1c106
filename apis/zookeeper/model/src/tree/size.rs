//! The size of the tree, the limit on that size, and upper bounds of the bytes that a command adds.
//!
//! The size counts nodes (with their names and data), ACLs and sessions. It approximates the size of their records. A
//! command carries the limit in [`Rules::bytes_max`](crate::Rules::bytes_max), so all members refuse the same writes.
//! Once the limit is reached, these exceptions apply:
//!
//! - A write that does not make the tree larger succeeds.
//! - Sessions can still be opened. Otherwise no client could connect to delete data.
//! - Locks and elections keep working, because they may use a reserve above the limit. The reserve is only for small
//!   ephemeral nodes, container nodes, and node data that grows by a few bytes, such as a counter.

use super::data::Tree;
use super::node::ROOT;
use crate::acl::{self, Acl, Id};
use crate::command::Caller;
use crate::request::{Write, flag};

/// The fixed size that is counted for each node, in addition to its name and data. Every node record that release
/// 0.3.0 has written has at least this much overhead.
const NODE_BYTES: u64 = 26;
/// The size of a session.
const SESSION_BYTES: u64 = 40;

/// The reserve above the limit is a sixteenth of the limit, but at least this much.
const RESERVE_BYTES_MIN: u64 = 1 << 20;
/// The maximum size of a node that may use the reserve. The size includes the node's name. It also includes the node's
/// ACL if no other node has the same ACL.
const LOCK_BYTES_MAX: u64 = 1024;
/// A session with more ephemeral nodes than this cannot use the reserve, so that some of the reserve remains for other
/// clients.
const SESSION_LOCKS_MAX: usize = 256;
/// As long as the tree has no more ephemeral nodes than this, clients can create them even if the reserve is used up.
/// The guarantee matters after the limit was lowered, when other data may already fill the whole reserve.
const GUARANTEED_LOCKS: usize = 1024;
/// A `setData` may use the reserve if it grows the node by at most this many bytes. Elections need this allowance,
/// because they store an epoch as text, and incrementing the epoch can make that text longer.
pub(super) const COUNTER_GROWTH_BYTES: u64 = 8;

/// Once a command has rewritten or freed this much data of existing nodes, its remaining requests are not executed.
/// Otherwise a pipeline of short requests, such as `setACL` on large nodes, could copy gigabytes in one log entry.
pub(super) const TOUCHED_BYTES_MAX: u64 = 4 << 20;

/// An upper bound of the fixed fields of any record, together with its key in the storage.
const RECORD_BYTES: u64 = 96;
/// Nothing takes more memory than this multiple of the size of its record. Short entries of ACLs come closest.
const MEMORY_FACTOR_MAX: u64 = 8;

impl Tree {
    /// The size to which the limit applies.
    pub(super) fn size_bytes(&self) -> u64 {
        let nodes = self.nodes.len() as u64 * NODE_BYTES + self.name_bytes + self.data_bytes();
        nodes + self.acls.size().bytes + self.sessions.len() as u64 * SESSION_BYTES
    }

    /// The length of the data of all nodes.
    pub(super) fn data_bytes(&self) -> u64 {
        let root = self.node(ROOT);
        let below = root.directory.map_or(0, |directory| directory.below.bytes);
        below.unsigned_abs() + root.data_len() as u64
    }

    /// Whether `write` could take the tree beyond the limit of `caller`, or beyond its share.
    pub(super) fn may_exceed_limit(&self, caller: &Caller, write: &Write<'_>) -> bool {
        let added = added_bytes_max(write, &caller.ids);
        caller.rules.bytes_max.is_some_and(|max| self.size_bytes() + added > max)
            || self.may_exceed_share(added)
    }

    /// Whether new records of `bytes` could take the tree beyond its share.
    pub(super) fn may_exceed_share(&self, bytes: u64) -> bool {
        self.memory_bytes() + MEMORY_FACTOR_MAX * bytes > self.meter.share.bytes
    }

    /// Whether `write`, which was just executed, violates the size limit in the rules of `caller`. `before` is the size
    /// of the tree before the write.
    pub(super) fn has_exceeded_limit(
        &self,
        caller: &Caller,
        write: &Write<'_>,
        before: u64,
    ) -> bool {
        let Some(max) = caller.rules.bytes_max else { return false };
        let size = self.size_bytes();
        if size <= before.max(max) {
            return false;
        }
        let growth = size - before;
        let excess = size - max;
        let reserve = RESERVE_BYTES_MIN.max(max / 16);
        let fits_reserve = match write {
            Write::Create(_) if growth > LOCK_BYTES_MAX => false,
            Write::Create(create) => match create.flags {
                flag::EPHEMERAL | flag::EPHEMERAL_SEQUENTIAL => {
                    let own = self.sessions.get(caller.session).map_or(0, |it| it.ephemerals.len());
                    let has_room = excess <= reserve || self.ephemerals <= GUARANTEED_LOCKS;
                    has_room && own <= SESSION_LOCKS_MAX
                }
                // Containers outlive their session, so they may use only half of the reserve.
                flag::CONTAINER => excess <= reserve / 2,
                _ => false,
            },
            Write::SetData { .. } => growth <= COUNTER_GROWTH_BYTES && excess <= reserve / 2,
            _ => false,
        };
        !fits_reserve
    }

    /// Whether the limit of `caller` or the share forbids replacing the ACL of a node with `list`.
    pub(super) fn would_exceed_limit(&self, caller: &Caller, index: u32, list: &[Acl]) -> bool {
        let max = caller.rules.bytes_max.unwrap_or(u64::MAX);
        let growth = self.acls.growth(self.node(index).acl, list);
        growth > 0 && (self.size_bytes() + growth > max || self.may_exceed_share(growth))
    }

    /// The length of the node data that `write` has to store again. This is existing data that the request itself does
    /// not contain.
    pub(super) fn rewritten_bytes(&self, write: &Write<'_>) -> u64 {
        let (Write::SetAcl { path, .. } | Write::RaiseCounters { path, .. }) = write else {
            return 0;
        };
        self.locate(path).map_or(0, |at| self.node(at.index).data_len() as u64)
    }
}

/// An upper bound of the size of the records that store the contents of `write`. `ids` are the client's identities.
pub(super) fn added_bytes_max(write: &Write<'_>, ids: &[Id]) -> u64 {
    let node = |path: &str, data: Option<&[u8]>| {
        RECORD_BYTES + (path.len() + data.map_or(0, <[u8]>::len)) as u64
    };
    let list = |list: &[Acl]| RECORD_BYTES + acl::resolved_size(list, ids).bytes;
    match write {
        // The counters of the parent have a record of their own.
        Write::Create(create) => node(create.path, create.data) + list(&create.acl) + RECORD_BYTES,
        Write::SetData { path, data, .. } => node(path, *data),
        Write::SetAcl { path, acl, .. } => node(path, None) + list(acl),
        Write::RaiseCounters { path, .. } => node(path, None) + RECORD_BYTES,
        Write::Multi(writes) => writes.iter().map(|write| added_bytes_max(write, ids)).sum(),
        Write::Delete { .. } => RECORD_BYTES,
        Write::Check { .. } | Write::Read(_) => 0,
    }
}
