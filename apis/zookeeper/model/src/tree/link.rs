//! Looks up nodes, and makes the basic changes to the tree: adding, deleting and changing a node, and rolling back a
//! failed `multi`.
//!
//! Derived data is updated here: the names in the parent, the usage of subtrees, the ephemeral nodes of sessions, the
//! reference counts of ACLs, and the index of idle nodes. An idle node is a container or TTL node without children.

use super::data::Tree;
use super::node::{Counters, DIRECTORY_BYTES, Directory, Edge, Node, ROOT};
use super::packed::{Content, PackedNode};
use super::record::Tombstone;
use super::undo::Undo;

/// [`first_paths`] stops once the paths reach this total size.
const PATHS_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Collects `paths` until their total size reaches [`PATHS_BYTES_MAX`]; the first path is always included. The limit is
/// needed because a node's name can be a megabyte long. The paths of a few thousand descendants of such a node would
/// take gigabytes.
pub(super) fn first_paths(paths: impl Iterator<Item = String>) -> Vec<String> {
    let mut bytes = 0;
    let is_within = |path: &String| {
        let before = bytes;
        bytes += path.len();
        before < PATHS_BYTES_MAX
    };
    paths.take_while(is_within).collect()
}

/// The result of a path lookup.
#[derive(Debug, Clone, Copy)]
pub(super) struct Located {
    pub(super) index: u32,
    pub(super) parent: u32,
}

impl Tree {
    /// Finds the node at `path`. Both `/` and "" refer to the root; "" occurs as the parent path of top-level nodes.
    pub(super) fn locate(&self, path: &str) -> Option<Located> {
        let mut at = Located { index: ROOT, parent: ROOT };
        if matches!(path, "" | "/") {
            return Some(at);
        }
        for name in path.strip_prefix('/')?.split('/') {
            at = Located { index: self.child(at.index, name)?, parent: at.index };
        }
        Some(at)
    }

    /// The child of a node with this name.
    pub(super) fn child(&self, index: u32, name: &str) -> Option<u32> {
        self.directory(index)?.names.get(name)
    }

    /// The path of a node that has a directory.
    pub(super) fn path_of(&self, index: u32) -> String {
        let mut names = Vec::new();
        let mut at = index;
        while at != ROOT {
            let directory = self.directory(at).expect("it has children or a TTL");
            names.push(&*directory.edge.name);
            at = directory.edge.parent;
        }
        names.iter().rev().flat_map(|name| ["/", name]).collect()
    }

    /// The path of the node that `edge` leads to.
    pub(super) fn path_at(&self, edge: &Edge) -> String {
        self.path_of(edge.parent) + "/" + &edge.name
    }

    fn note(&mut self, undo: impl FnOnce() -> Undo) {
        if let Some(steps) = &mut self.undo {
            steps.push(undo());
        }
    }

    /// Rolls back the current `multi`.
    pub(super) fn roll_back(&mut self) {
        for step in self.undo.take().into_iter().flatten().rev() {
            match step {
                Undo::Unlink(index, edge) => drop(self.unlink(index, &edge)),
                Undo::Link(index, edge, node) => self.link(index, edge, node),
                Undo::SetContent(index, edge, content) => {
                    drop(self.replace_content(index, &edge, content));
                }
                Undo::SetCounters(index, counters) => drop(self.replace_counters(index, counters)),
            }
        }
    }

    /// Gives a node a directory, which it needs before it can get its first child.
    pub(super) fn open_directory(&mut self, at: Located, path: &str) {
        if self.directory(at.index).is_none() {
            let name = path.rsplit('/').next().unwrap_or_default();
            let edge = Edge { parent: at.parent, name: name.into() };
            let directory = Directory::new(edge, self.node(at.index).czxid);
            self.node_mut(at.index).open_directory(|| directory);
        }
    }

    /// Adds a node, and returns its number.
    pub(super) fn add(&mut self, edge: Edge, node: PackedNode) -> u32 {
        let index = self.nodes.free();
        self.note(|| Undo::Unlink(index, edge.clone()));
        self.pending.nodes.push((index, edge.clone()));
        self.link(index, edge, node);
        index
    }

    /// Deletes a node without children.
    pub(super) fn delete(&mut self, index: u32, edge: Edge) {
        let node = self.unlink(index, &edge);
        if let Some(record) = node.directory().and_then(|directory| directory.record) {
            self.pending.deleted.push((record, Tombstone::Counters(index)));
        }
        if let Some(record) = node.unpack().record {
            self.pending.deleted.push((record, Tombstone::Node(index, edge.clone())));
        }
        self.note(|| Undo::Link(index, edge, node));
    }

    /// Replaces a node's content, which is the part that `setData` changes.
    pub(super) fn set_content(&mut self, index: u32, edge: Edge, content: Content) {
        let before = self.replace_content(index, &edge, content);
        self.pending.nodes.push((index, edge.clone()));
        self.note(|| Undo::SetContent(index, edge, before));
    }

    pub(super) fn set_counters(&mut self, index: u32, counters: Counters) {
        let before = self.replace_counters(index, counters);
        self.pending.counters.push(index);
        self.note(|| Undo::SetCounters(index, before));
    }

    fn link(&mut self, index: u32, edge: Edge, mut packed: PackedNode) {
        self.clear_idle(edge.parent);
        let parent = self.node_mut(edge.parent).directory_mut().expect("it was opened");
        parent.names.insert(&edge.name, index);
        self.name_bytes += edge.name.len() as u64;
        self.set_idle(edge.parent);
        let node = packed.unpack();
        self.count_above(&edge, 1, size(&node));
        self.acls.add_node(node.acl);
        self.extras.count(&node, &edge.name, 1);
        let Node { owner, czxid, .. } = node;
        if owner.ttl_ms().is_some() {
            // Give a TTL node a directory, which records the node's parent and name. The leader needs the path to
            // delete the node when it expires.
            packed.open_directory(|| Directory::new(edge.clone(), czxid));
        }
        if let Some(session) = owner.session() {
            self.ephemerals += 1;
            self.sessions.change(session, |session| session.ephemerals.insert(edge));
        }
        self.nodes.insert(index, packed);
        self.set_idle(index);
    }

    fn unlink(&mut self, index: u32, edge: &Edge) -> PackedNode {
        self.clear_idle(index);
        let packed = self.nodes.remove(index).expect("it was just looked up");
        let node = packed.unpack();
        if let Some(session) = node.owner.session() {
            self.ephemerals -= 1;
            self.sessions.change(session, |session| session.ephemerals.remove(edge));
        }
        self.acls.remove_node(node.acl);
        self.extras.count(&node, &edge.name, -1);
        self.count_above(edge, -1, -size(&node));
        self.clear_idle(edge.parent);
        let parent = self.node_mut(edge.parent).directory_mut().expect("it has children");
        parent.names.remove(&edge.name);
        self.name_bytes -= edge.name.len() as u64;
        self.set_idle(edge.parent);
        packed
    }

    fn replace_content(&mut self, index: u32, edge: &Edge, content: Content) -> Content {
        self.clear_idle(index);
        let added = size(&content.unpack()) - size(&self.node(index));
        let before = self.node_mut(index).replace(content);
        if added != 0 && index != ROOT {
            self.count_above(edge, 0, added);
        }
        self.set_idle(index);
        before
    }

    fn replace_counters(&mut self, index: u32, counters: Counters) -> Counters {
        self.clear_idle(index);
        let directory = self.node_mut(index).directory_mut().expect("it has or had children");
        let before = std::mem::replace(&mut directory.counters, counters);
        let bytes = DIRECTORY_BYTES + directory.edge.name.len() as u64;
        let sign = i64::from(counters.creates > 0) - i64::from(before.creates > 0);
        if sign != 0 && index != ROOT && self.node(index).owner.ttl_ms().is_none() {
            self.extras.bytes += sign * bytes.cast_signed();
        }
        self.set_idle(index);
        before
    }

    /// Adds `nodes` and `bytes` to the subtree usage of every node above `edge`.
    fn count_above(&mut self, edge: &Edge, nodes: i64, bytes: i64) {
        let mut path_len = 1 + edge.name.len();
        let mut at = edge.parent;
        loop {
            let directory = self.node_mut(at).directory_mut().expect("it has children");
            directory.below.nodes += nodes;
            directory.below.bytes += bytes;
            if at == ROOT {
                break;
            }
            path_len += 1 + directory.edge.name.len();
            at = directory.edge.parent;
        }
        self.path_bytes += nodes * path_len.cast_signed() as i64;
    }

    /// Removes a node from the index of idle nodes, before a change that affects [`Node::idle_from_ms`].
    fn clear_idle(&mut self, index: u32) {
        if let Some(from_ms) = self.node(index).idle_from_ms() {
            self.idle.remove(&(from_ms, index));
        }
    }

    /// Adds a node to the index of idle nodes after a change, if it is idle.
    pub(super) fn set_idle(&mut self, index: u32) {
        if let Some(from_ms) = self.node(index).idle_from_ms() {
            self.idle.insert((from_ms, index));
        }
    }
}

/// The length of a node's data, for the usage of the nodes above it.
fn size(node: &Node<'_>) -> i64 {
    node.data_len().cast_signed() as i64
}
