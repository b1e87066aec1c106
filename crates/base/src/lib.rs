//! What all layers of the server share.
//!
//! | module | contents |
//! |---|---|
//! | [`config`] | flags, environment variables and configuration files |
//! | [`data_dir`] | the files of the data directory, what it holds, and its owner |
//! | [`identity`] | the ids of the cluster and its members |
//! | [`limits`] | the limits that operators can meet |
//! | [`logging`] | the format and the outputs of the log |
//! | [`memory`] | the account of the memory that clients use |
//! | [`metrics`] | metrics, with etcd's names |
//! | [`notices`] | what a member has seen that needs an operator |
//! | [`release`] | the versions that are reported to clients |
//! | [`shutdown`] | notifying connections that do not use HTTP when the member stops |
//! | [`tls`] | certificates, their reloading, and TLS sockets |

pub mod config;
pub mod data_dir;
pub mod identity;
pub mod limits;
pub mod logging;
pub mod memory;
pub mod metrics;
pub mod notices;
pub mod release;
pub mod shutdown;
pub mod tls;

#[cfg(test)]
#[path = "../../../tests/support/fuzz.rs"]
mod fuzz;
