//! What members tell each other so that the best one succeeds the leader; see `election/voters.rs`.

use std::time::Duration;

/// Encodes a distance of `None`.
const OUT_OF_REACH: u64 = u32::MAX as u64;

/// The distances that a member would have as the leader, according to its own links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reach {
    /// The distance to the nearest majority; `None` if the member reaches none.
    pub(crate) to_majority: Option<Duration>,
    /// The same for a majority without the current leader.
    pub(crate) without_leader: Option<Duration>,
}

impl Reach {
    pub(super) fn encode(&self) -> String {
        let micros = |distance: Option<Duration>| {
            distance.map_or(OUT_OF_REACH.into(), |distance| distance.as_micros())
        };
        format!("{},{}", micros(self.to_majority), micros(self.without_leader))
    }

    pub(super) fn decode(numbers: &mut impl Iterator<Item = u64>) -> Option<Reach> {
        let distance = |micros| (micros < OUT_OF_REACH).then(|| Duration::from_micros(micros));
        let to_majority = distance(numbers.next()?);
        Some(Reach { to_majority, without_leader: distance(numbers.next()?) })
    }
}

/// What a leader tells all followers about its leadership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Succession {
    /// The leader cannot reach a majority, so its heartbeats do not mean that a follower can serve.
    pub(crate) lacks_majority: bool,
    /// The voters that could take over, best first.
    pub(crate) order: Vec<u64>,
    /// How many of them share the best rank.
    pub(crate) favorites: usize,
    /// The members to which the leader can send heartbeats, but no entries.
    pub(crate) cut_off: Vec<u64>,
}

impl Succession {
    /// The number of voters that come before `member`.
    pub(crate) fn position(&self, member: u64) -> usize {
        self.order.iter().take_while(|id| **id != member).count()
    }

    /// Whether another voter would be a better leader than `member`.
    pub(crate) fn is_outranked(&self, member: u64) -> bool {
        !self.order.is_empty() && self.position(member) >= self.favorites
    }

    /// Commas separate the fields, to which later releases may append. Spaces separate ids.
    pub(super) fn encode(&self) -> String {
        let list = |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(" ");
        let lacks_majority = u8::from(self.lacks_majority);
        format!("{lacks_majority},{},{},{}", list(&self.order), self.favorites, list(&self.cut_off))
    }

    pub(super) fn decode(text: &str) -> Option<Succession> {
        let list = |ids: &str| -> Option<Vec<u64>> {
            ids.split_whitespace().map(|id| id.parse().ok()).collect()
        };
        let mut fields = text.split(',');
        Some(Succession {
            lacks_majority: fields.next()? == "1",
            order: list(fields.next()?)?,
            favorites: fields.next()?.parse().ok()?,
            cut_off: list(fields.next()?)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn succession_round_trips() {
        let some = Succession {
            lacks_majority: true,
            order: vec![u64::MAX, 7],
            favorites: 1,
            cut_off: vec![8],
        };
        assert_eq!([u64::MAX, 7, 8].map(|id| some.is_outranked(id)), [false, true, true]);
        for sent in [some, Succession::default()] {
            assert_eq!(Succession::decode(&(sent.encode() + ",9")), Some(sent));
        }
    }
}
