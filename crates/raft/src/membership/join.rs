//! Finds the ids of a running cluster and of the member that is joining it.
//!
//! Both ids were chosen when the member was added, and cannot be derived from flags. So the member queries the other
//! members listed in its flags, and finds itself in their membership by its own peer URLs.
//!
//! **Invariant:** a member that has joined as a learner grants no vote while its log is empty. Two machines with the
//! same settings may both take the new id, and the one that the leader has not reached lacks what the other has
//! acknowledged. A member is promoted only once it has entries, so its own vote is never missed.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::identity::{ClusterId, Identity, MemberId};
use quorate_base::limits;
use quorate_proto::quorate::peer::MembersRequest;
use quorate_proto::quorate::peer::peer_client::PeerClient;
use quorate_tasks::clock;
use tonic::{Code, Status};

use super::listed::{CurrentUrls, ListedUrls};
use crate::codec;
use crate::log::LogStore;
use crate::options::StartError;
use crate::peers::{Connector, Peers, failure_reason};
use crate::types::{LogId, MemberNode, StoredMembership};

/// The member that wants to join was not added.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error(
    "no new member of the running cluster has the peer URLs {0}. Add this member first: etcdctl member \
     add NAME --peer-urls={0}; or, if it has lost its data, replace it: quoratectl member replace ID \
     --peer-urls={0}. If it was reset by mistake, run `quoratectl member reset --undo`"
)]
pub struct MemberNotAdded(String);

/// A cluster, and this member's identity in it.
#[derive(Debug, Clone)]
pub struct FoundCluster {
    /// The ids of the cluster and of this member.
    pub identity: Identity,
    /// All members, by id.
    pub members: BTreeMap<u64, MemberNode>,
    /// The committed entry that lists this member as a learner, if it joins as one.
    pub learner_entry: Option<LogId>,
}

impl FoundCluster {
    /// The cluster of `members`, which the flags or the files describe.
    pub fn new(identity: Identity, members: BTreeMap<u64, MemberNode>) -> FoundCluster {
        FoundCluster { identity, members, learner_entry: None }
    }

    /// Makes the entry that lists a learner the minimum log id of its new `log`. That withholds its vote until it has
    /// entries, also after a restart; see `election/votes.rs`.
    ///
    /// # Errors
    /// If the log cannot be written.
    pub async fn record_learner(&self, log: &LogStore) -> Result<(), StartError> {
        let Some(entry) = self.learner_entry else { return Ok(()) };
        log.raise_min_log_id(entry).await.map_err(|error| StartError(error.to_string()))
    }
}

/// Finds the running cluster to which the member `name` was added. Retries until one of the `listed` members
/// responds.
///
/// # Errors
/// If the member was not added. The error is returned only after a timeout, which gives a pending membership change
/// time to complete and host names time to become resolvable.
pub async fn find_cluster(
    connector: &dyn Connector,
    name: &str,
    listed: &ListedUrls,
    election_timeout: Duration,
) -> Result<FoundCluster, MemberNotAdded> {
    let own: &[String] = listed.initial.get(name).map_or(&[], Vec::as_slice);
    let mut responded_at = None;
    loop {
        let (cluster_id, members) = newest_members(connector, name, listed, true).await;
        let now = clock::now();
        let since = *responded_at.get_or_insert(now);
        let timeout = match members.find_member(connector, own).await {
            SearchResult::Found(member_id) => {
                return Ok(members.cluster_of(Identity { cluster_id, member_id }));
            }
            // The change that adds this member may still be in progress.
            SearchResult::NotFound => 2 * election_timeout,
            // A new host's name may take a while to appear in DNS.
            SearchResult::Unresolved => limits::PEER_NAMES_TIMEOUT,
        };
        if now.saturating_duration_since(since) >= timeout {
            return Err(MemberNotAdded(sorted(own).join(",")));
        }
        tokio::time::sleep(limits::JOIN_RETRY).await;
    }
}

/// Checks, without retrying, whether a running cluster lists a new member with this member's peer URLs, but under other
/// ids than `initial`. The check is needed because an added member or a replacement may be started with the flags for a
/// new cluster. In a Kubernetes StatefulSet, it always is.
pub async fn find_added(
    connector: &dyn Connector,
    name: &str,
    listed: &ListedUrls,
    initial: Identity,
) -> Option<FoundCluster> {
    let urls = listed.current(name).await;
    let (cluster_id, members) = request_newest(connector, &urls).await.ok()?;
    let SearchResult::Found(member_id) = members.find_member(connector, &urls.own).await else {
        return None;
    };
    let identity = Identity { cluster_id, member_id };
    (identity != initial).then(|| members.cluster_of(identity))
}

/// Returns the members of the running cluster, for a member that has joined it but has not heard from a leader yet.
/// Retries like [`find_cluster`].
pub async fn find_members(
    connector: &dyn Connector,
    name: &str,
    listed: &ListedUrls,
) -> BTreeMap<u64, MemberNode> {
    let (_, members) = newest_members(connector, name, listed, false).await;
    members.nodes()
}

/// Returns the peer URLs in the newest membership that any of the `peers` knows; none if no member with a leader responds.
pub async fn request_peer_urls(peers: &Peers) -> Vec<String> {
    let urls = CurrentUrls { own: Vec::new(), others: peers.all_urls() };
    let newest = request_newest(peers.connector(), &urls).await.ok();
    let own_cluster = newest.filter(|(cluster_id, _)| cluster_id.0 == peers.cluster_id());
    let nodes = own_cluster.into_iter().flat_map(|(_, members)| members.nodes().into_values());
    nodes.flat_map(|node| node.peer_urls).collect()
}

/// Returns the newest membership known to the `listed` members other than `name`. Retries until one of them responds.
/// `reports` is whether the member's start waits for that.
async fn newest_members(
    connector: &dyn Connector,
    name: &str,
    listed: &ListedUrls,
    reports: bool,
) -> (ClusterId, Members) {
    let mut logged_at = clock::now();
    loop {
        let failures = match request_newest(connector, &listed.current(name).await).await {
            Ok(newest) => return newest,
            Err(failures) => failures,
        };
        let now = clock::now();
        if now.saturating_duration_since(logged_at) >= limits::JOIN_LOG_INTERVAL {
            logged_at = now;
            let problem = join_obstacle(&failures);
            tracing::warn!("{problem}; retrying");
            if reports {
                listed
                    .waiting
                    .set_reason(&format!("this member has no data, and waits: {problem}"));
            }
        }
        tokio::time::sleep(limits::JOIN_RETRY).await;
    }
}

/// Why a member cannot join after `failures`, and the remedy.
fn join_obstacle(failures: &Failures) -> String {
    if !failures.shows_data() {
        return format!(
            "no member with data responds at the listed peer URLs ({failures}). Start one, or see in its log why it \
             does not start"
        );
    }
    format!(
        "the members at the listed peer URLs have no leader ({failures}). Start the members that are down. If this \
         member was reset by mistake, it may have had the newest writes: stop it, and run `quoratectl member reset --undo`. \
         During a restore, start the restored one, and run `quoratectl member reset` on all others. Only if the cluster \
         cannot regain a majority, run `quoratectl member continue-alone` on the member with the newest data, or start it \
         once with --force-new-cluster, and add this member again"
    )
}

/// Why a member does not report the current membership.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoMembership {
    /// The call has failed with this error, which says nothing about the member's data.
    #[error("{0}")]
    Silent(String),
    #[error("it has no data")]
    Empty,
    #[error("it has data, but no leader")]
    NoLeader,
}

/// The URLs that were asked for the membership, and why none has reported it.
#[derive(Debug)]
pub(super) struct Failures(Vec<(String, NoMembership)>);

impl Failures {
    /// Whether a member has responded that it has data.
    pub(super) fn shows_data(&self) -> bool {
        self.0.iter().any(|(_, problem)| *problem == NoMembership::NoLeader)
    }

    /// Whether every member has responded that it has no data.
    pub(super) fn are_all_empty(&self) -> bool {
        self.0.iter().all(|(_, problem)| *problem == NoMembership::Empty)
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let results = self.0.iter().map(|(url, problem)| format!("{url}: {problem}"));
        f.write_str(&Vec::from_iter(results).join("; "))
    }
}

/// Returns the newest membership that the other members at `urls` know. Asks all of them, because a lagging member may
/// not know yet that a member was added.
pub(super) async fn request_newest(
    connector: &dyn Connector,
    CurrentUrls { own, others }: &CurrentUrls,
) -> Result<(ClusterId, Members), Failures> {
    let answers = join_all(others.iter().map(|url| request_members(connector, url))).await;
    let mut known = Vec::new();
    let mut failures = Vec::new();
    for (url, answer) in others.iter().zip(answers) {
        match answer {
            Ok(answer) => known.push(answer),
            Err(problem) => failures.push((url.clone(), problem)),
        }
    }
    // A host of an outdated list may belong to another cluster by now, whose log ids mean nothing here.
    let listing = known.iter().find(|(_, members)| members.has_urls(own)).map(|(id, _)| *id);
    known.retain(|(cluster_id, _)| listing.is_none_or(|listing| listing == *cluster_id));
    let newest = known.into_iter().max_by_key(|(_, members)| *members.membership.log_id());
    newest.ok_or(Failures(failures))
}

/// Whether a member of the cluster `cluster_id` responds at `url` and has a leader.
pub(crate) async fn has_leader(connector: &dyn Connector, url: &str, cluster_id: u64) -> bool {
    request_members(connector, url).await.is_ok_and(|(found, _)| found.0 == cluster_id)
}

/// Asks the member at `url` for the membership, which it reports only if it has a leader.
pub(super) async fn request_members(
    connector: &dyn Connector,
    url: &str,
) -> Result<(ClusterId, Members), NoMembership> {
    let silent = |reason: &dyn fmt::Display| NoMembership::Silent(reason.to_string());
    let mut client = PeerClient::new(connector.connect(0, url).map_err(|error| silent(&error))?);
    let asked = client.members(MembersRequest {});
    let reply = match tokio::time::timeout(connector.timeouts().join(), asked).await {
        Ok(Ok(reply)) => reply.into_inner(),
        Ok(Err(status)) if is_from_empty_member(&status) => return Err(NoMembership::Empty),
        // The member itself sent this error: for a network error, `source()` would return the cause.
        Ok(Err(status)) if status.code() == Code::Unavailable && status.source().is_none() => {
            return Err(NoMembership::NoLeader);
        }
        Ok(Err(status)) => return Err(NoMembership::Silent(failure_reason(&status))),
        Err(_) => return Err(silent(&"it does not respond in time")),
    };
    let membership = reply.membership.ok_or_else(|| silent(&"it reports no members"))?;
    let membership =
        codec::stored_membership_from_pb(membership).map_err(|error| silent(&error))?;
    let started = reply.started.into_iter().collect();
    Ok((ClusterId(reply.cluster_id), Members { membership, started }))
}

/// Like [`request_members`], at the first of one member's `urls` that responds.
pub(super) async fn request_members_at_any(
    connector: &dyn Connector,
    urls: &[String],
) -> Result<(ClusterId, Members), NoMembership> {
    let mut answer = Err(NoMembership::Silent("it has no peer URL".to_owned()));
    for url in urls {
        answer = request_members(connector, url).await;
        if !matches!(answer, Err(NoMembership::Silent(_))) {
            break;
        }
    }
    answer
}

/// The members of the running cluster, as known to one of them.
pub(super) struct Members {
    membership: StoredMembership,
    /// Members that have run.
    started: BTreeSet<u64>,
}

/// The result of searching for a member by its peer URLs.
#[derive(Debug, PartialEq, Eq)]
enum SearchResult {
    /// This candidate has these URLs.
    Found(MemberId),
    /// No candidate has them.
    NotFound,
    /// No candidate has exactly these URLs, and some host name cannot be resolved.
    Unresolved,
}

impl Members {
    pub(super) fn nodes(&self) -> BTreeMap<u64, MemberNode> {
        self.membership.nodes().map(|(id, node)| (*id, node.clone())).collect()
    }

    /// The cluster as the member `identity` joins it.
    pub(super) fn cluster_of(&self, identity: Identity) -> FoundCluster {
        let is_learner = self.membership.voter_ids().all(|id| id != identity.member_id.0);
        // A minimum log id with the index 0 is a marker.
        let learner_entry = self.membership.log_id().filter(|entry| is_learner && entry.index > 0);
        FoundCluster { identity, members: self.nodes(), learner_entry }
    }

    /// A voter that does not respond, by its id and its peer URLs.
    pub(super) async fn silent_voter(
        &self,
        connector: &dyn Connector,
    ) -> Option<(MemberId, String)> {
        let voters = Vec::from_iter(self.membership.nodes().filter(|(id, _)| self.is_voter(**id)));
        let logs =
            join_all(voters.iter().map(|(_, node)| probe_log(connector, &node.peer_urls))).await;
        let ((id, node), _) =
            voters.into_iter().zip(logs).find(|(_, log)| *log == LogProbe::Silent)?;
        Some((MemberId(*id), node.peer_urls.join(",")))
    }

    /// Whether the member `id` votes, or will once it has caught up.
    pub(super) fn is_voter(&self, id: u64) -> bool {
        self.membership.voter_ids().any(|voter| voter == id)
            || self.membership.get_node(&id).is_some_and(|node| node.votes_when_ready)
    }

    fn has_urls(&self, urls: &[String]) -> bool {
        self.membership.nodes().any(|(_, node)| sorted(&node.peer_urls) == sorted(urls))
    }

    /// Whether the member `id` has run.
    pub(super) fn has_started(&self, id: MemberId) -> bool {
        self.started.contains(&id.0)
    }

    /// The member that was added to replace `id`.
    pub(super) fn successor_of(&self, id: u64) -> Option<MemberId> {
        self.membership.nodes().find(|(_, node)| node.replaces == id).map(|(id, _)| MemberId(*id))
    }

    /// Searches for the new member with the peer URLs `own`. The other members listed in the flags are not checked.
    /// etcd, in contrast, refuses to start if the listed members do not match the current membership.
    async fn find_member(&self, connector: &dyn Connector, own: &[String]) -> SearchResult {
        let is_new = |id| !self.started.contains(&id) && self.successor_of(id).is_none();
        self.search(connector, own, is_new).await
    }

    /// The member with the peer URLs `own`, whether or not it has run. One that is being replaced comes second, because
    /// its successor may have the same URLs.
    pub(super) async fn member_at(
        &self,
        connector: &dyn Connector,
        own: &[String],
    ) -> Option<MemberId> {
        for is_replaced in [false, true] {
            let is_candidate = |id| self.successor_of(id).is_some() == is_replaced;
            if let SearchResult::Found(id) = self.search(connector, own, is_candidate).await {
                return Some(id);
            }
        }
        None
    }

    /// Searches the candidates for the member with the peer URLs `own`. As in etcd, a host name and its address are
    /// equivalent.
    async fn search(
        &self,
        connector: &dyn Connector,
        own: &[String],
        is_candidate: impl Fn(u64) -> bool,
    ) -> SearchResult {
        let nodes = self.membership.nodes().filter(|(id, _)| is_candidate(**id));
        let candidates: Vec<_> = nodes.map(|(id, node)| (MemberId(*id), &node.peer_urls)).collect();
        // Compare the text first, which needs no DNS.
        if let Some((id, _)) = candidates.iter().find(|(_, urls)| sorted(urls) == sorted(own)) {
            return SearchResult::Found(*id);
        }
        let own = addresses(connector, own).await;
        let mut are_resolved = own.iter().all(|found| !found.is_empty());
        for (id, urls) in candidates {
            let urls = addresses(connector, urls).await;
            are_resolved &= urls.iter().all(|found| !found.is_empty());
            let matches = |one: &Vec<String>| urls.iter().flatten().any(|url| one.contains(url));
            if own.len() == urls.len() && own.iter().all(matches) {
                return SearchResult::Found(id);
            }
        }
        if are_resolved { SearchResult::NotFound } else { SearchResult::Unresolved }
    }
}

fn sorted(urls: &[String]) -> Vec<String> {
    let mut urls = urls.to_vec();
    urls.sort_unstable();
    urls
}

/// The resolved addresses of each URL.
async fn addresses(connector: &dyn Connector, urls: &[String]) -> Vec<Vec<String>> {
    join_all(urls.iter().map(|url| connector.resolve(url))).await
}

/// The refusal by a member that is starting, and has nothing in its log.
pub(crate) const STARTING_BLANK: &str = "the member is starting with an empty log";

/// Whether `status` is that refusal.
pub(super) fn is_from_empty_member(status: &Status) -> bool {
    status.code() == Code::Unavailable && status.message() == STARTING_BLANK
}

/// Whether another member is starting with an empty log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogProbe {
    Blank,
    /// It has a log, or is running already.
    NotBlank,
    /// It does not respond.
    Silent,
}

/// Asks the member at one of `urls` whether it is starting with an empty log.
pub(super) async fn probe_log(connector: &dyn Connector, urls: &[String]) -> LogProbe {
    match request_members_at_any(connector, urls).await {
        Ok(_) | Err(NoMembership::NoLeader) => LogProbe::NotBlank,
        Err(NoMembership::Empty) => LogProbe::Blank,
        Err(NoMembership::Silent(_)) => LogProbe::Silent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::TcpConnector;

    /// Builds members from `nodes`: each has an id, a URL and the id of the member that it replaces. The first
    /// `started` members have run before.
    fn members(nodes: &[(u64, &str, u64)], started: usize) -> Members {
        let node = |(id, url, replaces): &(u64, &str, u64)| {
            let name = format!("m{id}");
            let peer_urls = vec![(*url).to_owned()];
            (
                *id,
                MemberNode {
                    name,
                    peer_urls,
                    votes_when_ready: true,
                    replaces: *replaces,
                    is_replica: false,
                },
            )
        };
        let all: BTreeMap<u64, MemberNode> = nodes.iter().map(node).collect();
        let membership = codec::MembershipConfig::new(vec![[1].into()], all).expect("it is valid");
        let started = nodes.iter().take(started).map(|(id, ..)| *id).collect();
        Members { membership: StoredMembership::new(None, membership), started }
    }

    /// The new member with `url`, if there is one.
    async fn found(url: &str, members: &Members) -> Option<u64> {
        match members.find_member(&TcpConnector::default(), &[url.to_owned()]).await {
            SearchResult::Found(id) => Some(id.0),
            SearchResult::NotFound => None,
            SearchResult::Unresolved => panic!("{url} cannot be resolved"),
        }
    }

    #[tokio::test]
    async fn new_member_is_found_by_urls() {
        let two = members(&[(1, "http://10.0.0.1:1", 0), (2, "http://10.0.0.2:1", 0)], 1);
        assert_eq!(found("http://10.0.0.2:1", &two).await, Some(2));
        assert_eq!(found("http://10.0.0.3:1", &two).await, None);
        assert_eq!(found("http://10.0.0.1:1", &two).await, None, "member 1 has run already");
    }

    #[tokio::test]
    async fn replacement_may_reuse_urls() {
        let a = "http://10.0.0.1:1";
        let b = "http://10.0.0.2:1";
        let all = [(1, a, 0), (2, b, 0), (3, b, 2)];
        for started in [1, 2] {
            assert_eq!(found(b, &members(&all, started)).await, Some(3));
        }
        // A lagging member does not know the new member yet.
        assert_eq!(found(b, &members(&all[..2], 2)).await, None);
    }

    /// Regression: a voter did not find itself while a replacement at other URLs was pending.
    #[tokio::test]
    async fn replaced_member_is_found_unless_its_successor_has_its_urls() {
        let own = ["http://10.0.0.1:1".to_owned()];
        for (url, expected) in [("http://10.0.0.2:1", 1), (own[0].as_str(), 2)] {
            let members = members(&[(1, &own[0], 0), (2, url, 1)], 1);
            let found = members.member_at(&TcpConnector::default(), &own).await;
            assert_eq!(found, Some(MemberId(expected)));
        }
    }

    /// Regression: a member was refused if it was added by host name and started by address, or vice versa.
    #[tokio::test]
    async fn host_name_equals_address() {
        // This name always resolves. It is in capitals because the lower-case `localhost` is left unresolved, as in
        // etcd.
        let name = "http://LOCALHOST:1";
        let address = "http://127.0.0.1:1";
        assert_eq!(found(address, &members(&[(1, name, 0)], 0)).await, Some(1));
        assert_eq!(found(name, &members(&[(1, address, 0)], 0)).await, Some(1));
        assert_eq!(found("http://LOCALHOST:2", &members(&[(1, address, 0)], 0)).await, None);
        assert_eq!(found("https://LOCALHOST:1", &members(&[(1, address, 0)], 0)).await, None);
        assert_eq!(found("http://localhost:1", &members(&[(1, address, 0)], 0)).await, None);
    }

    #[tokio::test]
    async fn unresolved_name_is_unknown() {
        let two = members(&[(1, "http://absent.invalid:1", 0)], 0);
        let find_member =
            two.find_member(&TcpConnector::default(), &["http://127.0.0.1:1".to_owned()]).await;
        assert_eq!(find_member, SearchResult::Unresolved);
    }
}
