//! Attribute values, with one encoding for memory, the log and the storage.
//!
//! ```text
//! value   = kind and length, payload
//! payload   S, B   the bytes
//!           N      see `number`
//!           BOOL   a byte               NULL       nothing
//!           SS, NS, BS                  (length, member)… in ascending order
//!           L      value…               M          (length, name, value)… in ascending order of names
//! ```
//! The kind and the length share one byte, with 4 bits each. For a length of 15 or more, the length field holds 15, and
//! the length minus 15 follows as a varint.
//!
//! Each value has one encoding, so equal values have equal bytes. Strings, numbers and binary values also sort like
//! their payloads. So comparisons need no decoding. The attributes of an item are encoded as the payload of a map (M).
//!
//! - `read`, `write`: values as JSON. `nested`: lists and maps from JSON. `item`: the attributes of an item.

pub(crate) mod item;
mod nested;
pub(crate) mod read;
pub(crate) mod write;

use crate::codec::{Reader, number_len, put_bytes, put_number};
use crate::number::{self, Number};

/// How deeply values may be nested.
pub(crate) const DEPTH_MAX: usize = 32;

/// A length below this value is stored in the same byte as the kind.
const SHORT_LEN: usize = 15;

/// The type of a value. Logs and disks contain these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Kind {
    /// A string.
    S = 1,
    /// A number.
    N = 2,
    /// Binary.
    B = 3,
    /// A boolean.
    Bool = 4,
    /// Null.
    Null = 5,
    /// A set of strings.
    Ss = 6,
    /// A set of numbers.
    Ns = 7,
    /// A set of binary values.
    Bs = 8,
    /// A list.
    L = 9,
    /// A map.
    M = 10,
}

impl Kind {
    /// All types.
    pub(crate) const ALL: [Kind; 10] = [
        Kind::S,
        Kind::N,
        Kind::B,
        Kind::Bool,
        Kind::Null,
        Kind::Ss,
        Kind::Ns,
        Kind::Bs,
        Kind::L,
        Kind::M,
    ];

    /// The name in requests and responses.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::S => "S",
            Kind::N => "N",
            Kind::B => "B",
            Kind::Bool => "BOOL",
            Kind::Null => "NULL",
            Kind::Ss => "SS",
            Kind::Ns => "NS",
            Kind::Bs => "BS",
            Kind::L => "L",
            Kind::M => "M",
        }
    }

    /// The type with this name.
    pub(crate) fn from_name(name: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.name() == name)
    }

    pub(crate) fn from_code(code: u8) -> Option<Kind> {
        Kind::ALL.get(usize::from(code).checked_sub(1)?).copied()
    }

    /// Whether values of this type have an order.
    pub(crate) fn is_ordered(self) -> bool {
        matches!(self, Kind::S | Kind::N | Kind::B)
    }

    /// Whether this is a set type.
    pub(crate) fn is_set(self) -> bool {
        matches!(self, Kind::Ss | Kind::Ns | Kind::Bs)
    }

    /// The type of a set's members.
    pub(crate) fn member(self) -> Option<Kind> {
        match self {
            Kind::Ss => Some(Kind::S),
            Kind::Ns => Some(Kind::N),
            Kind::Bs => Some(Kind::B),
            _ => None,
        }
    }
}

/// An owned value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Value {
    kind: Kind,
    payload: Box<[u8]>,
}

impl Value {
    /// The size of the payload in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        self.payload.len()
    }

    pub(crate) fn new(kind: Kind, payload: Vec<u8>) -> Value {
        Value { kind, payload: payload.into() }
    }

    /// A reference to the value.
    pub(crate) fn view(&self) -> ValueRef<'_> {
        ValueRef { kind: self.kind, payload: &self.payload }
    }
}

impl From<Number> for Value {
    fn from(number: Number) -> Value {
        let mut payload = Vec::new();
        number.encode(&mut payload);
        Value::new(Kind::N, payload)
    }
}

/// A value in encoded form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ValueRef<'a> {
    /// Its type.
    pub(crate) kind: Kind,
    pub(crate) payload: &'a [u8],
}

impl<'a> ValueRef<'a> {
    /// A map with the attributes of an item.
    pub(crate) fn map(attributes: &'a [u8]) -> ValueRef<'a> {
        ValueRef { kind: Kind::M, payload: attributes }
    }

    pub(crate) fn read(reader: &mut Reader<'a>) -> Option<ValueRef<'a>> {
        let head = reader.byte()?;
        let mut len = usize::from(head & 0x0F);
        if len == SHORT_LEN {
            len = len.checked_add(usize::try_from(reader.number()?).ok()?)?;
        }
        Some(ValueRef { kind: Kind::from_code(head >> 4)?, payload: reader.take(len)? })
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        put_head(out, self.kind, self.payload.len());
        out.extend_from_slice(self.payload);
    }

    /// An owned copy.
    pub(crate) fn to_value(self) -> Value {
        Value { kind: self.kind, payload: self.payload.into() }
    }

    pub(crate) fn number(self) -> Option<Number> {
        if self.kind == Kind::N { Number::decode(self.payload) } else { None }
    }

    /// The members of a set, each in the encoding of its type.
    pub(crate) fn members(self) -> impl Iterator<Item = &'a [u8]> {
        let mut reader = Reader::new(if self.kind.is_set() { self.payload } else { &[] });
        std::iter::from_fn(move || reader.bytes())
    }

    /// The elements of a list.
    pub(crate) fn elements(self) -> impl Iterator<Item = ValueRef<'a>> {
        let mut reader = Reader::new(if self.kind == Kind::L { self.payload } else { &[] });
        std::iter::from_fn(move || ValueRef::read(&mut reader))
    }

    /// The names and values of a map.
    pub(crate) fn entries(self) -> impl Iterator<Item = (&'a str, ValueRef<'a>)> {
        let mut reader = Reader::new(if self.kind == Kind::M { self.payload } else { &[] });
        std::iter::from_fn(move || Some((reader.text()?, ValueRef::read(&mut reader)?)))
    }

    /// The value of `name` in a map.
    pub(crate) fn get(self, name: &str) -> Option<ValueRef<'a>> {
        let mut reader = Reader::new(if self.kind == Kind::M { self.payload } else { &[] });
        loop {
            let found = reader.bytes()?;
            let value = ValueRef::read(&mut reader)?;
            if found >= name.as_bytes() {
                return (found == name.as_bytes()).then_some(value);
            }
        }
    }

    /// The size that DynamoDB counts, in bytes.
    pub(crate) fn size(self) -> usize {
        const CONTAINER: usize = 3;
        match self.kind {
            Kind::S | Kind::B => self.payload.len(),
            Kind::N => number::size(self.payload),
            Kind::Bool | Kind::Null => 1,
            Kind::Ss | Kind::Bs => self.members().map(<[u8]>::len).sum(),
            Kind::Ns => self.members().map(number::size).sum(),
            Kind::L => CONTAINER + self.elements().map(|value| 1 + value.size()).sum::<usize>(),
            Kind::M => {
                let sizes = self.entries().map(|(name, value)| 1 + name.len() + value.size());
                CONTAINER + sizes.sum::<usize>()
            }
        }
    }

    /// The nesting depth of the value; 1 if it contains no other value.
    pub(crate) fn levels(self) -> usize {
        let elements = self.elements().map(ValueRef::levels);
        let entries = self.entries().map(|(_, value)| value.levels());
        1 + elements.chain(entries).max().unwrap_or(0)
    }

    /// Validates a payload that is `depth` levels deep; `None` if it is damaged. The other functions expect a valid
    /// payload.
    pub(crate) fn check(self, depth: usize) -> Option<()> {
        if depth >= DEPTH_MAX {
            return None;
        }
        let mut reader = Reader::new(self.payload);
        match self.kind {
            Kind::S => std::str::from_utf8(self.payload).ok().map(drop),
            Kind::N => Number::decode(self.payload).map(drop),
            Kind::B => Some(()),
            Kind::Bool => (reader.flag().is_some() && reader.is_empty()).then_some(()),
            Kind::Null => reader.is_empty().then_some(()),
            Kind::Ss | Kind::Ns | Kind::Bs => {
                let kind = self.kind.member()?;
                let mut last = None;
                while !reader.is_empty() {
                    let payload = reader.bytes()?;
                    ValueRef { kind, payload }.check(depth)?;
                    if last.replace(payload).is_some_and(|last| last >= payload) {
                        return None;
                    }
                }
                last.map(drop)
            }
            Kind::L => {
                while !reader.is_empty() {
                    ValueRef::read(&mut reader)?.check(depth + 1)?;
                }
                Some(())
            }
            Kind::M => check_attributes(self.payload, depth + 1),
        }
    }
}

/// Appends the kind of a value and the length of its payload.
fn put_head(out: &mut Vec<u8>, kind: Kind, len: usize) {
    let kind = (kind as u8) << 4;
    if len < SHORT_LEN {
        out.push(kind | len as u8);
    } else {
        out.push(kind | SHORT_LEN as u8);
        put_number(out, (len - SHORT_LEN) as u64);
    }
}

/// The number of bytes that [`put_head`] appends.
fn head_len(len: usize) -> usize {
    1 + len.checked_sub(SHORT_LEN).map_or(0, |rest| number_len(rest as u64))
}

/// Checks attributes whose values are `depth` levels deep; `None` if they are damaged.
pub(crate) fn check_attributes(attributes: &[u8], depth: usize) -> Option<()> {
    let mut reader = Reader::new(attributes);
    let mut last: Option<&str> = None;
    while !reader.is_empty() {
        let name = reader.text()?;
        ValueRef::read(&mut reader)?.check(depth)?;
        if last.replace(name).is_some_and(|last| last >= name) {
            return None;
        }
    }
    Some(())
}

/// Appends an attribute. Its name has to sort after the previous ones.
pub(crate) fn put_attribute(out: &mut Vec<u8>, name: &str, value: ValueRef<'_>) {
    put_bytes(out, name.as_bytes());
    value.put(out);
}
