//! The pub/sub subscriptions on this member, and the delivery of messages to the subscribers.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use quorate_redis::cost::MatchMeter;
use quorate_redis::reply::Data;
use quorate_tasks as tasks;

use super::patterns::Patterns;
use super::subscriber::{Message, SubscriberHandle, Subscription};

/// How many deliveries a message resulted in.
pub(super) struct Deliveries {
    /// The number of attempted deliveries: one for each pair of subscriber and matching subscription.
    pub(super) attempted: usize,
    /// Like `attempted`, but without deliveries to connections that are gone or too slow.
    pub(super) accepted: usize,
}

/// The subscriptions of all connections.
#[derive(Default)]
pub(super) struct SubscriptionTable {
    all: BTreeMap<Subscription, BTreeMap<u64, SubscriberHandle>>,
    /// The patterns in `all`, except for patterns whose subscribers are being disconnected.
    patterns: Patterns,
    /// The number of entries in `all`, by [`Subscription::kind`].
    counts: [usize; 3],
    /// The subscribers that have subscriptions, each with its own counts.
    subscribers: BTreeMap<u64, (SubscriberHandle, [usize; 3])>,
}

impl SubscriptionTable {
    pub(super) fn insert(&mut self, handle: &SubscriberHandle, subscription: Subscription) {
        let kind = subscription.kind();
        self.counts[kind] += usize::from(!self.all.contains_key(&subscription));
        if let Subscription::Pattern(pattern) = &subscription {
            self.patterns.insert(pattern);
        }
        let handles = self.all.entry(subscription).or_default();
        if handles.insert(handle.id, Arc::clone(handle)).is_none() {
            let new = || (Arc::clone(handle), [0; 3]);
            let (_, counts) = self.subscribers.entry(handle.id).or_insert_with(new);
            counts[kind] += 1;
        }
    }

    pub(super) fn remove(&mut self, id: u64, subscription: &Subscription) {
        let Some(handles) = self.all.get_mut(subscription) else { return };
        if handles.remove(&id).is_none() {
            return;
        }
        if handles.is_empty() {
            self.all.remove(subscription);
            self.counts[subscription.kind()] -= 1;
            if let Subscription::Pattern(pattern) = subscription {
                self.patterns.remove(pattern);
            }
        }
        if let Entry::Occupied(mut subscriber) = self.subscribers.entry(id) {
            let (_, counts) = subscriber.get_mut();
            counts[subscription.kind()] -= 1;
            if *counts == [0; 3] {
                subscriber.remove();
            }
        }
    }

    /// The number of different subscriptions, by [`Subscription::kind`].
    pub(super) fn counts(&self) -> [usize; 3] {
        self.counts
    }

    /// The number of subscribers of `subscription`.
    pub(super) fn subscribers(&self, subscription: &Subscription) -> usize {
        self.all.get(subscription).map_or(0, BTreeMap::len)
    }

    /// All subscriptions, each with its number of subscribers.
    pub(super) fn list(&self) -> Vec<(Subscription, usize)> {
        self.all.iter().map(|(subscription, all)| (subscription.clone(), all.len())).collect()
    }

    pub(super) fn disconnect_all(&self) {
        self.subscribers.values().for_each(|(handle, _)| handle.disconnect());
    }

    /// Disconnects the subscribers of `subscription`.
    pub(super) fn disconnect(&self, subscription: &Subscription) {
        self.all.get(subscription).into_iter().flatten().for_each(|(_, it)| it.disconnect());
    }

    /// Returns `channel` and the patterns that it matches. Patterns do not apply to the channels of SPUBLISH. If
    /// `meter` runs out of steps, no patterns are returned, and the subscribers of all patterns are disconnected.
    pub(super) fn matching(
        &mut self,
        channel: &Subscription,
        meter: &mut MatchMeter,
    ) -> Vec<Subscription> {
        let mut found = vec![channel.clone()];
        if let Subscription::Channel(name) = channel
            && !self.patterns.is_empty()
        {
            match self.patterns.matching(name, meter) {
                Ok(patterns) => found.extend(patterns.into_iter().map(Subscription::Pattern)),
                Err(_) => self.drop_patterns(),
            }
        }
        found
    }

    /// Disconnects the subscribers of patterns, and empties the index so that later messages are fast.
    fn drop_patterns(&mut self) {
        tracing::warn!("matching Redis patterns takes too long; disconnecting their subscribers");
        let of_patterns = self.subscribers.values().filter(|(_, [_, patterns, _])| *patterns > 0);
        of_patterns.for_each(|(handle, _)| handle.disconnect());
        let patterns = std::mem::take(&mut self.patterns);
        // Free the index on another thread, because it may have millions of patterns.
        if tokio::runtime::Handle::try_current().is_ok() {
            tasks::spawn_blocking(move || drop(patterns));
        }
    }

    /// Sends a message to the subscribers of `channel`.
    pub(super) fn publish(
        &mut self,
        channel: &Subscription,
        payload: &Data,
        meter: &mut MatchMeter,
    ) -> Deliveries {
        let matching = self.matching(channel, meter);
        let attempted = matching.iter().map(|it| self.subscribers(it)).sum();
        let mut accepted = 0;
        for (subscription, handles) in matching.iter().filter_map(|it| self.all.get_key_value(it)) {
            let message = || Message::Published {
                subscription: subscription.clone(),
                channel: Data::clone(channel.name()),
                payload: Data::clone(payload),
            };
            accepted += handles.values().filter(|it| it.send(message(), attempted)).count();
        }
        Deliveries { attempted, accepted }
    }
}
