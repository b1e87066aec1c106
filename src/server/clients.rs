//! Opens the client ports, and determines the member's [`Phase`].
//!
//! etcd's ports also open for a member that cannot become ready, because operators inspect it through them. The ports of
//! the other APIs are open only while it is ready: many of their clients try another address only if they cannot connect.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use quorate_base::notices::{Board, Finding, Source};
use quorate_member::Member;
use quorate_proto::quorate::command::Command;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::Problem;
use quorate_state::level::FLOOR;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::exit::ExitReason;
use super::notify;
use crate::api::phase::{Phase, Restriction};
use crate::net::accept::Dispatcher;
use crate::net::listen::{Listener, Protocol};
use crate::net::waiting::WaitingPorts;
use crate::notices;

/// Clients wait at least this long for a starting member, even if the election timeout is short.
const START_TIME: Duration = Duration::from_secs(2);

/// The interval at which the phase is checked.
const PHASE_POLL: Duration = Duration::from_millis(250);

const CATCHING_UP: &str = "waiting for a leader, or catching up with it";

/// The ports on which the worker threads get no connections yet.
pub(super) struct ClosedPorts {
    pub(super) listeners: Vec<(Protocol, Vec<Listener>)>,
    /// What responds on etcd's ports meanwhile.
    pub(super) waiting: WaitingPorts,
}

/// The client ports of a member that has started raft.
pub(super) struct ClientPorts<'a> {
    member: &'a Member,
    dispatcher: Arc<Dispatcher>,
    closed: ClosedPorts,
    /// The tasks that accept connections on the ports of the other APIs.
    other_apis: Vec<JoinHandle<()>>,
    phase: &'a watch::Sender<Phase>,
    /// Whether the data directory was empty at this start.
    is_new: bool,
}

impl<'a> ClientPorts<'a> {
    pub(super) fn new(
        member: &'a Member,
        dispatcher: Arc<Dispatcher>,
        closed: ClosedPorts,
        phase: &'a watch::Sender<Phase>,
        is_new: bool,
    ) -> Self {
        ClientPorts { member, dispatcher, closed, other_apis: Vec::new(), phase, is_new }
    }

    /// Serves all clients once the cluster knows this member's client URLs, and only its status once it has diverged.
    /// Returns when the member has to stop.
    pub(super) async fn serve(mut self, published: oneshot::Receiver<()>) -> ExitReason {
        let health = &self.member.node().health;
        let advice = tokio::select! {
            biased;
            advice = health.wait_taken_out() => advice,
            reason = self.serve_data(published) => return reason,
        };
        // This also drops the open connections.
        self.phase.send_replace(Phase::Restricted(Restriction::Diverged(advice.as_str().into())));
        self.other_apis.iter().for_each(JoinHandle::abort);
        self.accept(|protocol| protocol.other_clients().is_none());
        tracing::error!("{advice}");
        match notify::show_notices(self.member).await {}
    }

    async fn serve_data(&mut self, published: oneshot::Receiver<()>) -> ExitReason {
        let is_published = tokio::select! {
            biased;
            published = published => published.is_ok(),
            never = self.explain_wait() => match never {},
        };
        if !is_published {
            tracing::error!("the task that publishes the client URLs has failed; exiting");
            return ExitReason::Code(ExitCode::FAILURE);
        }
        if self.member.node().peers().exclusion().is_some() {
            return restart_kept_out();
        }
        // Opens all ports before it serves the first client, so that a ready member is reachable on each of them.
        let mut all = self.closed.listeners.iter().flat_map(|(_, listeners)| listeners);
        if let Err(error) = all.try_for_each(Listener::listen) {
            tracing::error!(%error, "the member cannot serve its clients and exits");
            return ExitReason::Code(ExitCode::FAILURE);
        }
        self.phase.send_replace(Phase::Ready);
        tracing::info!("ready to serve client requests");
        self.accept(|_| true);
        self.board().post(Source::Restriction, Vec::new());
        let report =
            join(notify::report_ready(self.member.node()), notify::show_notices(self.member));
        tokio::select! {
            ((), never) = report => match never {},
            reason = self.until_kept_out() => reason,
        }
    }

    fn board(&self) -> &'a Board {
        &self.member.node().peers().metrics().notices
    }

    /// Starts to accept connections on the ports whose protocol `is_served`.
    fn accept(&mut self, is_served: fn(Protocol) -> bool) {
        self.closed.waiting.hand_over(&self.dispatcher);
        for (protocol, listeners) in self.closed.listeners.extract_if(.., |port| is_served(port.0))
        {
            if let Some(clients) = protocol.other_clients() {
                listeners.iter().filter_map(Listener::address).for_each(|address| {
                    tracing::info!(%address, "serving {clients}");
                });
            }
            let tasks = self.dispatcher.accept(listeners, protocol);
            if protocol.other_clients().is_some() {
                self.other_apis.extend(tasks);
            }
        }
    }

    /// Keeps the phase of a member that is not ready up to date, and reports each change.
    async fn explain_wait(&mut self) -> std::convert::Infallible {
        sleep(START_TIME).await;
        let mut status = notify::Status::default();
        loop {
            let phase = self.restriction().await.map_or(Phase::Starting, Phase::Restricted);
            if phase != *self.phase.borrow() {
                self.phase.send_replace(phase.clone());
                self.board().post(Source::Restriction, notice_of(&phase).into_iter().collect());
                if let Phase::Restricted(restriction) = &phase {
                    self.accept(|protocol| protocol.other_clients().is_none());
                    let revision = self.member.reads.revision();
                    tracing::warn!(revision, "{}", restriction.reason());
                }
            }
            let waits_for = match &phase {
                Phase::Restricted(restriction) => restriction.reason(),
                Phase::Starting | Phase::Ready => CATCHING_UP,
            };
            status.show(&self.board().findings(), Some(waits_for));
            sleep(PHASE_POLL).await;
        }
    }

    /// Why the member cannot become ready; `None` if its clients should wait.
    async fn restriction(&self) -> Option<Restriction> {
        if let Some(advice) = self.member.node().peers().exclusion() {
            return Some(Restriction::KeptOut(advice.into()));
        }
        let node = self.member.node();
        let health = node.health.status();
        let is_alone = health.has(Problem::NoLeader) || health.has(Problem::CutOff);
        // A sole voter only delays its own election.
        let needs_others = node
            .members()
            .iter()
            .any(|other| other.is_voter && other.id != self.member.identity().member_id.0);
        if !(is_alone && needs_others && node.level() >= FLOOR && self.has_served_before().await) {
            return None;
        }
        let is_auth_change =
            |command: &Command| matches!(command.body, Some(Body::Auth(_))).then_some(());
        let auth_changes = node.log.find_unapplied(is_auth_change).await;
        let knows_permissions = auth_changes.is_some_and(|changes| changes.is_empty());
        Some(Restriction::without_leader(&node.membership.outage().await, knows_permissions))
    }

    /// Whether an earlier process has caught up with the cluster. Otherwise the state may be any prefix of the history,
    /// such as one from before authentication was enabled.
    async fn has_served_before(&self) -> bool {
        let id = self.member.identity().member_id.0;
        !self.is_new && self.member.reads.state().await.members().contains_key(&id)
    }

    /// Restarts a ready member once it is kept out. That ends the connections and closes the ports of all APIs, whose
    /// stale reads would otherwise return the data of the abandoned cluster.
    async fn until_kept_out(&self) -> ExitReason {
        while self.member.node().peers().exclusion().is_none() {
            sleep(PHASE_POLL).await;
        }
        restart_kept_out()
    }
}

/// The notice about a member in `phase`, unless that about its leader or its health says as much.
fn notice_of(phase: &Phase) -> Option<Finding> {
    match phase {
        Phase::Restricted(
            Restriction::KeptOut(reason) | Restriction::UnknownPermissions(reason),
        ) => Some(notices::restricted(reason)),
        _ => None,
    }
}

/// Logs why the member restarts. Its next start is [restricted](Restriction::KeptOut).
fn restart_kept_out() -> ExitReason {
    tracing::warn!("this member is kept out of its cluster; restarting to stop serving its data");
    ExitReason::Restart
}
