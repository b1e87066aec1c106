//! Returns outcomes, failures and timeouts to the requests that wait for them.
//!
//! A request gets at most one reply, because its slot is first removed from the queue or from the pending groups.

use std::time::Instant;

use quorate_raft::GroupId;
use quorate_state::Applied;

use super::entry::{QueuedCommand, Waiting};
use super::{PendingGroup, Proposer, TimedOut};
use crate::Error;
use crate::worker::{Reply, ReplySlot, WorkerMessage};

impl Proposer {
    /// Whether requests wait for the outcomes of a group.
    pub(crate) fn awaits(&self, group: GroupId) -> bool {
        self.is_own(group) && self.pending.lock().contains_key(&group.sequence)
    }

    /// Sends the outcomes of a group to the waiting requests, with one message per worker thread.
    pub(crate) fn complete(&self, group: GroupId, applied: Vec<Applied>) {
        if !self.is_own(group) {
            return;
        }
        // The group is no longer pending if its requests have timed out or failed.
        let Some(pending) = self.pending.lock().remove(&group.sequence) else { return };
        assert_eq!(pending.slots.len(), applied.len(), "one outcome for each command");
        self.queue.lock()[pending.lane].answering(group.sequence);
        pending.applied.notify_one();
        let outcomes = applied.into_iter().map(Ok);
        self.deliver(pending.slots.into_iter().zip(outcomes));
    }

    fn deliver(&self, replies: impl Iterator<Item = (ReplySlot, Reply)>) {
        let mut deliveries: Vec<Vec<_>> = self.workers.iter().map(|_| Vec::new()).collect();
        for (slot, reply) in replies {
            deliveries[slot.worker].push((slot.sender, reply));
        }
        for (worker, replies) in self.workers.iter().zip(deliveries) {
            if !replies.is_empty() {
                worker.send(WorkerMessage::Replies(replies));
            }
        }
    }

    /// Ends the requests of commands that were taken out because their calls are canceled.
    pub(super) fn cancel(&self, slots: Vec<ReplySlot>) {
        if !slots.is_empty() {
            self.deliver(slots.into_iter().map(|slot| (slot, Err(Error::Canceled))));
        }
    }

    /// Fails the requests of our group `sequence` if it is still pending.
    pub(super) fn fail(&self, sequence: u64, error: impl Fn() -> Error) {
        let pending = self.pending.lock().remove(&sequence);
        if let Some(pending) = pending {
            self.deliver(pending.slots.into_iter().map(|slot| (slot, Err(error()))));
        }
    }

    /// Fails all commands that have reached their deadline, with the result of `error`. Called several times per
    /// second. `awaits_outcomes` means that an expensive entry is being applied. In that case, commands that may
    /// already be in the log keep waiting.
    pub(crate) fn fail_timed_out(
        &self,
        now: Instant,
        awaits_outcomes: bool,
        error: impl Fn(TimedOut) -> Error,
    ) {
        let mut expired: Vec<(ReplySlot, TimedOut)> = Vec::new();
        {
            let mut pending = self.pending.lock();
            // Scan the whole map, because it is not ordered by deadline: a requeued command keeps its early deadline
            // but joins a later group.
            let is_expired = |_: &u64, group: &mut PendingGroup| {
                group.deadline <= now && (group.is_not_appended || !awaits_outcomes)
            };
            for (_, group) in pending.extract_if(.., is_expired) {
                let PendingGroup { slots, deadline, is_not_appended, .. } = group;
                let timed_out = |slot| (slot, TimedOut { deadline, is_not_appended });
                expired.extend(slots.into_iter().map(timed_out));
            }
        }
        let queued = self.queue.lock().take_timed_out(now, awaits_outcomes);
        for waiting in queued {
            // A forwarded group needs no reply: it was removed because its follower has given up.
            let Waiting::Local(QueuedCommand { slot, deadline, .. }) = waiting else { continue };
            expired.push((slot, TimedOut { deadline, is_not_appended: true }));
        }
        self.deliver(expired.into_iter().map(|(slot, timed_out)| (slot, Err(error(timed_out)))));
    }
}
