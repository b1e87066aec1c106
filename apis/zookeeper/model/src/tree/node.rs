//! The parts of a znode.

use quorate_data_model::Stored;

use crate::names::Names;

/// The root.
pub(super) const ROOT: u32 = 0;
/// `/zookeeper`.
pub(super) const SYSTEM: u32 = 1;
/// `/zookeeper/quota`.
pub(super) const QUOTA: u32 = 2;
/// `/zookeeper/config`.
pub(super) const CONFIG: u32 = 3;
/// Nodes with a number below this always exist. They have no record until they are first changed.
pub(super) const SYSTEM_NODES: u32 = 4;

/// The edge that leads to a node: the number of its parent, and the node's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Edge {
    pub(super) parent: u32,
    pub(super) name: Box<str>,
}

/// ZooKeeper's `ephemeralOwner`: 0 for persistent nodes, a session's id for ephemeral ones, and negative numbers for
/// containers and TTL nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Owner(pub(super) i64);

/// The longest TTL in milliseconds, about 34 years.
const TTL_MS_MAX: i64 = 0xff_ffff_ffff;
const TTL_BITS: i64 = 0xff << 56;

impl Owner {
    /// The node is deleted once its last child is deleted.
    pub(super) const CONTAINER: Owner = Owner(i64::MIN);

    /// The owner value of a TTL node, which is deleted when it has no children and was not modified for `ttl_ms`.
    /// Returns `None` if `ttl_ms` is out of range.
    pub(super) fn with_ttl(ttl_ms: i64) -> Option<Owner> {
        (1..=TTL_MS_MAX).contains(&ttl_ms).then_some(Owner(TTL_BITS | ttl_ms))
    }

    /// The session of an ephemeral node.
    pub(super) fn session(self) -> Option<i64> {
        (self.0 > 0).then_some(self.0)
    }

    pub(super) fn ttl_ms(self) -> Option<i64> {
        (self != Owner::CONTAINER && self.0 < 0).then_some(self.0 & TTL_MS_MAX)
    }
}

/// A znode, decoded from the packed form in which the tree keeps it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Node<'t> {
    pub(super) czxid: i64,
    pub(super) mzxid: i64,
    pub(super) ctime_ms: i64,
    pub(super) mtime_ms: i64,
    pub(super) data: Option<&'t [u8]>,
    pub(super) version: i32,
    pub(super) aversion: i32,
    /// The number of its ACL.
    pub(super) acl: u32,
    /// The location of the node's record in the storage; `None` until the node is written for the first time.
    pub(super) record: Option<Stored>,
    pub(super) owner: Owner,
    pub(super) directory: Option<&'t Directory>,
}

impl Node<'_> {
    pub(super) fn data_len(&self) -> usize {
        self.data.map_or(0, <[u8]>::len)
    }

    pub(super) fn children(&self) -> u32 {
        self.directory.map_or(0, |directory| directory.names.len())
    }

    pub(super) fn counters(&self) -> Counters {
        let none = Counters { creates: 0, pzxid: self.czxid };
        self.directory.map_or(none, |directory| directory.counters)
    }

    /// The earliest Unix time at which a container or TTL node may be deleted, unless it changes before then.
    pub(super) fn idle_from_ms(&self) -> Option<i64> {
        if self.owner.0 >= 0 || self.children() > 0 {
            return None;
        }
        match self.owner.ttl_ms() {
            Some(ttl_ms) => Some(self.mtime_ms.saturating_add(ttl_ms + 1)),
            // Keep a container that has never had a child, because a client may be about to create the first child.
            None => (self.counters().creates > 0).then_some(0),
        }
    }
}

/// The properties of a node that change when its children are created or deleted. They are stored in a separate record,
/// so that changing them does not rewrite the node's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Counters {
    /// How many children were ever created: the next sequence number.
    pub(super) creates: i64,
    /// The zxid that last created or deleted a child.
    pub(super) pzxid: i64,
}

/// The memory of a directory, and of an ephemeral node in its session, besides another copy of the name.
pub(super) const DIRECTORY_BYTES: u64 = 240;
const EPHEMERAL_BYTES: u64 = 56;

/// The memory that only some nodes take.
#[derive(Debug, Default)]
pub(super) struct Extras {
    pub(super) bytes: i64,
    pub(super) containers: i64,
}

impl Extras {
    /// Adds a node if `sign` is 1, and subtracts it if `sign` is -1.
    pub(super) fn count(&mut self, node: &Node<'_>, name: &str, sign: i64) {
        self.containers += sign * i64::from(node.owner == Owner::CONTAINER);
        // Do not ask whether the directory exists: a failed `multi` can leave one that a restart does not restore.
        let bytes = match node.owner.session() {
            Some(_) => EPHEMERAL_BYTES,
            None if node.owner.ttl_ms().is_some() || node.counters().creates > 0 => DIRECTORY_BYTES,
            None => return,
        };
        self.bytes += sign * (bytes + name.len() as u64).cast_signed();
    }
}

/// The size of the subtree below a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) nodes: i64,
    /// Bytes of data.
    pub(super) bytes: i64,
}

/// The part of a node that holds its children and its own place in the tree. It exists only if the node has a TTL or
/// has ever had children.
#[derive(Debug)]
pub(super) struct Directory {
    /// The edge that leads to this node.
    pub(super) edge: Edge,
    pub(super) names: Names,
    pub(super) counters: Counters,
    /// The record of the counters.
    pub(super) record: Option<Stored>,
    pub(super) below: Usage,
}

impl Directory {
    /// Creates the directory for a childless node that was created at the zxid `czxid`.
    pub(super) fn new(edge: Edge, czxid: i64) -> Directory {
        Directory {
            edge,
            names: Names::default(),
            counters: Counters { creates: 0, pzxid: czxid },
            record: None,
            below: Usage::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_told_apart() {
        let ttl = Owner::with_ttl(TTL_MS_MAX).unwrap();
        assert_eq!((ttl.ttl_ms(), ttl.session()), (Some(TTL_MS_MAX), None));
        assert_eq!((Owner::CONTAINER.ttl_ms(), Owner::CONTAINER.session()), (None, None));
        assert_eq!((Owner(7).ttl_ms(), Owner(7).session()), (None, Some(7)));
        assert_eq!((Owner::with_ttl(0), Owner::with_ttl(TTL_MS_MAX + 1)), (None, None));
    }
}
