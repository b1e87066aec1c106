//! The size of the tree, its limit, and upper bounds of what a command adds to it.
//!
//! The size counts nodes with their names and data, ACLs and sessions, approximating the size of their records. A
//! command carries the limit in [`Rules::bytes_max`](crate::Rules::bytes_max), so all members refuse the same writes.
//! Beyond the limit:
//!
//! - A write that does not make the tree larger passes.
//! - Sessions can still be opened, or no client could delete anything.
//! - Locks and elections continue in a reserve, which only small ephemeral nodes, their containers and counters use.

use super::data::Tree;
use super::node::ROOT;
use crate::acl::{self, Acl, Id};
use crate::command::{Caller, Command};
use crate::request::{Write, flag};

/// The size of a node in addition to its name and data. No record of a node with a current zxid and time has less
/// overhead.
const NODE_BYTES: u64 = 26;
/// The size of a session.
const SESSION_BYTES: u64 = 40;

/// The reserve above the limit is a sixteenth of the limit, but at least this much.
const RESERVE_BYTES_MIN: u64 = 1 << 20;
/// The largest node that may use the reserve, with its name and a new ACL.
const LOCK_BYTES_MAX: u64 = 1024;
/// A session with more ephemeral nodes cannot use the reserve, so that it is left for other clients.
const SESSION_LOCKS_MAX: usize = 256;
/// Up to this many ephemeral nodes can exist even if the reserve is used up, as it is after the limit was lowered.
const GUARANTEED_LOCKS: usize = 1024;
/// By how much `setData` may make a node grow in the reserve. Elections increment an epoch that is stored as text.
const COUNTER_GROWTH_BYTES: u64 = 8;

/// Once a command has rewritten or freed this much data of existing nodes, the rest of it is not executed. Otherwise a
/// pipeline of short requests, such as `setACL` on large nodes, could copy gigabytes in one log entry.
pub(super) const TOUCHED_BYTES_MAX: u64 = 4 << 20;

/// An upper bound of the fixed fields of any record, together with its key in the storage.
const RECORD_BYTES: u64 = 96;
/// An upper bound of the encoded size of a session in the record of a renewal.
const RENEWAL_BYTES: u64 = 10;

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

    /// Whether `write` could take the tree beyond the limit of `caller`.
    pub(super) fn may_exceed_limit(&self, caller: &Caller, write: &Write<'_>) -> bool {
        let may_exceed = |max| self.size_bytes() + added_bytes_max(write, &caller.ids) > max;
        caller.rules.bytes_max.is_some_and(may_exceed)
    }

    /// Whether the limit of `caller` forbids `write`, which was just executed in a tree of the size `before`.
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

    /// Whether the limit of `caller` forbids replacing the ACL of a node with `list`.
    pub(super) fn would_exceed_limit(&self, caller: &Caller, index: u32, list: &[Acl]) -> bool {
        let Some(max) = caller.rules.bytes_max else { return false };
        let growth = self.acls.growth(self.node(index).acl, list);
        growth > 0 && self.size_bytes() + growth > max
    }

    /// The length of the data that `write` stores again, although the request does not contain it.
    pub(super) fn rewritten_bytes(&self, write: &Write<'_>) -> u64 {
        let (Write::SetAcl { path, .. } | Write::RaiseCounters { path, .. }) = write else {
            return 0;
        };
        self.locate(path).map_or(0, |at| self.node(at.index).data_len() as u64)
    }

    /// An upper bound of the bytes in the records that a command adds if it is applied to the tree as it is now. Space
    /// that it frees is not subtracted. It is 0 for commands that only delete or read.
    pub fn stored_bytes_max(&self, command: &Command<'_>) -> u64 {
        match command {
            Command::Write { writes, .. } if !writes.iter().any(stores) => 0,
            Command::Write { caller, writes } => {
                let added: u64 = writes.iter().map(|it| added_bytes_max(it, &caller.ids)).sum();
                let rewritten = writes.iter().map(|write| self.rewritten_bytes(write));
                let (sum, longest) =
                    rewritten.fold((0, 0), |(sum, max), it| (sum + it, it.max(max)));
                let is_bounded = caller.rules.bytes_max.is_some();
                added + if is_bounded { sum.min(TOUCHED_BYTES_MAX + longest) } else { sum }
            }
            Command::CreateSession { .. } | Command::MoveSession { .. } => RECORD_BYTES,
            Command::RenewSessions(sessions) => {
                RECORD_BYTES + sessions.len() as u64 * RENEWAL_BYTES
            }
            Command::StartTerm { .. }
            | Command::SetClock { .. }
            | Command::CloseSession { .. }
            | Command::ExpireSession(_)
            | Command::DeleteIdle { .. } => 0,
        }
    }
}

/// Whether `write` does more than delete or read.
fn stores(write: &Write<'_>) -> bool {
    write.may_grow() || matches!(write, Write::RaiseCounters { .. })
}

/// An upper bound of the bytes of records that `write` adds for its own contents, if the client has the identities
/// `ids`.
fn added_bytes_max(write: &Write<'_>, ids: &[Id]) -> u64 {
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
