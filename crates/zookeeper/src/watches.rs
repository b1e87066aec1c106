//! The watches of a set of connections, such as those of one worker thread.
//!
//! The table is not replicated, and watches end with their connection. A watch stores the zxid of the state that it was
//! set on and ignores changes up to that zxid. So a request can read the tree first and set its watch afterwards, while
//! notices are still queued.

use std::collections::{BTreeMap, BTreeSet, HashMap};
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
    /// The node, once.
    Data,
    /// A node that does not exist yet, once.
    Exist,
    /// The node and its children, once.
    Child,
    /// The node and its children.
    Persistent,
    /// The node and all below it, without [`EventKind::ChildrenChanged`].
    Recursive,
}

impl Watch {
    /// The watch that `addWatch` sets.
    ///
    /// # Errors
    /// When the mode does not exist.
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

    /// Whether a `checkWatches` or `removeWatches` request for `kind` includes this watch.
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

#[derive(Debug, Clone, Copy)]
struct Watcher {
    connection: u64,
    /// Changes up to and including this zxid are not reported.
    zxid: i64,
    watch: Watch,
}

/// Watches by path. Connections have numbers that the caller chooses.
#[derive(Debug, Default)]
pub struct Watches {
    paths: HashMap<Arc<str>, Vec<Watcher>>,
    connections: HashMap<u64, BTreeSet<Arc<str>>>,
    len: usize,
    recursive: usize,
}

impl Watches {
    /// The number of watches.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Sets a watch for changes after `zxid`.
    pub fn add(&mut self, connection: u64, path: &str, watch: Watch, zxid: i64) {
        let known = self.paths.get_key_value(path).map(|(path, _)| Arc::clone(path));
        let path = known.unwrap_or_else(|| path.into());
        let is_first = self.connections.entry(connection).or_default().insert(Arc::clone(&path));
        let watchers = self.paths.entry(path).or_default();
        // An earlier watch stays as it is, because it may still have to report earlier changes.
        let is_same = |it: &Watcher| (it.connection, it.watch) == (connection, watch);
        if !is_first && watchers.iter().any(is_same) {
            return;
        }
        if watchers.len() == watchers.capacity() {
            // Most paths have one watcher.
            watchers.reserve_exact(1 + watchers.len() / 2);
        }
        watchers.push(Watcher { connection, zxid, watch });
        self.len += 1;
        self.recursive += usize::from(watch == Watch::Recursive);
    }

    /// Sets the watch that `read` requested. `result` is its response, from the state at `zxid`.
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

    /// Restores the watches of a client that reconnected. Returns the events that the watches have missed, and sets the
    /// remaining watches.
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
        let mut events = Vec::new();
        for (watch, path) in all {
            let missed = match tree.read(caller, &Read::Exists { path, watch: false }) {
                Ok(Response::Stat(stat)) => watch.missed(Some(&stat), request.relative_zxid),
                Err(Code::NoNode) => watch.missed(None, request.relative_zxid),
                // The client must not learn what happened to this node.
                _ => None,
            };
            match missed {
                Some(kind) => events.push(Event { kind, path, zxid: -1, acl: &[] }),
                None => self.add(connection, path, watch, tree.zxid()),
            }
        }
        events
    }

    /// Whether a change may concern a watch. Costs a few look-ups, however many watches there are.
    pub fn may_concern(&self, change: &Change) -> bool {
        let is_watched = |path: &str| self.paths.contains_key(path);
        let mut above = &*change.path;
        let mut is_below_recursive = || {
            while above != "/" {
                above = crate::path::parent(above);
                if is_watched(above) {
                    return true;
                }
            }
            false
        };
        !self.is_empty()
            && (is_watched(&change.path)
                || change.parent_event().is_some_and(|event| is_watched(event.path))
                || self.recursive > 0 && is_below_recursive())
    }

    /// Reports a change once to each connection that watches it, and removes the one-shot watches that fired. The
    /// caller sends the event to those that [may see it](Event::is_visible_to).
    pub fn report(&mut self, change: &Change, deliver: &mut dyn FnMut(u64, &Event<'_>)) {
        if self.len == 0 {
            return;
        }
        let event = change.event();
        let mut connections = self.take_watchers(&event);
        if self.recursive > 0 {
            self.add_recursive(&event, &mut connections);
        }
        for event in [Some(event), change.parent_event()].into_iter().flatten() {
            if event.kind == EventKind::ChildrenChanged {
                connections = self.take_watchers(&event);
            }
            connections.sort_unstable();
            connections.dedup();
            connections.iter().for_each(|connection| deliver(*connection, &event));
        }
    }

    /// The connections with watches of the event's own path.
    fn take_watchers(&mut self, event: &Event<'_>) -> Vec<u64> {
        let mut connections = Vec::new();
        self.remove_where(event.path, |it| {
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
        let mut path = event.path;
        while path != "/" {
            path = crate::path::parent(path);
            let watchers = self.paths.get(path).into_iter().flatten();
            let hit = watchers.filter(|it| it.watch == Watch::Recursive && it.zxid < event.zxid);
            connections.extend(hit.map(|it| it.connection));
        }
    }

    /// Removes watchers of a path.
    fn remove_where(&mut self, path: &str, mut is_removed: impl FnMut(&Watcher) -> bool) {
        let Some(watchers) = self.paths.get_mut(path) else { return };
        let mut removed = Vec::new();
        watchers.retain(|it| {
            let goes = is_removed(it);
            if goes {
                removed.push(*it);
            }
            !goes
        });
        if removed.is_empty() {
            return;
        }
        // The connections that no longer watch the path. Usually few are removed, and many may be left.
        let mut gone: BTreeSet<u64> = removed.iter().map(|it| it.connection).collect();
        for left in watchers.iter() {
            gone.remove(&left.connection);
        }
        for connection in gone {
            if let Some(paths) = self.connections.get_mut(&connection) {
                paths.remove(path);
                if paths.is_empty() {
                    self.connections.remove(&connection);
                }
            }
        }
        self.recursive -= removed.iter().filter(|it| it.watch == Watch::Recursive).count();
        self.len -= removed.len();
        if watchers.is_empty() {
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
        let mut watchers = self.paths.get(path).into_iter().flatten();
        let has = watchers.any(|it| it.connection == connection && it.watch.is_of(kind));
        if has { Ok(()) } else { Err(Code::NoWatcher) }
    }

    /// `removeWatches`. The client generates the event for it.
    ///
    /// # Errors
    /// As [`Watches::check`].
    pub fn remove(&mut self, connection: u64, path: &str, kind: i32) -> Result<(), Code> {
        self.check(connection, path, kind)?;
        self.remove_where(path, |it| it.connection == connection && it.watch.is_of(kind));
        Ok(())
    }

    /// Removes the watches of a closed connection.
    pub fn close(&mut self, connection: u64) {
        for path in self.connections.get(&connection).cloned().unwrap_or_default() {
            self.remove_where(&path, |it| it.connection == connection);
        }
    }

    /// Reports what one-shot watches missed after notices were lost, for example because the member installed a
    /// snapshot. Returns the connections with persistent watches, which have to be closed, because their events are
    /// lost.
    pub fn catch_up(&mut self, tree: &Tree, deliver: &mut dyn FnMut(u64, &Event<'_>)) -> Vec<u64> {
        let mut lost = BTreeSet::new();
        let paths: BTreeSet<_> = self.paths.keys().cloned().collect();
        for path in paths {
            let now = tree.stat_and_acl(&path);
            let acl = now.as_ref().map_or(&[][..], |(_, acl)| acl);
            let mut events = BTreeSet::new();
            self.remove_where(&path, |it| {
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
        all.map(|(path, its)| (&**path, its.iter().map(|it| it.connection).collect())).collect()
    }

    /// The paths that each connection watches.
    pub fn by_connection(&self) -> BTreeMap<u64, BTreeSet<&str>> {
        let all = self.connections.iter();
        all.map(|(connection, paths)| (*connection, paths.iter().map(|path| &**path).collect()))
            .collect()
    }
}
