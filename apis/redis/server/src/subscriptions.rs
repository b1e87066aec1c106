//! The subscriptions of a connection, with their counts and their memory use.

use std::collections::BTreeSet;

use super::service::Subscription;

/// The memory that a subscription takes in addition to its name: in the connection, in the pub/sub broker, and in the
/// reply that confirms it.
const SUBSCRIPTION_BYTES: usize = 400;

/// The additional memory of a pattern, in the broker's index.
const PATTERN_BYTES: usize = 300;

/// A set of subscriptions. No operation except iteration takes linear time.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    all: BTreeSet<Subscription>,
    /// Indexed by [`Subscription::kind`].
    counts: [usize; 3],
    name_bytes: usize,
}

impl Subscriptions {
    /// Returns whether the subscription is new.
    pub(super) fn insert(&mut self, subscription: &Subscription) -> bool {
        let is_new = self.all.insert(subscription.clone());
        if is_new {
            self.counts[subscription.kind()] += 1;
            self.name_bytes += subscription.name().len();
        }
        is_new
    }

    /// Returns whether the subscription existed.
    pub(super) fn remove(&mut self, subscription: &Subscription) -> bool {
        let existed = self.all.remove(subscription);
        if existed {
            self.counts[subscription.kind()] -= 1;
            self.name_bytes -= subscription.name().len();
        }
        existed
    }

    pub(super) fn contains(&self, subscription: &Subscription) -> bool {
        self.all.contains(subscription)
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Subscription> {
        self.all.iter()
    }

    /// The subscriptions from `first` on, in order.
    pub(super) fn starting_at(&self, first: &Subscription) -> impl Iterator<Item = &Subscription> {
        self.all.range(first..)
    }

    /// The numbers of channels, patterns and sharded channels.
    pub(super) fn counts(&self) -> [usize; 3] {
        self.counts
    }

    /// The approximate memory use of the set.
    pub(super) fn bytes(&self) -> usize {
        let [_, patterns, _] = self.counts;
        self.name_bytes + self.len() * SUBSCRIPTION_BYTES + patterns * PATTERN_BYTES
    }
}
