//! Counts a command against the limits of its log entry, before its first change.
//!
//! A write that adds no data still adds a change to its stream, and a result for retries. Such a write must work even
//! if the share is full, so these records then displace the oldest of their kind.

use quorate_data_model::{Cost, Exceeded, Priority};

use super::command::{Body, ItemWrite};
use super::index::{ENTRY_BYTES_MAX, Index, Rule};
use super::key::AsKeyRef;
use super::row::OVERHEAD;
use super::state::Tables;
use super::table::{STEP_ITEMS, Table};
use super::write::{LOCK_BYTES_MAX, LOCK_GROWTH_BYTES, Plan, TRANSACTION_BYTES_MAX};
use crate::error::{Error, ErrorKind};

/// An upper bound of the fixed fields of any record, together with its key in the storage.
const RECORD_BYTES: usize = 96;
/// The steps to write an item or an index entry.
const WRITE_STEPS: u64 = 500;

impl From<Exceeded> for Error {
    fn from(exceeded: Exceeded) -> Error {
        let (kind, message) = match exceeded {
            Exceeded::Share => return Error::out_of_memory(),
            Exceeded::Disk => (
                ErrorKind::ItemCollectionSizeLimitExceeded,
                "Collection size exceeded: the disk of the cluster is full.",
            ),
            Exceeded::Steps => (
                ErrorKind::Validation,
                "The request takes too long; use fewer items or shorter expressions",
            ),
            Exceeded::Scratch => (
                ErrorKind::Throttling,
                "The members are short of memory; write fewer items at a time",
            ),
            Exceeded::Entry => (ErrorKind::Throttling, "Too many expensive requests at once"),
        };
        Error::new(kind, message)
    }
}

impl Body {
    /// The index that the command adds to an existing table.
    pub(super) fn added_index(&self) -> Option<Rule> {
        match self {
            Body::UpdateTable { update, .. } => update.added.clone().map(Rule::Secondary),
            Body::SetExpiry { attribute, is_enabled: true, .. } => {
                Some(Rule::Expiry(attribute.clone()))
            }
            _ => None,
        }
    }

    /// Whether the command adds a table, an index, a stream, tags or an access key.
    pub(super) fn adds_definitions(&self) -> bool {
        match self {
            Body::CreateTable { .. } | Body::SetAccessKey { .. } => true,
            Body::UpdateTable { update, .. } => {
                update.added.is_some() || update.stream.flatten().is_some()
            }
            Body::Tag { added, .. } => !added.is_empty(),
            Body::SetExpiry { is_enabled, .. } => *is_enabled,
            Body::Write(..)
            | Body::Batch(..)
            | Body::Transact { .. }
            | Body::DeleteTable { .. }
            | Body::DropStreams { .. }
            | Body::RemoveAccessKey { .. }
            | Body::Expire { .. }
            | Body::Work => false,
        }
    }
}

impl Table {
    /// The memory of a new index, extrapolated from evenly spaced items. If it is too low, the backfill pauses.
    fn index_memory(&self, rule: Rule) -> usize {
        let (keys, stride) = (&self.definition.keys, self.len().div_ceil(STEP_ITEMS).max(1));
        let index = Index::new(rule, keys);
        let sample = self.rows.iter().step_by(stride);
        let entries = sample.filter_map(|row| index.entry(row.key(), &row.item(keys)));
        stride * entries.map(|entry| OVERHEAD + entry.bytes.len()).sum::<usize>()
    }
}

impl Tables {
    /// Whether the tables may grow by `bytes`.
    pub(super) fn has_room(&self, priority: Priority, bytes: usize) -> bool {
        self.meter.share.admits(priority, (self.memory() + bytes) as u64, u64::MAX)
    }

    /// Charges a command that changes no items.
    pub(super) fn count_change(&mut self, body: &Body) -> Result<(), Error> {
        let table = body.table().and_then(|name| self.tables.get(self.names.get(name)?));
        let mut growth = RECORD_BYTES + self.meter.command_bytes;
        let record_bytes = growth as u64 + table.map_or(0, |table| u64::from(table.stored.1));
        if !body.adds_definitions() {
            return Ok(self.meter.charge(Cost::copy(record_bytes))?);
        }
        self.meter.charge(Cost::records(record_bytes))?;
        // Lock clients create their table when they start.
        let mut priority = Priority::Medium;
        if let Some((table, rule)) = table.filter(|it| it.len() > 0).zip(body.added_index()) {
            let sampled_bytes = table.items_memory / table.len().div_ceil(STEP_ITEMS);
            self.meter.charge(Cost::steps((table.len() + sampled_bytes / 4) as u64))?;
            growth += table.index_memory(rule);
            priority = Priority::Data;
            // Removed indexes do not count, so free them faster than new ones are built.
            self.free_some();
        }
        if self.has_room(priority, growth) {
            return Ok(());
        }
        let message = format!(
            "The change needs about {} KiB of memory, which the tables do not have; delete data, or add memory",
            growth.div_ceil(1024)
        );
        Err(Error::new(ErrorKind::LimitExceeded, message))
    }

    /// Charges the planning of `writes`: their expressions, and the items that a failed condition returns.
    pub(super) fn count_search(&mut self, writes: &[ItemWrite]) -> Result<(), Exceeded> {
        let returned = writes.iter().filter(|write| write.returns_on_failure);
        let rows = returned.filter_map(|it| self.tables.get(&it.table)?.row(it.key.key_ref()));
        let bytes = rows.map(|row| row.memory()).sum::<usize>().min(TRANSACTION_BYTES_MAX);
        self.meter.charge(Cost::steps(self.searched_by(writes) / 3) + Cost::copy(bytes as u64))
    }

    /// Charges the execution of `plans`.
    pub(super) fn count_writes(
        &mut self,
        writes: &[ItemWrite],
        plans: &[Plan],
    ) -> Result<(), Exceeded> {
        // Start with the record by which a retry is recognized.
        let (mut cost, mut growth_max) = (Cost::records(RECORD_BYTES as u64), 0);
        for (write, plan) in writes.iter().zip(plans) {
            cost =
                cost + Cost::records(plan.written.attributes.as_ref().map_or(0, Vec::len) as u64);
            let Some(table) = self.tables.get(&write.table).filter(|_| plan.is_change) else {
                continue;
            };
            let head = RECORD_BYTES + write.key.bytes.len();
            let new = plan.attributes.as_ref().map_or(0, Vec::len);
            let change = table.latest_stream().filter(|it| it.is_enabled()).map_or(0, |it| {
                head + usize::from(it.view.has_old()) * plan.old_len
                    + usize::from(it.view.has_new()) * new
            });
            let steps =
                (1 + table.indexes.len() as u64) * (WRITE_STEPS + (plan.old_len + new) as u64 / 4);
            cost = cost + Cost::records((head + new + change) as u64) + Cost::steps(steps);
            growth_max += head + new + table.indexes.len() * ENTRY_BYTES_MAX;
        }
        if plans.iter().all(|plan| plan.attributes.is_none()) {
            // A deletion frees as much as its stream keeps, and a full disk shortens the streams.
            cost.disk_bytes = 0;
        } else if !self.has_room(Priority::Data, growth_max) {
            let growth = self.growth(writes, plans, 0);
            let is_small =
                |plan: &Plan| plan.attributes.as_ref().is_none_or(|it| it.len() <= LOCK_BYTES_MAX);
            let priority = match (writes, plans) {
                _ if self.growth(writes, plans, LOCK_GROWTH_BYTES) == 0 => Priority::Lock,
                ([write], [plan]) if write.condition.is_some() && is_small(plan) => {
                    Priority::Medium
                }
                _ => Priority::Data,
            };
            if growth > 0 && !self.has_room(priority, growth) {
                return Err(Exceeded::Share);
            }
        }
        self.meter.charge(cost)
    }
}
