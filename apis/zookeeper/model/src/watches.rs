//! The watches of a set of connections, such as those of one worker thread.
//!
//! The table of watches is not replicated, and a watch ends when its connection closes. A watch stores the zxid at
//! which the client's request read the tree, and ignores changes up to that zxid. So a request can read the tree first
//! and set its watch afterwards, even if notices of earlier changes are still queued.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::Code;
use crate::command::Caller;
use crate::notice::{Change, Event};
use crate::request::{Read, SetWatches};
use crate::response::{EventKind, Response, Stat};
use crate::tree::Tree;

/// What a connection watches at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watch {
    /// A one-shot watch on the node.
    Data,
    /// A one-shot watch on a node that does not exist yet.
    Exist,
    /// A one-shot watch on the node's list of children and on the node's deletion.
    Child,
    /// A persistent watch on the node and its list of children.
    Persistent,
    /// A persistent watch on the node and all its descendants. It does not report [`EventKind::ChildrenChanged`].
    Recursive,
}

impl Watch {
    /// The watch that `addWatch` sets.
    ///
    /// # Errors
    /// If `mode` is not a valid mode.
    pub fn from_mode(mode: i32) -> Result<Watch, Code> {
        match mode {
            0 => Ok(Watch::Persistent),
            1 => Ok(Watch::Recursive),
            _ => Err(Code::MarshallingError),
        }
    }

    fn is_one_shot(self) -> bool {
        matches!(self, Watch::Data | Watch::Exist | Watch::Child)
    }

    /// Whether the watch reports events of this `kind` for its own path.
    fn reports(self, kind: EventKind) -> bool {
        match kind {
            EventKind::Created | EventKind::DataChanged => self != Watch::Child,
            EventKind::Deleted => true,
            EventKind::ChildrenChanged => matches!(self, Watch::Child | Watch::Persistent),
        }
    }

    /// Whether a `checkWatches` or `removeWatches` request with the watcher type `kind` applies to this watch.
    fn is_of(self, kind: i32) -> bool {
        match kind {
            1 => self == Watch::Child,
            2 => matches!(self, Watch::Data | Watch::Exist),
            3 => true,
            4 => self == Watch::Persistent,
            _ => self == Watch::Recursive,
        }
    }

    /// The event that a one-shot watch has missed since `zxid`. `stat` is the current Stat of its node.
    fn missed(self, stat: Option<&Stat>, zxid: i64) -> Option<EventKind> {
        match (self, stat) {
            (Watch::Data | Watch::Child, None) => Some(EventKind::Deleted),
            (Watch::Data, Some(stat)) => (stat.mzxid > zxid).then_some(EventKind::DataChanged),
            (Watch::Child, Some(stat)) => (stat.pzxid > zxid).then_some(EventKind::ChildrenChanged),
            (Watch::Exist, Some(_)) => Some(EventKind::Created),
            _ => None,
        }
    }
}

/// All connections.
const ALL: RangeInclusive<u64> = 0..=u64::MAX;

/// The memory of a watch besides its path.
const WATCH_BYTES: usize = 200;

#[derive(Debug, Clone, Copy)]
struct Watcher {
    connection: u64,
    /// Changes up to and including this zxid are not reported.
    zxid: i64,
    watch: Watch,
}

/// What a connection watches.
#[derive(Debug, Default)]
struct Watched {
    paths: BTreeSet<Arc<str>>,
    /// The total length of the paths.
    path_bytes: usize,
}

/// Watches by path. The caller identifies each connection by a number of its choice.
///
/// Setting, finding or removing a connection's watch does not scan the other watchers of its path.
#[derive(Debug, Default)]
pub struct Watches {
    /// A number for each watched path.
    paths: HashMap<Arc<str>, u64>,
    last_path: u64,
    /// The zxid of each watch, by the number of its path and by its connection.
    watchers: BTreeMap<(u64, u64, Watch), i64>,
    connections: HashMap<u64, Watched>,
    /// The number of recursive watches for each path length. A change looks up only those ancestors whose path has one
    /// of these lengths, because hashing every ancestor of a deep path would take quadratic time.
    recursive: BTreeMap<usize, usize>,
}

impl Watches {
    /// The number of watches.
    pub fn len(&self) -> usize {
        self.watchers.len()
    }

    /// Whether there are no watches.
    pub fn is_empty(&self) -> bool {
        self.watchers.is_empty()
    }

    /// The approximate memory of a connection's watches. A path that several connections watch is counted in full for
    /// each connection.
    pub fn bytes_of(&self, connection: u64) -> usize {
        let watched = self.connections.get(&connection);
        watched.map_or(0, |it| it.path_bytes + it.paths.len() * WATCH_BYTES)
    }

    /// Sets a watch for changes after `zxid`.
    pub fn add(&mut self, connection: u64, path: &str, watch: Watch, zxid: i64) {
        let known = self.paths.get_key_value(path).map(|(path, at)| (Arc::clone(path), *at));
        let (path, number) = known.unwrap_or_else(|| {
            let path: Arc<str> = path.into();
            self.last_path += 1;
            self.paths.insert(Arc::clone(&path), self.last_path);
            (path, self.last_path)
        });
        // Keep an existing watch and its zxid, because it may still have to report earlier changes.
        let Entry::Vacant(place) = self.watchers.entry((number, connection, watch)) else { return };
        place.insert(zxid);
        if watch == Watch::Recursive {
            *self.recursive.entry(path.len()).or_default() += 1;
        }
        let watched = self.connections.entry(connection).or_default();
        let bytes = path.len();
        if watched.paths.insert(path) {
            watched.path_bytes += bytes;
        }
    }

    /// The watchers of the path with this `number` among `connections`.
    fn watchers(
        &self,
        number: u64,
        connections: RangeInclusive<u64>,
    ) -> impl Iterator<Item = Watcher> {
        let first = (number, *connections.start(), Watch::Data);
        let last = (number, *connections.end(), Watch::Recursive);
        let all = self.watchers.range(first..=last);
        #[cfg(test)]
        let all = all.inspect(|_| tests::VISITS.set(tests::VISITS.get() + 1));
        all.map(|(&(_, connection, watch), &zxid)| Watcher { connection, zxid, watch })
    }

    /// The watchers of `path` among `connections`.
    fn watchers_of(
        &self,
        path: &str,
        connections: RangeInclusive<u64>,
    ) -> impl Iterator<Item = Watcher> {
        self.paths.get(path).map(|number| self.watchers(*number, connections)).into_iter().flatten()
    }

    /// Sets the watch that `read` requested. `result` is the response to `read`, computed from the state at `zxid`.
    pub fn add_for(
        &mut self,
        connection: u64,
        read: &Read<'_>,
        result: Result<&Response<'_>, Code>,
        zxid: i64,
    ) {
        let (path, watch) = match (read, result) {
            (Read::Exists { path, watch: true }, Ok(_)) => (path, Watch::Data),
            (Read::Exists { path, watch: true }, Err(Code::NoNode)) => (path, Watch::Exist),
            (Read::GetData { path, watch: true }, Ok(_)) => (path, Watch::Data),
            (Read::GetChildren { path, watch: true, .. }, Ok(_)) => (path, Watch::Child),
            _ => return,
        };
        self.add(connection, path, watch, zxid);
    }

    /// Restores the watches of a client that reconnected. A watch that has missed an event is not set again; the event
    /// is returned instead. All other watches are set again.
    pub fn restore<'a>(
        &mut self,
        connection: u64,
        caller: &Caller,
        request: &SetWatches<'a>,
        tree: &Tree,
    ) -> Vec<Event<'a>> {
        let lists = [
            (Watch::Data, &request.data),
            (Watch::Exist, &request.exist),
            (Watch::Child, &request.child),
            (Watch::Persistent, &request.persistent),
            (Watch::Recursive, &request.recursive),
        ];
        let all =
            lists.into_iter().flat_map(|(watch, paths)| paths.iter().map(move |it| (watch, *it)));
        // Any node may differ from what the client has seen, if that was lost.
        let seen = if tree.has_skipped(request.relative_zxid) { -1 } else { request.relative_zxid };
        let mut events = Vec::new();
        for (watch, path) in all {
            let missed = match tree.read(caller, &Read::Exists { path, watch: false }) {
                Ok(Response::Stat(stat)) => watch.missed(Some(&stat), seen),
                Err(Code::NoNode) => watch.missed(None, seen),
                // Report no event, because the client may not read this node and must not learn what happened to it.
                _ => None,
            };
            match missed {
                Some(kind) => events.push(Event { kind, path, zxid: -1, acl: &[] }),
                None => self.add(connection, path, watch, tree.zxid()),
            }
        }
        events
    }

    /// Whether a change may trigger a watch. Takes a few lookups, however many watches there are.
    pub fn may_concern(&self, change: &Change) -> bool {
        let is_watched = |path: &str| self.paths.contains_key(path);
        !self.is_empty()
            && (is_watched(&change.path)
                || change.parent_event().is_some_and(|event| is_watched(event.path))
                || self.watchable_ancestors(&change.path).any(is_watched))
    }

    /// The ancestors of `path` whose paths have the same length as the path of some recursive watch.
    fn watchable_ancestors<'p>(&self, path: &'p str) -> impl Iterator<Item = &'p str> {
        let lens = self.recursive.range(1..path.len().max(1)).map(|(len, _)| *len);
        lens.filter(|len| *len == 1 || path.as_bytes()[*len] == b'/').map(|len| &path[..len])
    }

    /// Reports a change once to each connection that watches it, and removes the one-shot watches that fired. The
    /// caller sends the event only to the connections that [may see it](Event::is_visible_to).
    pub fn report(&mut self, change: &Change, deliver: &mut dyn FnMut(u64, &Event<'_>)) {
        if self.is_empty() {
            return;
        }
        let event = change.event();
        let mut connections = self.take_watchers(&event);
        self.add_recursive(&event, &mut connections);
        for event in [Some(event), change.parent_event()].into_iter().flatten() {
            if event.kind == EventKind::ChildrenChanged {
                connections = self.take_watchers(&event);
            }
            connections.sort_unstable();
            connections.dedup();
            connections.iter().for_each(|connection| deliver(*connection, &event));
        }
    }

    /// Returns the connections whose watches at the event's own path fire for the event. Also removes the one-shot
    /// watches that fired.
    fn take_watchers(&mut self, event: &Event<'_>) -> Vec<u64> {
        let mut connections = Vec::new();
        self.remove_where(event.path, ALL, |it| {
            let is_hit = it.zxid < event.zxid && it.watch.reports(event.kind);
            if is_hit {
                connections.push(it.connection);
            }
            is_hit && it.watch.is_one_shot()
        });
        connections
    }

    /// Adds the connections with recursive watches above the event's path.
    fn add_recursive(&self, event: &Event<'_>, connections: &mut Vec<u64>) {
        for path in self.watchable_ancestors(event.path) {
            let watchers = self.watchers_of(path, ALL);
            let hit = watchers.filter(|it| it.watch == Watch::Recursive && it.zxid < event.zxid);
            connections.extend(hit.map(|it| it.connection));
        }
    }

    /// Removes watchers of a path among `connections`.
    fn remove_where(
        &mut self,
        path: &str,
        connections: RangeInclusive<u64>,
        is_removed: impl FnMut(&Watcher) -> bool,
    ) {
        let Some(&number) = self.paths.get(path) else { return };
        let removed: Vec<Watcher> = self.watchers(number, connections).filter(is_removed).collect();
        for Watcher { connection, watch, .. } in removed {
            self.watchers.remove(&(number, connection, watch));
            if watch == Watch::Recursive
                && let Entry::Occupied(mut count) = self.recursive.entry(path.len())
            {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
            if self.watchers(number, connection..=connection).next().is_none()
                && let Some(watched) = self.connections.get_mut(&connection)
            {
                watched.paths.remove(path);
                watched.path_bytes -= path.len();
                if watched.paths.is_empty() {
                    self.connections.remove(&connection);
                }
            }
        }
        if self.watchers(number, ALL).next().is_none() {
            self.paths.remove(path);
        }
    }

    /// `checkWatches`.
    ///
    /// # Errors
    /// When the connection has no such watch, or the kind does not exist.
    pub fn check(&self, connection: u64, path: &str, kind: i32) -> Result<(), Code> {
        if !(1..=5).contains(&kind) {
            return Err(Code::MarshallingError);
        }
        let has = self.watchers_of(path, connection..=connection).any(|it| it.watch.is_of(kind));
        if has { Ok(()) } else { Err(Code::NoWatcher) }
    }

    /// Handles `removeWatches`. The server sends no event for the removal; the client generates that event itself.
    ///
    /// # Errors
    /// As [`Watches::check`].
    pub fn remove(&mut self, connection: u64, path: &str, kind: i32) -> Result<(), Code> {
        self.check(connection, path, kind)?;
        self.remove_where(path, connection..=connection, |it| it.watch.is_of(kind));
        Ok(())
    }

    /// Removes the watches of a closed connection.
    pub fn close(&mut self, connection: u64) {
        self.close_some(connection, usize::MAX);
    }

    /// Removes the watches of a closed connection from at most `paths_max` paths. Returns whether all its watches are
    /// gone.
    pub fn close_some(&mut self, connection: u64, paths_max: usize) -> bool {
        let paths = self.connections.get(&connection).into_iter().flat_map(|it| &it.paths);
        for path in paths.take(paths_max).cloned().collect::<Vec<_>>() {
            self.remove_where(&path, connection..=connection, |_| true);
        }
        !self.connections.contains_key(&connection)
    }

    /// Reports the events that one-shot watches have missed because notices were lost, for example when the member
    /// installed a snapshot. Returns the connections with persistent watches. The caller has to close these
    /// connections, because their missed events cannot be recovered.
    pub fn catch_up(&mut self, tree: &Tree, deliver: &mut dyn FnMut(u64, &Event<'_>)) -> Vec<u64> {
        let mut lost = BTreeSet::new();
        let paths: BTreeSet<_> = self.paths.keys().cloned().collect();
        for path in paths {
            let now = tree.stat_and_acl(&path);
            let acl = now.as_ref().map_or(&[][..], |(_, acl)| acl);
            let mut events = BTreeSet::new();
            self.remove_where(&path, ALL, |it| {
                let kind = it.watch.missed(now.as_ref().map(|(stat, _)| stat), it.zxid);
                events.extend(kind.map(|kind| (it.connection, kind)));
                lost.extend((!it.watch.is_one_shot()).then_some(it.connection));
                kind.is_some()
            });
            for (connection, kind) in events {
                deliver(connection, &Event { kind, path: &path, zxid: tree.zxid(), acl });
            }
        }
        lost.into_iter().collect()
    }

    /// The connections that watch each path.
    pub fn by_path(&self) -> BTreeMap<&str, BTreeSet<u64>> {
        let all = self.paths.iter();
        all.map(|(path, number)| {
            (&**path, self.watchers(*number, ALL).map(|it| it.connection).collect())
        })
        .collect()
    }

    /// The paths that each connection watches.
    pub fn by_connection(&self) -> BTreeMap<u64, BTreeSet<&str>> {
        let all = self.connections.iter();
        all.map(|(connection, it)| (*connection, it.paths.iter().map(|path| &**path).collect()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        /// The number of watchers that `Watches::watchers`, the only scan of the table, has visited on this thread.
        pub(super) static VISITS: Cell<u64> = const { Cell::new(0) };
    }

    /// Regression: each of these calls searched all watchers of the path.
    #[test]
    fn many_watchers_of_a_path_are_removed_in_linear_time() {
        const CONNECTIONS: u64 = 50_000;
        let mut watches = Watches::default();
        for connection in 0..CONNECTIONS {
            watches.add(connection, "/a", Watch::Data, 0);
            watches.add(connection, "/a", Watch::Child, 0);
        }
        for connection in 0..CONNECTIONS {
            VISITS.set(0);
            assert_eq!(watches.remove(connection, "/a", 1), Ok(()));
            assert_eq!(watches.bytes_of(connection), WATCH_BYTES + 2);
            watches.close(connection);
            assert_eq!(watches.bytes_of(connection), 0);
            // A few looks at the connection's two watches, and at whether the path has any other.
            assert!((1..=12).contains(&VISITS.get()), "{} watchers were visited", VISITS.get());
        }
        assert!(watches.is_empty() && watches.paths.is_empty());
    }

    #[test]
    fn connection_is_closed_in_steps() {
        let mut watches = Watches::default();
        ["/a", "/b", "/c"].iter().for_each(|path| watches.add(1, path, Watch::Exist, 0));
        assert_eq!((watches.close_some(1, 2), watches.len()), (false, 1));
        assert_eq!((watches.close_some(1, 2), watches.len()), (true, 0));
    }
}
