//! Evicts Redis keys when memory is nearly full.
//!
//! The leader starts evicting a little before the limit is reached. If this background eviction cannot keep up, `evict`
//! in `quorate_redis` is the fallback.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_member::Client;
use quorate_proto::quorate::command::{RedisCommand, RedisCommands, RedisVersion};
use quorate_redis::command::{self, Run};
use quorate_redis::{Candidate, Policy, View};
use quorate_state::RedisTotals;
use quorate_tasks as tasks;

use super::RedisService;

/// Eviction keeps `limit / REDIS_FREE_MEMORY_PART` bytes of the Redis memory limit free.
const REDIS_FREE_MEMORY_PART: u64 = 16;

/// The maximum number of keys that one entry evicts.
const REDIS_EVICTION_BATCH: usize = 500;

/// The maximum number of accesses to keys that a member reports to the leader at a time.
const REDIS_ACCESSES_REPORTED_MAX: usize = 100_000;

/// The number of periodic checks after which the access counts are halved. This many checks take about a minute.
const REDIS_ACCESSES_HALVING_ROUNDS: u32 = 240;

/// Commands that do not count as a use of their keys, as in Redis.
const NO_TOUCH_COMMANDS: [&str; 8] =
    ["exists", "expiretime", "memory", "object", "pexpiretime", "pttl", "ttl", "type"];

impl RedisService {
    /// Counts the hits and misses of a read command. If `touches_keys` is set and the eviction policy needs it, also
    /// records the use of the command's keys.
    pub(super) fn record_read(&self, view: &View<'_>, command: &RedisCommand, touches_keys: bool) {
        let found = command.arguments.first().and_then(|name| command::find(name));
        let Some((spec, _)) = found.filter(|(spec, _)| matches!(spec.run, Run::Read(_))) else {
            return;
        };
        let redis = &self.local;
        let there = view.of(command.database as usize);
        let touches_keys =
            touches_keys && redis.usage.is_on() && !NO_TOUCH_COMMANDS.contains(&spec.name);
        for key in spec.keys_of(&command.arguments) {
            let count = if there.version(key) == 0 { &redis.misses } else { &redis.hits };
            count.fetch_add(1, Relaxed);
            if touches_keys {
                redis.usage.record_read(view.key_hash(key), view.newest());
            } else if spec.name == "object" {
                view.set_reads(redis.usage.reads(view.key_hash(key)));
            }
        }
    }

    /// Starts an eviction if this member leads and there are [`excess_bytes`]. Called several times per second.
    pub(super) fn evict_keys(
        self: &Arc<Self>,
        client: &Client,
        policy: Option<Policy>,
        excess: u64,
    ) {
        let usage = &self.local.usage;
        usage.set_policy(policy);
        let Some(policy) = policy else { return };
        let turn = self.local.checks.fetch_add(1, Relaxed);
        if turn.is_multiple_of(REDIS_ACCESSES_HALVING_ROUNDS) {
            usage.decay();
        }
        if self.node.is_leader() {
            if excess > 0 && !self.local.is_evicting.swap(true, Relaxed) {
                let service = Arc::clone(self);
                let client = client.clone();
                tasks::spawn("redis-room", async move {
                    service.evict_least_used(&client, policy).await;
                    service.local.is_evicting.store(false, Relaxed);
                });
            }
            return;
        }
        let read = usage.take_recent_reads(REDIS_ACCESSES_REPORTED_MAX);
        if let Some(leader) = self.node.leader().filter(|_| !read.is_empty()) {
            let service = Arc::clone(self);
            tasks::spawn("redis-uses", async move {
                service.send_reads(leader, read).await;
            });
        }
    }

    /// Records reads that another member has reported.
    pub(crate) fn record_remote_reads(&self, read: &[u32]) {
        // Drop the report if the state is locked. At worst, the keys are evicted a little earlier.
        let Some(state) = self.node.state.try_read() else { return };
        let newest = state.redis(0, 0, 0).newest();
        drop(state);
        self.local.usage.record_remote_reads(read, newest);
    }

    async fn evict_least_used(&self, client: &Client, policy: Policy) {
        loop {
            let count = REDIS_EVICTION_BATCH * policy.samples;
            let (excess, candidates) = {
                let state = self.node.state.read_async().await;
                let excess = excess_bytes(self.within_share(RedisTotals::of(&state)));
                if excess == 0 || !self.node.is_leader() {
                    return;
                }
                (excess, state.redis_candidates(policy, fastrand::u64(..), count))
            };
            let least = self.local.usage.least_used(policy, candidates, excess);
            if least.is_empty() {
                return;
            }
            let version = |key: Candidate| RedisVersion {
                database: key.database as u32,
                key: key.name,
                version: key.version,
            };
            let evicted = least.into_iter().map(version).collect();
            let commands = RedisCommands { evicted, ..RedisCommands::default() };
            if self.write(client, commands).await.is_err() {
                return;
            }
        }
    }
}

/// By how many bytes the keys exceed the eviction threshold. The threshold is a little below the memory limit, to leave
/// room for the writes that arrive before the next check.
pub(super) fn excess_bytes(RedisTotals { bytes, bytes_max, .. }: RedisTotals) -> u64 {
    bytes.saturating_sub(bytes_max - bytes_max / REDIS_FREE_MEMORY_PART)
}
