//! Notices tell watches and connections about the changes that a log entry has made.

use std::sync::Arc;

use crate::acl::{self, Acl, AclList, Id, permission};
use crate::path;
use crate::response::{EventKind, encode_notification};

/// A change that watches or connections react to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// A node was created, changed or deleted.
    Changed(Change),
    /// A session has a new connection. The old connection is closed without replies to its pending requests.
    SessionMoved {
        /// The session.
        session: i64,
        /// The epoch of the new connection.
        epoch: i32,
    },
    /// A session was closed or has expired, and its last ephemeral node is deleted. On this notice, the server answers
    /// a pending `closeSession` and then closes the connection.
    SessionEnded {
        /// The session.
        session: i64,
        /// The zxid for the reply.
        zxid: i64,
    },
}

/// A change of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Whether the node was created, was deleted, or had its data set.
    pub kind: EventKind,
    /// The node.
    pub path: Arc<str>,
    /// The zxid of the change.
    pub zxid: i64,
    /// The ACL of the node; for a deleted node, its last ACL.
    pub acl: AclList,
    /// The ACL of its parent.
    pub parent_acl: AclList,
}

impl Change {
    /// The event for watches of the node itself.
    pub fn event(&self) -> Event<'_> {
        Event { kind: self.kind, path: &self.path, zxid: self.zxid, acl: &self.acl }
    }

    /// The event for watches of the parent's children. It is sent after [`Change::event`].
    pub fn parent_event(&self) -> Option<Event<'_>> {
        (self.kind != EventKind::DataChanged).then(|| Event {
            kind: EventKind::ChildrenChanged,
            path: path::parent(&self.path),
            zxid: self.zxid,
            acl: &self.parent_acl,
        })
    }
}

/// What a watch reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event<'a> {
    /// What happened.
    pub kind: EventKind,
    /// The watched path or, for a recursive watch, a path below it.
    pub path: &'a str,
    /// The zxid of the change; -1 if the change happened before the client reconnected.
    pub zxid: i64,
    /// The ACL that decides which clients may receive the event; empty if permissions were already checked.
    pub acl: &'a [Acl],
}

impl Event<'_> {
    /// Whether a client with the identities `ids` may receive the event. A one-shot watch is removed even if its client
    /// may not receive the event.
    pub fn is_visible_to(&self, ids: &[Id]) -> bool {
        self.acl.is_empty() || acl::permits(self.acl, permission::READ, ids)
    }

    /// Appends the notification as a frame with its length. It is the same for all connections.
    pub fn encode(&self, out: &mut Vec<u8>) {
        encode_notification(self.kind, self.path, self.zxid, out);
    }
}
