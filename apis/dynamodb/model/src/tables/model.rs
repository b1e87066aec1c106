//! Tables as a data model: applies the commands of a log entry, and returns its changes.

use std::convert::Infallible;
use std::slice;

use quorate_data_model::{DataModel, Journal, Meter, Priority};

use super::command::{Body, Command, ItemWrite};
use super::envelope::first_slot_at;
use super::index::ENTRY_BYTES_MAX;
use super::load::Loader;
use super::outcome::{Done, Outcome};
use super::state::Tables;
use super::table::{STEP_BYTES, Step};
use crate::codec::put_number;
use crate::error::Error;
use crate::request::Access;

/// Streams may grow to this size even if the share is full. Their memory is then at most about 1 MiB.
const STREAM_BYTES_KEPT: u64 = 4 << 20;

impl Tables {
    /// Like [`Tables::apply`], within the limits of `meter`.
    ///
    /// # Errors
    /// Also when a limit is exceeded, and when the only background work is a backfill that waits for memory.
    pub fn apply_within(&mut self, command: &Command, meter: &mut Meter) -> Result<Outcome, Error> {
        self.meter = *meter;
        let outcome = self.apply(command);
        *meter = std::mem::take(&mut self.meter);
        outcome
    }

    /// Applies a command of the current log entry, which [`DataModel::begin`] has started.
    ///
    /// # Errors
    /// When the command is refused. All members return the same error, and no table has changed.
    pub fn apply(&mut self, command: &Command) -> Result<Outcome, Error> {
        // A command without an envelope must be applied as in release 0.3.0. That release limits a step of background
        // work only by the number of items, so set no byte limit.
        let Some(envelope) = command.envelope else { return self.execute(command, usize::MAX) };
        self.writer.skip_to(first_slot_at(envelope.unix_ms));
        let (before, first_slot) = (self.stream_bytes, self.writer.next_slot());
        let outcome = self.execute(command, STEP_BYTES)?;
        self.limit_streams(envelope.stream_bytes_max, self.stream_bytes.saturating_sub(before));
        if self.stream_bytes > before.max(STREAM_BYTES_KEPT) && !self.has_room(Priority::Low, 0) {
            self.trim_streams_to(before);
        }
        let is_paused = matches!(command.body, Body::Work)
            && self.writer.next_slot() == first_slot
            && self.entries_that_fit() == 0
            && self.tables.values().any(|table| table.has_work(self.time_ms, true));
        if is_paused { Err(Error::out_of_memory()) } else { Ok(outcome) }
    }

    /// How many more index entries are certain to fit into the share.
    fn entries_that_fit(&self) -> usize {
        let share_bytes = usize::try_from(self.meter.share.bytes).unwrap_or(usize::MAX);
        share_bytes.saturating_sub(self.memory()) / ENTRY_BYTES_MAX
    }

    /// Executes a command. A step of background work stops once it has processed `step_bytes` of items.
    fn execute(&mut self, command: &Command, step_bytes: usize) -> Result<Outcome, Error> {
        let is_full = command.is_at_memory_limit();
        let step = Step { bytes: step_bytes, entries: self.entries_that_fit() };
        let writes_items =
            matches!(command.body, Body::Write(..) | Body::Batch(..) | Body::Transact { .. });
        if !writes_items {
            self.count_change(&command.body)?;
        }
        let done = match &command.body {
            Body::Write(write, attempt) => self.write(write, attempt.as_ref(), is_full),
            Body::Batch(writes, attempt) => self.write_all(writes, attempt.as_ref(), is_full),
            Body::Transact { writes, token } => self.transact(writes, token.as_ref(), is_full),
            Body::CreateTable { definition, indexes, stream } => {
                self.create_table(definition, indexes, *stream)
            }
            Body::UpdateTable { table, update } => self.update_table(table, update, step),
            Body::DeleteTable { table } => self.delete_table(table, step),
            Body::DropStreams { table } => self.drop_streams(table),
            Body::Tag { table, added, removed } => self.tag(table, added, removed),
            Body::SetExpiry { table, attribute, is_enabled } => {
                self.set_expiry(table, attribute, *is_enabled, step)
            }
            Body::Expire { unix_seconds } => self.expire(*unix_seconds, step),
            Body::Work => self.work(step),
            Body::SetAccessKey { id, key } => self.set_access_key(id, key),
            Body::RemoveAccessKey { id } => self.remove_access_key(id),
        };
        if !writes_items {
            self.recount_memory();
        }
        done.map(Outcome)
    }

    /// Returns the result of a write or transaction that would change nothing, because it is refused or has already
    /// been executed. Such a command needs no log entry. Returns `None` for all other commands, and for commands that
    /// take long to evaluate.
    ///
    /// The result is valid only if a linearizable read barrier precedes this call. Without the barrier, these tables
    /// may be stale.
    pub fn preview(&self, command: &Command) -> Option<Result<Outcome, Error>> {
        if self.is_long(command) {
            return None;
        }
        let is_full = command.is_at_memory_limit();
        let done = match &command.body {
            Body::Write(write, attempt) => {
                match attempt.as_ref().and_then(|attempt| self.other_attempt(attempt)) {
                    Some(written) => Ok(Done::Written(vec![written])),
                    None => {
                        let check =
                            |plan| self.check_growth(slice::from_ref(write), &[plan], is_full);
                        Err(self.plan(write).and_then(check).err()?)
                    }
                }
            }
            Body::Transact { writes, token } => {
                match token.as_ref().and_then(|token| self.repeated(token)) {
                    Some(done) => done,
                    None => {
                        let check = |plans: Vec<_>| self.check_growth(writes, &plans, is_full);
                        Err(self.plan_all(writes).and_then(check).err()?)
                    }
                }
            }
            Body::Batch(_, Some(attempt)) if self.other_attempt(attempt).is_some() => {
                Ok(Done::Repeated)
            }
            Body::Batch(writes, _) if is_full => {
                let check = |plans: Vec<_>| self.check_growth(writes, &plans, is_full);
                Err(self.plan_batch(writes).and_then(check).err()?)
            }
            _ => return None,
        };
        Some(done.map(Outcome))
    }
}

impl Tables {
    /// The tables that `command` uses, for the permission check. Tables that have been deleted in the meantime are left
    /// out.
    pub fn accesses(&self, command: &Command) -> Vec<Access> {
        let access = |table| Access { table: Some(table), is_write: true };
        let of = |write: &ItemWrite| {
            let table = self.tables.get(&write.table)?;
            Some(access(table.definition.name.clone()))
        };
        match &command.body {
            Body::Write(write, _) => of(write).into_iter().collect(),
            Body::Batch(writes, _) | Body::Transact { writes, .. } => {
                writes.iter().filter_map(of).collect()
            }
            body => vec![Access { table: body.table().map(str::to_owned), is_write: true }],
        }
    }
}

impl DataModel for Tables {
    /// The tables produce no notices, because clients poll streams instead of waiting for changes.
    type Notice = Infallible;
    type Loader = Loader;

    fn begin(&mut self, time_ms: u64, _seed: u64, keeps_removed: bool) {
        self.time_ms = time_ms;
        self.writer.begin(keeps_removed);
        self.free_some();
    }

    fn finish(&mut self) -> (Journal, Vec<Infallible>) {
        let mut journal = self.writer.finish();
        journal.digest.add_numbers(&[self.writer.next_slot(), self.next_table]);
        (journal, Vec::new())
    }

    fn encode_metadata(&self) -> Vec<u8> {
        let mut facts = Vec::new();
        put_number(&mut facts, self.writer.next_slot());
        put_number(&mut facts, self.next_table);
        put_number(&mut facts, self.writer.checksum().into());
        facts
    }

    fn is_unused(&self) -> bool {
        self.writer.next_slot() == 0
    }

    fn next_slot(&self) -> u64 {
        self.writer.next_slot()
    }

    fn checksum(&self) -> u32 {
        self.writer.checksum()
    }
}
