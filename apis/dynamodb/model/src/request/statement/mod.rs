//! PartiQL requests. A statement is compiled to the same reads and commands as the other operations. Compiling needs
//! the key of the table, so it happens when the tables are read, and not when the request is parsed.
//!
//! - `parameters`: the three operations and their parameters. `plan`: the keys that WHERE selects.
//! - `select`: a SELECT with pages. `points`: the SELECTs of a batch or a transaction.
//! - `write`: INSERT, UPDATE, DELETE and EXISTS. `responses`: the responses to batches.

pub(super) mod parameters;
mod plan;
pub(super) mod points;
pub(super) mod responses;
pub(super) mod select;
pub(super) mod write;
