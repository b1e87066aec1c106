//! Counters of the operations that this member has applied or read, including those inside Txns.
//!
//! The rules are etcd's: failed operations are not counted, and a Txn is counted as a transaction if it has performed
//! more than one operation.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use prost::encoding::{WireType, decode_key, decode_varint};
use quorate_state::{Event, EventKind, OpResult, Response, TxnResult};

use super::histograms::Histograms;
use super::usage::Usage;

/// Counters since the member started.
#[derive(Debug, Default)]
pub struct OperationCounts {
    /// Ranges read.
    pub ranges: AtomicU64,
    /// Keys put.
    pub puts: AtomicU64,
    /// Ranges deleted.
    pub deletes: AtomicU64,
    /// Transactions of more than one operation.
    pub txns: AtomicU64,
    /// Bytes of the keys and values that were put.
    pub put_bytes: AtomicU64,
    /// Records that were removed by compactions.
    pub compacted: AtomicU64,
    /// End of the last compaction, in seconds since the Unix epoch; 0 if there was none.
    pub compaction_last: AtomicU64,
    /// Entries that took longer to apply than `--warning-apply-duration`.
    pub slow_applies: AtomicU64,
    /// Proposals of this member's clients that failed, or whose client disconnected before the response.
    pub proposals_failed: AtomicU64,
    /// Reads of this member's clients that did not get a read index.
    pub read_indexes_failed: AtomicU64,
    /// Rounds of requests to the leader for a read index.
    pub read_rounds: AtomicU64,
    /// Read index requests that were retried within a round.
    pub slow_read_rounds: AtomicU64,
    /// Reads that were served by read rounds.
    pub reads_in_rounds: AtomicU64,
    /// Histograms of durations.
    pub histograms: Histograms,
    /// Writes by API and user.
    pub usage: Usage,
}

/// Counts a proposal as failed if it is dropped before it has a response.
pub(crate) struct PendingProposal<'a>(pub(crate) &'a OperationCounts);

impl PendingProposal<'_> {
    /// Marks the proposal as answered, so that it is not counted as failed.
    pub(crate) fn complete(self) {
        std::mem::forget(self);
    }
}

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        self.0.proposals_failed.fetch_add(1, Relaxed);
    }
}

/// The number of operations of each kind in a set of results.
#[derive(Default)]
struct OperationSum {
    ranges: u64,
    puts: u64,
    deletes: u64,
}

impl OperationSum {
    fn add(&mut self, answer: &OpResult) {
        match answer {
            OpResult::Range(_) => self.ranges += 1,
            OpResult::Put(_) => self.puts += 1,
            OpResult::DeleteRange(_) => self.deletes += 1,
            OpResult::Txn(answer) => self.add_txn(answer),
        }
    }

    fn add_txn(&mut self, answer: &TxnResult) {
        answer.operations.iter().for_each(|inner| self.add(&inner.result));
    }

    fn total(&self) -> u64 {
        self.ranges + self.puts + self.deletes
    }
}

impl OperationCounts {
    /// Counts the operations of applied commands.
    pub(crate) fn count_applied<'r>(&self, responses: impl Iterator<Item = &'r Response>) {
        let mut all = OperationSum::default();
        let mut txns = 0;
        for response in responses {
            let Response::Operation(answer) = response else { continue };
            let before = all.total();
            all.add(answer);
            txns += u64::from(all.total() - before > 1);
        }
        self.count(&all, txns);
    }

    /// Counts the bytes that applied commands have written.
    pub(crate) fn count_written(&self, events: &[Event]) {
        let puts = events.iter().filter(|event| event.kind == EventKind::Put);
        let bytes: u64 = puts.map(|event| event.key.len() as u64 + value_bytes(&event.kv)).sum();
        self.put_bytes.fetch_add(bytes, Relaxed);
    }

    /// Counts a Range.
    pub fn range_read(&self) {
        self.ranges.fetch_add(1, Relaxed);
    }

    /// Counts a read-only Txn.
    pub fn txn_read(&self, answer: &TxnResult) {
        let mut sum = OperationSum::default();
        sum.add_txn(answer);
        self.count(&sum, u64::from(sum.total() > 1));
    }

    fn count(&self, sum: &OperationSum, txns: u64) {
        let counters = [
            (&self.ranges, sum.ranges),
            (&self.puts, sum.puts),
            (&self.deletes, sum.deletes),
            (&self.txns, txns),
        ];
        for (counter, more) in counters {
            if more > 0 {
                counter.fetch_add(more, Relaxed);
            }
        }
    }
}

/// Length of the value in an encoded key-value pair.
fn value_bytes(mut kv: &[u8]) -> u64 {
    const VALUE: u32 = 5;
    while let Ok((field, kind)) = decode_key(&mut kv) {
        // The value of a numeric field, or the length of the bytes that follow.
        let Ok(number) = decode_varint(&mut kv) else { return 0 };
        if kind == WireType::LengthDelimited {
            if field == VALUE {
                return number;
            }
            kv = usize::try_from(number).ok().and_then(|length| kv.get(length..)).unwrap_or(&[]);
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_proto::mvccpb::KeyValue;
    use quorate_state::{DeleteRangeResult, PutResult, TxnOpResult};

    use super::*;

    #[test]
    fn value_bytes_reads_the_encoded_length() {
        let key = "a key".into();
        for value in ["", "1", &"x".repeat(1000)] {
            let pair = KeyValue {
                key: Clone::clone(&key),
                mod_revision: 1 << 40,
                value: value.to_owned().into(),
                lease: 7,
                ..KeyValue::default()
            };
            assert_eq!(value_bytes(&pair.encode_to_vec()), value.len() as u64);
        }
    }

    fn txn(answers: Vec<OpResult>) -> OpResult {
        let inner = |result| TxnOpResult { revision: 0, result };
        let operations = answers.into_iter().map(inner).collect();
        OpResult::Txn(TxnResult { succeeded: true, operations })
    }

    #[test]
    fn operations_in_txns_are_counted_individually() {
        let put = || OpResult::Put(PutResult::default());
        let delete = OpResult::DeleteRange(DeleteRangeResult::default());
        let counts = OperationCounts::default();
        let operations =
            [put(), txn(vec![put()]), txn(vec![delete, txn(vec![put()])]), txn(Vec::new())];
        let mut applied = operations.map(Response::Operation).to_vec();
        applied.push(Response::Compact);
        counts.count_applied(applied.iter());
        let seen = [&counts.ranges, &counts.puts, &counts.deletes, &counts.txns];
        assert_eq!(seen.map(|counter| counter.load(Relaxed)), [0, 3, 1, 1]);
    }
}
