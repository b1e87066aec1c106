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
//! | `hooks`, `audit`, `metrics` | what the member calls; audit records; metrics |
//! | `lanes` | which commands may take long, for the queue of writes |
//! | `local_state` | this member's data for Redis besides the keys |
//! | `missed` | which members have missed pub/sub messages |
//! | `patterns` | finding the subscribed patterns that a channel matches |
//! | `peers` | calls to and from other members |
//! | `pipeline` | splitting pipelines into short log entries, and proposing deferred commands again |
//! | `publish` | messages to the subscribers of other members |
//! | `pubsub` | pub/sub, and clients that are blocked on keys |
//! | `read` | reads of keys; long ones run on another thread |
//! | `subscriber` | the queue of a connection's messages |
//! | `subscriptions` | who is subscribed to what, and delivering a message to them |
//! | `tracking` | which clients may have cached which keys |
//! | `upkeep` | background work |
//! | `usage` | which keys are used, for LRU and LFU eviction |

mod audit;
mod clock;
mod endpoints;
mod eviction;
mod hooks;
mod invalidations;
mod lanes;
mod local_state;
mod metrics;
mod missed;
mod patterns;
mod peers;
mod pipeline;
mod publish;
mod pubsub;
mod read;
mod subscriber;
mod subscriptions;
mod tracking;
mod upkeep;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_redis::reply::{Data, Reply};

pub use endpoints::SWITCH_CHANNEL;
pub use invalidations::{Invalidation, InvalidationQueue};
pub use local_state::LocalRedisState;
pub use local_state::{RedisAddresses, RedisMember, RedisPort, RedisStats};
pub(crate) use metrics::RedisClients;
pub use pipeline::WrittenPart;
pub use pubsub::{AwaitedKeys, KEYS_AT_ONCE, PubSub};
pub use subscriber::{Message, REDIS_PUBSUB_BYTES_MAX, Subscriber, Subscription};
pub use tracking::{TrackingOptions, TrackingStats, TrackingTable};

use quorate_base::memory::Consumer;
use quorate_member::{Client, Error, Member, wall_clock};
use quorate_proto::quorate::command::RedisCommands;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::peer::Subscriptions;
use quorate_raft::Node;
use quorate_state::{ModelKind, RedisTotals, Response, State};

/// What the member does for Redis clients, apart from speaking their protocol.
pub struct RedisService {
    member: Arc<Member>,
    node: Arc<Node>,
    local: Arc<LocalRedisState>,
}

/// Whether the replicated state contains the time of day. The first Redis command in the log sets it to the time that
/// the majority of wall clocks shows. Until then, the state only has the cluster clock, whose starting point came from
/// the wall clock of a single leader.
fn has_time(state: &State) -> bool {
    state.uses_model(ModelKind::Redis)
}

impl RedisService {
    /// The service of `member`.
    pub fn of(member: &Arc<Member>) -> Arc<RedisService> {
        let node = Arc::clone(member.node());
        let local = member.front_end();
        Arc::new(RedisService { member: Arc::clone(member), node, local })
    }

    /// The counters behind the metrics.
    pub fn counts(&self) -> &Arc<RedisClients> {
        &self.local.counts
    }

    /// Appends the metrics, if the API is enabled.
    pub fn render_metrics(&self, text: &mut String) {
        if self.counts().is_enabled.load(Relaxed) {
            let totals = self.node.state.summarize(|it| it.models.redis, RedisTotals::of);
            self.counts().render(self.within_share(totals), text);
        }
    }

    /// The pub/sub broker, which also wakes blocked clients.
    pub fn pubsub(&self) -> &Arc<PubSub> {
        &self.local.pubsub
    }

    /// The keys that this member's clients may have cached.
    pub fn tracking(&self) -> &Arc<TrackingTable> {
        &self.local.tracking
    }

    /// `totals` with the effective limit: `maxmemory` or Redis's share of the memory, whichever is reached first.
    fn within_share(&self, totals: RedisTotals) -> RedisTotals {
        totals.within(self.member.limits().redis_bytes)
    }

    /// Starts to notify the client `id` of changes, or replaces its options. `memory` is charged for its keys and
    /// prefixes.
    pub async fn enable_tracking(
        &self,
        id: u64,
        options: TrackingOptions,
        prefixes: &[Data],
        memory: &Consumer,
    ) {
        self.member.reads.state().await.redis(0, 0, 0).record_accesses();
        self.local.tracking.enable(id, options, prefixes, memory);
    }

    /// Executes commands through the log, and returns their replies. Returns `None` if a watched key has changed. A
    /// transaction is always written as one entry. Other commands may be split over several entries if they take long.
    ///
    /// # Errors
    /// See [`Writes::propose`](quorate_member::Writes::propose).
    pub async fn write(
        &self,
        client: &Client,
        commands: RedisCommands,
    ) -> Result<Option<Vec<Reply>>, Error> {
        let Some(mut all) = self.write_some(client, commands).await? else { return Ok(None) };
        while let Some(part) = all.deferred.pop_front() {
            let written = self.write_part(client, part).await?;
            all.replies.extend(written.replies);
            written.deferred.into_iter().rev().for_each(|part| all.deferred.push_front(part));
        }
        Ok(Some(all.replies))
    }

    /// Proposes `commands` once, without retries. Returns the replies to the commands that were not deferred.
    async fn propose_once(
        &self,
        client: &Client,
        mut commands: RedisCommands,
    ) -> Result<Option<Vec<Reply>>, Error> {
        let tracker = client.tracker();
        (commands.tracker, commands.tracks_reads) = (tracker.id, tracker.tracks_reads);
        if let Some(refusals) = self.refuse_expensive(&commands.commands).await {
            return Ok(Some(refusals));
        }
        match self.member.writes.propose(client, Body::Redis(commands)).await?.outcome {
            Ok(Response::Redis(replies)) => Ok(replies),
            Ok(other) => unreachable!("unexpected response to a Redis command: {other:?}"),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Checks whether `client` has the permission for a Redis command in database `number`.
    ///
    /// # Errors
    /// The error that Redis returns if the client lacks the permission.
    pub async fn permits(
        &self,
        client: &Client,
        number: usize,
        arguments: &[Bytes],
    ) -> Result<(), quorate_redis::reply::Error> {
        if !self.member.access.is_auth_enabled() {
            return Ok(());
        }
        self.member.reads.state().await.permits_redis(client.caller(), number, arguments)
    }

    /// All users with their roles; `None` while authentication is disabled.
    pub async fn users(&self) -> Option<Vec<(String, Vec<String>)>> {
        let state = self.member.reads.state().await;
        let auth = state.auth();
        let with_roles = |name: String| {
            let roles = auth.roles_of(&name).unwrap_or_default();
            (name, roles)
        };
        auth.is_enabled().then(|| auth.user_names().into_iter().map(with_roles).collect())
    }

    /// Statistics of the Redis keys.
    pub fn stats(&self) -> RedisStats {
        let totals = self
            .within_share(self.node.state.summarize(|known| known.models.redis, RedisTotals::of));
        let peak_before = self.local.bytes_peak.fetch_max(totals.bytes, Relaxed);
        RedisStats {
            bytes: totals.bytes,
            bytes_peak: peak_before.max(totals.bytes),
            bytes_max: totals.bytes_max,
            expired: totals.expired,
            expired_fields: totals.expired_fields,
            evicted: totals.evicted,
            hits: self.local.hits.load(Relaxed),
            misses: self.local.misses.load(Relaxed),
            keys: totals.keys,
        }
    }

    /// A Redis setting that applies to all members; `None` if it was never changed.
    pub async fn setting(&self, name: &str) -> Option<String> {
        self.member.reads.state().await.redis_setting(name).map(str::to_owned)
    }

    /// Whether a script with this checksum is stored and declares itself read-only.
    pub async fn has_read_only_script(&self, checksum: &[u8]) -> bool {
        let script =
            self.member.reads.state().await.redis(0, 0, 0).script(&checksum.to_ascii_lowercase());
        script.is_some_and(|source| quorate_redis::declares_reads_only(&source))
    }

    /// The current time for Redis clients, in milliseconds since the Unix epoch. `EXAT` expires keys by the same clock.
    pub async fn now_ms(&self) -> u64 {
        let state = self.member.reads.state().await;
        if has_time(&state) {
            state.redis(0, self.node.clocks.now_ms(), 0).unix_ms()
        } else {
            self.node.clocks.time_of_day.unix_ms()
        }
    }

    /// The current time for Redis clients, in microseconds since the Unix epoch. Every call returns a different time,
    /// because clients use it to generate ids.
    pub async fn unique_us(&self) -> u64 {
        if !has_time(&*self.member.reads.state().await) {
            wall_clock::agree(&self.node).await;
        }
        // Add the microseconds of the local wall clock, so that two members are unlikely to return the same time.
        let now_us = self.now_ms().await * 1000 + quorate_tasks::clock::unix_us() % 1000;
        let unique_us = |last_us| quorate_redis::unique_time_us(now_us, last_us);
        let last_us =
            self.local.last_time_us.try_update(Relaxed, Relaxed, |last| Some(unique_us(last)));
        unique_us(last_us.unwrap_or_else(|last_us| last_us))
    }

    /// All subscriptions on the members that can be reached, with the number of subscribers.
    pub async fn all_subscriptions(&self) -> BTreeMap<Subscription, usize> {
        let others = self
            .other_members()
            .into_iter()
            .map(|id| async move { self.subscriptions_of(id).await.unwrap_or_default() });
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
        let subscriptions = self.local.pubsub.subscriptions();
        let all = subscriptions
            .iter()
            .map(|(subscription, count)| local_state::encode_subscription(subscription, *count));
        Subscriptions { all: all.collect() }
    }

    /// The index of the last applied entry. No write that this member has acknowledged has a higher index.
    ///
    /// `Node::applied_index` cannot be used for this, because it is updated only after clients have received the
    /// outcomes of an entry.
    pub async fn acknowledged_index(&self) -> u64 {
        self.member.reads.state().await.applied().map_or(0, |at| at.index)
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
        let known = self.node.membership.fault_tolerance().map_or(0, |fault_tolerance| {
            let own = self.member.identity().member_id.0;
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
}
