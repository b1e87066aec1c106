//! The Redis state that is local to this member, and statistics of the keys.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::quorate::peer::{self as pb, RedisEndpoint, SubscriptionCount};
use quorate_redis::reply::Data;

use super::clock::RedisClock;
use super::lanes::BriefCommands;
use super::metrics::RedisClients;
use super::missed::MissedMessages;
use super::pubsub::PubSub;
use super::subscriber::Subscription;
use super::tracking::TrackingTable;
use super::usage::KeyUsage;

/// The Redis state that is local to this member. Unlike the keys, it is not replicated.
#[derive(Default)]
pub struct LocalRedisState {
    pub(super) counts: Arc<RedisClients>,
    pub(crate) pubsub: Arc<PubSub>,
    /// The broker for clients of the Sentinel ports. It carries only Sentinel's events.
    pub(super) sentinel_events: Arc<PubSub>,
    pub(crate) tracking: Arc<TrackingTable>,
    pub(super) missed: MissedMessages,
    /// Whether memory and records of removed keys are being freed.
    pub(crate) is_freeing: AtomicBool,
    /// How the keys are used, for eviction.
    pub(super) usage: KeyUsage,
    /// Whether keys are being evicted.
    pub(super) is_evicting: AtomicBool,
    /// Number of checks for eviction so far.
    pub(super) checks: AtomicU32,
    pub(crate) clock: RedisClock,
    pub(super) brief: BriefCommands,
    pub(super) addresses: OnceLock<RedisAddresses>,
    /// The addresses that the other members have last reported, by member id.
    pub(super) other_endpoints: Mutex<BTreeMap<u64, Vec<RedisEndpoint>>>,
    pub(super) master: Mutex<KnownMaster>,
    /// The number of keys that reads on this member have found (`hits`) and have not found (`misses`).
    pub(super) hits: AtomicU64,
    pub(super) misses: AtomicU64,
    /// Peak memory use of the keys.
    pub(super) bytes_peak: AtomicU64,
    /// The scratch memory for a batch of reads at the last periodic check; 0 before the first.
    pub(super) read_bytes_max: AtomicU64,
    /// The last result of TIME, in microseconds.
    pub(super) last_time_us: AtomicU64,
}

/// The two kinds of ports that speak the Redis protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RedisPort {
    /// A port of `--quorate-redis-urls`, which serves all commands.
    Commands,
    /// A port of `--quorate-redis-sentinel-urls`, which only tells clients where the master is.
    Sentinel,
}

/// What this member tells Sentinel and cluster clients about itself.
#[derive(Debug)]
pub struct RedisAddresses {
    /// The addresses of its ports for all commands.
    pub endpoints: Vec<RedisEndpoint>,
    /// The addresses of its Sentinel ports.
    pub sentinel_endpoints: Vec<RedisEndpoint>,
    /// The names of the cluster for Sentinel clients.
    pub names: Vec<String>,
}

/// The master that Sentinel clients know.
#[derive(Default)]
pub(super) struct KnownMaster {
    /// The last known leader; 0 if there was none.
    pub(super) leader: u64,
    /// The last announced master.
    pub(super) announced: Option<RedisMember>,
}

/// Statistics of the Redis keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RedisStats {
    /// Approximate memory use of the keys.
    pub bytes: u64,
    /// Peak memory use since the member started.
    pub bytes_peak: u64,
    /// The memory limit.
    pub bytes_max: u64,
    /// Keys that have expired since the member started.
    pub expired: u64,
    /// Fields of hashes that have expired since the member started.
    pub expired_fields: u64,
    /// Keys that were evicted since the member started.
    pub evicted: u64,
    /// Keys that reads on this member have found.
    pub hits: u64,
    /// Keys that reads on this member did not find.
    pub misses: u64,
    /// Per database: the number of keys, and of keys with a time to live.
    pub keys: [(usize, usize); quorate_redis::DATABASES],
}

/// The address at which a member serves Redis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisMember {
    /// The member's id in the cluster.
    pub id: u64,
    /// Host name or IP address, without brackets.
    pub host: String,
    /// Its port.
    pub port: u16,
}

impl RedisMember {
    /// Selects the first of `endpoints` that matches `is_secure`. If none matches, selects the first endpoint.
    pub(super) fn of(id: u64, endpoints: &[RedisEndpoint], is_secure: bool) -> Option<RedisMember> {
        let wanted = endpoints.iter().find(|endpoint| endpoint.is_secure == is_secure);
        let endpoint = wanted.or(endpoints.first())?;
        let port = u16::try_from(endpoint.port).ok()?;
        Some(RedisMember { id, host: endpoint.host.clone(), port })
    }
}

/// Encodes a subscription and its number of subscribers for other members.
pub(super) fn encode_subscription(
    subscription: &Subscription,
    subscribers: usize,
) -> SubscriptionCount {
    let kind = match subscription {
        Subscription::Channel(_) => pb::SubscriptionKind::Channel,
        Subscription::Shard(_) => pb::SubscriptionKind::Shard,
        Subscription::Pattern(_) => pb::SubscriptionKind::Pattern,
    };
    let name = Bytes::copy_from_slice(subscription.name());
    SubscriptionCount { kind: kind.into(), name, subscribers: subscribers as u64 }
}

/// Decodes a subscription of another member.
pub(super) fn decode_subscription(subscription: &SubscriptionCount) -> Subscription {
    let name = Data::from(&subscription.name[..]);
    match subscription.kind() {
        pb::SubscriptionKind::Channel => Subscription::Channel(name),
        pb::SubscriptionKind::Shard => Subscription::Shard(name),
        pb::SubscriptionKind::Pattern => Subscription::Pattern(name),
    }
}
