//! Manages the streams of tables: enabling and disabling streams, adding changes, and removing old changes.

use std::cmp::Reverse;

use quorate_data_model::{Stored, Writer};

use super::command::TableUpdate;
use super::key::{AsKeyRef, Key};
use super::outcome::Done;
use super::records::ChangeRecord;
use super::row::Row;
use super::state::Tables;
use super::stream::{
    Cause, Change, DROPPED_MS, Event, Stream, StreamDefinition, View, counted_bytes,
};
use super::table::Table;
use crate::error::{Error, ErrorKind};

/// The maximum number of streams that a table can have within a day. Only the last one is enabled.
const STREAMS_MAX: usize = 50;
/// When streams exceed their size limit, they are trimmed to this many bytes below the limit. The margin is capped at
/// 1/16 of the limit. Without a margin, each write would search for the largest stream and rewrite the record of that
/// stream's table.
const TRIM_MARGIN_BYTES: u64 = 256 << 10;
/// A command may trim as many bytes from streams as it has added to them, plus this many. Trimming this much takes a
/// few milliseconds if the changes are small.
const TRIM_STEP_BYTES: u64 = 1 << 20;
/// The maximum number of streams that a command trims. It equals the maximum number of streams that one transaction can
/// write to.
const TRIMMED_STREAMS_MAX: usize = 100;

impl Table {
    /// The latest stream, which may be disabled.
    pub(crate) fn latest_stream(&self) -> Option<&StreamDefinition> {
        self.streams.last().map(|stream| &stream.definition).filter(|stream| !stream.is_dropped())
    }

    /// The bytes that this table's streams count towards the size limit of all streams.
    pub(super) fn stream_bytes(&self) -> u64 {
        self.streams.iter().map(|stream| stream.bytes).sum()
    }

    fn has_enabled_stream(&self) -> bool {
        self.latest_stream().is_some_and(StreamDefinition::is_enabled)
    }

    /// Adds a change to the stream, if a stream is enabled. Returns the length of the change's record. Must be called
    /// before the item at `key` is overwritten with `new` or removed.
    pub(crate) fn log_change(
        &mut self,
        key: &Key,
        new: Option<&[u8]>,
        cause: Cause,
        writer: &mut Writer,
    ) -> usize {
        let stream = self.streams.last_mut().filter(|stream| stream.definition.is_enabled());
        let Some(stream) = stream else { return 0 };
        let old = self.rows.get(key as &dyn AsKeyRef).map(Row::attributes);
        let event = match (old, new) {
            (None, None) => return 0,
            (None, Some(_)) => Event::Insert,
            (Some(_), Some(_)) => Event::Modify,
            (Some(_), None) => Event::Remove,
        };
        let view = stream.definition.view;
        let seconds = u32::try_from(cause.time_ms / 1000).unwrap_or(u32::MAX);
        let record = ChangeRecord {
            table: self.id,
            event,
            is_expiry: cause.is_expiry,
            seconds,
            key: &key.bytes,
            old: old.filter(|_| view.has_old()),
            new: new.filter(|_| view.has_new()),
        };
        let stored = writer.write(None, record.encode());
        stream.push(Change::new(stored, seconds));
        stored.1 as usize
    }

    /// Refuses to enable or disable a stream if this is not possible now.
    pub(super) fn check_stream_update(&self, update: &TableUpdate) -> Result<(), Error> {
        let Some(view) = update.stream else { return Ok(()) };
        let name = &self.definition.name;
        let fault = match (self.has_enabled_stream(), view) {
            (true, Some(_)) => "Table already has an enabled stream",
            (false, None) => "Table has no stream to disable",
            (false, Some(_)) if self.streams.len() >= STREAMS_MAX => {
                let message = "Subscriber limit exceeded: A stream of this table was enabled 50 times within a day";
                return Err(Error::new(ErrorKind::LimitExceeded, message));
            }
            _ => return Ok(()),
        };
        Err(Error::validation(format!("{fault}: TableName: {name}")))
    }

    /// Disables the stream, if one is enabled.
    pub(super) fn end_stream(&mut self, now_ms: u64) {
        let enabled = self.streams.last_mut().filter(|stream| stream.definition.is_enabled());
        enabled.into_iter().for_each(|stream| stream.definition.ended_ms = Some(now_ms));
    }

    /// Whether [`Table::trim_streams`] has something to do.
    pub(super) fn has_old_changes(&self, now_ms: u64) -> bool {
        // Only the oldest stream has to be checked, because later streams have newer changes.
        let first = self.streams.first();
        first.is_some_and(|stream| stream.has_old_change(now_ms) || stream.is_over(now_ms))
    }

    /// Removes some expired changes, or an empty stream that has expired or was dropped. Returns whether there was
    /// something to do.
    pub(super) fn trim_streams(&mut self, now_ms: u64, writer: &mut Writer) -> bool {
        if !self.has_old_changes(now_ms) {
            return false;
        }
        self.streams[0].trim(now_ms, writer);
        if self.streams[0].is_over(now_ms) {
            self.streams.remove(0);
        }
        true
    }

    /// Loads changes in the order of their slots. Returns the records of the changes that no longer belong to any
    /// stream.
    pub(super) fn fill_streams(&mut self, blocks: Vec<Vec<Change>>) -> Vec<Stored> {
        // Reserve the capacity that pushes would reach, because a queue is in memory twice while it grows.
        let mut end = u64::MAX;
        for stream in self.streams.iter_mut().rev() {
            let is_own = |change: &&Change| (stream.definition.start..end).contains(&change.slot);
            let count = blocks.iter().flatten().filter(is_own).count();
            stream.changes.reserve_exact(count.next_power_of_two());
            end = stream.definition.first;
        }
        let mut outdated = Vec::new();
        for change in blocks.into_iter().flatten() {
            let begun = |stream: &&mut Stream| stream.definition.first <= change.slot;
            match self.streams.iter_mut().rev().find(begun) {
                Some(stream) if stream.definition.start <= change.slot => {
                    stream.push(change);
                }
                _ => outdated.push(change.stored()),
            }
        }
        outdated
    }
}

impl Tables {
    /// A new stream with this view for the table `name`.
    pub(super) fn new_stream(&self, name: &str, view: View) -> Stream {
        let tables = self.tables.values().filter(|table| table.definition.name == name);
        let streams = tables.flat_map(|table| &table.streams);
        let latest = streams.map(|stream| stream.definition.created_ms).max();
        let first = self.writer.next_slot();
        Stream::new(StreamDefinition {
            first,
            start: first,
            view,
            created_ms: latest.map_or(self.time_ms, |latest| self.time_ms.max(latest + 1)),
            ended_ms: None,
        })
    }

    /// Removes the oldest changes if all streams together exceed `bytes_max`. Called after each command; `added_bytes`
    /// is how much that command added to the streams.
    pub(super) fn limit_streams(&mut self, bytes_max: u64, added_bytes: u64) {
        if self.stream_bytes <= bytes_max {
            return;
        }
        let lowest = self.stream_bytes.saturating_sub(added_bytes + TRIM_STEP_BYTES);
        self.trim_streams_to(lowest.max(bytes_max - TRIM_MARGIN_BYTES.min(bytes_max / 16)));
    }

    /// Trims the largest streams first, so that a busy table does not evict the changes of a quiet one.
    pub(super) fn trim_streams_to(&mut self, target: u64) {
        let mut order = Vec::new();
        for table in self.tables.values() {
            for (at, stream) in table.streams.iter().enumerate().filter(|(_, it)| it.bytes > 0) {
                order.push((Reverse((stream.definition.is_dropped(), stream.bytes)), table.id, at));
            }
        }
        order.sort_unstable();
        for (_, id, at) in order.into_iter().take(TRIMMED_STREAMS_MAX) {
            let table = self.tables.get_mut(&id).expect("it was just listed");
            let stream = &mut table.streams[at];
            while self.stream_bytes > target && stream.bytes > 0 {
                self.stream_bytes -= counted_bytes(stream.remove_oldest(&mut self.writer));
            }
            table.save(false, &mut self.writer);
            if self.stream_bytes <= target {
                break;
            }
        }
        self.recount_memory();
    }

    /// Drops all streams of the table `name` and of deleted tables with this name. The streams are hidden from clients
    /// at once, and later background steps remove their changes.
    pub(super) fn drop_streams(&mut self, name: &str) -> Result<Done, Error> {
        let message = format!("Requested resource not found: Table: {name} has no stream");
        let mut done = Err(Error::new(ErrorKind::ResourceNotFound, message));
        for table in self.tables.values_mut() {
            if table.definition.name == name && !table.streams.is_empty() {
                table.streams.iter_mut().for_each(|it| it.definition.ended_ms = Some(DROPPED_MS));
                table.save(false, &mut self.writer);
                done = Ok(Done::Nothing);
            }
        }
        done
    }

    /// All streams that clients can read, with their tables, which may be deleted.
    pub(crate) fn streams(&self) -> impl Iterator<Item = (&Table, &Stream)> {
        let tables = self.tables.values();
        let all = tables.flat_map(|table| table.streams.iter().map(move |stream| (table, stream)));
        all.filter(|(_, stream)| !stream.definition.is_dropped())
    }

    /// The stream that begins at slot `first` in the table with the id `table`.
    pub(crate) fn stream(&self, table: u64, first: u64) -> Option<(&Table, &Stream)> {
        let table = self.tables.get(&table)?;
        let stream = table.streams.iter().find(|stream| stream.definition.first == first)?;
        (!stream.definition.is_dropped()).then_some((table, stream))
    }
}
