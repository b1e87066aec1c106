//! [`History`]: this member's digests at its most recently applied entries.

use std::collections::VecDeque;

use quorate_proto::quorate::peer::DigestSample;

/// The number of digests that are kept. A member that lags by more entries is compared once it has come closer.
const LEN_MAX: usize = 32 * 1024;

/// The digests at consecutive indexes.
#[derive(Debug, Default)]
pub(super) struct History {
    digests: VecDeque<u64>,
    /// The index after that of the newest digest.
    next_index: u64,
}

impl History {
    /// Appends `sample`. If it does not continue the history, a snapshot has replaced the state, so it starts a new one.
    pub(super) fn push(&mut self, sample: DigestSample) {
        if sample.index != self.next_index {
            self.clear();
        }
        if self.digests.len() == LEN_MAX {
            self.digests.pop_front();
        }
        self.digests.push_back(sample.digest);
        self.next_index = sample.index + 1;
    }

    pub(super) fn clear(&mut self) {
        self.digests.clear();
    }

    pub(super) fn at(&self, index: u64) -> Option<DigestSample> {
        let first_index = self.next_index - self.digests.len() as u64;
        let offset = usize::try_from(index.checked_sub(first_index)?).ok()?;
        Some(DigestSample { index, digest: *self.digests.get(offset)? })
    }

    pub(super) fn newest(&self) -> Option<DigestSample> {
        self.at(self.next_index.checked_sub(1)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_bounded_and_has_no_gaps() {
        let sample = |index| DigestSample { index, digest: index * 3 };
        let mut history = History::default();
        assert_eq!(history.newest(), None);
        let last = LEN_MAX as u64 + 10;
        (5..=last).for_each(|index| history.push(sample(index)));
        assert_eq!(
            [10, 11, last + 1].map(|index| history.at(index)),
            [None, Some(sample(11)), None]
        );
        assert_eq!(history.newest(), Some(sample(last)));
        history.push(sample(last + 2));
        assert_eq!(history.at(last), None);
        assert_eq!(history.newest(), Some(sample(last + 2)));
    }
}
