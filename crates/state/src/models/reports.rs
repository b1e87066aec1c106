//! What the data models report to their front ends. The layers in between pass it on without looking inside.

use crate::State;

/// What a log entry has changed in the data models.
#[derive(Debug)]
pub struct Notices {
    /// For blocked, subscribed and tracking clients.
    pub redis: Vec<quorate_redis::Notice>,
    /// For watches and sessions.
    pub zookeeper: Vec<quorate_zookeeper::Notice>,
}

/// Statistics that front ends need even while the state is busy.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "they are named after their APIs")]
pub struct ModelTotals {
    pub redis: RedisTotals,
    pub zookeeper: ZooKeeperTotals,
}

/// Statistics of ZooKeeper's tree.
#[derive(Debug, Clone, Copy)]
pub struct ZooKeeperTotals {
    /// Its size.
    pub figures: quorate_zookeeper::Figures,
    /// The zxid of the last change.
    pub last_zxid: i64,
}

impl ZooKeeperTotals {
    /// Collects the statistics from `state`.
    pub fn of(state: &State) -> ZooKeeperTotals {
        let tree = state.zookeeper();
        ZooKeeperTotals { figures: tree.figures(), last_zxid: tree.zxid() }
    }
}

/// Statistics of the Redis keys.
#[derive(Debug, Clone, Copy)]
pub struct RedisTotals {
    /// Memory used.
    pub bytes: u64,
    /// The memory limit.
    pub bytes_max: u64,
    /// Keys that have expired since the member started.
    pub expired: u64,
    /// Fields of hashes that have expired since the member started.
    pub expired_fields: u64,
    /// Keys that were evicted since the member started.
    pub evicted: u64,
    /// The memory that counts against Redis's share. It is usually more than `bytes`.
    pub memory_bytes: u64,
    /// For each database, the number of keys and how many of them have a TTL.
    pub keys: [(usize, usize); quorate_redis::DATABASES],
}

impl RedisTotals {
    /// Collects the statistics from `state`.
    pub fn of(state: &State) -> RedisTotals {
        let (bytes, bytes_max) = state.redis_bytes();
        RedisTotals {
            bytes,
            bytes_max,
            expired: state.expired_redis_keys(),
            expired_fields: state.expired_redis_fields(),
            evicted: state.evicted_redis_keys(),
            memory_bytes: state.memory_bytes(crate::Api::Redis),
            keys: std::array::from_fn(|number| state.redis_keys(number)),
        }
    }

    /// Changes `bytes` and `bytes_max` to describe the limit that is reached first: `maxmemory` or `share_bytes`.
    pub fn within(self, share_bytes: u64) -> RedisTotals {
        let product = |one: u64, other: u64| u128::from(one) * u128::from(other);
        if product(self.bytes, share_bytes) > product(self.memory_bytes, self.bytes_max) {
            return self;
        }
        if share_bytes <= self.bytes_max {
            return RedisTotals { bytes: self.memory_bytes, bytes_max: share_bytes, ..self };
        }
        // Never report more than `maxmemory`: convert the share to the bytes that it counts.
        let converted = product(self.bytes, share_bytes).checked_div(self.memory_bytes.into());
        RedisTotals { bytes_max: converted.map_or(self.bytes_max, |it| it as u64), ..self }
    }
}

impl State {
    /// Takes the notices of the last entry, if it has any.
    pub fn take_notices(&mut self) -> Option<Notices> {
        let (redis, zookeeper) = (self.take_redis_notices(), self.take_zookeeper_notices());
        (!redis.is_empty() || !zookeeper.is_empty()).then_some(Notices { redis, zookeeper })
    }

    /// The statistics of the data models.
    pub fn model_totals(&self) -> ModelTotals {
        ModelTotals { redis: RedisTotals::of(self), zookeeper: ZooKeeperTotals::of(self) }
    }

    /// Makes this state report what the front ends have asked of `replaced`.
    pub fn report_like(&self, replaced: &State) {
        self.redis(0, 0, 0).record_like(&replaced.redis(0, 0, 0));
    }

    /// The time of day that is stored with the data, at `clock_ms` on the cluster's clock.
    pub fn stored_unix_ms(&self, clock_ms: u64) -> u64 {
        self.redis(0, clock_ms, 0).unix_ms()
    }
}
