//! A scan of the index in steps, between which the state may be unlocked.

use std::ops::ControlFlow;

use super::key_range::KeyRange;
use super::range::RANGE_STEP_KEYS_MAX;
use crate::mvcc::entry::Entry;
use crate::mvcc::index::{Index, Traversal};

/// The keys of a range that have yet to be visited, including deleted ones.
#[derive(Debug)]
pub(crate) struct KeyScan {
    /// The key at which the scan resumes; `None` once the scan is finished.
    next: Option<Vec<u8>>,
    range_end: Vec<u8>,
}

impl KeyScan {
    /// A scan of the `key` and `range_end` of a request.
    pub(crate) fn new(key: &[u8], range_end: &[u8]) -> KeyScan {
        KeyScan { next: Some(key.to_vec()), range_end: range_end.to_vec() }
    }

    /// A scan of `range`, which must not be empty.
    pub(crate) fn of(range: KeyRange<'_>) -> KeyScan {
        match range {
            KeyRange::Key(key) => KeyScan::new(key, b""),
            KeyRange::Span { start, end } => KeyScan::new(start, end.unwrap_or(b"\0")),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.next.is_none()
    }

    /// Visits the next entries. `visit` returns the work that an entry took, counted in keys, or an error that ends the
    /// scan.
    pub(crate) fn step<E>(
        &mut self,
        index: &Index,
        mut visit: impl FnMut(&Entry) -> Result<usize, E>,
    ) -> Result<(), E> {
        let Some(start) = self.next.take() else { return Ok(()) };
        let mut work = 0;
        let mut result = Ok(());
        let traversal = Traversal { live_only: false, backwards: false };
        index.visit(KeyRange::new(&start, &self.range_end), traversal, |entry| {
            if work >= RANGE_STEP_KEYS_MAX {
                self.next = Some(entry.key().to_vec());
                return ControlFlow::Break(());
            }
            result = visit(entry).map(|keys| work += keys);
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        result
    }
}
