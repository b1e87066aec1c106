//! Delays transfers of leadership that are not urgent, so that leadership does not flap.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Each transfer doubles the time for which a candidate must qualify, up to this limit. So a member that keeps
/// failing soon after it becomes the leader causes few elections.
const STABLE_MAX: Duration = Duration::from_secs(320);

/// The required time returns to its minimum if this member has not transferred leadership for this long.
const BACKOFF_RESET: Duration = Duration::from_secs(900);

/// Decides when a candidate has been healthy for long enough.
#[derive(Debug)]
pub struct Candidates {
    /// How long a candidate must qualify without interruption before the first transfer.
    stable_min: Duration,
    /// Since when each candidate has qualified, by member id.
    since: BTreeMap<u64, Instant>,
    last_transfer: Option<Transfer>,
}

/// A transfer that this member has begun.
#[derive(Debug, Clone, Copy)]
struct Transfer {
    at: Instant,
    /// How long the candidate had to qualify.
    required: Duration,
}

impl Candidates {
    /// Creates an empty set. A member must qualify for `stable_min` before it is chosen.
    pub fn new(stable_min: Duration) -> Candidates {
        Candidates { stable_min, since: BTreeMap::new(), last_transfer: None }
    }

    /// Records that no member qualifies.
    pub(super) fn clear(&mut self) {
        self.since.clear();
    }

    /// Records which members qualify `now`, best first. Returns the member to transfer leadership to, if any.
    pub fn choose(&mut self, ready: &[u64], now: Instant) -> Option<u64> {
        self.choose_after(self.stable_min, ready, now)
    }

    /// Like [`Candidates::choose`], but only repeated transfers are delayed.
    pub(super) fn choose_urgently(&mut self, ready: &[u64], now: Instant) -> Option<u64> {
        self.choose_after(Duration::ZERO, ready, now)
    }

    /// Whether a transfer is so recent that the next one would have to wait longer.
    pub(super) fn is_backing_off(&self, now: Instant) -> bool {
        self.last_transfer.is_some_and(|last| now < last.at + BACKOFF_RESET)
    }

    fn choose_after(&mut self, first_wait: Duration, ready: &[u64], now: Instant) -> Option<u64> {
        let since = |id: &u64| (*id, self.since.get(id).copied().unwrap_or(now));
        self.since = ready.iter().map(since).collect();
        let required = match self.last_transfer {
            Some(last) if self.is_backing_off(now) => (2 * last.required).min(STABLE_MAX),
            _ => first_wait,
        };
        let id = *ready.first()?;
        if now < self.since[&id] + required {
            return None;
        }
        self.since.clear();
        self.last_transfer = Some(Transfer { at: now, required: required.max(self.stable_min) });
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use quorate_tasks::clock;

    use super::*;

    const STABLE_MIN: Duration = Duration::from_secs(5);

    /// The seconds at which leadership is transferred, if member 7 agrees whenever `is_ready` says so.
    fn transfers(seconds: u64, is_ready: impl Fn(u64) -> bool) -> Vec<u64> {
        let start = clock::now();
        let mut candidates = Candidates::new(STABLE_MIN);
        let is_chosen = |second: &u64| {
            let ready: &[u64] = if is_ready(*second) { &[7] } else { &[] };
            candidates.choose(ready, start + Duration::from_secs(*second)) == Some(7)
        };
        (0..seconds).filter(is_chosen).collect()
    }

    #[test]
    fn candidate_must_agree_without_interruption() {
        assert_eq!(transfers(100, |second| second % 5 != 0), [0; 0]);
        assert_eq!(transfers(12, |second| second != 3), [9]);
    }

    #[test]
    fn back_off_ends_when_a_transfer_is_urgent_again() {
        let start = clock::now();
        let mut candidates = Candidates::new(STABLE_MIN);
        assert!(!candidates.is_backing_off(start));
        assert_eq!(candidates.choose_urgently(&[7], start), Some(7));
        assert!(candidates.is_backing_off(start + BACKOFF_RESET - STABLE_MIN));
        assert!(!candidates.is_backing_off(start + BACKOFF_RESET));
        assert_eq!(candidates.choose_urgently(&[7], start + BACKOFF_RESET), Some(7));
    }

    #[test]
    fn repeated_transfers_back_off_until_a_quiet_period() {
        assert_eq!(transfers(1000, |_| true), [5, 16, 37, 78, 159, 320, 641, 962]);
        assert_eq!(transfers(1010, |second| !(20..1000).contains(&second)), [5, 16, 1005]);
    }
}
