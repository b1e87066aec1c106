//! Pub/sub, and clients that are blocked until a key exists, on this member.
//!
//! Each connection has a [`Subscriber`], which receives everything in order. A slow connection never delays
//! publishers or the apply loop: it is closed when too many bytes are queued for it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use quorate_redis::Notice;
use quorate_redis::glob;
use quorate_redis::reply::Data;
use tokio::sync::{Notify, mpsc};

use crate::memory::{Charge, Consumer};
use crate::{clock, tasks};

/// The maximum size of queued pub/sub messages per subscriber. A subscriber that exceeds it is disconnected.
const REDIS_PUBSUB_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The number of keys that a task handles before it yields to other clients. They take about a millisecond, and a
/// command may have millions.
pub const KEYS_AT_ONCE: usize = 1000;

/// What a connection is subscribed to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subscription {
    /// A channel.
    Channel(Data),
    /// A channel of SPUBLISH. These are separate from other channels, even with the same name.
    Shard(Data),
    /// All channels whose names match a pattern.
    Pattern(Data),
}

impl Subscription {
    /// The name or the pattern.
    pub fn name(&self) -> &Data {
        let (Subscription::Channel(name) | Subscription::Shard(name) | Subscription::Pattern(name)) =
            self;
        name
    }

    /// Whether messages to `channel` match. Patterns do not apply to the channels of SPUBLISH.
    pub fn receives(&self, channel: &Subscription) -> bool {
        match (self, channel) {
            (Subscription::Pattern(pattern), Subscription::Channel(name)) => {
                glob::fits(pattern, name)
            }
            _ => self == channel,
        }
    }

    /// 0 for a channel, 1 for a pattern, and 2 for a channel of SPUBLISH.
    pub fn kind(&self) -> usize {
        match self {
            Subscription::Channel(_) => 0,
            Subscription::Pattern(_) => 1,
            Subscription::Shard(_) => 2,
        }
    }

    /// The channel `name`; `is_sharded` selects those of SPUBLISH.
    pub fn in_channel(name: Data, is_sharded: bool) -> Subscription {
        if is_sharded { Subscription::Shard(name) } else { Subscription::Channel(name) }
    }
}

/// A message to a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// A message was published to a channel.
    Published {
        /// The subscription that matched.
        subscription: Subscription,
        /// The channel.
        channel: Data,
        /// The published message.
        payload: Data,
    },
    /// A key that the connection is blocked on may exist now.
    KeyReady,
    /// Like `KeyReady`, but all other connections that are blocked on the key were woken too.
    KeyReadyForAll,
    /// Messages were lost. [`Subscriber::is_slow`] now tells the connection to close.
    Lost,
}

impl Message {
    fn bytes(&self) -> usize {
        match self {
            Message::Published { channel, payload, .. } => channel.len() + payload.len() + 64,
            Message::KeyReady | Message::KeyReadyForAll | Message::Lost => 16,
        }
    }
}

/// The receiving end of a connection's messages.
#[derive(Debug)]
pub struct Subscriber {
    handle: SubscriberHandle,
    inbox: mpsc::UnboundedReceiver<(Message, Charge)>,
}

/// The sending end of a connection's messages.
type SubscriberHandle = Arc<Mailbox>;

#[derive(Debug)]
struct Mailbox {
    id: u64,
    sender: mpsc::UnboundedSender<(Message, Charge)>,
    waiting_bytes: AtomicUsize,
    is_slow: AtomicBool,
    /// How many times the connection was woken for a key and has not retried its command yet.
    wakeups: AtomicUsize,
    /// The sequence number of the connection's latest wait. All queues are sorted by it, so they agree on who is first.
    ticket: AtomicU64,
    memory: Consumer,
}

impl Mailbox {
    /// The position of this connection in `queue`, or as an error the position at which it belongs.
    fn find_in(&self, queue: &VecDeque<SubscriberHandle>) -> Result<usize, usize> {
        queue.binary_search_by_key(&self.ticket.load(Relaxed), |it| it.ticket.load(Relaxed))
    }

    /// Sends a message whose memory `sharers` connections share; false if the connection is gone or too slow.
    fn send(&self, message: Message, sharers: usize) -> bool {
        if self.is_slow.load(Relaxed) {
            return false;
        }
        let bytes = message.bytes();
        if self.waiting_bytes.fetch_add(bytes, Relaxed) + bytes > REDIS_PUBSUB_BYTES_MAX {
            self.is_slow.store(true, Relaxed);
        }
        let memory =
            Charge::holding(&self.memory, size_of::<(Message, Charge)>() + bytes / sharers);
        self.sender.send((message, memory)).is_ok()
    }
}

impl Subscriber {
    /// Waits for the next message. Never `None` before [`Subscriber::close`], because the subscriber owns a sender.
    pub async fn next(&mut self) -> Option<Message> {
        let (message, _) = self.inbox.recv().await?;
        self.handle.waiting_bytes.fetch_sub(message.bytes(), Relaxed);
        Some(message)
    }

    /// The next message, if one is queued.
    pub fn try_next(&mut self) -> Option<Message> {
        let (message, _) = self.inbox.try_recv().ok()?;
        self.handle.waiting_bytes.fetch_sub(message.bytes(), Relaxed);
        Some(message)
    }

    /// Refuses further messages.
    pub fn close(&mut self) {
        self.inbox.close();
    }

    /// Whether too many bytes are queued, here or in the connection's `unsent_bytes`. If so, the connection must be
    /// closed, because messages may be lost.
    pub fn is_slow(&self, unsent_bytes: usize) -> bool {
        self.handle.is_slow.load(Relaxed) || unsent_bytes > REDIS_PUBSUB_BYTES_MAX
    }
}

/// Database number and name of a key.
type Key = (usize, Data);

/// The keys that a connection is blocked on.
#[derive(Debug, Clone)]
pub struct AwaitedKeys {
    /// The number of their database.
    pub database: usize,
    /// Their names.
    pub keys: Vec<Data>,
    /// The consumer group, if the connection waits for entries of one.
    pub group: Option<Data>,
}

impl AwaitedKeys {
    /// The approximate memory of the connection's places in their queues.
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
    subscriptions: BTreeMap<Subscription, BTreeMap<u64, SubscriberHandle>>,
    /// The number of entries in `subscriptions`, by [`Subscription::kind`].
    counts: [usize; 3],
    /// The subscribers that have subscriptions, each with its number of subscriptions.
    subscribers: BTreeMap<u64, (SubscriberHandle, usize)>,
    /// Connections that are blocked on a key, in the order in which they started to wait. Each consumer group of the
    /// key has its own queue.
    waiting: BTreeMap<(usize, Data, Option<Data>), VecDeque<SubscriberHandle>>,
    /// The number of different keys in `waiting`.
    awaited_keys: usize,
    /// The blocked connections by their tickets.
    blocked: BTreeMap<u64, SubscriberHandle>,
}

impl Inner {
    /// The connections that receive messages to `channel`, each with the subscription that matches.
    fn receivers(
        &self,
        channel: &Subscription,
    ) -> impl Iterator<Item = (&Subscription, &SubscriberHandle)> {
        let named = self.subscriptions.get_key_value(channel).into_iter();
        // Patterns sort last.
        let first = Subscription::Pattern(Data::default());
        let patterns =
            self.subscriptions.range(first..).filter(move |(pattern, _)| pattern.receives(channel));
        let fitting = named.chain(patterns);
        fitting.flat_map(|(subscription, all)| all.values().map(move |it| (subscription, it)))
    }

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
    /// Number of wake-ups after which the connection has not retried its command yet.
    wakeups: AtomicUsize,
    /// Notified after each retry.
    retried: Notify,
}

/// How long other clients wait for a woken connection to retry its command.
const YIELD_MAX: Duration = Duration::from_millis(500);

impl PubSub {
    /// Creates a subscriber without subscriptions. `memory` is charged for its queue.
    pub fn subscriber(&self, memory: &Consumer) -> Subscriber {
        let (sender, inbox) = mpsc::unbounded_channel();
        let id = self.last_id.fetch_add(1, Relaxed);
        let handle = Arc::new(Mailbox {
            id,
            sender,
            waiting_bytes: AtomicUsize::new(0),
            is_slow: AtomicBool::new(false),
            wakeups: AtomicUsize::new(0),
            ticket: AtomicU64::new(0),
            memory: memory.clone(),
        });
        Subscriber { handle, inbox }
    }

    /// Adds a subscription.
    pub fn subscribe(&self, subscriber: &Subscriber, subscription: Subscription) {
        let mut inner = self.inner.lock();
        let handle = &subscriber.handle;
        inner.counts[subscription.kind()] +=
            usize::from(!inner.subscriptions.contains_key(&subscription));
        let handles = inner.subscriptions.entry(subscription).or_default();
        if handles.insert(handle.id, Arc::clone(handle)).is_none() {
            inner.subscribers.entry(handle.id).or_insert_with(|| (Arc::clone(handle), 0)).1 += 1;
        }
    }

    /// Removes a subscription.
    pub fn unsubscribe(&self, subscriber: &Subscriber, subscription: &Subscription) {
        let id = subscriber.handle.id;
        let mut inner = self.inner.lock();
        let Some(handles) = inner.subscriptions.get_mut(subscription) else { return };
        if handles.remove(&id).is_none() {
            return;
        }
        if handles.is_empty() {
            inner.subscriptions.remove(subscription);
            inner.counts[subscription.kind()] -= 1;
        }
        match inner.subscribers.get_mut(&id) {
            Some((_, count @ 2..)) => *count -= 1,
            _ => drop(inner.subscribers.remove(&id)),
        }
    }

    /// Makes all connections with subscriptions close, because they may have missed messages.
    pub fn disconnect_subscribers(&self) {
        for (handle, _) in self.inner.lock().subscribers.values() {
            if !handle.is_slow.swap(true, Relaxed) {
                handle.waiting_bytes.fetch_add(Message::Lost.bytes(), Relaxed);
                // Fails if the connection is closed already.
                handle.sender.send((Message::Lost, Charge::new(&handle.memory))).ok();
            }
        }
    }

    /// The number of subscribers of `channel` on this member.
    pub fn count_receivers(&self, channel: &Subscription) -> usize {
        self.inner.lock().receivers(channel).count()
    }

    /// Publishes a message to the subscribers of `channel` on this member, and returns their number.
    pub fn publish(&self, channel: &Subscription, payload: &Data) -> usize {
        let inner = self.inner.lock();
        let all: Vec<_> = inner.receivers(channel).collect();
        let is_sent = |(subscription, handle): &&(&Subscription, &SubscriberHandle)| {
            let message = Message::Published {
                subscription: Subscription::clone(subscription),
                channel: Data::clone(channel.name()),
                payload: Data::clone(payload),
            };
            handle.send(message, all.len())
        };
        all.iter().filter(is_sent).count()
    }

    /// The number of different subscriptions on this member, by [`Subscription::kind`].
    pub fn counts(&self) -> [usize; 3] {
        self.inner.lock().counts
    }

    /// All subscriptions on this member, with the number of subscribers.
    pub fn subscriptions(&self) -> Vec<(Subscription, usize)> {
        let inner = self.inner.lock();
        inner
            .subscriptions
            .iter()
            .map(|(subscription, all)| (subscription.clone(), all.len()))
            .collect()
    }

    /// Calls `visit` for each of `keys`. Releases the lock and yields after every [`KEYS_AT_ONCE`] of them.
    async fn for_each_key<K>(&self, keys: &[K], mut visit: impl FnMut(&mut Inner, &K)) {
        for (number, part) in keys.chunks(KEYS_AT_ONCE).enumerate() {
            if number > 0 {
                tokio::task::yield_now().await;
            }
            let mut inner = self.inner.lock();
            part.iter().for_each(|key| visit(&mut inner, key));
            // Hand the lock over, or the apply loop might not get it until the last part.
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

    /// Wakes the next connection after `subscriber` for each key, because `subscriber` waits for another data type. Not
    /// needed after [`Message::KeyReadyForAll`].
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

    /// `subscriber` has retried its command after a wake-up.
    pub fn mark_retried(&self, subscriber: &Subscriber) {
        let wakeups = &subscriber.handle.wakeups;
        if wakeups.fetch_update(Relaxed, Relaxed, |wakeups| wakeups.checked_sub(1)).is_ok() {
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

    /// Unblocks a connection that is being closed, without waiting: a task continues if there are many keys.
    pub fn unblock_closed(self: &Arc<Self>, subscriber: &Subscriber, keys: Arc<AwaitedKeys>) {
        let (pubsub, handle) = (Arc::clone(self), Arc::clone(&subscriber.handle));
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

    /// Delivers the notices of an applied entry.
    pub fn deliver(&self, notices: Vec<Notice>) {
        // The last key for which all blocked connections have been woken.
        let mut woken_key = None;
        for notice in notices {
            match notice {
                Notice::Message { channel, is_sharded, payload } => {
                    self.publish(&Subscription::in_channel(channel, is_sharded), &payload);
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
            }
        }
    }

    /// Wakes the connections that `key` may be ready for: the first of each queue, and with `is_for_all` also all
    /// others that are not consumers of a group. An entry goes to one consumer of a group, and [`PubSub::unblock`]
    /// wakes the next one.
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

    /// Wakes the first connection that is blocked on each key. If there are far more keys than connections, wakes each
    /// connection instead, because visiting the keys would delay the apply loop.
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
        assert_eq!(pubsub.count_receivers(&channel("news.a")), 2);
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
        // The first one took an element; there may be more.
        pubsub.unblock(&one, &awaited(&["a", "b"])).await;
        assert_eq!((other.try_next(), pubsub.blocked()), (Some(Message::KeyReady), 1));
    }

    /// Regression: a connection that waited for a list was woken for a sorted set, and no other one was.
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

    /// Regression: a client that pushed an element and immediately popped it stole it from a client blocked on the key.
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

    /// Regression: a connection that waited for a later entry of the stream blocked all others.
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

    /// Regression: all consumers of a group were woken for an entry, and any of them received it.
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
