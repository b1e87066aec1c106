//! The in-memory form of znodes. It is tightly packed, because there may be millions of nodes.
//!
//! A node's fields and data share one allocation, and use the same encoding as the node's stored record. A node has a
//! [`Directory`], which holds the names of its children, only if it has a TTL or has ever had children.

use super::node::{Directory, Node};
use super::record::{put_fields, put_stored, take_fields, take_stored};

/// The fields and data of a node, and the position of its record.
#[derive(Debug, Default)]
pub(super) struct Content(Box<[u8]>);

impl Content {
    /// Packs a node without its directory.
    pub(super) fn new(node: &Node<'_>) -> Content {
        let mut head = Vec::with_capacity(64);
        put_stored(&mut head, node.record);
        put_fields(&mut head, node);
        // A single allocation of exactly this size.
        Content([&head, node.data.unwrap_or_default()].concat().into())
    }

    pub(super) fn unpack(&self) -> Node<'_> {
        if self.0.is_empty() {
            return Node::default();
        }
        let from = &mut &self.0[..];
        let record = take_stored(from);
        let node = record.and_then(|record| Some(Node { record, ..take_fields(from)? }));
        node.expect("it was encoded by `new`")
    }
}

/// A node in the tree.
#[derive(Debug)]
pub(super) enum PackedNode {
    Leaf(Content),
    Parent(Box<Parent>),
}

#[derive(Debug)]
pub(super) struct Parent {
    content: Content,
    directory: Directory,
}

impl Default for PackedNode {
    fn default() -> Self {
        PackedNode::Leaf(Content::default())
    }
}

impl PackedNode {
    pub(super) fn new(node: &Node<'_>) -> PackedNode {
        PackedNode::Leaf(Content::new(node))
    }

    pub(super) fn unpack(&self) -> Node<'_> {
        match self {
            PackedNode::Leaf(content) => content.unpack(),
            PackedNode::Parent(parent) => {
                Node { directory: Some(&parent.directory), ..parent.content.unpack() }
            }
        }
    }

    /// Replaces the node's content but keeps its directory. Returns the previous content.
    pub(super) fn replace(&mut self, content: Content) -> Content {
        let current = match self {
            PackedNode::Leaf(content) => content,
            PackedNode::Parent(parent) => &mut parent.content,
        };
        std::mem::replace(current, content)
    }

    pub(super) fn directory(&self) -> Option<&Directory> {
        match self {
            PackedNode::Leaf(_) => None,
            PackedNode::Parent(parent) => Some(&parent.directory),
        }
    }

    pub(super) fn directory_mut(&mut self) -> Option<&mut Directory> {
        match self {
            PackedNode::Leaf(_) => None,
            PackedNode::Parent(parent) => Some(&mut parent.directory),
        }
    }

    /// Returns the node's directory. If the node has none, calls `new` to create it.
    pub(super) fn open_directory(&mut self, new: impl FnOnce() -> Directory) -> &mut Directory {
        if let PackedNode::Leaf(content) = self {
            let content = std::mem::take(content);
            *self = PackedNode::Parent(Box::new(Parent { content, directory: new() }));
        }
        self.directory_mut().expect("it was just created")
    }
}

#[cfg(test)]
mod tests {
    use quorate_data_model::Slot;

    use super::super::node::{Edge, Owner};
    use super::*;

    #[test]
    fn a_node_is_small() {
        assert_eq!(size_of::<PackedNode>(), 16);
        let node = Node {
            czxid: 1 << 20,
            mzxid: 1 << 20,
            ctime_ms: 1 << 41,
            mtime_ms: 1 << 41,
            data: Some(&[0; 100]),
            record: Some((Slot { main: 1 << 20, sub: 0 }, 130)),
            ..Node::default()
        };
        let bytes = Content::new(&node).0.len();
        assert!(bytes <= 128, "{bytes} bytes, and the next size of the allocator is 160");
    }

    #[test]
    fn nodes_read_back() {
        let node = Node {
            czxid: 5,
            mzxid: i64::MAX,
            ctime_ms: -7,
            mtime_ms: i64::MIN,
            data: Some(b"data"),
            version: -3,
            aversion: i32::MAX,
            acl: u32::MAX,
            record: Some((Slot { main: u64::MAX, sub: 0 }, u32::MAX)),
            owner: Owner::CONTAINER,
            directory: None,
        };
        for node in [node, Node { data: None, record: None, ..node }, Node::default()] {
            let mut packed = PackedNode::new(&node);
            assert_eq!(format!("{:?}", packed.unpack()), format!("{node:?}"));
            let edge = Edge { parent: 0, name: "a".into() };
            packed.open_directory(|| Directory::new(edge, 9));
            assert_eq!(packed.unpack().counters().pzxid, 9);
            assert_eq!(packed.unpack().data, node.data);
        }
        assert_eq!(
            format!("{:?}", PackedNode::default().unpack()),
            format!("{:?}", Node::default())
        );
    }
}
