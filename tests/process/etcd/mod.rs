//! The etcd API.

pub(crate) mod auth;
mod canceled;
mod conformance;
mod gateway;
mod known_bugs;
mod lease;
mod lock;
mod long_lived;
mod maintenance;
mod quota;
mod reflection;
mod request_ids;
mod watch;
mod watch_compaction;
pub(crate) mod watch_retention;
mod web_tokens;
