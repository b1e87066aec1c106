//! The syntax of settings.
//!
//! - `values`: numbers, durations, booleans and feature gates, as Go writes them.
//! - `file`, `yaml`: `--config-file`.
//! - `suggest`: the flag that a misspelled name probably means.

pub(super) mod file;
pub(super) mod suggest;
pub(super) mod values;
pub(super) mod yaml;
