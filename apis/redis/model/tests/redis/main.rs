//! Tests of the crate as the server uses it: commands, scripts and records, also compared with a real Redis.

mod corrected;
mod costs;
mod deletions;
mod differential;
mod dump;
mod entry;
mod events;
mod fields;
mod fuzz_scripts;
mod groups;
mod hostile;
mod interpreters;
mod limits;
mod oracle;
mod rules;
mod shapes;
#[path = "../../../../../tests/support/skip.rs"]
mod skip;
mod split;
mod steps;
mod undone;
mod unsafe_scripts;
