//! Upkeep by the leader: removes expired items, and continues work that is too large for one log entry.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_dynamodb::{Command, Tables};

use super::super::{Client, Member};
use crate::tasks;

/// While items have a time to live, the leader compares its clock with those of the other members once per this many
/// checks, which is every ten seconds.
const CHECKS_PER_POLL: u32 = 40;

/// After this many steps, the upkeep stops, and the next check resumes it with a fresh time. Deleting a large table can
/// take minutes, and items of other tables expire meanwhile.
const STEPS_MAX: usize = 100;

/// The next command of the leader, if there is something to do.
fn next_command(tables: &Tables, unix_seconds: u64, clock_ms: u64) -> Option<Command> {
    if tables.next_expiry(unix_seconds).is_some_and(|at| at <= unix_seconds) {
        return Some(Command::expire(unix_seconds));
    }
    tables.has_work(clock_ms).then(Command::work)
}

impl Member {
    /// On the leader, starts the removal of expired items and continues unfinished work. Called several times per
    /// second.
    pub(in crate::member) fn maintain_dynamodb(self: &Arc<Self>, client: &Client) {
        let unix_seconds = self.redis.clock.unix_ms() / 1000;
        let (is_due, has_expiry) = {
            // Skipped while the state is locked; the next call is soon.
            let Some(state) = self.node.replica().state.try_read() else { return };
            let tables = state.dynamodb();
            *self.dynamodb.totals.lock() = tables.totals();
            (
                next_command(tables, unix_seconds, self.node.clock_ms()).is_some(),
                tables.next_expiry(unix_seconds).is_some(),
            )
        };
        let compares_clocks = has_expiry
            && self.dynamodb.checks.fetch_add(1, Relaxed).is_multiple_of(CHECKS_PER_POLL);
        let is_needed = (is_due || compares_clocks) && self.node.is_leader();
        if is_needed && !self.dynamodb.is_maintaining.swap(true, Relaxed) {
            let member = Arc::clone(self);
            let client = client.clone();
            tasks::spawn("dynamodb-upkeep", async move {
                member.run_dynamodb_upkeep(&client).await;
                member.dynamodb.is_maintaining.store(false, Relaxed);
            });
        }
    }

    /// Writes one log entry per step until there is nothing left to do, or [`STEPS_MAX`] is reached.
    async fn run_dynamodb_upkeep(&self, client: &Client) {
        // The time of the majority, so that items do not expire early if this member's clock is wrong.
        let unix_seconds = self.redis.clock.majority_unix_ms(&self.node).await / 1000;
        for _ in 0..STEPS_MAX {
            if !self.node.is_leader() {
                return;
            }
            let command = {
                let state = self.node.replica().state.read_async().await;
                next_command(state.dynamodb(), unix_seconds, self.node.clock_ms())
            };
            let Some(command) = command else { return };
            if self.write_dynamodb(client, &command).await.is_err() {
                return;
            }
            self.pause_maintenance().await;
        }
    }
}
