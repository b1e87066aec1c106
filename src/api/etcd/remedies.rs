//! The way out of each refusal for time, memory, space or history.
//!
//! etcd's own texts stay as they are, because its clients compare them as a whole. Quorate's clients take the word
//! "memory" in a `ResourceExhausted` to mean that a retry can succeed, so advice must not add it.

use quorate_grpc::Status;
use quorate_member::Remedy;

use super::Api;

/// Many clients do not report this, so the log may be the only sign that a program has stopped following its keys.
pub(super) const WATCH_COMPACTED: Remedy = Remedy::logged(
    "a watch was canceled as compacted",
    "its program must read the keys again, or be restarted; \
     quiet watches resume under a rule: see `quoratectl retention --help`",
);

/// The refusals of etcd's API.
pub const REMEDIES: &[Remedy] = &[
    WATCH_COMPACTED,
    Remedy::appended(
        "the transaction scans the same large range too often",
        "if it cannot be changed, raise --quorate-command-time-limit",
    ),
    Remedy::logged(
        "the member is short of memory",
        "delete some data, or give the members more memory",
    ),
    Remedy::logged(
        "the response does not fit into the memory of this member",
        "request less at a time, or raise --quorate-client-memory-bytes",
    ),
    Remedy::appended(
        "its response does not fit into the memory of this member",
        "read the keys separately instead of repeating it",
    ),
    Remedy::appended(
        "its response was too large to keep",
        "read the keys at that revision instead of repeating it",
    ),
    Remedy::logged("too many request ids", "retry later, or without a request id"),
    Remedy::logged(
        "etcdserver: too many requests",
        "retry with a growing delay; check `quoratectl user limit`, and the load in `quoratectl top`",
    ),
    Remedy::logged(
        "database space exceeded",
        "free disk space or, with the alarm NOSPACE, compact, defragment and disarm it, or raise --quota-backend-bytes",
    ),
    Remedy::logged(
        "the disk is too full to record the deletion",
        "compact at the current revision, then delete fewer keys at a time",
    ),
    Remedy::logged(
        "etcd's history has filled its share of the memory",
        "compact it, and shorten or remove --auto-compaction-retention",
    ),
    Remedy::logged(
        "mvcc: required revision has been compacted",
        "read at a later revision, or lengthen --auto-compaction-retention",
    ),
    Remedy::appended(
        "the revision at that time is unknown",
        "choose a later time, and keep more history with `quoratectl retention set`",
    ),
    // `quoratectl` recognizes this one by its last words, so the advice ends with them, too.
    Remedy::appended(
        "the history of a key in the range was purged",
        "choose a later revision, or a range without the key that was purged",
    ),
    // `quoratectl` compares this one as a whole, and prints the advice itself.
    Remedy::logged(
        "the size limit of a retention rule has ended the history",
        "choose a later revision, and keep more with --max-bytes of `quoratectl retention set`",
    ),
];

impl Api {
    /// Logs `status` if it is such a refusal, and adds its remedy.
    pub(super) fn with_remedy(&self, status: Status) -> Status {
        let refusals = &self.member.writes.refusals;
        // Imports into tables arrive through this API.
        let of_tables =
            || refusals.explain("dynamodb", quorate_dynamodb_server::REMEDIES, &status.message);
        let explained = match status.message.starts_with("Collection size exceeded") {
            true => of_tables(),
            false => refusals.explain("etcd", REMEDIES, &status.message),
        };
        match explained {
            Some(message) => Status { message: message.into(), ..status },
            None => status,
        }
    }
}
