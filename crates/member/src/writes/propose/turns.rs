//! Hierarchical fair queueing: at each level of a tree, the next turn goes to the child that has used the least.
//!
//! This is start-time fair queueing (Goyal, Vin and Cheng, 1996), with costs that may be charged afterwards. An idle
//! child saves up nothing: it starts level with the child that had the last turn.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// A node of the tree. Its own items precede those of its children.
pub(super) struct Turns<T> {
    items: VecDeque<T>,
    children: BTreeMap<u64, Turns<T>>,
    /// The children with items, from the one that has used the least.
    order: BTreeSet<Rank>,
    /// The number of items, including those of the children.
    len: usize,
    /// What this node and its children have been charged, in the parent's virtual time.
    used: Duration,
    /// The parent's `arrivals` when this node last began to wait.
    arrival: u64,
    /// Incremented whenever a child without items is changed.
    arrivals: u64,
    /// The virtual time: no child counts as having used less. Without it, `idle_user_saves_up_no_turns` fails.
    floor: Duration,
    /// Ties go to the oldest and the newest child in turn, so that a child need not wait for a whole crowd that arrived
    /// just before it and has not been charged yet.
    /// Without this, `fast_commands_pass_many_connections_with_slow_ones` fails.
    prefers_newest: bool,
}

/// The position of a child among those that wait. The fields are compared in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    used: Duration,
    arrival: u64,
    key: u64,
}

/// An item whose turn has come, and what was charged for it.
pub(super) struct Turn<T> {
    pub(super) item: T,
    cost: Duration,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Turns {
            items: VecDeque::new(),
            children: BTreeMap::new(),
            order: BTreeSet::new(),
            len: 0,
            used: Duration::ZERO,
            arrival: 0,
            arrivals: 0,
            floor: Duration::ZERO,
            prefers_newest: false,
        }
    }
}

impl<T> Turns<T> {
    /// The number of items at and below `path`.
    pub(super) fn len_of(&self, path: &[u64]) -> usize {
        path.iter().try_fold(self, |node, key| node.children.get(key)).map_or(0, |node| node.len)
    }

    /// Whether any child has items.
    pub(super) fn is_contended(&self) -> bool {
        !self.order.is_empty()
    }

    /// Queues `item` at `path`, behind the items for which `is_earlier` holds.
    pub(super) fn insert(&mut self, path: &[u64], item: T, is_earlier: impl Fn(&T) -> bool) {
        self.len += 1;
        match path {
            [] => self.items.insert(self.items.partition_point(is_earlier), item),
            [key, rest @ ..] => self.update(*key, |child| child.insert(rest, item, is_earlier)),
        }
    }

    /// Takes the next item and charges its `cost`. The item stays if its cost is `None`.
    pub(super) fn pop(&mut self, cost: impl Fn(&T) -> Option<Duration>) -> Option<Turn<T>> {
        let turn = if let Some(next) = self.items.front() {
            let cost = cost(next)?;
            Turn { item: self.items.pop_front()?, cost }
        } else {
            let next = self.next_child()?;
            let turn = self.update(next.key, |child| child.pop(cost))?;
            self.floor = next.used;
            self.prefers_newest = !self.prefers_newest;
            turn
        };
        self.len -= 1;
        self.used += turn.cost;
        Some(turn)
    }

    /// The waiting child that has used the least.
    fn next_child(&self) -> Option<Rank> {
        let oldest = *self.order.first()?;
        if !self.prefers_newest {
            return Some(oldest);
        }
        let last_tie = Rank { used: oldest.used, arrival: u64::MAX, key: u64::MAX };
        self.order.range(..=last_tie).next_back().copied()
    }

    /// Charges `cost` to each node on `path`.
    pub(super) fn charge(&mut self, path: &[u64], cost: Duration) {
        self.used += cost;
        if let [key, rest @ ..] = path {
            self.update(*key, |child| child.charge(rest, cost));
        }
    }

    /// Moves the items that are `expired` to `removed`. Also reduces each debt by `forgiven`, so that idle children can
    /// be forgotten, and a stream of new children cannot starve the others.
    pub(super) fn sweep(
        &mut self,
        forgiven: Duration,
        expired: &impl Fn(&T) -> bool,
        removed: &mut Vec<T>,
    ) {
        let before = removed.len();
        // Rebuild the queue without its expired items. For an empty queue, that frees the buffer.
        if self.items.is_empty() || self.items.iter().any(expired) {
            for item in std::mem::take(&mut self.items) {
                if expired(&item) { removed.push(item) } else { self.items.push_back(item) }
            }
        }
        self.floor += forgiven;
        for key in self.children.keys().copied().collect::<Vec<_>>() {
            self.update(key, |child| child.sweep(forgiven, expired, removed));
        }
        // Forget a child that has no items and no debt, and no children that do.
        self.children.retain(|_, child| {
            child.len > 0 || child.used > self.floor || !child.children.is_empty()
        });
        self.len -= removed.len() - before;
        debug_assert_eq!(
            self.len,
            self.items.len() + self.children.values().map(|child| child.len).sum::<usize>(),
            "`len` includes the items of the children"
        );
        debug_assert_eq!(
            self.order.len(),
            self.children.values().filter(|child| child.len > 0).count(),
            "each child with items has one rank"
        );
    }

    /// The rank of this node as the child `key` of its parent.
    fn rank(&self, key: u64) -> Rank {
        Rank { used: self.used, arrival: self.arrival, key }
    }

    /// Changes the child `key`, and keeps `order` consistent.
    fn update<R>(&mut self, key: u64, change: impl FnOnce(&mut Self) -> R) -> R {
        let child = self.children.entry(key).or_default();
        let was_waiting = self.order.remove(&child.rank(key));
        debug_assert_eq!(was_waiting, child.len > 0, "a child waits while it has items");
        if !was_waiting {
            self.arrivals += 1;
            child.arrival = self.arrivals;
        }
        // An idle child saves up nothing.
        child.used = child.used.max(self.floor);
        let result = change(child);
        if child.len > 0 {
            self.order.insert(child.rank(key));
        }
        result
    }
}
