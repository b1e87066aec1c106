//! Serves watchers whose next revision is compacted, from the history that retention rules keep.
//!
//! Such a read covers one range of keys, so watchers of the same range share it. A watcher that has passed the compact
//! revision catches up like any other. If its history has a gap, it is canceled.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_base::limits;
use quorate_storage::StorageError;
use quorate_tasks::clock;

use super::catch_up::{HistoryRead, HistorySource, WATCH_CHUNK_WATCHERS_MAX};
use super::event::Batch;
use super::group::Keys;
use super::hub::Inner;
use super::watcher::{Source, WatcherRef};

/// A plan reads no further range after this time, so that the events that it has read do not wait for a large range.
const PLAN_TIME_MAX: Duration = Duration::from_millis(20);

/// Watchers that share a read.
#[derive(Debug)]
pub(super) struct ReplayGroup {
    keys: Keys,
    with_prev: bool,
    /// The lowest next revision of the watchers.
    from: i64,
    watchers: Vec<WatcherRef>,
}

/// The reads for a number of watchers, beginning with the group of the one that has waited longest.
#[derive(Debug)]
pub(super) struct ReplayPlan(Vec<ReplayGroup>);

impl ReplayPlan {
    /// Performs the reads until they have yielded one chunk of events. The other groups are planned again. May block.
    pub(super) fn read(
        self,
        source: &dyn HistorySource,
    ) -> Result<Vec<(ReplayGroup, HistoryRead)>, StorageError> {
        let deadline = clock::now() + PLAN_TIME_MAX;
        let mut reads = Vec::new();
        let mut bytes = 0;
        for group in self.0 {
            let read = source.replay(group.keys.range(), group.from, group.with_prev)?;
            if let HistoryRead::Chunk { events, .. } = &read {
                let pairs = events.iter().flat_map(|it| [Some(&it.kv), it.prev_kv.as_ref()]);
                bytes += pairs.flatten().map(|pair| pair.len()).sum::<usize>();
            }
            reads.push((group, read));
            if bytes >= limits::WATCH_CHUNK_BYTES_MAX || clock::now() >= deadline {
                break;
            }
        }
        Ok(reads)
    }
}

impl Inner {
    /// Plans the reads for watchers that need the retained history.
    pub(super) fn plan_replay(&mut self) -> Option<ReplayPlan> {
        let registry = &self.registry;
        let is_ready = |slot: &u32| {
            let is_compacted = registry.watcher(*slot).source == Source::Retained;
            is_compacted && registry.has_room(*slot) && registry.can_catch_up(*slot)
        };
        let mut groups = Vec::new();
        let mut positions = BTreeMap::new();
        for slot in registry.unsynced.iter().filter(is_ready).take(WATCH_CHUNK_WATCHERS_MAX) {
            let watcher = registry.watcher(slot);
            let with_prev = watcher.options.prev_kv;
            let (at, lowest) = *positions.entry((&watcher.keys, with_prev)).or_insert_with(|| {
                let keys = watcher.keys.clone();
                groups.push(ReplayGroup {
                    keys,
                    with_prev,
                    from: watcher.next,
                    watchers: Vec::new(),
                });
                (groups.len() - 1, registry.lowest_companion(slot))
            });
            if watcher.next >= lowest {
                let group = &mut groups[at];
                group.from = group.from.min(watcher.next);
                group.watchers.push(watcher.at(slot));
            }
        }
        (!groups.is_empty()).then_some(ReplayPlan(groups))
    }

    pub(super) fn take_replays(&mut self, reads: Vec<(ReplayGroup, HistoryRead)>) {
        for (group, read) in reads {
            self.take_replay(&group, read);
        }
        self.registry.send_progress();
    }

    fn take_replay(&mut self, group: &ReplayGroup, read: HistoryRead) {
        let registry = &mut self.registry;
        let mut slots = registry.still_unsynced(&group.watchers);
        slots.iter().for_each(|slot| registry.unsynced.note_step(*slot));
        match read {
            HistoryRead::Chunk { events, next, compact } => {
                assert!(next > group.from, "a chunk must advance its watchers");
                for slot in &slots {
                    let watcher = registry.watcher_mut(*slot);
                    watcher.has_replayed = true;
                    if group.with_prev {
                        watcher.prev_after = 0;
                    }
                }
                // A replay loses no previous pairs.
                self.distribute_read(&[Batch::new(events)], &slots, next, 0);
                for slot in slots {
                    let watcher = self.registry.watcher_mut(slot);
                    if watcher.next > compact {
                        watcher.source = Source::Window;
                    }
                }
            }
            HistoryRead::TooLarge => {
                slots.retain(|slot| registry.watcher(*slot).next == group.from);
                for slot in slots {
                    registry.cancel_compacted(slot, group.from + 1, true);
                }
            }
            HistoryRead::Compacted { revision, oldest } => {
                assert!(oldest > group.from, "a refusal must concern a watcher");
                slots.retain(|slot| registry.watcher(*slot).next < oldest);
                for slot in slots {
                    let watcher = registry.watcher_mut(slot);
                    if watcher.next >= revision && !watcher.has_replayed {
                        // As in etcd, a watcher can start at the compact revision, and gets no previous pairs for it.
                        watcher.source = Source::Window;
                    } else {
                        registry.cancel_compacted(slot, revision, false);
                    }
                }
            }
        }
    }
}
