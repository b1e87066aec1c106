//! The access control lists of all nodes. Each distinct list is stored once, with a reference count.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_data_model::Stored;

use super::slab::Slab;
use crate::acl::{self, Acl, AclList, Size, permission};

/// The list that permits everything to every client, which most nodes have.
pub(super) const OPEN: u32 = 0;
/// The list that lets every client read.
pub(super) const READ_ONLY: u32 = 1;

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) list: AclList,
    /// The number of nodes that use this list.
    nodes: u64,
    size: Size,
    pub(super) record: Option<Stored>,
}

impl Default for Shared {
    fn default() -> Self {
        Shared { list: Arc::new([]), nodes: 0, size: Size::default(), record: None }
    }
}

/// Access control lists by their numbers.
#[derive(Debug)]
pub(super) struct Acls {
    lists: Slab<Shared>,
    numbers: BTreeMap<AclList, u32>,
    /// The lists that the current log entry has added, or whose reference count it has lowered to 0.
    changed: Vec<u32>,
    /// The length of the longest list that has existed since the tree was loaded.
    len_max: usize,
    /// The total size of the lists that are in use.
    size: Size,
}

impl Default for Acls {
    fn default() -> Self {
        let lists = Slab::default();
        let mut acls = Acls {
            lists,
            numbers: BTreeMap::new(),
            changed: Vec::new(),
            len_max: 0,
            size: Size::default(),
        };
        for (number, permissions) in [(OPEN, permission::ALL), (READ_ONLY, permission::READ)] {
            acls.insert(number, acl::anyone(permissions), None);
            // Add an extra reference, so that the two predefined lists are never removed.
            acls.add_node(number);
        }
        acls
    }
}

impl Acls {
    /// Stores a list under `number`, which must be free.
    pub(super) fn insert(&mut self, number: u32, list: AclList, record: Option<Stored>) {
        self.len_max = self.len_max.max(list.len());
        self.numbers.insert(Arc::clone(&list), number);
        let size = Size::of(list.iter().map(|acl| &acl.id));
        self.lists.insert(number, Shared { list, nodes: 0, size, record });
    }

    /// Returns the number of `list`, adding the list if it is new. A new list is removed at the end of the log entry
    /// unless a node uses it by then.
    pub(super) fn number(&mut self, list: &[Acl]) -> u32 {
        if let Some(&number) = self.numbers.get(list) {
            return number;
        }
        let number = self.lists.free();
        self.insert(number, list.into(), None);
        self.changed.push(number);
        number
    }

    pub(super) fn len_max(&self) -> usize {
        self.len_max
    }

    pub(super) fn size(&self) -> Size {
        self.size
    }

    /// The number of bytes by which the total size grows if a node replaces its current list, `number`, with `list`.
    pub(super) fn growth(&self, number: u32, list: &[Acl]) -> u64 {
        let known = self.numbers.get(list).and_then(|number| self.lists.get(*number));
        if known.is_some_and(|shared| shared.nodes > 0) {
            return 0;
        }
        let freed = self.lists.get(number).filter(|shared| shared.nodes == 1);
        let added = Size::of(list.iter().map(|acl| &acl.id)).bytes;
        added.saturating_sub(freed.map_or(0, |shared| shared.size.bytes))
    }

    pub(super) fn get(&self, number: u32) -> &AclList {
        &self.lists.get(number).expect("a node has it").list
    }

    pub(super) fn shared(&mut self, number: u32) -> Option<&mut Shared> {
        self.lists.get_mut(number)
    }

    pub(super) fn add_node(&mut self, number: u32) {
        let shared = self.lists.get_mut(number).expect("it was just looked up");
        shared.nodes += 1;
        if shared.nodes == 1 {
            self.size.entries += shared.size.entries;
            self.size.bytes += shared.size.bytes;
        }
    }

    pub(super) fn remove_node(&mut self, number: u32) {
        let shared = self.lists.get_mut(number).expect("a node had it");
        shared.nodes -= 1;
        if shared.nodes == 0 {
            self.size.entries -= shared.size.entries;
            self.size.bytes -= shared.size.bytes;
            self.changed.push(number);
        }
    }

    /// Removes a list, and returns its record.
    pub(super) fn remove(&mut self, number: u32) -> Option<Stored> {
        let shared = self.lists.remove(number)?;
        self.numbers.remove(&shared.list);
        shared.record
    }

    /// Takes the numbers of the lists that may have to be written or removed, in order. Each number comes with a flag
    /// that says whether the list is in use.
    pub(super) fn take_changed(&mut self) -> Vec<(u32, bool)> {
        let mut changed = std::mem::take(&mut self.changed);
        changed.sort_unstable();
        changed.dedup();
        let has_node =
            |number: u32| self.lists.get(number).map(|shared| (number, shared.nodes > 0));
        changed.into_iter().filter_map(has_node).collect()
    }
}
