//! Commands that work on snapshot files and data directories.
//!
//! - [`snapshot`]: `snapshot`, `hashkv` and `defrag`
//! - [`offline`]: `defrag` and `migrate` with `--data-dir`, as in etcdutl

pub(crate) mod offline;
pub(crate) mod snapshot;
