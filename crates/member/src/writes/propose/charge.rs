//! Charges clients for the time that their commands took to apply. That decides their next turn and their lane.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_proto::quorate::command::{Group, Proposal};
use quorate_raft::{EntryUsage, GroupId};

use super::Proposer;
use super::entry::{self, THIS_MEMBER};
use super::lane::Lane;
use super::queue::SLOW;
use crate::time_slice::Connection;

/// After a slow command, this many of a connection's commands must be fast before it returns to `Lane::Light`.
/// Without probation, `light_connection_passes_those_that_are_often_slow` fails.
const PROBATION_COMMANDS: u8 = 8;

impl Proposer {
    /// Charges the senders of an applied entry for what it has used.
    /// Without the charge, `users_get_equal_time_however_many_connections_they_have` fails.
    pub(crate) fn charge(&self, proposal: &Proposal, usage: &EntryUsage) {
        let lanes = proposal.groups.iter().map(|group| self.lane_of_group(group));
        // An entry without groups only carries a timestamp.
        let Some(lane) = lanes.max() else { return };
        let mut queue = self.queue.lock();
        queue.applied(lane, usage.command_times().count(), usage.took, usage.stored_bytes);
        // Skip the accounting for cheap commands while no client waits for a turn.
        if !lane.is_expensive() && !queue[lane].turns.is_contended() {
            return;
        }
        let pending = self.pending.lock();
        let mut times = usage.command_times();
        let mut elapsed = Duration::ZERO;
        for &Group { origin, epoch, sequence, ref commands } in &proposal.groups {
            let is_own = self.is_own(GroupId { origin, epoch, sequence });
            let member = if is_own { THIS_MEMBER } else { origin };
            // Only the origin of a group knows its connections.
            let own = pending.get(&sequence).filter(|_| is_own);
            for (at, (command, took)) in commands.iter().zip(&mut times).enumerate() {
                let connection = own.and_then(|own| own.connections.get(at)?.as_deref());
                // Do not charge a large command again: it has paid for its bytes. Further time is incidental, such as
                // an eviction that it triggered, and could delay the connection's next write until that times out.
                // Without this exception, `large_write_that_was_slow_by_chance_keeps_its_turn` fails.
                if lane != Lane::Large {
                    queue[lane].turns.charge(&entry::path(command, member, connection), took);
                }
                elapsed += took;
                let Some(Connection { probation, .. }) = connection else { continue };
                if took >= SLOW {
                    probation.store(PROBATION_COMMANDS, Relaxed);
                } else if lane.is_expensive() && elapsed < SLOW {
                    // A fast command shortens the probation only early in an entry. Later, it may have been deferred.
                    // Without that condition, `light_connection_passes_those_that_were_deferred` fails.
                    probation.store(probation.load(Relaxed).saturating_sub(1), Relaxed);
                }
            }
        }
    }
}
