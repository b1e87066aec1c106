//! Commands that save, restore and copy the data of a cluster.
//!
//! - [`snapshot`]: `snapshot`, `hashkv` and `defrag`
//! - [`backup`]: backups on a schedule or continuously, in a directory or a bucket
//! - [`migrate`]: copies a running etcd, Quorate, Redis or ZooKeeper
//! - [`mirror`]: the command `make-mirror`
//! - [`offline`]: `defrag` and `migrate` with `--data-dir`, as in etcdutl

pub(crate) mod backup;
pub(crate) mod migrate;
pub(crate) mod mirror;
mod offline;
pub(crate) mod snapshot;
