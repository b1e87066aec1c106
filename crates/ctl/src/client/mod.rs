//! The client library of the commands: connections, retries and streams.
//!
//! - [`cluster`]: [`Client`], with failover, deadlines and login
//! - [`dial`]: TCP, unix and TLS connections to one endpoint
//! - [`tls`]: TLS settings from the flags
//! - [`discovery`]: endpoints from SRV records
//! - [`metrics`]: parses a member's `/metrics`
//! - [`quorum`]: finds the likely cause of a timeout
//! - [`pages`]: paginated reads at one revision
//! - [`watcher`]: a watch that reconnects
//! - [`keep_alive`]: lease renewals that reconnect
//! - [`candidate`]: the queue of a lock or an election
//! - [`zookeeper`]: a ZooKeeper client

pub(crate) mod candidate;
mod cluster;
pub(crate) mod dial;
pub(crate) mod discovery;
pub(crate) mod keep_alive;
pub(crate) mod metrics;
pub(crate) mod pages;
mod quorum;
pub(crate) mod tls;
pub(crate) mod watcher;
pub(crate) mod zookeeper;

pub(crate) use self::cluster::{Client, RETRY_PAUSE, Repeat, Session, now, with_password};
