//! The crate `quorate-client`, against real members. With `ETCD_SERVER`, the tests are repeated against etcd.

mod access;
mod counters;
mod ctl;
mod failover;
mod keys;
mod proxy;
mod recovery;
pub(crate) mod setup;
mod testing;
mod two_clusters;
mod view;
mod watch;
