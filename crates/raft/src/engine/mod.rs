//! [`Engine`]: the running openraft instance, and what it knows about the log and the members.
//!
//! - `checkpoints`: makes the state durable and purges the log
//! - `log_reader`: reads entries for the layers above
//!
//! # Assumptions about openraft
//!
//! `Cargo.toml` pins openraft's version, because `raft` relies on behaviour that openraft does not promise. Check
//! each row before an upgrade, and then run `tests/long.sh sim mutants`.
//!
//! | openraft … | relied on in |
//! |---|---|
//! | takes the commit index from an empty append that the follower has made up | `replication/appends.rs` |
//! | saves a new leader's vote on such an append, too | `replication/appends.rs` |
//! | adopts the commit index of an append even if it refuses the entries | `replication/appends.rs` |
//! | sends its log from the start after a conflict at entry 0 | `replication/appends.rs` |
//! | campaigns, overriding the leader's lease, on a transfer that no leader has sent | `election/failover.rs` |
//! | begins every campaign after a timeout with a pre-vote | `election/campaigns.rs` |
//! | neither proposes nor sends heartbeats after a transfer, even if that fails | `health/divergence.rs` |
//! | keeps reporting a leader that has fallen silent | `election/leader_contact.rs` |
//! | waits for the leader's lease, and then for the election timeout | `options.rs` |
//! | renews that lease at its start only if the vote that it reads is committed | `log/store.rs` |
//! | refuses writes while the leader's lease has lapsed | `health/probes.rs` |
//! | saves a vote before it sends a response that mentions it | `read_index.rs` |
//! | handles calls in the order in which they were made | [`Engine::wait_queue_drained`] |
//! | postpones a purge while an append stream needs the entries | `engine/checkpoints.rs` |
//! | accepts a shorter log of a follower once for each `allow_next_revert` | `recovery/regression.rs` |
//! | sends heartbeats, and only those, through its heartbeat clients | `network/mod.rs` |
//! | panics on some malformed messages, which must not reach it | `peers/wire.rs` |

pub(super) mod checkpoints;
pub(super) mod log_reader;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{Instant as _, Raft, RaftMetrics};

use super::apply::state_machine::StateMachine;
use super::options::NodeOptions;
use super::peers::Peers;
use super::replica::Replica;
use super::types::{LogId, MemberRole, StoredMembership, TypeConfig};

/// This member's openraft instance, with the replica that it drives. The parts of a node share it.
pub(super) struct Engine {
    pub(super) raft: Raft<TypeConfig, StateMachine>,
    pub(super) replica: Arc<Replica>,
    pub(super) peers: Arc<Peers>,
    pub(super) member_id: u64,
    pub(super) options: NodeOptions,
    is_stopping: AtomicBool,
}

impl Engine {
    pub(super) fn new(
        raft: Raft<TypeConfig, StateMachine>,
        replica: Arc<Replica>,
        options: NodeOptions,
    ) -> Arc<Engine> {
        let peers = Arc::clone(&replica.peers);
        let member_id = peers.member_id();
        let is_stopping = AtomicBool::new(false);
        Arc::new(Engine { raft, replica, peers, member_id, options, is_stopping })
    }

    /// The minimum time that a follower waits for a leader before it campaigns.
    pub(super) fn election_timeout(&self) -> Duration {
        self.options.election_timeout
    }

    /// Index of the last applied entry.
    pub(super) fn applied_index(&self) -> u64 {
        self.replica.applied_index()
    }

    /// The highest index known to be committed.
    pub(super) fn committed_index(&self) -> u64 {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        metrics.local_committed.as_ref().map_or(0, |id| id.index())
    }

    /// Waits until openraft has processed every message that was sent to it so far.
    pub(super) async fn wait_queue_drained(&self) -> Result<(), Fatal<TypeConfig>> {
        self.raft.with_raft_state(|_| ()).await
    }

    /// All members, according to the last membership, committed or not.
    pub(super) fn members(&self) -> Vec<MemberRole> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let voters: Vec<u64> = membership.voter_ids().collect();
        let listed = |id| MemberRole { id, is_voter: voters.contains(&id) };
        membership.nodes().map(|(id, _)| listed(*id)).collect()
    }

    /// openraft's current membership, committed or not.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config)
    }

    /// The time within which this member hears from a majority, if each other voter takes `time_of`. `None` stands for
    /// a voter, or a majority, that is out of reach.
    pub(super) fn time_to_majority(
        &self,
        time_of: impl Fn(u64) -> Option<Duration>,
    ) -> Option<Duration> {
        let time_of =
            |id: &u64| if *id == self.member_id { Some(Duration::ZERO) } else { time_of(*id) };
        let mut longest = Duration::ZERO;
        // During a membership change, both the old and the new voters need a majority.
        for voters in self.membership().get_joint_config() {
            let mut times: Vec<Duration> = voters.iter().filter_map(time_of).collect();
            times.sort_unstable();
            longest = longest.max(*times.get(voters.len() / 2)?);
        }
        Some(longest)
    }

    /// How long a member that is `round_trip` away may seem silent to this leader, and still count as responding.
    ///
    /// That is an election timeout, unless a link is congested. openraft counts from when a heartbeat was sent, and
    /// sends the next only after the response, so a member that answers each of them seems silent for two round trips.
    pub(super) fn silence_max(&self, round_trip: Duration) -> Duration {
        self.election_timeout().max(3 * round_trip)
    }

    /// The members that have responded to this leader within [`Engine::silence_max`], and this member.
    pub(super) fn responding_members(&self, metrics: &RaftMetrics<TypeConfig>) -> BTreeSet<u64> {
        let answered = metrics.heartbeat.iter().flatten().filter(|(id, at)| {
            let silence_max = self.silence_max(self.peers.distances().round_trip(**id));
            at.as_deref().is_some_and(|at| at.elapsed() <= silence_max)
        });
        answered.map(|(id, _)| *id).chain([self.member_id]).collect()
    }

    /// The last entry that `follower` has acknowledged to this leader.
    pub(super) fn acknowledged_by(&self, follower: u64) -> Option<LogId> {
        last_acknowledged(&self.raft.metrics().borrow_watched(), follower)
    }

    /// Whether this member leads and `follower` has acknowledged entries of this cluster incarnation.
    pub(super) fn has_acknowledged(&self, follower: u64) -> bool {
        let acknowledged = self.acknowledged_by(follower);
        acknowledged
            .is_some_and(|acknowledged| self.replica.identifies_incarnation(acknowledged.index))
    }

    /// Stops openraft and waits until its last write is on disk, unless the disk is full or hangs.
    pub(super) async fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        // First make the log stop waiting for disk space, because openraft may be blocked on writing its vote.
        self.replica.log.begin_close();
        self.replica.disk.account.state.close();
        let shut_down = async {
            if let Err(error) = self.raft.shutdown().await {
                tracing::warn!(%error, "raft did not shut down cleanly");
            }
            // Save the committed position, so that a restart without a majority serves everything that was applied.
            // If this fails, the next leader supplies the position.
            drop(self.replica.log.flush().await);
        };
        // Both steps may wait for a flush. Giving up is as safe as a crash, because acknowledged writes are durable.
        if tokio::time::timeout(2 * self.election_timeout(), shut_down).await.is_err() {
            tracing::warn!("stopping before the last flush has completed; check the disk");
        }
    }

    /// Reports a failure of openraft. The storage failed or an invariant is broken, so the process must not continue.
    pub(super) fn report_failure(&self, fatal: &Fatal<TypeConfig>) {
        // `Fatal::Stopped` is a failure, too: openraft may report it in place of the state machine's error.
        if !self.is_stopping() {
            tracing::error!(%fatal, "raft failed; the member exits");
            self.replica.observer.fatal(&fatal.to_string());
        }
    }

    /// Whether the shutdown has begun. From then on, errors no longer exit the process.
    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}

/// The last entry that `follower` has acknowledged to this leader.
pub(super) fn last_acknowledged(metrics: &RaftMetrics<TypeConfig>, follower: u64) -> Option<LogId> {
    metrics.replication.as_ref()?.get(&follower).copied().flatten()
}
