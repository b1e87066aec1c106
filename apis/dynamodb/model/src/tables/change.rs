//! Commands that change tables and access keys, and background work that is done in steps.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::command::{AccessKey, TableUpdate};
use super::definition::{Billing, Definition, SecondaryIndex};
use super::index::{Index, Rule};
use super::key::{AsKeyRef, Key, KeyAttribute, KeyRef, KeySchema};
use super::outcome::{Done, Summary};
use super::records::{ACCESS_KEY, TABLE, gone};
use super::state::Tables;
use super::stream::{Cause, View, counted_bytes};
use super::table::{Step, Table};
use crate::codec::{put_bytes, put_number};
use crate::error::{Error, ErrorKind};

/// The maximum number of tables, the same as in AWS.
const TABLES_MAX: usize = 2500;
/// The maximum number of global indexes per table.
pub(crate) const GLOBAL_INDEXES_MAX: usize = 20;
/// The maximum number of attributes that the indexes of a table project by name.
pub(crate) const INCLUDED_ATTRIBUTES_MAX: usize = 100;
/// The maximum number of tags per table.
pub(crate) const TAGS_MAX: usize = 50;
/// The maximum number of access keys per user: one in use, and one to rotate to.
const ACCESS_KEYS_MAX: usize = 2;
/// The maximum number of expired items that one command removes.
const EXPIRED_AT_ONCE: usize = 500;
/// Once a command has added this many bytes to streams, the remaining expired items wait for the next command.
const EXPIRED_BYTES_MAX: usize = 4 << 20;
/// As in AWS, items that expired more than five years ago are not removed.
const EXPIRY_SECONDS_MAX: u64 = 5 * 365 * 24 * 60 * 60;
/// The maximum number of expired deduplication records of each kind that one background step discards.
const FORGOTTEN_AT_ONCE: usize = 1000;

fn limit_exceeded(message: &str) -> Error {
    Error::new(ErrorKind::LimitExceeded, message)
}

/// The error for a table that would have more than [`TAGS_MAX`] tags.
pub(crate) fn too_many_tags() -> Error {
    Error::validation("Number of Tags exceed the current limit for the provided ResourceArn")
}

/// Refuses changes that are not possible for the table.
fn check_update(table: &Table, update: &TableUpdate) -> Result<(), Error> {
    let new = update.billing.and_then(Billing::throughput);
    if let (Some(new), Some(old)) = (new, table.definition.throughput)
        && new == old
    {
        return Err(Error::validation(format!(
            "The provisioned throughput for the table will not change. The requested value equals the current value. Current ReadCapacityUnits provisioned for the table: {read}. Requested ReadCapacityUnits: {read}. Current WriteCapacityUnits provisioned for the table: {write}. Requested WriteCapacityUnits: {write}. Refer to the Amazon DynamoDB Developer Guide for current limits and how to request higher limits.",
            read = old.read,
            write = old.write
        )));
    }
    let changed = update.index_throughputs.iter().map(|(name, _)| name).chain(&update.removed);
    for name in changed {
        if !table.has_global_index(name) {
            return Err(Error::no_table());
        }
    }
    check_throughput(table, update)?;
    let Some(added) = &update.added else { return Ok(()) };
    if table.index(&added.name).is_some() {
        return Err(Error::invalid(format_args!("Index already exists: {}", added.name)));
    }
    let secondary = || table.indexes.iter().filter(|index| index.secondary().is_some());
    if secondary().any(|index| index.cursor.is_some()) {
        return Err(limit_exceeded(
            "Subscriber limit exceeded: Only 1 online index can be created or deleted simultaneously per table",
        ));
    }
    let globals = secondary().filter_map(Index::secondary).filter(|index| !index.is_local);
    if globals.count() >= GLOBAL_INDEXES_MAX {
        return Err(Error::invalid("GlobalSecondaryIndex count exceeds the per-table limit of 20"));
    }
    let indexes = secondary().filter_map(Index::secondary).chain([added]);
    if indexes.map(|index| index.projected.included().len()).sum::<usize>()
        > INCLUDED_ATTRIBUTES_MAX
    {
        return Err(Error::invalid(
            "Number of NonKeyAttributes exceeds the per-table limit of 100",
        ));
    }
    let schemas = secondary().filter_map(Index::secondary).map(|index| &index.keys);
    let mut known = schemas.chain([&table.definition.keys]).flat_map(KeySchema::attributes);
    let differs = |known: &KeyAttribute| {
        added.keys.attributes().any(|it| it.name == known.name && it.kind != known.kind)
    };
    match known.find(|known| differs(known)) {
        Some(known) => Err(Error::invalid(format_args!(
            "Attribute {} is defined with another type in the table",
            known.name
        ))),
        None => Ok(()),
    }
}

/// Checks the throughputs in `update`. If the table is provisioned after the update, the table and each global index
/// must have a throughput. If the table is on-demand, `update` must not specify any throughput.
fn check_throughput(table: &Table, update: &TableUpdate) -> Result<(), Error> {
    const UNITS: &str = "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified";
    let was_on_demand = table.definition.throughput.is_none();
    let is_on_demand = update.billing.map_or(was_on_demand, |it| it.throughput().is_none());
    if was_on_demand && matches!(update.billing, Some(Billing::Throughput(_))) {
        return Err(Error::invalid(format_args!("{UNITS} when BillingMode is PAY_PER_REQUEST")));
    }
    let added = update.added.as_ref();
    if is_on_demand {
        if let Some((name, _)) = update.index_throughputs.first() {
            return Err(Error::invalid(format_args!(
                "The only Updates for index: {name} when TableThroughputMode is PAY_PER_REQUEST can be to OnDemandThroughput, WarmThroughput"
            )));
        }
        return match added.filter(|index| index.throughput.is_some()) {
            Some(index) => Err(Error::invalid(format_args!(
                "{UNITS} for index: {} when BillingMode is PAY_PER_REQUEST",
                index.name
            ))),
            None => Ok(()),
        };
    }
    let existing = table.indexes.iter().filter_map(Index::secondary).filter(|index| {
        let is_kept = !index.is_local && update.removed.as_ref() != Some(&index.name);
        was_on_demand
            && is_kept
            && update.index_throughputs.iter().all(|(name, _)| *name != index.name)
    });
    let added = added.filter(|index| index.throughput.is_none());
    let names: Vec<&str> = existing.chain(added).map(|index| index.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let names = names.join(",");
    Err(Error::invalid(format_args!("ProvisionedThroughput must be specified for index: {names}")))
}

/// Stores the settings of `update`, after its indexes were added or removed.
fn update_settings(table: &mut Table, update: &TableUpdate) {
    let mut settings = std::mem::take(&mut table.definition.settings);
    if update.billing.and_then(Billing::throughput).is_some() {
        // A provisioned table has no on-demand limits.
        settings.on_demand.clear();
    }
    settings.merge(&update.settings, |name| table.has_global_index(name));
    table.definition.settings = settings;
}

/// The entries of the TTL index, ordered by expiry time. The `hash` field of each entry holds its expiry time.
fn expiring(table: &Table, unix_seconds: u64) -> Option<impl Iterator<Item = &Key>> {
    let oldest = KeyRef { hash: unix_seconds.saturating_sub(EXPIRY_SECONDS_MAX), bytes: &[] };
    let (index, _) = table.expiry()?;
    let from = (Bound::Included(&oldest as &dyn AsKeyRef), Bound::Unbounded);
    Some(index.entries.range::<dyn AsKeyRef, _>(from))
}

/// Looks up the table `name` in order to change it.
fn named<'a>(
    names: &BTreeMap<String, u64>,
    tables: &'a mut BTreeMap<u64, Table>,
    name: &str,
) -> Result<&'a mut Table, Error> {
    let table = names.get(name).and_then(|id| tables.get_mut(id));
    table.ok_or_else(|| Error::no_table_named(name))
}

impl Tables {
    pub(super) fn create_table(
        &mut self,
        definition: &Definition,
        indexes: &[SecondaryIndex],
        stream: Option<View>,
    ) -> Result<Done, Error> {
        let name = &definition.name;
        if self.names.contains_key(name) {
            let message = format!("Table already exists: {name}");
            return Err(Error::new(ErrorKind::ResourceInUse, message));
        }
        if self.names.len() >= TABLES_MAX {
            return Err(limit_exceeded(
                "Subscriber limit exceeded: There is a limit of 2500 tables",
            ));
        }
        let id = self.next_table;
        self.next_table += 1;
        let make = |index: &SecondaryIndex| {
            let rule = Rule::Secondary(index.clone());
            Index { cursor: None, ..Index::new(rule, &definition.keys) }
        };
        let mut table = Table::new(id, definition.clone(), indexes.iter().map(make).collect());
        table.streams.extend(stream.map(|view| self.new_stream(name, view)));
        table.save(true, &mut self.writer);
        let summary = Summary::new(&table);
        self.names.insert(name.clone(), id);
        self.tables.insert(id, table);
        Ok(Done::Table(Box::new(summary)))
    }

    pub(super) fn update_table(
        &mut self,
        name: &str,
        update: &TableUpdate,
        step: Step,
    ) -> Result<Done, Error> {
        let stream = update.stream.flatten().map(|view| self.new_stream(name, view));
        let table = named(&self.names, &mut self.tables, name)?;
        check_update(table, update)?;
        table.check_stream_update(update)?;
        if update.stream.is_some() {
            table.end_stream(self.time_ms);
            table.streams.extend(stream);
        }
        let definition = &mut table.definition;
        if let Some(billing) = update.billing {
            definition.throughput = billing.throughput();
        }
        let is_on_demand = definition.throughput.is_none();
        definition.is_protected = update.is_protected.unwrap_or(definition.is_protected);
        if update.class.is_some() {
            definition.class.clone_from(&update.class);
        }
        for index in &mut table.indexes {
            let Rule::Secondary(index) = &mut index.rule else { continue };
            let mut updates = update.index_throughputs.iter();
            if let Some((_, throughput)) = updates.find(|(name, _)| *name == index.name) {
                index.throughput = Some(*throughput);
            }
            if is_on_demand {
                index.throughput = None;
            }
        }
        let is_removed = |index: &mut Index| {
            index.secondary().is_some_and(|index| Some(&index.name) == update.removed.as_ref())
        };
        let removed: Vec<Index> = table.indexes.extract_if(.., is_removed).collect();
        if let Some(index) = &update.added {
            let rule = Rule::Secondary(index.clone());
            table.indexes.push(Index::new(rule, &table.definition.keys));
            // Run the first step of building the index now, which is enough for a small table.
            table.cover_some(step);
        }
        update_settings(table, update);
        table.save(false, &mut self.writer);
        let summary = Summary::new(table);
        self.discard(removed);
        Ok(Done::Table(Box::new(summary)))
    }

    /// Queues indexes to be freed incrementally.
    fn discard(&mut self, indexes: Vec<Index>) {
        self.garbage.extend(indexes.into_iter().map(|index| index.entries));
    }

    pub(super) fn delete_table(&mut self, name: &str, step: Step) -> Result<Done, Error> {
        let table = named(&self.names, &mut self.tables, name)?;
        if table.definition.is_protected {
            return Err(Error::validation(
                "Resource cannot be deleted as it is currently protected against deletion. Disable deletion protection first.",
            ));
        }
        let summary = Summary::new(table);
        table.is_dropped = true;
        table.end_stream(self.time_ms);
        let indexes = std::mem::take(&mut table.indexes);
        let id = table.id;
        self.discard(indexes);
        self.names.remove(name);
        if let Some(table) = self.tables.get_mut(&id) {
            table.save(false, &mut self.writer);
        }
        self.step(id, step);
        Ok(Done::Table(Box::new(summary)))
    }

    pub(super) fn tag(
        &mut self,
        name: &str,
        added: &BTreeMap<String, String>,
        removed: &[String],
    ) -> Result<Done, Error> {
        let table = named(&self.names, &mut self.tables, name)?;
        let mut tags = table.definition.tags.clone();
        tags.extend(added.clone());
        tags.retain(|key, _| !removed.contains(key));
        if tags.len() > TAGS_MAX {
            return Err(too_many_tags());
        }
        table.definition.tags = tags;
        table.save(false, &mut self.writer);
        Ok(Done::Nothing)
    }

    pub(super) fn set_expiry(
        &mut self,
        name: &str,
        attribute: &str,
        is_enabled: bool,
        step: Step,
    ) -> Result<Done, Error> {
        let table = named(&self.names, &mut self.tables, name)?;
        let current = table.expiry().map(|(_, attribute)| attribute);
        let fault = match (current, is_enabled) {
            (Some(current), true) if current == attribute => "TimeToLive is already enabled",
            (Some(_), true) => "TimeToLive is active on a different AttributeName",
            (Some(current), false) if current != attribute => {
                "TimeToLive is active on a different AttributeName"
            }
            (None, false) => "TimeToLive is already disabled",
            _ => "",
        };
        if !fault.is_empty() {
            return Err(Error::validation(fault));
        }
        let is_expiry = |index: &mut Index| index.secondary().is_none();
        let removed: Vec<Index> = table.indexes.extract_if(.., is_expiry).collect();
        if is_enabled {
            let rule = Rule::Expiry(attribute.to_owned());
            table.indexes.push(Index::new(rule, &table.definition.keys));
            table.cover_some(step);
        }
        table.save(false, &mut self.writer);
        self.discard(removed);
        Ok(Done::Nothing)
    }

    /// The Unix time at which the next item expires. `unix_seconds` is the current time. The leader keeps proposing
    /// [`super::Command::expire`] until the returned time is in the future.
    pub fn next_expiry(&self, unix_seconds: u64) -> Option<u64> {
        let next = |table| Some(u64::from(expiring(table, unix_seconds)?.next()?.hash));
        self.tables.values().filter_map(next).min()
    }

    pub(super) fn expire(&mut self, unix_seconds: u64, step: Step) -> Result<Done, Error> {
        let mut left = EXPIRED_AT_ONCE;
        let mut logged = 0;
        let mut removed = 0;
        let cause = Cause { time_ms: self.time_ms, is_expiry: true };
        for table in self.tables.values_mut() {
            let Some(entries) = expiring(table, unix_seconds) else { continue };
            let due = entries.take_while(|entry| u64::from(entry.hash) <= unix_seconds);
            let keys: Vec<Key> =
                due.take(left).filter_map(|entry| Key::from_bytes(&entry.bytes)).collect();
            left -= keys.len();
            for key in &keys {
                if logged >= EXPIRED_BYTES_MAX || removed >= step.bytes {
                    return Ok(Done::Nothing);
                }
                removed += table.row(key.key_ref()).map_or(0, |row| row.attributes().len());
                let len = table.log_change(key, None, cause, &mut self.writer);
                logged += len;
                self.stream_bytes += counted_bytes(len);
                table.replace(key, None, &mut self.writer);
            }
        }
        Ok(Done::Nothing)
    }

    /// Whether there is background work at `time_ms` on the cluster's clock. If so, the leader keeps proposing
    /// [`super::Command::work`] until no work is left.
    pub fn has_work(&self, time_ms: u64) -> bool {
        /// Background cleanup starts only when a record has been expired for this long. The delay gives new requests a
        /// chance to discard expired deduplication records. It also lets expired stream records accumulate into larger
        /// batches.
        const IDLE_MS: u64 = 60_000;
        let overdue_ms = time_ms.saturating_sub(IDLE_MS);
        // Removed indexes (`garbage`) count as work, because each step also frees some of their memory.
        !self.garbage.is_empty()
            || self.tables.values().any(|table| table.has_work(overdue_ms, true))
            || self.transactions.has_old(overdue_ms)
            || self.updates.has_old(overdue_ms)
    }

    pub(super) fn work(&mut self, step: Step) -> Result<Done, Error> {
        let has_work = |table: &&Table| table.has_work(self.time_ms, step.entries > 0);
        let id = self.tables.values().find(has_work).map(|table| table.id);
        if let Some(id) = id {
            self.step(id, step);
        }
        let now_ms = self.time_ms;
        let writer = &mut self.writer;
        self.transactions.forget_old(now_ms, FORGOTTEN_AT_ONCE, writer);
        self.updates.forget_old(now_ms, FORGOTTEN_AT_ONCE, writer);
        Ok(Done::Nothing)
    }

    fn step(&mut self, id: u64, step: Step) {
        let Some(table) = self.tables.get_mut(&id) else { return };
        let before = table.stream_bytes();
        let is_gone = table.step(self.time_ms, step, &mut self.writer);
        self.stream_bytes -= before - table.stream_bytes();
        if is_gone {
            let mut identity = Vec::new();
            put_number(&mut identity, id);
            self.writer.delete(table.stored, || gone(TABLE, &identity));
            self.tables.remove(&id);
        }
    }

    pub(super) fn set_access_key(&mut self, id: &str, key: &AccessKey) -> Result<Done, Error> {
        let others = self.access_keys().filter(|(other, it)| *other != id && it.user == key.user);
        if others.count() >= ACCESS_KEYS_MAX {
            return Err(limit_exceeded("Cannot exceed quota for AccessKeysPerUser: 2"));
        }
        let mut record = vec![ACCESS_KEY];
        put_bytes(&mut record, id.as_bytes());
        put_bytes(&mut record, key.user.as_bytes());
        put_bytes(&mut record, key.secret.as_bytes());
        let before = self.access_keys.get(id).map(|(_, stored)| *stored);
        let stored = self.writer.write(before, record);
        self.access_keys.insert(id.to_owned(), (key.clone(), stored));
        Ok(Done::Nothing)
    }

    /// Removes the access keys of a user who is deleted by the current log entry. Otherwise a later user with the same
    /// name would inherit the keys.
    pub fn remove_access_keys_of(&mut self, user: &str) {
        let of_user = self.access_keys().filter(|(_, key)| key.user == user);
        let ids: Vec<String> = of_user.map(|(id, _)| id.to_owned()).collect();
        for id in ids {
            // The key exists, so this cannot fail.
            self.remove_access_key(&id).ok();
        }
    }

    pub(super) fn remove_access_key(&mut self, id: &str) -> Result<Done, Error> {
        let Some((_, stored)) = self.access_keys.remove(id) else {
            let message = format!("The Access Key with id {id} cannot be found.");
            return Err(Error::new(ErrorKind::ResourceNotFound, message));
        };
        self.writer.delete(stored, || gone(ACCESS_KEY, id.as_bytes()));
        Ok(Done::Nothing)
    }
}
