//! Prints responses in the five formats of etcdctl, identical byte for byte.
//!
//! - [`output`]: what a command prints, independent of the format
//! - [`simple`]: for people and shell scripts; supports every command
//! - [`auth`]: the format `simple` for users and roles
//! - [`json`]: for programs, as Go encodes the types; supports every command
//! - [`fields`]: for `grep`, one `"Name" : value` per line; supports keys, leases, roles, endpoints and members
//! - [`mod@table`]: for people; supports endpoints and members
//! - [`protobuf`]: for programs, the wire message; supports responses to a single call
//! - [`rows`]: names and columns that several formats share

mod auth;
mod fields;
mod json;
mod output;
mod protobuf;
mod rows;
mod simple;
mod table;

use std::io::Write;

use crate::error::Error;

pub(crate) use self::output::{
    AuthOutput, EndpointHash, EndpointHealth, EndpointStatus, MemberChange, Output,
};
pub(crate) use self::rows::event_type;
pub(crate) use self::table::{aligned, table};

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Plain values, one per line.
    Simple,
    /// One line of JSON.
    Json,
    /// One field per line.
    Fields,
    /// A table with borders.
    Table,
    /// The encoded message.
    Protobuf,
}

impl Format {
    /// Parses the value of `--write-out`.
    pub(crate) fn parse(name: &str) -> Result<Self, Error> {
        match name {
            "simple" => Ok(Self::Simple),
            "json" => Ok(Self::Json),
            "fields" => Ok(Self::Fields),
            "table" => Ok(Self::Table),
            "protobuf" => Ok(Self::Protobuf),
            _ => Err(Error::BadFeature("unsupported output format".to_owned())),
        }
    }

    /// Whether to print JSON, for commands that refuse formats other than simple and json.
    pub(crate) fn is_json(self) -> Result<bool, Error> {
        match self {
            Self::Simple => Ok(false),
            Self::Json => Ok(true),
            Self::Fields | Self::Table | Self::Protobuf => {
                let text = "only simple and json are supported as output format";
                Err(Error::BadFeature(text.to_owned()))
            }
        }
    }
}

/// Writes output in one format.
pub(crate) struct Printer<'a> {
    /// `--write-out`.
    pub(crate) format: Format,
    /// `--hex`.
    pub(crate) hex: bool,
    /// `--print-value-only` of `get`.
    pub(crate) value_only: bool,
    /// Standard output.
    pub(crate) out: &'a mut dyn Write,
}

impl Printer<'_> {
    /// Writes the output of a command.
    pub(crate) fn print(&mut self, output: &Output<'_>) -> Result<(), Error> {
        match self.format {
            Format::Simple => {
                let mut writer =
                    simple::Writer { out: self.out, hex: self.hex, value_only: self.value_only };
                simple::write(&mut writer, output)?;
            }
            Format::Json => {
                let text = json::render(output, self.hex);
                writeln!(self.out, "{text}")?;
            }
            Format::Fields if !fields::has_fields(output) => return Err(unsupported("fields")),
            Format::Fields => fields::write(self.out, self.hex, output)?,
            Format::Table => {
                let text = table::render(output).ok_or_else(|| unsupported("table"))?;
                self.out.write_all(text.as_bytes())?;
            }
            Format::Protobuf => {
                let bytes = protobuf::encode(output).ok_or_else(|| unsupported("protobuf"))?;
                self.out.write_all(&bytes)?;
            }
        }
        Ok(())
    }
}

/// The error for a format that the command does not support.
pub(crate) fn unsupported(format: &str) -> Error {
    Error::BadFeature(format!("{format} not supported as output format"))
}
