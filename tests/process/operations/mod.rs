//! Tools and procedures for operators.

mod audit;
pub(crate) mod backup;
mod console;
mod console_data;
pub(crate) mod continuous;
pub(crate) mod copy;
mod ctl;
mod debug;
mod demo;
mod deploy;
mod history;
mod machine;
mod manual;
mod messages;
mod migrate;
mod operator;
mod pages;
mod process;
mod rollout;
mod runbook;
mod sync;
mod takeover;
mod transfer;
pub(crate) mod turns;
mod turns_random;
mod turns_scale;
mod whole_files;
