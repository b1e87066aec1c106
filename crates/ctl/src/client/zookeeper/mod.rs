//! A ZooKeeper client, for the commands `zookeeper` and `migrate`.
//!
//! - [`connection`]: a session with pipelined requests, and four-letter words
//! - [`location`]: parses `zookeeper://` URLs

mod connection;
mod location;

pub(crate) use self::connection::{Connection, Outcome, ask, is_quorate};
pub(crate) use self::location::Location;
