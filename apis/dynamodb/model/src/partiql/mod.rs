//! Parses PartiQL statements into the conditions, updates and values that expressions also use.
//!
//! - `lexer`: tokens. `parser`: names, paths and the limits of a statement. `literal`: values and parameters.
//! - `condition`: WHERE. `update`: SET and REMOVE. `statement`: whole statements.

mod condition;
mod lexer;
mod literal;
mod parser;
pub(crate) mod statement;
mod update;
