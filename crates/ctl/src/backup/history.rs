//! The histories in a backup, and which of them a restore takes.
//!
//! A *history* is what one cluster has saved, as snapshots or continuously. Empty objects record facts about it:
//!
//! ```text
//! histories/<id>-born-<time>           when the cluster started; 0 if that is unknown
//! histories/<id>-parent-<id>-<time>    it continues that history, unless that has saved something after the time
//! histories/<id>-member-<checksum>     a member that the cluster has had, by its id and client addresses
//! ```
//! Facts are only ever added, so uploaders need no lock. A drill may pass for its parent's successor at first, but the
//! parent's next object makes the two separate.
//!
//! **Invariant:** a restore never chooses between histories unless one continues the other.

use std::collections::BTreeMap;

use quorate_proto::quorate::operate::LogCursor;

use super::catalog::{self, Catalog, Owner, Point};
use super::labels::{Claim, Fact, Id};
use crate::error::Error;
use crate::keys::time::Time;

/// A summary of the objects of one history.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) id: Id,
    pub(crate) start_ms: u64,
    pub(crate) end: Point,
    /// The last log entry that it has saved.
    pub(crate) cursor: Option<LogCursor>,
    pub(crate) last_claim: Option<Claim>,
    /// The recorded facts. For a history of release 0.4.0, they are inferred.
    pub(crate) facts: Vec<Fact>,
    first_revision: i64,
    /// False if it has only segments without entries.
    pub(crate) has_data: bool,
}

impl History {
    pub(crate) fn continues(&self, parent: &History) -> bool {
        self.facts.iter().any(|fact| {
            matches!(*fact, Fact::Parent { id, until_ms } if id == parent.id && parent.end.unix_ms <= until_ms)
        })
    }

    fn born_ms(&self) -> Option<u64> {
        self.facts.iter().find_map(|fact| match fact {
            Fact::Born { unix_ms } => Some(*unix_ms),
            _ => None,
        })
    }

    /// Release 0.4.0 recorded no parents. Its restores are recognized by a revision that does not go back.
    fn inferred_facts(&self, all: &[History]) -> Vec<Fact> {
        let parent = self.cursor.map(|cursor| Id::parent_of(cursor.incarnation));
        let is_parent = |other: &&History| {
            let is_restored =
                parent == Some(other.id) || self.first_revision >= other.end.revision.max(2);
            other.id != self.id && is_restored
        };
        // The start is rounded down to whole seconds.
        let parents = all
            .iter()
            .filter(is_parent)
            .map(|it| Fact::Parent { id: it.id, until_ms: self.start_ms + 999 });
        parents.chain([Fact::Born { unix_ms: 0 }]).collect()
    }

    fn add(&mut self, start: Point, end: Point, cursor: Option<LogCursor>) {
        self.start_ms = self.start_ms.min(start.unix_ms);
        self.first_revision = self.first_revision.min(start.revision);
        let is_newest = (end.unix_ms, end.index) >= (self.end.unix_ms, self.end.index);
        self.cursor = if is_newest { cursor.or(self.cursor) } else { self.cursor.or(cursor) };
        if is_newest {
            self.end = end;
        }
    }
}

/// All histories of a backup, in the order of their starts.
#[derive(Debug)]
pub(crate) struct Histories(pub(crate) Vec<History>);

impl Histories {
    pub(crate) fn of(catalog: &Catalog) -> Histories {
        let mut all = BTreeMap::new();
        let new = |&id: &Id| {
            let facts = catalog.facts_of(id).collect();
            History {
                id,
                facts,
                start_ms: u64::MAX,
                first_revision: i64::MAX,
                ..History::default()
            }
        };
        for span in catalog.spans() {
            let history = all.entry(Owner::history_of(span.chain)).or_insert_with_key(new);
            let first = span.bases.first().map_or(span.end, |base| base.at);
            let start =
                Point { unix_ms: catalog::chain_start_ms(span.chain).unwrap_or(0), ..first };
            history.add(start, span.end, catalog.last_segment(span.chain).map(|it| it.cursor));
            history.has_data |= !span.bases.is_empty() || span.end.index > span.after;
        }
        for snapshot in &catalog.snapshots {
            let history = all.entry(snapshot.history()).or_insert_with_key(new);
            let (end, claim) =
                (snapshot.point(), snapshot.claim.filter(|_| history.id != Id::UNOWNED));
            history.add(Point { unix_ms: snapshot.unix_ms, ..end }, end, claim.map(|it| it.cursor));
            (history.last_claim, history.has_data) = (claim, true);
        }
        let mut all: Vec<History> = all.into_values().collect();
        all.sort_by_key(|history| (history.start_ms, history.end.unix_ms));
        for at in 0..all.len() {
            if all[at].born_ms().is_none() && all[at].id != Id::UNOWNED {
                let inferred = all[at].inferred_facts(&all[..at]);
                all[at].facts.extend(inferred);
            }
        }
        Histories(all)
    }

    pub(crate) fn get(&self, id: Id) -> Option<&History> {
        self.0.iter().find(|history| history.id == id)
    }

    /// Whether the unowned snapshots may be those of a known cluster. They are then no history of their own.
    pub(crate) fn shares_unowned(&self) -> bool {
        self.get(Id::UNOWNED).is_some_and(|unowned| {
            self.0
                .iter()
                .filter_map(History::born_ms)
                .any(|born_ms| born_ms < unowned.start_ms + 1000)
        })
    }

    /// Those of the `is_eligible` histories that no other one of them continues.
    pub(crate) fn heads(&self, is_eligible: impl Fn(&History) -> bool) -> Vec<&History> {
        let mut all: Vec<&History> =
            self.0.iter().filter(|it| it.has_data && is_eligible(it)).collect();
        if all.len() > 1 && self.shares_unowned() {
            all.retain(|history| history.id != Id::UNOWNED);
        }
        let heads: Vec<_> =
            all.iter().copied().filter(|it| !all.iter().any(|other| other.continues(it))).collect();
        // Two histories may have superseded each other.
        if heads.is_empty() { all } else { heads }
    }

    /// The history to restore, among the `is_eligible` ones: `wanted` or one that it continues.
    pub(crate) fn choose(
        &self,
        wanted: Option<Id>,
        is_eligible: impl Fn(&History) -> bool,
    ) -> Result<Option<&History>, Error> {
        let choices = |text: String, histories: Vec<&History>| {
            let lines: String =
                histories.iter().map(|it| format!("\n  --history={}", self.describe(it))).collect();
            Error::General(format!("{text}. Choose one:{lines}"))
        };
        let unknown =
            |id| choices(format!("the backup has no history {id}"), self.0.iter().collect());
        let wanted = wanted.map(|id| self.get(id).ok_or_else(|| unknown(id))).transpose()?;
        if wanted.is_some_and(&is_eligible) {
            return Ok(wanted);
        }
        let heads =
            self.heads(|it| is_eligible(it) && wanted.is_none_or(|wanted| wanted.continues(it)));
        if heads.len() > 1 {
            return Err(choices(
                "the backup has the histories of several clusters".to_owned(),
                heads,
            ));
        }
        Ok(heads.first().copied().or(wanted))
    }

    /// One line that lets an operator recognize `history`.
    pub(crate) fn describe(&self, history: &History) -> String {
        let History { id, start_ms, end, cursor, .. } = history;
        let times = format!("{id}  {} to {}", Time { unix_ms: *start_ms }, end.time());
        if *id == Id::UNOWNED {
            return format!("{times}, snapshots of etcd or of an earlier release");
        }
        let source = cursor.and_then(|cursor| self.get(Id::parent_of(cursor.incarnation)));
        let origin = match (self.0.iter().rfind(|it| history.continues(it)), source) {
            (_, Some(source)) if !history.continues(source) => {
                format!(", a copy that was restored while {} was running", source.id)
            }
            (Some(parent), _) => format!(", continues {}", parent.id),
            (None, _) => String::new(),
        };
        format!("{times}, last revision {}{origin}", end.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::snapshot_name;
    use super::super::catalog::tests::names;
    use super::super::labels::FACTS;
    use super::*;

    /// The ids of the heads. The chain `b` starts at second 20.
    fn heads(objects: &str, facts: &str, snapshots: &[u64]) -> Vec<u32> {
        let objects = names(objects).into_iter().map(|name| name.replace("00Z-b", "20Z-b"));
        let facts = facts.split_whitespace().map(|fact| format!("{FACTS}/{fact}"));
        let catalog =
            Catalog::of(objects.chain(facts).chain(snapshots.iter().copied().map(snapshot_name)));
        Histories::of(&catalog).heads(|_| true).iter().map(|history| history.id.0).collect()
    }

    #[test]
    fn a_history_continues_its_parent_until_that_saves_more() {
        let child = "b-born-0 b-parent-a-15000";
        assert_eq!(heads("a:b1 a:1-9 b:b20", child, &[]), [0xb]);
        assert_eq!(heads("a:b1 a:1-16 b:b20", child, &[]), [0xa, 0xb]);
        assert_eq!(heads("a:b1 a:1-9 b:b20", "b-born-0", &[]), [0xa, 0xb]);
        assert_eq!(heads("a:1-16 b:b20", child, &[]), [0xa, 0xb], "a lost base hides nothing");
    }

    #[test]
    fn parents_are_inferred_for_release_0_4() {
        assert_eq!(heads("a:b1 a:1-9 b:b20", "", &[]), [0xb]);
        assert_eq!(heads("a:b1 a:1-25 b:b30", "", &[]), [0xa, 0xb], "a drill");
        assert_eq!(heads("a:b1 a:1-9 b:b1 b:1-30", "", &[]), [0xa, 0xb], "an empty cluster");
    }

    #[test]
    fn unowned_snapshots_are_separate_from_a_younger_cluster() {
        assert_eq!(heads("b:b20", "b-born-3000", &[5000]), [0xb]);
        assert_eq!(heads("b:b20", "b-born-9000", &[5000]), [0, 0xb]);
        assert_eq!(heads("b:b20", "b-born-9000 b-parent-0-9000", &[5000]), [0xb]);
    }
}
