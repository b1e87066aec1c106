//! A view of the attributes of an item.

use super::{ValueRef, put_attribute};

/// The maximum size of an item, as DynamoDB counts it.
pub(crate) const ITEM_BYTES_MAX: usize = 400 * 1024;

/// An attribute.
pub(crate) type Attribute<'a> = (&'a str, ValueRef<'a>);

/// The attributes of an item.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Item<'a> {
    /// The partition key.
    pub(crate) hash: Attribute<'a>,
    /// The sort key.
    pub(crate) range: Option<Attribute<'a>>,
    /// The other attributes, as a map.
    pub(crate) others: ValueRef<'a>,
    /// The attributes that an index projects; `None` for all.
    pub(crate) visible: Option<&'a [String]>,
}

impl<'a> Item<'a> {
    fn is_visible(&self, name: &str) -> bool {
        self.visible.is_none_or(|visible| visible.iter().any(|seen| seen == name))
    }

    /// The value of the attribute `name`.
    pub(crate) fn get(&self, name: &str) -> Option<ValueRef<'a>> {
        self.get_with(name, |others| others.get(name))
    }

    /// Like [`Item::get`], but uses `get` to search the attributes besides the key.
    pub(crate) fn get_with(
        &self,
        name: &str,
        get: impl FnOnce(ValueRef<'a>) -> Option<ValueRef<'a>>,
    ) -> Option<ValueRef<'a>> {
        if !self.is_visible(name) {
            return None;
        }
        if self.hash.0 == name {
            return Some(self.hash.1);
        }
        match self.range {
            Some((range, value)) if range == name => Some(value),
            _ => get(self.others),
        }
    }

    /// All attributes, those of the key first.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Attribute<'a>> {
        let item = *self;
        let keys = std::iter::once(self.hash).chain(self.range);
        keys.chain(self.others.entries()).filter(move |(name, _)| item.is_visible(name))
    }

    /// The size that DynamoDB counts, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.entries().map(|(name, value)| name.len() + value.size()).sum()
    }

    /// All attributes as the payload of a map.
    pub(crate) fn to_attributes(self) -> Vec<u8> {
        let mut entries: Vec<Attribute<'_>> = self.entries().collect();
        entries.sort_unstable_by_key(|(name, _)| *name);
        let mut out = Vec::with_capacity(self.others.payload.len() + 64);
        entries.into_iter().for_each(|(name, value)| put_attribute(&mut out, name, value));
        out
    }
}
