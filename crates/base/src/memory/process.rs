//! The memory that the process has left. It limits the shares of the APIs, the writes in flight, and the clients.
//!
//! The sizes follow from the memory limit:
//!
//! - Data may take 13/16 of it, less 64 MiB, but at least 7/16. So a member with 256 MiB holds 144 MiB of data.
//! - The *reserve*, which large writes must leave free, is an eighth, at most 512 MiB. A small member keeps 3/16, up to
//!   48 MiB.
//! - The room for data shrinks, by up to half, if the measured memory would come within a *margin* of the reserve. The
//!   margin is 16 MiB or half the reserve, whichever is less.
//! - Small writes may use the reserve. A lock must leave 1/32 of the limit, at most 128 MiB, and other small writes
//!   twice that.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rustix::param::page_size;
use tokio::sync::Notify;

use crate::limits;

/// The maximum size of the *reserve*: the memory that writes must leave free for scripts, deletions and compactions. Up
/// to this maximum, the reserve is an eighth of the memory limit.
const RESERVE_BYTES_MAX: u64 = 512 << 20;

/// Some requests are served however little is free. A small member keeps this much for them, but at most 3/16.
const RESERVE_BYTES_MIN: u64 = 48 << 20;

/// The data leaves this much memory above the reserve, but at most half the reserve's size. It is for writes in flight
/// and the storage's backlog. Without it, a cache would start to evict only where writes are already refused.
const MARGIN_BYTES_MAX: u64 = limits::STORAGE_BACKLOG_BYTES_MAX as u64;

/// Writes that need no more than this may use most of the reserve, so that clients can still acquire locks.
pub const SMALL_WRITE_BYTES: u64 = 32 * 1024;

/// What a member needs besides its data, however small that is: code, caches, buffers of the log and the storage, and
/// peers. It counts as at most three eighths of the memory limit.
const FIXED_BYTES: u64 = 64 << 20;

/// The memory use of the process: the last measurement, plus the memory that writes have stored or reserved since then.
#[derive(Debug, Default)]
pub struct ProcessMemory {
    pub(super) limit: Option<u64>,
    /// Reads the resident memory.
    gauge: Option<fn() -> Option<u64>>,
    /// The last measurement, plus what writes have stored since.
    resident_bytes: AtomicU64,
    reserved_bytes: AtomicU64,
    released: Notify,
}

/// The memory for a write. Must be held until the write is applied.
#[derive(Debug)]
pub struct MemoryReservation {
    memory: Arc<ProcessMemory>,
    bytes: u64,
    kept_bytes: u64,
}

impl ProcessMemory {
    /// The memory of a process that may use `limit` bytes. Without a limit, nothing is measured or refused.
    pub fn new(limit: Option<u64>) -> Arc<ProcessMemory> {
        let gauge = limit.and(Some(anonymous_bytes as _));
        let memory = ProcessMemory { limit, gauge, ..ProcessMemory::default() };
        memory.measure();
        Arc::new(memory)
    }

    /// An estimate for another member, which may use `limit` bytes and has no data or clients.
    pub fn idle(limit: u64) -> ProcessMemory {
        let resident_bytes = (fixed_bytes(limit) / 2).into();
        ProcessMemory { limit: Some(limit), resident_bytes, ..ProcessMemory::default() }
    }

    /// A process that always has `resident_bytes` of `limit`.
    #[cfg(test)]
    pub(super) fn fixed(limit: u64, resident_bytes: u64) -> Arc<ProcessMemory> {
        let limit = Some(limit);
        let resident_bytes = resident_bytes.into();
        Arc::new(ProcessMemory { limit, resident_bytes, ..ProcessMemory::default() })
    }

    /// Measures the resident memory. Called several times per second, and around large allocations.
    pub fn measure(&self) {
        if let Some(bytes) = self.gauge.and_then(|read| read()) {
            self.resident_bytes.store(bytes, Relaxed);
        }
    }

    /// The memory that writes may still take.
    pub fn room_bytes(&self) -> u64 {
        self.left_bytes().saturating_sub(self.reserve_bytes())
    }

    /// The memory that is not in use, less a margin for what is allocated until the next measurement.
    pub fn free_bytes(&self) -> u64 {
        self.unused_bytes().saturating_sub(self.reserve_bytes() / 2)
    }

    /// The size to which the data may grow, given that it counts as `data_bytes` now.
    ///
    /// This is normally a fixed part of the limit. It is up to half less if the measured memory would come close to the
    /// reserve earlier, as with much history, fragmentation or many clients.
    pub fn data_bytes_max(&self, data_bytes: u64) -> u64 {
        let Some(limit) = self.limit else { return u64::MAX };
        let planned = limit / 16 * 13 - fixed_bytes(limit);
        let kept = self.reserve_bytes() + self.margin_bytes();
        let measured = self.unused_bytes().saturating_add(data_bytes).saturating_sub(kept);
        measured.clamp(planned / 2, planned)
    }

    pub(super) fn unused_bytes(&self) -> u64 {
        self.limit.map_or(u64::MAX, |limit| limit.saturating_sub(self.resident_bytes.load(Relaxed)))
    }

    /// Whether a write that needs `bytes` is small, and fits without a reservation.
    pub fn admits_small(&self, bytes: u64, may_be_lock: bool) -> bool {
        let eighth = self.limit.map_or(0, |limit| (limit / 8).min(RESERVE_BYTES_MAX));
        let kept_bytes = eighth / if may_be_lock { 4 } else { 2 };
        bytes <= SMALL_WRITE_BYTES && self.unused_bytes() > kept_bytes
    }

    /// Reserves `bytes` for a write. `kept_bytes` is the part that stays in use after the write. Returns `None` if
    /// there is not enough memory.
    ///
    /// `credit_bytes` is memory that other writes will release. Up to half of the reserve stands in for it.
    pub fn reserve(
        self: &Arc<Self>,
        bytes: u64,
        kept_bytes: u64,
        credit_bytes: u64,
    ) -> Option<MemoryReservation> {
        let credit_bytes = credit_bytes.min(self.reserve_bytes() / 2);
        let usable = self.limit.unwrap_or(u64::MAX) - self.reserve_bytes() + credit_bytes;
        let usable = usable.saturating_sub(self.resident_bytes.load(Relaxed));
        let add = |reserved: u64| reserved.checked_add(bytes).filter(|sum| *sum <= usable);
        self.reserved_bytes.try_update(Relaxed, Relaxed, add).ok()?;
        Some(MemoryReservation { memory: Arc::clone(self), bytes, kept_bytes })
    }

    /// The memory that writes in flight have reserved.
    pub fn reserved_bytes(&self) -> u64 {
        self.reserved_bytes.load(Relaxed)
    }

    /// Waits until a reservation has ended since the previous call. Only one task may wait at a time.
    pub async fn wait_released(&self) {
        self.released.notified().await;
    }

    /// The memory that full shares leave for writes in flight.
    pub fn margin_bytes(&self) -> u64 {
        MARGIN_BYTES_MAX.min(self.reserve_bytes() / 2)
    }

    fn left_bytes(&self) -> u64 {
        self.unused_bytes().saturating_sub(self.reserved_bytes.load(Relaxed))
    }

    fn reserve_bytes(&self) -> u64 {
        self.limit.map_or(0, |limit| {
            (limit / 8).clamp(RESERVE_BYTES_MIN.min(limit / 16 * 3), RESERVE_BYTES_MAX)
        })
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.memory.resident_bytes.fetch_add(self.kept_bytes, Relaxed);
        self.memory.reserved_bytes.fetch_sub(self.bytes, Relaxed);
        self.memory.released.notify_one();
    }
}

fn fixed_bytes(limit: u64) -> u64 {
    FIXED_BYTES.min(limit / 8 * 3)
}

/// The resident memory, excluding mapped files because the kernel can drop their pages.
fn anonymous_bytes() -> Option<u64> {
    let text = fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = text.split(' ').skip(1).map(|field| field.parse::<u64>().ok());
    let resident = pages.next()??;
    let shared = pages.next()??;
    Some(resident.saturating_sub(shared) * page_size() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn room_for_data_shrinks_with_the_measured_memory_but_only_by_half() {
        let memory = ProcessMemory::new(Some(256 * MIB));
        for (resident, expected) in [(130, 144), (200, 92), (256, 72)] {
            memory.resident_bytes.store(resident * MIB, Relaxed);
            assert_eq!(memory.data_bytes_max(100 * MIB), expected * MIB);
        }
    }

    /// Regression: a cache that had evicted down to its share still refused writes.
    #[test]
    fn full_share_leaves_room_for_writes() {
        let limit = 128 * MIB;
        let overhead = 50 * MIB;
        let data_bytes = ProcessMemory::fixed(limit, overhead).data_bytes_max(0);
        assert!(
            ProcessMemory::fixed(limit, overhead + data_bytes).reserve(8 * MIB, 0, 0).is_some()
        );
    }

    #[test]
    fn writes_share_the_room_and_small_ones_may_use_the_reserve() {
        let memory = ProcessMemory::new(Some(800 * MIB));
        memory.resident_bytes.store(400 * MIB, Relaxed);
        assert_eq!(memory.room_bytes(), 300 * MIB);
        assert!(memory.reserve(u64::MAX, 0, 0).is_none());
        let first = memory.reserve(200 * MIB, 50 * MIB, 0).unwrap();
        assert!(memory.reserve(200 * MIB, 0, u64::MAX).is_none());
        assert!(memory.reserve(150 * MIB, 0, 50 * MIB).is_some());
        drop(first);
        assert_eq!(
            memory.room_bytes(),
            250 * MIB,
            "what it has stored counts until it is measured"
        );

        memory.resident_bytes.store(750 * MIB, Relaxed);
        assert!(memory.reserve(MIB, 0, 0).is_none() && memory.admits_small(1000, true));
        assert!(!memory.admits_small(1000, false));
        memory.resident_bytes.store(780 * MIB, Relaxed);
        assert!(!memory.admits_small(1000, true));
    }
}
