//! Sets of key ranges: the keys that a user may read or write.

use crate::KeyRange;
use quorate_proto::authpb::Permission;

/// Sorted, disjoint ranges of keys with gaps between them. An end of `None` means unbounded.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RangeSet(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl RangeSet {
    /// The union of the ranges of `permissions`.
    pub(super) fn of<'a>(permissions: impl Iterator<Item = &'a Permission>) -> RangeSet {
        let bounds = permissions.map(|it| bounds(KeyRange::new(&it.key, &it.range_end)));
        let is_filled =
            |(start, end): &(Vec<u8>, Option<Vec<u8>>)| end.as_ref().is_none_or(|end| start < end);
        let mut all: Vec<_> = bounds.filter(is_filled).collect();
        all.sort_unstable();
        let mut ranges: Vec<(Vec<u8>, Option<Vec<u8>>)> = Vec::with_capacity(all.len());
        for (start, end) in all {
            match ranges.last_mut() {
                Some((_, last)) if last.as_ref().is_none_or(|last| start <= *last) => {
                    // An end of `None` means unbounded, so it is higher than any other end.
                    *last = last.take().and_then(|last| end.map(|end| end.max(last)));
                }
                _ => ranges.push((start, end)),
            }
        }
        RangeSet(ranges)
    }

    /// Whether the set contains every key of `range`. As in etcd, an empty range counts as contained only if both its
    /// start and its end lie within the set.
    pub(super) fn contains_range(&self, range: KeyRange<'_>) -> bool {
        let (start, end) = match range {
            KeyRange::Key(key) => return self.range_with(key).is_some(),
            KeyRange::Span { start, end } => (start, end),
        };
        self.range_with(start).is_some_and(|(first, last)| match (last, end) {
            (None, None) => true,
            (None, Some(end)) => end > &first[..],
            (Some(_), None) => false,
            (Some(last), Some(end)) => end > &first[..] && end <= &last[..],
        })
    }

    /// Whether the set contains any key from `start` up to `end`.
    pub(super) fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        let ends_before =
            |last: &Option<Vec<u8>>| last.as_ref().is_some_and(|last| &last[..] <= start);
        self.0.iter().any(|(first, last)| &first[..] < end && !ends_before(last))
    }

    /// The ranges that the set does not contain. An end of `None` means unbounded.
    pub(super) fn gaps(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let starts = self.0.iter().map(|(start, _)| Some(&start[..])).chain([None]);
        let ends = [Some(&b""[..])].into_iter().chain(self.0.iter().map(|(_, end)| end.as_deref()));
        ends.zip(starts).filter_map(|(end, start)| end.map(|end| (end, start)))
    }

    /// The range that contains `key`.
    fn range_with(&self, key: &[u8]) -> Option<&(Vec<u8>, Option<Vec<u8>>)> {
        let after = self.0.partition_point(|(start, _)| &start[..] <= key);
        let found = self.0.get(after.checked_sub(1)?)?;
        found.1.as_ref().is_none_or(|end| key < &end[..]).then_some(found)
    }
}

fn bounds(range: KeyRange<'_>) -> (Vec<u8>, Option<Vec<u8>>) {
    match range {
        KeyRange::Key(key) => (key.to_vec(), Some([key, b"\0"].concat())),
        KeyRange::Span { start, end } => (start.to_vec(), end.map(<[u8]>::to_vec)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(ranges: &[(&str, &str)]) -> RangeSet {
        let permission = |&(key, end): &(&str, &str)| Permission {
            key: key.to_owned().into(),
            range_end: end.to_owned().into(),
            ..Permission::default()
        };
        let permissions: Vec<_> = ranges.iter().map(permission).collect();
        RangeSet::of(permissions.iter())
    }

    fn covers(ranges: &RangeSet, key: &str, end: &str) -> bool {
        ranges.contains_range(KeyRange::new(key.as_bytes(), end.as_bytes()))
    }

    #[test]
    fn adjacent_ranges_are_merged() {
        let joined = ranges(&[("c", "e"), ("a", "c"), ("b", "d"), ("x", "")]);
        assert!(covers(&joined, "a", "e") && covers(&joined, "d", ""));
        assert!(covers(&joined, "x", "") && covers(&joined, "x", "x\0"));
        assert!(
            !covers(&joined, "a", "f") && !covers(&joined, "e", "") && !covers(&joined, "x", "z")
        );
    }

    #[test]
    fn sets_overlap_with_ranges_that_share_a_key() {
        let set = ranges(&[("b", "d"), ("x", "\0")]);
        for (start, end, overlaps) in [
            ("a", "b", false),
            ("a", "b\0", true),
            ("c", "e", true),
            ("d", "x", false),
            ("y", "z", true),
        ] {
            assert_eq!(set.overlaps(start.as_bytes(), end.as_bytes()), overlaps, "{start} {end}");
        }
    }

    #[test]
    fn gaps_are_the_complement() {
        let gaps = |ranges: RangeSet| {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            let all = ranges.gaps().map(|(start, end)| (text(start), end.map(text)));
            all.collect::<Vec<_>>()
        };
        let gap = |start: &str, end: &str| {
            (start.to_owned(), Some(end.to_owned()).filter(|end| !end.is_empty()))
        };
        assert_eq!(gaps(RangeSet::default()), [gap("", "")]);
        assert_eq!(
            gaps(ranges(&[("b", "c"), ("x", "z")])),
            [gap("", "b"), gap("c", "x"), gap("z", "")]
        );
        assert_eq!(gaps(ranges(&[("b", "\0")])), [gap("", "b")]);
    }

    #[test]
    fn open_range_needs_open_permission() {
        let open = ranges(&[("m", "\0"), ("z", "")]);
        assert!(covers(&open, "m", "\0") && covers(&open, "n", "zz"));
        assert!(!covers(&open, "a", "\0") && !covers(&open, "a", "n"));
        assert!(!covers(&ranges(&[("a", "zzz")]), "a", "\0"));
        assert!(
            !covers(&RangeSet::default(), "a", "") && !covers(&RangeSet::default(), "\0", "\0")
        );
    }
}
