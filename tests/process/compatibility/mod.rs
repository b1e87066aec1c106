//! Compatibility with the data, messages and interfaces of earlier releases.

mod interface;
mod platforms;
mod releases;
mod rust_interface;
mod upgrade_apis;
mod upgrade_cluster;
mod upgrade_copy;
pub(crate) mod upgrade_redis;
mod upgrade_reports;
mod upgrade_watch_rule;
mod wire;
