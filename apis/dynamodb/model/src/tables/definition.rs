//! The definition of a table: its properties besides the items.

use std::collections::BTreeMap;

use super::key::{KeyAttribute, KeySchema};
use super::settings::{Settings, Throughput, put_throughput, read_throughput};
use crate::codec::{Reader, put_bytes, put_list, put_number, put_option, read_option};
use crate::error::Error;
use crate::value::Kind;

/// A change of a table's billing mode or throughput.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Billing {
    OnDemand,
    Provisioned(Throughput),
    /// Changes only the throughput. The billing mode must be provisioned already.
    Throughput(Throughput),
}

impl Billing {
    /// The throughput of the table after the change; `None` if it is on-demand.
    pub(crate) fn throughput(self) -> Option<Throughput> {
        match self {
            Billing::OnDemand => None,
            Billing::Provisioned(throughput) | Billing::Throughput(throughput) => Some(throughput),
        }
    }
}

/// A table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Definition {
    pub(crate) name: String,
    pub(crate) keys: KeySchema,
    /// `None` for on-demand tables.
    pub(crate) throughput: Option<Throughput>,
    /// Unix time in milliseconds.
    pub(crate) created_ms: u64,
    pub(crate) is_protected: bool,
    /// `STANDARD` or `STANDARD_INFREQUENT_ACCESS`, if a client has specified it.
    pub(crate) class: Option<String>,
    pub(crate) tags: BTreeMap<String, String>,
    /// [`Definition::put`] does not encode the settings, because release 0.3.0 could not read the result.
    pub(crate) settings: Settings,
}

/// Which attributes can be read through an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Projected {
    All,
    KeysOnly,
    /// These attributes and the key attributes.
    Include(Vec<String>),
}

impl Projected {
    /// The attributes besides the keys that are projected by name.
    pub(crate) fn included(&self) -> &[String] {
        if let Projected::Include(names) = self { names } else { &[] }
    }
}

/// A secondary index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SecondaryIndex {
    pub(crate) name: String,
    /// Whether it is a local index, whose partition key is always that of the table.
    pub(crate) is_local: bool,
    pub(crate) keys: KeySchema,
    pub(crate) projected: Projected,
    /// `None` for local indexes and on-demand tables.
    pub(crate) throughput: Option<Throughput>,
}

impl SecondaryIndex {
    /// The attributes that can be read; `None` for all.
    pub(crate) fn visible(&self, table: &KeySchema) -> Option<Vec<String>> {
        if self.projected == Projected::All {
            return None;
        }
        let keys = table.attributes().chain(self.keys.attributes());
        let keys = keys.map(|attribute| &attribute.name);
        Some(keys.chain(self.projected.included()).cloned().collect())
    }

    /// The error if an attribute has the wrong type for a key of the index.
    pub(crate) fn wrong_kind(&self, attribute: &KeyAttribute, kind: Kind) -> Error {
        let name = &attribute.name;
        let expected = attribute.kind.name();
        let actual = kind.name();
        Error::invalid(format_args!(
            "Type mismatch for Index Key {name} Expected: {expected} Actual: {actual} IndexName: {}",
            self.name
        ))
    }
}

// Encodings, in commands and records.

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, text.as_bytes());
}

fn read_text(reader: &mut Reader<'_>) -> Option<String> {
    reader.text().map(str::to_owned)
}

fn put_attribute(out: &mut Vec<u8>, attribute: &KeyAttribute) {
    put_text(out, &attribute.name);
    out.push(attribute.kind as u8);
}

fn read_attribute(reader: &mut Reader<'_>) -> Option<KeyAttribute> {
    let name = read_text(reader)?;
    let kind = Kind::from_code(reader.byte()?)?;
    kind.is_ordered().then_some(KeyAttribute { name, kind })
}

/// Marks the additional attributes of a key. In release 0.3.0, the byte at this position is always 0 or 1.
const MULTI_ATTRIBUTE: u8 = 2;

fn put_keys(out: &mut Vec<u8>, keys: &KeySchema) {
    put_attribute(out, &keys.hash);
    if keys.is_multi_attribute() {
        out.push(MULTI_ATTRIBUTE);
        put_list(out, &keys.more_hashes, put_attribute);
        put_list(out, &keys.more_ranges, put_attribute);
    }
    put_option(out, keys.range.as_ref(), put_attribute);
}

fn read_keys(reader: &mut Reader<'_>) -> Option<KeySchema> {
    let mut keys = KeySchema::new(read_attribute(reader)?, None);
    if reader.rest().first() == Some(&MULTI_ATTRIBUTE) {
        reader.byte()?;
        keys.more_hashes = reader.list(read_attribute)?;
        keys.more_ranges = reader.list(read_attribute)?;
    }
    keys.range = read_option(reader, read_attribute)?;
    Some(keys)
}

pub(crate) fn put_billing(out: &mut Vec<u8>, billing: Option<Billing>) {
    out.extend_from_slice(match billing {
        None => &[0],
        Some(Billing::OnDemand) => &[1, 0],
        Some(Billing::Provisioned(_)) => &[1, 1],
        Some(Billing::Throughput(_)) => &[2],
    });
    if let Some(throughput) = billing.and_then(Billing::throughput) {
        put_throughput(out, &throughput);
    }
}

pub(crate) fn read_billing(reader: &mut Reader<'_>) -> Option<Option<Billing>> {
    Some(match reader.byte()? {
        0 => None,
        1 => {
            let throughput = read_option(reader, read_throughput)?;
            Some(throughput.map_or(Billing::OnDemand, Billing::Provisioned))
        }
        2 => Some(Billing::Throughput(read_throughput(reader)?)),
        _ => return None,
    })
}

pub(crate) fn put_tags(out: &mut Vec<u8>, tags: &BTreeMap<String, String>) {
    put_number(out, tags.len() as u64);
    for (key, value) in tags {
        put_text(out, key);
        put_text(out, value);
    }
}

pub(crate) fn read_tags(reader: &mut Reader<'_>) -> Option<BTreeMap<String, String>> {
    let tags = reader.list(|reader| Some((read_text(reader)?, read_text(reader)?)))?;
    Some(tags.into_iter().collect())
}

impl Definition {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_text(out, &self.name);
        put_keys(out, &self.keys);
        put_option(out, self.throughput.as_ref(), put_throughput);
        put_number(out, self.created_ms);
        out.push(self.is_protected.into());
        put_option(out, self.class.as_ref(), |out, class| put_text(out, class));
        put_tags(out, &self.tags);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<Definition> {
        Some(Definition {
            name: read_text(reader)?,
            keys: read_keys(reader)?,
            throughput: read_option(reader, read_throughput)?,
            created_ms: reader.number()?,
            is_protected: reader.flag()?,
            class: read_option(reader, read_text)?,
            tags: read_tags(reader)?,
            settings: Settings::default(),
        })
    }
}

impl SecondaryIndex {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_text(out, &self.name);
        out.push(self.is_local.into());
        put_keys(out, &self.keys);
        match &self.projected {
            Projected::All => out.push(0),
            Projected::KeysOnly => out.push(1),
            Projected::Include(names) => {
                out.push(2);
                put_list(out, names, |out, name| put_text(out, name));
            }
        }
        put_option(out, self.throughput.as_ref(), put_throughput);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<SecondaryIndex> {
        Some(SecondaryIndex {
            name: read_text(reader)?,
            is_local: reader.flag()?,
            keys: read_keys(reader)?,
            projected: match reader.byte()? {
                0 => Projected::All,
                1 => Projected::KeysOnly,
                2 => Projected::Include(reader.list(read_text)?),
                _ => return None,
            },
            throughput: read_option(reader, read_throughput)?,
        })
    }
}
