//! The reasons why a data directory cannot be used.

use std::io;
use std::path::{Path, PathBuf};

use quorate_state::level::UnsupportedLevel;
use rustix::process::{getegid, geteuid};
use thiserror::Error;

use crate::identity::Identity;

/// The reason of [`DataDirError::LogMoved`] if `--wal-dir` is empty.
pub(super) const NO_LOG: &str = "that directory has no log of this member";

/// The reason why a data directory cannot be used. Each text says what the operator can do.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// An operation on a file or directory failed.
    #[error(
        "cannot use {} ({source}); make it a directory that this user may read and write (uid {}, gid {})",
        absolute(path).display(), geteuid().as_raw(), getegid().as_raw()
    )]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// Another process has locked the directory.
    #[error("{path} is in use by another process (pid {pid}); stop it or choose another directory")]
    Locked {
        /// The lock file.
        path: PathBuf,
        /// The content of the lock file.
        pid: String,
    },
    /// The directory has etcd's files, but cannot be imported because etcd's database is missing.
    #[error(
        "{0} has files of an etcd, but not its database (member/snap/db); choose another --data-dir, or restore a \
         snapshot with `quoratectl snapshot restore`"
    )]
    EtcdData(PathBuf),
    /// The directory was written by a newer release.
    #[error(
        "{path} has data format {found}, this build reads up to {known}; start a newer Quorate"
    )]
    NewerFormat {
        /// The identity file.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The latest format that this release supports.
        known: u32,
    },
    /// The directory requires a feature level that this release does not support.
    #[error("{0}. Nothing was changed")]
    UnsupportedLevel(#[from] UnsupportedLevel),
    /// The directory belongs to another member or cluster.
    #[error(
        "{path} belongs to member {} of cluster {}, not to member {} of cluster {}; check \
         --data-dir, --name and --initial-cluster. If the member is to get other URLs, start it with the old ones, \
         and run `quoratectl member update` before you change them here",
        found.member_id, found.cluster_id, expected.member_id, expected.cluster_id
    )]
    OtherOwner {
        /// The identity file.
        path: PathBuf,
        /// The owner of the directory.
        found: Identity,
        /// This member.
        expected: Identity,
    },
    /// `--wal-dir` has been added, removed or changed since the member was created.
    #[error("the log of {path} is not where --wal-dir says ({reason}); set --wal-dir as before")]
    LogMoved {
        /// The identity file of the data directory.
        path: PathBuf,
        /// The difference.
        reason: &'static str,
    },
    /// A file is missing or malformed.
    #[error(
        "{path} is damaged ({reason}); restore the data directory, or remove the member from the \
         cluster, add it again and start it with an empty directory"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The problem.
        reason: &'static str,
    },
}

impl DataDirError {
    /// Whether files of the member are damaged or lost.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::LogMoved { reason: NO_LOG, .. })
    }
}

/// The whole of `path`, because the operator of a container or a service may not know its working directory.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Adds `path` to an error of the file system.
pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> DataDirError + use<> {
    let path = path.to_owned();
    move |source| match source.kind() {
        // Only `read_to_string` fails with this kind.
        io::ErrorKind::InvalidData => DataDirError::Damaged { path, reason: "it is not text" },
        _ => DataDirError::Io { path, source },
    }
}
