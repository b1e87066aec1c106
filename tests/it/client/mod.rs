//! The crate `quorate-client`, against real members. With `ETCD_SERVER`, the tests are repeated against etcd.

mod access;
mod counters;
mod failover;
mod keys;
mod proxy;
mod setup;
mod view;
mod watch;
