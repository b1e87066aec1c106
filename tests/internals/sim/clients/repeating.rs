//! etcd clients that send their writes with request ids, and retry them on other members.
//!
//! The history records all attempts of a write as one call. The checkers therefore require that the write took effect
//! once, and that the client got the response of that one execution. They require this even in runs with lost or
//! restored disks: those faults lose no committed entry, so the cluster still knows every request id.

use std::cell::Cell;
use std::time::Duration;

use quorate::pb::etcdserverpb::WatchCreateRequest;
use support::history::{Op, Outcome};
use support::workload::ClusterClient;

use crate::sim::machines::connection::{SimClient, SimWatch};

/// After this many retries the client gives up, and the outcome stays unknown. An attempt takes at most 16 s, so all
/// attempts are made well within the lifetime of a request id.
const REPETITIONS_MAX: u32 = 3;

/// One in this many successful writes is retried as if its response had been lost, because the injected faults alone
/// lose few responses.
const WRITES_PER_LOST_RESPONSE: u64 = 16;

/// A connection that retries writes with an unknown outcome, provided that its client uses request ids.
pub(crate) struct RepeatingClient {
    connection: SimClient,
    /// The number of ids used so far.
    ids: Cell<u64>,
}

impl RepeatingClient {
    pub(crate) fn new(connection: SimClient) -> RepeatingClient {
        RepeatingClient { connection, ids: Cell::new(0) }
    }

    /// Whether `op` gets an id. Only a third of the clients use ids, because deduplication would mask a bug where a
    /// member proposes a write twice.
    fn needs_id(&self, op: &Op) -> bool {
        let SimClient { world, client, .. } = &self.connection;
        let is_supported = !matches!(op, Op::Compact(_) | Op::KeepAlive(_));
        world.plan.seed % 3 == *client as u64 % 3 && op.writes() && is_supported
    }
}

impl ClusterClient for RepeatingClient {
    type Watch = SimWatch;

    fn now(&self) -> Duration {
        self.connection.now()
    }

    async fn sleep(&self, time: Duration) {
        self.connection.sleep(time).await;
    }

    async fn call(&self, op: Op) -> Outcome {
        if !self.needs_id(&op) {
            return self.connection.call(op).await;
        }
        let number = self.ids.replace(self.ids.get() + 1);
        let id = format!("{}-{number}", self.connection.client);
        let first = self.connection.call_with_id(op.clone(), Some(&id)).await;
        match &first {
            Outcome::Unknown(_) => {}
            Outcome::Ok(_) if number.is_multiple_of(WRITES_PER_LOST_RESPONSE) => {}
            Outcome::Ok(_) | Outcome::Refused(_) | Outcome::Unsent(_) => return first,
        }
        for repetition in 0..REPETITIONS_MAX {
            self.switch_member();
            self.sleep(self.connection.world.plan.election_timeout * repetition).await;
            let outcome = self.connection.call_with_id(op.clone(), Some(&id)).await;
            if outcome.reply().is_some() {
                return outcome;
            }
        }
        // Return the outcome of the first attempt. A refusal of a retry says nothing about the first attempt, which may
        // still take effect.
        first
    }

    fn watch(&self, request: WatchCreateRequest) -> SimWatch {
        self.connection.watch(request)
    }

    fn switch_member(&self) {
        self.connection.switch_member();
    }
}
