//! Commands that save, restore and move data.
//!
//! - [`snapshot`]: `snapshot`, `hashkv` and `defrag`
//! - [`backup`]: the command `backup`
//! - [`migrate`]: the command `migrate`
//! - [`offline`]: `defrag` and `migrate` with `--data-dir`, as in etcdutl

pub(crate) mod backup;
pub(crate) mod migrate;
mod offline;
pub(crate) mod snapshot;
