//! What a member does before it serves alone.
//!
//! Its data lists no other member, so nothing there shows whether another cluster has a member at its address. That
//! happens if a machine of a running cluster is restored on its own, loses its disk, or comes with data from an earlier
//! use. The member finds out in two ways:
//!
//! - It waits for a call; `crates/raft/src/peers/formation/mod.rs` evaluates that.
//! - It asks the others in `--initial-cluster`, if there are any. Such a list alone proves nothing, because it may name
//!   future or former members. The request is for the page `/members`, which etcd and all releases serve without a
//!   leader.
//!
//! It waits for three election timeouts after an import or an interrupted first start, and for half of one after a
//! restart. With an empty disk it waits for two heartbeats, unless it has the default peer URL on loopback.
//!
//! If other machines can call the member, [`Timeouts::reconnect`] comes before the half timeout and the two heartbeats.
//! Calls from the same machine never hang, and a leader's arrive in time. Without a leader, they may come too late.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use quorate_base::config::{Config, Url};
use quorate_base::identity::{ClusterId, MemberId};
use quorate_base::limits;
use quorate_base::tls::{self, Reloadable, Socket};
use quorate_dial::Destination;
use quorate_raft::peers::Peers;
use quorate_raft::{NodeOptions, Timeouts, newest_membership};
use quorate_tasks::clock;
use rustls::ClientConfig;
use serde::Deserialize;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout_at;

use super::files::{OpenedFiles, has_had_other_members};

/// See [`call_wait`].
const CALL_ELECTION_TIMEOUTS: u32 = 3;

/// How many heartbeat intervals a member without any data waits for a call. Every new cluster of one pays for this wait,
/// so it only suffices if the other members are connected, which includes the usual case that they have a leader.
const FOUNDER_HEARTBEATS: u32 = 2;

/// How long a member waits for a call if its files have never been used. That is long enough for the other members, if
/// there are any, to elect a leader.
pub(super) fn call_wait(options: &NodeOptions) -> Duration {
    CALL_ELECTION_TIMEOUTS * options.election_timeout
}

/// The time in which a starting member accepts calls.
#[derive(Clone, Copy)]
pub(super) struct Listening {
    pub(super) since: Instant,
    /// Whether only members on this machine can call.
    pub(super) is_local: bool,
}

impl Listening {
    /// When the calls of the other members no longer hang.
    fn reachable_at(self, peers: &Peers) -> Instant {
        if self.is_local { self.since } else { self.since + peers.timeouts().reconnect() }
    }
}

/// Waits for calls if the member is the sole voter of its data, or `is_founder` of an empty cluster of one.
///
/// # Errors
/// Returns the founder's id if a member of the cluster that it has lost calls.
pub(super) async fn wait_for_calls(
    files: &OpenedFiles,
    peers: &Peers,
    is_founder: bool,
    listening: Listening,
    options: &NodeOptions,
) -> Result<(), MemberId> {
    let reachable_at = listening.reachable_at(peers);
    if !is_founder {
        if files.log.is_sole_voter(peers.member_id()) {
            // Once Raft runs, it marks the log as stale and exits, or else delays its campaign by half a timeout.
            drop(timeout_at(reachable_at.into(), peers.stale_disk().detected()).await);
        }
        if files.are_unused() && !files.are_empty() && is_alone(files) {
            tokio::time::sleep_until((listening.since + call_wait(options)).into()).await;
        }
        return Ok(());
    }
    let deadline = reachable_at + FOUNDER_HEARTBEATS * options.heartbeat_interval;
    if timeout_at(deadline.into(), peers.version().foreign_member()).await.is_err() {
        return Ok(());
    }
    // Keep the empty cluster from forming if a supervisor restarts the member while the others are down.
    if let Err(error) = files.log.mark_stale().await {
        tracing::warn!(%error, "cannot mark the log as stale");
    }
    Err(MemberId(peers.member_id()))
}

fn is_alone(files: &OpenedFiles) -> bool {
    newest_membership(&files.log, &files.state).is_ok_and(|members| members.nodes().count() == 1)
}

/// A member of another cluster lists this member, which is alone in its data.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data in {path} has no other member, but the member at {other} has other data, and lists {own} in its cluster \
     {cluster_id}: this member would serve a second cluster. Nothing was changed. To join that cluster, move its data \
     directory aside, and keep it, because it may have the only copy of some writes. To serve alone, remove this member \
     from that cluster, or stop that cluster's members"
)]
pub struct ListedElsewhere {
    path: PathBuf,
    other: String,
    own: String,
    cluster_id: ClusterId,
}

/// The other members in `--initial-cluster`.
pub struct ListedMembers {
    data_dir: PathBuf,
    /// The peer URLs that the settings give this member.
    own: Vec<Url>,
    others: Vec<Url>,
    tls: Option<Arc<Reloadable<ClientConfig>>>,
    /// How long to wait for a response.
    timeout: Duration,
}

/// What a member reports about its cluster.
#[derive(Debug, PartialEq, Eq)]
struct Listing {
    cluster_id: ClusterId,
    peer_urls: Vec<Url>,
}

impl ListedMembers {
    /// Returns `None` if `config` lists no other member, or declares the others lost with `--force-new-cluster`, which
    /// has checks of its own.
    pub(crate) fn new(
        config: &Config,
        tls: Option<Arc<Reloadable<ClientConfig>>>,
        timeouts: Timeouts,
    ) -> Option<ListedMembers> {
        let own = super::settings::own_urls(config);
        let mut others: Vec<Url> = config.initial_cluster.all_urls().cloned().collect();
        others.retain(|url| !own.contains(url));
        let data_dir = config.data_dir.clone();
        // Allow for a member that is starting, too: it first waits an election timeout for its own peers.
        let timeout = 2 * timeouts.call();
        (!own.is_empty() && !others.is_empty() && !config.force_new_cluster)
            .then_some(ListedMembers { data_dir, own, others, tls, timeout })
    }

    /// Refuses to import the data of a single member if any running cluster lists this member. Asking before the
    /// import leaves the files as they are.
    pub(super) async fn check_import(&self) -> Result<(), ListedElsewhere> {
        self.check(None).await
    }

    /// Refuses `files` without another member if a member of another formation lists this one.
    pub(super) async fn check_data(
        &self,
        files: &OpenedFiles,
        peers: &Peers,
    ) -> Result<(), ListedElsewhere> {
        if !is_alone(files) {
            return Ok(());
        }
        self.check(has_had_other_members(&files.log, &files.state).then_some(peers)).await
    }

    /// Asks all others. Fails if one of them lists this member, and warns of those that do not respond.
    ///
    /// A former member that has missed its removal still lists this one, and is ignored. `shrunk` is this member's
    /// formation if that has had other members.
    async fn check(&self, shrunk: Option<&Peers>) -> Result<(), ListedElsewhere> {
        let answers = join_all(self.others.iter().map(|url| self.ask(url))).await;
        let mut silent = Vec::new();
        for (other, answer) in self.others.iter().zip(answers) {
            let Listing { cluster_id, peer_urls } = match answer {
                Ok(listing) => listing,
                Err(error) => {
                    silent.push(format!("{}: {error}", other.as_str()));
                    continue;
                }
            };
            if let Some(own) = self.find_own(&peer_urls).await
                && !is_former_member(shrunk, other, cluster_id).await
            {
                return Err(ListedElsewhere {
                    path: self.data_dir.clone(),
                    other: other.as_str().to_owned(),
                    own: own.as_str().to_owned(),
                    cluster_id,
                });
            }
        }
        if !silent.is_empty() {
            tracing::warn!(
                error = silent.join("; "),
                "this member serves alone, although --initial-cluster lists others that do not respond. That is correct \
                 if they are future or former members"
            );
        }
        Ok(())
    }

    /// The one of `urls` that is this member's. As in etcd, a host name and its address are equivalent.
    async fn find_own<'u>(&self, urls: &'u [Url]) -> Option<&'u Url> {
        let is_own = |url: &&Url| self.own.iter().any(|own| own.has_address_of(url));
        if let Some(url) = urls.iter().find(is_own) {
            return Some(url);
        }
        let own = join_all(self.own.iter().map(|url| self.resolve(url))).await.concat();
        let addresses = join_all(urls.iter().map(|url| self.resolve(url))).await;
        let mut resolved = urls.iter().zip(addresses);
        Some(resolved.find(|(_, addresses)| addresses.iter().any(|it| own.contains(it)))?.0)
    }

    /// The addresses of `url`; none if its name cannot be resolved in time.
    async fn resolve(&self, url: &Url) -> Vec<SocketAddr> {
        let found = tokio::time::timeout(self.timeout, lookup_host(url.host_port())).await;
        found.into_iter().flatten().flatten().collect()
    }

    /// Requests the members from `url`, and repeats that while the member there is starting.
    async fn ask(&self, url: &Url) -> io::Result<Listing> {
        let mut problem = "it does not respond";
        let asked = async {
            loop {
                if let Some(listing) = self.request_page(url).await? {
                    return Ok(listing);
                }
                problem = "it is starting, or waits to join a cluster";
                tokio::time::sleep(limits::JOIN_RETRY).await;
            }
        };
        let deadline = clock::now() + self.timeout;
        let answer = timeout_at(deadline.into(), asked).await;
        answer.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, problem)))
    }

    async fn connect(&self, url: &Url, address: SocketAddr) -> io::Result<Socket> {
        let stream = TcpStream::connect(address).await?;
        match (url.is_secure(), &self.tls) {
            (false, _) => Ok(Socket::Plain(stream)),
            (true, None) => Err(io::Error::other("this member has no TLS flags for its peers")),
            (true, Some(tls)) => tls::connect_http1(&tls.get(), &url.host_port(), stream).await,
        }
    }

    /// Requests the page once; see [`Listing::parse`].
    async fn request_page(&self, url: &Url) -> io::Result<Option<Listing>> {
        let at = url.host_port();
        let lookup = async { Ok(lookup_host(&at).await?.collect()) };
        // An address wins only with its response, because a server may refuse the caller after the handshake.
        let authority = at.as_str();
        let request = |address| async move {
            let socket = self.connect(url, address).await?;
            quorate_http1::send(socket, authority, Request::get("/members"), Bytes::new()).await
        };
        let page = Destination::new(at.clone()).dial(self.timeout, lookup, request).await?;
        Listing::parse(&page)
    }
}

/// Whether the member at `url`, which reports `cluster_id`, belongs to the formation `shrunk`.
async fn is_former_member(shrunk: Option<&Peers>, url: &Url, cluster_id: ClusterId) -> bool {
    let Some(peers) = shrunk else { return false };
    cluster_id.0 == peers.cluster_id() && !peers.is_other_formation_at(url.as_str()).await
}

impl Listing {
    /// Parses an HTTP response. Returns `None` if its sender is starting.
    fn parse(response: &Response<Bytes>) -> io::Result<Option<Listing>> {
        #[derive(Deserialize)]
        struct Member {
            #[serde(rename = "peerURLs")]
            peer_urls: Vec<String>,
        }
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "it sends no list of members");
        if response.status() == StatusCode::SERVICE_UNAVAILABLE {
            return Ok(None);
        }
        let header = response.headers().get("x-etcd-cluster-id");
        let cluster_id =
            header.and_then(|id| id.to_str().ok()?.parse().ok()).ok_or_else(invalid)?;
        let members: Vec<Member> =
            serde_json::from_slice(response.body()).map_err(|_| invalid())?;
        let urls = members.iter().flat_map(|member| &member.peer_urls);
        let peer_urls = urls.filter_map(|url| Url::parse(url).ok()).collect();
        Ok(Some(Listing { cluster_id, peer_urls }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_page_is_a_listing() {
        let parse = |status: u16, header: &str, body: &'static str| {
            let response = Response::builder().status(status).header(header, "c1");
            Listing::parse(&response.body(body.into()).unwrap())
        };
        let page = r#"[{"id":1,"peerURLs":["http://a:1"]}]"#;
        let peer_urls = vec![Url::parse("http://a:1").unwrap()];
        let listing = Listing { cluster_id: ClusterId(0xc1), peer_urls };
        assert_eq!(parse(200, "X-Etcd-Cluster-Id", page).unwrap(), Some(listing));
        assert_eq!(parse(503, "Other", "").unwrap(), None);
        assert!(parse(404, "Other", "[]").is_err());
        assert!(parse(200, "X-Etcd-Cluster-Id", &page[..page.len() - 1]).is_err());
    }
}
