//! An async client for Quorate and etcd.
//!
#![doc = include_str!("../README.md")]

mod builder;
mod client;
mod clock;
mod cluster_id;
pub mod coordination;
mod error;
mod history;
mod key_value;
mod kv;
mod message;
mod once;
mod pages;
mod position;
mod range;
pub mod raw;
pub mod rollout;
#[cfg(all(unix, feature = "testing"))]
pub mod testing;
mod transport;
mod txn;
mod view;
mod watch;
mod watcher;

pub use bytes::Bytes;

pub use crate::builder::Builder;
pub use crate::client::Client;
pub use crate::cluster_id::ClusterId;
pub use crate::coordination::{Election, Guard, LeaseSession, Lock};
pub use crate::error::{Error, Failure};
pub use crate::history::Change;
pub use crate::key_value::KeyValue;
pub use crate::kv::{Listing, Swap};
pub use crate::transport::settings::Notice;
pub use crate::transport::tls::Tls;
pub use crate::txn::{Compare, NumberOf, Op, OpResult, Txn, TxnResult, ValueOf};
pub use crate::view::live::View;
pub use crate::view::snapshot::{DecodeError, Snapshot};
pub use crate::watch::{Changes, Event, Watch, WatchBuilder};
