//! [`Link`]: the standing connection to one member for one kind of traffic, and whether it works.
//!
//! A name server, a firewall rule or an expired certificate can prevent new connections while open ones keep working.
//! So links outlive calls, elections and leaders, and `health/probes.rs` opens them before they are needed.
//!
//! **Invariant:** a connection to a URL is replaced only if it has closed, or if the other end refuses or ignores even
//! probes.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::{clock, watch};

use super::connection::{Connector, PeerConnection, PeerError};
use super::timeouts::BACKOFF_MAX;

/// Each failed probe delays the next by this much more, which spares the name server while a member is down.
const BACKOFF_STEP: Duration = Duration::from_millis(20);

/// The pause before a search that has failed is repeated at the same return address.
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
    /// Notifies when the link moves to the member's return address, or back.
    moves: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// The connection to each URL that has been used. One that has closed reconnects at its next call. After the
    /// URLs comes the connection to the member's return address; see `return_address/`.
    connections: Vec<Option<PeerConnection>>,
    /// The index of the connection in use.
    url: usize,
    is_up: bool,
    is_probing: bool,
    /// The number of probes since the last response, and when the latest began.
    probes: u32,
    probed_at: Option<Instant>,
    answered_at: Option<Instant>,
    /// When the member last responded at one of its URLs.
    answered_at_url: Option<Instant>,
    unanswered_since: Option<Instant>,
    /// The error of the latest probe, if nothing was answered since.
    failure: Option<String>,
    /// Where the last of `connections` leads.
    return_address: Option<IpAddr>,
    search: Option<Search>,
}

/// The latest search for the member.
#[derive(Clone, Copy)]
struct Search {
    /// The address whose call has caused it.
    address: IpAddr,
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
        self.failure = None;
        if !self.is_at_return_address() {
            self.answered_at_url = self.answered_at;
        }
    }

    fn is_at_return_address(&self) -> bool {
        self.url == self.connections.len() - 1
    }

    /// Begins a search, unless one is running or has just failed for the same `address`. Returns whether it has begun.
    fn begin_search(&mut self, address: IpAddr) -> bool {
        let is_over = |last: Search| {
            last.ended_at
                .is_some_and(|at| last.address != address || at + SEARCH_PAUSE <= clock::now())
        };
        let is_due = self.search.is_none_or(is_over);
        if is_due {
            self.search = Some(Search { address, ended_at: None });
        }
        is_due
    }

    /// Ends the search, and returns its address. After a success, the next one may begin without a pause.
    fn end_search(&mut self, has_succeeded: bool) -> IpAddr {
        let Search { address, .. } = self.search.expect("a search begins before it ends");
        self.search = (!has_succeeded).then(|| Search { address, ended_at: Some(clock::now()) });
        address
    }
}

impl Link {
    pub(super) fn new(member: u64, traffic: Traffic, urls: Vec<String>) -> Link {
        debug_assert!(!urls.is_empty(), "a link has a URL");
        let state = State { connections: vec![None; urls.len() + 1], ..State::default() };
        Link { member, traffic, urls, state: Mutex::new(state), moves: watch::Sender::new(()) }
    }

    /// The index of the URL that calls should use. The index after the last URL stands for the member's return address.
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
                // Only a search moves the link to the return address.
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

    /// The error of the latest probe; `None` if the member has responded since that was sent.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    /// Returns whether the caller should send a probe: none is in flight, and the link is down or has had no response
    /// for `idle_max`.
    pub(crate) fn begin_probe(&self, idle_max: Duration) -> bool {
        let now = clock::now();
        let mut state = self.state.lock();
        let is_proven = state.is_up && state.answered_at.is_some_and(|at| now < at + idle_max);
        let backoff = BACKOFF_STEP.saturating_mul(state.probes).min(idle_max).min(BACKOFF_MAX);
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
    pub(super) fn end_probe(&self, url: usize, error: Option<String>) {
        if self.unanswered_since().is_some() {
            self.record(url, Outcome::Failed);
        }
        let mut state = self.state.lock();
        state.failure = error.filter(|_| state.unanswered_since.is_some());
        let was_probing = std::mem::take(&mut state.is_probing);
        debug_assert!(was_probing, "a probe begins before it ends");
    }

    /// Returns whether the caller should search for the member at `address`: the link is down, and the member has not
    /// responded at its URL `since` the process there first called.
    pub(super) fn begin_search(&self, address: IpAddr, since: Instant) -> bool {
        let mut state = self.state.lock();
        !state.is_up
            && state.answered_at_url.is_none_or(|at| at <= since)
            && state.begin_search(address)
    }

    /// Ends the search, which has `found` the member on this connection. Returns whether the link has moved to it.
    pub(super) fn end_search(&self, found: Option<PeerConnection>) -> bool {
        let mut state = self.state.lock();
        let address = state.end_search(found.is_some());
        if found.is_none() || state.is_up {
            return false;
        }
        state.connections[self.urls.len()] = found;
        state.return_address = Some(address);
        state.mark_answered(self.urls.len());
        drop(state);
        self.moves.send_replace(());
        true
    }

    /// Returns whether the caller should search for the member at its URLs: the link is at a return address, but the
    /// member has called from the other address `caller`.
    pub(super) fn begin_return(&self, caller: IpAddr) -> bool {
        let mut state = self.state.lock();
        state.is_at_return_address()
            && state.return_address != Some(caller)
            && state.begin_search(caller)
    }

    /// Ends that search, which has `found` the member at this URL.
    pub(super) fn end_return(&self, found: Option<usize>) {
        let mut state = self.state.lock();
        state.end_search(found.is_some());
        if let Some(url) = found.filter(|_| state.is_at_return_address()) {
            state.mark_answered(url);
            drop(state);
            self.moves.send_replace(());
        }
    }

    /// Whether the link works, and uses one of the member's URLs.
    pub(super) fn is_up_at_url(&self) -> bool {
        let state = self.state.lock();
        state.is_up && !state.is_at_return_address()
    }

    /// Completes when the link next moves to the member's return address, or back.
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

#[cfg(test)]
mod tests {
    use super::super::TcpConnector;
    use super::*;

    const URL: &str = "http://name:1";
    const CLONE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));
    const ORIGINAL: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn link() -> Link {
        Link::new(1, Traffic::Log, vec![URL.to_owned()])
    }

    /// Regression: a clone took over as soon as the member restarted, and acknowledged entries in its name.
    #[test]
    fn return_address_is_not_used_if_the_url_has_responded_since() {
        let link = link();
        let first_call = clock::now().checked_sub(Duration::from_millis(1)).unwrap();
        link.record(0, Outcome::Answered);
        link.record(0, Outcome::Failed);
        assert!(!link.begin_search(CLONE, first_call));
        assert!(link.begin_search(CLONE, clock::now()));
    }

    /// Regression: links stayed with a clone after the member had returned.
    #[tokio::test]
    async fn link_returns_to_the_url_if_another_address_calls() {
        let link = link();
        assert!(link.begin_search(CLONE, clock::now()));
        assert!(link.end_search(TcpConnector::default().connect_at(1, URL, CLONE)));
        assert!(!link.begin_return(CLONE));
        assert!(link.begin_return(ORIGINAL));
        link.end_return(None);
        assert!(link.is_up() && !link.is_up_at_url(), "a call alone moves no link");
        link.state.lock().search = None;
        assert!(link.begin_return(ORIGINAL));
        link.end_return(Some(0));
        assert!(link.is_up_at_url());
        assert!(!link.begin_return(CLONE));
    }
}
