//! GetRecords, which returns the changes in a stream. The changes are read from the storage.

use std::fmt;

use quorate_data_model::Slot;

use super::fields::{Fields, table_of_arn};
use crate::codec::{Reader, put_number};
use crate::digest::digest;
use crate::error::{Error, ErrorKind};
use crate::json::{JSON_BYTES_MAX, Object};
use crate::tables::Tables;
use crate::tables::key::KeySchema;
use crate::tables::records::ChangeRecord;
use crate::tables::row;
use crate::tables::stream::{Change, Event, View};
use crate::value::write::put_attributes;

/// The maximum number of changes in a response.
const CHANGES_MAX: u64 = 1000;
/// Once a response reaches this size, no more changes are added.
const PAGE_BYTES: usize = 1 << 20;
/// How long an iterator is valid, the same as in AWS.
const ITERATOR_LIFETIME_MS: u64 = 15 * 60 * 1000;

/// The fixed number of digits of a sequence number. SDKs refuse shorter numbers. The length must also be constant,
/// because some programs compare sequence numbers as text.
const SEQUENCE_NUMBER_LEN: usize = 21;

/// The sequence number of the change in `slot`.
pub(crate) fn sequence_number(slot: u64) -> String {
    format!("1{slot:020}")
}

/// Parses a sequence number into the slot that it stands for.
pub(crate) fn slot_of(sequence_number: &str) -> Option<u64> {
    let digits = sequence_number.strip_prefix('1')?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    (is_number && sequence_number.len() == SEQUENCE_NUMBER_LEN).then(|| digits.parse().ok())?
}

/// The position of a client in a stream. Clients receive it as text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShardIterator {
    pub(crate) arn: String,
    /// The id of the table, and the first slot of the stream.
    pub(crate) table: u64,
    pub(crate) first: u64,
    /// The first slot to read changes from; 0 for the oldest.
    pub(crate) position: u64,
    /// When the iterator was issued.
    pub(crate) unix_ms: u64,
}

impl fmt::Display for ShardIterator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ShardIterator { arn, table, first, position, unix_ms } = self;
        write!(f, "{arn}|{table}|{first}|{position}|{unix_ms}")
    }
}

impl ShardIterator {
    fn parse(text: &str) -> Option<ShardIterator> {
        let mut parts = text.split('|');
        let arn = parts.next()?.to_owned();
        let mut number = || parts.next()?.parse().ok();
        let table = number()?;
        let first = number()?;
        let position = number()?;
        let unix_ms = number()?;
        parts.next().is_none().then_some(ShardIterator { arn, table, first, position, unix_ms })
    }
}

/// A request for changes.
#[derive(Debug)]
pub struct ReadChanges {
    iterator: ShardIterator,
    limit: usize,
}

impl ReadChanges {
    pub(crate) fn parse(mut fields: Fields<'_>, unix_ms: u64) -> Result<ReadChanges, Error> {
        fields.required("ShardIterator");
        let text = fields.text("ShardIterator")?.unwrap_or_default();
        let limit = fields.number("Limit", 1)?.unwrap_or(CHANGES_MAX);
        if limit > CHANGES_MAX {
            let constraint = format!("have value less than or equal to {CHANGES_MAX}");
            fields.note("Limit", Some(&limit.to_string()), &constraint);
        }
        fields.check()?;
        let iterator = ShardIterator::parse(text);
        let iterator = iterator.ok_or_else(|| Error::validation("Invalid ShardIterator"))?;
        if unix_ms > iterator.unix_ms.saturating_add(ITERATOR_LIFETIME_MS) {
            let message = "Iterator expired: it was created more than 15 minutes ago";
            return Err(Error::new(ErrorKind::ExpiredIterator, message));
        }
        let iterator = ShardIterator { unix_ms, ..iterator };
        Ok(ReadChanges { iterator, limit: limit as usize })
    }

    pub(crate) fn table(&self) -> &str {
        table_of_arn(&self.iterator.arn)
    }

    /// Selects the changes of the response.
    ///
    /// # Errors
    /// When the stream or its next changes were removed.
    pub fn select(&self, tables: &Tables) -> Result<ChangePage, Error> {
        let ShardIterator { table, first, position, .. } = self.iterator;
        // Check that the table's name matches the name in the ARN, because permissions were checked for the name in the
        // ARN.
        let found = tables.stream(table, first);
        let found = found.filter(|(table, _)| table.definition.name == self.table());
        let (table, stream) = found.ok_or_else(Error::no_table)?;
        if position > 0 && position < stream.definition.start {
            return Err(Error::trimmed());
        }
        let from = stream.changes.partition_point(|change| change.slot < position);
        let mut bytes = 0;
        let fits = |change: &&Change| {
            let is_full = bytes >= PAGE_BYTES;
            bytes += change.len as usize;
            !is_full
        };
        let slots: Vec<u64> = stream
            .changes
            .range(from..)
            .take(self.limit)
            .take_while(fits)
            .map(|change| change.slot)
            .collect();
        let is_closed =
            !stream.definition.is_enabled() && from + slots.len() == stream.changes.len();
        let position = slots.last().map_or(position, |last| last + 1);
        Ok(ChangePage {
            keys: table.definition.keys.clone(),
            view: stream.definition.view,
            slots,
            next: ShardIterator { position, ..self.iterator.clone() },
            is_closed,
            region: self.iterator.arn.split(':').nth(3).unwrap_or_default().to_owned(),
        })
    }
}

/// The changes of a response. The caller reads their records from the storage.
#[derive(Debug)]
pub struct ChangePage {
    keys: KeySchema,
    view: View,
    slots: Vec<u64>,
    /// The position after these changes.
    next: ShardIterator,
    /// Whether these are the last changes of a disabled stream.
    is_closed: bool,
    region: String,
}

impl ChangePage {
    /// The slots of the records, in ascending order.
    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        self.slots.iter().map(|main| Slot { main: *main, sub: 0 })
    }

    /// Builds the body of the response. `records` contains the record of each slot, or `None` if the record has been
    /// removed in the meantime.
    ///
    /// # Errors
    /// When a record was removed or is damaged.
    pub fn body<R: AsRef<[u8]>>(&self, records: &[Option<R>]) -> Result<Vec<u8>, Error> {
        let mut changes = Vec::with_capacity(records.len());
        for (slot, record) in self.slots.iter().zip(records) {
            let mut reader = Reader::new(record.as_ref().ok_or_else(Error::trimmed)?.as_ref());
            let change = reader.byte().and_then(|_| ChangeRecord::read(&mut reader));
            let damaged = || Error::new(ErrorKind::InternalServer, "The record is damaged");
            changes.push((*slot, change.ok_or_else(damaged)?));
        }
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        let records = body.member("Records");
        records.push(b'[');
        let mut next = self.next.clone();
        let mut is_closed = self.is_closed;
        for (at, (slot, change)) in changes.iter().enumerate() {
            if records.len() > JSON_BYTES_MAX {
                next.position = *slot;
                is_closed = false;
                break;
            }
            if at > 0 {
                records.push(b',');
            }
            self.put_change(records, *slot, change);
        }
        records.push(b']');
        if !is_closed {
            body.text("NextShardIterator", &next.to_string());
        }
        body.end();
        Ok(out)
    }

    fn put_change(&self, out: &mut Vec<u8>, slot: u64, change: &ChangeRecord<'_>) {
        let mut id = Vec::new();
        put_number(&mut id, change.table);
        let id = digest(&[&id, &slot.to_be_bytes()]);
        let mut record = Object::new(out);
        record.text("eventID", &id.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
        record.text(
            "eventName",
            match change.event {
                Event::Insert => "INSERT",
                Event::Modify => "MODIFY",
                Event::Remove => "REMOVE",
            },
        );
        record.text("eventVersion", "1.1");
        record.text("eventSource", "aws:dynamodb");
        record.text("awsRegion", &self.region);
        let mut inner = record.object("dynamodb");
        inner.plain("ApproximateCreationDateTime", change.seconds);
        let key = row::item(&self.keys, change.key, &[]);
        put_attributes(inner.member("Keys"), key.entries());
        let mut size = key.size();
        for (name, image) in [("NewImage", change.new), ("OldImage", change.old)] {
            let Some(attributes) = image else { continue };
            let item = row::item(&self.keys, change.key, attributes);
            put_attributes(inner.member(name), item.entries());
            size += item.size();
        }
        inner.text("SequenceNumber", &sequence_number(slot));
        inner.plain("SizeBytes", size);
        inner.text("StreamViewType", self.view.name());
        inner.end();
        if change.is_expiry {
            let mut identity = record.object("userIdentity");
            identity.text("Type", "Service");
            identity.text("PrincipalId", "dynamodb.amazonaws.com");
            identity.end();
        }
        record.end();
    }
}
