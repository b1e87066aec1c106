//! Progress notifications: on request for a whole stream, and periodically for idle watchers.
//!
//! **Invariant:** a progress notification for a revision is queued only after all events up to that revision are in the
//! stream's queue.

use super::delivery::Delivery;
use super::hub::Registry;
use super::watcher::{StreamSlot, Watcher};

/// The watch id of progress notifications for a whole stream, as in etcd.
const WHOLE_STREAM: i64 = -1;

/// The state of a watcher relative to its hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Position {
    Current,
    Behind,
    NotStarted,
}

impl Registry {
    /// Requests a progress notification for a whole stream. It is sent once the stream has received all events up to
    /// `revision`.
    pub(super) fn request_progress(&mut self, at: StreamSlot, revision: i64) {
        let stream = self.stream_mut(at);
        // As in etcd, a stream without watchers reports no progress.
        if stream.ids.is_empty() {
            return;
        }
        match &mut stream.requested_progress {
            // Keep the first request's revision. Otherwise a client that keeps asking would keep raising the target,
            // and might never get a response.
            Some((_, last)) => *last = revision,
            none => {
                *none = Some((revision, revision));
                self.progress.push(at);
            }
        }
        self.send_progress();
    }

    /// Called for a new watcher that starts at revision `from`. Removes the queued progress notifications for that or a
    /// later revision, and requests progress again. That watcher's events are not queued yet, so the notifications
    /// would overtake them.
    pub(super) fn withdraw_progress(&mut self, at: StreamSlot, from: i64) {
        let stream = self.stream_mut(at);
        let mut bytes = 0;
        let mut withdrawn = None;
        stream.queue.retain(|queued| match queued.delivery {
            Delivery::Progress { watch_id: WHOLE_STREAM, revision } if revision >= from => {
                bytes += queued.bytes;
                withdrawn = Some(revision);
                false
            }
            _ => true,
        });
        stream.bytes -= bytes;
        self.unblock(at);
        if let Some(revision) = withdrawn {
            self.request_progress(at, revision);
        }
    }

    /// Sends progress to the streams whose requests can be answered.
    pub(super) fn send_progress(&mut self) {
        if self.progress.is_empty() {
            return;
        }
        let waiting = std::mem::take(&mut self.progress);
        for at in waiting {
            let revision = self.next - 1;
            let wanted = self.stream(at).requested_progress.filter(|(_, last)| *last > revision);
            match self.progress_of(at) {
                Position::Behind => {
                    self.progress.push(at);
                    continue;
                }
                Position::Current => {
                    let delivery = Delivery::Progress { watch_id: WHOLE_STREAM, revision };
                    self.push(at, None, delivery);
                }
                Position::NotStarted => {
                    self.stream_mut(at).requested_progress = None;
                    continue;
                }
            }
            self.stream_mut(at).requested_progress = wanted.map(|(_, last)| (last, last));
            self.progress.extend(wanted.map(|_| at));
        }
    }

    fn progress_of(&self, at: StreamSlot) -> Position {
        let stream = self.stream(at);
        let wanted = stream.requested_progress.map_or(0, |(first, _)| first);
        if stream.ids.is_empty() {
            return Position::NotStarted;
        }
        if stream.unsynced > 0 || stream.is_blocked || self.next <= wanted {
            return Position::Behind;
        }
        let positions = stream.ids.values().map(|slot| self.position(self.watcher(*slot)));
        positions.max().unwrap_or(Position::NotStarted)
    }

    /// Whether the watcher's stream has received all events below the hub's `next`.
    fn position(&self, watcher: &Watcher) -> Position {
        if watcher.start >= self.next {
            // As in etcd, no progress is reported before a watcher's start revision.
            Position::NotStarted
        } else if watcher.is_canceled || watcher.is_synced && watcher.next <= self.next {
            Position::Current
        } else {
            Position::Behind
        }
    }

    /// Sends progress to idle watchers that requested it.
    pub(super) fn tick(&mut self, at: StreamSlot) {
        let stream = self.stream(at);
        if stream.is_blocked {
            return;
        }
        let slots: Vec<u32> = stream.ids.values().copied().collect();
        let revision = self.next - 1;
        for slot in slots {
            let watcher = self.watcher(slot);
            if !watcher.options.progress_notify || watcher.is_canceled {
                continue;
            }
            if watcher.is_quiet && self.position(watcher) == Position::Current {
                let watch_id = watcher.id;
                let watcher = Some(watcher.at(slot));
                self.push(at, watcher, Delivery::Progress { watch_id, revision });
            }
            self.watcher_mut(slot).is_quiet = true;
        }
    }
}
