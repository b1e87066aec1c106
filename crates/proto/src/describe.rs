//! Tables that describe the API's messages, for code that translates messages without knowing their types.
//!
//! The JSON gateway uses these tables. They are generated from the `.proto` files together with the types, so they
//! always contain all fields. They need no initialization at run time and no additional crate.

/// A message type.
pub struct Message {
    /// Its full name, with the package.
    pub name: &'static str,
    /// Its fields in the order of their numbers, which is also the order in which they are declared.
    pub fields: &'static [Field],
}

/// A field of a message.
pub struct Field {
    /// The field number.
    pub number: u32,
    /// Its name in the `.proto` file, such as `range_end`.
    pub name: &'static str,
    /// Its default name in JSON, such as `rangeEnd`.
    pub json_name: &'static str,
    /// Its type.
    pub kind: Kind,
    /// Whether it is a `repeated` field.
    pub is_repeated: bool,
    /// The full name of the field's `oneof`; empty if the field is not in a `oneof`.
    pub oneof: &'static str,
}

/// A type that was generated from a message.
pub trait Described {
    /// The message's descriptor table; `None` for the messages of gRPC server reflection.
    const TABLE: Option<&'static Message> = None;
}

impl Described for crate::reflection::ServerReflectionRequest {}

/// The type of a field. The API uses no other types.
#[derive(Clone, Copy)]
pub enum Kind {
    /// `bool`.
    Bool,
    /// `int32`.
    Int32,
    /// `int64`.
    Int64,
    /// `uint32`.
    Uint32,
    /// `uint64`.
    Uint64,
    /// `string`.
    String,
    /// `bytes`.
    Bytes,
    /// An enum, with its names and numbers.
    Enum(&'static [(&'static str, i32)]),
    /// Another message.
    Message(&'static Message),
}

/// A method of a service.
pub struct Method {
    /// Its path in gRPC: `/SERVICE/NAME`.
    pub path: &'static str,
    /// The request message.
    pub request: &'static Message,
    /// The response message.
    pub answer: &'static Message,
    /// Whether the client sends a stream of requests.
    pub takes_stream: bool,
    /// Whether the server sends a stream of responses.
    pub answers_stream: bool,
}

pub use tables::METHODS;

#[allow(dead_code, reason = "some messages belong to no method")]
mod tables {
    use super::{Described, Field, Kind, Message, Method};

    include!("generated/tables.rs");
}

/// The method at this gRPC path.
pub fn method(path: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.path == path)
}
