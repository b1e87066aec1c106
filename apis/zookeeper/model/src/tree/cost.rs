//! The memory of the tree, and what a request counts against the limits of its log entry.
//!
//! Time and records are counted before a request runs. Growth beyond the share is found afterwards, and undone.
//!
//! Sessions and their first 16 small ephemeral nodes may use the whole allowance for locks, containers half of it, and
//! empty persistent nodes a quarter.

use quorate_data_model::{Cost, Exceeded, Priority};

use super::data::Tree;
use super::size::{COUNTER_GROWTH_BYTES, added_bytes_max};
use crate::Code;
use crate::command::Caller;
use crate::request::{Create, Read, Write, flag};

/// The memory of a node without its name and data. Measured with a million nodes.
const NODE_BYTES: u64 = 80;
/// The memory of a session.
const SESSION_BYTES: u64 = 200;

/// The maximum memory of a node that may use the reserve, including a directory for its parent.
const LOCK_BYTES_MAX: u64 = 2048;
/// A session with more ephemeral nodes than this probably stores data in them.
const SESSION_LOCKS_MAX: usize = 16;

/// The steps of an operation, those for each byte of its path, and those for each entry of an ACL that it searches.
const OPERATION_STEPS: u64 = 500;
const PATH_BYTE_STEPS: u64 = 16;
const ACL_ENTRY_STEPS: u64 = 32;
/// While all ACLs together have at most this many entries, those of a request are not looked up.
const FEW_ACL_ENTRIES: u64 = 64;

impl From<Exceeded> for Code {
    fn from(exceeded: Exceeded) -> Code {
        if exceeded == Exceeded::Entry { Code::Throttled } else { Code::QuotaExceeded }
    }
}

impl Tree {
    /// The approximate memory of the tree, in constant time. It is the same on all members.
    pub fn memory_bytes(&self) -> u64 {
        let nodes = self.nodes.len() as u64 * NODE_BYTES + self.extras.bytes.unsigned_abs();
        let others = self.acls.size().memory_bytes() + self.sessions.len() as u64 * SESSION_BYTES;
        nodes + self.data_bytes() + self.name_bytes + others
    }

    pub(super) fn has_room_for_session(&self) -> bool {
        let alike_bytes = self.sessions.len() as u64 * SESSION_BYTES;
        self.meter.share.admits(Priority::Lock, self.memory_bytes() + SESSION_BYTES, alike_bytes)
    }

    /// Whether `write`, which was just executed, has exceeded the share. `before` is the memory before the write.
    pub(super) fn has_exceeded_share(
        &self,
        caller: &Caller,
        write: &Write<'_>,
        before: u64,
    ) -> bool {
        let total = self.memory_bytes();
        if total <= before.max(self.meter.share.bytes) {
            return false;
        }
        let (priority, alike_bytes) = match write {
            Write::Create(create) if total - before <= LOCK_BYTES_MAX => match create.flags {
                flag::EPHEMERAL | flag::EPHEMERAL_SEQUENTIAL => {
                    let own = self.sessions.get(caller.session).map_or(0, |it| it.ephemerals.len());
                    let priority =
                        if own <= SESSION_LOCKS_MAX { Priority::Lock } else { Priority::Low };
                    (priority, self.ephemerals as u64 * LOCK_BYTES_MAX)
                }
                // Curator creates the parents of a lock as containers, and other libraries as empty nodes.
                flag::CONTAINER => {
                    (Priority::Medium, self.extras.containers.unsigned_abs() * LOCK_BYTES_MAX)
                }
                flag::PERSISTENT if create.data.is_none_or(<[u8]>::is_empty) => {
                    (Priority::Low, total)
                }
                _ => return true,
            },
            Write::SetData { .. } if total - before <= COUNTER_GROWTH_BYTES => {
                (Priority::Low, total)
            }
            _ => return true,
        };
        !self.meter.share.admits(priority, total, alike_bytes)
    }

    /// The cost of `write`, except for the reply to a read.
    pub(super) fn cost_of(&self, caller: &Caller, write: &Write<'_>) -> Cost {
        let bytes = added_bytes_max(write, &caller.ids) + self.rewritten_bytes(write);
        let stores = write.may_grow() || matches!(write, Write::RaiseCounters { .. });
        let records = if stores { Cost::records(bytes) } else { Cost::copy(bytes) };
        records + Cost::copy(write.copied_ids_bytes(&caller.ids))
    }

    /// The work of one operation. It is counted right before the operation, whose node may be new in its `multi`.
    pub(super) fn work_of(&self, write: &Write<'_>) -> Cost {
        let path = match write {
            Write::Create(Create { path, .. }) | Write::Delete { path, .. } => {
                path.rsplit_once('/').map_or("", |(parent, _)| parent)
            }
            Write::SetData { path, .. }
            | Write::SetAcl { path, .. }
            | Write::Check { path, .. }
            | Write::RaiseCounters { path, .. } => path,
            Write::Read(
                Read::Exists { path, .. } | Read::GetData { path, .. } | Read::GetAcl { path },
            ) => path,
            Write::Read(_) | Write::Multi(_) => return Cost::default(),
        };
        let entries = match self.acls.size().entries {
            ..=FEW_ACL_ENTRIES => 0,
            _ => self.locate(path).map_or(0, |at| self.acls.get(self.node(at.index).acl).len()),
        };
        Cost::steps(
            OPERATION_STEPS
                + path.len() as u64 * PATH_BYTE_STEPS
                + entries as u64 * ACL_ENTRY_STEPS,
        )
    }
}
