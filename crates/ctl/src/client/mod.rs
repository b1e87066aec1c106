//! Extends the crate `quorate-client` for the commands: configures it from the flags, and explains failures.
//!
//! - [`cluster`]: [`Client`], which warns of the likely reason when a call fails
//! - [`setup`]: creates it, together with the output format
//! - [`clock`]: the monotonic clock
//! - [`credentials`]: user and password, or token, from the flags
//! - [`tls`]: TLS settings from the flags
//! - [`discovery`]: endpoints from SRV records
//! - [`warnings`]: explains failed connections
//! - [`metrics`]: parses a member's `/metrics`
//! - [`notices`]: reads what members have seen
//! - [`range`]: key ranges from arguments, and reading one
//! - [`pages`]: reads many keys
//! - [`url`]: logins in URLs
//! - [`zookeeper`]: a ZooKeeper client

mod clock;
mod cluster;
mod credentials;
pub(crate) mod discovery;
pub(crate) mod metrics;
pub(crate) mod notices;
pub(crate) mod pages;
pub(crate) mod range;
mod setup;
pub(crate) mod tls;
pub(crate) mod url;
mod warnings;
pub(crate) mod zookeeper;

pub(crate) use quorate_client::raw::{Repeat, Session};

pub(crate) use self::clock::now;
pub(crate) use self::cluster::{Client, TURN_PERMISSION};
pub(crate) use self::credentials::{needs_prompt, with_password};
pub(crate) use self::setup::{client_and_format, reader_and_format};
