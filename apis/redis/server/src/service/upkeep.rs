//! Background work: expires keys, corrects the clock, and frees the memory of removed keys.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_member::Client;
use quorate_proto::quorate::command::RedisCommands;
use quorate_state::{ModelKind, RedisTotals};
use quorate_tasks as tasks;

use super::{RedisService, eviction};

impl RedisService {
    /// Starts expiry, eviction and the release of memory as necessary. Called several times per second.
    pub(super) fn maintain(self: &Arc<Self>, client: &Client) {
        self.report_missed_messages();
        let (is_unused, has_garbage, has_expired, policy, excess) = {
            // Skip this check if the state is locked. The next check follows soon.
            let Some(state) = self.node.state.try_read() else { return };
            let clock_ms = self.node.clocks.now_ms();
            self.local.read_bytes_max.store(self.member.limits().scratch_bytes, Relaxed);
            let totals = self.within_share(RedisTotals::of(&state));
            self.local.bytes_peak.fetch_max(totals.bytes, Relaxed);
            (
                !state.uses_model(ModelKind::Redis),
                state.has_redis_garbage(),
                state.has_expired_redis_keys(clock_ms),
                state.redis_policy(),
                eviction::excess_bytes(totals),
            )
        };
        if is_unused {
            return;
        }
        self.evict_keys(client, policy, excess);
        self.check_time_of_day();
        let is_due = self.node.is_leader() && (has_expired || !self.local.clock.is_set(&self.node));
        if (has_garbage || is_due) && !self.local.is_freeing.swap(true, Relaxed) {
            let service = Arc::clone(self);
            let client = client.clone();
            tasks::spawn("redis-upkeep", async move {
                if is_due {
                    service.expire_keys(&client).await;
                }
                if has_garbage {
                    service.free_garbage().await;
                }
                service.local.is_freeing.store(false, Relaxed);
            });
        }
    }

    /// On the leader, detects corrections of wall clocks. Called several times per second.
    fn check_time_of_day(self: &Arc<Self>) {
        if self.local.clock.is_due(&self.node) {
            let service = Arc::clone(self);
            tasks::spawn("redis-clock", async move {
                service.local.clock.correct(&service.node).await;
            });
        }
    }

    /// On the leader, writes one entry per batch of expired keys.
    async fn expire_keys(&self, client: &Client) {
        // Leave keys that expire after this time to the next check. Otherwise the loop might never end while many keys
        // are expiring, and the memory of removed values is only freed after the loop ends.
        let until_ms = self.node.clocks.now_ms();
        loop {
            if self.write(client, RedisCommands::default()).await.is_err() {
                return;
            }
            let is_done = {
                let state = self.node.state.read_async().await;
                !state.has_expired_redis_keys(until_ms)
            };
            if is_done || !self.node.is_leader() {
                return;
            }
            self.member.maintenance.pause_maintenance().await;
        }
    }

    /// Frees the memory and the records of removed keys, in steps.
    async fn free_garbage(&self) {
        loop {
            let garbage = self.node.state.write_async().await.take_redis_garbage();
            if !garbage.is_empty() {
                let records = garbage.into_iter().flat_map(quorate_redis::Garbage::records);
                let freed = tasks::spawn_blocking(move || records.collect::<Vec<_>>());
                if let Ok(records) = freed.await {
                    self.node.state.write_async().await.drop_redis_records(records);
                }
            }
            let step = self.node.state.write_async().await.redis_step();
            // Also stop on a storage failure. There is no need to report it, because applying the next entry will stop
            // the member.
            if !matches!(step, Ok(true)) {
                return;
            }
            self.member.maintenance.pause_maintenance().await;
        }
    }
}
