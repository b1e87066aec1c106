//! The way out of each refusal for time, memory, space or history.

use quorate_member::Remedy;

/// The refusals of the DynamoDB API.
pub const REMEDIES: &[Remedy] = &[
    Remedy::appended(
        "The request takes too long",
        "if it cannot be split, raise --quorate-command-time-limit",
    ),
    Remedy::appended(
        "the tables have reached their memory limit",
        "delete items, or raise --quorate-dynamodb-memory-bytes and, if the API's share is full, the members' memory",
    ),
    Remedy::logged("which the tables do not have", "delete data, or add memory"),
    Remedy::logged(
        "The members are short of memory",
        "write fewer items at a time, or give the members more memory",
    ),
    Remedy::logged(
        "the member is short of memory",
        "delete some data, or give the members more memory",
    ),
    Remedy::logged(
        "the response does not fit into the memory of this member",
        "request less at a time, or raise --quorate-client-memory-bytes",
    ),
    Remedy::appended("the disk of the cluster is full", "delete data, or enlarge the disks"),
    Remedy::appended("Too many expensive requests at once", "retry with a growing delay"),
    Remedy::appended(
        "etcdserver: too many requests",
        "retry with a growing delay, and check `quoratectl user limit`",
    ),
    Remedy::appended(
        "Too many transactions with a ClientRequestToken",
        "retry later, or delete items if the tables are full",
    ),
    Remedy::appended(
        "read past the oldest stream record",
        "continue at TRIM_HORIZON, and read sooner or raise --quorate-dynamodb-stream-bytes",
    ),
];
