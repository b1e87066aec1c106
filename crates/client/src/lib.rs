//! An async client for Quorate and etcd.

mod builder;
mod client;
mod clock;
pub mod coordination;
mod error;
mod pages;
mod range;
pub mod raw;
mod transport;
mod watcher;

pub use bytes::Bytes;

pub use crate::builder::Builder;
pub use crate::client::Client;
pub use crate::error::{Error, Failure};
pub use crate::transport::settings::Notice;
pub use crate::transport::tls::Tls;
