//! The client library of the commands: connections, retries and streams.
//!
//! - [`cluster`]: [`Client`], with failover, deadlines and login
//! - [`session`]: an authenticated connection to one member
//! - [`credentials`]: user and password, or token, from the flags
//! - [`dial`]: TCP, unix and TLS connections to one endpoint
//! - [`tls`]: TLS settings from the flags
//! - [`discovery`]: endpoints from SRV records
//! - [`metrics`]: parses a member's `/metrics`
//! - [`quorum`]: finds the likely cause of a timeout
//! - [`range`]: key ranges, and reading one
//! - [`pages`]: paginated reads at one revision
//! - [`watcher`]: a watch that reconnects
//! - [`lease`]: grants, revokes and inspects leases
//! - [`keep_alive`]: lease renewals that reconnect
//! - [`candidate`]: the queue of a lock or an election
//! - [`zookeeper`]: a ZooKeeper client

pub(crate) mod candidate;
mod cluster;
mod credentials;
pub(crate) mod dial;
pub(crate) mod discovery;
pub(crate) mod keep_alive;
pub(crate) mod lease;
pub(crate) mod metrics;
pub(crate) mod pages;
mod quorum;
pub(crate) mod range;
mod session;
pub(crate) mod tls;
pub(crate) mod watcher;
pub(crate) mod zookeeper;

pub(crate) use self::cluster::{Client, RETRY_PAUSE, Repeat, now};
pub(crate) use self::credentials::with_password;
pub(crate) use self::session::Session;
