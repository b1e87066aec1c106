//! The size limits of DynamoDB tables and streams. Each command carries the limits in an *envelope* (the proposing
//! member's limits and wall clock), and `apply` enforces them.

use quorate_dynamodb::{Envelope, Error as Refusal, Write};

use super::{DynamoDbError, DynamoDbService};

/// A lack of disk space never lowers the limit for streams below this size, because trimming further would free almost
/// nothing.
const STREAM_BYTES_KEPT: u64 = 4 << 20;

/// Computes the size limit for streams, given their current size and the disk's `free_bytes`. The streams may grow
/// until they take as much space as is then still free. That leaves room for the log, for merging the streams' files,
/// and for the other APIs.
fn stream_bytes_for_disk(stream_bytes: u64, free_bytes: u64) -> u64 {
    stream_bytes.midpoint(free_bytes).max(STREAM_BYTES_KEPT)
}

impl DynamoDbService {
    /// This member's limit for the total size of all streams: `--quorate-dynamodb-stream-bytes`, or less if disk space
    /// is short. Updated several times per second.
    pub fn stream_bytes_max(&self) -> u64 {
        let known = *self.local.stream_bytes_max.lock();
        known.unwrap_or_else(|| self.update_stream_bytes_max(self.totals().stream_bytes))
    }

    /// Recomputes and returns the limit for streams. `stream_bytes` is their current size.
    pub(super) fn update_stream_bytes_max(&self, stream_bytes: u64) -> u64 {
        let disk = &self.node.disk;
        let for_disk = if disk.is_low() {
            STREAM_BYTES_KEPT
        } else {
            stream_bytes_for_disk(stream_bytes, disk.account.state.free_bytes())
        };
        let bytes_max = for_disk.min(self.local.options.stream_bytes_max);
        *self.local.stream_bytes_max.lock() = Some(bytes_max);
        bytes_max
    }

    fn is_full(&self) -> bool {
        self.totals().memory_bytes as u64 >= self.local.options.bytes_max
    }

    /// The envelope for a command that is proposed now.
    pub(super) fn envelope(&self) -> Envelope {
        Envelope {
            unix_ms: self.node.clocks.time_of_day.unix_ms(),
            stream_bytes_max: self.stream_bytes_max(),
            is_full: self.is_full(),
        }
    }

    /// Refuses a request that may add data if the tables have reached their memory limit. Item writes are not checked
    /// here, because `apply` refuses such a write if it makes an item larger.
    pub(super) fn check_room(&self, write: &Write) -> Result<(), DynamoDbError> {
        if write.needs_memory() && self.is_full() {
            return Err(Refusal::out_of_memory().into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_leave_as_much_space_as_they_take() {
        const MIB: u64 = 1 << 20;
        assert_eq!(stream_bytes_for_disk(0, 200 * MIB), 100 * MIB);
        assert_eq!(stream_bytes_for_disk(100 * MIB, 100 * MIB), 100 * MIB);
        assert_eq!(stream_bytes_for_disk(100 * MIB, 20 * MIB), 60 * MIB);
        assert_eq!(stream_bytes_for_disk(MIB, 0), STREAM_BYTES_KEPT);
        assert!(stream_bytes_for_disk(MIB, u64::MAX) > u64::MAX / 2, "the free space is unknown");
    }
}
