//! Eviction policies: the values of `maxmemory-policy`.

/// The order in which keys are evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Least recently used keys first.
    Recent,
    /// Least frequently used keys first.
    Frequent,
    /// Random keys.
    Random,
    /// Keys with the earliest expiry first.
    Deadline,
}

/// An eviction policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// The order of eviction.
    pub order: Order,
    /// Whether only keys with an expiry are evicted.
    pub volatile_only: bool,
    /// The number of keys that are compared for each evicted key.
    pub samples: usize,
}

/// The policies in Redis's order. `None` evicts nothing.
const POLICIES: [(&str, Option<(Order, bool)>); 8] = [
    ("volatile-lru", Some((Order::Recent, true))),
    ("volatile-lfu", Some((Order::Frequent, true))),
    ("volatile-random", Some((Order::Random, true))),
    ("volatile-ttl", Some((Order::Deadline, true))),
    ("allkeys-lru", Some((Order::Recent, false))),
    ("allkeys-lfu", Some((Order::Frequent, false))),
    ("allkeys-random", Some((Order::Random, false))),
    ("noeviction", None),
];

/// The names of all policies.
pub(crate) fn policies() -> impl Iterator<Item = &'static str> {
    POLICIES.iter().map(|(name, _)| *name)
}

impl Policy {
    /// The policy for the values of `maxmemory-policy` and `maxmemory-samples`; `None` evicts nothing.
    pub(super) fn parse(name: &str, samples: Option<&str>) -> Option<Policy> {
        let (_, policy) = POLICIES.iter().find(|(known, _)| *known == name)?;
        let (order, volatile_only) = (*policy)?;
        let samples = samples.and_then(|samples| samples.parse().ok());
        Some(Policy { order, volatile_only, samples: samples.unwrap_or(5).clamp(1, 64) })
    }
}
