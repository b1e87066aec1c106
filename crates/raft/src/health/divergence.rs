//! What a member does when the [comparison](crate::replica::comparison) finds a difference.
//!
//! Every member logs it. A member that has diverged records that in its data directory, so that it outlasts a restart.
//! If the member is taken out, it also steps down here. The other consequences are conditions elsewhere:
//!
//! | a member that is taken out … | in |
//! |---|---|
//! | neither campaigns nor accepts a transfer, but votes and appends unless it has forked | `election/` |
//! | sends no entries or snapshots | `network/`, `service.rs` |
//! | accepts no snapshot, because the majority may be the wrong side | `service.rs` |
//! | is not promoted | `membership/changes.rs` |
//! | serves no clients, and may repair itself | the server's `clients.rs` and `repair.rs` |

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use quorate_base::metrics;
use quorate_proto::quorate::peer::Disagreement;
use quorate_tasks as tasks;

use super::HealthMonitor;
use crate::election::voters::{Voter, Voters, readiest};
use crate::peers::health::Problem;
use crate::replica::comparison::Divergence;
use crate::replica::member_list::list_members;

const MANUAL: &str = "See \"Members have different data\" in docs/troubleshooting.md";

impl HealthMonitor {
    /// The members whose digests differ, according to the leader; `None` if it knows of no difference.
    pub fn disagreement(&self) -> Option<Disagreement> {
        self.engine.replica.comparison.watch_disagreement().borrow().clone()
    }

    /// Whether `member` is taken out. Only the leader knows that of the other members.
    pub fn is_taken_out(&self, member: u64) -> bool {
        if member == self.engine.member_id {
            return self.engine.replica.comparison.is_taken_out();
        }
        self.engine.peers.health().report_of(member).is_taken_out()
    }

    /// Completes once this member is taken out. Returns the cause and the remedy, for clients and operators.
    pub async fn wait_taken_out(&self) -> String {
        self.engine.replica.comparison.wait_taken_out().await;
        format!(
            "{}, so it serves no data. Replace it, and keep its data directory: quoratectl member \
             replace {:x} --peer-urls=URL tells how. {MANUAL}",
            Problem::Diverged,
            self.engine.member_id
        )
    }

    /// Records and logs whether this member has diverged, and steps down if it is taken out. Never returns.
    pub(crate) async fn handle_divergence(self: Arc<Self>) {
        let mut changes = self.engine.replica.comparison.watch_divergence();
        let mut is_first = true;
        loop {
            let divergence = changes.borrow_and_update().clone();
            match divergence {
                Some(Divergence::Found { majority, index, last_equal_index }) => {
                    self.take_out(&majority).await;
                    let majority = self.describe(&majority).await;
                    tracing::error!(
                        majority,
                        index,
                        last_equal_index,
                        "{}. {MANUAL}",
                        Problem::Diverged
                    );
                }
                Some(Divergence::Forked { leader, index }) => {
                    self.take_out(&[leader]).await;
                    let leader = self.describe(&[leader]).await;
                    tracing::error!(
                        leader,
                        index,
                        "{}: it has committed other entries than the leader. {MANUAL}",
                        Problem::Diverged
                    );
                }
                Some(Divergence::Recorded) => {
                    tracing::error!(
                        "{}, as was found before this start. {MANUAL}",
                        Problem::Diverged
                    );
                }
                None if is_first => {}
                None => {
                    self.record_divergence(false).await;
                    tracing::info!("this member agrees with the majority again");
                }
            }
            is_first = false;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Logs each disagreement that the leader finds, and records it for the metrics. Never returns.
    pub(crate) async fn log_disagreements(self: Arc<Self>) {
        let mut changes = self.engine.replica.comparison.watch_disagreement();
        // The sender lives as long as `self`.
        while changes.changed().await.is_ok() {
            let Some(disagreement) = changes.borrow_and_update().clone() else { continue };
            let Disagreement { members, has_majority, last_equal_index } = disagreement;
            // Self-repair may end the disagreement before the next scrape.
            let names = self.names().await;
            let found = metrics::Disagreement::new(&members, names, has_majority, last_equal_index);
            self.engine.peers.metrics().last_disagreement.observe(found);
            let members = self.describe(&members).await;
            let which = match has_majority {
                true => "these differ from the majority",
                false => "no majority is known to agree, so all continue to serve",
            };
            tracing::error!(
                members,
                last_equal_index,
                "members have different data: {which}. {MANUAL}"
            );
        }
    }

    /// Acts on the finding that this member differs from the `majority`.
    async fn take_out(&self, majority: &[u64]) {
        if self.engine.replica.comparison.is_taken_out() {
            self.step_down(majority).await;
        }
        self.record_divergence(true).await;
    }

    /// Gives up the leadership, if this member has it, in favour of one of the `majority`.
    ///
    /// Even if no successor takes over, a transfer ends this member's proposals and heartbeats for good. openraft keeps
    /// calling it the leader until it has voted for another, so the view is updated here.
    async fn step_down(&self, majority: &[u64]) {
        let metrics = self.engine.raft.server_metrics().borrow_watched().clone();
        self.view.publish(&metrics);
        if !metrics.state.is_leader() {
            return;
        }
        let voters = Voters::of(&self.engine);
        let successors = voters.successors(self.engine.member_id);
        let successors: Vec<Voter> =
            successors.filter(|voter| majority.contains(&voter.id)).collect();
        if let Some(target) = readiest(&successors).or(majority.first().copied()) {
            tracing::warn!(
                to = format!("{target:x}"),
                "{}; transferring leadership",
                Problem::Diverged
            );
            self.elections.begin_transfer(target).await;
        }
    }

    async fn record_divergence(&self, has_diverged: bool) {
        let state_dir = Arc::clone(&self.engine.replica.state_dir);
        let recorded = tasks::spawn_blocking(move || {
            state_dir.set_diverged(has_diverged).map_err(io::Error::other)
        });
        if let Err(error) = recorded.await.unwrap_or_else(|panic| Err(io::Error::other(panic))) {
            // After a restart, the next comparison gives the same result.
            tracing::error!(%error, "cannot record in the data directory whether this member has diverged");
        }
    }

    /// The names of all members, by id.
    async fn names(&self) -> BTreeMap<u64, String> {
        let members = list_members(&*self.engine.replica.state.read_async().await);
        members.into_iter().map(|member| (member.id, member.name)).collect()
    }

    /// The names and ids of the members `ids`.
    async fn describe(&self, ids: &[u64]) -> String {
        let names = self.names().await;
        let describe = |id: &u64| match names.get(id) {
            Some(name) if !name.is_empty() => format!("{name} ({id:x})"),
            _ => format!("{id:x}"),
        };
        ids.iter().map(describe).collect::<Vec<_>>().join(", ")
    }
}
