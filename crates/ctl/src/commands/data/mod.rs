//! Commands that work on snapshot files and data directories.
//!
//! - [`snapshot`]: `snapshot`, `hashkv` and `defrag`
//! - [`machine`]: `member reset` and `member continue-alone`, and the settings of this machine
//! - [`offline`]: `defrag` and `migrate` with `--data-dir`, as in etcdutl

pub(crate) mod machine;
pub(crate) mod offline;
pub(crate) mod snapshot;
