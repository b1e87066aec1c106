//! Maintenance on the leader: removes expired items, and continues work that is too large for one log entry.
//!
//! Streams are the exception: any member, not just the leader, trims them when they exceed that member's own limit. The
//! reason is that a follower's disk may be the only one that is short of space.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_dynamodb::{Command, Tables, Totals};
use quorate_member::{Client, wall_clock};
use quorate_tasks as tasks;

use super::DynamoDbService;

/// Maintenance stops after this many steps, and the next check resumes it with a fresh reading of the clock. This
/// matters because deleting a large table can take minutes, during which items of other tables expire.
const STEPS_MAX: usize = 100;

/// The next maintenance command for the leader to propose; `None` if there is nothing to do.
fn next_command(tables: &Tables, unix_seconds: u64, clock_ms: u64) -> Option<Command> {
    if tables.next_expiry(unix_seconds).is_some_and(|at| at <= unix_seconds) {
        return Some(Command::expire(unix_seconds));
    }
    tables.has_work(clock_ms).then(Command::work)
}

impl DynamoDbService {
    /// Whether this member has to trim streams. This applies to followers as well as to the leader.
    fn must_trim_streams(&self, tables: &Tables) -> bool {
        let bytes = tables.stream_bytes();
        bytes > 0 && bytes > self.stream_bytes_max()
    }

    /// On the leader, starts the removal of expired items and continues unfinished work. Called several times per
    /// second.
    pub(super) fn maintain(self: &Arc<Self>, client: &Client) {
        let unix_seconds = self.node.clocks.time_of_day.unix_ms() / 1000;
        let (is_due, must_trim, totals) = {
            // Skip this check if the state is locked. The next check follows soon.
            let Some(state) = self.node.state.try_read() else { return };
            let tables = state.dynamodb();
            (
                next_command(tables, unix_seconds, self.node.clocks.now_ms()).is_some(),
                self.must_trim_streams(tables),
                tables.totals(),
            )
        };
        *self.local.totals.lock() = totals;
        if totals != Totals::default() {
            self.update_stream_bytes_max(totals.stream_bytes);
        }
        let is_needed = must_trim || (is_due && self.node.is_leader());
        if is_needed && !self.local.is_maintaining.swap(true, Relaxed) {
            let service = Arc::clone(self);
            let client = client.clone();
            tasks::spawn("dynamodb-upkeep", async move {
                service.run_upkeep(&client).await;
                service.local.is_maintaining.store(false, Relaxed);
            });
        }
    }

    /// Writes one log entry per step until there is nothing left to do, or [`STEPS_MAX`] is reached.
    async fn run_upkeep(&self, client: &Client) {
        // Compare the clocks again, so that items do not expire early if they have just been set back.
        wall_clock::agree(&self.node).await;
        let unix_seconds = self.node.clocks.time_of_day.unix_ms() / 1000;
        for _ in 0..STEPS_MAX {
            let command = {
                let state = self.node.state.read_async().await;
                let tables = state.dynamodb();
                let due = || next_command(tables, unix_seconds, self.node.clocks.now_ms());
                let due = self.node.is_leader().then(due).flatten();
                // To trim streams, any command will do: its envelope has the limit.
                due.or_else(|| self.must_trim_streams(tables).then(Command::work))
            };
            let Some(command) = command else { return };
            let command = command.with_envelope(Some(self.envelope()));
            if self.write(client, &command).await.is_err() {
                return;
            }
            self.member.maintenance.pause_maintenance().await;
        }
    }
}
