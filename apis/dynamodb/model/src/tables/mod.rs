//! All tables: the state that commands change and requests read.
//!
//! - `key`: keys as bytes that sort like values. `row`: items in memory. `definition`: properties of a table.
//! - `table`: items and indexes of a table. `index`: sorted sets that refer to items. `state`: all tables.
//! - `command`, `outcome`: commands in the log, and their results. `write`, `change`: changes of items and of tables.
//! - `envelope`: the limits that the proposing member attaches to a command. `settings`: settings without an effect.
//! - `weight`: the work of expressions. `cost`: what a command counts against the limits of its log entry.
//! - `stream`, `table_streams`: streams of item changes. `recent`: recent requests, for detecting retries.
//! - `model`: applies log entries. `load`, `records`: records in the storage.

pub(crate) mod change;
pub(crate) mod command;
mod cost;
pub(crate) mod definition;
pub(crate) mod envelope;
pub(crate) mod index;
pub(crate) mod key;
mod load;
mod model;
pub(crate) mod outcome;
mod recent;
pub(crate) mod records;
pub(crate) mod row;
pub(crate) mod settings;
mod state;
pub(crate) mod stream;
pub(crate) mod table;
mod table_streams;
mod weight;
pub(crate) mod write;

pub use command::{AccessKey, Command};
pub use envelope::Envelope;
pub use load::Loader;
pub use outcome::Outcome;
pub use state::{Tables, Totals};
