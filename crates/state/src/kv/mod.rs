//! The etcd keyspace: reads, writes, transactions and history.
//!
//! - `check`: validation that needs only the request.
//! - `key_range`, `event`: basic types.
//! - `write`: the write transaction. `count`: what it will use of its entry's limits.
//! - `txn`: the compares and branches of a Txn. `txn_read`: Txns that only read.
//! - `bulk`: imports, which write more keys than a Txn can.
//! - `partial`: large deletions, whose records are committed in several batches.
//! - `range`, `encoded_kvs`: reads in bounded steps.
//! - `prefetch`: announces reads of uncached values.
//! - `entry_reads`: the reads from the storage that an entry needs.
//! - `creation`: the first and the last created key of a range.
//! - `history`: events of past revisions, for watchers.
//! - `change_list`: lists the changes of a range with their authors. `rollback`: undoes changes. Both use `key_scan`.
//! - `hash`: the checksum by which members are compared.

pub mod bulk;
pub(crate) mod change_list;
pub mod check;
pub(crate) mod count;
pub(crate) mod creation;
pub(crate) mod encoded_kvs;
pub(crate) mod entry_reads;
pub(crate) mod event;
pub mod hash;
pub mod history;
pub mod key_range;
pub(crate) mod key_scan;
pub(crate) mod partial;
mod prefetch;
pub mod range;
pub(crate) mod rollback;
pub mod txn;
pub(crate) mod txn_read;
pub(crate) mod write;
