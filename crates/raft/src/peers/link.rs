//! [`Link`]: the standing connection to one member for one kind of traffic, and whether it works.
//!
//! A name server, a firewall rule or an expired certificate can prevent new connections while open ones keep working.
//! So links outlive calls, elections and leaders, and `health/probes.rs` opens them before they are needed.
//!
//! **Invariant:** a connection is replaced only if it has closed, or if the other end refuses or ignores even probes.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::{clock, watch};

use super::connection::{Connector, PeerConnection, PeerError};

/// Each failed probe delays the next by this much more, which spares the name server while a member is down.
const BACKOFF_STEP: Duration = Duration::from_millis(20);

/// The pause before a search that has failed is repeated at the same source.
const SEARCH_PAUSE: Duration = Duration::from_millis(250);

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
    /// Notifies when the link moves to the member's source.
    moves: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// The connection to each URL that has been used. One that has closed reconnects at its next call. After the
    /// URLs comes the connection to the member's source; see `sources.rs`.
    connections: Vec<Option<PeerConnection>>,
    /// The index of the connection in use.
    url: usize,
    is_up: bool,
    is_probing: bool,
    /// The number of probes since the last response, and when the latest began.
    probes: u32,
    probed_at: Option<Instant>,
    answered_at: Option<Instant>,
    unanswered_since: Option<Instant>,
    search: Option<Search>,
}

/// The latest search for the member at its source.
#[derive(Clone, Copy)]
struct Search {
    source: IpAddr,
    /// `None` while it runs.
    ended_at: Option<Instant>,
}

impl State {
    fn mark_answered(&mut self, url: usize) {
        self.url = url;
        self.is_up = true;
        self.probes = 0;
        self.answered_at = Some(clock::now());
        self.unanswered_since = None;
    }
}

impl Link {
    pub(super) fn new(member: u64, traffic: Traffic, urls: Vec<String>) -> Link {
        debug_assert!(!urls.is_empty(), "a link has a URL");
        let state = State { connections: vec![None; urls.len() + 1], ..State::default() };
        Link { member, traffic, urls, state: Mutex::new(state), moves: watch::Sender::new(()) }
    }

    /// The index of the URL that calls should use. The index after the last URL stands for the member's source.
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
        if outcome == Outcome::Refused && !state.is_up && url < self.urls.len() {
            // The next call resolves the name again.
            state.connections[url] = None;
        }
        match outcome {
            // The link has moved to a URL that works.
            _ if state.is_up && url != state.url => {}
            Outcome::Answered => state.mark_answered(url),
            // The request may be to blame. The next probe decides.
            Outcome::TimedOut | Outcome::Refused if state.is_up => {}
            // Several calls fail together. Only the first moves the link on to the next URL.
            _ if url != state.url => {}
            Outcome::TimedOut | Outcome::Failed | Outcome::Refused => {
                // Only a search moves the link to the source.
                state.url = if url + 1 < self.urls.len() { url + 1 } else { 0 };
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

    /// Returns whether the caller should search for the member at `source`: the link is down, no search is running, and
    /// none has just failed there.
    pub(super) fn begin_search(&self, source: IpAddr) -> bool {
        let mut state = self.state.lock();
        let is_over = |last: Search| {
            last.ended_at
                .is_some_and(|at| last.source != source || at + SEARCH_PAUSE <= clock::now())
        };
        let is_due = !state.is_up && state.search.is_none_or(is_over);
        if is_due {
            state.search = Some(Search { source, ended_at: None });
        }
        is_due
    }

    /// Ends the search, which has `found` the member on this connection. Returns whether the link has moved to it.
    pub(super) fn end_search(&self, found: Option<PeerConnection>) -> bool {
        let mut state = self.state.lock();
        state.search.as_mut().expect("a search begins before it ends").ended_at =
            Some(clock::now());
        if found.is_none() || state.is_up {
            return false;
        }
        // If the connection closes, the next search begins without a pause.
        state.search = None;
        state.connections[self.urls.len()] = found;
        state.mark_answered(self.urls.len());
        drop(state);
        self.moves.send_replace(());
        true
    }

    /// Completes when the link next moves to the member's source.
    pub(super) fn moved(&self) -> impl Future<Output = ()> + use<> {
        let mut moves = self.moves.subscribe();
        // The link outlives its calls, so the sender is not dropped.
        async move { moves.changed().await.unwrap_or_default() }
    }

    /// Makes the next probe due at once.
    pub(super) fn expire(&self) {
        let mut state = self.state.lock();
        state.answered_at = None;
        state.probes = 0;
    }
}
