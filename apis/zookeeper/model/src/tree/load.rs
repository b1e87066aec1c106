//! Rebuilds a tree from its records.
//!
//! Records are loaded in the order of their slots (their positions in the storage), so an object's last record wins.
//! Data that has no records of its own is derived at the end.

use quorate_data_model::{Slot, Stored};

use super::acls::{Acls, OPEN, READ_ONLY};
use super::data::Tree;
use super::node::{
    CONFIG, Counters, Directory, Edge, Node, QUOTA, ROOT, SYSTEM, SYSTEM_NODES, Usage,
};
use super::packed::{Content, PackedNode};
use super::record::{self, Facts, Record, Tombstone};
use super::sessions::{Session, Sessions};
use super::slab::Slab;
use crate::acl::Acl;

/// The nodes that always exist.
const SYSTEM_EDGES: [(u32, u32, &str); 3] =
    [(SYSTEM, ROOT, "zookeeper"), (QUOTA, SYSTEM, "quota"), (CONFIG, SYSTEM, "config")];

impl Default for Tree {
    fn default() -> Self {
        let mut tree = Tree::underived(Facts::default());
        tree.derive().expect("the nodes above are sound");
        tree
    }
}

impl Tree {
    /// A tree that has only the nodes that always exist, and no derived data yet.
    fn underived(facts: Facts) -> Tree {
        let mut tree = Tree {
            facts,
            skipped_zxids: Default::default(),
            nodes: Slab::default(),
            acls: Acls::default(),
            sessions: Sessions::default(),
            idle: Default::default(),
            ephemerals: 0,
            path_bytes: 0,
            name_bytes: 0,
            extras: Default::default(),
            meter: Default::default(),
            clock_ms: 0,
            keeps_removed: false,
            pending: Default::default(),
            undo: None,
        };
        for index in 0..SYSTEM_NODES {
            let acl = if index == CONFIG { READ_ONLY } else { OPEN };
            // On startup, ZooKeeper sets the ACL of this node and stores -1 as the ACL version.
            let aversion = if index == CONFIG { -1 } else { 0 };
            let node = Node { data: Some(&[]), acl, aversion, ..Node::default() };
            tree.nodes.insert(index, PackedNode::new(&node));
        }
        for (index, parent, name) in SYSTEM_EDGES {
            tree.make_directory(parent).names.insert(name, index);
        }
        tree
    }

    /// Returns the directory of a node, creating it if necessary. The node's own record may not have been loaded yet.
    fn make_directory(&mut self, index: u32) -> &mut Directory {
        if self.nodes.get(index).is_none() {
            self.nodes.insert(index, PackedNode::default());
        }
        let node = self.node_mut(index);
        let czxid = node.unpack().czxid;
        node.open_directory(|| Directory::new(Edge { parent: ROOT, name: "".into() }, czxid))
    }

    /// Derives everything that has no record. `None` if the nodes do not form a tree, or something is missing.
    fn derive(&mut self) -> Option<()> {
        // A preorder traversal: parents before their children.
        let mut order = Vec::with_capacity(self.nodes.len());
        order.push((ROOT, ROOT));
        let mut open = vec![(ROOT, 0)];
        while let Some((index, path_len)) = open.pop() {
            let names = std::mem::take(&mut self.make_directory(index).names);
            for (name, child) in names.iter() {
                let path_len = path_len + 1 + name.len();
                self.path_bytes += i64::try_from(path_len).ok()?;
                self.name_bytes += name.len() as u64;
                let has_children =
                    self.derive_node(child, Edge { parent: index, name: name.into() })?;
                if has_children {
                    open.push((child, path_len));
                }
                order.push((child, index));
            }
            self.make_directory(index).names = names;
            // More visits than nodes means that a node has two parents or is its own descendant.
            if order.len() > self.nodes.len() {
                return None;
            }
        }
        for (index, parent) in order.iter().rev().take(order.len() - 1) {
            let node = self.node(*index);
            let below = node.directory.map_or(Usage::default(), |it| it.below);
            let bytes = i64::try_from(node.data_len()).ok()?;
            let above = &mut self.make_directory(*parent).below;
            above.nodes += below.nodes + 1;
            above.bytes += below.bytes + bytes;
        }
        for (index, _) in &order {
            self.acls.shared(self.node(*index).acl)?;
            self.acls.add_node(self.node(*index).acl);
            self.set_idle(*index);
        }
        (order.len() == self.nodes.len()).then_some(())
    }

    /// Derives the data that depends on a node's parent and name. Returns whether the node has children.
    fn derive_node(&mut self, index: u32, edge: Edge) -> Option<bool> {
        let packed = self.nodes.get_mut(index)?;
        let node = packed.unpack();
        if node.record.is_none() && index >= SYSTEM_NODES {
            return None;
        }
        self.extras.count(&node, &edge.name, 1);
        if let Some(session) = node.owner.session() {
            self.ephemerals += 1;
            self.sessions.change(session, |session| session.ephemerals.insert(edge))?;
            return Some(false);
        }
        if node.owner.ttl_ms().is_some() || node.directory.is_some() {
            let czxid = node.czxid;
            let new = edge.clone();
            packed.open_directory(|| Directory::new(new, czxid)).edge = edge;
        }
        Some(packed.directory().is_some_and(|directory| directory.names.len() > 0))
    }
}

/// An upper bound of the number of nodes that one log entry can create.
const CREATED_AT_ONCE_MAX: u32 = 1 << 24;

/// Rebuilds a tree from its records.
#[derive(Debug)]
pub struct Loader {
    tree: Tree,
    outdated: Vec<Stored>,
}

impl Loader {
    /// Whether `index` is a plausible number for a node or an ACL. Every node and ACL has been written to at least one
    /// storage slot, so `next_slot` bounds these numbers. The exceptions are nodes and ACLs that were created and
    /// deleted by the same log entry. They use no slot, so the bound has a margin for them.
    fn is_number(&self, index: u32) -> bool {
        let numbers = self.tree.facts.next_slot + u64::from(SYSTEM_NODES + CREATED_AT_ONCE_MAX);
        u64::from(index) < numbers
    }

    fn take_node(&mut self, index: u32, edge: &Edge, node: &Node<'_>) -> Option<()> {
        if !self.is_number(index) || !self.is_number(edge.parent) {
            return None;
        }
        if index != ROOT {
            let names = &mut self.tree.make_directory(edge.parent).names;
            match names.get(&edge.name) {
                Some(known) if known == index => {}
                Some(_) => return None,
                None => names.insert(&edge.name, index),
            }
        }
        match self.tree.nodes.get_mut(index) {
            Some(known) => {
                let before = known.replace(Content::new(node));
                self.outdated.extend(before.unpack().record);
            }
            None => self.tree.nodes.insert(index, PackedNode::new(node)),
        }
        Some(())
    }

    fn take_counters(&mut self, index: u32, counters: Counters, stored: Stored) -> Option<()> {
        if !self.is_number(index) {
            return None;
        }
        let directory = self.tree.make_directory(index);
        directory.counters = counters;
        self.outdated.extend(directory.record.replace(stored));
        Some(())
    }

    fn take_acl(&mut self, number: u32, list: Vec<Acl>, stored: Stored) -> Option<()> {
        let is_free = self.tree.acls.shared(number).is_none() && self.is_number(number);
        is_free.then(|| self.tree.acls.insert(number, list.into(), Some(stored)))
    }

    fn take_session(&mut self, id: i64, session: Session, stored: Stored) {
        let session = Session { record: Some(stored), ..session };
        let before = self.tree.sessions.insert(id, session);
        self.outdated.extend(before.and_then(|before| before.record));
    }

    fn take_renewal(&mut self, renewed_ms: u64, ids: &[i64], stored: Stored) {
        let sessions = &mut self.tree.sessions;
        for id in ids {
            sessions.change(*id, |session| session.renewed_ms = renewed_ms);
        }
        sessions.set_renewal(ids, stored);
    }

    fn take_tombstone(&mut self, gone: Tombstone) {
        let tree = &mut self.tree;
        let before = match gone {
            Tombstone::Node(index, edge) => {
                let parent = tree.nodes.get_mut(edge.parent);
                let names = parent.and_then(|parent| Some(&mut parent.directory_mut()?.names));
                if let Some(names) = names
                    && names.get(&edge.name) == Some(index)
                {
                    names.remove(&edge.name);
                }
                // The node may have no record here: outdated records are removed gradually, and the node's own record
                // may have been removed before the record of its counters.
                tree.nodes.remove(index).and_then(|node| node.unpack().record)
            }
            Tombstone::Counters(index) => {
                let node = tree.nodes.get_mut(index);
                node.and_then(|node| node.directory_mut()?.record.take())
            }
            Tombstone::Acl(number) => tree.acls.remove(number),
            Tombstone::Session(id) => tree.sessions.remove(id).and_then(|session| session.record),
            Tombstone::Renewal => None,
        };
        self.outdated.extend(before);
    }
}

impl quorate_data_model::Loader for Loader {
    type Model = Tree;

    fn new(facts: &[u8]) -> Option<Self> {
        Some(Loader { tree: Tree::underived(Facts::decode(facts)?), outdated: Vec::new() })
    }

    fn take(&mut self, slot: Slot, record: &[u8]) -> Option<()> {
        let stored = (slot, u32::try_from(record.len()).ok()?);
        if slot.main >= self.tree.facts.next_slot {
            return None;
        }
        match record::decode(record)? {
            Record::Node(index, edge, node) => {
                self.take_node(index, &edge, &Node { record: Some(stored), ..node })?;
            }
            Record::Counters(index, counters) => self.take_counters(index, counters, stored)?,
            Record::Acl(number, list) => self.take_acl(number, list, stored)?,
            Record::Session(id, session) => self.take_session(id, session, stored),
            Record::Renewal(renewed_ms, ids) => self.take_renewal(renewed_ms, &ids, stored),
            Record::Tombstone(gone) => {
                self.take_tombstone(gone);
                self.outdated.push(stored);
            }
        }
        Some(())
    }

    fn finish(mut self) -> Option<(Tree, Vec<Stored>)> {
        self.outdated.extend(self.tree.sessions.take_outdated());
        self.tree.derive()?;
        // Sort so that tombstones are removed after the records that they supersede.
        self.outdated.sort_unstable();
        Some((self.tree, self.outdated))
    }
}
