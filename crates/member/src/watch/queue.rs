//! The delivery queue of a stream, and past events that are collected before they are queued.
//!
//! As in etcd, an unsynced watcher (one that is catching up) receives many revisions in one response. Its events are
//! read chunk by chunk. They are collected until the response is full, or until the watcher has reached its target
//! revision. The target is the hub's revision at the start of the collection.
//!
//! **Invariant:** a blocked stream (one whose queue is full) has no collected events. Collected events count towards
//! the size of the queue, but the client cannot read them, so they could keep the stream blocked forever.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use super::delivery::Delivery;
use super::event::{Events, SharedEvent};
use super::hub::{QueuedDelivery, Registry};
use super::watcher::{StreamSlot, WatcherRef};

/// The maximum number of past revisions in a watch response, as in etcd. Further revisions follow in the next response.
const WATCH_RESPONSE_REVISIONS_MAX: usize = 1000;

/// The maximum size of the past events that are collected for one stream, as a multiple of its queue size. The last chunk
/// may exceed it.
const WATCH_RESPONSE_QUEUES_MAX: usize = 3;

/// Approximate memory use of a delivery in addition to its events.
const DELIVERY_BYTES: usize = 96;

impl Registry {
    /// Collects past events on the keys of an unsynced watcher. `events` includes the events that the watcher filters
    /// out.
    ///
    /// The watcher's `next` must already be after these events.
    pub(super) fn add_past_events(&mut self, slot: u32, events: Vec<SharedEvent>) {
        let until = self.next;
        for event in events {
            let main = event.event().revision.main;
            let past_events = self.watcher(slot).past_events.as_ref();
            if past_events.is_some_and(|it| it.is_full(WATCH_RESPONSE_REVISIONS_MAX, main)) {
                self.flush_past_events(slot, main - 1);
            }
            let watcher = self.watcher_mut(slot);
            let at = watcher.stream;
            let passes = watcher.passes(&event);
            let bytes = watcher.past_events.get_or_insert_default().add(event, passes, until);
            self.stream_mut(at).bytes += bytes;
        }
        let watcher = self.watcher(slot);
        let Some(past_events) = &watcher.past_events else { return };
        let stream = self.stream(watcher.stream);
        let bytes_max = stream.bytes_max.saturating_mul(WATCH_RESPONSE_QUEUES_MAX);
        let is_full = stream.is_blocked || stream.bytes >= bytes_max;
        if is_full || watcher.next >= past_events.until() {
            self.flush_past_events(slot, watcher.next - 1);
        }
    }

    /// Queues the collected events of a watcher. They must include all of the watcher's events up to `revision`.
    ///
    /// The response header carries `revision`. etcd, in contrast, sends the store's current revision, even if it has
    /// not sent all events up to that revision yet. A client of etcd that resumes after the header's revision therefore
    /// misses those events.
    pub(super) fn flush_past_events(&mut self, slot: u32, revision: i64) {
        let events = self.take_past_events(slot);
        if !events.is_empty() {
            self.push_events(slot, revision, Events::Many(events));
        }
    }

    /// Removes and returns the collected events of a watcher.
    pub(super) fn take_past_events(&mut self, slot: u32) -> Vec<SharedEvent> {
        let watcher = self.watcher_mut(slot);
        let at = watcher.stream;
        let past_events = watcher.past_events.take();
        let (events, bytes) =
            past_events.map(|past_events| past_events.into_events()).unwrap_or_default();
        self.stream_mut(at).bytes -= bytes;
        events
    }

    /// Queues the collected events of all watchers of a stream, which has just become blocked.
    fn flush_all_past_events(&mut self, at: StreamSlot) {
        let stream = self.stream(at);
        if stream.unsynced > 0 {
            let slots: Vec<u32> = stream.ids.values().copied().collect();
            for slot in slots {
                self.flush_past_events(slot, self.watcher(slot).next - 1);
            }
        }
    }

    pub(super) fn push_events(&mut self, slot: u32, revision: i64, events: Events) {
        let watcher = self.watcher_mut(slot);
        watcher.is_quiet = false;
        let fragment = watcher.options.fragment;
        let watch_id = watcher.id;
        let stream = watcher.stream;
        let prev_after = watcher.prev_after;
        let watcher = Some(watcher.at(slot));
        let count = events.as_slice().len() as i64;
        self.counters.pending_events.fetch_add(count, Relaxed);
        let delivery = Delivery::Events { watch_id, revision, events, prev_after, fragment };
        self.push(stream, watcher, delivery);
    }

    pub(super) fn push(&mut self, at: StreamSlot, watcher: Option<WatcherRef>, delivery: Delivery) {
        let bytes = DELIVERY_BYTES + delivery.bytes();
        let stream = self.stream_mut(at);
        stream.queue.push_back(QueuedDelivery { watcher, bytes, delivery });
        stream.bytes += bytes;
        if let Some(waker) = stream.waker.take() {
            waker.wake();
        }
        if !stream.is_blocked && stream.bytes >= stream.bytes_max {
            stream.is_blocked = true;
            self.flush_all_past_events(at);
        }
    }

    pub(super) fn pop(&mut self, at: StreamSlot) -> Option<QueuedDelivery> {
        loop {
            let stream = self.stream_mut(at);
            let queued = stream.queue.pop_front()?;
            stream.bytes -= queued.bytes;
            if stream.queue.is_empty() {
                // Free the queue's memory, which an idle stream should not keep.
                stream.queue = VecDeque::new();
            }
            self.unblock(at);
            let count = queued.delivery.events();
            self.counters.pending_events.fetch_sub(count as i64, Relaxed);
            if queued.watcher.is_none_or(|watcher| self.exists(watcher)) {
                self.counters.events.fetch_add(count as u64, Relaxed);
                return Some(queued);
            }
        }
    }

    /// Unblocks a stream once its queue is at most half full.
    pub(super) fn unblock(&mut self, at: StreamSlot) {
        let stream = self.stream_mut(at);
        if stream.is_blocked && stream.bytes <= stream.bytes_max / 2 {
            stream.is_blocked = false;
            let is_behind = stream.unsynced > 0;
            let wants = stream.requested_progress.is_some();
            self.has_work |= is_behind;
            if wants {
                self.send_progress();
            }
        }
    }

    /// The approximate memory use of a stream: its watchers, plus its part of the queued events. An event's size is
    /// divided among the streams that hold it. The number of those streams is estimated from the first and the last
    /// delivery in the queue.
    pub(super) fn memory_bytes(&self, at: StreamSlot) -> usize {
        let stream = self.stream(at);
        let ends = stream.queue.front().into_iter().chain(stream.queue.back());
        let sharers = ends.filter_map(|queued| match &queued.delivery {
            Delivery::Events { events, .. } => events.as_slice().first().map(SharedEvent::sharers),
            Delivery::Progress { .. } | Delivery::Compacted { .. } => None,
        });
        let own = stream.queue.len() * DELIVERY_BYTES;
        stream.watcher_bytes + own + (stream.bytes - own) / sharers.min().unwrap_or(1)
    }

    pub(super) fn set_waker(&mut self, at: StreamSlot, waker: &Waker) {
        self.stream_mut(at).waker = Some(waker.clone());
    }
}
