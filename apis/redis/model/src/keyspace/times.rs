//! Estimates when keys were written, for OBJECT IDLETIME. Each key stores the slot (sequence number) of its last write,
//! and slots increase with time. So periodic samples of the current slot and the time are enough to map a key's slot to
//! a time.

use std::collections::VecDeque;

/// The minimum interval between two samples. Older samples are thinned out if there are too many.
const NOTE_MS: u64 = 1000;
const NOTES_MAX: usize = 4096;

/// Samples of the next slot, with their times. They cover only the time since this member started.
#[derive(Debug, Default)]
pub(super) struct Times(VecDeque<(u64, u64)>);

impl Times {
    /// Records that `next_slot` is the next slot at `now_ms`.
    pub(super) fn note(&mut self, next_slot: u64, now_ms: u64) {
        if self.0.back().is_some_and(|(_, noted_ms)| now_ms < noted_ms + NOTE_MS) {
            return;
        }
        self.0.push_back((next_slot, now_ms));
        if self.0.len() > NOTES_MAX {
            let mut is_kept = false;
            self.0.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
        }
    }

    /// The approximate time when `slot` was used; `None` if there are no samples yet.
    pub(super) fn of(&self, slot: u64) -> Option<u64> {
        let next = self.0.partition_point(|(noted, _)| *noted <= slot);
        self.0.get(next).or(self.0.back()).map(|(_, noted_ms)| *noted_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_of_a_slot_follows_from_the_next_note() {
        let mut times = Times::default();
        assert_eq!(times.of(5), None);
        for second in 0..10_000 {
            times.note(second * 10, second * 1000);
            times.note(second * 10 + 5, second * 1000 + 500);
        }
        assert!(times.0.len() <= NOTES_MAX);
        assert_eq!(times.of(99_995), Some(9_999_000));
        let written_ms = times.of(50_003).unwrap();
        assert!((5_000_000..5_008_000).contains(&written_ms), "{written_ms}");
    }
}
