//! ListStreams, DescribeStream and GetShardIterator.
//!
//! A stream has a single shard. The sequence number of a change is the slot of its record, that is, the record's
//! position in the storage. Slots increase with every change. Slots are also advanced to keep up with the wall clock,
//! so a sequence number is not reused even after the cluster has lost writes.

use quorate_data_model::DataModel as _;

use super::changes::{ShardIterator, sequence_number, slot_of};
use super::describe::{label, put_keys, stream_arn};
use super::fields::{Fields, table_of_arn};
use crate::error::{Error, ErrorKind};
use crate::json::Object;
use crate::tables::Tables;
use crate::tables::envelope::used_slots_end;
use crate::tables::stream::{Stream, StreamDefinition};
use crate::tables::table::Table;
use crate::tape::Json;
use crate::value::read::not_convertible;
use crate::value::write::put_array;

fn shard_id(table: &Table, stream: &StreamDefinition) -> String {
    format!("shardId-{:020}-{:08x}", stream.first, table.id)
}

/// A request for information about streams.
#[derive(Debug)]
pub(crate) enum StreamQuestion {
    List {
        /// Lists only the streams of this table.
        table: Option<String>,
        after: Option<String>,
        limit: usize,
    },
    Describe {
        arn: String,
        /// Whether the request skips the only shard.
        skips_shard: bool,
    },
    GetIterator {
        arn: String,
        shard: String,
        start: Start,
        unix_ms: u64,
    },
}

/// Where a client begins to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Start {
    Oldest,
    Latest,
    At(String),
    After(String),
    /// At the first change in or after this second of Unix time.
    Since(u64),
}

fn stream_arn_field(fields: &mut Fields<'_>) -> Result<String, Error> {
    const LEN_MIN: usize = 37;
    fields.required("StreamArn");
    let arn = fields.text("StreamArn")?.unwrap_or_default();
    if fields.get("StreamArn").is_some() && arn.len() < LEN_MIN {
        let constraint = format!("have length greater than or equal to {LEN_MIN}");
        fields.note("StreamArn", Some(arn), &constraint);
    }
    let is_valid = table_of_arn(arn) != arn && arn.contains("/stream/");
    if arn.len() >= LEN_MIN && !is_valid {
        return Err(Error::validation("Invalid StreamArn"));
    }
    Ok(arn.to_owned())
}

/// Reads `Timestamp`, and rounds it down to whole seconds, which is the precision of the times of changes.
fn timestamp(fields: &Fields<'_>, unix_ms: u64) -> Result<u64, Error> {
    let missing =
        || Error::invalid("ShardIteratorType is AT_TIMESTAMP, but Timestamp is not specified");
    let json = fields.get("Timestamp").ok_or_else(missing)?;
    let whole = match json {
        Json::Number(text) if !text.contains('e') => text.split('.').next(),
        _ => None,
    };
    let seconds = whole.and_then(|whole| whole.parse::<i64>().ok());
    let seconds = seconds.ok_or_else(|| not_convertible(json, "Timestamp"))?.max(0).unsigned_abs();
    if seconds > unix_ms / 1000 {
        return Err(Error::invalid("Timestamp is in the future"));
    }
    Ok(seconds)
}

impl StreamQuestion {
    pub(crate) fn list(mut fields: Fields<'_>) -> Result<StreamQuestion, Error> {
        const LIMIT_MAX: u64 = 100;
        let has_table = fields.get("TableName").is_some();
        let table = if has_table { Some(fields.table(3)?) } else { None };
        let after = fields.text("ExclusiveStartStreamArn")?.map(str::to_owned);
        let limit = fields.number_in("Limit", 1, LIMIT_MAX)?.unwrap_or(LIMIT_MAX);
        fields.check()?;
        Ok(StreamQuestion::List { table, after, limit: limit as usize })
    }

    pub(crate) fn describe(mut fields: Fields<'_>) -> Result<StreamQuestion, Error> {
        let arn = stream_arn_field(&mut fields)?;
        fields.number("Limit", 1)?;
        // Return no shard if either parameter is set. Both parameters ask for later shards, and a stream has only one
        // shard.
        let others = ["ExclusiveStartShardId", "ShardFilter"];
        let skips_shard = others.iter().any(|name| fields.get(name).is_some());
        fields.check()?;
        Ok(StreamQuestion::Describe { arn, skips_shard })
    }

    pub(crate) fn get_iterator(
        mut fields: Fields<'_>,
        unix_ms: u64,
    ) -> Result<StreamQuestion, Error> {
        const TYPES: &str =
            "AFTER_SEQUENCE_NUMBER, LATEST, AT_SEQUENCE_NUMBER, TRIM_HORIZON, AT_TIMESTAMP";
        let arn = stream_arn_field(&mut fields)?;
        fields.required("ShardId");
        let shard = fields.text("ShardId")?.unwrap_or_default().to_owned();
        fields.required("ShardIteratorType");
        let kind = fields.choice("ShardIteratorType", TYPES)?.unwrap_or_default();
        fields.check()?;
        let number = || {
            let number = fields.text("SequenceNumber")?.map(str::to_owned);
            number.ok_or_else(|| {
                Error::invalid(format_args!(
                    "ShardIteratorType is {kind}, but SequenceNumber is not specified"
                ))
            })
        };
        for (name, is_used) in [
            ("SequenceNumber", kind.ends_with("SEQUENCE_NUMBER")),
            ("Timestamp", kind == "AT_TIMESTAMP"),
        ] {
            if !is_used && fields.get(name).is_some() {
                return Err(Error::invalid(format_args!(
                    "ShardIteratorType is {kind}, but {name} is specified"
                )));
            }
        }
        let start = match kind {
            "AT_TIMESTAMP" => Start::Since(timestamp(&fields, unix_ms)?),
            "AT_SEQUENCE_NUMBER" => Start::At(number()?),
            "AFTER_SEQUENCE_NUMBER" => Start::After(number()?),
            "LATEST" => Start::Latest,
            _ => Start::Oldest,
        };
        Ok(StreamQuestion::GetIterator { arn, shard, start, unix_ms })
    }

    /// The table that the question is about.
    pub(crate) fn table(&self) -> Option<&str> {
        match self {
            StreamQuestion::List { table, .. } => table.as_deref(),
            StreamQuestion::Describe { arn, .. } | StreamQuestion::GetIterator { arn, .. } => {
                Some(table_of_arn(arn))
            }
        }
    }

    pub(crate) fn answer(&self, tables: &Tables, region: &str) -> Result<Vec<u8>, Error> {
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        match self {
            StreamQuestion::List { table, after, limit } => {
                let streams = list(tables, table.as_deref(), region);
                put_streams(&mut body, &streams, after.as_deref(), *limit);
            }
            StreamQuestion::Describe { arn, skips_shard } => {
                let (table, stream) = find(tables, arn)?;
                put_stream(body.member("StreamDescription"), arn, table, stream, *skips_shard);
            }
            StreamQuestion::GetIterator { arn, shard, start, unix_ms } => {
                let (table, stream) = find(tables, arn)?;
                if *shard != shard_id(table, &stream.definition) {
                    return Err(not_found(format_args!("Shard: {shard} in Stream: {arn}")));
                }
                let iterator = ShardIterator {
                    arn: arn.clone(),
                    table: table.id,
                    first: stream.definition.first,
                    position: position(stream, start, tables.next_slot(), *unix_ms)?,
                    unix_ms: *unix_ms,
                };
                body.text("ShardIterator", &iterator.to_string());
            }
        }
        body.end();
        Ok(out)
    }
}

fn not_found(what: std::fmt::Arguments<'_>) -> Error {
    let message = format!("Requested resource not found: {what} not found");
    Error::new(ErrorKind::ResourceNotFound, message)
}

/// The stream with this ARN, whatever its region.
fn find<'a>(tables: &'a Tables, arn: &str) -> Result<(&'a Table, &'a Stream), Error> {
    let name = table_of_arn(arn);
    let wanted = arn.rsplit_once("/stream/").map(|(_, label)| label);
    let mut streams = tables.streams().filter(|(table, _)| table.definition.name == name);
    let found = streams.find(|(_, stream)| Some(label(&stream.definition).as_str()) == wanted);
    found.ok_or_else(|| not_found(format_args!("Stream: {arn}")))
}

/// The first slot that a client reads. 0 stands for the oldest change at the time of the read.
fn position(
    Stream { definition: stream, changes, .. }: &Stream,
    start: &Start,
    next_slot: u64,
    unix_ms: u64,
) -> Result<u64, Error> {
    let (number, skipped) = match start {
        Start::Oldest => return Ok(0),
        Start::Latest => return Ok(next_slot),
        Start::Since(seconds) => {
            let earlier = changes.partition_point(|change| u64::from(change.seconds) < *seconds);
            return Ok(earlier.checked_sub(1).map_or(0, |last| changes[last].slot + 1));
        }
        Start::At(number) => (number, 0),
        Start::After(number) => (number, 1),
    };
    // Also accept the sequence number of a change that the cluster has lost, for example in a restore. That number is
    // still a valid position, because all later changes have higher numbers.
    let slots = stream.first..used_slots_end(next_slot, unix_ms);
    let slot = slot_of(number).filter(|slot| slots.contains(slot));
    let slot = slot.ok_or_else(|| {
        Error::validation(format!("Invalid SequenceNumber: {number} is not in the shard"))
    })?;
    if slot + skipped < stream.start { Err(Error::trimmed()) } else { Ok(slot + skipped) }
}

/// Lists the streams for ListStreams. Each element contains the ARN, the table name and the label, in this order.
fn list(tables: &Tables, of: Option<&str>, region: &str) -> Vec<[String; 3]> {
    let streams =
        tables.streams().filter(|(table, _)| of.is_none_or(|it| it == table.definition.name));
    let mut streams: Vec<[String; 3]> = streams
        .map(|(table, stream)| {
            let name = &table.definition.name;
            let arn = stream_arn(region, name, &stream.definition);
            [arn, name.clone(), label(&stream.definition)]
        })
        .collect();
    streams.sort_unstable();
    streams
}

fn put_streams(body: &mut Object<'_>, streams: &[[String; 3]], after: Option<&str>, limit: usize) {
    let is_next = |[arn, ..]: &&[String; 3]| after.is_none_or(|after| arn.as_str() > after);
    let next: Vec<_> = streams.iter().filter(is_next).take(limit + 1).collect();
    let shown = &next[..next.len().min(limit)];
    put_array(body.member("Streams"), shown.iter(), |out, [arn, table, label]| {
        let mut stream = Object::new(out);
        stream.text("StreamArn", arn);
        stream.text("TableName", table);
        stream.text("StreamLabel", label);
        stream.end();
    });
    if let Some([arn, ..]) = shown.last().filter(|_| next.len() > limit) {
        body.text("LastEvaluatedStreamArn", arn);
    }
}

fn put_stream(out: &mut Vec<u8>, arn: &str, table: &Table, stream: &Stream, skips_shard: bool) {
    let definition = &stream.definition;
    let mut object = Object::new(out);
    object.text("StreamArn", arn);
    object.text("StreamLabel", &label(definition));
    object.text("StreamStatus", if definition.is_enabled() { "ENABLED" } else { "DISABLED" });
    object.text("StreamViewType", definition.view.name());
    let seconds = definition.created_ms / 1000;
    let ms = definition.created_ms % 1000;
    object.plain("CreationRequestDateTime", format_args!("{seconds}.{ms:03}"));
    object.text("TableName", &table.definition.name);
    put_keys(&mut object, &table.definition.keys);
    let shard = (!skips_shard).then_some(definition);
    put_array(object.member("Shards"), shard.into_iter(), |out, definition| {
        let mut shard = Object::new(out);
        shard.text("ShardId", &shard_id(table, definition));
        let mut range = shard.object("SequenceNumberRange");
        range.text("StartingSequenceNumber", &sequence_number(definition.start));
        if !definition.is_enabled() {
            let last = stream.changes.back().map_or(definition.start, |change| change.slot);
            range.text("EndingSequenceNumber", &sequence_number(last));
        }
        range.end();
        shard.end();
    });
    object.end();
}
