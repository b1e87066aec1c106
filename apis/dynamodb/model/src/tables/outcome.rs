//! What commands return.

use super::definition::{Definition, SecondaryIndex};
use super::index::Index;
use super::stream::StreamDefinition;
use super::table::Table;
use crate::codec::{Reader, put_bytes, put_list, put_number, put_option, read_option};

/// What a command did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome(pub(crate) Done);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Done {
    /// One result for each write.
    Written(Vec<Written>),
    /// The transaction or batch had already been executed.
    Repeated,
    /// The table after the command. If the command deleted the table, its state at the time of deletion.
    Table(Box<Summary>),
    Nothing,
}

/// Capacity units that a write consumed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WriteUnits {
    pub(crate) table: u64,
    /// Indexes that changed: the name, whether it is local, and the units.
    pub(crate) indexes: Vec<(String, bool, u64)>,
}

/// The result of a write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Written {
    /// The attributes that the request asked for, as the payload of a map.
    pub(crate) attributes: Option<Vec<u8>>,
    pub(crate) units: Option<WriteUnits>,
}

impl Written {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_option(&mut out, self.attributes.as_ref(), |out, it| put_bytes(out, it));
        put_option(&mut out, self.units.as_ref(), |out, units| {
            put_number(out, units.table);
            put_list(out, &units.indexes, |out, (name, is_local, units)| {
                put_bytes(out, name.as_bytes());
                out.push((*is_local).into());
                put_number(out, *units);
            });
        });
        out
    }

    pub(crate) fn decode(encoded: &[u8]) -> Option<Written> {
        let mut reader = Reader::new(encoded);
        let index = |reader: &mut Reader<'_>| {
            Some((reader.text()?.to_owned(), reader.flag()?, reader.number()?))
        };
        let units = |reader: &mut Reader<'_>| {
            Some(WriteUnits { table: reader.number()?, indexes: reader.list(index)? })
        };
        let attributes = read_option(&mut reader, Reader::bytes)?.map(<[u8]>::to_vec);
        Some(Written { attributes, units: read_option(&mut reader, units)? })
    }
}

/// A secondary index without its entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IndexSummary {
    pub(crate) definition: SecondaryIndex,
    /// The number of entries.
    pub(crate) entries: usize,
    /// Whether it covers all items.
    pub(crate) is_complete: bool,
}

/// A table without its items.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) id: u64,
    pub(crate) definition: Definition,
    pub(crate) indexes: Vec<IndexSummary>,
    /// The latest stream.
    pub(crate) stream: Option<StreamDefinition>,
    pub(crate) items: usize,
    pub(crate) bytes: u64,
}

impl Summary {
    pub(crate) fn new(table: &Table) -> Summary {
        let index = |index: &Index| {
            Some(IndexSummary {
                definition: index.secondary()?.clone(),
                entries: index.entries.len(),
                is_complete: index.cursor.is_none(),
            })
        };
        Summary {
            id: table.id,
            definition: table.definition.clone(),
            indexes: table.indexes.iter().filter_map(index).collect(),
            stream: table.latest_stream().cloned(),
            items: table.len(),
            bytes: table.size,
        }
    }
}
