//! Writes an entry to the log, locally or through the leader, and decides when a write is proposed twice.
//!
//! A command is proposed again in two cases, and only while its request has neither timed out nor been canceled:
//!
//! 1. **It reached no log** ([`WriteError::NotAppended`]), for example because there was no leader.
//!    [`Proposer::write_attempt`] sends the same group again.
//! 2. **Its entry was certainly lost** with its leader. After [`WriteError::Unknown`], [`Proposer::settle`] waits until
//!    this member has applied an entry of a later leader. No entry of the earlier leader can follow that one, so a
//!    group that is still pending will never be applied. Its commands return to the queue.
//!
//! In case of doubt, the command is left to be applied or to time out. Only the origin of a group proposes it again: a
//! leader tries a forwarded group once, and reports the result to the follower.
//!
//! **Invariant:** no command is applied twice.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use prost::Message;
use quorate_base::limits;
use quorate_proto::quorate::command::{Group, Proposal};
use quorate_raft::codec::offload;
use quorate_raft::{LeaderTerm, Node, SentWrite, WriteError, proposal};

use super::entry::QueuedCommand;
use super::{Attempt, PendingGroup, Proposer};
use crate::{Error, wall_clock};

/// How a write attempt has ended.
pub(super) enum Ending {
    /// Nothing is left to do: our group was written, has failed or has timed out, or the entry had none.
    Done,
    /// Our group may or may not be in a log. It is up to [`Proposer::settle`].
    Unsettled(UnsettledGroup),
}

/// This member's own group of commands, after a write attempt whose outcome is unknown.
pub(super) struct UnsettledGroup {
    group: Group,
    sent: SentWrite,
    deadline: Instant,
}

impl Proposer {
    /// Writes an attempt to the log, here or through the leader. Retries only if that is certainly safe.
    pub(super) async fn write_attempt(&self, node: &Node, mut attempt: Attempt) -> Ending {
        loop {
            let leader = node.leader_term().unwrap_or_default();
            // Refuse groups that were forwarded for another term. Their followers may consider them lost.
            if leader.term != attempt.term {
                complete_forwarded(&mut attempt, Err(WriteError::NotAppended));
                attempt.term = leader.term;
            }
            let sent = node.sending_to(leader);
            match self.write_once(node, leader, &mut attempt).await {
                Ok(()) => {
                    complete_forwarded(&mut attempt, Ok(()));
                    return Ending::Done;
                }
                // The entry is in no log, so it is safe to send our group again.
                Err(WriteError::NotAppended) => {
                    complete_forwarded(&mut attempt, Err(WriteError::NotAppended));
                    let Some(sequence) = attempt.local_sequence else { return Ending::Done };
                    self.mark_not_appended(sequence);
                    // Wait unless the leader has changed, or an immediate error would make this a busy loop.
                    if node.leader_term().unwrap_or_default() == leader {
                        node.wait_leader_change(limits::PROPOSE_RETRY).await;
                    }
                    if !self.prepare_retry(&mut attempt.proposal.groups[0]) {
                        return Ending::Done;
                    }
                }
                Err(WriteError::Unknown) => {
                    // The entry may be in a log, so sending it again could apply it twice.
                    complete_forwarded(&mut attempt, Err(WriteError::Unknown));
                    // Only our own group is left, if the entry had one.
                    let Some(group) = attempt.proposal.groups.pop() else { return Ending::Done };
                    let deadline = attempt.deadline;
                    return Ending::Unsettled(UnsettledGroup { group, sent, deadline });
                }
                Err(WriteError::Stopped) => {
                    complete_forwarded(&mut attempt, Err(WriteError::Stopped));
                    if let Some(sequence) = attempt.local_sequence {
                        self.fail(sequence, || Error::Stopped);
                    }
                    return Ending::Done;
                }
            }
        }
    }

    /// Writes an attempt to the log of `leader`.
    async fn write_once(
        &self,
        node: &Node,
        leader: LeaderTerm,
        attempt: &mut Attempt,
    ) -> Result<(), WriteError> {
        node.wait_may_propose(attempt.deadline).await;
        // Encode a large entry first, on another thread, so that its timestamp is fresh when it is appended.
        let mut encoded = None;
        if node.is_leader() {
            let level = node.level();
            encoded = offload::encode_if_large(level, &mut attempt.proposal, attempt.bytes).await?;
        }
        // Only a leader gets a timestamp.
        let mut timestamp_ms = node.clocks.wait_timestamp_ms(attempt.deadline).await;
        if timestamp_ms.is_some() && !node.has_leader() {
            // Refuse the write here. openraft would refuse it too, but if the request timed out before openraft
            // responded, the outcome would be unknown.
            return Err(WriteError::NotAppended);
        }
        // After a wait for other members, the timestamp is old, and this member may no longer lead.
        if timestamp_ms.is_some() && self.prepare(node, &mut attempt.proposal).await {
            timestamp_ms = node.clocks.wait_timestamp_ms(attempt.deadline).await;
        }
        let Some(time_unix_ms) = timestamp_ms else {
            return self.forward(node, leader, attempt).await;
        };
        attempt.proposal.time_unix_ms = time_unix_ms;
        attempt.proposal.time_of_day_ms = node.clocks.time_of_day_ms();
        let is_expensive = attempt.lane.is_expensive();
        attempt.proposal.limits =
            Some(self.limiter.for_entry(node, &attempt.proposal, attempt.bytes, is_expensive));
        // Front ends may change the proposal for this try. They learn the result below, in reverse order.
        let amendments = self.hooks.amend(node, &mut attempt.proposal);
        let in_flight = self.lease_changes.begin(&attempt.proposal);
        // Discard the encoded groups if front ends have changed them. That is rare.
        let encoded = encoded.filter(|_| amendments.is_empty());
        let level = node.level();
        let payload = encoded.and_then(|encoded| encoded.finish(level, &attempt.proposal));
        let payload = payload.unwrap_or_else(|| proposal::encode(level, &attempt.proposal));
        let written = node.write(leader, payload).await;
        drop(in_flight);
        for finish in amendments.into_iter().rev() {
            finish(written.is_ok(), &mut attempt.proposal);
        }
        written
    }

    /// Asks the other members for what `proposal` needs. Returns whether it had to wait for responses.
    async fn prepare(&self, node: &Node, proposal: &mut Proposal) -> bool {
        // The members have normally agreed on the time of day by now, unless this member became the leader right after
        // it started.
        let term = || node.leadership().term;
        let lacks_time =
            !node.clocks.time_of_day.is_agreed() && self.time_asked_term.load(Relaxed) != term();
        if lacks_time {
            wall_clock::agree(node).await;
            self.time_asked_term.store(term(), Relaxed);
        }
        self.hooks.prepare(node, proposal).await || lacks_time
    }

    /// Waits until our group is either applied or certainly lost, and queues its commands again if it is lost. This
    /// way, a leader failure only delays the clients' requests instead of failing them.
    pub(super) async fn settle(&self, node: &Node, unsettled: UnsettledGroup) {
        let UnsettledGroup { group, sent, deadline } = unsettled;
        // The outcome stays unknown at the deadline, or if a snapshot has skipped entries. The requests are then left to
        // time out.
        if !node.wait_settled(sent, deadline).await {
            return;
        }
        self.queue_again(group);
    }

    /// Queues the commands of a lost group again. Does nothing if the group was applied, because it is then no longer
    /// pending.
    pub(super) fn queue_again(&self, group: Group) {
        let Some(pending) = self.pending.lock().remove(&group.sequence) else { return };
        debug_assert!(!pending.is_not_appended, "`write_attempt` no longer retries the group");
        debug_assert_eq!(pending.slots.len(), group.commands.len(), "one slot for each command");
        let PendingGroup { lane, slots, connections, deadline, .. } = pending;
        let commands = group.commands.into_iter().zip(slots).zip(connections);
        let commands = commands.map(|((command, slot), connection)| QueuedCommand {
            bytes: command.encoded_len(),
            command,
            connection,
            slot,
            deadline,
        });
        self.queue.lock().put_back(lane, commands.collect());
        self.queued.notify_one();
    }

    /// Records that the last attempt did not append our group `sequence` to any log.
    pub(super) fn mark_not_appended(&self, sequence: u64) {
        if let Some(pending) = self.pending.lock().get_mut(&sequence) {
            pending.is_not_appended = true;
        }
    }

    /// Removes the commands of canceled calls from our `group`, and returns whether the rest may be written again.
    /// Returns false if its requests have timed out. Their clients may already have been told that the write is in no
    /// log, so it must not be written afterwards.
    pub(super) fn prepare_retry(&self, group: &mut Group) -> bool {
        let mut groups = self.pending.lock();
        let Some(pending) = groups.get_mut(&group.sequence) else { return false };
        debug_assert!(pending.is_not_appended, "only a group that is in no log is sent again");
        pending.is_not_appended = false;
        let mut canceled = Vec::new();
        for at in (0..pending.slots.len()).rev() {
            if pending.slots[at].is_canceled() {
                canceled.push(pending.slots.remove(at));
                pending.connections.remove(at);
                group.commands.remove(at);
            }
        }
        self.cancel(canceled);
        if group.commands.is_empty() {
            groups.remove(&group.sequence);
        }
        !group.commands.is_empty()
    }

    /// Forwards our group to `leader`. Groups that followers had forwarded to this member are rejected, so that the
    /// followers resend them.
    async fn forward(
        &self,
        node: &Node,
        leader: LeaderTerm,
        attempt: &mut Attempt,
    ) -> Result<(), WriteError> {
        complete_forwarded(attempt, Err(WriteError::NotAppended));
        match offload::encode_first_group(&mut attempt.proposal, attempt.bytes).await? {
            Some(group) => node.forward(group, leader, &attempt.applied, attempt.deadline).await,
            // The entry had only groups of followers.
            None => Err(WriteError::NotAppended),
        }
    }
}

/// Reports the result to each follower that has a group in the attempt, and removes those groups from the attempt.
fn complete_forwarded(attempt: &mut Attempt, result: Result<(), WriteError>) {
    // Our own group comes first, and stays.
    let own_groups = usize::from(attempt.local_sequence.is_some());
    attempt.proposal.groups.truncate(own_groups);
    for done in attempt.forwarded.drain(..) {
        // The receiver is gone if the follower gave up. It learns the outcome when it applies the entry.
        done.send(result).ok();
    }
}
