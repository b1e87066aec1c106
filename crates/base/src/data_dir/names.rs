//! The names of the files in a data directory and in a separate log directory. The server and `quoratectl` both take
//! them from here. They are part of the format, so none may change.
//!
//! ```text
//! <data-dir>/member/LOCK, IDENTITY, DISCOVERED, INIT, DIVERGED, REPLAYING, APPLIED
//!                   snap/db
//!                   wal/
//!                   state/CURRENT, state-<n>/
//!            fixtures/
//!            restore/restore.json, and db or state/
//!            restore.part/, restore.new/
//!            quorate.next/, etcd/TAKEN, etcd/member/
//!            old-<time>/, damaged-<time>/
//! <wal-dir>/LOCK, IDENTITY, wal/
//!           quorate.next.log/, quorate.wal, etcd/
//!           old-<time>/, damaged-<time>/
//! ```

/// The directory with the files of a member, or of an etcd.
pub const MEMBER: &str = "member";

/// Locked while a process uses [`MEMBER`] or a separate log directory. Contains its pid.
pub const LOCK: &str = "LOCK";

/// The format, the feature level, the ids of the cluster and the member, the incarnation, and the location of the log.
pub const IDENTITY: &str = "IDENTITY";

/// The initial cluster, if the member has found it by discovery.
pub const DISCOVERED: &str = "DISCOVERED";

/// An empty file from `quoratectl member init`. It allows a member with self-repair to form a cluster.
pub const INIT: &str = "INIT";

/// An empty file that made the next start of release 0.8.0 force a new cluster. A member deletes it.
pub const CONTINUE_ALONE: &str = "CONTINUE_ALONE";

/// Shows that the data differs from that of the majority. It is empty, so that it can be created on a full disk.
pub const DIVERGED: &str = "DIVERGED";

/// The command that is being replayed, or in which the last replay has crashed.
pub const REPLAYING: &str = "REPLAYING";

/// The last entry that was ever applied.
pub const APPLIED: &str = "APPLIED";

/// etcd's directory for its [`DATABASE`]. A member keeps a placeholder there.
pub const SNAP: &str = "snap";

/// A file in the format of etcd's database, in [`SNAP`] or in [`RESTORE`].
pub const DATABASE: &str = "db";

/// The directory of the log.
pub const WAL: &str = "wal";

/// In [`MEMBER`], the directory of all states. In [`RESTORE`], a state that was rebuilt from a continuous backup.
pub const STATE: &str = "state";

/// Names the current state, such as `state-3`. Any other state is a snapshot that is being received, or is outdated.
pub const CURRENT: &str = "CURRENT";

/// Precedes the generation in the name of a state.
pub const STATE_PREFIX: &str = "state-";

/// The directory with the certificates of `--auto-tls`.
pub const FIXTURES: &str = "fixtures";

/// The directory of a restore that has succeeded. The member imports it, unless it has data.
pub const RESTORE: &str = "restore";

/// The member and the cluster that [`RESTORE`] is for.
pub const RESTORE_OPTIONS: &str = "restore.json";

/// The directory of a restore that is running or has failed. A reset leaves it, too. While it exists, the member forms
/// no empty cluster.
pub const UNFINISHED_RESTORE: &str = "restore.part";

/// The directory of `backup restore --prepare`. It is laid out like a data directory, but no member reads it.
pub const PREPARED_RESTORE: &str = "restore.new";

/// The data directory of a member that is taking over from an etcd, until the switch.
pub const TAKEOVER: &str = "quorate.next";

/// The same for a separate log directory.
pub const TAKEOVER_LOG: &str = "quorate.next.log";

/// The directory that keeps etcd's files after a takeover.
pub const ETCD_ARCHIVE: &str = "etcd";

/// Marks [`ETCD_ARCHIVE`], so that it is not taken over again.
pub const TAKEN: &str = "TAKEN";

/// Makes an etcd refuse a log directory after a takeover.
pub const ETCD_GUARD: &str = "quorate.wal";

/// Precedes the time in the name of a directory with files that self-repair has set aside.
pub const DAMAGED_PREFIX: &str = "damaged-";

/// The same for files that were set aside or copied for the operator, and for a restore that a member has refused.
pub const OLD_PREFIX: &str = "old-";

/// Such a copy until it is complete.
pub const INCOMPLETE_COPY: &str = "old-incomplete";
