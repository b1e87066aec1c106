//! Token buckets for the writes of users that have a rate limit.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use parking_lot::Mutex;
use quorate_proto::quorate::command::RateLimit;
use quorate_state::Caller;

/// A token bucket for each user that has a limit.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    /// Fast path: lets writes skip the lock while there are no limits.
    has_limits: AtomicBool,
    buckets: Mutex<BTreeMap<String, Bucket>>,
}

/// Holds at most one second's worth of tokens.
#[derive(Debug)]
struct Bucket {
    per_second: f64,
    /// Negative after a pipeline with more writes than there were tokens.
    tokens: f64,
    filled_at: Instant,
}

impl RateLimiter {
    /// Adopts the replicated `limits`.
    pub(crate) fn update(&self, limits: &[RateLimit], now: Instant) {
        if limits.is_empty() && !self.has_limits.load(Relaxed) {
            return;
        }
        let mut buckets = self.buckets.lock();
        let mut before = std::mem::take(&mut *buckets);
        for limit in limits {
            let per_second = limit.writes_per_second as f64;
            let (user, bucket) = before.remove_entry(&limit.user).unwrap_or_else(|| {
                (limit.user.clone(), Bucket { per_second, tokens: per_second, filled_at: now })
            });
            buckets.insert(user, Bucket { per_second, ..bucket });
        }
        self.has_limits.store(!limits.is_empty(), Relaxed);
    }

    /// Takes one token per write from the bucket of `caller`. Returns false if the caller is over its rate limit.
    pub(crate) fn take(&self, caller: &Caller, writes: usize, now: impl Fn() -> Instant) -> bool {
        let Caller::User { name, .. } = caller else { return true };
        if !self.has_limits.load(Relaxed) {
            return true;
        }
        let mut buckets = self.buckets.lock();
        let Some(bucket) = buckets.get_mut(&**name) else { return true };
        let now = now();
        let passed = now.saturating_duration_since(std::mem::replace(&mut bucket.filled_at, now));
        let refilled = bucket.tokens + passed.as_secs_f64() * bucket.per_second;
        bucket.tokens = refilled.min(bucket.per_second);
        // One token admits any number of writes, or a pipeline longer than the bucket would be refused forever.
        let is_permitted = bucket.tokens >= 1.0;
        if is_permitted {
            bucket.tokens -= writes as f64;
        }
        is_permitted
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_state::Credential;
    use quorate_tasks::clock;

    use super::*;

    #[test]
    fn user_gets_its_rate_and_a_burst_of_one_second() {
        let start = clock::now();
        let limiter = RateLimiter::default();
        let limits = [RateLimit { user: "app".to_owned(), writes_per_second: 10 }];
        limiter.update(&limits, start);
        let permitted = |name: &str, writes, seconds| {
            let caller = Caller::User { name: name.into(), credential: Credential::Certificate };
            let now = || start + Duration::from_secs(seconds);
            (0..100).filter(|_| limiter.take(&caller, writes, now)).count()
        };
        assert_eq!((permitted("app", 1, 60), permitted("other", 1, 60)), (10, 100));
        limiter.update(&limits, start);
        assert_eq!(permitted("app", 1, 60), 0, "an update does not refill the bucket");
        assert_eq!(permitted("app", 30, 61), 1, "a long pipeline is not refused forever");
        assert_eq!((permitted("app", 1, 63), permitted("app", 1, 64)), (0, 10));
        limiter.update(&[], start);
        assert_eq!(permitted("app", 1, 64), 100);
    }
}
