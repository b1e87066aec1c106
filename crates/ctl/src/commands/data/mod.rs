//! Commands that save, restore and copy the data of a cluster.
//!
//! - [`snapshot`]: `snapshot`, `hashkv` and `defrag`
//! - [`backup`]: snapshots on a schedule
//! - [`migrate`]: copies a running etcd, Quorate, Redis or ZooKeeper
//! - [`mirror`]: the command `make-mirror`
//! - [`offline`]: `defrag` and `migrate` with `--data-dir`, as in etcdutl

pub(crate) mod backup;
pub(crate) mod migrate;
pub(crate) mod mirror;
mod offline;
pub(crate) mod snapshot;
