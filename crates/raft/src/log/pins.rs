//! Retains (*pins*) log entries for members that are receiving a snapshot, until those members have caught up.
//!
//! The receiver of a snapshot continues with the entries that follow the snapshot. If the transfer takes so long that
//! these entries are purged, the member needs another snapshot, and may never catch up while writes continue. So the
//! entries are pinned during the transfer, and afterwards for as long as the member's lag keeps shrinking. etcd instead
//! keeps the entries for a fixed 30 seconds, whether or not that is enough.
//!
//! **Invariant:** an unreachable member does not pin the log for long. The pin starts when the receiver accepts the
//! first frame, and ends when the call fails or the member's lag stops shrinking. So a dead member never fills the
//! leader's disk. A slow member cannot fill it either, because [`LogPins::release_all`] removes all pins when the log
//! gets too long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use quorate_base::limits;
use quorate_tasks::clock;
use tokio::sync::Notify;

/// The members for which log is retained.
#[derive(Debug, Default)]
pub(crate) struct LogPins {
    receivers: Mutex<Receivers>,
}

#[derive(Debug, Default)]
struct Receivers {
    last_number: u64,
    by_number: BTreeMap<u64, Receiver>,
}

#[derive(Debug)]
enum Receiver {
    /// The member is receiving a snapshot that ends at entry `end`. Notifying `canceled` cancels the transfer.
    Receiving { end: u64, canceled: Arc<Notify> },
    /// The member has installed the snapshot and continues with the log.
    CatchingUp(CatchUp),
}

/// The progress of a member after its snapshot.
#[derive(Debug)]
struct CatchUp {
    member: u64,
    /// The last entry of its snapshot.
    begin: u64,
    /// The number of missing entries when the member last made progress.
    behind: u64,
    since: Instant,
}

impl CatchUp {
    /// Records that the member lacks `behind` entries at `now`. Returns false if it has made no progress for too long.
    fn is_gaining(&mut self, behind: u64, now: Instant) -> bool {
        // Progress means that the gap has shrunk by at least a tenth, so that the member catches up in finite time.
        if behind < self.behind - self.behind / 10 {
            self.behind = behind;
            self.since = now;
        }
        now.saturating_duration_since(self.since) < limits::SNAPSHOT_CATCHUP_TIME
    }
}

impl LogPins {
    /// The index up to which the log may be purged at `now`, at most `upto`. `last` is the log's last entry, `matched`
    /// returns the last entry that a member has acknowledged.
    pub(crate) fn purgeable(
        &self,
        upto: u64,
        last: u64,
        now: Instant,
        matched: impl Fn(u64) -> Option<u64>,
    ) -> u64 {
        let mut purgeable_index = upto;
        self.receivers.lock().by_number.retain(|_, receiver| {
            let last_received = match receiver {
                Receiver::Receiving { end, .. } => *end,
                Receiver::CatchingUp(catch_up) => {
                    let matched = matched(catch_up.member).unwrap_or(0).max(catch_up.begin);
                    // Drop the pin once the member is past the entries to purge, or has stopped gaining.
                    if matched >= upto || !catch_up.is_gaining(last.saturating_sub(matched), now) {
                        return false;
                    }
                    matched
                }
            };
            purgeable_index = purgeable_index.min(last_received);
            true
        });
        purgeable_index
    }

    /// Removes all pins and cancels the transfers that depend on them. Returns false if there are none.
    pub(crate) fn release_all(&self) -> bool {
        let receivers = std::mem::take(&mut self.receivers.lock().by_number);
        for receiver in receivers.values() {
            if let Receiver::Receiving { canceled, .. } = receiver {
                canceled.notify_one();
            }
        }
        !receivers.is_empty()
    }

    /// Prepares the transfer of a snapshot that ends at entry `end`. The log is not pinned until
    /// [`SnapshotTransfer::begin`] is called.
    pub(crate) fn transfer(self: &Arc<Self>, member: u64, end: u64) -> Arc<SnapshotTransfer> {
        let pins = Arc::clone(self);
        let canceled = Arc::default();
        Arc::new(SnapshotTransfer { pins, member, end, number: Mutex::new(None), canceled })
    }
}

/// The transfer of a snapshot. It ends when the last handle is dropped.
#[derive(Debug)]
pub(crate) struct SnapshotTransfer {
    pins: Arc<LogPins>,
    member: u64,
    end: u64,
    /// The key of this transfer in [`Receivers::by_number`], once it has begun.
    number: Mutex<Option<u64>>,
    canceled: Arc<Notify>,
}

impl SnapshotTransfer {
    /// Pins the log. Called once the receiver has accepted a frame.
    pub(crate) fn begin(&self) {
        self.number.lock().get_or_insert_with(|| {
            let mut receivers = self.pins.receivers.lock();
            receivers.last_number += 1;
            let number = receivers.last_number;
            let receiver =
                Receiver::Receiving { end: self.end, canceled: Arc::clone(&self.canceled) };
            receivers.by_number.insert(number, receiver);
            number
        });
    }

    /// Completes once the log after the snapshot is no longer retained.
    pub(crate) async fn canceled(&self) {
        self.canceled.notified().await;
    }

    /// Records that the receiver has installed the snapshot and continues with the log.
    pub(crate) fn installed(&self) {
        let Some(number) = *self.number.lock() else { return };
        if let Some(receiver) = self.pins.receivers.lock().by_number.get_mut(&number) {
            let member = self.member;
            let begin = self.end;
            let since = clock::now();
            *receiver = Receiver::CatchingUp(CatchUp { member, begin, behind: u64::MAX, since });
        }
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        let Some(number) = *self.number.get_mut() else { return };
        let receivers = &mut self.pins.receivers.lock().by_number;
        // A failed transfer loses its pin. After an installation, the pin stays while the member catches up.
        if let Some(Receiver::Receiving { .. }) = receivers.get(&number) {
            receivers.remove(&number);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    const MEMBER: u64 = 7;
    const CATCHUP_TIME: Duration = limits::SNAPSHOT_CATCHUP_TIME;

    /// A running transfer of a snapshot that ends at entry 100.
    fn started(pins: &Arc<LogPins>) -> Arc<SnapshotTransfer> {
        let transfer = pins.transfer(MEMBER, 100);
        transfer.begin();
        transfer
    }

    /// The pin of a member that has installed its snapshot.
    fn installed() -> Arc<LogPins> {
        let pins = Arc::new(LogPins::default());
        started(&pins).installed();
        pins
    }

    /// For a log of 1000 entries, how many of the first 900 may be purged if the member has acknowledged `matched`.
    fn purgeable_index(pins: &LogPins, matched: u64, now: Instant) -> u64 {
        pins.purgeable(900, 1000, now, |member| (member == MEMBER).then_some(matched))
    }

    #[test]
    fn log_is_pinned_from_first_frame() {
        let pins = Arc::new(LogPins::default());
        let transfer = pins.transfer(MEMBER, 100);
        assert_eq!(purgeable_index(&pins, 0, clock::now()), 900, "no frame was taken");
        transfer.begin();
        transfer.begin();
        assert_eq!(purgeable_index(&pins, 0, clock::now() + 100 * CATCHUP_TIME), 100);
        drop(transfer);
        assert_eq!(purgeable_index(&pins, 0, clock::now()), 900, "a broken transfer pins nothing");
    }

    /// Regression: the log was retained for 30 s, no matter how much the member had to catch up.
    #[test]
    fn log_is_pinned_while_receiver_gains() {
        let pins = installed();
        let mut now = clock::now();
        for (matched, has) in [(0, 100), (200, 200), (300, 300), (400, 400), (800, 800)] {
            assert_eq!(purgeable_index(&pins, matched, now), has);
            now += CATCHUP_TIME - Duration::from_millis(1);
        }
        assert_eq!(purgeable_index(&pins, 950, now), 900, "it needs none of these entries");
        assert_eq!(purgeable_index(&pins, 800, now), 900, "the pin was removed");
    }

    #[test]
    fn stuck_receiver_loses_pin() {
        for matched in [100, 189] {
            let pins = installed();
            let now = clock::now();
            assert_eq!(purgeable_index(&pins, 0, now), 100);
            assert_eq!(purgeable_index(&pins, matched, now + CATCHUP_TIME / 2), matched);
            assert_eq!(
                purgeable_index(&pins, matched, now + CATCHUP_TIME),
                900,
                "progress below a tenth does not count"
            );
        }
    }

    #[test]
    fn release_cancels_transfer() {
        let pins = installed();
        let transfer = started(&pins);
        assert!(transfer.canceled().now_or_never().is_none());
        assert!(pins.release_all());
        assert!(transfer.canceled().now_or_never().is_some());
        transfer.installed();
        assert_eq!(purgeable_index(&pins, 0, clock::now()), 900);
        assert!(!pins.release_all(), "there are no pins left");
    }
}
