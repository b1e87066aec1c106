//! The DynamoDB state that is local to this member, as opposed to the replicated tables.

use std::sync::atomic::{AtomicBool, AtomicU32};

use parking_lot::Mutex;
use quorate_dynamodb::Totals;

/// The DynamoDB state that is local to this member. Unlike the tables, it is not replicated.
#[derive(Default)]
pub(crate) struct LocalDynamoDbState {
    /// Statistics as of the last periodic maintenance check.
    pub(super) totals: Mutex<Totals>,
    /// The size limit for streams as of the last check; `None` until the limit is first needed.
    pub(super) stream_bytes_max: Mutex<Option<u64>>,
    /// Whether the maintenance task is running. It removes expired items and continues unfinished work.
    pub(super) is_maintaining: AtomicBool,
    /// The number of maintenance checks that ran while at least one item had a TTL.
    pub(super) checks: AtomicU32,
}
