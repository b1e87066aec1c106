//! Redis on this member: runs commands through the log, reads keys, and distributes pub/sub messages.
//!
//! An expired key disappears on all members at the same position in the log. If this member's clock is slightly ahead,
//! a read may find a key that has expired by that clock but not yet in the log. The member then writes an empty entry
//! before it replies. The timestamp of that entry expires all such keys on every member.
//!
//! | file | contents |
//! |---|---|
//! | `clock` | the time by which keys expire, and the time of day; the leader sets both |
//! | `endpoints` | addresses of the members, for Sentinel and cluster clients |
//! | `eviction` | removing keys when memory is nearly full |
//! | `invalidations` | the queue of messages that invalidate a client's cache |
//! | `local_state` | this member's data for Redis besides the keys |
//! | `missed` | which members have missed pub/sub messages |
//! | `patterns` | finding the subscribed patterns that a channel matches |
//! | `pipeline` | splitting pipelines into short log entries, and proposing deferred commands again |
//! | `publish` | messages to the subscribers of other members |
//! | `pubsub` | pub/sub, and clients that are blocked on keys |
//! | `read` | reads of keys; long ones run on another thread |
//! | `room` | the limit of what scripts may store |
//! | `subscriber` | the queue of a connection's messages |
//! | `subscriptions` | who is subscribed to what, and delivering a message to them |
//! | `tracking` | which clients may have cached which keys |
//! | `usage` | which keys are used, for LRU and LFU eviction |

mod clock;
mod endpoints;
mod eviction;
mod invalidations;
mod local_state;
mod missed;
mod patterns;
mod pipeline;
mod publish;
mod pubsub;
mod read;
mod room;
mod subscriber;
mod subscriptions;
mod tracking;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use quorate_redis::ScriptStats;
use quorate_redis::reply::{Data, Reply};

pub(super) use clock::{ClockUpdate, RedisClock};
pub use endpoints::SWITCH_CHANNEL;
pub use invalidations::{Invalidation, InvalidationQueue};
pub(super) use local_state::LocalRedisState;
pub use local_state::{RedisAddresses, RedisMember, RedisPort, RedisStats};
pub use pipeline::WrittenPart;
pub use pubsub::{AwaitedKeys, KEYS_AT_ONCE, PubSub};
pub use subscriber::{Message, REDIS_PUBSUB_BYTES_MAX, Subscriber, Subscription};
pub use tracking::{TrackingOptions, TrackingStats, TrackingTable};

use super::{Client, Error, Member};
use crate::level::{V0_3, V0_4};
use crate::memory::Consumer;
use crate::pb::quorate::command::RedisCommands;
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::peer::{RedisStatusReply, Subscriptions};
use crate::raft::{RedisTotals, Store};
use crate::state::{ModelKind, Response};
use crate::{limits, tasks};

impl Member {
    /// The pub/sub broker, which also wakes blocked clients.
    pub fn pubsub(&self) -> &Arc<PubSub> {
        &self.redis.pubsub
    }

    /// The keys that this member's clients may have cached.
    pub fn tracking(&self) -> &Arc<TrackingTable> {
        &self.redis.tracking
    }

    /// Whether the cluster has reached feature level 3, which client-side caching and the expiry of fields need.
    pub fn has_redis_level_3(&self) -> bool {
        self.node.peers().version().cluster_version().level >= V0_4
    }

    /// Starts to notify the client `id` of changes, or replaces its options. `memory` is charged for its keys and
    /// prefixes. Returns false below feature level 3, because the leader might then drop the client's id from the
    /// commands that this member forwards.
    pub fn enable_tracking(
        &self,
        id: u64,
        options: TrackingOptions,
        prefixes: &[Data],
        memory: &Consumer,
    ) -> bool {
        if !self.has_redis_level_3() {
            return false;
        }
        self.state().redis(0, 0, 0).record_accesses();
        self.redis.tracking.enable(id, options, prefixes, memory);
        true
    }

    /// Executes commands through the log, and returns their replies. Returns `None` if a watched key has changed. A
    /// transaction is always written as one entry. Other commands may be split over several entries if they take long.
    ///
    /// # Errors
    /// See [`Member::propose`].
    pub async fn redis_write(
        &self,
        client: &Client,
        mut commands: RedisCommands,
    ) -> Result<Option<Vec<Reply>>, Error> {
        commands.is_transaction &= self.node.peers().version().cluster_version().level >= V0_3;
        let Some(mut all) = self.write_some(client, commands).await? else { return Ok(None) };
        while let Some(part) = all.deferred.pop_front() {
            let written = self.redis_write_part(client, part).await?;
            all.replies.extend(written.replies);
            written.deferred.into_iter().rev().for_each(|part| all.deferred.push_front(part));
        }
        Ok(Some(all.replies))
    }

    /// Proposes `commands` once, without retries. Returns the replies to the commands that were not deferred.
    async fn propose_redis(
        &self,
        client: &Client,
        mut commands: RedisCommands,
    ) -> Result<Option<Vec<Reply>>, Error> {
        let tracker = client.tracker();
        (commands.tracker, commands.tracks_reads) = (tracker.id, tracker.tracks_reads);
        if let Some(refusals) = self.refuse_expensive(&commands.commands).await {
            return Ok(Some(refusals));
        }
        match self.propose(client, Body::Redis(commands)).await?.outcome {
            Ok(Response::Redis(replies)) => Ok(replies),
            Ok(other) => unreachable!("unexpected response to a Redis command: {other:?}"),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Checks whether `client` has the permission for a Redis command in database `number`.
    ///
    /// # Errors
    /// The error that Redis returns if the client lacks the permission.
    pub fn permits_redis(
        &self,
        client: &Client,
        number: usize,
        arguments: &[Bytes],
    ) -> Result<(), quorate_redis::reply::Error> {
        if !self.is_auth_enabled() {
            return Ok(());
        }
        self.state().permits_redis(client.caller(), number, arguments)
    }

    /// All users with their roles; `None` while authentication is disabled.
    pub fn redis_users(&self) -> Option<Vec<(String, Vec<String>)>> {
        let state = self.state();
        let auth = state.auth();
        let with_roles = |name: String| {
            let roles = auth.roles_of(&name).unwrap_or_default();
            (name, roles)
        };
        auth.is_enabled().then(|| auth.user_names().into_iter().map(with_roles).collect())
    }

    /// Statistics of the Redis keys.
    pub fn redis_stats(&self) -> RedisStats {
        let totals = self.node.replica().state.summarize(|known| known.redis, RedisTotals::of);
        let peak_before = self.redis.bytes_peak.fetch_max(totals.bytes, Relaxed);
        RedisStats {
            bytes: totals.bytes,
            bytes_peak: peak_before.max(totals.bytes),
            bytes_max: totals.bytes_max,
            expired: totals.expired,
            expired_fields: totals.expired_fields,
            evicted: totals.evicted,
            hits: self.redis.hits.load(Relaxed),
            misses: self.redis.misses.load(Relaxed),
            keys: totals.keys,
        }
    }

    /// Statistics of the commands that scripts have called on this member. Every member executes all scripts.
    pub fn redis_script_stats(&self) -> ScriptStats {
        self.state().redis(0, 0, 0).script_stats()
    }

    /// Enables tracing for SLOWLOG: Redis commands that take at least `slow_us` microseconds are returned in
    /// `Reply::Traced`. `stopwatch` returns the time since some fixed moment.
    pub fn record_slow_redis(&self, slow_us: u64, stopwatch: fn() -> Duration) {
        self.state().redis(0, 0, 0).record_slow(slow_us, stopwatch);
    }

    /// A Redis setting that applies to all members; `None` if it was never changed.
    pub fn redis_setting(&self, name: &str) -> Option<String> {
        self.state().redis_setting(name).map(str::to_owned)
    }

    /// Whether a script with this checksum is stored and declares itself read-only.
    pub fn has_read_only_script(&self, checksum: &[u8]) -> bool {
        let script = self.state().redis(0, 0, 0).script(&checksum.to_ascii_lowercase());
        script.is_some_and(|source| quorate_redis::declares_reads_only(&source))
    }

    /// On the leader, detects corrections of wall clocks. Called several times per second.
    fn check_time_of_day(self: &Arc<Self>) {
        if self.redis.clock.is_due(&self.node) {
            let member = Arc::clone(self);
            tasks::spawn("redis-clock", async move {
                member.redis.clock.correct(&member.node).await;
            });
        }
    }

    /// The current time for Redis clients, in milliseconds since the Unix epoch. `EXAT` expires keys by the same clock.
    pub fn redis_now_ms(&self) -> u64 {
        let state = self.state();
        if self.has_redis_time(&state) {
            state.redis(0, self.node.clock_ms(), 0).unix_ms()
        } else {
            self.wall_clock.unix_ms()
        }
    }

    /// Whether the replicated state contains the time of day. The first Redis command in the log sets it to the time
    /// that the majority of wall clocks shows. Until then, the state only has the cluster clock, whose starting point
    /// came from the wall clock of a single leader.
    fn has_redis_time(&self, state: &Store) -> bool {
        let level = self.node.peers().version().cluster_version().level;
        level < V0_3 || state.uses_model(ModelKind::Redis)
    }

    /// The current time for Redis clients, in microseconds since the Unix epoch. Every call returns a different time,
    /// because clients use it to generate ids.
    pub async fn redis_unique_us(&self) -> u64 {
        if !self.has_redis_time(&self.state()) {
            self.wall_clock.majority_unix_ms(&self.node).await;
            self.wait_apply_idle().await;
        }
        // Add the microseconds of the local wall clock, so that two members are unlikely to return the same time.
        let now_us = self.redis_now_ms() * 1000 + crate::clock::unix_us() % 1000;
        let unique_us = |last_us| quorate_redis::unique_time_us(now_us, last_us);
        let last_us =
            self.redis.last_time_us.fetch_update(Relaxed, Relaxed, |last| Some(unique_us(last)));
        unique_us(last_us.unwrap_or_else(|last_us| last_us))
    }

    /// All subscriptions on the members that can be reached, with the number of subscribers.
    pub async fn all_subscriptions(&self) -> BTreeMap<Subscription, usize> {
        let others = self.other_members().into_iter().map(|id| async move {
            let peers = self.node.peers();
            peers.subscriptions(id, limits::REDIS_PUBLISH_TIMEOUT).await.unwrap_or_default()
        });
        let mut members = futures_util::future::join_all(others).await;
        members.push(self.local_subscriptions());
        let mut subscriptions = BTreeMap::new();
        for found in members.iter().flat_map(|member| &member.all) {
            let count: &mut usize =
                subscriptions.entry(local_state::decode_subscription(found)).or_default();
            *count += found.subscribers as usize;
        }
        subscriptions
    }

    pub(super) fn local_subscriptions(&self) -> Subscriptions {
        let subscriptions = self.redis.pubsub.subscriptions();
        let all = subscriptions
            .iter()
            .map(|(subscription, count)| local_state::encode_subscription(subscription, *count));
        Subscriptions { all: all.collect() }
    }

    /// The status of this member, for other members.
    pub(super) fn local_redis_status(&self) -> RedisStatusReply {
        RedisStatusReply {
            unix_ms: crate::clock::unix_ms(),
            endpoints: self.redis_endpoints(RedisPort::Commands).to_vec(),
            sentinel_endpoints: self.redis_endpoints(RedisPort::Sentinel).to_vec(),
        }
    }

    /// The index of the last applied entry. No write that this member has acknowledged has a higher index.
    ///
    /// `Replica::applied_index` cannot be used for this, because it is updated only after clients have received the
    /// outcomes of an entry.
    pub async fn acknowledged_index(&self) -> u64 {
        self.read_state().await.applied().map_or(0, |at| at.index)
    }

    /// A lower bound for the number of other members that have every acknowledged write.
    pub fn replicas_in_sync(&self) -> usize {
        self.replicas_with(self.node.committed_index())
    }

    /// A lower bound for the number of other members that have the log up to `index`. `index` must be committed. A
    /// follower only knows that a majority has that entry. The leader may know of more members.
    pub fn replicas_with(&self, index: u64) -> usize {
        let voters = self.node.members().iter().filter(|member| member.is_voter).count();
        // `entries_behind` counts from the end of the log, which is at or after the committed index. So subtracting it
        // from the committed index gives a lower bound for a member's progress.
        let committed = self.node.committed_index();
        let known = self.node.fault_tolerance().map_or(0, |fault_tolerance| {
            let own = self.identity().member_id.0;
            let others = fault_tolerance.members.iter().filter(|it| it.id != own);
            others.filter(|it| committed.saturating_sub(it.entries_behind) >= index).count()
        });
        // Report at least a majority. A majority always has every acknowledged write on disk, even if this member does
        // not know the progress of the other members.
        known.max(voters / 2)
    }

    fn other_members(&self) -> Vec<u64> {
        self.node.peers().responsive(self.node.members())
    }

    /// Starts expiry, eviction and the release of memory as necessary. Called several times per second.
    pub(super) fn maintain_redis(self: &Arc<Self>, client: &Client) {
        self.report_missed_messages();
        let (is_unused, has_garbage, has_expired, policy, excess) = {
            // Skip this check if the state is locked. The next check follows soon.
            let Some(state) = self.node.replica().state.try_read() else { return };
            let clock_ms = self.node.clock_ms();
            self.redis.bytes_peak.fetch_max(state.redis_bytes().0, Relaxed);
            (
                !state.uses_model(ModelKind::Redis),
                state.has_redis_garbage(),
                state.has_expired_redis_keys(clock_ms),
                state.redis_policy(),
                eviction::excess_bytes(&state),
            )
        };
        if is_unused {
            return;
        }
        self.evict_redis_keys(client, policy, excess);
        self.check_time_of_day();
        let is_due = self.node.is_leader() && (has_expired || !self.redis.clock.is_set(&self.node));
        if (has_garbage || is_due) && !self.redis.is_freeing.swap(true, Relaxed) {
            let member = Arc::clone(self);
            let client = client.clone();
            tasks::spawn("redis-upkeep", async move {
                if is_due {
                    member.expire_redis_keys(&client).await;
                }
                if has_garbage {
                    member.free_redis_garbage().await;
                }
                member.redis.is_freeing.store(false, Relaxed);
            });
        }
    }

    /// On the leader, writes one entry per batch of expired keys.
    async fn expire_redis_keys(&self, client: &Client) {
        // Leave keys that expire after this time to the next check. Otherwise the loop might never end while many keys
        // are expiring, and the memory of removed values is only freed after the loop ends.
        let until_ms = self.node.clock_ms();
        loop {
            if self.redis_write(client, RedisCommands::default()).await.is_err() {
                return;
            }
            let is_done = {
                let state = self.node.replica().state.read_async().await;
                !state.has_expired_redis_keys(until_ms)
            };
            if is_done || !self.node.is_leader() {
                return;
            }
            self.pause_maintenance().await;
        }
    }

    /// Frees the memory and the records of removed keys, in steps.
    async fn free_redis_garbage(&self) {
        loop {
            let garbage = self.node.replica().state.write_async().await.take_redis_garbage();
            if !garbage.is_empty() {
                let records = garbage.into_iter().flat_map(quorate_redis::Garbage::records);
                let freed = tasks::spawn_blocking(move || records.collect::<Vec<_>>());
                if let Ok(records) = freed.await {
                    self.node.replica().state.write_async().await.drop_redis_records(records);
                }
            }
            let step = self.node.replica().state.write_async().await.redis_step();
            // Also stop on a storage failure. There is no need to report it, because applying the next entry will stop
            // the member.
            if !matches!(step, Ok(true)) {
                return;
            }
            self.pause_maintenance().await;
        }
    }
}
