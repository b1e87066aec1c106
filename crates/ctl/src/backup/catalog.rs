//! What a backup contains, and which moments can be restored from it.
//!
//! ```text
//! snapshot-20261218T170000Z.db                                  a snapshot in etcd's format
//! continuous/<start>-<incarnation>-<random>[-<branch>]/         a chain: a part of one history
//!     base-<index>-<revision>-<time>.gz                         the state after a log entry
//!     log-<after>-<index>-<revision>-<time>-<term>-<crc>.gz     a segment: the entries after `after`, up to `index`
//! ```
//! The names contain everything needed to continue, list and prune a backup, so these operations need no private key.
//! Segments of one chain may overlap, for example if two uploaders run. That is harmless, because committed entries
//! never differ.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use quorate_proto::quorate::operate::{LogCursor, StateDigest};

use super::labels::{CLAIMS, Claim, FACTS, Fact, Id};
use super::listing::{Listing, Stored};
use super::store::{ENCRYPTED, Store};
use crate::calendar;
use crate::error::Error;
use crate::keys::time::Time;

/// The folder of all chains.
pub(crate) const CHAINS: &str = "continuous";

/// A moment in the history of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Point {
    /// The index of the last applied log entry.
    pub(crate) index: u64,
    pub(crate) revision: i64,
    pub(crate) unix_ms: u64,
}

impl Point {
    pub(crate) fn of(digest: &StateDigest) -> Point {
        Point { index: digest.index, revision: digest.revision, unix_ms: digest.time_unix_ms }
    }

    pub(crate) fn time(&self) -> Time {
        Time { unix_ms: self.unix_ms }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) unix_ms: u64,
    pub(crate) name: String,
    pub(crate) claim: Option<Claim>,
}

impl Snapshot {
    pub(crate) fn history(&self) -> Id {
        self.claim.map_or(Id::UNOWNED, |claim| claim.history())
    }

    /// Without a claim, only the time is known.
    pub(crate) fn point(&self) -> Point {
        let claim = self.claim.unwrap_or(Claim { saved_ms: self.unix_ms, ..Claim::default() });
        Point {
            index: claim.cursor.index,
            revision: claim.revision.cast_signed(),
            unix_ms: claim.saved_ms,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Base {
    pub(crate) name: String,
    pub(crate) at: Point,
}

#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) name: String,
    /// The index of the entry before the segment's first entry. A segment without entries only shows that the cluster
    /// was idle.
    after: u64,
    /// The revision and the time are lower bounds if the uploader was behind.
    pub(crate) end: Point,
    pub(crate) cursor: LogCursor,
}

#[derive(Clone, Debug, Default)]
struct Chain {
    bases: Vec<Base>,
    segments: Vec<Segment>,
}

/// A part of a chain without missing entries. Every moment from its first base to its end can be restored.
#[derive(Debug)]
pub(crate) struct Span<'c> {
    pub(crate) chain: &'c str,
    /// Empty if the base is missing or was not completed. Nothing can be restored then.
    pub(crate) bases: Vec<&'c Base>,
    pub(crate) segments: Vec<&'c Segment>,
    /// The index of the entry before the first segment.
    pub(crate) after: u64,
    pub(crate) end: Point,
}

impl Span<'_> {
    fn extend_to(&mut self, point: Point) {
        self.end.index = self.end.index.max(point.index);
        self.end.revision = self.end.revision.max(point.revision);
        self.end.unix_ms = self.end.unix_ms.max(point.unix_ms);
    }
}

/// The objects of a backup. Objects with other names are ignored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog {
    /// Oldest first.
    pub(crate) snapshots: Vec<Snapshot>,
    chains: BTreeMap<String, Chain>,
    pub(crate) claims: Vec<Claim>,
    facts: Vec<(Id, Fact)>,
}

/// Formats a time for object names. It has no separators, because some file systems do not allow colons.
fn compact_time(unix_ms: u64) -> String {
    calendar::format(UNIX_EPOCH + Duration::from_millis(unix_ms)).replace(['-', ':'], "")
}

fn parse_compact_time(time: &str) -> Option<u64> {
    let (year, month, day_hour) = (time.get(..4)?, time.get(4..6)?, time.get(6..11)?);
    let (minute, second) = (time.get(11..13)?, time.get(13..)?);
    let time = calendar::parse(&format!("{year}-{month}-{day_hour}:{minute}:{second}"))?;
    Some(time.duration_since(UNIX_EPOCH).ok()?.as_secs() * 1000)
}

pub(crate) fn snapshot_name(unix_ms: u64) -> String {
    format!("snapshot-{}.db", compact_time(unix_ms))
}

/// The cluster that a chain belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) incarnation: u64,
    /// The id of its history, unless that is the first of the incarnation.
    pub(crate) branch: Option<u32>,
}

impl Owner {
    pub(crate) fn new(incarnation: u64, Id(id): Id) -> Owner {
        Owner { incarnation, branch: (id != incarnation as u32).then_some(id) }
    }

    pub(crate) fn history(self) -> Id {
        Id(self.branch.unwrap_or(self.incarnation as u32))
    }

    pub(crate) fn history_of(chain: &str) -> Id {
        Owner::of(chain).map_or(Id::UNOWNED, Owner::history)
    }

    pub(crate) fn of(chain: &str) -> Option<Owner> {
        let mut parts = chain.split('-');
        let incarnation = u64::from_str_radix(parts.nth(1)?, 16).ok()?;
        let branch = parts.nth(1).and_then(|branch| u32::from_str_radix(branch, 16).ok());
        Some(Owner { incarnation, branch })
    }
}

pub(crate) fn new_chain_name(unix_ms: u64, Owner { incarnation, branch }: Owner) -> String {
    let branch = branch.map(|branch| format!("-{branch:08x}")).unwrap_or_default();
    let (start, random) = (compact_time(unix_ms), fastrand::u32(..));
    format!("{CHAINS}/{start}-{incarnation:016x}-{random:08x}{branch}")
}

/// When a chain began, in whole seconds.
pub(crate) fn chain_start_ms(chain: &str) -> Option<u64> {
    parse_compact_time(chain.split(['/', '-']).nth(1)?)
}

pub(crate) fn base_name(chain: &str, Point { index, revision, unix_ms }: Point) -> String {
    format!("{chain}/base-{index:020}-{revision}-{unix_ms}.gz")
}

pub(crate) fn segment_name(chain: &str, after: u64, end: Point, cursor: LogCursor) -> String {
    let (Point { index, revision, unix_ms }, LogCursor { term, checksum, .. }) = (end, cursor);
    format!("{chain}/log-{after:020}-{index:020}-{revision}-{unix_ms}-{term}-{checksum}.gz")
}

impl Catalog {
    pub(crate) fn read(store: &Store) -> Result<Catalog, Error> {
        // List the chains first, because facts are stored before the objects that they describe.
        Ok(Catalog::of(
            store.list(CHAINS)?.into_keys().chain(Catalog::list_rest(store)?.into_keys()),
        ))
    }

    /// Lists everything but the chains.
    pub(crate) fn list_rest(store: &Store) -> Result<Listing, Error> {
        let top = store.list_top()?.into_iter().map(|name| (name, Stored::default()));
        Ok(top.chain(store.list(CLAIMS)?).chain(store.list(FACTS)?).collect())
    }

    /// Reads only the snapshots, oldest first.
    pub(crate) fn read_snapshots(store: &Store) -> Result<Vec<Snapshot>, Error> {
        Ok(Catalog::of(store.list_top()?).snapshots)
    }

    /// Reads only the bases of each chain, and the segments after its second newest base, which include the segment
    /// that contains the newest base. A restarted uploader must find its position before the members purge their logs,
    /// and listing all segments of two days takes 173 requests.
    pub(crate) fn read_newest(store: &Store) -> Result<Catalog, Error> {
        Ok(Catalog::of(Catalog::list_newest(store)?.into_keys()))
    }

    /// The objects of [`Catalog::read_newest`].
    pub(crate) fn list_newest(store: &Store) -> Result<Listing, Error> {
        let mut names = Listing::new();
        for chain in store.list_folders(CHAINS)? {
            let bases = store.list_after(&chain, "base-", "")?;
            let catalog = Catalog::of(bases.keys().cloned());
            let base = catalog.chains.get(&chain).and_then(|chain| chain.bases.iter().nth_back(1));
            let offset = format!("log-{:020}", base.map_or(0, |base| base.at.index));
            let mut segments = store.list_after(&chain, "log-", &offset)?;
            if segments.is_empty() {
                segments = store.list_after(&chain, "log-", "")?;
            }
            names.extend(bases.into_iter().chain(segments));
        }
        names.extend(Catalog::list_rest(store)?);
        Ok(names)
    }

    /// Reads the catalog, and again if it has a hole, because a bucket may list an object before an earlier one.
    fn read_settled(store: &Store) -> Result<Catalog, Error> {
        let first = Catalog::read(store)?;
        if store.listing_lag().is_zero() || !first.has_hole() {
            return Ok(first);
        }
        store.wait_for_listings()?;
        let mut second = Catalog::read(store)?;
        if second.has_hole() {
            // Leave out what a running uploader has added meanwhile, which may have new holes.
            let end_ms = first.objects().map(|(unix_ms, _)| unix_ms).max().unwrap_or(0);
            for chain in second.chains.values_mut() {
                chain.segments.retain(|segment| segment.end.unix_ms <= end_ms);
            }
        }
        Ok(second)
    }

    /// Whether the newest chain lacks its base, or a part of its log.
    fn has_hole(&self) -> bool {
        let spans = self.spans();
        spans.split_last().is_some_and(|(last, earlier)| {
            last.bases.is_empty() || earlier.iter().any(|span| span.chain == last.chain)
        })
    }

    /// Reads the catalog, and fails if it is empty.
    pub(crate) fn read_existing(store: &Store) -> Result<Catalog, Error> {
        let catalog = Catalog::read_settled(store)?;
        if catalog.snapshots.is_empty() && catalog.chains().next().is_none() {
            let error = Error::General(format!("there is no backup in {}", store.location));
            // Any object shows that there has been one.
            let is_empty = catalog.objects().next().is_none();
            return Err(if is_empty { Error::NoBackup(Box::new(error)) } else { error });
        }
        Ok(catalog)
    }

    pub(crate) fn of(names: impl IntoIterator<Item = String>) -> Catalog {
        let mut catalog = Catalog::default();
        for name in names {
            catalog.add(&name);
        }
        catalog.snapshots.sort_by_key(|snapshot| snapshot.unix_ms);
        catalog.claims.sort_by_key(Claim::order);
        for snapshot in &mut catalog.snapshots {
            let mut claims =
                catalog.claims.iter().filter(|claim| claim.unix_ms == snapshot.unix_ms);
            snapshot.claim = claims
                .next()
                .copied()
                .filter(|first| claims.all(|it| it.history() == first.history()));
        }
        for chain in catalog.chains.values_mut() {
            chain.bases.sort_by_key(|base| base.at);
            chain.segments.sort_by_key(|segment| (segment.after, segment.end));
        }
        catalog
    }

    fn add(&mut self, name: &str) -> Option<()> {
        self.claims.extend(Claim::parse(name));
        self.facts.extend(Fact::parse(name));
        let (plain, name) = (name.trim_end_matches(ENCRYPTED), name.to_owned());
        if let Some(time) = plain.strip_prefix("snapshot-") {
            let unix_ms = parse_compact_time(time.strip_suffix(".db")?)?;
            self.snapshots.push(Snapshot { unix_ms, name, claim: None });
            return Some(());
        }
        let (chain, file) = plain.strip_suffix(".gz")?.rsplit_once('/')?;
        let incarnation = Owner::of(chain)?.incarnation;
        let (kind, numbers) = file.split_once('-')?;
        let numbers = numbers.split('-').map(|it| it.parse::<i64>().ok().map(i64::cast_unsigned));
        let numbers: Vec<u64> = numbers.collect::<Option<_>>()?;
        match (kind, numbers.as_slice()) {
            ("base", &[index, revision, unix_ms]) => {
                let at = Point { index, revision: revision.cast_signed(), unix_ms };
                self.chains.entry(chain.to_owned()).or_default().bases.push(Base { name, at });
            }
            ("log", &[after, index, revision, unix_ms, term, checksum]) => {
                let end = Point { index, revision: revision.cast_signed(), unix_ms };
                let cursor =
                    LogCursor { incarnation, index, term, checksum: checksum.try_into().ok()? };
                let segment = Segment { name, after, end, cursor };
                self.chains.entry(chain.to_owned()).or_default().segments.push(segment);
            }
            _ => return None,
        }
        Some(())
    }

    pub(crate) fn facts_of(&self, id: Id) -> impl Iterator<Item = Fact> {
        self.facts.iter().filter(move |(of, _)| *of == id).map(|(_, fact)| *fact)
    }

    /// The part of the catalog that belongs to the `is_wanted` histories.
    pub(crate) fn only(&self, is_wanted: impl Fn(Id) -> bool) -> Catalog {
        let chains = self.chains.iter().filter(|(name, _)| is_wanted(Owner::history_of(name)));
        Catalog {
            snapshots: self
                .snapshots
                .iter()
                .filter(|it| is_wanted(it.history()))
                .cloned()
                .collect(),
            chains: chains.map(|(name, chain)| (name.clone(), chain.clone())).collect(),
            ..Catalog::default()
        }
    }

    /// The names of all snapshots, bases and segments, with their times.
    pub(crate) fn objects(&self) -> impl Iterator<Item = (u64, &str)> {
        let snapshots = self.snapshots.iter().map(|it| (it.unix_ms, &*it.name));
        let bases = self.bases().into_iter().map(|it| (it.at.unix_ms, &*it.name));
        let segments = self.chains.values().flat_map(|chain| &chain.segments);
        snapshots.chain(bases).chain(segments.map(|it| (it.end.unix_ms, &*it.name)))
    }

    /// Fails with [`Error::Permanent`] if `store` would add plain text to encrypted objects. Any such object counts: the
    /// newest may be of another history, of a wrong clock, or of an uploader that lacked its key.
    pub(crate) fn check_encryption(&self, store: &Store) -> Result<(), Error> {
        let encrypted = self.objects().find(|(_, name)| name.ends_with(ENCRYPTED));
        let Some((_, name)) = encrypted.filter(|_| store.recipients.is_empty()) else {
            return Ok(());
        };
        Err(Error::Permanent(Box::new(Error::Hinted {
            text: format!(
                "{} has encrypted objects, such as {name}, but without --encrypt-to, new ones would be plain text",
                store.location
            ),
            hint: "Pass --encrypt-to. To end encryption, name a new directory or prefix in --dir."
                .to_owned(),
        })))
    }

    /// The snapshot that was saved last. A wrong clock may have given an earlier one of its history a later time.
    pub(crate) fn last_snapshot(&self) -> Option<&Snapshot> {
        let history = self.snapshots.last()?.history();
        let own = self.snapshots.iter().filter(|it| it.history() == history);
        own.max_by_key(|it| it.claim.filter(|_| history != Id::UNOWNED).map(|claim| claim.order()))
    }

    /// The names of all chains.
    pub(crate) fn chains(&self) -> impl Iterator<Item = &str> {
        self.chains.keys().map(String::as_str)
    }

    /// Removes a chain from the catalog, but not from the store.
    pub(crate) fn forget(&mut self, chain: &str) {
        self.chains.remove(chain);
    }

    pub(crate) fn last_segment(&self, chain: &str) -> Option<&Segment> {
        self.chains.get(chain)?.segments.iter().max_by_key(|segment| segment.end)
    }

    /// The bases of all chains, in the order of the log.
    pub(crate) fn bases(&self) -> Vec<&Base> {
        let mut bases: Vec<_> = self.chains.values().flat_map(|chain| &chain.bases).collect();
        bases.sort_unstable_by_key(|base| base.at);
        bases
    }

    /// The spans of all chains, in the order of the times at which they end.
    pub(crate) fn spans(&self) -> Vec<Span<'_>> {
        let mut all = Vec::new();
        for (chain, Chain { bases, segments }) in &self.chains {
            let span = |after, end| Span { chain, bases: vec![], segments: vec![], after, end };
            let mut spans: Vec<Span<'_>> = Vec::new();
            for segment in segments {
                if spans.last().is_none_or(|span| span.end.index < segment.after) {
                    spans.push(span(segment.after, segment.end));
                }
                let last = spans.last_mut().expect("there is one now");
                last.segments.push(segment);
                last.extend_to(segment.end);
            }
            for base in bases {
                let has_base = |it: &Span<'_>| (it.after..=it.end.index).contains(&base.at.index);
                let at = spans.iter().position(has_base).unwrap_or_else(|| {
                    spans.push(span(base.at.index, base.at));
                    spans.len() - 1
                });
                spans[at].bases.push(base);
                spans[at].extend_to(base.at);
            }
            all.append(&mut spans);
        }
        all.sort_by_key(|span| (span.end.unix_ms, span.end.index));
        all
    }

    /// The objects that can be deleted, if all chains are of one history. Every moment from the last base up to `cutoff`
    /// on stays restorable. Bases come first, so that an interrupted deletion leaves no base without its log.
    pub(crate) fn expired(&self, cutoff: Point) -> Vec<String> {
        // If the cutoff is in a gap, this keeps the end of the span before it.
        let Some(oldest_kept) = self.bases().into_iter().rfind(|it| it.at <= cutoff) else {
            return Vec::new();
        };
        let (mut bases, mut segments) = (Vec::new(), Vec::new());
        for span in self.spans() {
            if span.end < oldest_kept.at {
                bases.extend(span.bases);
                segments.extend(span.segments);
            } else if let Some(kept) = span.bases.iter().rposition(|it| it.at <= cutoff) {
                bases.extend(span.bases[..kept].iter().copied());
                segments
                    .extend(span.segments.into_iter().filter(|it| it.end < span.bases[kept].at));
            }
        }
        let bases = bases.into_iter().map(|base| base.name.clone());
        bases.chain(segments.into_iter().map(|segment| segment.name.clone())).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::store::Location;
    use super::*;

    fn at(index: u64) -> Point {
        Point { index, revision: index.cast_signed(), unix_ms: index * 1000 }
    }

    /// Names from a short form: `a:b5` is a base of the chain `a` at entry 5, and `a:5-9` is a segment. The revision is
    /// the index, and the time is the index in seconds.
    pub(in super::super) fn names(text: &str) -> Vec<String> {
        let name = |word: &str| {
            let (chain, object) = word.split_once(':').unwrap();
            let chain = format!("{CHAINS}/19700101T000000Z-{chain}-0");
            let point = |index: &str| at(index.parse().unwrap());
            match object.split_once('-') {
                None => base_name(&chain, point(&object[1..])),
                Some((after, last)) => {
                    segment_name(&chain, after.parse().unwrap(), point(last), LogCursor::default())
                }
            }
        };
        text.split_whitespace().map(name).collect()
    }

    #[test]
    fn overlapping_segments_form_one_span_and_a_missing_one_ends_it() {
        let catalog = Catalog::of(names("a:b2 a:1-5 a:1-3 a:3-4 a:4-7 a:8-9 a:b12 b:20-21 b:b20"));
        let spans = catalog.spans();
        let spans: Vec<_> =
            spans.iter().map(|it| (it.after, it.end.index, it.bases.len())).collect();
        assert_eq!(spans, [(1, 7, 1), (8, 9, 0), (12, 12, 1), (20, 21, 1)]);
    }

    #[test]
    fn the_newest_objects_include_the_last_segment_of_each_chain() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(Location::Directory(dir.path().to_owned()), None).unwrap();
        assert_eq!(Catalog::read_newest(&store).unwrap().chains().count(), 0);
        let newest = "a:b1 a:b4 a:b8 a:5-7 a:7-9 a:9-10 b:20-21 c:b31 c:b32 c:30-33";
        for name in names(&format!("{newest} a:1-3 a:3-5")) {
            store.create(&name).unwrap().finish().unwrap();
        }
        let found = Catalog::read_newest(&store).unwrap();
        assert_eq!(format!("{found:?}"), format!("{:?}", Catalog::of(names(newest))));
    }

    #[test]
    fn retention_keeps_the_base_before_the_cutoff_and_the_newest_span() {
        let catalog = Catalog::of(names("a:b1 a:1-3 b:b10 b:10-12 b:12-15 b:b14 b:15-20 c:30-31"));
        assert_eq!(catalog.expired(at(3)), names(""));
        assert_eq!(catalog.expired(at(13)), names("a:b1 a:1-3"));
        assert_eq!(catalog.expired(at(14)), names("a:b1 b:b10 a:1-3 b:10-12"));
        assert_eq!(catalog.expired(at(999)), catalog.expired(at(14)));
        assert_eq!(Catalog::of(names("a:1-3")).expired(at(999)), names(""));
    }

    /// Regression: after a pause longer than the retention, a base of an empty cluster replaced the only backup.
    #[test]
    fn retention_keeps_the_span_before_a_gap_that_contains_the_cutoff() {
        let catalog = Catalog::of(names("a:b1 a:1-3 b:b5 b:5-7 b:b8 b:7-9 c:b90 c:90-91"));
        assert_eq!(catalog.expired(at(89)), names("a:b1 b:b5 a:1-3 b:5-7"));
        assert_eq!(catalog.expired(at(90)), names("a:b1 b:b5 b:b8 a:1-3 b:5-7 b:7-9"));
    }

    #[test]
    fn snapshots_have_the_time_of_their_names_and_other_files_are_ignored() {
        let others =
            ["snapshot-é.db", "snapshot-20261218T170000Z.db.part", "continuous/a-1/x-1.gz"];
        let mut names = others.map(str::to_owned).to_vec();
        names.push(snapshot_name(1_797_613_200_999) + ENCRYPTED);
        let catalog = Catalog::of(names);
        assert_eq!(
            catalog.snapshots.iter().map(|it| it.unix_ms).collect::<Vec<_>>(),
            [1_797_613_200_000]
        );
        assert_eq!(catalog.chains().count(), 0);
    }
}
