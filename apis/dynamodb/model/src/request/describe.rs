//! Writes the `TableDescription` of responses.

use super::nominal::{put_encryption, put_units};
use crate::digest::digest;
use crate::json::Object;
use crate::tables::definition::Projected;
use crate::tables::key::{KeyAttribute, KeySchema};
use crate::tables::outcome::{IndexSummary, Summary};
use crate::tables::settings::{Settings, Throughput, WHOLE_TABLE};
use crate::tables::stream::StreamDefinition;
use crate::time::show_time_ms;
use crate::value::write::put_array;

/// The ARN of a table. Its account is always 0, since Quorate has no accounts.
pub(crate) fn arn(region: &str, table: &str) -> String {
    format!("arn:aws:dynamodb:{region}:000000000000:table/{table}")
}

/// The label of a stream, which is the time at which the stream was enabled.
pub(crate) fn label(stream: &StreamDefinition) -> String {
    show_time_ms(stream.created_ms)
}

/// The ARN of a stream of `table`.
pub(crate) fn stream_arn(region: &str, table: &str, stream: &StreamDefinition) -> String {
    format!("{}/stream/{}", arn(region, table), label(stream))
}

/// Appends the description of a table whose status is `status`. Its encryption is reported only if the disks are
/// encrypted.
pub(crate) fn put_table(
    out: &mut Vec<u8>,
    table: &Summary,
    region: &str,
    status: &str,
    is_encrypted: bool,
) {
    let definition = &table.definition;
    let arn = arn(region, &definition.name);
    let mut object = Object::new(out);
    object.text("TableName", &definition.name);
    object.text("TableStatus", status);
    object.text("TableArn", &arn);
    object.text("TableId", &table_id(table));
    let seconds = definition.created_ms / 1000;
    let ms = definition.created_ms % 1000;
    object.plain("CreationDateTime", format_args!("{seconds}.{ms:03}"));
    put_keys(&mut object, &definition.keys);
    put_definitions(&mut object, table);
    put_throughput(&mut object, definition.throughput);
    put_units(&mut object, &definition.settings, WHOLE_TABLE);
    if is_encrypted {
        put_encryption(&mut object, &definition.settings, region);
    }
    if definition.throughput.is_none() {
        let mut billing = object.object("BillingModeSummary");
        billing.text("BillingMode", "PAY_PER_REQUEST");
        billing.plain("LastUpdateToPayPerRequestDateTime", format_args!("{seconds}.{ms:03}"));
        billing.end();
    }
    object.plain("ItemCount", table.items);
    object.plain("TableSizeBytes", table.bytes);
    object.plain("DeletionProtectionEnabled", definition.is_protected);
    if let Some(class) = &definition.class {
        let mut summary = object.object("TableClassSummary");
        summary.text("TableClass", class);
        summary.end();
    }
    if let Some(stream) = &table.stream {
        if stream.is_enabled() {
            let mut specification = object.object("StreamSpecification");
            specification.plain("StreamEnabled", true);
            specification.text("StreamViewType", stream.view.name());
            specification.end();
        }
        object.text("LatestStreamLabel", &label(stream));
        object.text("LatestStreamArn", &stream_arn(region, &definition.name, stream));
    }
    for (member, is_local) in [("LocalSecondaryIndexes", true), ("GlobalSecondaryIndexes", false)] {
        let is_wanted = |index: &&IndexSummary| index.definition.is_local == is_local;
        let mut indexes = table.indexes.iter().filter(is_wanted).peekable();
        if indexes.peek().is_some() {
            put_array(object.member(member), indexes, |out, index| {
                // Estimate the size of the index by assuming that each entry is as large as the table's average item.
                let bytes = table.bytes * index.entries as u64 / table.items.max(1) as u64;
                put_index(out, &arn, index, bytes, &definition.settings);
            });
        }
    }
    object.end();
}

/// A UUID derived from the table's id and time of creation.
fn table_id(table: &Summary) -> String {
    let mut id = digest(&[&table.id.to_be_bytes(), &table.definition.created_ms.to_be_bytes()]);
    // Version 4, variant 1.
    (id[6], id[8]) = (0x40 | id[6] & 0x0f, 0x80 | id[8] & 0x3f);
    let hex: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
    let parts = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]];
    parts.join("-")
}

/// Appends the description of an index of the table with the ARN `table`.
fn put_index(
    out: &mut Vec<u8>,
    table: &str,
    summary: &IndexSummary,
    bytes: u64,
    settings: &Settings,
) {
    let IndexSummary { definition: index, entries, is_complete } = summary;
    let mut object = Object::new(out);
    object.text("IndexName", &index.name);
    object.text("IndexArn", &format!("{table}/index/{}", index.name));
    put_keys(&mut object, &index.keys);
    let mut projection = object.object("Projection");
    match &index.projected {
        Projected::All => projection.text("ProjectionType", "ALL"),
        Projected::KeysOnly => projection.text("ProjectionType", "KEYS_ONLY"),
        Projected::Include(names) => {
            projection.text("ProjectionType", "INCLUDE");
            put_array(projection.member("NonKeyAttributes"), names.iter(), |out, name| {
                crate::json::put_string(out, name);
            });
        }
    }
    projection.end();
    object.plain("ItemCount", entries);
    object.plain("IndexSizeBytes", bytes);
    if !index.is_local {
        object.text("IndexStatus", if *is_complete { "ACTIVE" } else { "CREATING" });
        if !*is_complete {
            object.plain("Backfilling", true);
        }
        put_throughput(&mut object, index.throughput);
        put_units(&mut object, settings, &index.name);
    }
    object.end();
}

/// Appends `KeySchema`.
pub(crate) fn put_keys(object: &mut Object<'_>, keys: &KeySchema) {
    let hashes = keys.hashes().map(|key| (key, "HASH"));
    let elements = hashes.chain(keys.ranges().map(|key| (key, "RANGE")));
    put_array(object.member("KeySchema"), elements, |out, (key, kind)| {
        let mut object = Object::new(out);
        object.text("AttributeName", &key.name);
        object.text("KeyType", kind);
        object.end();
    });
}

fn put_definitions(object: &mut Object<'_>, table: &Summary) {
    let schemas = table.indexes.iter().map(|index| &index.definition.keys);
    let schemas = std::iter::once(&table.definition.keys).chain(schemas);
    let mut attributes: Vec<&KeyAttribute> = Vec::new();
    for attribute in schemas.flat_map(KeySchema::attributes) {
        if !attributes.contains(&attribute) {
            attributes.push(attribute);
        }
    }
    let out = object.member("AttributeDefinitions");
    put_array(out, attributes.into_iter(), |out, attribute| {
        let mut object = Object::new(out);
        object.text("AttributeName", &attribute.name);
        object.text("AttributeType", attribute.kind.name());
        object.end();
    });
}

/// Appends the throughput, which is 0 for on-demand tables.
fn put_throughput(object: &mut Object<'_>, throughput: Option<Throughput>) {
    let throughput = throughput.unwrap_or(Throughput { read: 0, write: 0 });
    let mut inner = object.object("ProvisionedThroughput");
    inner.plain("NumberOfDecreasesToday", 0);
    inner.plain("ReadCapacityUnits", throughput.read);
    inner.plain("WriteCapacityUnits", throughput.write);
    inner.end();
}
