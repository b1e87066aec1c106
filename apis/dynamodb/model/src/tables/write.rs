//! Writes to items. Each write is planned first, and then executed.
//!
//! Planning does not change the tables. So a front end can check a condition without a log entry, and a transaction
//! changes nothing unless all of its writes can be executed.

use std::slice;

use quorate_data_model::Priority;

use super::command::{self, Action, Attempt, ItemWrite, Returns, Token};
use super::index::Index;
use super::key::{AsKeyRef, Key};
use super::outcome::{Done, WriteUnits, Written};
use super::row;
use super::state::Tables;
use super::stream::{Cause, counted_bytes};
use super::table::Table;
use crate::codec::{Reader, put_number};
use crate::error::{Error, ErrorKind, Reason};
use crate::expression::apply::apply;
use crate::expression::evaluate::{holds, project};
use crate::expression::tree::Projection;
use crate::value::item::{ITEM_BYTES_MAX, Item};

/// The maximum size of the items that a transaction writes, as DynamoDB counts it.
pub(crate) const TRANSACTION_BYTES_MAX: usize = 4 * 1024 * 1024;

/// At the memory limit, an item of up to this size may still grow by [`LOCK_GROWTH_BYTES`] with each write. This
/// exception lets clients renew locks: a heartbeat replaces a counter or a timestamp, and the new value may have a
/// longer encoding.
pub(super) const LOCK_BYTES_MAX: usize = 1024;
pub(super) const LOCK_GROWTH_BYTES: usize = 8;

/// The effect of a write.
pub(super) struct Plan {
    /// The attributes besides the key; `None` if there will be no item.
    pub(super) attributes: Option<Vec<u8>>,
    /// The size of the attributes that they replace.
    pub(super) old_len: usize,
    pub(super) is_change: bool,
    pub(super) written: Written,
}

impl Tables {
    /// The stored result of another attempt of the same call, if such an attempt has been executed.
    pub(super) fn other_attempt(&self, attempt: &Attempt) -> Option<Written> {
        let mut executed = Reader::new(self.updates.get(&attempt.call, self.time_ms)?);
        let number = executed.number()?;
        if number == attempt.number { None } else { Written::decode(executed.rest()) }
    }

    pub(super) fn repeated(&self, token: &Token) -> Option<Result<Done, Error>> {
        let content = self.transactions.get(&token.id, self.time_ms)?;
        Some(if *content == token.content {
            Ok(Done::Repeated)
        } else {
            let message = "The provided client token was used before with other parameters.";
            Err(Error::new(ErrorKind::IdempotentParameterMismatch, message))
        })
    }

    pub(super) fn write(
        &mut self,
        write: &ItemWrite,
        attempt: Option<&Attempt>,
        is_full: bool,
    ) -> Result<Done, Error> {
        if let Some(written) = attempt.and_then(|attempt| self.other_attempt(attempt)) {
            return Ok(Done::Written(vec![written]));
        }
        self.count_search(slice::from_ref(write))?;
        let plan = self.plan(write)?;
        self.check_growth(slice::from_ref(write), slice::from_ref(&plan), is_full)?;
        self.count_writes(slice::from_ref(write), slice::from_ref(&plan))?;
        let written = self.carry_out(write, plan);
        self.remember(attempt, &written);
        Ok(Done::Written(vec![written]))
    }

    /// Stores the result of an attempt, so that the other attempts of the call are not executed.
    fn remember(&mut self, attempt: Option<&Attempt>, written: &Written) {
        let Some(attempt) = attempt else { return };
        let mut content = Vec::new();
        put_number(&mut content, attempt.number);
        content.append(&mut written.encode());
        let before = self.updates.memory();
        self.updates.add(attempt.call, content, self.time_ms, &mut self.writer);
        if !self.meter.share.admits(Priority::Low, self.memory() as u64, before as u64) {
            self.updates.shrink_to(before, &mut self.writer);
        }
    }

    /// Executes the writes of a batch atomically.
    pub(super) fn write_all(
        &mut self,
        writes: &[ItemWrite],
        attempt: Option<&Attempt>,
        is_full: bool,
    ) -> Result<Done, Error> {
        if attempt.is_some_and(|attempt| self.other_attempt(attempt).is_some()) {
            return Ok(Done::Repeated);
        }
        self.count_search(writes)?;
        let plans = self.plan_batch(writes)?;
        self.check_growth(writes, &plans, is_full)?;
        self.count_writes(writes, &plans)?;
        self.remember(attempt, &Written::default());
        let pairs = writes.iter().zip(plans);
        Ok(Done::Written(pairs.map(|(write, plan)| self.carry_out(write, plan)).collect()))
    }

    pub(super) fn transact(
        &mut self,
        writes: &[ItemWrite],
        token: Option<&Token>,
        is_full: bool,
    ) -> Result<Done, Error> {
        if let Some(done) = token.and_then(|token| self.repeated(token)) {
            return done;
        }
        command::check_distinct(writes)?;
        self.check_weight(writes)?;
        let has_room = self.transactions.has_old(self.time_ms)
            || self.meter.share.admits(
                Priority::Low,
                self.memory() as u64,
                self.transactions.memory() as u64,
            );
        if token.is_some() && (self.transactions.is_full(self.time_ms) || !has_room) {
            let message = "Too many transactions with a ClientRequestToken in the last 10 minutes";
            return Err(Error::new(ErrorKind::Throttling, message));
        }
        self.count_search(writes)?;
        let plans = self.plan_all(writes)?;
        self.check_growth(writes, &plans, is_full)?;
        self.count_writes(writes, &plans)?;
        let pairs = writes.iter().zip(plans);
        let written = pairs.map(|(write, plan)| self.carry_out(write, plan)).collect();
        if let Some(token) = token {
            let content = token.content.to_vec();
            self.transactions.add(token.id, content, self.time_ms, &mut self.writer);
        }
        Ok(Done::Written(written))
    }

    /// Plans `write` on the current tables.
    ///
    /// # Errors
    /// When its condition fails, or the new item is not valid for the table.
    pub(super) fn plan(&self, write: &ItemWrite) -> Result<Plan, Error> {
        let table = self.tables.get(&write.table).filter(|table| !table.is_dropped);
        let table = table.ok_or_else(Error::no_table)?;
        let keys = &table.definition.keys;
        let old = table.item(write.key.key_ref());
        let make = |attributes| row::item(keys, &write.key.bytes, attributes);
        check_put(table, write)?;
        if let Some(condition) = &write.condition
            && !holds(condition, old.as_ref())
        {
            let item = old.filter(|_| write.returns_on_failure).map(Item::to_attributes);
            let message = "The conditional request failed";
            return Err(Error { item, ..Error::new(ErrorKind::ConditionalCheckFailed, message) });
        }
        let attributes = match &write.action {
            Action::Put(attributes) => Some(attributes.clone()),
            Action::Delete => None,
            Action::Check => {
                let units = write.reports_units.then(|| units(table, old, old));
                let written = Written { attributes: None, units };
                return Ok(Plan { attributes: None, old_len: 0, is_change: false, written });
            }
            // An update that only removes attributes creates no item.
            Action::Update(update) if old.is_none() && update.only_removes() => None,
            Action::Update(update) => {
                let attributes = apply(update, &old.unwrap_or_else(|| make(&[])))?;
                check_updated(table, &row::item(keys, &write.key.bytes, &attributes))?;
                Some(attributes)
            }
        };
        let new = attributes.as_deref().map(make);
        let written = Written {
            attributes: returned(write, old, new),
            units: write.reports_units.then(|| units(table, old, new)),
        };
        let before = old.map(|item| item.others.payload);
        let is_change = before != attributes.as_deref();
        Ok(Plan { attributes, old_len: before.map_or(0, <[u8]>::len), is_change, written })
    }

    pub(super) fn plan_batch(&self, writes: &[ItemWrite]) -> Result<Vec<Plan>, Error> {
        writes.iter().map(|write| self.plan(write)).collect()
    }

    /// If `is_full`, refuses writes that together would increase the memory use of their items.
    pub(super) fn check_growth(
        &self,
        writes: &[ItemWrite],
        plans: &[Plan],
        is_full: bool,
    ) -> Result<(), Error> {
        let is_refused = is_full && self.growth(writes, plans, LOCK_GROWTH_BYTES) > 0;
        if is_refused { Err(Error::out_of_memory()) } else { Ok(()) }
    }

    /// The memory that `plans` add, beyond `lock_growth` for each small item that exists.
    pub(super) fn growth(&self, writes: &[ItemWrite], plans: &[Plan], lock_growth: usize) -> usize {
        let mut needed = 0_usize;
        let mut allowed = 0;
        for (write, plan) in writes.iter().zip(plans).filter(|(_, plan)| plan.is_change) {
            let Some(table) = self.tables.get(&write.table) else { continue };
            let memory = |attributes| table.item_memory(&write.key.bytes, attributes);
            let old = table.row(write.key.key_ref()).map(row::Row::attributes);
            let new = plan.attributes.as_deref();
            let is_lock = old.is_some() && new.is_some_and(|new| new.len() <= LOCK_BYTES_MAX);
            needed += new.map_or(0, memory);
            allowed += old.map_or(0, memory) + if is_lock { lock_growth } else { 0 };
        }
        needed.saturating_sub(allowed)
    }

    /// Executes a plan. The tables must not have changed since it was made.
    pub(super) fn carry_out(&mut self, write: &ItemWrite, plan: Plan) -> Written {
        if plan.is_change
            && let Some(table) = self.tables.get_mut(&write.table)
        {
            let attributes = plan.attributes.as_deref();
            let writer = &mut self.writer;
            let cause = Cause { time_ms: self.time_ms, is_expiry: false };
            self.tables_memory -= table.memory();
            let logged = table.log_change(&write.key, attributes, cause, writer);
            self.stream_bytes += counted_bytes(logged);
            table.replace(&write.key, attributes, writer);
            self.tables_memory += table.memory();
        }
        plan.written
    }

    /// The size of the item after `plan`.
    fn planned_size(&self, write: &ItemWrite, plan: &Plan) -> usize {
        let written = self.tables.get(&write.table).zip(plan.attributes.as_deref());
        written.map_or(0, |(table, attributes)| {
            row::item(&table.definition.keys, &write.key.bytes, attributes).size()
        })
    }

    /// Plans all of `writes` on the current tables.
    ///
    /// # Errors
    /// When any write cannot be executed. The error has a reason for each write.
    pub(super) fn plan_all(&self, writes: &[ItemWrite]) -> Result<Vec<Plan>, Error> {
        let mut plans = Vec::with_capacity(writes.len());
        let mut bytes = 0;
        for write in writes {
            let plan = self.plan(write);
            bytes += plan.as_ref().map_or(0, |plan| self.planned_size(write, plan));
            if bytes > TRANSACTION_BYTES_MAX {
                return Err(Error::large_transaction());
            }
            plans.push(plan);
        }
        if plans.iter().all(Result::is_ok) {
            return plans.into_iter().collect();
        }
        let mut reasons = Vec::new();
        let mut returned_bytes = 0;
        for plan in plans {
            reasons.push(match plan {
                Ok(_) => Reason::none(),
                // A missing table fails the whole request, not just this action.
                Err(error) if error.kind == ErrorKind::ResourceNotFound => return Err(error),
                Err(mut error) => {
                    returned_bytes += error.item.as_ref().map_or(0, Vec::len);
                    error.item.take_if(|_| returned_bytes > TRANSACTION_BYTES_MAX);
                    Reason::from(error)
                }
            });
        }
        Err(Error::cancelled(reasons))
    }
}

/// Refuses a new item whose attributes cannot be keys of the table's indexes.
pub(crate) fn check_put(table: &Table, write: &ItemWrite) -> Result<(), Error> {
    let Action::Put(attributes) = &write.action else { return Ok(()) };
    let item = row::item(&table.definition.keys, &write.key.bytes, attributes);
    check_indexes(table, &item, false)
}

fn check_indexes(table: &Table, item: &Item<'_>, is_update: bool) -> Result<(), Error> {
    table.indexes.iter().try_for_each(|index| index.check(item, is_update))
}

fn check_updated(table: &Table, item: &Item<'_>) -> Result<(), Error> {
    check_indexes(table, item, true)?;
    if item.size() > ITEM_BYTES_MAX {
        return Err(Error::large_update());
    }
    Ok(())
}

fn returned(write: &ItemWrite, old: Option<Item<'_>>, new: Option<Item<'_>>) -> Option<Vec<u8>> {
    let updated = |item: Option<Item<'_>>| {
        let Action::Update(update) = &write.action else { return None };
        let attributes = project(&item?, &Projection::new(update.targets()));
        (!attributes.is_empty()).then_some(attributes)
    };
    match write.returns {
        Returns::Nothing => None,
        Returns::AllOld => old.map(Item::to_attributes),
        Returns::AllNew => new.map(Item::to_attributes),
        Returns::UpdatedOld => updated(old),
        Returns::UpdatedNew => updated(new),
    }
}

/// Returns the index entry of an item, and a view of the item that shows only the attributes that the index projects.
fn view<'a>(index: &'a Index, item: Item<'a>) -> Option<(Key, Item<'a>)> {
    let entry = index.entry(&[0, 0], &item)?;
    Some((entry, Item { visible: index.visible.as_deref(), ..item }))
}

fn units(table: &Table, old: Option<Item<'_>>, new: Option<Item<'_>>) -> WriteUnits {
    let size = |item: Option<Item<'_>>| item.map_or(0, |item| item.size());
    let secondary = |index: &Index| {
        let definition = index.secondary()?;
        let units = match (old.and_then(|it| view(index, it)), new.and_then(|it| view(index, it))) {
            (None, None) => return None,
            (Some((_, one)), None) | (None, Some((_, one))) => write_units(one.size()),
            (Some((old_key, old)), Some((new_key, new))) if old_key == new_key => {
                if old.entries().eq(new.entries()) {
                    return None;
                }
                write_units(old.size().max(new.size()))
            }
            // The entry moves: it is removed at one place and added at another.
            (Some((_, old)), Some((_, new))) => write_units(old.size()) + write_units(new.size()),
        };
        Some((definition.name.clone(), definition.is_local, units))
    };
    WriteUnits {
        table: write_units(size(old).max(size(new))),
        indexes: table.indexes.iter().filter_map(secondary).collect(),
    }
}

/// The write capacity units that `bytes` consume: one unit for each KB.
fn write_units(bytes: usize) -> u64 {
    bytes.div_ceil(1024).max(1) as u64
}
