//! How a new cluster starts: empty, or with existing data (a base snapshot).

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_proto::quorate::peer as pb;
use quorate_state::level::Level;

/// Identifies existing data with which a cluster starts: a restored backup, or the data of an etcd member. If members
/// have different base snapshots, the greatest in this type's ordering is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BaseSnapshot {
    /// Term of the last log entry that the data includes.
    pub term: u64,
    /// Index of that entry.
    pub index: u64,
    /// Equal for members with the same data. Becomes the incarnation id of the cluster.
    pub id: u64,
}

impl BaseSnapshot {
    /// The base snapshot `id`, once its owner has begun importing it as the state of the cluster. It compares as
    /// greater than all other base snapshots except [`BaseSnapshot::adopted`].
    pub fn selected(id: u64) -> BaseSnapshot {
        BaseSnapshot { term: u64::MAX, index: 0, id }
    }

    /// The base snapshot `id`, once a cluster has started with it. It compares as greater than all other base
    /// snapshots.
    pub fn adopted(id: u64) -> BaseSnapshot {
        BaseSnapshot { term: u64::MAX, index: u64::MAX, id }
    }

    /// Whether a cluster has started with it.
    pub fn is_adopted(&self) -> bool {
        *self == BaseSnapshot::adopted(self.id)
    }
}

impl From<BaseSnapshot> for pb::Base {
    fn from(BaseSnapshot { term, index, id }: BaseSnapshot) -> pb::Base {
        pb::Base { id, term, index }
    }
}

impl From<pb::Base> for BaseSnapshot {
    fn from(pb::Base { id, term, index }: pb::Base) -> BaseSnapshot {
        BaseSnapshot { term, index, id }
    }
}

/// How a new member starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootstrapPlan {
    /// The feature level of its files.
    pub level: Level,
    /// The data with which the cluster starts.
    pub base: Option<BaseSnapshot>,
    /// Whether it is certain that the cluster starts without data.
    pub begins_empty: bool,
}

/// What this member reports to others about the start of the cluster, and what they have reported.
#[derive(Debug, Default)]
pub struct BootstrapStatus(Mutex<Published>);

#[derive(Debug, Default)]
struct Published {
    base: Option<BaseSnapshot>,
    is_empty: bool,
    callers: BTreeMap<u64, Option<BaseSnapshot>>,
}

impl BootstrapStatus {
    /// Records that the cluster starts with `base`, as far as this member knows.
    pub fn set_base(&self, base: Option<BaseSnapshot>) {
        self.0.lock().base = base;
    }

    /// Records that the cluster starts without data.
    pub fn set_empty(&self) {
        self.0.lock().is_empty = true;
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
        published.base = base;
        published.is_empty = base.is_none();
        true
    }

    /// Responds to `caller`, which has the base snapshot `base`. Returns the cluster's base snapshot and whether the
    /// cluster starts without data.
    pub(crate) fn answer(
        &self,
        caller: u64,
        base: Option<BaseSnapshot>,
    ) -> (Option<BaseSnapshot>, bool) {
        let mut published = self.0.lock();
        published.callers.insert(caller, base);
        (published.base, published.is_empty)
    }
}
