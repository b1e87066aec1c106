//! Divides the memory for data among the APIs. The leader does this for each entry; `apply` only sees the result.
//!
//! An API may take whatever the others do not use, except for some headroom for each API that has less data. So the
//! largest API is full first, while the others can still grow. Their growth shrinks its share, which makes a cache
//! evict.
//!
//! A cache evicts for another API until that API has four times as much data.
//!
//! etcd's history counts with etcd's data, so it too may take whatever is not used otherwise.
//!
//! A headroom is 1/32 of the memory for data, at most 64 MiB, and no share is smaller than that. Locks may exceed a
//! share by half a headroom. The manual calls this reserve the allowance for locks.

use crate::limits::share_bytes;
use crate::{Api, Limits, State};

const APIS: [Api; 4] = [Api::Etcd, Api::Redis, Api::ZooKeeper, Api::DynamoDb];
const ETCD: usize = Api::Etcd as usize;

/// The headroom for an API is this part of the memory for data, up to [`HEADROOM_BYTES_MAX`].
const HEADROOM_PART: u64 = 32;
const HEADROOM_BYTES_MAX: u64 = 64 << 20;

/// A cache gives way to another API until that has this many times as much data.
const CACHE_WEIGHT: u64 = 4;

impl State {
    /// The memory that counts against the shares of all APIs together.
    pub fn data_bytes(&self) -> u64 {
        APIS.into_iter().map(|api| self.memory_bytes(api)).sum()
    }

    /// The part of [`State::data_bytes`] that is in a cache, which evicts when its share shrinks.
    pub fn evictable_bytes(&self) -> u64 {
        self.redis_policy().map_or(0, |_| self.memory_bytes(Api::Redis))
    }

    /// Limits with the shares that follow from `budget_bytes` for all data. They allow no scratch memory or disk space.
    ///
    /// Unless its API evicts, a share does not shrink from `before` to less than is used. The reserve for locks lies
    /// above the share, and would be gone otherwise.
    pub fn shares_of(&self, budget_bytes: u64, before: &Limits) -> Limits {
        let used = APIS.map(|api| self.memory_bytes(api));
        let evicts = APIS.map(|api| api == Api::Redis && self.redis_policy().is_some());
        let reserve_bytes = headroom_bytes(budget_bytes) / 2;
        let history_bytes = self.uncompacted_bytes();
        let mut with_history = used;
        with_history[ETCD] += history_bytes;
        let mut shares = divide(budget_bytes, with_history, evicts);
        let etcd_with_history_bytes = self.share_with_history(shares[ETCD], before);
        // The history is full a headroom before etcd's data. So the refusal names it, and leases still fit.
        let headroom = headroom_bytes(budget_bytes);
        shares[ETCD] =
            shares[ETCD].saturating_sub(history_bytes.saturating_sub(headroom)).max(headroom);
        let [etcd_bytes, redis_bytes, zookeeper_bytes, dynamodb_bytes] =
            std::array::from_fn(|at| {
                let kept = shares[at].max(used[at].min(share_bytes(before, APIS[at])));
                match evicts[at] {
                    true => shares[at],
                    // Locks cannot have got this far. An entry in flight, or another leader, has allowed more.
                    false if used[at] > kept.saturating_add(reserve_bytes) => used[at],
                    false => kept,
                }
            });
        Limits {
            etcd_bytes,
            redis_bytes,
            zookeeper_bytes,
            dynamodb_bytes,
            reserve_bytes,
            etcd_with_history_bytes,
            ..Limits::default()
        }
    }

    /// The limit for etcd's data with its history, if their share is `share_bytes`. A first limit covers all that is
    /// used, so that a history that has grown without one does not keep out locks.
    fn share_with_history(&self, share_bytes: u64, before: &Limits) -> u64 {
        let used = self.memory_bytes(Api::Etcd) + self.uncompacted_bytes();
        match before.etcd_with_history_bytes {
            0 => share_bytes.max(used),
            before => share_bytes.max(used.min(before)),
        }
    }

    /// For each API, the memory that it uses and its share in `limits`.
    pub fn share_usage(&self, limits: &Limits) -> [(Api, u64, u64); 4] {
        APIS.map(|api| (api, self.memory_bytes(api), share_bytes(limits, api)))
    }
}

fn headroom_bytes(budget_bytes: u64) -> u64 {
    (budget_bytes / HEADROOM_PART).min(HEADROOM_BYTES_MAX)
}

fn divide(budget_bytes: u64, used: [u64; 4], evicts: [bool; 4]) -> [u64; 4] {
    let headroom = headroom_bytes(budget_bytes);
    let total: u64 = used.iter().sum();
    let weight = |at: usize| if evicts[at] { used[at] * CACHE_WEIGHT } else { used[at] };
    std::array::from_fn(|at| {
        let smaller = (0..used.len()).filter(|other| *other != at && weight(*other) <= weight(at));
        let for_others = total - used[at] + smaller.count() as u64 * headroom;
        budget_bytes.saturating_sub(for_others).max(headroom)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: u64 = 3200;

    #[test]
    fn a_full_api_leaves_room_for_each_smaller_one() {
        let mut used = [500, 600, 10, 0];
        for at in [1, 0, 2, 3] {
            let share = divide(BUDGET, used, [false; 4])[at];
            assert!(share >= used[at] + 100, "{used:?}");
            used[at] = share;
        }
        assert_eq!(used.iter().sum::<u64>(), BUDGET);
    }

    #[test]
    fn a_cache_gives_way_but_is_not_emptied() {
        let mut used = [0, 2900, 0, 0];
        for _ in 0..100 {
            for at in [0, 1] {
                let share = divide(BUDGET, used, [false, true, false, false])[at];
                used[at] = if at == 1 { share } else { share.max(used[at]) };
            }
        }
        assert!(used[0] >= 2200 && used[1] >= 400, "{used:?}");
    }

    #[test]
    fn data_beyond_the_budget_does_not_block_an_empty_api() {
        assert_eq!(divide(BUDGET, [0, 5000, 0, 0], [false; 4]), [100, 2900, 100, 100]);
    }
}
