//! The unsynced watchers of a hub, in the order in which they began to wait.
//!
//! Each step of the catch-up serves a bounded part of them. If it always began with the same slots, keys or revisions,
//! clients that keep creating watchers there would starve the others. So a watcher that has advanced goes to the end,
//! and the one at the front gets a step that starts at its own revision.

use std::collections::BTreeMap;

/// A queue of slots.
#[derive(Debug, Default)]
pub(super) struct Unsynced {
    by_ticket: BTreeMap<u64, u32>,
    waiting: BTreeMap<u32, Waiting>,
    next_ticket: u64,
}

#[derive(Debug)]
struct Waiting {
    ticket: u64,
    /// Whether a step has included the watcher since it last advanced.
    is_passed_over: bool,
}

impl Unsynced {
    /// The slots, beginning with the one that has waited longest.
    pub(super) fn iter(&self) -> impl Iterator<Item = u32> {
        self.by_ticket.values().copied()
    }

    pub(super) fn contains(&self, slot: u32) -> bool {
        self.waiting.contains_key(&slot)
    }

    /// Adds `slot` at the end, or moves it there.
    pub(super) fn push_back(&mut self, slot: u32) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.by_ticket.insert(ticket, slot);
        if let Some(before) = self.waiting.insert(slot, Waiting { ticket, is_passed_over: false }) {
            self.by_ticket.remove(&before.ticket);
        }
    }

    /// Returns whether `slot` was in the queue.
    pub(super) fn remove(&mut self, slot: u32) -> bool {
        let removed = self.waiting.remove(&slot);
        removed.and_then(|it| self.by_ticket.remove(&it.ticket)).is_some()
    }

    /// Notes that a step includes `slot`. If it then advances, [`Unsynced::push_back`] clears the note.
    pub(super) fn note_step(&mut self, slot: u32) {
        if let Some(waiting) = self.waiting.get_mut(&slot) {
            waiting.is_passed_over = true;
        }
    }

    /// Whether a step has included `slot` without advancing it, because it began with a watcher that is further behind.
    pub(super) fn is_passed_over(&self, slot: u32) -> bool {
        self.waiting.get(&slot).is_some_and(|it| it.is_passed_over)
    }
}
