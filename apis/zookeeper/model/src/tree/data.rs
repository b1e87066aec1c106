//! The data of the tree.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use quorate_data_model::{Meter, Stored};

use super::acls::Acls;
use super::node::{Directory, Edge, Extras, Node};
use super::packed::PackedNode;
use super::record::{Facts, Tombstone};
use super::sessions::Sessions;
use super::slab::Slab;
use super::undo::Undo;
use crate::notice::Notice;

/// The tree of znodes and its sessions.
#[derive(Debug)]
pub struct Tree {
    pub(super) facts: Facts,
    /// The zxids that the most recent terms have skipped. They are not stored, because no command reads them, and
    /// sessions reconnect within seconds.
    pub(super) skipped_zxids: VecDeque<Range<i64>>,
    pub(super) nodes: Slab<PackedNode>,
    pub(super) acls: Acls,
    pub(super) sessions: Sessions,
    /// Containers and TTL nodes without children, ordered by the earliest Unix time at which they may be deleted.
    pub(super) idle: BTreeSet<(i64, u32)>,
    pub(super) ephemerals: usize,
    /// The total length of all paths.
    pub(super) path_bytes: i64,
    /// The total length of all names.
    pub(super) name_bytes: u64,
    pub(super) extras: Extras,
    /// The limits of the current command.
    pub(super) meter: Meter,
    /// The time of the current log entry on the cluster's clock.
    pub(super) clock_ms: u64,
    pub(super) keeps_removed: bool,
    pub(super) pending: Pending,
    /// The undo log of the current `multi`.
    pub(super) undo: Option<Vec<Undo>>,
}

/// The changes of the current entry.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) nodes: Vec<(u32, Edge)>,
    pub(super) counters: Vec<u32>,
    pub(super) sessions: Vec<i64>,
    pub(super) renewed: Vec<i64>,
    /// The deleted objects that have a record in the storage, each with the tombstone to write for it.
    pub(super) deleted: Vec<(Stored, Tombstone)>,
    pub(super) notices: Vec<Notice>,
}

impl Pending {
    /// The current lengths of all lists that a `multi` can append to, for [`Pending::truncate`].
    pub(super) fn mark(&self) -> [usize; 4] {
        [self.nodes.len(), self.counters.len(), self.deleted.len(), self.notices.len()]
    }

    pub(super) fn truncate(&mut self, mark: [usize; 4]) {
        self.nodes.truncate(mark[0]);
        self.counters.truncate(mark[1]);
        self.deleted.truncate(mark[2]);
        self.notices.truncate(mark[3]);
    }
}

impl Tree {
    /// The Unix time of the current log entry.
    pub(super) fn now_ms(&self) -> i64 {
        self.unix_ms(self.clock_ms)
    }

    pub(super) fn unix_ms(&self, clock_ms: u64) -> i64 {
        clock_ms.cast_signed().saturating_add(self.facts.clock_offset_ms)
    }

    pub(super) fn node(&self, index: u32) -> Node<'_> {
        self.packed(index).unpack()
    }

    /// The part of a node that describes its children (`Directory`), if the node has one. Does not unpack the node's
    /// other fields.
    pub(super) fn directory(&self, index: u32) -> Option<&Directory> {
        self.packed(index).directory()
    }

    fn packed(&self, index: u32) -> &PackedNode {
        self.nodes.get(index).expect("numbers come from a lookup in the same state")
    }

    pub(super) fn node_mut(&mut self, index: u32) -> &mut PackedNode {
        self.nodes.get_mut(index).expect("numbers come from a lookup in the same state")
    }
}
