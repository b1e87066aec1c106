//! The other members: their addresses and versions, the connections to them, and the identity that every call carries.
//!
//! - This member keeps three connections to each other member, whatever their roles; see `link`.
//! - Addresses are resolved whenever a connection is opened, so a member that has moved is found without a restart.
//!   While its name is outdated, it is found at the address from which it calls; see `return_address`.
//! - A member may have several URLs, some of them unreachable. After a failure, the next URL is tried.
//!
//! Files:
//! - `link`: keeps a connection. `connection`: opens it. `resolver`: looks up names. `channel`: makes calls.
//! - `timeouts`: their time limits. `coalesce`: combines small writes. `metered_service`: metrics of incoming calls.
//! - `calls`: requests to other members. `forwarding`: the stream of a follower's proposals.
//! - `wire`: converts openraft's messages and validates incoming ones. `confirmations`: the streams for read rounds.
//! - `version`: feature levels and the cluster incarnation. `removed_members`: refuses removed members. `stale_disk`:
//!   detects a restored disk. `reachability`: which members cannot be reached. `distance`: how far away they are.
//! - `formation`: members of a cluster that was formed at the same addresses at another time, or copied.
//! - `health/`: the health reports of members. `bootstrap_plan`: what they report about the start of the cluster.

pub(super) mod bootstrap_plan;
mod calls;
mod channel;
mod coalesce;
mod confirmations;
mod connection;
mod distance;
mod formation;
mod forwarding;
pub(super) mod health;
mod link;
mod metered_service;
mod page;
mod reachability;
mod removed_members;
mod resolver;
mod return_address;
mod stale_disk;
mod timeouts;
mod version;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use quorate_base::identity::Identity;
use quorate_base::metrics::{Metrics, PeerMetrics};
use quorate_state::level::{FLOOR, Level, release_of};
use quorate_tasks::clock;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::log::Contradiction;
use crate::types::MemberRole;
pub use channel::MeteredBody;
pub(crate) use channel::PeerChannel;
pub use coalesce::CoalescingStream;
pub(crate) use confirmations::{Confirmations, ConfirmedRound};
pub use connection::{
    Connector, PeerConnection, PeerError, TcpConnector, Transport, TransportError,
};
use distance::Distances;
use formation::copied_disk::CopiedDisk;
pub(crate) use formation::is_refusal_by_incarnation;
use formation::{ForeignLeaders, ForeignVoters, Formation};
pub(crate) use forwarding::Forwarder;
use health::HealthExchange;
pub(crate) use link::{Link, Traffic};
pub use metered_service::MeteredService;
use reachability::Reachability;
pub use removed_members::RemovedMembers;
use return_address::Callers;
pub use return_address::ReturnAddress;
pub(crate) use stale_disk::{StaleDisk, remedy};
pub use timeouts::Timeouts;
pub use version::PeerVersion;
pub(crate) use version::incarnation_in;

/// The minimum time between log messages about incompatible members.
const PEER_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Metadata keys of every call between members.
pub(crate) const CLUSTER_ID: &str = "quorate-cluster-id";
pub(crate) const FROM: &str = "quorate-from";
pub(crate) const TO: &str = "quorate-to";
/// Status metadata key that marks a proposal as certainly not appended to any log.
pub(crate) const NOT_APPENDED: &str = "quorate-not-appended";
/// Status metadata key that marks a snapshot or append as refused because it contradicts the receiver's committed log.
pub(crate) const CONFLICTING_HISTORY: &str = "quorate-conflicting-history";

/// Tracks the other members, and holds the connections to them.
pub struct Peers {
    cluster_id: u64,
    member_id: u64,
    version: Arc<PeerVersion>,
    foreign_voters: Arc<ForeignVoters>,
    foreign_leaders: ForeignLeaders,
    /// See [`Peers::set_configured_urls`].
    configured_urls: OnceLock<Vec<String>>,
    /// See [`Peers::set_founder`].
    is_founder: AtomicBool,
    removed_members: Arc<RemovedMembers>,
    health: HealthExchange,
    distances: Distances,
    stale_disk: StaleDisk,
    copied_disk: CopiedDisk,
    connector: Arc<dyn Connector>,
    metrics: Arc<Metrics>,
    peer_metrics: RwLock<BTreeMap<u64, Arc<PeerMetrics>>>,
    addresses: RwLock<BTreeMap<u64, Vec<String>>>,
    callers: Mutex<BTreeMap<u64, Callers>>,
    links: Mutex<BTreeMap<(u64, Traffic), Arc<Link>>>,
    reachability: Reachability,
    /// When each kind of problem with a member was last logged.
    logged_problems: Mutex<BTreeMap<(u64, &'static str), Instant>>,
}

impl Peers {
    /// Creates an instance that knows no other members yet. `supported` is the highest feature level that this release
    /// supports; simulations may pass a different level.
    pub fn new(
        supported: Level,
        identity: Identity,
        connector: Arc<dyn Connector>,
        metrics: Arc<Metrics>,
    ) -> Arc<Peers> {
        let cluster_id = identity.cluster_id.0;
        let member_id = identity.member_id.0;
        Arc::new(Peers {
            cluster_id,
            member_id,
            version: Arc::new(PeerVersion::new(supported)),
            foreign_voters: Arc::default(),
            foreign_leaders: ForeignLeaders::default(),
            configured_urls: OnceLock::new(),
            is_founder: AtomicBool::new(false),
            removed_members: Arc::new(RemovedMembers::new(member_id)),
            health: HealthExchange::default(),
            distances: Distances::default(),
            stale_disk: StaleDisk::new(member_id),
            copied_disk: CopiedDisk::new(),
            connector,
            metrics,
            peer_metrics: RwLock::default(),
            addresses: RwLock::default(),
            callers: Mutex::default(),
            links: Mutex::default(),
            reachability: Reachability::default(),
            logged_problems: Mutex::default(),
        })
    }

    /// This member's id.
    pub fn member_id(&self) -> u64 {
        self.member_id
    }

    /// The feature levels of all members, and the cluster version that this member reports.
    pub fn version(&self) -> &PeerVersion {
        &self.version
    }

    /// The feature level that is in effect.
    pub fn level(&self) -> Level {
        self.version().cluster_version().level
    }

    /// Names the members whose release does not support [`FLOOR`], if there are any.
    pub(crate) fn outdated_members(&self) -> Option<String> {
        let describe = |id: u64| {
            let level = self.version.supported_by(id).filter(|level| *level < FLOOR)?;
            Some(format!("{} (release {})", self.urls(id)?.join(","), release_of(level)))
        };
        let members = Vec::from_iter(self.others().into_iter().filter_map(describe));
        (!members.is_empty()).then(|| members.join(" and "))
    }

    /// What the members have told each other about their health.
    pub(crate) fn health(&self) -> &HealthExchange {
        &self.health
    }

    /// How far away the other members are.
    pub(crate) fn distances(&self) -> &Distances {
        &self.distances
    }

    /// The members that were removed from the cluster.
    pub fn removed_members(&self) -> &Arc<RemovedMembers> {
        &self.removed_members
    }

    /// Detects whether this member's disk is older than its cluster.
    pub fn stale_disk(&self) -> &StaleDisk {
        &self.stale_disk
    }

    /// Detects whether this member's disk is from a copy of its cluster.
    pub fn copied_disk(&self) -> &CopiedDisk {
        &self.copied_disk
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    fn formation(&self) -> Formation {
        let incarnation = self.version.cluster_version().incarnation;
        Formation { cluster_id: self.cluster_id, incarnation }
    }

    /// Sets the voters that count for [`Peers::exclusion`].
    pub(crate) fn set_voters(&self, voters: impl Iterator<Item = u64>) {
        self.foreign_voters.set_voters(voters);
    }

    /// Opens connections outside of the links.
    pub(crate) fn connector(&self) -> &dyn Connector {
        &*self.connector
    }

    /// Adds members with their peer URLs, or updates their URLs.
    pub fn update<'a>(&self, members: impl Iterator<Item = (u64, &'a [String])>) {
        let mut addresses = self.addresses.write();
        for (id, urls) in members {
            self.metrics.add_member(self.member_id, id);
            if id != self.member_id {
                self.metrics_of(id);
            }
            addresses.insert(id, urls.to_vec());
        }
    }

    /// The ids of the other members that this member knows.
    pub fn others(&self) -> Vec<u64> {
        let addresses = self.addresses.read();
        addresses.keys().copied().filter(|id| *id != self.member_id).collect()
    }

    /// The peer URLs of all members that this member knows.
    pub fn all_urls(&self) -> Vec<String> {
        self.addresses.read().values().flatten().cloned().collect()
    }

    /// Replaces the known members. Returns the members that were removed or have new URLs.
    pub(crate) fn set_members<'a>(
        &self,
        members: impl Iterator<Item = (u64, &'a [String])>,
    ) -> Vec<u64> {
        let members: BTreeMap<u64, &[String]> = members.collect();
        let known = self.addresses.read().clone();
        let is_stale =
            |(id, urls): &(&u64, &Vec<String>)| members.get(id) != Some(&urls.as_slice());
        let stale: Vec<u64> = known.iter().filter(is_stale).map(|(id, _)| *id).collect();
        // Ignore an empty membership, which a joining member has at first.
        if members.is_empty() || (stale.is_empty() && known.len() == members.len()) {
            return Vec::new();
        }
        for removed in stale.iter().filter(|id| !members.contains_key(id)) {
            self.addresses.write().remove(removed);
            self.links.lock().retain(|(member, _), _| member != removed);
            self.callers.lock().remove(removed);
            self.peer_metrics.write().remove(removed);
            self.reachability.clear(*removed);
            self.reachability.delivered(*removed);
            self.health.remove(*removed);
            self.distances.remove(*removed);
            self.metrics.remove_member(self.member_id, *removed);
        }
        self.update(members.into_iter());
        stale
    }

    /// The metrics of this process.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The metrics of calls to and from `target`.
    pub(crate) fn metrics_of(&self, target: u64) -> Arc<PeerMetrics> {
        self.known_metrics_of(target).unwrap_or_else(|| {
            let metrics = Arc::new(self.metrics.peer(self.member_id, target));
            Arc::clone(self.peer_metrics.write().entry(target).or_insert(metrics))
        })
    }

    /// Like [`Peers::metrics_of`], but only for members that are known.
    pub(crate) fn known_metrics_of(&self, member: u64) -> Option<Arc<PeerMetrics>> {
        self.peer_metrics.read().get(&member).cloned()
    }

    /// The peer URLs of `target`, if it is known.
    pub(crate) fn urls(&self, target: u64) -> Option<Vec<String>> {
        self.addresses.read().get(&target).cloned()
    }

    /// The time limits for calls to other members.
    pub fn timeouts(&self) -> Timeouts {
        self.connector.timeouts()
    }

    /// Records that `target` cannot be reached, and logs it the first time.
    pub(crate) fn mark_unreachable(&self, target: u64, status: &tonic::Status) {
        let metrics = self.metrics_of(target);
        metrics.sent_failures.inc();
        let was_reachable = self.reachability.call_failed(target, clock::now());
        metrics.set_unreachable(was_reachable);
        if was_reachable {
            let member = format!("{target:x}");
            let urls = self.urls(target).map(|urls| urls.join(","));
            tracing::warn!(
                member,
                urls,
                error = failure_reason(status),
                "a member cannot be reached"
            );
        }
    }

    /// Whether `target` could not be reached at the last attempt.
    pub(crate) fn is_unreachable(&self, target: u64) -> bool {
        self.reachability.is_unreachable(target)
    }

    /// Records that entries have failed to get to `target`. That counts only while it responds to heartbeats.
    /// Returns whether the previous attempt has failed, too.
    pub(crate) fn mark_delivery_failed(&self, target: u64) -> bool {
        self.reachability.delivery_failed(target, clock::now())
    }

    /// Records that `target` has acknowledged entries.
    pub(crate) fn mark_delivered(&self, target: u64) {
        self.reachability.delivered(target);
    }

    /// Whether entries have failed to get to `target` within the last `time`, and none has arrived since.
    pub(crate) fn has_failed_delivery(&self, target: u64, time: Duration) -> bool {
        self.reachability.delivery_failed_at(target).is_some_and(|at| clock::now() <= at + time)
    }

    /// The members in `all`, except this member and any member that was recently unreachable. For callers that do not
    /// need a response from every member, and should not wait for a member that is down.
    pub fn responsive(&self, all: Vec<MemberRole>) -> Vec<u64> {
        let own = self.member_id;
        let now = clock::now();
        let ids = all.into_iter().map(|member| member.id);
        ids.filter(|id| *id != own && !self.reachability.is_skipped(*id, now)).collect()
    }

    /// Records that `target` is reachable. Logs the change if `target` was unreachable before.
    pub fn mark_reachable(&self, target: u64) {
        if self.reachability.clear(target) {
            self.metrics_of(target).set_reachable();
            tracing::info!(member = format!("{target:x}"), "a member can be reached again");
        }
    }

    /// Records that `member` has sent a message.
    pub(crate) fn contacted_by(&self, member: u64) {
        self.reachability.was_contacted_by(member, clock::now());
    }

    /// Logs a problem with `member`, with rate limiting. `what` names the problem, and `why` gives its reason.
    pub(crate) fn log_problem(&self, member: u64, what: &'static str, why: &str) {
        let now = clock::now();
        let mut logged = self.logged_problems.lock();
        let last = logged.get(&(member, what));
        let is_due =
            last.is_none_or(|last| now.saturating_duration_since(*last) >= PEER_LOG_INTERVAL);
        if is_due {
            logged.insert((member, what), now);
            let urls = self.urls(member).map(|urls| urls.join(","));
            tracing::warn!(member = format!("{member:x}"), urls, error = why, "{what}");
        }
    }

    /// The link that carries `traffic` to `target`. It lasts until the member is removed or gets other URLs.
    pub(crate) fn link(&self, target: u64, traffic: Traffic) -> Result<Arc<Link>, PeerError> {
        let addresses = self.addresses.read();
        let urls = addresses.get(&target).filter(|urls| !urls.is_empty());
        let urls = urls.ok_or(PeerError::UnknownMember(target))?;
        let mut links = self.links.lock();
        if let Some(link) = links.get(&(target, traffic)).filter(|link| link.urls == *urls) {
            return Ok(Arc::clone(link));
        }
        let link = Arc::new(Link::new(target, traffic, urls.clone()));
        links.insert((target, traffic), Arc::clone(&link));
        Ok(link)
    }

    /// Whether the links that a leader needs to `target` are up.
    pub(crate) fn can_replicate_to(&self, target: u64) -> bool {
        self.is_up(target, Traffic::Control) && self.is_up(target, Traffic::Log)
    }

    /// Whether heartbeats can reach `target`, but entries cannot.
    pub(crate) fn gets_only_heartbeats(&self, target: u64) -> bool {
        self.is_up(target, Traffic::Control) && !self.is_up(target, Traffic::Log)
    }

    /// Whether the link for `traffic` to `target` works.
    pub(crate) fn is_up(&self, target: u64, traffic: Traffic) -> bool {
        self.link(target, traffic).is_ok_and(|link| link.is_up())
    }

    /// Records that `member` is starting, so that the links to it are opened at once.
    pub(crate) fn mark_starting(&self, member: u64) {
        for link in self.links.lock().values().filter(|link| link.member == member) {
            link.expire();
        }
    }

    /// A channel for `traffic` to `target`.
    pub(crate) fn channel(&self, target: u64, traffic: Traffic) -> Result<PeerChannel, PeerError> {
        let link = self.link(target, traffic)?;
        self.search(&link);
        self.channel_on(&link, link.url())
    }

    fn channel_on(&self, link: &Arc<Link>, url: usize) -> Result<PeerChannel, PeerError> {
        Ok(PeerChannel {
            connection: link.connection(url, &*self.connector)?,
            link: Arc::clone(link),
            url,
            metrics: self.metrics_of(link.member),
            removed_members: Arc::clone(&self.removed_members),
            version: Arc::clone(&self.version),
            foreign_voters: Arc::clone(&self.foreign_voters),
        })
    }

    /// A request to `target` with the identity of both members.
    pub(crate) fn request<T>(&self, target: u64, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        self.add_identity(target, request.metadata_mut());
        request
    }

    fn add_identity(&self, target: u64, metadata: &mut MetadataMap) {
        metadata.insert(CLUSTER_ID, hex(self.cluster_id));
        metadata.insert(FROM, hex(self.member_id));
        metadata.insert(TO, hex(target));
        self.version.write_metadata(metadata);
        self.copied_disk.write_metadata(target, metadata);
    }

    /// Logs that `member` has committed another entry at `index` than this member, and returns the message.
    pub(crate) fn report_fork(&self, member: u64, index: u64) -> String {
        let text = format!(
            "the history of member {member:x} has forked from that of member {:x}: they have committed different \
             entries, and exchange neither votes nor data. Does one of them run on a volume from a copy of the \
             cluster? See \"Members have different data\" in docs/troubleshooting.md",
            self.member_id
        );
        self.log_problem(
            member,
            "a member has another history",
            &format!("at entry {index}, {text}"),
        );
        text
    }

    /// Refuses the entries or the snapshot of `leader`, and logs why.
    pub(crate) fn refuse_history(&self, leader: u64, found: Contradiction) -> tonic::Status {
        let Contradiction { index, is_fork } = found;
        let text = if is_fork {
            self.report_fork(leader, index)
        } else {
            let text = format!(
                "the log of the leader {leader:x} lacks the entry {index}, which member {:x} has committed. No data \
                 was changed. Find out which members have lost their data",
                self.member_id
            );
            self.version.log_refusal(leader, &text);
            text
        };
        self.stale_disk.report_conflict(leader);
        conflicting_history(text)
    }

    /// Checks the identity in the `metadata` of a call, and returns the calling member's id.
    pub fn check(&self, metadata: &MetadataMap) -> Result<u64, tonic::Status> {
        self.check_call(metadata, false)
    }

    /// Like [`Peers::check`], for a call that only a leader makes.
    pub(crate) fn check_leader(&self, metadata: &MetadataMap) -> Result<u64, tonic::Status> {
        self.check_call(metadata, true)
    }

    fn check_call(&self, metadata: &MetadataMap, is_leader: bool) -> Result<u64, tonic::Status> {
        let id = |key| {
            let text = metadata.get(key).and_then(|value| value.to_str().ok());
            text.and_then(|text| u64::from_str_radix(text, 16).ok())
        };
        let (Some(cluster), Some(from), Some(to)) = (id(CLUSTER_ID), id(FROM), id(TO)) else {
            return Err(tonic::Status::invalid_argument("the call carries no member identity"));
        };
        // Check the formation first, because member ids mean nothing outside of it.
        self.check_formation(from, cluster, metadata, is_leader)?;
        // A call for an unknown member shows that the caller has gone on without this one. That happens if both were
        // started with `--force-new-cluster`, and each has removed the other.
        let knows_target = to == self.member_id || self.removed_members.contains(to);
        if knows_target && self.removed_members.contains(from) {
            return Err(self.refuse_removed(from, to, metadata));
        }
        if to != self.member_id || from == self.member_id {
            if self.may_be_for_successor(from, to, metadata) {
                self.stale_disk.check(from, is_leader)?;
            }
            let text = format!("this is member {:x}, not {to:x}", self.member_id);
            return Err(tonic::Status::failed_precondition(text));
        }
        self.version.check(from, metadata)?;
        self.stale_disk.check(from, is_leader)?;
        self.contacted_by(from);
        if let Some(metrics) = self.known_metrics_of(from) {
            metrics.set_reachable();
        }
        Ok(from)
    }

    /// Refuses the member `from` of `cluster_id` if it belongs to another formation, and logs why.
    fn check_formation(
        &self,
        from: u64,
        cluster_id: u64,
        metadata: &MetadataMap,
        is_leader: bool,
    ) -> Result<(), tonic::Status> {
        self.check_address(from, cluster_id, metadata)?;
        let is_same_cluster = cluster_id == self.cluster_id;
        let incarnation = if is_same_cluster && self.is_of_lost_cluster(from) {
            self.version.set_foreign_member(from);
            Some(incarnation_in(metadata))
        } else if is_same_cluster {
            self.version.other_incarnation(from, metadata)
        } else {
            Some(incarnation_in(metadata))
        };
        let other = incarnation.map(|incarnation| Formation { cluster_id, incarnation });
        self.foreign_voters.record(from, other);
        let Some(other) = other else { return Ok(()) };
        if is_leader {
            self.record_foreign_leader(other, metadata);
        }
        let refusal = self.formation().refusal(self.member_id, from, other);
        if is_same_cluster {
            self.version.log_refusal(from, refusal.message());
        } else {
            // These callers share one rate limit, because there may be any number of them.
            self.log_problem(
                self.member_id,
                "this member was called by another cluster",
                refusal.message(),
            );
        }
        if let Some(exclusion) = self.exclusion() {
            self.version.log_refusal(self.member_id, &exclusion);
        }
        Err(refusal)
    }
}

/// The refusal of a member whose log contradicts a committed entry.
pub(crate) fn conflicting_history(text: String) -> tonic::Status {
    let mut status = tonic::Status::failed_precondition(text);
    status.metadata_mut().insert(CONFLICTING_HISTORY, MetadataValue::from_static("1"));
    status
}

pub(crate) fn unavailable(error: PeerError) -> tonic::Status {
    tonic::Status::unavailable(error.to_string())
}

/// Returns the innermost cause of a failed call. The status alone is not informative: for a failed connection, its
/// message is only "transport error".
pub(crate) fn failure_reason(status: &tonic::Status) -> String {
    let mut reason = status.message().to_owned();
    let mut cause = status.source();
    while let Some(error) = cause {
        reason = error.to_string();
        cause = error.source();
    }
    // A TLS alert is not a valid HTTP/2 frame, and an HTTP/2 frame is not a valid TLS record.
    if reason.contains("frame with invalid size") {
        reason += "; the member probably uses TLS, but its peer URL has http://";
    } else if reason.contains("InvalidContentType") {
        reason += "; the member does not use TLS, but its peer URL has https://";
    }
    reason
}

fn hex(id: u64) -> MetadataValue<Ascii> {
    format!("{id:x}").parse().expect("hexadecimal digits are ASCII")
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;
    use http::{Request, Response, StatusCode};
    use quorate_base::identity::{ClusterId, MemberId};
    use quorate_base::metrics::Gauges;
    use quorate_state::level;
    use tonic::body::Body;
    use tonic::codegen::Service;

    use super::*;

    /// A network that records the created connections. Calls fail if the URL contains "dead". The page `/starting`
    /// returns status 503, `/refused` refuses the caller, and `/slow` never responds.
    #[derive(Default)]
    struct RecordingNetwork(Mutex<Vec<String>>);

    struct TestConnection {
        fails: bool,
    }

    impl Connector for RecordingNetwork {
        fn timeouts(&self) -> Timeouts {
            Timeouts::default()
        }

        fn connect(&self, _member: u64, url: &str) -> Result<PeerConnection, PeerError> {
            self.0.lock().push(url.to_owned());
            Ok(PeerConnection::Other(Arc::new(TestConnection { fails: url.contains("dead") })))
        }
    }

    impl Transport for TestConnection {
        fn call(
            &self,
            request: Request<Body>,
        ) -> BoxFuture<'static, Result<Response<Body>, TransportError>> {
            let error = || TransportError::from("connection refused");
            let mut response = Response::<Body>::default();
            match request.uri().path() {
                "/starting" => *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE,
                "/refused" => response = tonic::Status::failed_precondition("").into_http(),
                "/slow" => return Box::pin(std::future::pending()),
                _ => {}
            }
            let answer = if self.fails { Err(error()) } else { Ok(response) };
            Box::pin(async { answer })
        }
    }

    /// Returns the `Peers` of member 2, which knows member 3 at `urls`, together with the recording network.
    fn peers(urls: &[&str]) -> (Arc<Peers>, Arc<RecordingNetwork>) {
        let network = Arc::new(RecordingNetwork::default());
        let identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(2) };
        let connector = Arc::clone(&network) as Arc<dyn Connector>;
        let peers = Peers::new(level::LATEST, identity, connector, Arc::default());
        let urls: Vec<String> = urls.iter().map(|&url| url.to_owned()).collect();
        peers.update(std::iter::once((3, &urls[..])));
        (peers, network)
    }

    async fn responds(peers: &Peers, path: &str) -> bool {
        let request = Request::get(path).extension(channel::TimeLimit(Duration::from_secs(1)));
        let mut channel = peers.channel(3, Traffic::Control).unwrap();
        channel.call(request.body(Body::empty()).unwrap()).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_keeps_a_connection_that_works() {
        let (peers, network) = peers(&["http://a", "http://b"]);
        assert!(responds(&peers, "/").await);
        assert!(!responds(&peers, "/slow").await);
        assert!(peers.link(3, Traffic::Control).unwrap().is_up());
        assert!(responds(&peers, "/").await);
        assert_eq!(*network.0.lock(), ["http://a"]);
    }

    /// Regression: no leader was elected if the first of two networks was silent, or if connecting took longer than a
    /// vote may.
    #[tokio::test(start_paused = true)]
    async fn silent_urls_are_tried_in_turn_on_the_same_connections() {
        let (peers, network) = peers(&["http://a", "http://b"]);
        for _ in 0..5 {
            assert!(!responds(&peers, "/slow").await);
        }
        assert_eq!(*network.0.lock(), ["http://a", "http://b"]);
    }

    #[tokio::test]
    async fn refusal_resolves_the_name_again() {
        let (peers, network) = peers(&["http://a"]);
        assert!(responds(&peers, "/refused").await);
        assert!(responds(&peers, "/").await);
        assert_eq!(*network.0.lock(), ["http://a", "http://a"]);
    }

    /// Regression: a message from a member arrived after the first failed call to that member. The member then counted
    /// as active until the next start, although it was dead.
    #[test]
    fn dead_member_is_not_active() {
        let (peers, _) = peers(&["http://dead"]);
        let failure = tonic::Status::unavailable("connection refused");
        peers.mark_unreachable(3, &failure);
        peers.metrics_of(3).set_reachable();
        peers.mark_unreachable(3, &failure);
        let page = peers.metrics().render(&Gauges::default());
        let line = |name: &str, value| format!("\n{name}{{Local=\"2\",Remote=\"3\"}} {value}\n");
        assert!(page.contains(&line("etcd_network_active_peers", 0)), "{page}");
        assert!(page.contains(&line("etcd_network_disconnected_peers_total", 1)), "{page}");
    }

    /// Regression: a member with outdated data made healthy members exit, by telling them that they were removed.
    #[test]
    fn removal_is_reported_only_within_one_history() {
        let version = |incarnation| level::ClusterVersion { level: level::LATEST, incarnation };
        let (receiver, network) = peers(&[]);
        receiver.version.set_cluster_version(version(7));
        receiver.removed_members.set(&[3, 4]);
        let identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(3) };
        let caller = Peers::new(level::LATEST, identity, network, Arc::default());
        caller.version.set_cluster_version(version(7));
        let unconfirmed = receiver.check(caller.request(2, ()).metadata()).unwrap_err();
        assert!(!RemovedMembers::is_refusal(&unconfirmed), "{unconfirmed}");
        receiver.removed_members.confirm();
        for (incarnation, to, is_told) in [(7, 2, true), (7, 4, true), (8, 2, false), (7, 9, false)]
        {
            caller.version.set_cluster_version(version(incarnation));
            let refusal = receiver.check(caller.request(to, ()).metadata()).unwrap_err();
            assert_eq!(RemovedMembers::is_refusal(&refusal), is_told, "{refusal}");
        }
    }

    /// Regression: the console showed a member as responding while that member was still starting.
    #[tokio::test]
    async fn page_with_an_error_status_is_an_error() {
        let (peers, _) = peers(&["http://a"]);
        let page = |path| peers.page(3, path, Duration::from_secs(10));
        assert!(page("/report").await.unwrap().is_empty());
        let error = page("/starting").await.unwrap_err().to_string();
        assert!(error.starts_with("503 Service Unavailable"), "{error}");
    }

    #[tokio::test]
    async fn failed_call_changes_url() {
        let (peers, network) = peers(&["http://dead", "http://a"]);
        assert!(!responds(&peers, "/").await);
        for _ in 0..3 {
            assert!(responds(&peers, "/").await);
        }
        assert_eq!(*network.0.lock(), ["http://dead", "http://a"]);
        // A member with a single URL keeps its connection, which reconnects by itself.
        peers.update(std::iter::once((3, &["http://dead".to_owned()][..])));
        for _ in 0..3 {
            assert!(!responds(&peers, "/").await);
        }
        assert_eq!(network.0.lock().len(), 3);
    }
}
