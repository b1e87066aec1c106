//! The simulated network: it transports calls frame by frame, with delays and failures.
//!
//! A call is an `http::Request` with a gRPC body, as built by tonic. The member's real service handles it at the other
//! end. To the application, the network behaves like TCP and HTTP/2:
//!
//! - The frames of one stream may be delayed, but keep their order. Different streams can overtake each other.
//! - A blocked link holds back all frames until it is unblocked or the connection times out.
//! - A broken connection ends its streams. A call may have been executed even though its response is lost.
//! - A member must dial before it can use a connection. Dialing can fail while open connections keep working.
//! - A link may drop large packets. A frame that is too large then holds up its whole connection, until that times out.
//! - Idempotent unary calls are sometimes delivered twice. Proposals are never duplicated, because one HTTP/2 stream
//!   carries one call, and no layer of Quorate retries that call.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use quorate::api::etcd::Api;
use quorate::member::Member;
use quorate::pb::quorate::peer::peer_server::PeerServer;
use quorate::raft::{
    Connector, PeerConnection, PeerError, PeerService, Timeouts, Transport, TransportError,
};
use quorate::tasks::{self, Scope, watch};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::{ConnectError, Status};

use super::log::now;
use crate::sim::traces;

/// The endpoint number of the first client. The endpoints of members are numbered from 0.
pub(crate) const FIRST_CLIENT: usize = 100;

/// Connection timeout.
const CONNECT_TIME: Duration = Duration::from_secs(1);
/// Maximum number of frames in flight per stream.
const IN_FLIGHT_MAX: usize = 64;
/// Maximum number of immediately available frames that are taken from a body at once.
const READY_MAX: usize = 8;

/// A member closes a connection whose pings have had no response for this long.
const PING_TIME: Duration = Duration::from_secs(5);

/// What becomes of new connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialing {
    Works,
    /// As with an unknown name, a firewall that rejects, or an expired certificate.
    Fails,
    /// As with a silent name server, or a firewall that drops.
    Hangs,
}

/// A connection that a member has opened.
#[derive(Debug, Clone, Copy)]
struct Dialed {
    route: (usize, usize),
    /// Whether new calls can use it.
    is_open: bool,
    /// Whether it was reset on its own, which also ends its streams.
    is_reset: bool,
    /// The size of the messages that it has carried.
    bytes: usize,
    /// Whether it carries nothing more, because one of its packets was too large.
    is_stuck: bool,
}

/// One direction between two endpoints.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Link {
    pub(crate) is_blocked: bool,
    pub(crate) dialing: Dialing,
    pub(crate) delay_min: Duration,
    pub(crate) delay_max: Duration,
    /// Probability, in parts per million, that a frame breaks its stream or loses its call.
    pub(crate) breaks_ppm: u32,
    /// Probability, in parts per million, that a frame is delayed for very long.
    pub(crate) stragglers_ppm: u32,
    /// Probability, in parts per million, that an idempotent unary call is delivered twice.
    pub(crate) duplicates_ppm: u32,
    /// The bandwidth, for a slow link.
    pub(crate) bytes_per_second: Option<u64>,
    /// The largest frame that passes between members, for a link with a wrong MTU.
    pub(crate) frame_bytes_max: Option<usize>,
}

impl Link {
    /// A link without delay. Timers round any delay up to a millisecond, which members already count as a distance.
    pub(crate) fn near() -> Link {
        Link { delay_min: Duration::ZERO, delay_max: Duration::ZERO, ..Link::default() }
    }
}

impl Default for Link {
    fn default() -> Link {
        Link {
            is_blocked: false,
            dialing: Dialing::Works,
            delay_min: Duration::from_micros(200),
            delay_max: Duration::from_millis(2),
            breaks_ppm: 0,
            stragglers_ppm: 0,
            duplicates_ppm: 0,
            bytes_per_second: None,
            frame_bytes_max: None,
        }
    }
}

/// Totals for the summary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) calls: u64,
    pub(crate) frames: u64,
    pub(crate) broken: u64,
    pub(crate) stragglers: u64,
    pub(crate) duplicates: u64,
}

/// The peer and client services of a member.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) scope: Scope,
    pub(crate) peer: PeerServer<PeerService>,
    /// `None` while the member starts.
    pub(crate) api: Option<Arc<Api>>,
    pub(crate) member: Option<Arc<Member>>,
}

enum Endpoint {
    /// The process serves requests.
    Serves(Services),
    /// The machine is on, but no process listens: connections are refused.
    Refuses,
    /// The machine is off: packets vanish.
    Silent,
}

/// The network of one simulation. Clones share it.
#[derive(Clone)]
pub(crate) struct Net {
    inner: Arc<Inner>,
}

struct Inner {
    state: Mutex<State>,
    /// Notified when a link or an endpoint changes.
    changed: Notify,
}

struct State {
    rng: Rng,
    links: BTreeMap<(usize, usize), LinkState>,
    default: Link,
    /// A steady delay between any two members, in addition to that of their link.
    distance: Duration,
    endpoints: BTreeMap<usize, Endpoint>,
    dialed: Vec<Dialed>,
    /// Whether the first peer URL of every member is unreachable.
    is_first_down: bool,
    /// When the last frame in flight arrives, or the last call on a dead connection times out.
    busy_until: Instant,
    counts: Counts,
}

#[derive(Debug, Clone, Copy)]
struct LinkState {
    link: Link,
    blocked_since: Option<Instant>,
    /// Incremented to break the link's connections. A connection is broken if it was opened in an earlier epoch.
    epoch: u64,
    free_at: Instant,
}

impl Net {
    pub(crate) fn new(seed: u64, distance: Duration) -> Net {
        let state = State {
            rng: Rng::with_seed(seed),
            links: BTreeMap::new(),
            default: Link::default(),
            distance,
            endpoints: BTreeMap::new(),
            dialed: Vec::new(),
            is_first_down: false,
            busy_until: now(),
            counts: Counts::default(),
        };
        Net { inner: Arc::new(Inner { state: Mutex::new(state), changed: Notify::new() }) }
    }

    pub(crate) fn counts(&self) -> Counts {
        self.inner.state.lock().counts
    }

    /// Sets the properties of all links that are not changed individually.
    pub(crate) fn set_default(&self, link: Link) {
        self.inner.state.lock().default = link;
    }

    /// Changes the link from `from` to `to`, but not the opposite direction.
    pub(crate) fn change(&self, from: usize, to: usize, change: impl FnOnce(&mut Link)) {
        let mut state = self.inner.state.lock();
        let link_state = state.link_state(from, to);
        change(&mut link_state.link);
        let since = link_state.blocked_since.unwrap_or_else(now);
        link_state.blocked_since = link_state.link.is_blocked.then_some(since);
        drop(state);
        self.inner.changed.notify_waiters();
    }

    /// Resets all links to the default.
    pub(crate) fn heal(&self) {
        let mut state = self.inner.state.lock();
        let default = state.default;
        for link_state in state.links.values_mut() {
            link_state.link = default;
            link_state.blocked_since = None;
        }
        drop(state);
        self.inner.changed.notify_waiters();
    }

    /// Waits until past faults can hold up no call, because [`Net::heal`] affects only later frames. This is an upper
    /// bound: it includes calls that have been dropped since.
    pub(crate) async fn drain(&self) {
        let busy_until = self.inner.state.lock().busy_until;
        sleep_until(busy_until).await;
    }

    /// Waits for the `timeout` of a connection to a machine that is off.
    async fn time_out(&self, timeout: Duration) {
        let deadline = now() + timeout;
        self.inner.state.lock().stay_busy_until(deadline);
        sleep_until(deadline).await;
    }

    /// Breaks all connections between two endpoints.
    pub(crate) fn cut(&self, one: usize, other: usize) {
        let mut state = self.inner.state.lock();
        state.link_state(one, other).epoch += 1;
        state.link_state(other, one).epoch += 1;
        state.close(|route| route == (one, other) || route == (other, one));
        drop(state);
        self.inner.changed.notify_waiters();
    }

    /// Resets some of the connections that `from` has dialed to `to`. `is_chosen` gets the bytes that each has carried.
    pub(crate) fn reset_dialed(
        &self,
        from: usize,
        to: usize,
        mut is_chosen: impl FnMut(usize) -> bool,
    ) {
        for dialed in &mut self.inner.state.lock().dialed {
            if dialed.is_open && dialed.route == (from, to) && is_chosen(dialed.bytes) {
                dialed.is_open = false;
                dialed.is_reset = true;
            }
        }
        self.inner.changed.notify_waiters();
    }

    /// Changes the steady one-way delay between members.
    pub(crate) fn set_distance(&self, distance: Duration) {
        self.inner.state.lock().distance = distance;
    }

    /// Makes the first peer URL of every member unreachable, and breaks the connections to these URLs. Each member has
    /// two peer URLs, on separate networks.
    pub(crate) fn fail_first_network(&self) {
        let mut state = self.inner.state.lock();
        state.is_first_down = true;
        state.close(|_| true);
        // Connections over the second network are broken as well; they are re-established.
        for link_state in state.links.values_mut() {
            link_state.epoch += 1;
        }
        drop(state);
        self.inner.changed.notify_waiters();
    }

    /// Records that the process at `endpoint` serves requests from now on.
    pub(crate) fn serve(&self, endpoint: usize, services: Services) {
        self.inner.state.lock().endpoints.insert(endpoint, Endpoint::Serves(services));
    }

    /// Records that the process at `endpoint` has exited. If the machine is still on, it refuses connections.
    pub(crate) fn process_ended(&self, endpoint: usize, is_machine_on: bool) {
        let state = if is_machine_on { Endpoint::Refuses } else { Endpoint::Silent };
        self.inner.state.lock().endpoints.insert(endpoint, state);
        self.inner.state.lock().close(|(_, to)| to == endpoint);
        self.inner.changed.notify_waiters();
    }

    /// A connection from `from` to `to`.
    pub(crate) fn connection(&self, from: usize, to: usize) -> PeerConnection {
        PeerConnection::Other(Arc::new(SimConnection {
            net: self.clone(),
            from,
            to,
            is_first: false,
            dialed: None,
        }))
    }

    /// Decides when a frame that is sent now arrives, and whether it is lost.
    fn delivery(&self, from: usize, to: usize, bytes: usize) -> Delivery {
        let mut state = self.inner.state.lock();
        state.counts.frames += 1;
        let moment = now();
        let link = state.link_state(from, to).link;
        let is_lost = state.one_of(link.breaks_ppm);
        let is_straggler = state.one_of(link.stragglers_ppm);
        state.counts.broken += u64::from(is_lost);
        state.counts.stragglers += u64::from(is_straggler);
        let span = (link.delay_max - link.delay_min).as_micros() as u64;
        let mut delay = link.delay_min + Duration::from_micros(state.rng.u64(0..=span));
        if from.max(to) < FIRST_CLIENT {
            delay += state.distance;
        }
        if is_straggler {
            delay += Duration::from_millis(state.rng.u64(50..3000));
        }
        let mut due = moment + delay;
        if let Some(rate) = link.bytes_per_second {
            let link_state = state.link_state(from, to);
            let takes = Duration::from_micros(bytes as u64 * 1_000_000 / rate.max(1));
            link_state.free_at = link_state.free_at.max(moment) + takes;
            due = due.max(link_state.free_at + delay);
        }
        state.stay_busy_until(due);
        Delivery { due, is_lost }
    }

    /// Records that `connection` carries a frame of `bytes` along `route`. If that is too large, the connection is stuck
    /// until its pings time out.
    fn carry(&self, connection: usize, route: (usize, usize), bytes: usize) {
        let mut state = self.inner.state.lock();
        state.dialed[connection].bytes += bytes;
        let bytes_max = state.link_state(route.0, route.1).link.frame_bytes_max;
        if bytes_max.is_none_or(|max| bytes <= max) || state.dialed[connection].is_stuck {
            return;
        }
        state.dialed[connection].is_stuck = true;
        state.stay_busy_until(now() + PING_TIME);
        let net = self.clone();
        spawn_outside(async move {
            sleep(PING_TIME).await;
            let dialed = &mut net.inner.state.lock().dialed[connection];
            dialed.is_open = false;
            dialed.is_reset = true;
            net.inner.changed.notify_waiters();
        });
    }

    fn epoch(&self, from: usize, to: usize) -> u64 {
        self.inner.state.lock().link_state(from, to).epoch
    }

    fn draw(&self, range: std::ops::Range<u64>) -> u64 {
        self.inner.state.lock().rng.u64(range)
    }

    /// When a stream from `from` to `to` would time out, given the current state of the links.
    fn times_out_at(
        &self,
        from: usize,
        to: usize,
        connection_timeout: Duration,
    ) -> Option<Instant> {
        let mut state = self.inner.state.lock();
        let there = state.link_state(from, to).blocked_since;
        let back = state.link_state(to, from).blocked_since;
        let since = there.into_iter().chain(back).min()?;
        since.checked_add(connection_timeout)
    }

    fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.inner.state.lock().link_state(from, to).link.is_blocked
    }

    /// Waits until the link from `from` to `to` is not blocked. Fails if the connection times out first.
    async fn wait_unblocked(
        &self,
        from: usize,
        to: usize,
        connection_timeout: Duration,
    ) -> Result<(), Status> {
        loop {
            let changed = self.inner.changed.notified();
            if !self.is_blocked(from, to) {
                return Ok(());
            }
            let Some(until) = self.times_out_at(from, to, connection_timeout) else {
                changed.await;
                continue;
            };
            if timeout_at(until, changed).await.is_err() {
                return Err(Status::unavailable("simulated: the other end is out of reach"));
            }
        }
    }

    /// Delays the caller by the time that a transfer takes.
    async fn wait_delivery(
        &self,
        route: (usize, usize),
        bytes: usize,
        connection_timeout: Duration,
    ) -> Result<(), Status> {
        let delivery = self.delivery(route.0, route.1, bytes);
        sleep_until(delivery.due).await;
        self.wait_unblocked(route.0, route.1, connection_timeout).await?;
        if delivery.is_lost { Err(reset()) } else { Ok(()) }
    }

    /// Returns the number of an open connection: the `last` one, or else a new one.
    async fn dial(
        &self,
        (from, to): (usize, usize),
        last: Option<usize>,
    ) -> Result<usize, TransportError> {
        let has_timed_out = self.times_out_at(from, to, PING_TIME).is_some_and(|at| at <= now());
        let (dialing, distance) = {
            let mut state = self.inner.state.lock();
            if has_timed_out {
                state.close(|route| route == (from, to));
            }
            if let Some(last) = last.filter(|last| state.dialed[*last].is_open) {
                return Ok(last);
            }
            (state.link_state(from, to).link.dialing, state.distance)
        };
        match dialing {
            Dialing::Works => drop(self.connect(from, to).await?),
            Dialing::Fails => return Err(not_connected("no such host")),
            Dialing::Hangs => {
                sleep(CONNECT_TIME).await;
                return Err(not_connected("connecting took too long"));
            }
        }
        let number = {
            let dialed = &mut self.inner.state.lock().dialed;
            dialed.push(Dialed {
                route: (from, to),
                is_open: true,
                is_reset: false,
                bytes: 0,
                is_stuck: false,
            });
            dialed.len() - 1
        };
        // The second half of the handshake.
        sleep(distance).await;
        Ok(number)
    }

    /// Sends the first packet of a connection or a call, and returns the services at the other end.
    async fn connect(&self, from: usize, to: usize) -> Result<Services, TransportError> {
        let deadline = now() + CONNECT_TIME;
        let there = timeout_at(deadline, self.wait_delivery((from, to), 100, Duration::MAX)).await;
        if matches!(self.inner.state.lock().endpoints.get(&to), Some(Endpoint::Silent)) {
            // An immediate error would tell the caller that the machine is off.
            sleep_until(deadline).await;
        }
        let services = match self.inner.state.lock().endpoints.get(&to) {
            Some(Endpoint::Serves(services)) => Some(services.clone()),
            Some(Endpoint::Refuses) => None,
            Some(Endpoint::Silent) | None => return Err(not_connected("connecting took too long")),
        };
        let there = there.map_err(|_| not_connected("connecting took too long"))?;
        there.map_err(|status| not_connected(status.message()))?;
        services.ok_or_else(|| not_connected("connection refused"))
    }
}

struct Delivery {
    due: Instant,
    is_lost: bool,
}

impl State {
    fn stay_busy_until(&mut self, moment: Instant) {
        self.busy_until = self.busy_until.max(moment);
    }

    /// Makes members dial again on the chosen routes.
    fn close(&mut self, is_chosen: impl Fn((usize, usize)) -> bool) {
        for dialed in self.dialed.iter_mut().filter(|dialed| is_chosen(dialed.route)) {
            dialed.is_open = false;
        }
    }

    fn link_state(&mut self, from: usize, to: usize) -> &mut LinkState {
        let link = self.default;
        let free_at = now();
        let new = LinkState { link, blocked_since: None, epoch: 0, free_at };
        self.links.entry((from, to)).or_insert(new)
    }

    fn one_of(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.rng.u32(0..1_000_000) < ppm
    }
}

/// The error by which tonic recognises that a call was never sent.
fn not_connected(why: &str) -> TransportError {
    ConnectError(format!("simulated: {why}").into()).into()
}

fn reset() -> Status {
    Status::unavailable("simulated: connection reset")
}

/// The network as seen by one member.
pub(crate) struct MemberNetwork {
    pub(crate) net: Net,
    pub(crate) from: usize,
    pub(crate) election_timeout: Duration,
}

/// The peer URLs of a member. The first one belongs to a network that may fail as a whole.
pub(crate) fn peer_urls(member: usize) -> Vec<String> {
    [FIRST_NETWORK, ""].map(|network| format!("http://{network}member-{member}:2380")).into()
}

/// Prefix of the first peer URLs.
const FIRST_NETWORK: &str = "first-";

impl Connector for MemberNetwork {
    fn timeouts(&self) -> Timeouts {
        Timeouts { election: self.election_timeout }
    }

    fn connect(&self, member: u64, url: &str) -> Result<PeerConnection, PeerError> {
        let host = url.trim_start_matches("http://");
        let second = host.trim_start_matches(FIRST_NETWORK);
        let to = second.strip_prefix("member-").and_then(|rest| rest.strip_suffix(":2380"));
        let to = to.and_then(|number| number.parse().ok());
        let to = to.ok_or(PeerError::UnknownMember(member))?;
        let net = self.net.clone();
        let is_first = second != host;
        Ok(PeerConnection::Other(Arc::new(SimConnection {
            net,
            from: self.from,
            to,
            is_first,
            dialed: Some(Arc::default()),
        })))
    }
}

struct SimConnection {
    net: Net,
    from: usize,
    to: usize,
    /// Whether the connection goes to the member's first peer URL.
    is_first: bool,
    /// The number of the connection that a member has dialed last. Clients connect for each call, and have `None`.
    dialed: Option<Arc<Mutex<Option<usize>>>>,
}

impl Transport for SimConnection {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, TransportError>> {
        let net = self.net.clone();
        let from = self.from;
        let to = self.to;
        let is_first = self.is_first;
        let dialed = self.dialed.clone();
        let is_server_side = request.extensions().get::<ServerSideDeadline>().is_some();
        let limit = time_limit(&request).filter(|_| !is_server_side);
        let forwarded = async move {
            if is_first && net.inner.state.lock().is_first_down {
                sleep(CONNECT_TIME).await;
                return Err(not_connected("connecting took too long"));
            }
            let mut connection = None;
            if let Some(dialed) = dialed {
                let last = *dialed.lock();
                connection = Some(net.dial((from, to), last).await?);
                *dialed.lock() = connection;
            }
            send_call(net, (from, to), connection, request).await
        };
        Box::pin(async move {
            match limit {
                Some(limit) => timeout(limit, forwarded)
                    .await
                    .unwrap_or_else(|_| Err(Status::cancelled("Timeout expired").into())),
                None => forwarded.await,
            }
        })
    }
}

/// Request extension: the client does not enforce the deadline itself, only the member does.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerSideDeadline;

/// Parses the header `grpc-timeout`.
fn time_limit(request: &Request<Body>) -> Option<Duration> {
    let text = request.headers().get("grpc-timeout")?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        _ => Duration::from_nanos(number),
    })
}

/// One call on one connection.
struct Stream {
    net: Net,
    from: usize,
    to: usize,
    /// The path of the gRPC method.
    method: String,
    epochs: (u64, u64),
    /// The number of the connection, if a member has dialed it.
    connection: Option<usize>,
    /// Timeout of a blocked connection.
    connection_timeout: Duration,
    /// Set when the caller has dropped the call.
    dropped: watch::Sender<bool>,
}

impl Stream {
    fn trace(&self, route: (usize, usize), frame: &Frame<Bytes>) {
        if let Some(data) = frame.data_ref() {
            traces::sends(route, &self.method, route.0 == self.from, data);
            if let Some(connection) = self.connection {
                self.net.carry(connection, route, data.len());
            }
        }
    }

    /// Never completes if the connection is stuck. The stream then ends with [`Stream::broken`].
    async fn wait_if_stuck(&self) {
        if self.connection.is_some_and(|at| self.net.inner.state.lock().dialed[at].is_stuck) {
            std::future::pending().await
        }
    }

    /// Resolves once the connection is broken.
    async fn broken(&self) {
        loop {
            let changed = self.net.inner.changed.notified();
            let epochs = (self.net.epoch(self.from, self.to), self.net.epoch(self.to, self.from));
            let is_reset = |at: usize| self.net.inner.state.lock().dialed[at].is_reset;
            if epochs != self.epochs || self.connection.is_some_and(is_reset) {
                return;
            }
            match self.net.times_out_at(self.from, self.to, self.connection_timeout) {
                Some(at) => {
                    if timeout_at(at, changed).await.is_err() {
                        return;
                    }
                }
                None => changed.await,
            }
        }
    }

    /// Waits for the time that a response takes to reach the caller. If there is no response, waits until the caller
    /// would notice that its peer has died.
    async fn delay_response(&self, is_answered: bool) -> Result<(), Status> {
        let is_on =
            !matches!(self.net.inner.state.lock().endpoints.get(&self.to), Some(Endpoint::Silent));
        if is_answered || is_on {
            return self
                .net
                .wait_delivery((self.to, self.from), 100, self.connection_timeout)
                .await;
        }
        self.net.time_out(self.connection_timeout).await;
        Ok(())
    }

    /// Resolves once the cancellation has reached the other end.
    async fn cancelled(&self) {
        let mut dropped = self.dropped.subscribe();
        // Does not fail: the sender lives as long as `self`.
        drop(dropped.wait_for(|dropped| *dropped).await);
        drop(self.net.wait_delivery((self.from, self.to), 50, self.connection_timeout).await);
    }
}

/// Signals the other end when the caller drops the call.
struct CancelOnDrop(Arc<Stream>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.dropped.send_replace(true);
    }
}

async fn send_call(
    net: Net,
    (from, to): (usize, usize),
    connection: Option<usize>,
    request: Request<Body>,
) -> Result<Response<Body>, TransportError> {
    net.inner.state.lock().counts.calls += 1;
    let services = net.connect(from, to).await?;
    let epochs = (net.epoch(from, to), net.epoch(to, from));
    let connection_timeout = Duration::from_millis(net.draw(2500..6000));
    let dropped = watch::Sender::new(false);
    let method = request.uri().path().to_owned();
    let call =
        Arc::new(Stream { net, from, to, method, epochs, connection, connection_timeout, dropped });
    let cancel_on_drop = CancelOnDrop(Arc::clone(&call));
    let (head, body) = request.into_parts();
    let body = transfer(&call, (from, to), body);
    let duplicate = body.copy().filter(|_| is_idempotent(head.uri.path()));
    let whole = Request::from_parts(head.clone(), body);
    tokio::select! {
        biased;
        () = call.wait_if_stuck() => {}
        () = call.broken() => return Err(reset().into()),
    }
    let answer = deliver(&call, &services, whole);
    if let Some(copy) = duplicate {
        maybe_duplicate(&call, &services, Request::from_parts(head, copy));
    }
    let broken = call.broken();
    let answered = async {
        let answer = answer.await;
        call.delay_response(answer.is_ok()).await?;
        call.wait_if_stuck().await;
        answer.map_err(|_| reset())
    };
    tokio::select! {
        biased;
        answer = answered => {
            let (head, body) = answer?.into_parts();
            // Move the guard into the response body, so that the call is cancelled only when the body is dropped.
            let body = ReceivedBody { _cancel_on_drop: Some(cancel_on_drop), ..body };
            Ok(Response::from_parts(head, Body::new(body)))
        }
        () = broken => Err(reset().into()),
    }
}

/// Whether the call `path` is idempotent, as votes and queries are. Proposals are not idempotent, so they are never
/// duplicated.
fn is_idempotent(path: &str) -> bool {
    ["/Vote", "/PreVote", "/ReadIndex", "/TransferLeader", "/LeaseTimeToLive", "/LeaseRenew"]
        .iter()
        .any(|method| path.starts_with("/quorate.peer.Peer/") && path.ends_with(method))
}

/// Sometimes delivers a copy of a call a little later, and discards its response.
fn maybe_duplicate(call: &Arc<Stream>, services: &Services, copy: Request<ReceivedBody>) {
    let net = &call.net;
    let (is_duplicate, pause) = {
        let mut state = net.inner.state.lock();
        let ppm = state.link_state(call.from, call.to).link.duplicates_ppm;
        let is_duplicate = state.one_of(ppm);
        state.counts.duplicates += u64::from(is_duplicate);
        (is_duplicate, Duration::from_millis(state.rng.u64(0..1500)))
    };
    if !is_duplicate {
        return;
    }
    let call = Arc::clone(call);
    let services = services.clone();
    spawn_outside(async move {
        sleep(pause).await;
        let again = Arc::new(Stream {
            net: call.net.clone(),
            from: call.from,
            to: call.to,
            method: call.method.clone(),
            epochs: call.epochs,
            connection: call.connection,
            connection_timeout: call.connection_timeout,
            dropped: watch::Sender::new(false),
        });
        drop(deliver(&again, &services, copy).await);
    });
}

/// Passes the request to the member's service and returns the response.
fn deliver(
    call: &Arc<Stream>,
    services: &Services,
    request: Request<ReceivedBody>,
) -> tokio::sync::oneshot::Receiver<Response<ReceivedBody>> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let call = Arc::clone(call);
    let mut services = services.clone();
    let scope = services.scope.clone();
    drop(scope.spawn("call", async move {
        let back = (call.to, call.from);
        let answered = async {
            let (head, body) = answer(&mut services, request).await.into_parts();
            let body = transfer(&call, back, body);
            Response::from_parts(head, body)
        };
        let cancelled = call.cancelled();
        let response = tokio::select! {
            biased;
            response = answered => response,
            () = cancelled => return,
        };
        // Fails if the caller has dropped the call.
        sender.send(response).ok();
    }));
    receiver
}

async fn answer(services: &mut Services, request: Request<ReceivedBody>) -> Response<Body> {
    if let ("/candidacy", Some(member)) = (request.uri().path(), &services.member) {
        let page = if member.cluster.can_lead().await { "ready\n" } else { "" };
        return Response::new(Body::new(page.to_owned()));
    }
    if !request.uri().path().starts_with("/quorate.peer.Peer/") {
        return match &services.api {
            Some(api) => Arc::clone(api).call(request).await.map(Body::new),
            None => Status::unavailable("simulated: no member listens there yet").into_http(),
        };
    }
    match services.peer.call(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}

/// Sends a body along `route`. Frames that are available immediately travel with the headers. The remaining frames
/// follow one by one.
fn transfer(call: &Arc<Stream>, route: (usize, usize), mut body: Body) -> ReceivedBody {
    let mut ready = VecDeque::new();
    // On a slow link no frames travel with the headers, because each frame needs its own transfer time.
    let is_slow =
        call.net.inner.state.lock().link_state(route.0, route.1).link.bytes_per_second.is_some();
    while ready.len() < READY_MAX && !is_slow {
        match body.frame().now_or_never() {
            Some(Some(Ok(frame))) => {
                call.trace(route, &frame);
                ready.push_back(frame);
            }
            Some(Some(Err(_)) | None) => return ReceivedBody::whole(ready),
            None => break,
        }
        if body.is_end_stream() {
            return ReceivedBody::whole(ready);
        }
    }
    let (out, in_flight) = mpsc::channel(IN_FLIGHT_MAX);
    let (arrive, arrived) = mpsc::channel(IN_FLIGHT_MAX);
    // The sending half runs as a task of the sender's process, so it ends when that process exits.
    drop(tasks::spawn("body-out", send_frames(Arc::clone(call), route, body, out)));
    spawn_outside(forward_frames(Arc::clone(call), route, in_flight, arrive));
    ReceivedBody { ready, rest: Some(arrived), _cancel_on_drop: None }
}

enum Sent {
    Frame(Frame<Bytes>, Delivery),
    End(Delivery),
}

async fn send_frames(
    call: Arc<Stream>,
    route: (usize, usize),
    mut body: Body,
    out: mpsc::Sender<Sent>,
) {
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            () = out.closed() => return,
        };
        let sent = match frame {
            Some(Ok(frame)) => {
                call.trace(route, &frame);
                let bytes = frame.data_ref().map_or(50, Bytes::len);
                Sent::Frame(frame, call.net.delivery(route.0, route.1, bytes))
            }
            Some(Err(_)) => return,
            None => Sent::End(call.net.delivery(route.0, route.1, 10)),
        };
        let is_end = matches!(sent, Sent::End(_));
        if out.send(sent).await.is_err() || is_end {
            return;
        }
    }
}

/// Carries the frames of a stream across the network to the receiver. If the last frame does not arrive, ends the
/// stream with an error.
async fn forward_frames(
    call: Arc<Stream>,
    route: (usize, usize),
    mut in_flight: mpsc::Receiver<Sent>,
    arrive: mpsc::Sender<Result<Frame<Bytes>, Status>>,
) {
    let forwarded = async {
        while let Some(sent) = in_flight.recv().await {
            let (frame, delivery) = match sent {
                Sent::Frame(frame, delivery) => (Some(frame), delivery),
                Sent::End(delivery) => (None, delivery),
            };
            sleep_until(delivery.due).await;
            call.net.wait_unblocked(route.0, route.1, call.connection_timeout).await?;
            call.wait_if_stuck().await;
            if delivery.is_lost {
                return Err(reset());
            }
            let Some(frame) = frame else { return Ok(()) };
            if arrive.send(Ok(frame)).await.is_err() {
                return Ok(());
            }
        }
        // The sender's process has exited without closing the stream. If its machine is still on, the machine resets
        // the connection.
        let is_on =
            !matches!(call.net.inner.state.lock().endpoints.get(&route.0), Some(Endpoint::Silent));
        if is_on {
            call.net.wait_delivery(route, 50, call.connection_timeout).await?;
        } else {
            call.net.time_out(call.connection_timeout).await;
        }
        Err(reset())
    };
    let ended = tokio::select! {
        biased;
        ended = forwarded => ended,
        () = call.broken() => Err(reset()),
        () = arrive.closed() => Ok(()),
        () = call.cancelled() => Err(Status::cancelled("simulated: the caller has gone")),
    };
    if let Err(status) = ended {
        // Fails if the receiver was dropped.
        arrive.send(Err(status)).await.ok();
    }
}

/// Spawns a task that belongs to no member.
fn spawn_outside(future: impl Future<Output = ()> + Send + 'static) {
    #[expect(clippy::disallowed_methods, reason = "the network is no member's task")]
    drop(tokio::spawn(future));
}

/// A body as received from the network.
struct ReceivedBody {
    ready: VecDeque<Frame<Bytes>>,
    rest: Option<mpsc::Receiver<Result<Frame<Bytes>, Status>>>,
    _cancel_on_drop: Option<CancelOnDrop>,
}

impl ReceivedBody {
    fn whole(ready: VecDeque<Frame<Bytes>>) -> ReceivedBody {
        ReceivedBody { ready, rest: None, _cancel_on_drop: None }
    }

    /// Copies a body if it has been received completely.
    fn copy(&self) -> Option<ReceivedBody> {
        if self.rest.is_some() {
            return None;
        }
        let data = |frame: &Frame<Bytes>| frame.data_ref().cloned().map(Frame::data);
        Some(ReceivedBody::whole(self.ready.iter().map(data).collect::<Option<_>>()?))
    }
}

impl http_body::Body for ReceivedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(frame) = self.ready.pop_front() {
            return Poll::Ready(Some(Ok(frame)));
        }
        match &mut self.rest {
            Some(rest) => rest.poll_recv(context),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ready.is_empty() && self.rest.is_none()
    }
}
