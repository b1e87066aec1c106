//! The shared keys as one participant sees them, and who gets the next turn.
//!
//! Safety comes from the slots alone: a turn is the key of a numbered slot, which a transaction creates only if it is
//! absent. The queue keeps the cost linear. Each waiter watches one key ahead of it, and only the first watches the
//! turns, so an event wakes a few machines instead of all. A waiter takes its slot itself, and its place has a lease.
//! So one that has died never gets a turn, and delays the others only until that lease expires.

use std::num::NonZeroUsize;

use bytes::Bytes;

use super::record::Version;
use super::turn::{Held, Proven, SharedKeys, Turn};

/// A waiter first wakes when this fraction of the slots would suffice for those ahead of it. If each woke only after
/// its predecessor, a rollout would take at least one commit after another for each machine.
const EARLY_WAKE_DIVISOR: usize = 4;

/// What a participant has read, as of one revision.
#[derive(Clone, Debug, Default)]
pub(super) struct Board {
    pub(super) revision: i64,
    /// All slots, its own extra turn, and enough other extra turns to show that no turn is free.
    pub(super) turns: Vec<Held>,
    /// Whether the queue has any place.
    pub(super) has_waiters: bool,
    /// The lease of its own place; `None` if that does not exist.
    pub(super) place_lease: Option<i64>,
    /// The places ahead of its own, the nearest first, but no more than there are slots.
    pub(super) ahead: Vec<Bytes>,
    pub(super) is_given_up: bool,
    pub(super) proven: Option<Proven>,
    pub(super) urgent: Option<Urgent>,
    /// The revision of an operator's last request for a retry; 0 without one.
    pub(super) retry_revision: i64,
    /// The result of a comparison with the settings since that revision.
    pub(super) compared: Option<Comparison>,
}

/// The settings that need no turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Urgent {
    pub(super) version: Version,
    pub(super) mod_revision: i64,
}

/// Whether the settings still have a version.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comparison {
    pub(super) version: Version,
    pub(super) is_current: bool,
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

impl Board {
    /// The turn of the process `id`.
    pub(super) fn turn_of(&self, id: &str) -> Option<&Held> {
        self.turns.iter().find(|held| held.id == id)
    }

    /// The turns that are no marks.
    pub(super) fn taken_turns(&self) -> impl Iterator<Item = &Held> {
        self.turns.iter().filter(|held| !held.is_mark)
    }

    /// Whether the settings still have `version`; `None` if that was not compared.
    pub(super) fn is_current(&self, version: Version) -> Option<bool> {
        self.compared.filter(|it| it.version == version).map(|it| it.is_current)
    }

    /// Whether `version` needs no turn. Neither earlier nor later settings are urgent.
    pub(super) fn is_urgent(&self, version: Version) -> bool {
        self.urgent.is_some_and(|urgent| {
            version.revision < urgent.mod_revision && version.is_same_as(urgent.version)
        })
    }

    /// A waiter that `has_failed` outside a turn goes before the others. So it heeds neither such failures nor retries.
    pub(super) fn next_move(
        &self,
        keys: &SharedKeys,
        max_parallel: NonZeroUsize,
        has_failed: bool,
    ) -> Move {
        let max_parallel = max_parallel.get();
        let rank = self.ahead.len();
        let turns = self.turns.iter().filter(|held| !(has_failed && held.is_mark));
        let blocks = if has_failed { Turn::has_stopped } else { Turn::is_blocking };
        let is_blocked = turns.clone().any(|held| blocks(&held.turn));
        if !is_blocked && turns.count() + rank < max_parallel {
            // Leave the first free slots to those ahead, so that simultaneous claims do not collide.
            let slots = (0..max_parallel).map(|number| keys.slot(number));
            let mut free = slots.filter(|slot| self.turns.iter().all(|held| held.key != slot));
            return Move::Claim(
                free.nth(rank).expect("more slots are free than waiters are ahead"),
            );
        }
        let early = self.ahead.get(max_parallel / EARLY_WAKE_DIVISOR);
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
            let board = Board {
                ahead: (0..ahead).map(|distance| keys.place(9 - distance, "")).collect(),
                turns: slots.iter().map(held).collect(),
                ..Board::default()
            };
            board.next_move(&keys, NonZeroUsize::new(4).unwrap(), false)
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

    #[test]
    fn only_the_named_settings_are_urgent() {
        let urgent = Urgent { version: Version { revision: 5, keys: 2 }, mod_revision: 9 };
        let board = Board { urgent: Some(urgent), ..Board::default() };
        let is_urgent = |revision, keys| board.is_urgent(Version { revision, keys });
        assert!(is_urgent(5, 2));
        assert!(is_urgent(7, 2), "the last change was a deletion");
        assert!(!is_urgent(4, 2), "an earlier change");
        assert!(!is_urgent(10, 2), "a later change");
        assert!(!is_urgent(5, 1), "a later deletion, which has left no revision");
    }
}
