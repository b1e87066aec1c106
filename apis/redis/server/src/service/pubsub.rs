//! Pub/sub on this member, and the waiting queues of clients that are blocked until a key exists.
//!
//! Each connection has a [`Subscriber`], which receives all its messages in order. A slow connection never delays
//! publishers or the apply loop. Instead, the connection is closed when too many bytes are queued for it. Subscribers
//! are also disconnected if matching their patterns or delivering messages to them would take too long.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use quorate_base::memory::Consumer;
use quorate_redis::Notice;
use quorate_redis::cost::MatchMeter;
use quorate_redis::reply::Data;
use quorate_tasks::{self as tasks, clock};
use tokio::sync::Notify;

use super::subscriber::{Message, Subscriber, SubscriberHandle, Subscription};
use super::subscriptions::SubscriptionTable;

/// The budget for matching patterns against the channel of one message that a client publishes: about 2 ms.
const MESSAGE_METER: MatchMeter = MatchMeter::new(1 << 20);

/// The budget for matching patterns against the channels of all messages in one log entry: about 70 ms.
const ENTRY_METER: MatchMeter = MatchMeter::new(1 << 25);

/// The maximum number of messages that one log entry queues for all subscribers together.
const ENTRY_DELIVERIES_MAX: usize = 2_000_000;

/// The number of keys that a task handles before it yields to other clients. This many keys take about a millisecond,
/// and a command may have millions of keys.
pub const KEYS_AT_ONCE: usize = 1000;

/// Database number and name of a key.
type Key = (usize, Data);

/// The keys that a connection is blocked on.
#[derive(Debug, Clone)]
pub struct AwaitedKeys {
    /// The number of their database.
    pub database: usize,
    /// Their names.
    pub keys: Vec<Data>,
    /// The consumer group, if the connection is waiting for stream entries as a member of a group.
    pub group: Option<Data>,
}

impl AwaitedKeys {
    /// The approximate memory that the connection takes in the waiting queues of these keys.
    pub fn bytes(&self) -> usize {
        self.keys.iter().map(|key| key.len() + 200).sum()
    }

    /// The name of the connection's queue for `key`.
    fn queue(&self, key: &Data) -> (usize, Data, Option<Data>) {
        (self.database, Data::clone(key), self.group.clone())
    }
}

#[derive(Default)]
struct Inner {
    subscriptions: SubscriptionTable,
    /// Connections that are blocked on a key, in the order in which they started to wait. Each consumer group of the
    /// key has its own queue.
    waiting: BTreeMap<(usize, Data, Option<Data>), VecDeque<SubscriberHandle>>,
    /// The number of different keys in `waiting`.
    awaited_keys: usize,
    /// The blocked connections, keyed by ticket (the sequence number of their wait).
    blocked: BTreeMap<u64, SubscriberHandle>,
}

impl Inner {
    /// The queues for `key`, each paired with whether it belongs to a consumer group.
    fn queues_for(&self, key: &Key) -> impl Iterator<Item = (bool, &VecDeque<SubscriberHandle>)> {
        let (database, name) = key;
        let queues = self.waiting.range((*database, Data::clone(name), None)..);
        let queues = queues.take_while(move |(it, _)| (it.0, &it.1) == (*database, name));
        queues.map(|((.., group), waiting)| (group.is_some(), waiting))
    }

    fn is_awaited(&self, database: usize, key: &Data) -> bool {
        self.queues_for(&(database, Data::clone(key))).next().is_some()
    }
}

/// The pub/sub broker of a member. It also wakes clients that are blocked on keys.
#[derive(Default)]
pub struct PubSub {
    inner: Mutex<Inner>,
    last_id: AtomicU64,
    /// Number of blocked connections.
    blocked: AtomicUsize,
    /// Number of wake-ups whose connections have not retried their commands yet.
    wakeups: AtomicUsize,
    /// Notified after each retry.
    retried: Notify,
}

/// How long other clients wait for a woken connection to retry its command.
const YIELD_MAX: Duration = Duration::from_millis(500);

impl PubSub {
    /// Creates a subscriber without subscriptions. `memory` is charged for its queue.
    pub fn subscriber(&self, memory: &Consumer) -> Subscriber {
        Subscriber::new(self.last_id.fetch_add(1, Relaxed), memory)
    }

    /// Adds a subscription.
    pub fn subscribe(&self, subscriber: &Subscriber, subscription: Subscription) {
        self.inner.lock().subscriptions.insert(&subscriber.handle, subscription);
    }

    /// Removes a subscription.
    pub fn unsubscribe(&self, subscriber: &Subscriber, subscription: &Subscription) {
        self.inner.lock().subscriptions.remove(subscriber.handle.id, subscription);
    }

    /// Makes all connections with subscriptions close, because they may have missed messages.
    pub fn disconnect_subscribers(&self) {
        self.inner.lock().subscriptions.disconnect_all();
    }

    /// The number of subscribers of `channel` on this member. If `is_excluded` returns true for a matching
    /// subscription, one of that subscription's subscribers is not counted.
    pub fn count_receivers(
        &self,
        channel: &Subscription,
        is_excluded: impl Fn(&Subscription) -> bool,
    ) -> usize {
        let mut meter = MESSAGE_METER;
        let subscriptions = &mut self.inner.lock().subscriptions;
        let matching = subscriptions.matching(channel, &mut meter);
        let count = |it| subscriptions.subscribers(it).saturating_sub(is_excluded(it).into());
        matching.iter().map(count).sum()
    }

    /// Publishes a message to the subscribers of `channel` on this member, and returns their number.
    pub fn publish(&self, channel: &Subscription, payload: &Data) -> usize {
        let mut meter = MESSAGE_METER;
        self.inner.lock().subscriptions.publish(channel, payload, &mut meter).accepted
    }

    /// The number of different subscriptions on this member, by [`Subscription::kind`].
    pub fn counts(&self) -> [usize; 3] {
        self.inner.lock().subscriptions.counts()
    }

    /// All subscriptions on this member, with the number of subscribers.
    pub fn subscriptions(&self) -> Vec<(Subscription, usize)> {
        self.inner.lock().subscriptions.list()
    }

    /// Calls `visit` for each of `keys`. Releases the lock and yields after every [`KEYS_AT_ONCE`] of them.
    async fn for_each_key<K>(&self, keys: &[K], mut visit: impl FnMut(&mut Inner, &K)) {
        for (number, part) in keys.chunks(KEYS_AT_ONCE).enumerate() {
            if number > 0 {
                tokio::task::yield_now().await;
            }
            let mut inner = self.inner.lock();
            part.iter().for_each(|key| visit(&mut inner, key));
            // Unlock fairly, or the apply loop might not get the lock until the last chunk of keys is done.
            MutexGuard::unlock_fair(inner);
        }
    }

    /// Adds `subscriber` to the queues for `keys`, after the connections that started to wait earlier. The caller must
    /// unblock it, even if this future is dropped.
    pub async fn block_on(&self, subscriber: &Subscriber, keys: &AwaitedKeys) {
        let handle = &subscriber.handle;
        let ticket = self.last_id.fetch_add(1, Relaxed);
        handle.ticket.store(ticket, Relaxed);
        self.inner.lock().blocked.insert(ticket, Arc::clone(handle));
        self.blocked.fetch_add(1, Relaxed);
        let join = |inner: &mut Inner, key: &Data| {
            inner.awaited_keys += usize::from(!inner.is_awaited(keys.database, key));
            let waiting = inner.waiting.entry(keys.queue(key)).or_default();
            // Queue the subscriber only once, even if the command contains the same key twice.
            if let Err(at) = handle.find_in(waiting) {
                waiting.insert(at, Arc::clone(handle));
            }
        };
        self.for_each_key(&keys.keys, join).await;
    }

    /// Whether a connection is blocked on `key` in database `number`.
    pub fn has_blocked(&self, number: usize, key: &[u8]) -> bool {
        let key = (number, Data::from(key));
        self.blocked() > 0 && self.inner.lock().queues_for(&key).next().is_some()
    }

    /// Wakes a blocked connection; false if it is gone.
    fn wake(&self, waiting: &SubscriberHandle) -> bool {
        self.wake_with(waiting, Message::KeyReady)
    }

    fn wake_with(&self, waiting: &SubscriberHandle, message: Message) -> bool {
        waiting.wakeups.fetch_add(1, Relaxed);
        self.wakeups.fetch_add(1, Relaxed);
        waiting.send(message, 1)
    }

    /// Passes a wake-up on: for each key, wakes the connection that is queued after `subscriber`. Called when
    /// `subscriber` was woken, but the key has a different data type than its command needs. Not needed after
    /// [`Message::KeyReadyForAll`].
    pub async fn pass_on(&self, subscriber: &Subscriber, keys: &AwaitedKeys) {
        let wake_next = |inner: &mut Inner, key: &Data| {
            if let Some(waiting) = inner.waiting.get(&keys.queue(key))
                && let Ok(at) = subscriber.handle.find_in(waiting)
            {
                // `any` stops at the first connection that is not gone.
                let _found = waiting.range(at + 1..).any(|handle| self.wake(handle));
            }
        };
        self.for_each_key(&keys.keys, wake_next).await;
    }

    /// Records that `subscriber` has retried its command after a wake-up.
    pub fn mark_retried(&self, subscriber: &Subscriber) {
        let wakeups = &subscriber.handle.wakeups;
        if wakeups.try_update(Relaxed, Relaxed, |wakeups| wakeups.checked_sub(1)).is_ok() {
            self.wakeups.fetch_sub(1, Relaxed);
            self.retried.notify_waiters();
        }
    }

    /// Waits until the connections that were woken for one of `keys` have retried their commands. They go first because
    /// they have waited longer than the caller.
    pub async fn yield_to_woken(&self, keys: impl Fn() -> Vec<(usize, Data)>) {
        if self.wakeups.load(Relaxed) == 0 {
            return;
        }
        let keys = keys();
        let until = clock::now() + YIELD_MAX;
        loop {
            let mut retried = std::pin::pin!(self.retried.notified());
            retried.as_mut().enable();
            let was_woken = |handle: &SubscriberHandle| handle.wakeups.load(Relaxed) > 0;
            let mut is_busy = false;
            let check = |inner: &mut Inner, key: &Key| {
                is_busy =
                    is_busy || inner.queues_for(key).any(|(_, all)| all.iter().any(was_woken));
            };
            self.for_each_key(&keys, check).await;
            if !is_busy
                || clock::now() >= until
                || tokio::time::timeout_at(until.into(), retried).await.is_err()
            {
                return;
            }
        }
    }

    /// Removes `subscriber` from the queues, and wakes the next connection for each key, in case elements are left.
    /// If this future is dropped, the caller must unblock the subscriber again.
    pub async fn unblock(&self, subscriber: &Subscriber, keys: &AwaitedKeys) {
        self.leave_queues(&subscriber.handle, keys).await;
    }

    /// Unblocks a connection that is being closed, without waiting. If there are many keys, a background task finishes
    /// the work.
    pub fn unblock_closed(self: &Arc<Self>, subscriber: &Subscriber, keys: Arc<AwaitedKeys>) {
        let pubsub = Arc::clone(self);
        let handle = Arc::clone(&subscriber.handle);
        let mut leave = Box::pin(async move { pubsub.leave_queues(&handle, &keys).await });
        // Finish in a task, unless there is no runtime because the process is exiting.
        if (&mut leave).now_or_never().is_none() && tokio::runtime::Handle::try_current().is_ok() {
            tasks::spawn("redis-unblock", leave);
        }
    }

    async fn leave_queues(&self, handle: &SubscriberHandle, keys: &AwaitedKeys) {
        let leave = |inner: &mut Inner, key: &Data| {
            let Entry::Occupied(mut queue) = inner.waiting.entry(keys.queue(key)) else { return };
            let Ok(at) = handle.find_in(queue.get()) else { return };
            queue.get_mut().remove(at);
            if queue.get().is_empty() {
                queue.remove();
                inner.awaited_keys -= usize::from(!inner.is_awaited(keys.database, key));
            } else {
                self.wake_first(queue.get());
            }
        };
        self.for_each_key(&keys.keys, leave).await;
        self.inner.lock().blocked.remove(&handle.ticket.load(Relaxed));
        self.blocked.fetch_sub(1, Relaxed);
        self.wakeups.fetch_sub(handle.wakeups.swap(0, Relaxed), Relaxed);
        self.retried.notify_waiters();
    }

    /// Number of keys that connections are blocked on.
    pub fn awaited_keys(&self) -> usize {
        self.inner.lock().awaited_keys
    }

    /// Number of blocked connections.
    pub fn blocked(&self) -> usize {
        self.blocked.load(Relaxed)
    }

    /// Delivers the notices (pub/sub messages and wake-ups) that an applied entry has produced.
    pub fn deliver(&self, notices: Vec<Notice>) {
        // The last key for which all blocked connections have been woken.
        let mut woken_key = None;
        let mut meter = ENTRY_METER;
        let mut deliveries = 0;
        // The subscriptions that have missed a message because the entry exceeded `ENTRY_DELIVERIES_MAX`.
        let mut skipped = BTreeSet::new();
        for notice in notices {
            match notice {
                Notice::Message { channel, is_sharded, payload } => {
                    let channel = Subscription::in_channel(channel, is_sharded);
                    let subscriptions = &mut self.inner.lock().subscriptions;
                    if deliveries < ENTRY_DELIVERIES_MAX {
                        deliveries +=
                            subscriptions.publish(&channel, &payload, &mut meter).attempted;
                        continue;
                    }
                    for subscription in subscriptions.matching(&channel, &mut meter) {
                        if skipped.insert(subscription.clone()) {
                            subscriptions.disconnect(&subscription);
                        }
                    }
                }
                Notice::Ready { database, key, is_for_all } => {
                    let key = (database, key);
                    if is_for_all && woken_key.as_ref() == Some(&key) {
                        continue;
                    }
                    if self.blocked() > 0 {
                        self.wake_for(&key, is_for_all);
                    }
                    woken_key = is_for_all.then_some(key);
                }
                Notice::Swapped => self.wake_all(),
                Notice::Accesses(_) | Notice::AllChanged => {}
            }
        }
    }

    /// Wakes the first connection in each queue for `key`. With `is_for_all`, also wakes all other connections that are
    /// not in a consumer group. A stream entry goes to only one consumer of a group, so one consumer is woken here, and
    /// [`PubSub::unblock`] wakes the next.
    fn wake_for(&self, key: &Key, is_for_all: bool) {
        for (is_group, waiting) in self.inner.lock().queues_for(key) {
            if is_for_all && !is_group {
                for handle in waiting {
                    self.wake_with(handle, Message::KeyReadyForAll);
                }
            } else {
                self.wake_first(waiting);
            }
        }
    }

    /// For each key, wakes the first connection that is blocked on it. If there are far more keys than connections,
    /// wakes every connection instead, because visiting all keys would delay the apply loop.
    pub fn wake_all(&self) {
        let inner = self.inner.lock();
        if inner.waiting.len() <= KEYS_AT_ONCE + 16 * inner.blocked.len() {
            inner.waiting.values().for_each(|waiting| self.wake_first(waiting));
            return;
        }
        for handle in inner.blocked.values() {
            self.wake_with(handle, Message::KeyReadyForAll);
        }
    }

    fn wake_first(&self, waiting: &VecDeque<SubscriberHandle>) {
        // `any` stops at the first connection that is not gone.
        let _found = waiting.iter().any(|handle| self.wake(handle));
    }
}

#[cfg(test)]
mod tests {
    use super::super::subscriber::REDIS_PUBSUB_BYTES_MAX;
    use super::*;

    fn data(text: &str) -> Data {
        Data::from(text.as_bytes())
    }

    fn channel(name: &str) -> Subscription {
        Subscription::Channel(data(name))
    }

    fn awaited(keys: &[&str]) -> AwaitedKeys {
        AwaitedKeys { database: 0, keys: keys.iter().map(|key| data(key)).collect(), group: None }
    }

    #[test]
    fn messages_reach_channel_and_pattern_subscribers() {
        let pubsub = PubSub::default();
        let mut one = pubsub.subscriber(&Consumer::unlimited());
        let mut other = pubsub.subscriber(&Consumer::unlimited());
        pubsub.subscribe(&one, channel("news.a"));
        pubsub.subscribe(&other, Subscription::Pattern(data("news.*")));
        assert_eq!(pubsub.count_receivers(&channel("news.a"), |_| false), 2);
        assert_eq!(pubsub.publish(&channel("news.a"), &data("x")), 2);
        assert_eq!(pubsub.publish(&channel("news.b"), &data("y")), 1);
        assert_eq!(pubsub.publish(&Subscription::Shard(data("news.a")), &data("z")), 0);
        let subscription = channel("news.a");
        let name = data("news.a");
        let payload = data("x");
        assert_eq!(
            one.try_next(),
            Some(Message::Published { subscription, channel: name, payload })
        );
        let by_pattern = other.try_next();
        let Some(Message::Published { subscription: Subscription::Pattern(_), .. }) = by_pattern
        else {
            panic!("{by_pattern:?}");
        };
        pubsub.unsubscribe(&one, &channel("news.a"));
        assert_eq!(pubsub.publish(&channel("news.a"), &data("x")), 1);
        assert_eq!(pubsub.subscriptions(), [(Subscription::Pattern(data("news.*")), 1)]);
    }

    #[test]
    fn slow_subscriber_is_disconnected() {
        let pubsub = PubSub::default();
        let subscriber = pubsub.subscriber(&Consumer::unlimited());
        pubsub.subscribe(&subscriber, channel("a"));
        let large = Data::from(vec![0; REDIS_PUBSUB_BYTES_MAX / 2]);
        assert_eq!((pubsub.publish(&channel("a"), &large), subscriber.is_slow(0)), (1, false));
        assert!(subscriber.is_slow(REDIS_PUBSUB_BYTES_MAX + 1));
        assert_eq!((pubsub.publish(&channel("a"), &large), subscriber.is_slow(0)), (1, true));
        assert_eq!(pubsub.publish(&channel("a"), &large), 0);
    }

    fn messages(count: usize) -> Vec<Notice> {
        vec![Notice::Message { channel: data("a"), is_sharded: false, payload: data("") }; count]
    }

    /// Regression: the apply loop compared each message of a script with each pattern.
    #[test]
    #[ignore = "slow"]
    fn subscribers_of_too_many_patterns_are_disconnected() {
        let pubsub = PubSub::default();
        let [greedy, modest] = [(); 2].map(|()| pubsub.subscriber(&Consumer::unlimited()));
        pubsub.subscribe(&modest, channel("a"));
        for number in 0..10_000 {
            pubsub.subscribe(&greedy, Subscription::Pattern(data(&format!("*{number}"))));
        }
        pubsub.deliver(messages(10));
        assert!(!greedy.is_slow(0));
        pubsub.deliver(messages(100_000));
        assert!(greedy.is_slow(0) && !modest.is_slow(0));

        let again = Subscription::Pattern(data("*7"));
        pubsub.subscribe(&modest, again.clone());
        pubsub.unsubscribe(&greedy, &again);
        assert_eq!(pubsub.publish(&channel("7"), &data("")), 1);
    }

    #[test]
    fn deliveries_of_an_entry_are_limited() {
        let pubsub = PubSub::default();
        let mut all = [(); 100].map(|()| pubsub.subscriber(&Consumer::unlimited()));
        all.iter().for_each(|subscriber| pubsub.subscribe(subscriber, channel("a")));
        // Only the first subscriber queues its messages, which saves memory.
        all[1..].iter_mut().for_each(Subscriber::close);
        let other = pubsub.subscriber(&Consumer::unlimited());
        pubsub.subscribe(&other, channel("b"));
        pubsub.deliver(messages(100_000));
        assert!(all[0].is_slow(0) && !other.is_slow(0));
        assert!(std::iter::from_fn(|| all[0].try_next()).count() < 21_000);
    }

    #[tokio::test]
    async fn key_wakes_the_connection_that_waits_longest() {
        let pubsub = PubSub::default();
        let mut one = pubsub.subscriber(&Consumer::unlimited());
        let mut other = pubsub.subscriber(&Consumer::unlimited());
        pubsub.block_on(&one, &awaited(&["a", "b"])).await;
        pubsub.block_on(&other, &awaited(&["a"])).await;
        let ready = |database| vec![Notice::Ready { database, key: data("a"), is_for_all: false }];
        pubsub.deliver(ready(1));
        assert_eq!((one.try_next(), other.try_next()), (None, None));
        pubsub.deliver(ready(0));
        assert_eq!((one.try_next(), other.try_next()), (Some(Message::KeyReady), None));
        // The first connection took an element, and more elements may be left.
        pubsub.unblock(&one, &awaited(&["a", "b"])).await;
        assert_eq!((other.try_next(), pubsub.blocked()), (Some(Message::KeyReady), 1));
    }

    /// Regression: when a key became a sorted set, a connection that was waiting for a list was woken, and no other
    /// connection was woken after it.
    #[tokio::test]
    async fn connection_that_waits_for_another_type_passes_the_key_on() {
        let pubsub = PubSub::default();
        let mut all = [
            pubsub.subscriber(&Consumer::unlimited()),
            pubsub.subscriber(&Consumer::unlimited()),
            pubsub.subscriber(&Consumer::unlimited()),
        ];
        for one in &all {
            pubsub.block_on(one, &awaited(&["a"])).await;
        }
        pubsub.deliver(vec![Notice::Ready { database: 0, key: data("a"), is_for_all: false }]);
        assert_eq!(all.each_mut().map(Subscriber::try_next), [Some(Message::KeyReady), None, None]);
        pubsub.pass_on(&all[0], &awaited(&["a", "other"])).await;
        assert_eq!(all.each_mut().map(Subscriber::try_next), [None, Some(Message::KeyReady), None]);
        pubsub.pass_on(&all[2], &awaited(&["a"])).await;
        assert_eq!(all.each_mut().map(Subscriber::try_next), [None, None, None]);
    }

    /// Regression: a client that pushed an element and immediately popped it got the element, although another client
    /// was already blocked on the key.
    #[tokio::test(start_paused = true)]
    async fn woken_connection_has_priority() {
        let pubsub = PubSub::default();
        let mut one = pubsub.subscriber(&Consumer::unlimited());
        let keys = || vec![(0, data("a"))];
        let is_free = || pubsub.yield_to_woken(keys).now_or_never();
        pubsub.block_on(&one, &awaited(&["a"])).await;
        assert!(is_free().is_some());
        assert!(pubsub.has_blocked(0, b"a") && !pubsub.has_blocked(1, b"a"));
        pubsub.deliver(vec![Notice::Ready { database: 0, key: data("a"), is_for_all: false }]);
        assert!(is_free().is_none());
        assert_eq!(one.try_next(), Some(Message::KeyReady));
        pubsub.mark_retried(&one);
        assert!(is_free().is_some());
        pubsub.deliver(vec![Notice::Ready { database: 0, key: data("a"), is_for_all: false }]);
        tokio::join!(pubsub.yield_to_woken(keys), async {
            pubsub.unblock(&one, &awaited(&["a"])).await
        });
        assert!(is_free().is_some() && !pubsub.has_blocked(0, b"a"));
    }

    /// Regression: a connection that was waiting for a later entry of a stream kept all other connections from being
    /// woken.
    #[tokio::test]
    async fn stream_entry_wakes_all_blocked_connections() {
        let pubsub = PubSub::default();
        let mut one = pubsub.subscriber(&Consumer::unlimited());
        let mut other = pubsub.subscriber(&Consumer::unlimited());
        pubsub.block_on(&one, &awaited(&["a"])).await;
        pubsub.block_on(&other, &awaited(&["a"])).await;
        pubsub.deliver(vec![Notice::Ready { database: 0, key: data("a"), is_for_all: true }]);
        assert_eq!(
            (one.try_next(), other.try_next()),
            (Some(Message::KeyReadyForAll), Some(Message::KeyReadyForAll))
        );
    }

    /// Regression: all consumers of a group were woken for an entry, and an arbitrary consumer received it.
    #[tokio::test]
    async fn stream_entry_wakes_the_consumer_that_waits_longest() {
        let pubsub = PubSub::default();
        let mut all = [(); 4].map(|()| pubsub.subscriber(&Consumer::unlimited()));
        let groups = [Some(data("x")), Some(data("x")), Some(data("y")), None];
        let keys = groups.map(|group| AwaitedKeys { group, ..awaited(&["a"]) });
        for (one, keys) in all.iter().zip(&keys) {
            pubsub.block_on(one, keys).await;
        }
        let ready = || vec![Notice::Ready { database: 0, key: data("a"), is_for_all: true }];
        pubsub.deliver(ready());
        let [one, next] = [Message::KeyReady, Message::KeyReadyForAll].map(Some);
        let woken = all.each_mut().map(Subscriber::try_next);
        assert_eq!(woken, [one.clone(), None, one.clone(), next]);
        pubsub.unblock(&all[0], &keys[0]).await;
        assert_eq!(all.each_mut().map(Subscriber::try_next), [None, one, None, None]);
    }

    /// Regression: a BLPOP with millions of keys blocked its thread for seconds, so that other clients lost leases.
    #[tokio::test]
    async fn wait_for_many_keys_yields_and_keeps_its_turn() {
        let pubsub = Arc::new(PubSub::default());
        let [mut first, mut second] = [(); 2].map(|()| pubsub.subscriber(&Consumer::unlimited()));
        let keys = (0..3 * KEYS_AT_ONCE).map(|key| data(&key.to_string())).chain([data("a")]);
        let many = Arc::new(AwaitedKeys { keys: keys.collect(), ..awaited(&[]) });
        let overtake = async {
            assert_eq!(pubsub.awaited_keys(), KEYS_AT_ONCE);
            pubsub.block_on(&second, &awaited(&["a", "a"])).await;
        };
        tokio::join!(biased; pubsub.block_on(&first, &many), overtake);
        assert_eq!(pubsub.awaited_keys(), many.keys.len());
        pubsub.deliver(vec![Notice::Ready { database: 0, key: data("a"), is_for_all: false }]);
        assert_eq!((first.try_next(), second.try_next()), (Some(Message::KeyReady), None));

        pubsub.deliver(vec![Notice::Swapped]);
        for one in [&mut first, &mut second] {
            assert_eq!([one.try_next(), one.try_next()], [Some(Message::KeyReadyForAll), None]);
        }

        // The connection is closed while it leaves the queues.
        assert!(pubsub.unblock(&first, &many).now_or_never().is_none());
        pubsub.unblock_closed(&first, many);
        assert_eq!(second.next().await, Some(Message::KeyReady));
        assert_eq!((pubsub.awaited_keys(), pubsub.blocked()), (1, 1));
    }
}
