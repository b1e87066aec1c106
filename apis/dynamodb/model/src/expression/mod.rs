//! Expressions are parsed from requests, written to the log as syntax trees, and evaluated on items.
//!
//! - `lexer`, `parser`: the common part of all parsers. `condition`, `key_condition`, `projection`, `update`: one
//!   parser each.
//! - `legacy`: the parameters that expressions replaced. `reserved`: reserved words.
//! - `tree`: parsed expressions. `encoding`: their bytes in the log. `evaluate`, `apply`, `document`: their execution.

pub(crate) mod apply;
pub(crate) mod condition;
mod document;
pub(crate) mod encoding;
pub(crate) mod evaluate;
pub(crate) mod key_condition;
pub(crate) mod legacy;
mod lexer;
pub(crate) mod parser;
pub(crate) mod projection;
mod reserved;
#[cfg(test)]
mod tests;
pub(crate) mod tree;
pub(crate) mod update;
