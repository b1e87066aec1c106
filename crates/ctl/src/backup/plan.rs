//! Selects the objects for a restore, and describes what a backup covers for `backup list`.
//!
//! **Invariant:** a moment that cannot be restored is an error. An earlier one is never restored in its place.

use std::io::{self, Write};

use serde_json::json;

use super::catalog::{Base, Catalog, Owner, Segment, Snapshot, Span};
use super::history::{Histories, History};
use super::labels::Id;
use crate::error::Error;
use crate::keys::time::Time;
use crate::print::aligned;

/// The moment to restore.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    Newest,
    Time(Time),
    /// The last moment at which the store had this revision.
    Revision(i64),
}

/// The objects to read.
#[derive(Debug)]
pub(crate) enum Plan<'c> {
    Snapshot(&'c Snapshot),
    Replay(Replay<'c>),
}

impl Plan<'_> {
    pub(crate) fn history(&self) -> Id {
        match self {
            Plan::Snapshot(snapshot) => snapshot.history(),
            Plan::Replay(replay) => {
                Owner::history_of(replay.base.name.rsplit_once('/').unwrap_or_default().0)
            }
        }
    }

    /// The name of the object that the retention deletes before the others that are read.
    pub(crate) fn first_to_expire(&self) -> &str {
        match self {
            Plan::Snapshot(snapshot) => &snapshot.name,
            Plan::Replay(replay) => &replay.earlier.last().unwrap_or(&replay.base).name,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Replay<'c> {
    pub(crate) base: &'c Base,
    /// The bases before `base`, oldest first. With the log, each of them gives the same state.
    pub(crate) earlier: Vec<&'c Base>,
    /// The log up to the target, without missing entries. It may begin before the bases.
    pub(crate) segments: Vec<&'c Segment>,
}

/// The part of `all` from which `target` is restored. Fails if that takes a choice between histories.
pub(crate) fn narrow(all: &Catalog, wanted: Option<Id>, target: Target) -> Result<Catalog, Error> {
    let histories = Histories::of(all);
    let covers = |history: &History| {
        all.only(|id| id == history.id).spans().iter().any(|span| replay(span, target).is_some())
    };
    let chosen = histories.choose(wanted, |history| match target {
        Target::Newest => true,
        // Do not ask whether it covers the time: a drill must not stand in for a cluster that has ended.
        Target::Time(time) => history.start_ms <= time.unix_ms,
        Target::Revision(_) => covers(history),
    })?;
    let Some(chosen) = chosen else { return Ok(all.clone()) };
    let has_unowned = wanted.is_none() && histories.shares_unowned();
    // Include a successor that has neither a base nor entries, so that its missing writes are reported.
    let wants_newest = wanted.is_none() && matches!(target, Target::Newest);
    let is_unsaved = |it: &History| wants_newest && !it.has_data && it.continues(chosen);
    let is_own = |id: Id| {
        id == chosen.id
            || (has_unowned && id == Id::UNOWNED)
            || histories.get(id).is_some_and(is_unsaved)
    };
    let own = all.only(is_own);
    if select(&own, target).is_ok() {
        return Ok(own);
    }
    // Add the parents that had ended by then, for the times around the start, and for the hint in the error.
    let has_ended = |it: &History| chosen.continues(it) && it.end.unix_ms < chosen.start_ms + 1000;
    Ok(all.only(|id| is_own(id) || histories.get(id).is_some_and(has_ended)))
}

/// Describes the log that is missing after a base.
pub(crate) fn holes(catalog: &Catalog) -> Vec<String> {
    let spans = catalog.spans();
    let is_cut_off =
        |later: &&Span<'_>| spans.iter().any(|span| !span.bases.is_empty() && follows(later, span));
    spans.iter().filter(is_cut_off).map(cause).collect()
}

pub(crate) fn select(catalog: &Catalog, target: Target) -> Result<Plan<'_>, Error> {
    let spans = catalog.spans();
    let replay = spans.iter().rev().find_map(|span| Some((span, replay(span, target)?)));
    let found = match target {
        Target::Newest => {
            let replay = replay.map(|(span, replay)| (span.end.unix_ms, Plan::Replay(replay)));
            let snapshot = catalog.last_snapshot().map(|it| (it.unix_ms, Plan::Snapshot(it)));
            let newest = snapshot.into_iter().chain(replay).max_by_key(|(unix_ms, _)| *unix_ms);
            let restorable = newest.as_ref().map(|&(unix_ms, _)| Time { unix_ms });
            // An equal time counts as newer: segments share one time while the uploader catches up.
            let is_newer = |span: &&Span<'_>| {
                span.bases.is_empty() && restorable.is_none_or(|it| it.unix_ms <= span.end.unix_ms)
            };
            if let Some(broken) = spans.last().filter(is_newer) {
                return Err(incomplete(broken, restorable));
            }
            newest.map(|(_, plan)| plan)
        }
        Target::Time(time) => replay.map(|(_, replay)| Plan::Replay(replay)).or_else(|| {
            catalog.snapshots.iter().find(|it| it.unix_ms == time.unix_ms).map(Plan::Snapshot)
        }),
        Target::Revision(revision) => {
            // If entries are missing after the span, the other APIs may have been written to at the same revision.
            if let Some((span, _)) = replay.as_ref().filter(|(it, _)| it.end.revision == revision)
                && let Some(next) = spans.iter().find(|it| follows(it, span))
            {
                let text =
                    format!("the end of revision {revision} cannot be restored: {}", cause(next));
                let hint =
                    format!("To restore an earlier moment of it, use --time={}", span.end.time());
                return Err(Error::Hinted { text, hint });
            }
            replay.map(|(_, replay)| Plan::Replay(replay))
        }
    };
    found.ok_or_else(|| {
        let what = match target {
            Target::Newest => return Error::General("there is no backup".to_owned()),
            Target::Time(time) => time.to_string(),
            Target::Revision(revision) => format!("revision {revision}"),
        };
        let hint = "`quoratectl backup list` shows what can be restored.".to_owned();
        Error::Hinted { text: format!("the backup does not cover {what}"), hint }
    })
}

/// The plan for `target`, if `span` covers it.
fn replay<'c>(span: &Span<'c>, target: Target) -> Option<Replay<'c>> {
    let number = span.bases.iter().rposition(|base| match target {
        Target::Newest => true,
        Target::Time(time) => (base.at.unix_ms..=span.end.unix_ms).contains(&time.unix_ms),
        Target::Revision(revision) => (base.at.revision..=span.end.revision).contains(&revision),
    })?;
    // Leave out the segments after the target, so that damage in them cannot fail the restore.
    let last = match target {
        Target::Newest => None,
        Target::Time(time) => last_segment(&span.segments, time),
        Target::Revision(revision) => {
            span.segments.iter().position(|it| it.end.revision > revision)
        }
    };
    let segments = span.segments[..last.map_or(span.segments.len(), |last| last + 1)].to_vec();
    Some(Replay { base: span.bases[number], earlier: span.bases[..number].to_vec(), segments })
}

/// The position of the last segment that may have a write up to `time`; `None` if all segments are needed.
fn last_segment(segments: &[&Segment], time: Time) -> Option<usize> {
    let first = segments.iter().position(|it| it.end.unix_ms >= time.unix_ms)?;
    let unix_ms = segments[first].end.unix_ms;
    // Segments that share a time do not show when their writes happened: a clock was set back, or the uploader was
    // behind. The segment after them may have earlier writes, too.
    match segments[first + 1..].iter().position(|it| it.end.unix_ms != unix_ms)? {
        0 => Some(first),
        shared => Some(first + shared + 1),
    }
}

/// Whether `later` has log entries of the same chain as `span`, after missing ones.
fn follows(later: &Span<'_>, span: &Span<'_>) -> bool {
    later.chain == span.chain && later.after > span.end.index && !later.segments.is_empty()
}

fn incomplete(broken: &Span<'_>, restorable: Option<Time>) -> Error {
    let text = format!(
        "the newest writes, up to {}, cannot be restored: {}",
        broken.end.time(),
        cause(broken)
    );
    let Some(time) = restorable else { return Error::General(text) };
    Error::Hinted { text, hint: format!("To restore without them, add --time={time}") }
}

fn cause(broken: &Span<'_>) -> String {
    format!("{} lacks the base or the log up to entry {}", broken.chain, broken.after)
}

/// A time that can be restored, or a gap.
struct Period {
    kind: &'static str,
    from: Time,
    to: Time,
    details: String,
    /// `None` for a gap.
    history: Option<Id>,
    /// The last log entry that it restores; `None` for a gap, or if that is unknown.
    index: Option<u64>,
}

/// The times that can be restored, and the gaps between them, in order.
fn periods(catalog: &Catalog) -> Vec<Period> {
    let spans = catalog.spans();
    let row = |kind, from: u64, to: u64, details| Period {
        kind,
        from: Time { unix_ms: from },
        to: Time { unix_ms: to },
        details,
        history: None,
        index: None,
    };
    let mut rows = Vec::new();
    let mut covered: Vec<_> =
        spans.iter().filter_map(|it| Some((it.bases.first()?.at, it))).collect();
    covered.sort_by_key(|(start, _)| start.unix_ms);
    let mut last: Option<&Span<'_>> = None;
    for (start, span) in covered {
        if let Some(last) = last.filter(|last| last.end.unix_ms < start.unix_ms) {
            let details = match last.chain == span.chain {
                true => format!("the log after entry {} is missing", last.end.index),
                false => "the backup was interrupted, or the cluster was restored".to_owned(),
            };
            rows.push(row("gap", last.end.unix_ms, start.unix_ms, details));
        }
        let details = format!("revisions {} to {}", start.revision, span.end.revision);
        let history = Some(Owner::history_of(span.chain));
        rows.push(Period {
            history,
            index: Some(span.end.index),
            ..row("continuous", start.unix_ms, span.end.unix_ms, details)
        });
        last = last.filter(|last| last.end.unix_ms > span.end.unix_ms).or(Some(span));
    }
    if let Some(broken) = spans.last().filter(|span| span.bases.is_empty()) {
        let from = last.map_or(broken.segments[0].end.unix_ms, |last| last.end.unix_ms);
        rows.push(row("gap", from, broken.end.unix_ms, cause(broken)));
    }
    let snapshot = |it: &Snapshot| Period {
        history: Some(it.history()),
        index: Some(it.point().index).filter(|index| *index > 0),
        ..row("snapshot", it.unix_ms, it.unix_ms, it.name.clone())
    };
    rows.extend(catalog.snapshots.iter().map(snapshot));
    rows.sort_by_key(|row| (row.from.unix_ms, row.to.unix_ms));
    rows
}

/// Runs `backup list`.
pub(crate) fn describe(catalog: &Catalog, is_json: bool, out: &mut dyn Write) -> io::Result<()> {
    let histories = Histories::of(catalog);
    let are_several = histories.0.len() > 1 + usize::from(histories.shares_unowned());
    let periods = periods(catalog).into_iter();
    if is_json {
        let periods = periods.map(|it| {
            json!({
                "kind": it.kind,
                "from": it.from.to_string(),
                "to": it.to.to_string(),
                "details": it.details,
                "index": it.index,
                "history": it.history.map(|id| id.to_string()),
            })
        });
        writeln!(out, "{}", json!({ "changed": false, "periods": Vec::from_iter(periods) }))?;
    } else {
        let rows = periods.map(|Period { kind, from, to, details, history, index }| {
            let index = index.map(|index| format!(" (log index {index})"));
            let of = history.filter(|_| are_several).map(|id| format!(" in history {id}"));
            vec![
                kind.to_owned(),
                from.to_string(),
                to.to_string(),
                details + &index.unwrap_or_default() + &of.unwrap_or_default(),
            ]
        });
        let lines =
            aligned(&["KIND", "FROM", "TO", "DETAILS"], &Vec::from_iter(rows), &[0, 1, 2, 3]);
        lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    }
    // Scripts read the table, so the rest goes to standard error.
    out.flush()?;
    for history in histories.0.iter().filter(|_| are_several) {
        eprintln!("History {}", histories.describe(history));
    }
    if histories.heads(|_| true).len() > 1 {
        eprintln!(
            "Warning: the backup has the histories of several clusters, so a restore needs --history"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::catalog::tests::names;
    use super::*;

    /// The index of the selected base and of the last entry, or the error.
    fn selected(objects: &str, target: Target) -> Result<(u64, u64), String> {
        match select(&Catalog::of(names(objects)), target) {
            Ok(Plan::Replay(it)) => Ok((it.base.at.index, it.segments.last().unwrap().end.index)),
            Ok(Plan::Snapshot(_)) => panic!("there are no snapshots"),
            Err(error) => Err(format!("{error}. {}", error.hint().unwrap_or_default())),
        }
    }

    #[test]
    fn the_last_base_before_the_target_is_selected() {
        let objects = "a:b2 a:1-4 a:4-6 a:b5 a:6-9 b:b20 b:20-22";
        let second = |second: u64| Target::Time(Time { unix_ms: second * 1000 });
        assert_eq!(selected(objects, Target::Newest), Ok((20, 22)));
        assert_eq!(selected(objects, second(4)), Ok((2, 4)));
        assert_eq!(selected(objects, second(7)), Ok((5, 9)));
        assert_eq!(selected(objects, Target::Revision(4)), Ok((2, 6)));
        for target in [second(1), second(10), second(23), Target::Revision(15)] {
            assert!(selected(objects, target).unwrap_err().contains("does not cover"));
        }
    }

    /// Regression: the parent was restored without an error.
    #[test]
    fn an_idle_successor_without_a_base_is_an_error() {
        let facts = ["histories/b-born-0", "histories/b-parent-a-15000"].map(str::to_owned);
        let all = Catalog::of(names("a:b1 a:1-9 b:20-20").into_iter().chain(facts));
        let newest = narrow(&all, None, Target::Newest).unwrap();
        let error = select(&newest, Target::Newest).unwrap_err().to_string();
        assert!(error.contains("lacks the base"), "{error}");
        let parent = narrow(&all, Some(Id(0xa)), Target::Newest).unwrap();
        assert_eq!(select(&parent, Target::Newest).unwrap().history(), Id(0xa));
    }

    /// Regression: the log before the missing segment was restored without an error.
    #[test]
    fn a_missing_segment_between_two_of_the_same_time_is_an_error() {
        let mut objects = names("a:b1 a:1-4 a:6-9");
        objects[2] = objects[2].replace("-9000-", "-4000-");
        let error = select(&Catalog::of(objects), Target::Newest).unwrap_err().to_string();
        assert!(error.contains("up to entry 6"), "{error}");
    }

    /// Regression: after one segment with a time in the future, every later `--time` restored only up to that segment.
    #[test]
    fn all_segments_that_share_a_time_are_replayed() {
        let mut objects = names("a:b1 a:1-2 a:2-3 a:3-4 a:4-50 a:50-60 a:60-70");
        objects[2] = objects[2].replace("-3000-", "-50000-");
        objects[3] = objects[3].replace("-4000-", "-50000-");
        let catalog = Catalog::of(objects);
        let Ok(Plan::Replay(replay)) = select(&catalog, Target::Time(Time { unix_ms: 4000 }))
        else {
            panic!("the time is covered");
        };
        assert_eq!(replay.segments.last().unwrap().end.index, 60);
    }

    /// Regression: the writes of the other APIs in and after the missing segment were left out without an error.
    #[test]
    fn a_revision_that_may_last_into_a_missing_segment_is_an_error() {
        let error = selected("a:b1 a:1-4 a:6-9", Target::Revision(4)).unwrap_err();
        assert!(error.contains("up to entry 6") && error.ends_with(":04.000Z"), "{error}");
        assert_eq!(selected("a:b1 a:1-4 a:6-9", Target::Revision(3)), Ok((1, 4)));
        assert_eq!(selected("a:b1 a:1-4 b:6-9", Target::Revision(4)), Ok((1, 4)));
    }

    #[test]
    fn missing_objects_before_the_newest_are_errors_and_gaps() {
        for objects in ["a:b1 a:1-4 a:6-9", "a:b1 a:1-4 b:6-9"] {
            let error = selected(objects, Target::Newest).unwrap_err();
            assert!(error.contains("up to entry 6") && error.ends_with(":04.000Z"), "{error}");
        }
        assert!(selected("a:1-4", Target::Newest).unwrap_err().contains("lacks the base"));
        let mut out = Vec::new();
        let objects = "a:b1 a:1-4 a:6-9 a:b8 b:b20 b:20-25 c:b21 c:21-22 b:27-29";
        describe(&Catalog::of(names(objects)), false, &mut out).unwrap();
        let text = String::from_utf8(out).unwrap().replace("1970-01-01T00:00:", "");
        let gaps = text.lines().filter_map(|line| line.strip_prefix("gap"));
        let gaps: Vec<_> =
            gaps.map(|it| it.split_whitespace().take(2).collect::<String>()).collect();
        assert_eq!(gaps, ["04.000Z08.000Z", "09.000Z20.000Z", "25.000Z29.000Z"], "{text}");
    }
}
