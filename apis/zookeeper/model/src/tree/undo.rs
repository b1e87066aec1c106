//! The undo log of a `multi`.

use super::node::{Counters, Edge};
use super::packed::{Content, PackedNode};

/// The inverse of a change.
#[derive(Debug)]
pub(super) enum Undo {
    /// Undoes a creation.
    Unlink(u32, Edge),
    /// Undoes a deletion.
    Link(u32, Edge, PackedNode),
    /// Undoes `setData`.
    SetContent(u32, Edge, Content),
    /// Restores the parent's counters, which the creation or deletion of a child has changed.
    SetCounters(u32, Counters),
}
