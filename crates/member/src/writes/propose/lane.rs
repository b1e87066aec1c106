//! Lanes: classes of commands that do not wait for each other in the queue.
//!
//! Lanes are throttled by the *backlog*: the data that a member has applied, but not yet written to its storage.
//! Followers report theirs with each heartbeat.
//!
//! | backlog | small writes | writes above 16 KiB, and slow scripts |
//! |---|---|---|
//! | from 8 MiB | 4 MiB/s | 256 KiB/s |
//! | from 12 MiB | 256 KiB/s | 256 KiB/s |
//! | 16 MiB | wait | wait |

use quorate_base::limits;

/// The maximum size of a small command.
pub(super) const SMALL_BYTES_MAX: usize = 16 * 1024;

/// The bits of a group's sequence number from this one on hold the number of its lane plus one.
const LANE_SHIFT: u32 = 52;

/// Where a command waits for its log entry. Members exchange the numbers.
///
/// The lanes are ordered from the most urgent to the most expensive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Renewals of leases and sessions. They get an entry at once.
    /// Without this lane, `leases_are_renewed_and_revoked_during_a_flood` fails.
    Renewal,
    /// As in etcd, revocations are urgent, so that an overloaded member can reduce its number of leases.
    /// Without this lane, `leases_are_renewed_and_revoked_during_a_flood` fails.
    Urgent,
    /// Commands whose apply time is proportional to their size.
    /// Without this lane, `renewals_and_small_writes_pass_large_and_expensive_ones` fails.
    Small,
    /// Like `Small`, but above `SMALL_BYTES_MAX`.
    /// Without this lane, `renewals_and_small_writes_pass_large_and_expensive_ones` fails.
    Large,
    /// Expensive commands that are evidently fast, such as the scripts and transactions of locks.
    /// Without this lane, `script_of_a_lock_passes_slow_scripts` fails.
    Brief,
    /// Expensive commands of connections whose recent ones were fast.
    /// Without this lane, `light_connection_passes_new_ones` fails.
    Light,
    /// All other expensive commands. Without this lane, `put_precedes_the_slow_commands_of_all_lanes` fails.
    Heavy,
}

impl Lane {
    pub(super) const ALL: [Lane; 7] = [
        Lane::Renewal,
        Lane::Urgent,
        Lane::Small,
        Lane::Large,
        Lane::Brief,
        Lane::Light,
        Lane::Heavy,
    ];

    /// The lane with which a group's `sequence` number is tagged.
    pub(super) fn of_sequence(sequence: u64) -> Option<Lane> {
        Lane::ALL.into_iter().find(|lane| *lane as u64 + 1 == sequence >> LANE_SHIFT)
    }

    /// Adds this lane to a group's `sequence` number.
    pub(super) fn tag(self, sequence: u64) -> u64 {
        debug_assert_eq!(sequence >> LANE_SHIFT, 0, "the bits for the lane are free");
        sequence | (self as u64 + 1) << LANE_SHIFT
    }

    /// Whether the commands are of a kind that may take long, depending on the state.
    pub(super) fn is_expensive(self) -> bool {
        matches!(self, Lane::Brief | Lane::Light | Lane::Heavy)
    }

    /// The rate to which the lane is throttled while the storage has `backlog_bytes` to write. This keeps the backlog
    /// below the limit at which `apply` stops for all clients. The rate is never 0, so that no lane starves.
    /// Without either rate, `backlog_limits_the_rate_of_writes` fails.
    pub(super) fn bytes_per_second(self, backlog_bytes: usize) -> Option<usize> {
        let quarters = backlog_bytes / (limits::STORAGE_BACKLOG_BYTES_MAX / 4);
        match (self, quarters) {
            // Leases are never throttled, and nothing is below half of the limit.
            (Lane::Renewal | Lane::Urgent, _) | (_, 0 | 1) => None,
            // Up to three quarters, the lanes that tend to store little keep a higher rate.
            (Lane::Small | Lane::Brief | Lane::Light, 2) => Some(4 * 1024 * 1024),
            _ => Some(256 * 1024),
        }
    }
}
