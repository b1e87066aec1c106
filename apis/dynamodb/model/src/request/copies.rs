//! Items that a read has copied, so that they can be filtered and written as JSON without a lock on the tables.

use super::key;
use crate::codec::{Reader, put_bytes};
use crate::error::Error;
use crate::tables::Tables;
use crate::tables::key::KeySchema;
use crate::tables::row::{Row, item};
use crate::tables::table::Table;
use crate::value::ValueRef;
use crate::value::item::Item;

/// Copies of items of a table.
#[derive(Debug)]
pub(crate) struct Copies {
    /// The id of the table.
    table: u64,
    pub(crate) keys: KeySchema,
    /// The attributes that the index projects; `None` for all.
    visible: Option<Vec<String>>,
    /// The key and the other visible attributes of each item.
    bytes: Vec<u8>,
}

impl Copies {
    pub(crate) fn new(table: &Table, visible: Option<&[String]>) -> Copies {
        let keys = table.definition.keys.clone();
        Copies { table: table.id, keys, visible: visible.map(<[_]>::to_vec), bytes: Vec::new() }
    }

    /// Looks up the table `name` again, so that more items can be copied from it.
    ///
    /// # Errors
    /// When the table was deleted after the first item was copied, even if a new table has the same name.
    pub(crate) fn table<'a>(&self, tables: &'a Tables, name: &str) -> Result<&'a Table, Error> {
        let table = tables.table(name).filter(|table| table.id == self.table);
        table.ok_or_else(Error::no_table)
    }

    /// Copies an item. Attributes that the index does not project are left out. They do not count towards the size
    /// limit of a page, so copying them could take far more memory than that limit.
    pub(crate) fn push(&mut self, row: &Row) {
        put_bytes(&mut self.bytes, row.key());
        match &self.visible {
            None => put_bytes(&mut self.bytes, row.attributes()),
            Some(visible) => {
                let is_visible = |name: &str| visible.iter().any(|seen| seen == name);
                let attributes = key::select(ValueRef::map(row.attributes()), is_visible);
                put_bytes(&mut self.bytes, &attributes);
            }
        }
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
    }

    /// The number of bytes that were copied.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = Item<'_>> {
        let mut reader = Reader::new(&self.bytes);
        std::iter::from_fn(move || {
            let item = item(&self.keys, reader.bytes()?, reader.bytes()?);
            Some(Item { visible: self.visible.as_deref(), ..item })
        })
    }
}
