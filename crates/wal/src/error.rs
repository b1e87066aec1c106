//! Why the log cannot be opened or written.
//!
//! Each message names the file, the problem and the remedy, because operators read it. The errors can be cloned,
//! because one failed flush is reported to every waiting caller.

use std::io;
use std::sync::Arc;

/// A failure of the log. Every such failure stops the member.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WalError {
    /// An operating system call failed. After a failed write or flush the log must not be used any more: the kernel may
    /// have dropped the dirty pages, so a retry could report success although data is lost.
    #[error("log: cannot {action} {file}: {source}")]
    Io {
        /// The attempted action, as a verb.
        action: &'static str,
        /// The file or directory.
        file: String,
        /// The error of the operating system.
        #[source]
        source: Arc<io::Error>,
    },
    /// Acknowledged data cannot be read back.
    #[error(
        "log segment {file} is damaged at byte {offset}: {what}. Acknowledged entries would be \
         lost, so this member does not start. Remove it from the cluster, delete its data \
         directory and add it again; a single member must be restored from a snapshot"
    )]
    Damaged {
        /// The damaged segment.
        file: String,
        /// Offset of the first unreadable bytes.
        offset: u64,
        /// Description of the damage.
        what: &'static str,
    },
    /// A segment is missing in the middle of the sequence.
    #[error(
        "log: segment {sequence} is missing before {file}. Put it back, or remove this member from \
         the cluster, empty its data directory and add it again"
    )]
    Missing {
        /// The first segment after the gap.
        file: String,
        /// Sequence number of the missing segment.
        sequence: u64,
    },
    /// A later release wrote this log.
    #[error(
        "log segment {file} has format {found}, but this release reads only up to {known}. Start the \
         release that wrote it, or a later one"
    )]
    NewerFormat {
        /// The segment.
        file: String,
        /// Its format version.
        found: u32,
        /// The newest format that this release reads.
        known: u32,
    },
    /// A later release added content without changing the format version. This release does not know the content and
    /// must not ignore it.
    #[error(
        "log segment {file} contains {what} at byte {offset} that this release does not know. Start \
         the release that wrote it, or a later one"
    )]
    NewerContent {
        /// The segment.
        file: String,
        /// Offset of the content.
        offset: u64,
        /// Description of the content.
        what: &'static str,
    },
    /// The newest segment is missing.
    #[error(
        "log segment {file} is missing. It was the newest one: without it, this member would \
         forget its vote and entries that it acknowledged. Put it back, or remove this member from \
         the cluster, empty its data directory and add it again; a single member must be restored \
         from a snapshot"
    )]
    NewestMissing {
        /// The segment.
        file: String,
    },
    /// The marker of the newest segment is missing.
    #[error(
        "log: {file} is missing. This empty file marks the newest segment, so later segments may be \
         missing, too. If you are sure that none is, create the file again; otherwise remove this \
         member from the cluster, empty its data directory and add it again"
    )]
    MarkerMissing {
        /// The marker, an empty file.
        file: String,
    },
    /// The log belongs to another cluster.
    #[error(
        "log segment {file} belongs to cluster {found:x}, but this member belongs to cluster {expected:x}. \
         Check --data-dir and --initial-cluster-token"
    )]
    OtherCluster {
        /// The segment.
        file: String,
        /// The cluster that wrote it.
        found: u64,
        /// This member's cluster.
        expected: u64,
    },
    /// The log belongs to another member of this cluster.
    #[error(
        "log segment {file} belongs to member {found:x}, but this is member {expected:x}. Check \
         --data-dir and --name"
    )]
    OtherMember {
        /// The segment.
        file: String,
        /// The member that wrote it.
        found: u64,
        /// This member.
        expected: u64,
    },
    /// An entry is larger than [`LOG_RECORD_BYTES_MAX`](super::LOG_RECORD_BYTES_MAX).
    #[error("log: an entry of {bytes} bytes is larger than the limit of {bytes_max} bytes")]
    TooLarge {
        /// Size of the entry.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// An appended entry would leave a gap or overwrite another one.
    #[error("log: entry {index} is out of order: the next entry must be {expected}")]
    OutOfOrder {
        /// The index of the refused entry.
        index: u64,
        /// The index that was expected.
        expected: u64,
    },
    /// A record has a valid checksum, but its payload cannot be decoded.
    #[error(
        "log: the {what} at index {index} has a valid checksum, but cannot be decoded: {reason}"
    )]
    Undecodable {
        /// The kind of record.
        what: &'static str,
        /// Its log index, or 0.
        index: u64,
        /// The decoder's error.
        reason: String,
    },
    /// The log was closed.
    #[error("log: closed")]
    Closed,
}

impl WalError {
    /// Wraps an operating system error on `file`.
    pub(super) fn io(action: &'static str, file: &str, source: io::Error) -> Self {
        Self::Io { action, file: file.to_owned(), source: Arc::new(source) }
    }
}

impl From<WalError> for io::Error {
    fn from(error: WalError) -> Self {
        Self::other(error)
    }
}
