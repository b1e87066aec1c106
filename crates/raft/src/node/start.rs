//! Starts a [`Node`]: recovers openraft, builds each part from those below it, and spawns their tasks.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{Raft, RaftLogReader};
use quorate_state::State;
use quorate_tasks as tasks;
use tokio::sync::mpsc;

use super::Node;
use super::clocks::Clocks;
use super::feature_level::LevelRaiser;
use crate::apply::crashing_entry::EntryStatus;
use crate::apply::state_machine::StateMachine;
use crate::election::Elections;
use crate::election::campaigns::Campaigns;
use crate::election::leadership::LeaderView;
use crate::election::votes::resume_election_timer;
use crate::engine::Engine;
use crate::engine::checkpoints::Checkpointer;
use crate::engine::log_reader::LogReader;
use crate::health::{HealthMonitor, supervise};
use crate::log::{LogStore, PurgePoint};
use crate::membership::Membership;
use crate::membership::empty_disk::is_blank;
use crate::network::Network;
use crate::options::{NodeOptions, StartError, raft_config};
use crate::peers::{Forwarder, Peers};
use crate::read_index::ReadIndex;
use crate::recovery::Recovery;
use crate::recovery::regression::{Conflict, ConflictReporter};
use crate::replica::comparison::Comparison;
use crate::replica::sole_member::SoleMember;
use crate::replica::{Replica, ReplicaParts};
use crate::replication::appends::Follower;
use crate::replication::early_commit::Announcer;
use crate::types::StoredMembership;
use crate::types::term::with_level;
use crate::{Observer, StateDir};

/// What a [`Node`] is built from.
pub struct NodeParts {
    /// The opened log.
    pub log: LogStore,
    /// The opened state.
    pub state: State,
    /// Holds the state on disk, and stages snapshots.
    pub state_dir: Arc<dyn StateDir>,
    /// The other members.
    pub peers: Arc<Peers>,
    /// Receives what is applied.
    pub observer: Arc<dyn Observer>,
    /// Whether this member has started before, or has imported data.
    pub has_data: bool,
    /// Since when this member has listened for calls without getting one from a leader.
    pub leaderless_since: Instant,
    /// What this member reports to other members about an entry that crashes members.
    pub entry_status: Arc<EntryStatus>,
}

impl Node {
    /// Recovers the node and starts it on the current runtime.
    ///
    /// # Errors
    /// If the configuration is invalid, or openraft finds that log and state do not match.
    pub async fn start(options: NodeOptions, parts: NodeParts) -> Result<Arc<Node>, StartError> {
        let config = Arc::new(raft_config(&options)?);
        let NodeParts { log, state, state_dir, peers, observer, has_data, entry_status, .. } =
            parts;
        let first_campaign_at = resume_election_timer(&log, &options, parts.leaderless_since);
        let member_id = peers.member_id();
        let sole_member = track_sole_member(&log, member_id).await?;
        let delays_campaign = has_data && log.is_sole_voter(member_id);
        let is_founded = AtomicBool::new(!is_blank(&log));
        let comparison =
            Comparison::new(member_id, state_dir.has_diverged(), options.serves_diverged);
        let replica = Replica::new(ReplicaParts {
            state,
            state_options: options.state_options,
            log: log.clone(),
            observer,
            state_dir,
            peers: Arc::clone(&peers),
            comparison: Arc::new(comparison),
            sole_member,
        });

        // openraft's network shares these with the parts, so they exist before openraft does.
        let purge_point = Arc::new(PurgePoint::default());
        let (conflict_reporter, conflicts) = ConflictReporter::new();
        let comparison = Arc::clone(&replica.comparison);
        let campaigns = Arc::new(Campaigns::new(log.clone(), comparison, options.election_timeout));
        let announcer = Arc::new(Announcer::new(log.clone(), Arc::clone(&peers)));
        let network =
            Network::new(&replica, &purge_point, conflict_reporter, &campaigns, &announcer);

        let skip_entry = options.skip_entry.as_ref();
        let machine = StateMachine::open(Arc::clone(&replica), &entry_status, skip_entry).await?;
        let versions = Arc::clone(&peers);
        let start = Box::pin(Raft::new(member_id, config, network, log, machine));
        let raft = with_level(move || versions.level(), start).await;
        let raft = raft.map_err(|fatal| StartError(fatal.to_string()))?;
        let recovered = raft.with_raft_state(|state| state.membership_state.effective().clone());
        let recovered = recovered.await.map_err(|fatal| StartError(fatal.to_string()))?;
        replica.sole_member.membership_recovered(&recovered);

        let engine = Engine::new(raft, replica, options);
        let view = LeaderView::new(&engine);
        let elections =
            Elections::new(&engine, &view, campaigns, delays_campaign, first_campaign_at);
        let health = HealthMonitor::new(&engine, &view, &elections);
        let read_index = ReadIndex::new(&engine, &view, &announcer);
        let node = Arc::new(Node {
            state: Arc::clone(&engine.replica.state),
            disk: Arc::clone(&engine.replica.disk),
            log: LogReader { engine: Arc::clone(&engine) },
            clocks: Clocks::new(&engine.replica, &view),
            membership: Membership::new(&engine, &view, &elections, &read_index),
            recovery: Recovery::new(&engine, &view, &purge_point),
            follower: Follower::new(&engine, &view),
            forwarder: Forwarder::new(peers),
            is_founded,
            elections,
            health,
            engine,
            view,
            read_index,
            announcer,
        });
        spawn_tasks(&node, purge_point, conflicts);
        Ok(node)
    }
}

/// Creates the [`SoleMember`], and subscribes it to the votes and memberships in `log`.
async fn track_sole_member(log: &LogStore, member_id: u64) -> Result<Arc<SoleMember>, StartError> {
    let sole_member = Arc::new(SoleMember::new(member_id));
    sole_member.set_term_at_start(saved_term(log).await?);
    let observer_of_votes = Arc::clone(&sole_member);
    log.set_vote_hook(Box::new(move |vote| observer_of_votes.voted(vote)));
    let observer_of_members = Arc::clone(&sole_member);
    log.set_membership_hook(Box::new(move |stored| observer_of_members.membership_changed(stored)));
    Ok(sole_member)
}

/// The term of the vote that was saved before this start.
async fn saved_term(log: &LogStore) -> Result<u64, StartError> {
    let vote = log.clone().read_vote().await.map_err(|error| StartError(error.to_string()))?;
    Ok(vote.map_or(0, |vote| vote.leader_id.term.0))
}

fn spawn_tasks(
    node: &Arc<Node>,
    purge_point: Arc<PurgePoint>,
    conflicts: mpsc::UnboundedReceiver<Conflict>,
) {
    let Node { engine, elections, health, membership, recovery, .. } = &**node;
    tasks::spawn("raft-status", monitor_raft(Arc::clone(node)));
    tasks::spawn("leader-contact", Arc::clone(elections).monitor_leader_contact());
    tasks::spawn_dedicated("health", Arc::clone(health).run());
    tasks::spawn("supervise", supervise(Arc::clone(health)));
    tasks::spawn("divergence", Arc::clone(health).handle_divergence());
    tasks::spawn("disagreements", Arc::clone(health).log_disagreements());
    tasks::spawn("failover", Arc::clone(elections).fail_over());
    tasks::spawn("probes", Arc::clone(health).probe_links());
    tasks::spawn("checkpoints", Checkpointer { engine: Arc::clone(engine), purge_point }.run());
    tasks::spawn("enable-elections", Arc::clone(elections).enable_elections());
    tasks::spawn("stale-disk", Arc::clone(recovery).stop_on_stale_disk());
    tasks::spawn("removal", Arc::clone(recovery).record_removal());
    tasks::spawn("acknowledged", Arc::clone(recovery).track_acknowledged());
    tasks::spawn("copied-disk", Arc::clone(recovery).yield_to_original());
    tasks::spawn("log-regressions", Arc::clone(recovery).handle_log_regressions(conflicts));
    tasks::spawn("feature-level", LevelRaiser { node: Arc::clone(node) }.run());
    tasks::spawn("membership", Arc::clone(membership).maintain());
    tasks::spawn("removal-check", Arc::clone(membership).detect_removal());
    if let Some(skip) = &engine.options.skip_entry {
        tasks::spawn("purge-crashing-entry", Arc::clone(recovery).purge_crashing_entry(skip.index));
    }
}

/// Passes openraft's view of members and leadership on to the parts, and exits the process if openraft fails.
async fn monitor_raft(node: Arc<Node>) {
    let mut metrics = node.engine.raft.server_metrics();
    let mut running = node.engine.raft.metrics();
    let mut published = None;
    loop {
        let mut now = metrics.borrow_and_update().clone();
        // Ignore this field, or every append on a follower would wake all tasks that watch the leadership.
        now.last_leader_contact = None;
        if published.as_ref() != Some(&now) {
            update_peers(&node, &now.membership_config);
            node.engine.replica.comparison.set_role(now.state.is_leader(), &now.membership_config);
            if now.state.is_leader() {
                node.peers().removed_members().confirm();
            }
            node.view.publish(&now);
            published = Some(now);
        }
        let fatal = running.borrow_and_update().running_state.clone().err();
        if let Some(fatal) = fatal {
            return node.engine.report_failure(&fatal);
        }
        if metrics.changed().await.is_err() {
            let fatal = running.borrow_watched().running_state.clone().err();
            return node.engine.report_failure(&fatal.unwrap_or(Fatal::Stopped));
        }
    }
}

/// Updates the connections to the members of `membership`.
fn update_peers(node: &Node, membership: &StoredMembership) {
    let members = membership.nodes().map(|(id, member)| (*id, member.peer_urls.as_slice()));
    node.peers().set_voters(membership.voter_ids());
    for changed in node.peers().set_members(members) {
        node.read_index.confirmations.close(changed);
    }
}
