//! The commands that a connection executes itself.
//!
//! - `transaction`, `blocking`, `pubsub`: MULTI, BLPOP, SUBSCRIBE and related commands.
//! - `auth`, `client`, `server`, `catalog`, `info`: AUTH, CLIENT, CONFIG, COMMAND and INFO.
//! - `tracking`: client-side caching. `sentinel`, `cluster`: how clients find the members.

pub(super) mod auth;
pub(super) mod blocking;
pub(super) mod catalog;
pub(super) mod client;
pub(super) mod cluster;
pub(super) mod info;
pub(super) mod pubsub;
pub(super) mod sentinel;
pub(super) mod server;
pub(super) mod tracking;
pub(super) mod transaction;
