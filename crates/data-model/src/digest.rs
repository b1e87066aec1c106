//! [`Digest`]: a running hash of what a member has applied.
//!
//! It detects accidents, not attacks, so it uses XXH3 instead of a cryptographic hash. XXH3 gives the same result on
//! every processor. Members store and compare digests, so a change to this file needs a feature level.

use twox_hash::XxHash3_64;

/// A 64-bit hash of a sequence of items. It depends on their order, and on where each item ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Digest(pub u64);

impl Digest {
    /// Adds `bytes` as one item.
    pub fn add(&mut self, bytes: &[u8]) {
        // Passing the previous value as XXH3's seed would derive a secret of 192 bytes for each long item.
        self.add_number(XxHash3_64::oneshot(bytes));
    }

    /// Adds `number` as one item.
    pub fn add_number(&mut self, number: u64) {
        self.0 = XxHash3_64::oneshot([self.0, number].map(u64::to_le_bytes).as_flattened());
    }

    /// Adds each of `numbers` as an item.
    pub fn add_numbers(&mut self, numbers: &[u64]) {
        numbers.iter().for_each(|number| self.add_number(*number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_of(items: &[&[u8]]) -> Digest {
        let mut digest = Digest::default();
        items.iter().for_each(|item| digest.add(item));
        digest
    }

    #[test]
    fn order_and_boundaries_of_items_matter() {
        let all: [&[&[u8]]; 6] =
            [&[], &[b""], &[b"ab"], &[b"a", b"b"], &[b"b", b"a"], &[b"a", b"b", b""]];
        let mut digests = all.map(|items| digest_of(items).0).to_vec();
        digests.sort_unstable();
        digests.dedup();
        assert_eq!(digests.len(), all.len());
    }

    /// An update of the hash's crate, or another processor, must not change the value. It is that of XXH3's reference
    /// implementation.
    #[test]
    fn value_is_stable() {
        let long: Vec<u8> = (0..6000).map(|at| (at % 251) as u8).collect();
        assert_eq!(digest_of(&[b"key", &long[..200], &long]), Digest(14_039_652_445_108_197_656));
    }
}
