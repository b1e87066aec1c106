//! Who gets the next turn.
//!
//! Safety comes from the slots alone: a turn is the key of a numbered slot, which a transaction creates only if it is
//! absent. The queue keeps the cost linear. Each waiter watches one key ahead of it, and only the first watches the
//! turns, so an event wakes a few machines instead of all. A waiter takes its slot itself, and its place has a lease.
//! So one that has died never gets a turn, and delays the others only until that lease expires.

use std::num::NonZeroUsize;

use bytes::Bytes;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::SortOrder;
use quorate_proto::etcdserverpb::request_op::Request;

use super::turn::{Held, SharedKeys, Turn, all_held};
use crate::error::Error;
use crate::key_value::KeyValue;
use crate::txn::{Op, OpResult, Txn};

/// A waiter first wakes when this fraction of the slots would suffice for those ahead of it. If each woke only after
/// its predecessor, a rollout would take at least one commit after another for each machine.
const EARLY_WAKE_DIVISOR: usize = 4;

/// What a waiter knows, as of one revision.
pub(super) struct Situation {
    pub(super) revision: i64,
    /// Whether its own place still exists.
    pub(super) has_place: bool,
    pub(super) urgent: Option<KeyValue>,
    /// The places ahead of it, the nearest first, but no more than there are slots.
    ahead: Vec<Bytes>,
    /// All turns, or enough of them to show that none is free.
    turns: Vec<Held>,
    max_parallel: usize,
}

/// What a waiter does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Move {
    /// Try to create this slot.
    Claim(Bytes),
    /// Wait until this place is gone.
    Follow(Bytes),
    /// Wait until a turn changes.
    WatchTurns,
}

impl Situation {
    /// Commits `txn`, with reads of all that concerns the waiter at `place`.
    pub(super) async fn read(
        txn: Txn,
        keys: &SharedKeys,
        place: &Bytes,
        max_parallel: NonZeroUsize,
    ) -> Result<Situation, Error> {
        let limit = i64::try_from(max_parallel.get()).unwrap_or(i64::MAX);
        let ahead = RangeRequest {
            key: keys.queue(),
            range_end: place.clone(),
            limit,
            sort_order: SortOrder::Descend.into(),
            keys_only: true,
            ..RangeRequest::default()
        };
        // A turn has up to two keys.
        let turns = RangeRequest { limit: limit.saturating_mul(2), ..keys.read_turns() };
        let txn = txn.then(Op::get(place)).then(Op::get(keys.urgent()));
        let txn = txn.then(Request::RequestRange(ahead).into());
        let result = txn.then(Request::RequestRange(turns).into()).commit().await?;
        let mut reads = result.results.into_iter().filter_map(|result| match result {
            OpResult::Get(kvs) => Some(kvs),
            _ => None,
        });
        let [own, mut urgent, ahead, turns] = [(); 4].map(|()| reads.next().unwrap_or_default());
        Ok(Situation {
            revision: result.revision,
            has_place: !own.is_empty(),
            urgent: urgent.pop(),
            ahead: ahead.into_iter().map(|kv| kv.key).collect(),
            turns: all_held(&turns),
            max_parallel: max_parallel.get(),
        })
    }

    /// A waiter that `has_failed` outside a turn goes before the others. So it heeds neither such failures nor retries.
    pub(super) fn next_move(&self, keys: &SharedKeys, has_failed: bool) -> Move {
        let rank = self.ahead.len();
        let turns = self.turns.iter().filter(|held| !(has_failed && held.is_mark));
        let blocks = if has_failed { Turn::has_stopped } else { Turn::is_blocking };
        let is_blocked = turns.clone().any(|held| blocks(&held.turn));
        if !is_blocked && turns.count() + rank < self.max_parallel {
            // Leave the first free slots to those ahead, so that simultaneous claims do not collide.
            let slots = (0..self.max_parallel).map(|number| keys.slot(number));
            let mut free = slots.filter(|slot| self.turns.iter().all(|held| held.key != slot));
            return Move::Claim(
                free.nth(rank).expect("more slots are free than waiters are ahead"),
            );
        }
        let early = self.ahead.get(self.max_parallel / EARLY_WAKE_DIVISOR);
        early.or(self.ahead.first()).cloned().map_or(Move::WatchTurns, Move::Follow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiter_claims_a_slot_only_if_those_ahead_get_one_too() {
        let keys = SharedKeys::of(b"/");
        let running = Turn { is_alive: true, ..Turn::default() };
        let next = |ahead: i64, slots: &[usize], turn: &Turn| {
            let held = |slot: &usize| Held {
                key: keys.slot(*slot),
                turn: turn.clone(),
                ..Held::default()
            };
            let situation = Situation {
                revision: 1,
                has_place: true,
                urgent: None,
                ahead: (0..ahead).map(|distance| keys.place(9 - distance, "")).collect(),
                turns: slots.iter().map(held).collect(),
                max_parallel: 4,
            };
            situation.next_move(&keys, false)
        };
        assert_eq!(next(0, &[0, 2], &running), Move::Claim(keys.slot(1)));
        assert_eq!(next(1, &[0, 2], &running), Move::Claim(keys.slot(3)));
        assert_eq!(next(2, &[0, 2], &running), Move::Follow(keys.place(8, "")));
        assert_eq!(next(1, &[0, 1, 2], &running), Move::Follow(keys.place(9, "")));
        assert_eq!(
            next(0, &[0, 1, 2, 7], &running),
            Move::WatchTurns,
            "others have a higher limit"
        );

        let retrying = Turn { error: Some("no".to_owned()), is_retrying: true, ..running };
        assert_eq!(next(0, &[0], &retrying), Move::WatchTurns);
        assert_eq!(next(0, &[0], &Turn::default()), Move::WatchTurns, "its holder has died");
    }
}
