//! Deserializes one value from many keys. The keys hold plain text, and their names are paths such as `db/port`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::de::StrRead;

use crate::view::snapshot::{DecodeError, Snapshot, escaped};

/// Names are split into at most this many parts, which bounds the recursion. The last part keeps its slashes.
const DEPTH_MAX: usize = 64;

impl Snapshot<String> {
    /// Deserializes all keys into one value. The key `<prefix>db/port` with the text `5432` becomes the field
    /// `db.port`.
    ///
    /// The type of a field decides how its text is read, so a `String` stays exactly as it was written. A list is
    /// either one key with JSON, or keys named `0`, `1` and so on. A struct or a map may be one key with JSON, too.
    /// With `#[serde(flatten)]` and `#[serde(untagged)]`, serde does not say which type it expects, so all values are
    /// read as strings.
    ///
    /// An empty list or map has no keys. So a list or a map without keys is empty, unless its field has a default.
    pub fn deserialize<T: DeserializeOwned>(&self) -> Result<T, DecodeError> {
        if let Some(error) = self.errors().next() {
            return Err(error.clone());
        }
        let required = Required::default();
        loop {
            let mut root = Node { required: Some(&required), ..Node::default() };
            for (name, text) in self.iter() {
                root.insert(name, text);
            }
            let known = required.borrow().len();
            let result = T::deserialize(root);
            if required.borrow().len() == known {
                return result.map_err(|Mismatch { name, reason, .. }| DecodeError {
                    key: escaped(&self.prefix) + &name.unwrap_or_default(),
                    reason,
                });
            }
        }
    }
}

/// The type and the name of fields that have no default. serde reveals them only by failing, so each one that lacks
/// keys costs another pass.
type Required = RefCell<BTreeSet<(&'static str, &'static str)>>;

/// A key, a directory of keys, or both.
#[derive(Default)]
struct Node<'a> {
    /// The path from the prefix.
    name: &'a str,
    text: Option<&'a str>,
    children: BTreeMap<&'a str, Node<'a>>,
    required: Option<&'a Required>,
    /// Set if the node has no keys, and only stands in for this required field.
    absent_field: Option<&'static str>,
}

/// The error for a node that cannot be read as the expected type.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
struct Mismatch {
    /// The innermost node that was being read.
    name: Option<String>,
    reason: String,
    /// The field that the struct being read lacks.
    missing_field: Option<&'static str>,
}

impl de::Error for Mismatch {
    fn custom<T: Display>(reason: T) -> Self {
        Self { name: None, reason: reason.to_string(), missing_field: None }
    }

    fn missing_field(field: &'static str) -> Self {
        Self { missing_field: Some(field), ..mismatch(format!("missing field `{field}`")) }
    }
}

fn mismatch(reason: impl Display) -> Mismatch {
    de::Error::custom(reason)
}

impl<'a> Node<'a> {
    fn insert(&mut self, name: &'a str, text: &'a str) {
        let required = self.required;
        let mut node = self;
        let mut start = 0;
        for part in name.splitn(DEPTH_MAX, '/') {
            let name = &name[..start + part.len()];
            start = name.len() + 1;
            if !part.is_empty() {
                node = node.children.entry(part).or_insert_with(|| Node {
                    name,
                    required,
                    ..Node::default()
                });
            }
        }
        node.text = Some(text);
    }

    /// Runs `read`. If it fails with an error that names no node yet, adds this node's name to the error.
    fn located<T>(self, read: impl FnOnce(Self) -> Result<T, Mismatch>) -> Result<T, Mismatch> {
        let Node { name, absent_field, .. } = self;
        read(self).map_err(|error| match absent_field {
            Some(field) => de::Error::missing_field(field),
            None => Mismatch {
                name: error.name.or_else(|| Some(name.to_owned())),
                ..mismatch(error.reason)
            },
        })
    }

    fn text(&self) -> Result<&'a str, Mismatch> {
        self.text.ok_or_else(|| mismatch("expected a value, but found only keys below this one"))
    }

    /// The text without the spaces, line ends and byte order mark that a file may have added.
    fn word(&self) -> Result<&'a str, Mismatch> {
        Ok(self.text()?.trim_start_matches('\u{feff}').trim())
    }

    /// Parses the text. The error does not quote the text, which may be a secret.
    fn parse<T: FromStr<Err: Display>>(&self) -> Result<T, Mismatch> {
        let expected = std::any::type_name::<T>();
        self.word()?.parse().map_err(|error| mismatch(format!("expected {expected}: {error}")))
    }

    /// The text of a node without children. Returns `None` if the text is empty, as it is for a directory marker.
    fn leaf(&self) -> Option<&'a str> {
        self.word().ok().filter(|word| self.children.is_empty() && !word.is_empty())
    }

    fn entries(self) -> MapDeserializer<'a, impl Iterator<Item = (Node<'a>, Node<'a>)>, Mismatch> {
        let entry = |(part, child): (&'a str, Node<'a>)| {
            (Node { name: child.name, text: Some(part), ..Node::default() }, child)
        };
        MapDeserializer::new(self.children.into_iter().map(entry))
    }

    /// The children in the order of their numbers.
    fn elements(self) -> Result<Vec<Node<'a>>, Mismatch> {
        let mut elements = Vec::new();
        for (part, child) in self.children {
            let not_a_list = |_| mismatch(format!("expected a list, but found the key {part:?}"));
            elements.push((part.parse::<u64>().map_err(not_a_list)?, child));
        }
        elements.sort_by_key(|(index, _)| *index);
        Ok(elements.into_iter().map(|(_, child)| child).collect())
    }
}

/// Reads all of `text` as JSON.
fn json<'a, T>(
    text: &'a str,
    read: impl FnOnce(&mut serde_json::Deserializer<StrRead<'a>>) -> serde_json::Result<T>,
) -> Result<T, Mismatch> {
    let mut json = serde_json::Deserializer::from_str(text);
    let value = read(&mut json).and_then(|value| json.end().map(|()| value));
    value.map_err(|error| mismatch(format!("as JSON: {error}")))
}

impl<'a> IntoDeserializer<'a, Mismatch> for Node<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! parsed {
    ($($method:ident $visit:ident)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
            self.located(|node| visitor.$visit(node.parse()?))
        }
    )*};
}

impl<'a> Deserializer<'a> for Node<'a> {
    type Error = Mismatch;

    parsed! {
        deserialize_i8 visit_i8 deserialize_i16 visit_i16 deserialize_i32 visit_i32
        deserialize_i64 visit_i64 deserialize_i128 visit_i128
        deserialize_u8 visit_u8 deserialize_u16 visit_u16 deserialize_u32 visit_u32
        deserialize_u64 visit_u64 deserialize_u128 visit_u128
        deserialize_f32 visit_f32 deserialize_f64 visit_f64
    }

    serde::forward_to_deserialize_any! { <V: Visitor<'a>> char bytes byte_buf identifier }

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.absent_field.is_some() || (self.text.is_some() && self.children.is_empty()) {
            true => self.deserialize_str(visitor),
            false => self.deserialize_map(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.located(|node| match node.word()?.to_ascii_lowercase().parse() {
            Ok(value) => visitor.visit_bool(value),
            Err(_) => Err(mismatch("expected true or false")),
        })
    }

    fn deserialize_str<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.located(|node| visitor.visit_borrowed_str(node.text()?))
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_str(visitor)
    }

    /// Always visits `Some`: an `Option` is `None` only if its key is missing.
    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.located(|node| visitor.visit_some(node))
    }

    fn deserialize_unit<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_unit()
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.located(|node| visitor.visit_newtype_struct(node))
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.located(|node| match node.leaf() {
            Some(text) => json(text, |json| json.deserialize_seq(visitor)),
            None => SeqDeserializer::new(node.elements()?.into_iter()).deserialize_any(visitor),
        })
    }

    fn deserialize_tuple<V: Visitor<'a>>(self, _: usize, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.located(|node| match node.leaf() {
            Some(text) => json(text, |json| json.deserialize_map(visitor)),
            None => node.entries().deserialize_any(visitor),
        })
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        let Some(required) = self.required.filter(|_| self.leaf().is_none()) else {
            return self.deserialize_map(visitor);
        };
        let own_type = std::any::type_name::<V>();
        self.located(|mut node| {
            for &(_, field) in required.borrow().iter().filter(|(owner, _)| *owner == own_type) {
                let absent =
                    Node { required: Some(required), absent_field: Some(field), ..Node::default() };
                node.children.entry(field).or_insert(absent);
            }
            node.entries().deserialize_any(visitor).inspect_err(|error| {
                required.borrow_mut().extend(error.missing_field.map(|field| (own_type, field)));
            })
        })
    }

    /// A unit variant is stored as a key whose text is the variant's name. Any other variant is stored as a child node
    /// that is named after the variant.
    fn deserialize_enum<V: Visitor<'a>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.located(|node| match node.children.len() {
            0 => visitor.visit_enum(node.word()?.into_deserializer()),
            1 => visitor.visit_enum(MapAccessDeserializer::new(node.entries())),
            _ => Err(mismatch("expected one variant, but found several keys below this one")),
        })
    }
}
