//! Undo frames. While a savepoint is open, a collection keeps its earlier state in such frames; see `undo`.

use crate::Rules;

/// The time from one savepoint to the next; see `undo`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Epoch {
    /// Counted from 1.
    pub(super) number: u64,
    pub(super) rules: Rules,
}

impl Epoch {
    /// Whether a removal costs memory in proportion to the removed elements, not to the parts that they were in. The
    /// frame then logs the elements instead of copying their parts, and bulk removals write tombstones.
    pub(super) fn has_cheap_removals(self) -> bool {
        self.rules >= Rules::Level5
    }
}

/// A stack of frames. Changes are recorded in the top frame, which keeps the previous state of each changed part.
#[derive(Debug, Clone)]
#[expect(clippy::box_collection, reason = "every collection has one, and nearly all are empty")]
pub(crate) struct Frames<F>(Option<Box<Vec<F>>>);

impl<F> Default for Frames<F> {
    fn default() -> Self {
        Frames(None)
    }
}

impl<F> Frames<F> {
    pub(crate) fn push(&mut self, frame: F) {
        self.0.get_or_insert_with(|| Box::new(Vec::with_capacity(1))).push(frame);
    }

    /// The frame that records changes, if there is one.
    pub(crate) fn top(&mut self) -> Option<&mut F> {
        self.0.as_mut()?.last_mut()
    }

    /// Like [`Frames::top`], for reading.
    pub(crate) fn last(&self) -> Option<&F> {
        self.0.as_ref()?.last()
    }

    /// Removes the top frame, which must exist.
    pub(crate) fn pop(&mut self) -> F {
        let frames = self.0.as_mut().expect("only a begun frame is undone");
        let frame = frames.pop().expect("an empty stack is dropped");
        if frames.is_empty() {
            self.0 = None;
        }
        frame
    }

    /// Removes all frames.
    pub(crate) fn take(&mut self) -> Vec<F> {
        self.0.take().map_or(Vec::new(), |frames| *frames)
    }
}

/// A collection whose changes can be undone, in time proportional to the size of the changes.
pub(crate) trait Undoable {
    /// Begins a frame. `epoch` (see `undo`) differs from the epochs of the collection's other open frames. It may equal
    /// the epoch of a frame that was undone.
    fn begin_frame(&mut self, epoch: Epoch);
    /// Restores the state at the beginning of the top frame, and removes the frame. This also restores how the
    /// collection was divided into parts.
    fn undo_frame(&mut self);
    /// Removes all frames, and keeps the changes.
    fn drop_frames(&mut self);
}

/// The elements that an undo has removed, and the elements that it has restored. Callers use them to update indexes. An
/// unchanged element may be in both lists.
pub(crate) struct Exchanged<T> {
    pub(crate) removed: Vec<T>,
    pub(crate) restored: Vec<T>,
}
