//! Client-side caching: which of this member's clients may have cached which keys (CLIENT TRACKING).
//!
//! Every member applies every write, so a member invalidates the caches of its own clients no matter where the write
//! was sent. As in Redis, keys are tracked by name, regardless of their database.
//!
//! **Invariant:** a read is registered before the next change of its key is delivered. A local read registers its keys
//! while it holds the state's lock. A log entry reports its reads and its changes together, in the order in which they
//! happened.
//!
//! Whenever exact bookkeeping would take too long, clients get [`Invalidation::All`] instead, and empty their caches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_base::memory::{Charge, Consumer};
use quorate_redis::reply::Data;
use quorate_redis::{Access, Notice};
use quorate_tasks as tasks;

use super::invalidations::{Invalidation, InvalidationQueue};
use super::pubsub::KEYS_AT_ONCE;

/// The memory of a tracked key or prefix in addition to its name, for each client that tracks it.
const ITEM_BYTES: usize = 250;

/// The maximum work for one log entry, or for the reads on one state of the keys: about 100 ms. A step is a lookup or a
/// message for a short key.
pub(super) const STEPS_MAX: usize = 200_000;

/// The steps that it takes to register a short key.
const REGISTER_STEPS: usize = 5;

/// Multiplies the `steps` for a short key by the length of `key`, because long keys take longer to compare.
fn steps_for(key: &[u8], steps: usize) -> usize {
    steps * (1 + key.len() / 256)
}

/// How a client wants to be notified.
pub struct TrackingOptions {
    /// The queue of the client's own connection.
    pub queue: Arc<InvalidationQueue>,
    /// REDIRECT: the id and the queue of the connection that gets the messages instead.
    pub redirect: Option<(u64, Arc<InvalidationQueue>)>,
    /// NOLOOP: the client is not notified of its own writes.
    pub skips_own_writes: bool,
}

/// The size of the table, for INFO.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrackingStats {
    /// Connections that have enabled tracking.
    pub clients: usize,
    /// Different keys.
    pub keys: usize,
    /// Keys, counted once for each client that tracks them.
    pub items: usize,
    /// Different prefixes.
    pub prefixes: usize,
}

struct TrackedClient {
    options: TrackingOptions,
    keys: BTreeSet<Data>,
    prefixes: Vec<Data>,
    /// The memory of `keys` and `prefixes`.
    bytes: usize,
    memory: Charge,
}

impl TrackedClient {
    fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.memory.hold(bytes);
    }

    fn send(&self, message: Invalidation) {
        let own = &self.options.queue;
        match &self.options.redirect {
            None => _ = own.push(message),
            Some((id, queue)) => {
                _ = queue.push(message) || own.push(Invalidation::RedirectBroken(*id))
            }
        }
    }
}

/// The changed keys with their databases, for each client and prefix.
type Broadcasts = BTreeMap<(u64, Data), BTreeSet<(Data, usize)>>;

#[derive(Default)]
struct Inner {
    /// By [id](quorate_redis::Tracker::id).
    clients: BTreeMap<u64, TrackedClient>,
    /// The clients that have read each key. It can briefly contain clients that were removed from `clients`.
    readers: BTreeMap<Data, BTreeSet<u64>>,
    /// The clients of each prefix, grouped by the length of the prefix.
    prefixes: BTreeMap<usize, BTreeMap<Data, BTreeSet<u64>>>,
    /// `tracking-table-max-keys`; 0 for no limit.
    keys_max: usize,
    /// The key that was evicted last. Evictions go round the table in the order of names.
    evicted: Data,
}

/// The keys and prefixes that the clients of this member track.
#[derive(Default)]
pub struct TrackingTable {
    inner: Mutex<Inner>,
    /// A copy of `Inner::keys_max`. Every new connection sets the limit, and should not wait for the lock to do so.
    keys_max: AtomicUsize,
}

impl TrackingTable {
    /// Adds the client `id`, or replaces its options. `prefixes` are added to the ones that the client has.
    pub(super) fn enable(
        &self,
        id: u64,
        options: TrackingOptions,
        prefixes: &[Data],
        memory: &Consumer,
    ) {
        let inner = &mut *self.inner.lock();
        let mut client = match inner.clients.remove(&id) {
            Some(client) => TrackedClient { options, ..client },
            None => TrackedClient {
                options,
                keys: BTreeSet::new(),
                prefixes: Vec::new(),
                bytes: 0,
                memory: Charge::new(memory),
            },
        };
        for prefix in prefixes {
            let same_length = inner.prefixes.entry(prefix.len()).or_default();
            if same_length.entry(Data::clone(prefix)).or_default().insert(id) {
                client.prefixes.push(Data::clone(prefix));
                client.set_bytes(client.bytes + prefix.len() + ITEM_BYTES);
            }
        }
        inner.clients.insert(id, client);
    }

    /// Removes the client `id`.
    pub fn disable(self: &Arc<Self>, id: u64) {
        let Some(client) = self.inner.lock().remove_client(id) else { return };
        let table = Arc::clone(self);
        let count = client.keys.len();
        run_aside(count, move || {
            let mut inner = table.inner.lock();
            for (at, key) in client.keys.iter().enumerate() {
                remove_from(&mut inner.readers, key, id);
                yield_lock(&mut inner, at);
            }
        });
    }

    /// Records that the client `id` has read `keys`. The caller must still hold the state's lock. The work is
    /// subtracted from `steps_left`. Once that reaches 0, the client's whole cache is invalidated instead.
    pub(super) fn register(&self, id: u64, keys: &[&Bytes], steps_left: &mut usize) {
        let mut inner = self.inner.lock();
        for (at, key) in keys.iter().enumerate() {
            if *steps_left == 0 {
                return inner
                    .clients
                    .get(&id)
                    .into_iter()
                    .for_each(|it| it.send(Invalidation::All));
            }
            *steps_left = steps_left.saturating_sub(inner.register(id, key));
            yield_lock(&mut inner, at);
        }
    }

    /// Registers the reads and reports the changes in a notice of an applied entry.
    pub(crate) fn deliver(&self, notice: &Notice) {
        let is_complete = match notice {
            Notice::Accesses(accesses) => self.inner.lock().deliver(accesses),
            Notice::AllChanged => false,
            Notice::Ready { .. } | Notice::Swapped | Notice::Message { .. } => true,
        };
        if !is_complete {
            self.invalidate_all();
        }
    }

    /// Tells all clients to empty their caches, and forgets all keys.
    pub(crate) fn invalidate_all(&self) {
        let mut inner = self.inner.lock();
        let readers = std::mem::take(&mut inner.readers);
        let mut keys = Vec::new();
        for client in inner.clients.values_mut() {
            client.send(Invalidation::All);
            if !client.keys.is_empty() {
                keys.push(std::mem::take(&mut client.keys));
                client.set_bytes(client.prefixes.iter().map(|it| it.len() + ITEM_BYTES).sum());
            }
        }
        drop(inner);
        run_aside(keys.iter().map(BTreeSet::len).sum(), move || drop((readers, keys)));
    }

    /// Sets the maximum number of keys; 0 for no limit. Only a limited number of keys is evicted right away. If the
    /// table is still too large, later reads evict the rest.
    pub fn set_keys_max(&self, keys_max: usize) {
        if self.keys_max.swap(keys_max, Relaxed) != keys_max {
            let mut inner = self.inner.lock();
            inner.keys_max = keys_max;
            inner.evict(KEYS_AT_ONCE);
        }
    }

    /// Evicts some keys if the table is above its limit. Returns whether it still is.
    pub fn shrink(&self) -> bool {
        let mut inner = self.inner.lock();
        inner.evict(KEYS_AT_ONCE);
        inner.keys_max != 0 && inner.readers.len() > inner.keys_max
    }

    /// The current size of the table.
    pub fn stats(&self) -> TrackingStats {
        let inner = self.inner.lock();
        TrackingStats {
            clients: inner.clients.len(),
            keys: inner.readers.len(),
            items: inner.clients.values().map(|client| client.keys.len()).sum(),
            prefixes: inner.prefixes.values().map(BTreeMap::len).sum(),
        }
    }
}

impl Inner {
    /// Removes a client and its prefixes, but leaves its keys in `readers`.
    fn remove_client(&mut self, id: u64) -> Option<TrackedClient> {
        let client = self.clients.remove(&id)?;
        for prefix in &client.prefixes {
            if let Some(same_length) = self.prefixes.get_mut(&prefix.len()) {
                remove_from(same_length, prefix, id);
                if same_length.is_empty() {
                    self.prefixes.remove(&prefix.len());
                }
            }
        }
        Some(client)
    }

    /// Records that the client `id` has read `key`. Returns the number of steps.
    fn register(&mut self, id: u64, key: &[u8]) -> usize {
        // The client is unknown if it belongs to another member.
        let Some(client) = self.clients.get_mut(&id) else { return 0 };
        if client.keys.contains(key) {
            return steps_for(key, 1);
        }
        let name = Data::from(key);
        client.set_bytes(client.bytes + key.len() + ITEM_BYTES);
        client.keys.insert(Data::clone(&name));
        self.readers.entry(name).or_default().insert(id);
        steps_for(key, REGISTER_STEPS) + self.evict(2)
    }

    /// Invalidates up to `count` keys, as long as the table is too large. Returns the number of steps.
    fn evict(&mut self, count: usize) -> usize {
        let mut steps = 0;
        for _ in 0..count {
            if self.keys_max == 0 || self.readers.len() <= self.keys_max || steps > STEPS_MAX {
                break;
            }
            let later = self.readers.range::<Data, _>((Excluded(&self.evicted), Unbounded));
            let Some((key, _)) = later.chain(&self.readers).next() else { break };
            let key = Data::clone(key);
            steps += self.invalidate(&key, 0);
            self.evicted = key;
        }
        steps
    }

    /// Notifies the clients that have read `key`, and stops tracking the key for them. Returns the number of steps.
    /// `writer` is the client that has changed the key.
    fn invalidate(&mut self, key: &Data, writer: u64) -> usize {
        let readers = self.readers.remove(key).unwrap_or_default();
        for id in &readers {
            let Some(client) = self.clients.get_mut(id) else { continue };
            client.keys.remove(key);
            client.set_bytes(client.bytes - key.len() - ITEM_BYTES);
            if *id != writer || !client.options.skips_own_writes {
                client.send(Invalidation::Key(Data::clone(key)));
            }
        }
        steps_for(key, 1 + readers.len())
    }

    /// Adds a changed key to the messages of all clients with a matching prefix. Returns the number of steps.
    fn broadcast(&self, change: &Access, broadcasts: &mut Broadcasts) -> usize {
        let mut steps = 0;
        for (length, same_length) in self.prefixes.range(..=change.key.len()) {
            steps += 1;
            let Some((prefix, ids)) = same_length.get_key_value(&change.key[..*length]) else {
                continue;
            };
            steps += steps_for(&change.key, ids.len());
            let is_skipped =
                |id: u64| id == change.tracker && self.clients[&id].options.skips_own_writes;
            for id in ids.iter().filter(|id| !is_skipped(**id)) {
                let keys = broadcasts.entry((*id, Data::clone(prefix))).or_default();
                keys.insert((Data::clone(&change.key), change.database));
            }
        }
        steps
    }

    /// Processes the accesses of a log entry. Returns false if that was given up because it took too many steps.
    fn deliver(&mut self, accesses: &[Access]) -> bool {
        if self.clients.is_empty() {
            return true;
        }
        let mut broadcasts = Broadcasts::new();
        let mut steps = 0;
        for access in accesses {
            if access.is_change {
                steps += self.invalidate(&access.key, access.tracker);
                steps += self.broadcast(access, &mut broadcasts);
            } else {
                steps += self.register(access.tracker, &access.key);
            }
            if steps > STEPS_MAX {
                return false;
            }
        }
        for ((id, _), keys) in broadcasts {
            self.clients[&id].send(Invalidation::Broadcast(keys.into_iter().collect()));
        }
        true
    }
}

/// Removes `id` from the clients of `name`, and `name` itself if it has no clients left.
fn remove_from(clients: &mut BTreeMap<Data, BTreeSet<u64>>, name: &[u8], id: u64) {
    if clients.get_mut(name).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
        clients.remove(name);
    }
}

/// Lets waiting threads take the lock after every [`KEYS_AT_ONCE`] keys. `at` is the position of the current key.
fn yield_lock(inner: &mut MutexGuard<'_, Inner>, at: usize) {
    if (at + 1).is_multiple_of(KEYS_AT_ONCE) {
        MutexGuard::bump(inner);
    }
}

/// Runs `work`, which handles `keys` keys. It runs on a blocking thread if there are many, unless the process is
/// exiting and has no runtime.
fn run_aside(keys: usize, work: impl FnOnce() + Send + 'static) {
    if keys > KEYS_AT_ONCE && tokio::runtime::Handle::try_current().is_ok() {
        tasks::spawn_blocking(work);
    } else {
        work();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(text: &str) -> Data {
        Data::from(text.as_bytes())
    }

    fn enable(table: &TrackingTable, id: u64, prefixes: &[Data]) -> Arc<InvalidationQueue> {
        let queue = Arc::<InvalidationQueue>::default();
        let memory = Consumer::unlimited();
        queue.open(&memory);
        let options =
            TrackingOptions { queue: Arc::clone(&queue), redirect: None, skips_own_writes: false };
        table.enable(id, options, prefixes, &memory);
        queue
    }

    fn access(key: &str, tracker: u64, is_change: bool) -> Access {
        Access { database: 0, key: data(key), tracker, is_change }
    }

    #[test]
    fn accesses_of_one_entry_take_effect_in_order() {
        let table = TrackingTable::default();
        let [early, late] = [1, 2].map(|id| enable(&table, id, &[]));
        let entry = vec![access("k", 1, false), access("k", 0, true), access("k", 2, false)];
        table.deliver(&Notice::Accesses(entry));
        let changed = Some(Invalidation::Key(data("k")));
        assert_eq!((early.try_next(), late.try_next()), (changed.clone(), None));
        table.deliver(&Notice::Accesses(vec![access("k", 0, true)]));
        assert_eq!((early.try_next(), late.try_next()), (None, changed));
    }

    #[test]
    fn entry_with_too_many_messages_invalidates_everything() {
        let table = TrackingTable::default();
        let queues: Vec<_> = (1..=100).map(|id| enable(&table, id, &[data("")])).collect();
        let changes = (0..STEPS_MAX / 100).map(|key| access(&key.to_string(), 0, true));
        table.deliver(&Notice::Accesses(changes.collect()));
        for queue in queues {
            assert_eq!([queue.try_next(), queue.try_next()], [Some(Invalidation::All), None]);
        }
    }

    #[test]
    fn reads_beyond_the_budget_invalidate_everything() {
        let table = TrackingTable::default();
        let queue = enable(&table, 1, &[]);
        let mut steps_left = REGISTER_STEPS;
        for key in ["k", "l", "m"] {
            table.register(1, &[&Bytes::from(key)], &mut steps_left);
        }
        assert_eq!([queue.try_next(), queue.try_next()], [Some(Invalidation::All), None]);
        assert_eq!(table.stats().keys, 1);
    }

    #[test]
    fn disabled_client_leaves_nothing_behind() {
        let table = Arc::new(TrackingTable::default());
        enable(&table, 1, &[data("a"), data("bc")]);
        let [k, l] = ["k", "l"].map(Bytes::from);
        table.register(1, &[&k, &k, &l], &mut { STEPS_MAX });
        assert_eq!(table.stats(), TrackingStats { clients: 1, keys: 2, items: 2, prefixes: 2 });
        table.disable(1);
        assert_eq!(table.stats(), TrackingStats { clients: 0, keys: 0, items: 0, prefixes: 0 });
    }
}
