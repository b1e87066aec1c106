//! The terminal and the process: input, colours, signals and child processes.
//!
//! - [`escaping`]: keeps control characters out of all output
//! - [`input`]: confirmations, password prompts and single key presses
//! - [`paint`]: colours, plurals, and escaping of untrusted bytes
//! - [`progress`]: progress indicators
//! - [`signals`]: SIGINT and SIGTERM
//! - [`program`]: runs the program of `watch`, and describes how a program ended

#[macro_use]
pub(crate) mod escaping;
mod input;
pub(crate) mod paint;
pub(crate) mod program;
pub(crate) mod progress;
pub(crate) mod signals;

pub(crate) use self::input::{Keys, agrees, ask_hidden, confirm_changes, in_background};
