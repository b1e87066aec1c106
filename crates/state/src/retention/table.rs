//! The rules of retention, and how far the history of each key reaches back.
//!
//! The keyspace is divided into spans, at the bounds of every rule and every purged or evicted range. The keys before the first
//! span are not retained. A span keeps its oldest revision when another rule takes it over, so nested rules can come
//! and go without promising history that was never kept. Under a *watch rule*, which has no period, a span has no
//! oldest revision, and keeps only its tombstones, until the [summary](super::summary) replaces them with marks.

use bytes::Bytes;
use prost::Message;
use quorate_proto::quorate::command::StoredRetention;
use quorate_proto::quorate::command::retention_change::{Evict, Purge, Summary, Trim};
use quorate_proto::quorate::command::stored_retention::{Mark, Span};
use quorate_proto::quorate::operate::{ForgottenDeletions, Moment, RetentionRule};
use quorate_storage::{Backend, StorageError};

use crate::kv::key_range::prefix_end;
use crate::mvcc::entry::Kept;
use crate::schema::{self, damaged};
use crate::{KeyRange, RequestError};

/// The start and the end of a range, and the revision of its last deletion.
type DeletedRange<'a> = (&'a [u8], Option<&'a [u8]>, i64);

/// These limits bound the size of the table, which is stored as one value. The texts of the refusals state them.
const RULES_MAX: usize = 256;
pub(super) const SPANS_MAX: usize = 4 * RULES_MAX;
/// The longest prefix of a rule, and the longest bound of a purged range.
pub const KEY_BYTES_MAX: usize = 512;

/// The size of a rule that names none.
pub const RETENTION_BYTES_DEFAULT: u64 = 64 << 20;

/// The rules and spans.
#[derive(Debug, Clone, Default)]
pub(crate) struct Retention(StoredRetention);

/// How far the history of a range reaches back.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Horizon {
    /// The oldest revision that is retained or not compacted, for all keys.
    pub(crate) oldest: i64,
    /// The states of some keys before this revision are purged; 0 if there are none.
    purged: i64,
    /// The same, for only those purges that the size of a rule has caused.
    evicted: i64,
}

impl Horizon {
    /// Checks that the state at `revision` is complete.
    pub(crate) fn check(self, revision: i64) -> Result<(), RequestError> {
        if revision < self.oldest {
            return Err(RequestError::Compacted);
        }
        if revision < self.evicted {
            return Err(RequestError::Evicted);
        }
        if revision < self.purged { Err(RequestError::Purged) } else { Ok(()) }
    }

    /// The oldest revision whose state is complete; 0 if all are.
    pub(crate) fn complete_from(self) -> i64 {
        Some(self.oldest.max(self.purged)).filter(|revision| *revision > 1).unwrap_or(0)
    }
}

/// The oldest revision of `span` that is left after a compaction at `main`, apart from purges.
fn oldest(span: &Span, main: i64) -> i64 {
    span.oldest.map_or(main, |oldest| oldest.revision.min(main))
}

/// The revision from which `span` keeps all tombstones; `i64::MAX` if it serves no watches.
fn tombstones_from(span: &Span) -> i64 {
    if span.watch_from == 0 { i64::MAX } else { span.tombstones_from.max(span.marked_before) }
}

/// Whether a watch rule applies to `span`.
fn hides_names(span: &Span) -> bool {
    span.watch_from > 0 && span.oldest.is_none()
}

/// Whether a summary at `main` takes over what `span` has forgotten, so that its bounds can go.
fn has_forgotten(span: &Span, main: i64) -> bool {
    hides_names(span) && (span.watch_from + 1..=main).contains(&span.tombstones_from)
}

/// Makes watches of `span` start at `revision` or later.
fn watch_from(span: &mut Span, revision: i64) {
    span.watch_from = span.watch_from.max(revision).max(1);
    span.tombstones_from = span.tombstones_from.max(span.watch_from);
}

fn purged(span: &Span) -> i64 {
    span.purged.unwrap_or_default().revision
}

fn evicted(span: &Span) -> Option<Moment> {
    span.purged.filter(|_| span.is_evicted)
}

/// Purges the states of `span` before `oldest`, and records the cause if that removes any.
fn purge_span(span: &mut Span, oldest: Option<Moment>, is_evicted: bool) {
    if span.purged.map(|it| it.revision) < oldest.map(|it| it.revision) {
        span.purged = oldest;
        span.is_evicted = is_evicted;
    }
}

fn advance(moment: &mut Option<Moment>, to: Option<Moment>) {
    if moment.map(|it| it.revision) < to.map(|it| it.revision) {
        *moment = to;
    }
}

/// Whether `rule` keeps past versions. Otherwise it is a watch rule.
pub fn keeps_history(rule: &RetentionRule) -> bool {
    rule.keep_seconds > 0
}

/// The number of bytes with which both keys begin.
pub(super) fn shared_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// The rule with the longest prefix of `key`.
fn rule_of<'r>(rules: &'r [RetentionRule], key: &[u8]) -> Option<&'r RetentionRule> {
    rules.iter().rfind(|rule| key.starts_with(&rule.prefix))
}

impl Retention {
    pub(crate) fn read(backend: &dyn Backend) -> Result<Retention, StorageError> {
        let stored = backend.get(schema::RETENTION)?.unwrap_or_default();
        Retention::decode(&stored).ok_or_else(|| damaged("mretention is malformed"))
    }

    /// `None` if `encoded` is malformed.
    pub(crate) fn decode(encoded: &[u8]) -> Option<Retention> {
        let mut stored = StoredRetention::decode(encoded).ok()?;
        // Release 0.8.0 nests the table in its backups.
        if !stored.complete.is_empty() {
            stored = StoredRetention::decode(stored.complete).ok()?;
        }
        let is_sound = stored.spans.is_sorted_by(|one, next| one.start < next.start)
            && stored.marks.is_sorted_by(|one, next| one.start < next.start)
            && stored.spans.iter().all(|span| oldest(span, 1) == 1)
            && stored
                .spans
                .iter()
                .all(|span| (0..=span.tombstones_from).contains(&span.watch_from));
        is_sound.then_some(Retention(stored))
    }

    /// The value for the storage; `None` if retention is not in use.
    pub(crate) fn stored(&self) -> Option<Vec<u8>> {
        (!self.0.spans.is_empty()).then(|| self.0.encode_to_vec())
    }

    /// The table of a backup. It has neither marks nor the tombstones of watch rules, because the last compaction may
    /// not be summarized yet. So after a restore, watches there start at the compact revision, as in etcd.
    pub(crate) fn for_backup(&self, compact_revision: i64) -> Retention {
        let mut table = self.clone();
        table.0.marks.clear();
        for span in table.0.spans.iter_mut().filter(|span| span.watch_from > 0) {
            let marked_before = std::mem::take(&mut span.marked_before);
            watch_from(span, if hides_names(span) { compact_revision } else { marked_before });
        }
        // The table only shrinks, so it fits.
        table.simplify(compact_revision).ok();
        table
    }

    /// The value for a backup.
    pub(super) fn exported(&self, compact_revision: i64) -> Option<Vec<u8>> {
        let mut table = self.for_backup(compact_revision);
        table.0.compact_revision = compact_revision;
        table.stored()
    }

    /// Whether a rule keeps no history.
    pub(crate) fn has_watch_rule(&self) -> bool {
        !self.0.rules.iter().all(keeps_history)
    }

    /// Adapts the table to the backup that it was read from. If an etcd has compacted the file since it was exported,
    /// the retained history is gone.
    pub(crate) fn finish_import(&mut self, compact_revision: i64) {
        if std::mem::take(&mut self.0.compact_revision) < compact_revision {
            for span in self.0.spans.iter_mut().filter(|span| span.oldest.is_some()) {
                advance(
                    &mut span.oldest,
                    Some(Moment { revision: compact_revision, time_unix_ms: 0 }),
                );
            }
            self.refuse_watches_before(compact_revision);
        }
    }

    /// Whether watches can start from some of the history.
    pub(crate) fn serves_watches(&self) -> bool {
        self.0.spans.iter().any(|span| span.watch_from > 0)
    }

    /// Lets watches start from `compact_revision` on, wherever a rule applies that does not serve watches yet.
    pub(crate) fn serve_watches(&mut self, compact_revision: i64) {
        let StoredRetention { rules, spans, .. } = &mut self.0;
        for span in spans.iter_mut().filter(|span| span.watch_from == 0) {
            if rule_of(rules, &span.start).is_some() {
                watch_from(span, compact_revision);
            }
        }
    }

    /// Refuses all watches from before `revision`.
    pub(crate) fn refuse_watches_before(&mut self, revision: i64) {
        for span in self.0.spans.iter_mut().filter(|span| span.watch_from > 0) {
            watch_from(span, revision);
        }
    }

    /// The oldest revision from which `range` has all its tombstones; `i64::MAX` if a part of it serves no watches.
    /// `created` is a revision after which the range has had no deletion.
    pub(super) fn oldest_watch_start(&self, range: KeyRange<'_>, created: Option<i64>) -> i64 {
        let undeleted_from = created.map_or(i64::MAX, |revision| revision + 1);
        let marked = self.last_marked(range);
        let oldest = |span: Option<&Span>| match span {
            Some(span) if span.watch_from > 0 => {
                // A mark can reach into the spans of other rules.
                let complete_from = span.tombstones_from.max(marked.min(span.marked_before) + 1);
                complete_from.min(undeleted_from).max(span.watch_from)
            }
            _ => i64::MAX,
        };
        self.spans_of(range).map(oldest).max().unwrap_or(i64::MAX)
    }

    /// The last deletion that the marks show for `range`; 0 if there is none.
    fn last_marked(&self, range: KeyRange<'_>) -> i64 {
        let (KeyRange::Key(start) | KeyRange::Span { start, .. }) = range;
        let marks = self.marks();
        let (started, later) = marks.split_at(marks.partition_point(|mark| mark.start <= start));
        let later = later.iter().take_while(|mark| range.contains(&mark.start));
        later.chain(started.last()).map(|mark| mark.revision).max().unwrap_or(0)
    }

    pub(super) fn marks(&self) -> &[Mark] {
        &self.0.marks
    }

    /// Whether a watch rule applies to `key`.
    pub(super) fn hides_name(&self, key: &[u8]) -> bool {
        self.span_of(key).is_some_and(hides_names)
    }

    /// The revision before which deletions of `key` may have left neither a tombstone nor a mark.
    pub(super) fn unrecorded_before(&self, key: &[u8]) -> i64 {
        self.span_of(key).filter(|it| it.watch_from > 0).map_or(i64::MAX, |it| it.tombstones_from)
    }

    /// Like [`Retention::unrecorded_before`], if a summary at `main` takes that over.
    pub(super) fn forgotten_before(&self, key: &[u8], main: i64) -> Option<i64> {
        self.span_of(key).filter(|span| has_forgotten(span, main)).map(|it| it.tombstones_from)
    }

    /// The ranges whose forgotten deletions a summary at `main` takes over, each with the last of them.
    pub(super) fn forgotten_ranges(&self, main: i64) -> Vec<DeletedRange<'_>> {
        let spans = &self.0.spans;
        let forgotten = spans.iter().enumerate().filter(|(_, span)| has_forgotten(span, main));
        let end = |at: usize| spans.get(at + 1).map(|next| &next.start[..]);
        forgotten.map(|(at, span)| (&span.start[..], end(at), span.tombstones_from - 1)).collect()
    }

    /// The change that gives this table `marks` for the tombstones before `revision`.
    pub(super) fn summary(&self, revision: i64, marks: Vec<Mark>) -> Summary {
        Summary { revision, marks, rules: self.0.rules.clone(), spans: self.0.spans.clone() }
    }

    /// Applies `summary`, unless it was planned for another table.
    pub(super) fn summarize(&mut self, summary: &Summary) {
        if summary.rules != self.0.rules || summary.spans != self.0.spans {
            return;
        }
        debug_assert!(summary.marks.is_sorted_by(|one, next| one.start < next.start));
        // Copy the bounds, which share the memory of their log entry.
        let copy = |mark: &Mark| Mark { start: Bytes::copy_from_slice(&mark.start), ..*mark };
        self.0.marks = summary.marks.iter().map(copy).collect();
        for span in self.0.spans.iter_mut().filter(|span| hides_names(span)) {
            if has_forgotten(span, summary.revision) {
                span.tombstones_from = span.watch_from;
            }
            span.marked_before = span.marked_before.max(summary.revision);
        }
    }

    pub(super) fn rules(&self) -> &[RetentionRule] {
        &self.0.rules
    }

    /// The rule that applies to `key`.
    pub(super) fn rule_for(&self, key: &[u8]) -> Option<&RetentionRule> {
        rule_of(&self.0.rules, key)
    }

    /// Whether `rule` is the one that applies to `key`.
    pub(super) fn applies(&self, rule: &RetentionRule, key: &[u8]) -> bool {
        self.rule_for(key) == Some(rule)
    }

    /// The number of spans that start at or before `key`.
    fn started(&self, key: &[u8]) -> usize {
        self.0.spans.partition_point(|span| span.start <= key)
    }

    fn span_of(&self, key: &[u8]) -> Option<&Span> {
        self.0.spans[..self.started(key)].last()
    }

    /// The spans that overlap `range`. The first item is `None` if the range starts before all spans.
    fn spans_of(&self, range: KeyRange<'_>) -> impl Iterator<Item = Option<&Span>> {
        let (KeyRange::Key(start) | KeyRange::Span { start, .. }) = range;
        let later = self.0.spans[self.started(start)..].iter();
        let later = later.take_while(move |span| range.contains(&span.start));
        [self.span_of(start)].into_iter().chain(later.map(Some))
    }

    /// The oldest revision of `key` whose records must survive a compaction at `main`.
    pub(crate) fn oldest_kept(&self, key: &[u8], main: i64) -> i64 {
        self.span_of(key).map_or(main, |span| oldest(span, main).max(purged(span)).min(main))
    }

    /// What must survive of `key` in a compaction at `main`.
    pub(crate) fn kept(&self, key: &[u8], main: i64) -> Kept {
        let tombstones_from = self.span_of(key).map_or(i64::MAX, tombstones_from);
        Kept { oldest: self.oldest_kept(key, main), tombstones_from }
    }

    /// A lower bound of [`Kept::lowest`] for all keys.
    pub(super) fn oldest_of_all(&self, main: i64) -> i64 {
        let lowest = |span| oldest(span, main).min(tombstones_from(span));
        self.0.spans.iter().map(lowest).min().unwrap_or(main)
    }

    fn spans_of_rule(&self, rule: &RetentionRule) -> impl Iterator<Item = &Span> {
        self.0.spans.iter().filter(|span| self.applies(rule, &span.start))
    }

    /// The oldest state that is retained for all keys to which `rule` applies, unless a user has purged them.
    pub(super) fn oldest_of_rule(&self, rule: &RetentionRule) -> Moment {
        let moments = self.spans_of_rule(rule).flat_map(|span| [span.oldest, evicted(span)]);
        moments.flatten().max_by_key(|it| it.revision).unwrap_or_default()
    }

    /// The moments up to which the size of `rule` has removed the history of some keys.
    pub(super) fn evictions(&self, rule: &RetentionRule) -> impl Iterator<Item = Moment> {
        self.spans_of_rule(rule).filter_map(evicted)
    }

    /// The moments up to which a user or the size of `rule` has removed the history of some keys.
    pub(super) fn purges(&self, rule: &RetentionRule) -> impl Iterator<Item = Moment> {
        self.spans_of_rule(rule).filter_map(|span| span.purged)
    }

    /// Whether [`Retention::simplify`] would drop a purge.
    pub(super) fn has_obsolete_purge(&self, compact_revision: i64) -> bool {
        let is_obsolete = |span| (1..=oldest(span, compact_revision)).contains(&purged(span));
        self.0.spans.iter().any(is_obsolete)
    }

    /// How many more ranges can be evicted. Each may add two spans, and half of all spans are left to users.
    pub(super) fn room_for_evictions(&self) -> usize {
        (SPANS_MAX / 2).saturating_sub(self.0.spans.len()) / 2
    }

    /// How many more ranges can forget their tombstones. Their spans do not expire, so they get only half of the room
    /// for evictions.
    pub(super) fn room_for_forgetting(&self) -> usize {
        let bounds = self.tombstone_bounds().count();
        ((SPANS_MAX / 4).saturating_sub(bounds) / 2).min(self.room_for_evictions())
    }

    /// The starts of the spans that have forgotten more or fewer tombstones than the span before them.
    pub(super) fn tombstone_bounds(&self) -> impl Iterator<Item = &[u8]> {
        let is_bound = |pair: &&[Span]| {
            pair[0].watch_from == pair[1].watch_from
                && pair[0].tombstones_from != pair[1].tombstones_from
        };
        self.0.spans.windows(2).filter(is_bound).map(|pair| &pair[1].start[..])
    }

    /// The revision before which the states of `key` are purged; 0 if none are.
    pub(crate) fn purged(&self, key: &[u8]) -> i64 {
        self.span_of(key).map_or(0, purged)
    }

    pub(super) fn horizon(&self, range: KeyRange<'_>, compact_revision: i64) -> Horizon {
        let oldest =
            |span: Option<&Span>| span.map_or(compact_revision, |it| oldest(it, compact_revision));
        let evictions = self.spans_of(range).flatten().filter_map(evicted);
        Horizon {
            evicted: evictions.map(|it| it.revision).max().unwrap_or(0),
            oldest: self.spans_of(range).map(oldest).max().unwrap_or(compact_revision),
            purged: self.spans_of(range).flatten().map(purged).max().unwrap_or(0),
        }
    }

    /// The moments at which the history of some keys of `range` starts, or begins to have times.
    pub(super) fn moments(&self, range: KeyRange<'_>) -> impl Iterator<Item = Moment> {
        self.spans_of(range)
            .flatten()
            .flat_map(|span| [span.oldest, span.purged, span.first_timed])
            .flatten()
    }

    /// Makes a span start at `key`, and returns its position.
    fn split_at(&mut self, key: &[u8]) -> usize {
        self.0.spans.binary_search_by(|span| span.start[..].cmp(key)).unwrap_or_else(|at| {
            let before = self.span_of(key).cloned().unwrap_or_default();
            self.0.spans.insert(at, Span { start: Bytes::copy_from_slice(key), ..before });
            at
        })
    }

    /// The spans that cover exactly `range`.
    fn split(&mut self, range: KeyRange<'_>) -> &mut [Span] {
        let (first, end) = match range {
            KeyRange::Key(key) => (self.split_at(key), self.split_at(&[key, &[0]].concat())),
            KeyRange::Span { start, end: None } => (self.split_at(start), self.0.spans.len()),
            KeyRange::Span { start, end: Some(end) } => {
                (self.split_at(start), self.split_at(end.max(start)))
            }
        };
        &mut self.0.spans[first..end]
    }

    /// Adds or replaces a rule. [`Retention::follow_rules`] must be called afterwards.
    pub(super) fn set(&mut self, rule: &RetentionRule) -> Result<(), RequestError> {
        if rule.prefix.len() > KEY_BYTES_MAX {
            return Err(RequestError::RetentionInvalid);
        }
        self.split(KeyRange::new(&rule.prefix, &prefix_end(&rule.prefix)));
        // Copy the prefix, which shares the memory of its log entry.
        let prefix = Bytes::copy_from_slice(&rule.prefix);
        let bytes_max = match rule.bytes_max {
            _ if !keeps_history(rule) => 0,
            0 => RETENTION_BYTES_DEFAULT,
            bytes => bytes,
        };
        let rules = &mut self.0.rules;
        rules.retain(|other| other.prefix != prefix);
        let at = rules.partition_point(|other| other.prefix < prefix);
        rules.insert(at, RetentionRule { prefix, bytes_max, ..*rule });
        Ok(())
    }

    /// Deletes a rule. [`Retention::follow_rules`] must be called afterwards.
    pub(super) fn delete(&mut self, prefix: &[u8]) -> Result<(), RequestError> {
        let at = self.0.rules.iter().position(|rule| rule.prefix == prefix);
        self.0.rules.remove(at.ok_or(RequestError::RetentionNotFound)?);
        Ok(())
    }

    /// Makes each span keep what its rule asks for. The history of keys that had none starts at `oldest`. If that has
    /// no time, `first_timed` is a later moment that has one.
    pub(super) fn follow_rules(&mut self, oldest: Moment, first_timed: Option<Moment>) {
        let StoredRetention { rules, spans, .. } = &mut self.0;
        for span in spans {
            match rule_of(rules, &span.start) {
                None => {
                    span.oldest = None;
                    span.watch_from = 0;
                    span.tombstones_from = 0;
                    span.marked_before = 0;
                }
                Some(rule) if !keeps_history(rule) => span.oldest = None,
                Some(_) if span.oldest.is_none() => {
                    span.oldest = Some(oldest);
                    span.first_timed = first_timed;
                }
                Some(_) => {}
            }
        }
    }

    pub(super) fn trim(&mut self, trim: &Trim) {
        let StoredRetention { rules, spans, .. } = &mut self.0;
        for span in spans.iter_mut().filter(|span| span.oldest.is_some()) {
            if rule_of(rules, &span.start) == trim.rule.as_ref() {
                advance(&mut span.oldest, trim.oldest);
            }
        }
    }

    pub(super) fn purge(&mut self, purge: &Purge) -> Result<(), RequestError> {
        if purge.key.len().max(purge.range_end.len()) > KEY_BYTES_MAX {
            return Err(RequestError::RetentionInvalid);
        }
        for span in self.split(KeyRange::new(&purge.key, &purge.range_end)) {
            purge_span(span, purge.oldest, false);
        }
        Ok(())
    }

    /// Gives up the tombstones in `forgotten`, but only under the rules that apply to a part of `purged`.
    pub(super) fn forget_purged(&mut self, purged: KeyRange<'_>, forgotten: &ForgottenDeletions) {
        let rules = self.0.rules.clone();
        let affected = self.spans_of(purged).flatten().filter_map(|it| rule_of(&rules, &it.start));
        let affected = Vec::from_iter(affected);
        let ForgottenDeletions { prefix, revision } = forgotten;
        for span in self.split(KeyRange::new(prefix, &prefix_end(prefix))) {
            let rule = rule_of(&rules, &span.start);
            if span.watch_from > 0 && rule.is_some_and(|rule| affected.contains(&rule)) {
                span.tombstones_from = span.tombstones_from.max(revision + 1);
            }
        }
    }

    pub(super) fn evict(&mut self, evict: &Evict) {
        self.change_spans(evict, |span, oldest| purge_span(span, oldest, true));
    }

    /// Gives up the tombstones that only watches need.
    pub(super) fn forget(&mut self, forget: &Evict, compact_revision: i64) {
        self.change_spans(forget, |span, oldest| {
            let oldest = oldest.unwrap_or_default().revision.min(compact_revision);
            span.tombstones_from = span.tombstones_from.max(oldest);
        });
    }

    /// Calls `change` for the spans in the ranges of `evict` to which its rule applies.
    fn change_spans(&mut self, evict: &Evict, change: impl Fn(&mut Span, Option<Moment>)) {
        let rules = self.0.rules.clone();
        for range in &evict.ranges {
            for span in self.split(KeyRange::new(&range.key, &range.range_end)) {
                if rule_of(&rules, &span.start) == evict.rule.as_ref() {
                    change(span, range.oldest);
                }
            }
        }
    }

    /// Forgets the purges of history that is gone anyway, and merges equal spans. Fails if the table is too large.
    pub(super) fn simplify(&mut self, compact_revision: i64) -> Result<(), RequestError> {
        let StoredRetention { rules, spans, marks, .. } = &mut self.0;
        if spans.iter().all(|span| span.marked_before == 0) {
            marks.clear();
        }
        let mut previous = (Span::default(), None);
        spans.retain_mut(|span| {
            if purged(span) <= oldest(span, compact_revision) {
                span.purged = None;
                span.is_evicted = false;
            }
            span.first_timed
                .take_if(|it| span.oldest.is_none_or(|from| from.revision > it.revision));
            let current = (Span { start: Bytes::new(), ..*span }, rule_of(rules, &span.start));
            std::mem::replace(&mut previous, current.clone()) != current
        });
        let is_full = rules.len() > RULES_MAX || spans.len() > SPANS_MAX;
        if is_full { Err(RequestError::RetentionFull) } else { Ok(()) }
    }
}
