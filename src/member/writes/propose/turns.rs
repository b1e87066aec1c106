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
    /// The `used`, `arrival` and key of each child with items.
    order: BTreeSet<(Duration, u64, u64)>,
    /// The number of items, including those of the children.
    len: usize,
    used: Duration,
    /// The parent's `arrivals` when this node last began to wait.
    arrival: u64,
    arrivals: u64,
    /// The virtual time: no child counts as having used less.
    floor: Duration,
    /// Ties go to the oldest and the newest child in turn, so that a child need not wait for a whole crowd that arrived
    /// just before it and has not been charged yet.
    prefers_newest: bool,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        let (items, children, order, len, used, arrival, arrivals, floor) = Default::default();
        Turns { items, children, order, len, used, arrival, arrivals, floor, prefers_newest: false }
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
    pub(super) fn pop(&mut self, cost: impl Fn(&T) -> Option<Duration>) -> Option<(T, Duration)> {
        let (item, cost) = if let Some(next) = self.items.front() {
            let cost = cost(next)?;
            (self.items.pop_front()?, cost)
        } else {
            let mut ties = self.order.range(..=(self.order.first()?.0, u64::MAX, u64::MAX));
            let &(used, _, key) = if self.prefers_newest { ties.next_back() } else { ties.next() }?;
            let taken = self.update(key, |child| child.pop(cost))?;
            self.floor = used;
            self.prefers_newest = !self.prefers_newest;
            taken
        };
        self.len -= 1;
        self.used += cost;
        Some((item, cost))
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
        if self.items.is_empty() || self.items.iter().any(expired) {
            for item in std::mem::take(&mut self.items) {
                if expired(&item) { removed.push(item) } else { self.items.push_back(item) }
            }
        }
        self.floor += forgiven;
        for key in self.children.keys().copied().collect::<Vec<_>>() {
            self.update(key, |child| child.sweep(forgiven, expired, removed));
        }
        self.children.retain(|_, it| it.len > 0 || it.used > self.floor || !it.children.is_empty());
        self.len -= removed.len() - before;
    }

    /// Changes the child `key`, and keeps `order` consistent.
    fn update<R>(&mut self, key: u64, change: impl FnOnce(&mut Self) -> R) -> R {
        let child = self.children.entry(key).or_default();
        if !self.order.remove(&(child.used, child.arrival, key)) {
            self.arrivals += 1;
            child.arrival = self.arrivals;
        }
        child.used = child.used.max(self.floor);
        let result = change(child);
        if child.len > 0 {
            self.order.insert((child.used, child.arrival, key));
        }
        result
    }
}
