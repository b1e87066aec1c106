//! [`Link`]: the standing connection to one member for one kind of traffic, and whether it works.
//!
//! A name server, a firewall rule or an expired certificate can prevent new connections while open ones keep working.
//! So links outlive calls, elections and leaders, and `health/probes.rs` opens them before they are needed.
//!
//! **Invariant:** a connection is replaced only if it has closed, or if the other end refuses even probes.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::clock;

use super::connection::{Connector, PeerConnection, PeerError};

/// Each failed probe delays the next by this much more, which spares the name server while a member is down.
const BACKOFF_STEP: Duration = Duration::from_millis(20);

/// What a link carries. Each kind has its own connection, so that none queues behind the bulk data of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    /// Heartbeats, votes and transfers of leadership.
    Control,
    /// Entries and snapshots.
    Log,
    /// Forwarded writes, renewals, read rounds and all other calls.
    Requests,
}

impl Traffic {
    pub(crate) const ALL: [Traffic; 3] = [Traffic::Control, Traffic::Log, Traffic::Requests];
}

/// What a call has shown about its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The member has responded.
    Answered,
    /// The caller's time is up.
    TimedOut,
    /// The connection has closed or cannot be opened, or a probe has failed.
    Failed,
    /// The other end refuses the call. Its address may belong to another member or cluster by now.
    Refused,
}

/// The connection to one member for one kind of [`Traffic`].
pub(crate) struct Link {
    pub(crate) member: u64,
    pub(super) traffic: Traffic,
    pub(super) urls: Vec<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The connection to each URL that has been used. One that has closed reconnects at its next call.
    connections: Vec<Option<PeerConnection>>,
    /// The index of the URL in use.
    url: usize,
    is_up: bool,
    is_probing: bool,
    /// The number of probes since the last response, and when the latest began.
    probes: u32,
    probed_at: Option<Instant>,
    answered_at: Option<Instant>,
    unanswered_since: Option<Instant>,
}

impl Link {
    pub(super) fn new(member: u64, traffic: Traffic, urls: Vec<String>) -> Link {
        debug_assert!(!urls.is_empty(), "a link has a URL");
        let state = State { connections: vec![None; urls.len()], ..State::default() };
        Link { member, traffic, urls, state: Mutex::new(state) }
    }

    /// The index of the URL that calls should use.
    pub(super) fn url(&self) -> usize {
        self.state.lock().url
    }

    /// The connection to the `url`th URL.
    pub(super) fn connection(
        &self,
        url: usize,
        connector: &dyn Connector,
    ) -> Result<PeerConnection, PeerError> {
        match &mut self.state.lock().connections[url] {
            Some(connection) => Ok(connection.clone()),
            unused => Ok(unused.insert(connector.connect(self.member, &self.urls[url])?).clone()),
        }
    }

    /// Records the outcome of a call to the `url`th URL.
    pub(super) fn record(&self, url: usize, outcome: Outcome) {
        let mut state = self.state.lock();
        if outcome == Outcome::Refused && !state.is_up {
            // The next call resolves the name again.
            state.connections[url] = None;
        }
        match outcome {
            // The link has moved to a URL that works.
            _ if state.is_up && url != state.url => {}
            Outcome::Answered => {
                state.url = url;
                state.is_up = true;
                state.probes = 0;
                state.answered_at = Some(clock::now());
                state.unanswered_since = None;
            }
            // The request may be to blame. The next probe decides.
            Outcome::TimedOut | Outcome::Refused if state.is_up => {}
            // Several calls fail together. Only the first moves the link on to the next URL.
            _ if url != state.url => {}
            Outcome::TimedOut | Outcome::Failed | Outcome::Refused => {
                state.url = (url + 1) % self.urls.len();
                state.is_up = false;
            }
        }
    }

    /// Whether the member has responded since the last failure.
    pub(crate) fn is_up(&self) -> bool {
        self.state.lock().is_up
    }

    /// When the first probe after the member's last response was sent.
    pub(crate) fn unanswered_since(&self) -> Option<Instant> {
        self.state.lock().unanswered_since
    }

    /// Returns whether the caller should send a probe: none is in flight, and the link is down or has had no response
    /// for `idle_max`.
    pub(crate) fn begin_probe(&self, idle_max: Duration) -> bool {
        let now = clock::now();
        let mut state = self.state.lock();
        let is_proven = state.is_up && state.answered_at.is_some_and(|at| now < at + idle_max);
        let backoff = BACKOFF_STEP.saturating_mul(state.probes).min(idle_max);
        if is_proven || state.is_probing || state.probed_at.is_some_and(|at| now < at + backoff) {
            return false;
        }
        state.is_probing = true;
        state.probes = state.probes.saturating_add(1);
        state.probed_at = Some(now);
        state.unanswered_since.get_or_insert(now);
        true
    }

    /// Ends the probe of the `url`th URL. It has failed only if no other call was answered meanwhile, either. So
    /// clients cannot take a link down by keeping it busy.
    pub(super) fn end_probe(&self, url: usize) {
        if self.unanswered_since().is_some() {
            self.record(url, Outcome::Failed);
        }
        let was_probing = std::mem::take(&mut self.state.lock().is_probing);
        debug_assert!(was_probing, "a probe begins before it ends");
    }

    /// Makes the next probe due at once.
    pub(super) fn expire(&self) {
        let mut state = self.state.lock();
        state.answered_at = None;
        state.probes = 0;
    }
}
