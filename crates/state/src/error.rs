//! Refusals: the errors that are part of the replicated result.
//!
//! Every member refuses the same command with the same error, and a refused command changes nothing. Clients compare
//! error texts, so every error that also exists in etcd has etcd's text. The gRPC status codes are in
//! `crates/grpc/src/errors.rs`.

use quorate_data_model::Exceeded;

use super::auth::AuthError;
use super::copy::CopyError;

/// The reason why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request has no key.
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    /// `ignore_value` or `ignore_lease` for a key that does not exist; or an empty operation in a Txn.
    #[error("etcdserver: key not found")]
    KeyNotFound,
    /// `ignore_value` together with a value.
    #[error("etcdserver: value is provided")]
    ValueProvided,
    /// `ignore_lease` together with a lease.
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    /// A Txn with more than `--max-txn-ops` operations.
    #[error("etcdserver: too many operations in txn request")]
    TooManyOps,
    /// A Txn branch that could change a key twice.
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    /// An unknown sort order or target.
    #[error("etcdserver: invalid sort option")]
    InvalidSortOption,
    /// The revision is below the compact revision.
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    /// The revision is above the current one.
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRev,
    /// A downgrade is already in progress.
    #[error("etcdserver: cluster has a downgrade job in progress")]
    DowngradeInProcess,
    /// The lease does not exist.
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    /// A lease with this id already exists.
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    /// A TTL above nine billion seconds.
    #[error("etcdserver: too large lease TTL")]
    LeaseTtlTooLarge,
    /// The NOSPACE alarm is active, or the disk is almost full. Requests that add data are refused. Deletions and
    /// compactions are still accepted.
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    /// The tombstones of a deletion do not fit on the disk.
    #[error(
        "the disk is too full to record the deletion; compact at the current revision, then delete fewer keys at a \
         time and compact after each deletion"
    )]
    NoSpaceToDelete,
    /// The write does not fit into the members' memory.
    #[error("the member is short of memory; delete some data, or give the members more memory")]
    NoMemory,
    /// etcd's history has filled its share. Locks, deletions and compactions are still accepted.
    #[error(
        "etcd's history has filled its share of the memory; compact it, and shorten or remove --auto-compaction-retention"
    )]
    HistoryFull,
    /// The write would block all members for too long.
    #[error(
        "the transaction scans the same large range too often; use fewer ranges, or a transaction that only reads"
    )]
    TooExpensive,
    /// Other commands have used up the limits of the log entry. The request can be sent again.
    #[error("etcdserver: too many requests")]
    EntryFull,
    /// The CORRUPT alarm is active, because the members' data differ. Writes are refused until an operator has resolved
    /// the alarm.
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
    /// An error about users, roles or permissions.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// An error that concerns a copy of another cluster.
    #[error(transparent)]
    Copy(#[from] CopyError),
    /// The encoded request is larger than `--max-request-bytes`.
    #[error("etcdserver: request is too large")]
    RequestTooLarge,
    /// The user has recently sent another request with this id.
    #[error("the request id was already used for another request")]
    RequestIdReused,
    /// There is no room to keep the request id. The request can be sent again without an id.
    #[error("too many request ids; retry later, or without one")]
    TooManyRequestIds,
    /// The revision at the requested time is compacted, or has no timestamp.
    #[error(
        "the revision at that time is unknown: it was compacted, or written before times were recorded"
    )]
    TimeUnknown,
    /// A rollback to a revision below 1, or above the revision that the client has seen.
    #[error("the revision to restore must be between 1 and the revision that was seen")]
    RollbackRevision,
    /// A key has changed since the client previewed the rollback.
    #[error("a key of the range has changed in the meantime; nothing was rolled back")]
    RollbackOutdated,
    /// The rollback is larger than [`ROLLBACK_BYTES_MAX`](crate::ROLLBACK_BYTES_MAX).
    #[error(
        "the rollback is too large: the old and current pairs of the changed keys, plus 256 bytes for each key, \
         exceed 32 MiB; choose a narrower range"
    )]
    RollbackTooLarge,
    /// The keys of an import are out of order, or one occurs twice.
    #[error("the keys of an import must be in ascending order")]
    ImportOrder,
    /// Several guards of an import are ranges.
    #[error("only one guard of an import may be a range")]
    ImportRanges,
    /// The import is larger than [`BYTES_MAX`](crate::bulk::BYTES_MAX).
    #[error(
        "the import is too large: its keys and values, plus 256 bytes for each key, exceed 32 MiB"
    )]
    ImportTooLarge,
    /// The requested state would be incomplete because of a purge.
    #[error(
        "the state at that revision is incomplete: the history of a key in the range was purged"
    )]
    Purged,
    /// The size of a retention rule has ended the history of a key in the range. The text ends like that of
    /// [`RequestError::Compacted`], by which clients recognize lost history.
    #[error(
        "the size limit of a retention rule has ended the history of a key in the range before its period: required \
         revision has been compacted"
    )]
    Evicted,
    /// A rule without a period, or a rule or a purge with too long a key.
    #[error("retention needs a period of at least 1 s, and a key or prefix of at most 512 bytes")]
    RetentionInvalid,
    /// There is no room for another rule or purge.
    #[error(
        "retention is limited to 256 rules and about 256 purged ranges; use a shorter prefix that covers several"
    )]
    RetentionFull,
    /// No rule has this prefix.
    #[error("no retention rule has this prefix")]
    RetentionNotFound,
}

impl From<Exceeded> for RequestError {
    fn from(exceeded: Exceeded) -> RequestError {
        match exceeded {
            Exceeded::Steps => RequestError::TooExpensive,
            Exceeded::Scratch | Exceeded::Share => RequestError::NoMemory,
            Exceeded::Entry => RequestError::EntryFull,
            Exceeded::Disk => RequestError::NoSpace,
        }
    }
}
