//! A B+-tree of [`Entry`] that counts live keys.
//!
//! Each inner node keeps a [`Summary`] of every child. So counting the live keys before a key takes O(log n), and
//! traversals can skip subtrees:
//! - Reads at the current revision skip subtrees that have only tombstones.
//! - A count at an earlier revision skips subtrees that have not changed since.
//! - Compaction skips subtrees that have no versions to remove.
//! - Eviction skips subtrees that have no cached pairs.
//! - A search by create revision skips subtrees that cannot contain a better match.
//!
//! Keys commonly arrive in ascending order. To keep the leaves full in that case, an insertion at the end of a full
//! leaf starts a new leaf instead of splitting the leaf in half.

use std::ops::{AddAssign, ControlFlow};

use super::creation_bounds::{ByCreation, CreationBounds};
use super::entry::Entry;
use super::leaf::{LEAF_ENTRIES_MAX, Leaf};

const CHILDREN_MAX: usize = 64;

/// Aggregate information about the entries of a subtree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// The number of live keys.
    pub(super) live: i64,
    /// The number of keys from which a compaction could remove versions.
    pub(super) garbage: i64,
    /// The number of keys with a cached pair.
    pub(super) cached: i64,
    /// The revision of the latest change.
    pub(super) modified: i64,
    /// The create revisions of the live keys.
    pub(super) created: CreationBounds,
}

impl Summary {
    fn of(entry: &Entry) -> Self {
        let latest = entry.latest();
        let is_live = latest.is_live();
        Summary {
            live: i64::from(is_live),
            garbage: i64::from(entry.has_garbage()),
            cached: i64::from(entry.cached_len() > 0),
            modified: latest.main,
            created: if is_live {
                CreationBounds::of(latest.create_revision)
            } else {
                CreationBounds::default()
            },
        }
    }
}

impl AddAssign for Summary {
    fn add_assign(&mut self, other: Self) {
        self.live += other.live;
        self.garbage += other.garbage;
        self.cached += other.cached;
        self.modified = self.modified.max(other.modified);
        self.created = self.created.and(other.created);
    }
}

/// The change of one entry.
#[derive(Debug, Clone, Copy)]
struct Change {
    before: Summary,
    after: Summary,
}

impl Change {
    /// Updates `summary`, the summary of `node`.
    fn apply_to(&self, summary: &mut Summary, node: &Node) {
        let Change { before, after } = self;
        summary.live += after.live - before.live;
        summary.garbage += after.garbage - before.garbage;
        summary.cached += after.cached - before.cached;
        debug_assert!(before.modified <= after.modified, "versions are only added at the end");
        summary.modified = summary.modified.max(after.modified);
        if before.created == after.created {
            return;
        }
        if summary.created.may_change_without(before.created) {
            summary.created = node.sum().created;
        } else {
            summary.created = summary.created.and(after.created);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Tree {
    root: Node,
    summary: Summary,
}

#[derive(Debug)]
enum Node {
    Leaf(Leaf),
    Inner(Vec<Child>),
}

#[derive(Debug)]
struct Child {
    /// All keys of this child are at or above `first`. Unspecified for the first child of a node.
    first: Box<[u8]>,
    summary: Summary,
    node: Node,
}

impl Default for Node {
    fn default() -> Self {
        Node::Leaf(Leaf::default())
    }
}

/// The keys from `start` (inclusive) to `end` (exclusive); without `end`, all keys from `start` on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span<'a> {
    pub(super) start: &'a [u8],
    pub(super) end: Option<&'a [u8]>,
}

impl Span<'_> {
    fn ends_before(&self, key: &[u8]) -> bool {
        self.end.is_some_and(|end| end <= key)
    }
}

/// What to do with an entry during a sweep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sweep {
    /// Keep it and continue.
    Keep,
    /// Remove it and continue.
    Remove,
    /// Stop. The next sweep has to start with this entry.
    Stop,
}

impl Tree {
    /// The summary of the whole tree.
    pub(super) fn summary(&self) -> Summary {
        self.summary
    }

    /// The entry of `key`.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Inner(children) => node = &children[child_of(children, key)].node,
                Node::Leaf(leaf) => return leaf.position(key).map(|at| &leaf[at]),
            }
        }
    }

    /// The number of live keys below `key`.
    pub(super) fn rank(&self, key: &[u8]) -> i64 {
        self.sum_below(key, |summary| summary.live)
    }

    /// Sums the field of the summary that `count` selects, over all entries below `key`.
    pub(super) fn sum_below(&self, key: &[u8], count: impl Fn(&Summary) -> i64) -> i64 {
        let mut sum = 0;
        let mut node = &self.root;
        loop {
            match node {
                Node::Inner(children) => {
                    let at = child_of(children, key);
                    sum += children[..at].iter().map(|child| count(&child.summary)).sum::<i64>();
                    node = &children[at].node;
                }
                Node::Leaf(leaf) => {
                    let before = &leaf[..leaf.lower_bound(key)];
                    return sum + before.iter().map(|it| count(&Summary::of(it))).sum::<i64>();
                }
            }
        }
    }

    /// Visits the entries of `span` in key order until `visit` breaks.
    ///
    /// Skips the subtrees that are not `wanted`, but visits all entries of the others.
    pub(super) fn visit(
        &self,
        span: Span<'_>,
        wanted: &impl Fn(&Summary) -> bool,
        visit: &mut impl FnMut(&Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if span.ends_before(span.start) {
            return ControlFlow::Continue(());
        }
        self.root.visit(span, wanted, visit)
    }

    /// Like [`Tree::visit`], in reverse order.
    pub(super) fn visit_backwards(
        &self,
        span: Span<'_>,
        wanted: &impl Fn(&Summary) -> bool,
        visit: &mut impl FnMut(&Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if span.ends_before(span.start) {
            return ControlFlow::Continue(());
        }
        self.root.visit_backwards(span, wanted, visit)
    }

    /// The live entry of `span` that `order` selects.
    pub(super) fn find(&self, span: Span<'_>, order: ByCreation) -> Option<&Entry> {
        let mut best = None;
        if !span.ends_before(span.start) {
            self.root.find(span, order, &mut best);
        }
        best.map(|(_, entry)| entry)
    }

    /// Changes the entry of `key`, which is inserted if it is missing.
    pub(super) fn upsert<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Entry) -> R) -> R {
        let upserted = self.root.upsert(key, change);
        match upserted.split {
            None => upserted.change.apply_to(&mut self.summary, &self.root),
            Some(right) => {
                let left = std::mem::take(&mut self.root);
                let left = Child { first: Box::default(), summary: left.sum(), node: left };
                self.root = Node::Inner(vec![left, right]);
                self.summary = self.root.sum();
            }
        }
        upserted.output
    }

    /// Changes the entry of `key`, if there is one.
    pub(super) fn update<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Entry) -> R,
    ) -> Option<R> {
        self.get(key)?;
        Some(self.upsert(key, change))
    }

    /// Calls `visit` for each entry at or after `from`, except in subtrees that are not `wanted`.
    ///
    /// Returns the key at which `visit` stopped; `None` at the end of the tree.
    pub(super) fn sweep(
        &mut self,
        from: &[u8],
        wanted: impl Fn(&Summary) -> bool,
        mut visit: impl FnMut(&mut Entry) -> Sweep,
    ) -> Option<Box<[u8]>> {
        let (summary, stopped) = self.root.sweep(from, &wanted, &mut visit);
        self.summary = summary;
        while let Node::Inner(children) = &mut self.root {
            match children.len() {
                0 => self.root = Node::default(),
                1 => self.root = children.pop().expect("it has one child").node,
                _ => break,
            }
        }
        stopped
    }
}

/// The result of [`Node::upsert`] for the parent node.
struct Upserted<R> {
    output: R,
    change: Change,
    split: Option<Child>,
}

impl Node {
    fn upsert<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Entry) -> R) -> Upserted<R> {
        match self {
            Node::Leaf(leaf) => upsert_leaf(leaf, key, change),
            Node::Inner(children) => {
                let at = child_of(children, key);
                let child = &mut children[at];
                let mut upserted = child.node.upsert(key, change);
                match upserted.split.take() {
                    None => upserted.change.apply_to(&mut child.summary, &child.node),
                    Some(right) => {
                        child.summary = child.node.sum();
                        upserted.split = insert_child(children, at + 1, right);
                    }
                }
                upserted
            }
        }
    }

    fn visit(
        &self,
        span: Span<'_>,
        wanted: &impl Fn(&Summary) -> bool,
        visit: &mut impl FnMut(&Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Node::Leaf(leaf) => {
                for entry in &leaf[leaf.lower_bound(span.start)..] {
                    if span.ends_before(entry.key()) {
                        return ControlFlow::Break(());
                    }
                    visit(entry)?;
                }
            }
            Node::Inner(children) => {
                let start = child_of(children, span.start);
                for (at, child) in children.iter().enumerate().skip(start) {
                    if at > start && span.ends_before(&child.first) {
                        return ControlFlow::Break(());
                    }
                    if wanted(&child.summary) {
                        child.node.visit(span, wanted, visit)?;
                    }
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn visit_backwards(
        &self,
        span: Span<'_>,
        wanted: &impl Fn(&Summary) -> bool,
        visit: &mut impl FnMut(&Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Node::Leaf(leaf) => {
                let end = span.end.map_or(leaf.len(), |end| leaf.lower_bound(end));
                for entry in leaf[..end].iter().rev() {
                    if entry.key() < span.start {
                        return ControlFlow::Break(());
                    }
                    visit(entry)?;
                }
            }
            Node::Inner(children) => {
                let last = span.end.map_or(children.len() - 1, |end| child_of(children, end));
                for (at, child) in children[..=last].iter().enumerate().rev() {
                    if wanted(&child.summary) {
                        child.node.visit_backwards(span, wanted, visit)?;
                    }
                    if at > 0 && *child.first <= *span.start {
                        return ControlFlow::Break(());
                    }
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Searches for an entry with a higher score than `best`. If several entries have the same score, any of them may
    /// be chosen.
    fn find<'t>(&'t self, span: Span<'_>, order: ByCreation, best: &mut Option<(i64, &'t Entry)>) {
        let beats = |score: i64, best: &Option<(i64, &Entry)>| {
            best.as_ref().is_none_or(|(other, _)| score > *other)
        };
        match self {
            Node::Leaf(leaf) => {
                let rest = leaf[leaf.lower_bound(span.start)..].iter();
                let live = rest.take_while(|entry| !span.ends_before(entry.key()));
                for entry in live.filter(|entry| entry.latest().is_live()) {
                    match order.score(entry.latest().create_revision) {
                        Some(score) if beats(score, best) => *best = Some((score, entry)),
                        Some(_) | None => {}
                    }
                }
            }
            Node::Inner(children) => {
                let first = child_of(children, span.start);
                let last = span.end.map_or(children.len() - 1, |end| child_of(children, end));
                let scored = children[first..=last.max(first)].iter().filter_map(|child| {
                    order.score_bound(&child.summary.created).map(|score| (score, child))
                });
                // Visit the most promising child first, because its result lets the search skip most of the other
                // children.
                let mut scored: Vec<(i64, &Child)> = scored.collect();
                scored.sort_by_key(|(score, _)| std::cmp::Reverse(*score));
                for (score, child) in scored {
                    if !beats(score, best) {
                        break;
                    }
                    child.node.find(span, order, best);
                }
            }
        }
    }

    fn sweep(
        &mut self,
        from: &[u8],
        wanted: &impl Fn(&Summary) -> bool,
        visit: &mut impl FnMut(&mut Entry) -> Sweep,
    ) -> (Summary, Option<Box<[u8]>>) {
        let stopped = match self {
            Node::Leaf(leaf) => sweep_leaf(leaf, from, visit),
            Node::Inner(children) => sweep_children(children, from, wanted, visit),
        };
        (self.sum(), stopped)
    }

    fn sum(&self) -> Summary {
        let mut sum = Summary::default();
        match self {
            Node::Leaf(leaf) => leaf.iter().for_each(|entry| sum += Summary::of(entry)),
            Node::Inner(children) => children.iter().for_each(|child| sum += child.summary),
        }
        sum
    }

    fn is_empty(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.is_empty(),
            Node::Inner(children) => children.is_empty(),
        }
    }

    /// Merges the right neighbor `right` into this node if the merged node would be at most three quarters full. Both
    /// nodes must have the same height.
    fn absorb(&mut self, right: &mut Child) -> bool {
        match (self, &mut right.node) {
            (Node::Leaf(left), Node::Leaf(more))
                if (left.len() + more.len()) * 4 <= LEAF_ENTRIES_MAX * 3 =>
            {
                left.append(more);
                true
            }
            (Node::Inner(left), Node::Inner(more))
                if (left.len() + more.len()) * 4 <= CHILDREN_MAX * 3 =>
            {
                left.append(more);
                true
            }
            (Node::Leaf(_) | Node::Inner(_), Node::Leaf(_) | Node::Inner(_)) => false,
        }
    }
}

fn upsert_leaf<R>(
    leaf: &mut Leaf,
    key: &[u8],
    change: impl FnOnce(&mut Entry) -> R,
) -> Upserted<R> {
    let at = match leaf.find(key) {
        Ok(at) => {
            let entry = leaf.entry_mut(at);
            let before = Summary::of(entry);
            let output = change(entry);
            let change = Change { before, after: Summary::of(entry) };
            return Upserted { output, change, split: None };
        }
        Err(at) => at,
    };
    let mut entry = Entry::new(key);
    let output = change(&mut entry);
    let change = Change { before: Summary::default(), after: Summary::of(&entry) };
    let split = leaf.insert(at, entry).map(|right| {
        let node = Node::Leaf(right);
        Child { first: first_key(&node), summary: node.sum(), node }
    });
    Upserted { output, change, split }
}

fn insert_child(children: &mut Vec<Child>, at: usize, child: Child) -> Option<Child> {
    children.insert(at, child);
    if children.len() <= CHILDREN_MAX {
        return None;
    }
    let middle = if at + 1 == children.len() { at } else { CHILDREN_MAX / 2 };
    let mut right = children.split_off(middle);
    let first = std::mem::take(&mut right[0].first);
    let node = Node::Inner(right);
    Some(Child { first, summary: node.sum(), node })
}

fn sweep_leaf(
    leaf: &mut Leaf,
    from: &[u8],
    visit: &mut impl FnMut(&mut Entry) -> Sweep,
) -> Option<Box<[u8]>> {
    let mut stopped = None;
    leaf.remove_if(leaf.lower_bound(from), |entry| {
        if stopped.is_some() {
            return false;
        }
        match visit(entry) {
            Sweep::Keep => false,
            Sweep::Remove => true,
            Sweep::Stop => {
                stopped = Some(entry.key().into());
                false
            }
        }
    });
    stopped
}

fn sweep_children(
    children: &mut Vec<Child>,
    from: &[u8],
    wanted: &impl Fn(&Summary) -> bool,
    visit: &mut impl FnMut(&mut Entry) -> Sweep,
) -> Option<Box<[u8]>> {
    let mut at = child_of(children, from);
    let mut stopped = None;
    while at < children.len() && stopped.is_none() {
        let child = &mut children[at];
        if !wanted(&child.summary) {
            at += 1;
            continue;
        }
        (child.summary, stopped) = child.node.sweep(from, wanted, visit);
        if child.node.is_empty() || (at > 0 && absorb_into_left(children, at)) {
            children.remove(at);
        } else {
            at += 1;
        }
    }
    stopped
}

/// Merges the child at `at` into its left neighbor if both are small. The caller removes the child.
fn absorb_into_left(children: &mut [Child], at: usize) -> bool {
    let (left, right) = children.split_at_mut(at);
    let left = &mut left[at - 1];
    let right = &mut right[0];
    if let Node::Inner(grandchildren) = &mut right.node {
        // After a merge, this grandchild is no longer the first child of its node, so its field `first` must be set.
        grandchildren[0].first.clone_from(&right.first);
    }
    let absorbed = left.node.absorb(right);
    if absorbed {
        left.summary += right.summary;
    }
    absorbed
}

fn first_key(node: &Node) -> Box<[u8]> {
    match node {
        Node::Leaf(leaf) => leaf[0].key().into(),
        Node::Inner(children) => children[0].first.clone(),
    }
}

/// The child that contains `key`, or would contain it.
fn child_of(children: &[Child], key: &[u8]) -> usize {
    children[1..].partition_point(|child| *child.first <= *key)
}

#[cfg(test)]
#[path = "tree_tests.rs"]
mod tests;
