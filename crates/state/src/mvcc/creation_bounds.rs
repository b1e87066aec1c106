//! The range of create revisions in a subtree, and searches by create revision.
//!
//! Such a range cannot be updated incrementally when a key is removed. So when a key at either end of the range is
//! removed, the range is recomputed from the node's entries or children. That is cheap, because a node has at most 64
//! entries or children.

/// The lowest and the highest create revision of live keys. `min` is above `max` if there are no live keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CreationBounds {
    min: i64,
    max: i64,
}

impl Default for CreationBounds {
    fn default() -> Self {
        CreationBounds { min: i64::MAX, max: i64::MIN }
    }
}

impl CreationBounds {
    /// The bounds of a single live key.
    pub(super) fn of(create_revision: i64) -> Self {
        CreationBounds { min: create_revision, max: create_revision }
    }

    /// The bounds of the union of both sets of keys.
    pub(super) fn and(self, other: Self) -> Self {
        CreationBounds { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    /// Whether removing some keys may change these bounds. `removed` holds the bounds of the removed keys.
    pub(super) fn may_change_without(&self, removed: Self) -> bool {
        removed.min <= self.min || removed.max >= self.max
    }

    fn is_empty(&self) -> bool {
        self.min > self.max
    }
}

/// The key that a search looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ByCreation {
    /// The live key with the lowest create revision.
    First,
    /// The live key with the highest create revision below the given revision.
    LastBefore(i64),
}

impl ByCreation {
    /// The score of a key. The search selects the key with the highest score. `None` if the key is excluded.
    pub(super) fn score(self, create_revision: i64) -> Option<i64> {
        match self {
            ByCreation::First => Some(-create_revision),
            ByCreation::LastBefore(revision) => {
                (create_revision < revision).then_some(create_revision)
            }
        }
    }

    /// An upper bound for the scores of a subtree with these bounds.
    pub(super) fn score_bound(self, created: &CreationBounds) -> Option<i64> {
        if created.is_empty() {
            return None;
        }
        match self {
            ByCreation::First => Some(-created.min),
            ByCreation::LastBefore(revision) => {
                (created.min < revision).then_some(created.max.min(revision - 1))
            }
        }
    }
}
