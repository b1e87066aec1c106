//! A round-robin queue over shares. A *share* consists of the commands of one API, user and kind. A share with a long
//! backlog delays any other share by at most one item.

use std::collections::{BTreeMap, VecDeque};

use super::share::Share;

/// One queue for each share that has items, served round-robin.
pub(super) struct Turns<T> {
    /// The shares with items. The first one has the next turn.
    order: VecDeque<Share>,
    /// The items of each share. Empty queues are removed.
    queues: BTreeMap<Share, VecDeque<T>>,
    len: usize,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Turns { order: VecDeque::new(), queues: BTreeMap::new(), len: 0 }
    }
}

impl<T> Turns<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The number of items of `share`.
    pub(super) fn len_of(&self, share: Share) -> usize {
        self.queues.get(&share).map_or(0, VecDeque::len)
    }

    /// The shares with items, in the order of their turns.
    pub(super) fn shares(&self) -> impl Iterator<Item = Share> {
        self.order.iter().copied()
    }

    /// Appends an item to the queue of `share`.
    pub(super) fn push(&mut self, share: Share, item: T) {
        let queue = self.queues.entry(share).or_default();
        if queue.is_empty() {
            self.order.push_back(share);
        }
        queue.push_back(item);
        self.len += 1;
    }

    /// Puts an item back into the queue of `share`, just before the first item for which `is_earlier` returns false.
    pub(super) fn put_back(&mut self, share: Share, item: T, is_earlier: impl FnMut(&T) -> bool) {
        let queue = self.queues.entry(share).or_default();
        if queue.is_empty() {
            self.order.push_front(share);
        }
        queue.insert(queue.partition_point(is_earlier), item);
        self.len += 1;
    }

    /// The item that has the next turn.
    pub(super) fn front(&self) -> Option<&T> {
        self.front_of(*self.order.front()?)
    }

    pub(super) fn front_of(&self, share: Share) -> Option<&T> {
        self.queues.get(&share)?.front()
    }

    /// Takes the item that has the next turn.
    pub(super) fn pop(&mut self) -> Option<T> {
        self.pop_of(*self.order.front()?)
    }

    /// Takes the first item of `share`, which uses up its turn.
    pub(super) fn pop_of(&mut self, share: Share) -> Option<T> {
        let queue = self.queues.get_mut(&share)?;
        let item = queue.pop_front()?;
        self.len -= 1;
        let is_drained = queue.is_empty();
        self.end_turn(share);
        if is_drained {
            self.queues.remove(&share);
            self.order.pop_back();
        }
        Some(item)
    }

    /// Moves `share` to the end of the round-robin order.
    pub(super) fn end_turn(&mut self, share: Share) {
        if let Some(at) = self.order.iter().position(|other| *other == share) {
            self.order.remove(at);
            self.order.push_back(share);
        }
    }

    /// Removes the items for which `is_removed` holds, and returns them.
    pub(super) fn extract(&mut self, mut is_removed: impl FnMut(&T) -> bool) -> Vec<T> {
        let mut removed = Vec::new();
        self.queues.retain(|_, queue| {
            if queue.iter().any(&mut is_removed) {
                for item in std::mem::take(queue) {
                    if is_removed(&item) { removed.push(item) } else { queue.push_back(item) }
                }
            }
            !queue.is_empty()
        });
        self.order.retain(|share| self.queues.contains_key(share));
        self.len -= removed.len();
        removed
    }
}
