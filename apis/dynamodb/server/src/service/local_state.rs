//! The DynamoDB state that is local to this member, as opposed to the replicated tables.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::metrics::DynamoDbRequests;

use parking_lot::Mutex;
use quorate_dynamodb::Totals;

/// The DynamoDB state that is local to this member. Unlike the tables, it is not replicated.
#[derive(Default)]
pub struct LocalDynamoDbState {
    pub(super) counts: Arc<DynamoDbRequests>,
    pub(super) options: DynamoDbOptions,
    /// Statistics as of the last periodic maintenance check.
    pub(super) totals: Mutex<Totals>,
    /// The size limit for streams as of the last check; `None` until the limit is first needed.
    pub(super) stream_bytes_max: Mutex<Option<u64>>,
    /// Whether the maintenance task is running. It removes expired items and continues unfinished work.
    pub(super) is_maintaining: AtomicBool,
}

impl LocalDynamoDbState {
    /// Creates the state of a member that has just started.
    pub fn new(options: DynamoDbOptions) -> Self {
        LocalDynamoDbState { options, ..Self::default() }
    }
}

/// The options of a member for DynamoDB's tables.
#[derive(Debug, Clone, Copy)]
pub struct DynamoDbOptions {
    /// `--quorate-dynamodb-memory-bytes`: above this size of the tables, requests that add data are refused.
    pub bytes_max: u64,
    /// `--quorate-dynamodb-stream-bytes`: above this size of all streams, old changes are removed.
    pub stream_bytes_max: u64,
    /// `--quorate-dynamodb-encrypted-and-backed-up`.
    pub is_encrypted_and_backed_up: bool,
}

impl Default for DynamoDbOptions {
    fn default() -> Self {
        DynamoDbOptions {
            bytes_max: u64::MAX,
            stream_bytes_max: u64::MAX,
            is_encrypted_and_backed_up: false,
        }
    }
}
