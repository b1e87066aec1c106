//! Imports the data with which a new cluster starts. The source is either a restored backup ([`restore`]) or the data
//! directory of an etcd ([`etcd`]). In the second case, the member takes that etcd's place ([`takeover`]).
//!
//! A member that has no data of its own yet looks for both kinds of data in its data directory. The members of the new
//! cluster compare what they have found, and the newest data becomes the cluster's state; see `bootstrap/boot.rs`.
//!
//! - `data`: data that is about to be imported. `database`: reads etcd's database files and snapshots.
//! - `etcd_log`: entries of an etcd's log that its database lacks.

use quorate_base::config::Config;
use quorate_base::data_dir::Contents;
use quorate_base::tls::Tls;

mod data;
mod database;
mod error;
mod etcd;
mod etcd_log;
pub(crate) mod restore;
mod takeover;

pub(crate) use data::DataImport;
pub use database::{Backup, BackupError, Restored};
pub use error::DataImportError;
pub use etcd_log::{LogTail, LogTailError};

/// Looks for data to import in the data directory of a new member. Blocks while an etcd of the same cluster runs.
pub(crate) fn find(config: &Config, tls: &Tls) -> Result<Option<DataImport>, DataImportError> {
    takeover::complete(config)?;
    if Contents::of(&config.data_dir) == Contents::Member {
        return Ok(None);
    }
    match restore::find(config)? {
        None => etcd::find(config, tls),
        found => Ok(found),
    }
}
