//! How a new cluster starts: empty, or with existing data (a base snapshot).
//!
//! A restored cluster draws its incarnation before it has a log. So even the first vote carries that id, and no feature
//! level is needed. A member that alone finished its import before a power failure may hold an id that the others never
//! use; it sets its files aside and joins them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::logging;
use quorate_proto::quorate::peer as pb;
use quorate_state::level::Level;
use tonic::Response;
use tonic::metadata::MetadataValue;

/// Metadata keys of a reply to `Standing`: the fields of [`Restore`], and [`BootstrapPlan::awaits_restore`].
const RESTORE_DIGEST: &str = "quorate-restore-digest";
const RESTORE_BUMP: &str = "quorate-restore-bump";
const AWAITS_RESTORE: &str = "quorate-awaits-restore";

/// Identifies existing data with which a cluster starts: a restored backup, or the data of an etcd member. If members
/// have different base snapshots, the greatest in this type's ordering is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BaseSnapshot {
    /// Term of the last log entry that the data includes.
    pub term: u64,
    /// Index of that entry.
    pub index: u64,
    /// Becomes the incarnation id of the cluster. Each member draws it at every start, so that two clusters differ even
    /// if they start with the same data.
    pub id: u64,
    /// Set if the data is known to be a restored backup.
    pub restore: Option<Restore>,
    /// Set if `quoratectl backup restore` has chosen the data, so that no other member is expected to have newer data.
    pub moment: Option<Moment>,
}

/// A moment in a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// The id of the backup history.
    pub history: u32,
    /// The index of the last log entry that the moment includes.
    pub index: u64,
    /// The time of its last write, in milliseconds of Unix time; 0 if it is unknown.
    pub last_write_ms: u64,
}

/// Describes a restored backup, of which several members may have a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Restore {
    /// Equal for copies that give the same state, if they skip the same number of revisions.
    pub digest: u64,
    /// The number of revisions that the restore skips.
    pub bump_revision: u64,
}

impl BaseSnapshot {
    /// This base snapshot, once its owner has begun importing it as the state of the cluster. It compares as greater
    /// than all other base snapshots except [`BaseSnapshot::adopted`].
    pub(crate) fn selected(self) -> BaseSnapshot {
        BaseSnapshot { term: u64::MAX, index: 0, ..self }
    }

    /// This base snapshot, once its owner has given way to the others. It compares as less than all of them.
    pub(crate) fn withdrawn(self) -> BaseSnapshot {
        BaseSnapshot { term: 0, index: 0, ..self }
    }

    /// The base snapshot `id`, once a cluster has started with it. It compares as greater than all other base
    /// snapshots.
    pub(crate) fn adopted(id: u64) -> BaseSnapshot {
        BaseSnapshot { term: u64::MAX, index: u64::MAX, id, restore: None, moment: None }
    }

    /// Whether a cluster has started with it.
    pub(crate) fn is_adopted(&self) -> bool {
        self.position() == BaseSnapshot::adopted(self.id).position()
    }

    /// The term and the index.
    pub(crate) fn position(&self) -> (u64, u64) {
        (self.term, self.index)
    }

    /// Whether importing this data is known to give the same state as importing `other`.
    pub fn has_data_of(&self, other: &BaseSnapshot) -> bool {
        let digest = |base: &BaseSnapshot| base.restore.map_or(base.id, |restore| restore.digest);
        digest(self) == digest(other)
    }

    /// Whether one of the two is a chosen moment, and the other is known to be different data.
    pub(crate) fn conflicts_with(&self, other: &BaseSnapshot) -> bool {
        let has_position = other.term != u64::MAX && *other != other.withdrawn();
        match (self.moment, other.moment) {
            (Some(one), Some(two)) => (one.history, one.index) != (two.history, two.index),
            (Some(moment), None) => has_position && other.index != moment.index,
            (None, Some(_)) => other.conflicts_with(self),
            (None, None) => false,
        }
    }
}

impl fmt::Display for BaseSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Moment { history, index, last_write_ms }) = self.moment else {
            return write!(f, "a snapshot or etcd's data up to entry {}", self.index);
        };
        write!(f, "entry {index} of the backup history {history:08x}")?;
        if last_write_ms != 0 {
            let time = logging::timestamp_at(Duration::from_millis(last_write_ms));
            write!(f, " (last write at {time})")?;
        }
        Ok(())
    }
}

impl From<BaseSnapshot> for pb::Base {
    fn from(BaseSnapshot { term, index, id, moment, .. }: BaseSnapshot) -> pb::Base {
        let moment = moment.map(|Moment { history, index, last_write_ms }| pb::Moment {
            history,
            index,
            last_write_ms,
        });
        pb::Base { id, term, index, moment }
    }
}

impl From<pb::Base> for BaseSnapshot {
    fn from(pb::Base { id, term, index, moment }: pb::Base) -> BaseSnapshot {
        let moment = moment.map(|pb::Moment { history, index, last_write_ms }| Moment {
            history,
            index,
            last_write_ms,
        });
        BaseSnapshot { term, index, id, restore: None, moment }
    }
}

/// How a new member starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BootstrapPlan {
    /// The feature level of its files.
    pub level: Level,
    /// The data with which the cluster starts.
    pub base: Option<BaseSnapshot>,
    /// Whether it is certain that the cluster starts without data.
    pub begins_empty: bool,
    /// Whether a restore has failed on the reporting member, so that the cluster must not start without data.
    pub(crate) awaits_restore: bool,
    /// The incarnation id of the reporting member; 0 if it has none.
    pub(crate) incarnation: u64,
}

impl BootstrapPlan {
    /// Encodes the plan, except for the level and the incarnation, which are part of the sender's version.
    pub(crate) fn to_reply(self, standing: pb::Standing) -> Response<pb::StandingReply> {
        let mut reply = Response::new(pb::StandingReply {
            standing: standing.into(),
            base: self.base.map(BaseSnapshot::into),
            begins_empty: self.begins_empty,
        });
        let metadata = reply.metadata_mut();
        if let Some(restore) = self.base.and_then(|base| base.restore) {
            metadata.insert(RESTORE_DIGEST, restore.digest.into());
            metadata.insert(RESTORE_BUMP, restore.bump_revision.into());
        }
        if self.awaits_restore {
            metadata.insert(AWAITS_RESTORE, MetadataValue::from_static("1"));
        }
        reply
    }

    /// Decodes what [`BootstrapPlan::to_reply`] has encoded.
    pub(super) fn from_reply(reply: &Response<pb::StandingReply>) -> BootstrapPlan {
        let metadata = reply.metadata();
        let number = |key: &str| metadata.get(key)?.to_str().ok()?.parse::<u64>().ok();
        let restore = number(RESTORE_DIGEST).zip(number(RESTORE_BUMP));
        let restore = restore.map(|(digest, bump_revision)| Restore { digest, bump_revision });
        BootstrapPlan {
            base: reply.get_ref().base.map(|base| BaseSnapshot { restore, ..base.into() }),
            begins_empty: reply.get_ref().begins_empty,
            awaits_restore: metadata.contains_key(AWAITS_RESTORE),
            ..BootstrapPlan::default()
        }
    }
}

/// What this member reports to others about the start of the cluster, and what they have reported.
#[derive(Debug, Default)]
pub struct BootstrapStatus(Mutex<Published>);

#[derive(Debug, Default)]
struct Published {
    plan: BootstrapPlan,
    callers: BTreeMap<u64, Option<BaseSnapshot>>,
}

impl BootstrapStatus {
    /// Records that the cluster starts with `base`, as far as this member knows.
    pub(crate) fn set_base(&self, base: Option<BaseSnapshot>) {
        self.0.lock().plan.base = base;
    }

    /// Records that this member's files belong to the cluster `incarnation`.
    pub fn set_adopted(&self, incarnation: u64) {
        self.set_base(Some(self.adopted(incarnation)));
    }

    /// The base snapshot of the cluster `incarnation`. Only a process that has seen the cluster form knows which backup
    /// that was.
    pub(crate) fn adopted(&self, incarnation: u64) -> BaseSnapshot {
        let known = self.0.lock().plan.base.filter(|base| base.id == incarnation);
        let restore = known.and_then(|base| base.restore);
        let moment = known.and_then(|base| base.moment);
        BaseSnapshot { restore, moment, ..BaseSnapshot::adopted(incarnation) }
    }

    /// Records whether this member waits because a restore has failed.
    pub fn set_awaits_restore(&self, awaits_restore: bool) {
        self.0.lock().plan.awaits_restore = awaits_restore;
    }

    /// Records that the cluster starts without data.
    pub fn set_empty(&self) {
        self.0.lock().plan.begins_empty = true;
    }

    /// The members that have sent requests so far, with their base snapshots.
    pub(crate) fn callers(&self) -> BTreeMap<u64, Option<BaseSnapshot>> {
        self.0.lock().callers.clone()
    }

    /// Publishes the decision to start with `base`, or without data, to other members. `callers` are the requests on
    /// which the decision is based. If another member has sent a request meanwhile, does nothing and returns false,
    /// because that member has received a response without the decision.
    pub(crate) fn decide(
        &self,
        base: Option<BaseSnapshot>,
        callers: &BTreeMap<u64, Option<BaseSnapshot>>,
    ) -> bool {
        let mut published = self.0.lock();
        if published.callers != *callers {
            return false;
        }
        published.plan =
            BootstrapPlan { base, begins_empty: base.is_none(), ..BootstrapPlan::default() };
        true
    }

    /// Responds to `caller`, which has the base snapshot `base`.
    pub(crate) fn answer(&self, caller: u64, base: Option<BaseSnapshot>) -> BootstrapPlan {
        let mut published = self.0.lock();
        published.callers.insert(caller, base);
        published.plan
    }
}
