//! Retention: history of chosen prefixes that outlives compactions.
//!
//! Nothing is copied, and writes do no extra work. The versions stay in the index and in the storage, together with
//! their stamps, because the deletion after a compaction spares them. In etcd's API, only watches see them. All other
//! calls refuse revisions below the compact revision.
//!
//! A rule may have no period. Such a *watch rule* keeps no versions, only what shows whether a
//! watch has missed something: tombstones at level 7, and marks without their names from level 8 on.
//!
//! The history lacks the writes with a lease. So after a return to etcd, the `version` of a key that had some can fall.
//!
//! The replicated state consists of the rules, and of the oldest retained revision for each span of keys. That revision
//! only rises, and only through the log. So all members can read the same history, however far they are with deleting.
//!
//! - `table`: the rules and spans. `trim`: finds the history that exceeds a rule's period or size.
//! - `evict`: chooses the keys that lose history if the size is exceeded.
//! - `replay`: the events for a watch. `tombstones`: bounds what is kept to find the gaps among them.
//! - `quiet`: the prefixes that keep their tombstones when the keys around them forget theirs.
//! - `names`: the tombstones that a purge forgets. `summary`: the marks that replace those of watch rules.
//!
//! **Invariant:** from the oldest retained revision of a key on, all its versions without a lease exist.

mod evict;
mod names;
mod quiet;
mod replay;
#[cfg(test)]
mod replay_tests;
mod summary;
#[cfg(test)]
mod summary_tests;
mod table;
#[cfg(test)]
mod tests;
mod tombstones;
mod trim;
#[cfg(test)]
mod watch_rule_tests;

use std::sync::Arc;

use quorate_proto::quorate::command::RetentionChange;
use quorate_proto::quorate::command::retention_change::Change;
use quorate_proto::quorate::operate::{Moment, RetentionRule};

use crate::digest::Subject;
use crate::kv::write::PendingWrites;
use crate::level::V0_9;
use crate::{KeyRange, Pin, RequestError, Response, State, legacy, schema};
pub use evict::plan_eviction;
pub use names::plan_purge;
pub use replay::{Replay, Replayed};
pub use summary::{SUMMARY_BYTES_MAX, plan_summary};
use table::Horizon;
pub(crate) use table::Retention;
pub use table::{KEY_BYTES_MAX as RETENTION_KEY_BYTES_MAX, RETENTION_BYTES_DEFAULT, keeps_history};
pub use tombstones::{TOMBSTONE_BYTES, plan_forgetting};
pub use trim::{Trim, plan_trim};

/// The bucket of a backup that has the result of [`State::export_retention`]. etcd ignores it.
pub const RETENTION_BUCKET: &str = "quorate_retention";

impl State {
    /// The rules, ordered by prefix.
    pub fn retention_rules(&self) -> &[RetentionRule] {
        self.retention.rules()
    }

    /// The only pair of [`RETENTION_BUCKET`]; `None` if retention is not in use.
    pub fn export_retention(&self) -> Option<(Vec<u8>, Vec<u8>)> {
        Some((b"rules".to_vec(), self.retention.exported(self.compact_revision())?))
    }

    /// A revision at which the keys of `range` were as at `unix_ms`. It can be below the compact revision.
    ///
    /// # Errors
    /// If the history of the range does not reach back that far, or has no stamps there.
    pub fn retained_revision_at(
        &self,
        range: KeyRange<'_>,
        unix_ms: u64,
    ) -> Result<i64, RequestError> {
        // The stamps of the revisions at which the history starts may have been deleted.
        let starts =
            self.retention.moments(range).filter(|it| (1..=unix_ms).contains(&it.time_unix_ms));
        let revision = starts.map(|it| it.revision).chain(self.last_stamped_by(unix_ms)).max();
        revision.filter(|it| *it >= self.horizon(range).oldest).ok_or(RequestError::TimeUnknown)
    }

    /// How far the history of `range` reaches back.
    pub(crate) fn horizon(&self, range: KeyRange<'_>) -> Horizon {
        self.retention.horizon(range, self.compact_revision())
    }

    /// Like [`State::pin`], and also delays the deletion of all history that is retained now.
    pub(crate) fn pin_with_retained(&self, main: i64) -> Pin {
        self.pins.pin(self.retention.oldest_of_all(main))
    }

    pub(crate) fn change_retention(
        &mut self,
        change: &RetentionChange,
        pending: &mut PendingWrites,
    ) -> Result<Response, RequestError> {
        let compact_revision = self.compact_revision();
        let mut changed = Retention::clone(&self.retention);
        match &change.change {
            Some(Change::Set(rule))
                if !keeps_history(rule) && legacy::lacks_watch_rules(self.level()) =>
            {
                return Err(RequestError::RetentionInvalid);
            }
            Some(Change::Set(rule)) => {
                changed.set(rule)?;
                self.follow_rules(&mut changed);
            }
            Some(Change::Delete(prefix)) => {
                changed.delete(prefix)?;
                self.follow_rules(&mut changed);
            }
            Some(Change::Evict(evict)) => changed.evict(evict),
            Some(Change::Forget(forget)) => changed.forget(forget, compact_revision),
            Some(Change::Summarize(summary))
                if self.level() >= V0_9 && (1..=compact_revision).contains(&summary.revision) =>
            {
                changed.summarize(summary);
            }
            Some(Change::Trim(trim)) => changed.trim(trim),
            Some(Change::Purge(purge)) => {
                changed.purge(purge)?;
                if let Some(forgotten) = &purge.forgotten
                    && (1..=self.revision).contains(&forgotten.revision)
                {
                    changed.forget_purged(KeyRange::new(&purge.key, &purge.range_end), forgotten);
                }
            }
            Some(Change::Summarize(_)) | None => return Err(RequestError::RetentionInvalid),
        }
        if !legacy::lacks_retained_watches(self.level()) {
            changed.serve_watches(compact_revision);
        }
        changed.simplify(compact_revision)?;
        let retained_from = self.retention.oldest_of_all(compact_revision);
        if retained_from < compact_revision {
            self.compaction.repeat_from(retained_from, &mut pending.metadata);
        }
        self.store_retention(changed, pending);
        Ok(Response::Cluster)
    }

    /// Adapts the spans of `changed` to its new rules.
    fn follow_rules(&self, changed: &mut Retention) {
        let oldest = self.oldest_moment();
        // Revisions from etcd have no stamps. Without this moment, no time would select the current state once it has
        // been overwritten.
        let now = Moment { revision: self.revision, time_unix_ms: self.time_of_day_ms };
        let lacks_time = oldest.time_unix_ms == 0 && !legacy::omits_time_of_new_rule(self.level());
        changed.follow_rules(oldest, lacks_time.then_some(now));
    }

    /// Gives a new cluster a watch rule for all keys.
    pub(crate) fn create_watch_rule(&mut self, pending: &mut PendingWrites) {
        debug_assert!(self.retention_rules().is_empty(), "level 0 has no rules");
        let change = RetentionChange { change: Some(Change::Set(RetentionRule::default())) };
        self.change_retention(&change, pending).expect("the first rule is valid, and fits");
    }

    /// Lets the existing rules serve watches, once the cluster has reached feature level 6. The history that is already
    /// compacted lacks its tombstones, so no watch can start there.
    pub(crate) fn serve_retained_watches(&mut self, pending: &mut PendingWrites) {
        if self.retention_rules().is_empty() {
            return;
        }
        let mut changed = Retention::clone(&self.retention);
        changed.serve_watches(self.compact_revision());
        self.store_retention(changed, pending);
    }

    /// Lets no watch start from the history that is retained so far, because it may lack writes that clients have seen.
    pub(crate) fn refuse_retained_watches(&mut self, pending: &mut PendingWrites) {
        let mut changed = Retention::clone(&self.retention);
        changed.refuse_watches_before(self.revision());
        self.store_retention(changed, pending);
    }

    /// Drops the purges that a compaction has made obsolete, because their spans spell the purged keys.
    pub(crate) fn drop_obsolete_purges(&mut self, pending: &mut PendingWrites) {
        let compact_revision = self.compact_revision();
        if legacy::keeps_obsolete_purges(self.level())
            || !self.retention.has_obsolete_purge(compact_revision)
        {
            return;
        }
        let mut changed = Retention::clone(&self.retention);
        // The table only shrinks, so it fits.
        changed.simplify(compact_revision).ok();
        self.store_retention(changed, pending);
    }

    fn store_retention(&mut self, changed: Retention, pending: &mut PendingWrites) {
        let stored = changed.stored();
        pending.digest.add(Subject::Retention, stored.as_deref().unwrap_or_default());
        match stored {
            Some(stored) => pending.metadata.put(schema::RETENTION, stored),
            None => pending.metadata.remove(schema::RETENTION),
        }
        self.retention = Arc::new(changed);
    }

    /// The oldest state that is not compacted.
    fn oldest_moment(&self) -> Moment {
        let revision = self.compact_revision().max(0);
        // A new store and the revision that a restore has skipped to have no stamp.
        let is_current = revision.max(1) == self.revision;
        let unstamped_ms = if is_current { self.time_of_day_ms } else { 0 };
        let time_unix_ms = self.stamps.get(revision).map_or(unstamped_ms, |(unix_ms, _)| unix_ms);
        Moment { revision: revision.max(1), time_unix_ms }
    }
}
