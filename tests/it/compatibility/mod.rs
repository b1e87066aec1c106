//! What earlier releases wrote, sent and offered keeps working.

mod interface;
mod releases;
pub(crate) mod upgrade;
mod upgrade_apis;
pub(crate) mod upgrade_redis;
mod wire;
