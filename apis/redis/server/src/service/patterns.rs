//! The patterns of PSUBSCRIBE, indexed by their literal prefixes. A message's channel is only matched against a pattern
//! if the channel starts with that pattern's prefix.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use quorate_redis::cost::MatchMeter;
use quorate_redis::glob;
use quorate_redis::reply::{Data, Error};

/// Longer prefixes are cut, which bounds the number of lookups for a channel.
const PREFIX_BYTES_MAX: usize = 64;

/// A set of patterns.
#[derive(Default)]
pub(super) struct Patterns {
    by_prefix: BTreeMap<Data, BTreeSet<Data>>,
}

fn cut(name: &[u8]) -> &[u8] {
    &name[..name.len().min(PREFIX_BYTES_MAX)]
}

impl Patterns {
    pub(super) fn is_empty(&self) -> bool {
        self.by_prefix.is_empty()
    }

    pub(super) fn insert(&mut self, pattern: &Data) {
        let prefix = glob::literal_prefix(cut(pattern));
        self.by_prefix.entry(prefix.into()).or_default().insert(Data::clone(pattern));
    }

    pub(super) fn remove(&mut self, pattern: &Data) {
        let prefix = glob::literal_prefix(cut(pattern));
        let Some(patterns) = self.by_prefix.get_mut(prefix) else { return };
        patterns.remove(pattern);
        if patterns.is_empty() {
            self.by_prefix.remove(prefix);
        }
    }

    /// The patterns that `channel` matches, in order. Fails if `meter` runs out of steps.
    pub(super) fn matching(
        &self,
        channel: &[u8],
        meter: &mut MatchMeter,
    ) -> Result<Vec<Data>, Error> {
        let last_up_to = |name: &[u8]| {
            self.by_prefix.range::<[u8], _>((Bound::Unbounded, Bound::Included(name))).next_back()
        };
        let mut found = Vec::new();
        // Any prefix of the channel that is longer than `start` has been tried already or is not in the index.
        let mut start = cut(channel);
        while let Some((prefix, patterns)) = last_up_to(start) {
            let shared = prefix.iter().zip(start).take_while(|(one, other)| one == other).count();
            if shared < prefix.len() {
                start = &start[..shared];
                continue;
            }
            for pattern in patterns {
                found.extend(glob::fits(pattern, channel, meter)?.then(|| Data::clone(pattern)));
            }
            let Some((_, shorter)) = start[..shared].split_last() else { break };
            start = shorter;
        }
        found.sort_unstable();
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All strings of up to four characters from `letters`.
    fn texts(letters: &[u8]) -> BTreeSet<Data> {
        let mut all = BTreeSet::from([Data::default()]);
        for _ in 0..4 {
            for text in all.clone() {
                all.extend(letters.iter().map(|letter| [&text[..], &[*letter]].concat().into()));
            }
        }
        all
    }

    #[test]
    fn index_finds_the_same_patterns_as_trying_all() {
        let fits = |pattern: &[u8], text: &[u8]| {
            glob::fits(pattern, text, &mut MatchMeter::default()).unwrap()
        };
        for kept_one_in in [1, 3, 7, 50] {
            let mut patterns = Patterns::default();
            let all = texts(b"ab*?");
            all.iter().for_each(|pattern| patterns.insert(pattern));
            let kept: Vec<&Data> = all.iter().step_by(kept_one_in).collect();
            all.iter().filter(|it| !kept.contains(it)).for_each(|it| patterns.remove(it));
            for channel in texts(b"abc") {
                let expected = kept.iter().filter(|pattern| fits(pattern, &channel));
                let found = patterns.matching(&channel, &mut MatchMeter::default()).unwrap();
                assert!(found.iter().eq(expected.copied()), "{}", channel.escape_ascii());
            }
        }
    }

    #[test]
    fn patterns_with_other_prefixes_take_no_steps() {
        let mut patterns = Patterns::default();
        (0..10_000).for_each(|user| patterns.insert(&format!("user:{user}:*").as_bytes().into()));
        let found = patterns.matching(b"user:77:mail", &mut MatchMeter::new(100));
        assert_eq!(found, Ok(vec![Data::from(&b"user:77:*"[..])]));
    }
}
