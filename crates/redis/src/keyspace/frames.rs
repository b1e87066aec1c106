//! Undo frames: the earlier state that a collection keeps while a savepoint is open; see `undo`.

/// A stack of frames. A frame contains the previous state of the parts that changed while it was on top.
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
        self.0.get_or_insert_default().push(frame);
    }

    /// The frame that records changes, if there is one.
    pub(crate) fn top(&mut self) -> Option<&mut F> {
        self.0.as_mut()?.last_mut()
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
    /// Begins a frame. `epoch` is unique among the frames of this collection, but the epoch of an undone frame may be
    /// reused.
    fn begin_frame(&mut self, epoch: u64);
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
