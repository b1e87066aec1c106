//! Self-repair: a member that has lost its data asks the running cluster to replace its old member id.
//!
//! The member looks up its old id by its peer URLs, and requests the same change as `quoratectl member replace`. It
//! then joins under a new id, as any added member does. It keeps no record of this on its disk: after a crash it finds
//! the member that it has added, and joins as that one.
//!
//! A replacement of the old id may be pending at other URLs, as after an interrupted `member apply`. If nothing responds
//! there, the member takes that replacement's place.
//!
//! **Invariants:**
//! - The member takes an id only if an up-to-date member confirms that this id has never run; see `empty_disk`.
//! - A member that responds to the leader is not replaced; see `changes`.
//! - The member forms a cluster only if the operator has allowed it on this disk. The permission is lost with the disk,
//!   so members that were wiped together wait. Joining a member with a restored backup needs no permission.

use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_base::identity::{Identity, MemberId};
use quorate_base::limits;
use quorate_proto::quorate::peer::change_request::Change;
use quorate_proto::quorate::peer::{AddMember, ChangeRefusal, ChangeRequest, Standing};
use quorate_state::level::Level;
use quorate_tasks::clock;

use super::join::{Failures, FoundCluster, LogProbe, has_leader, probe_log, request_newest};
use super::listed::ListedUrls;
use super::waiting::Waiting;
use crate::peers::{Connector, Peers};

/// [`SelfRepair::settled_listing`] gives up once no listed member has responded this many times.
const UNANSWERED_MAX: usize = 3;

/// The interval at which a member that the cluster does not list asks again. It may do so for months.
const SPARE_POLL: Duration = Duration::from_secs(1);

const RESTORED_POLL: Duration = Duration::from_millis(500);

/// A member without usable data.
pub struct SelfRepair {
    /// Connects to other members.
    pub connector: Arc<dyn Connector>,
    /// The highest feature level that this release supports.
    pub known_level: Level,
    /// This member's name.
    pub name: String,
    /// Where it looks for its cluster.
    pub listed: ListedUrls,
}

/// Why the member cannot join yet.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(
        "no other listed member has data either ({0}). If the cluster is new, run `quoratectl member init`. If the \
         members were reset by mistake, stop them, and run `quoratectl member reset --undo`. If all members have lost \
         their data, restore a backup on one of them; this member then joins without `member init`"
    )]
    AllEmpty(Failures),
    #[error(
        "it cannot tell whether its cluster runs ({0}). Start the members that are down, or correct the names, routes \
         or certificates that these errors point to"
    )]
    Unreachable(Failures),
    #[error(
        "its settings list no other member. If the cluster has others, add them to the list and restart this member. \
         Only if the cluster is new, run `quoratectl member init`. If its only member has lost its data, restore a \
         backup, or take back a reset with `quoratectl member reset --undo`"
    )]
    NoOthers,
    #[error(
        "the other members have no majority ({0}). Start those that are down. If this member was reset by mistake, it may \
         have had the newest writes: stop it, and run `quoratectl member reset --undo`. During a restore, give the restored \
         member the same list and token as this one, and run `quoratectl member reset` on all others. Only if they cannot \
         regain a majority, run `quoratectl member continue-alone` on the one with the newest data, and add this member \
         again"
    )]
    NoMajority(Failures),
    #[error("no member with a leader has reported whether the member {0} has run before")]
    Unconfirmed(MemberId),
    #[error(
        "the member {successor} at {urls} is about to replace this one. To keep this machine instead, run: quoratectl \
         member remove {successor}"
    )]
    BeingReplaced { successor: MemberId, urls: String },
    #[error(
        "the cluster has no member with the peer URLs {0}; add it with `quoratectl member apply`, or: quoratectl member \
         add NAME --peer-urls={0}"
    )]
    NotListed(String),
    #[error(
        "the cluster has no member with the peer URLs {own}, and its voter at {silent_urls} does not respond. If this \
         machine takes its place, run `quoratectl member apply` with the new list, or: quoratectl member replace {silent} \
         --peer-urls={own}"
    )]
    NotListedBesideSilent { own: String, silent: MemberId, silent_urls: String },
    #[error(
        "another process serves at this member's peer URL {0}; stop it if this machine takes its place, or else check \
         this member's name and its list of members"
    )]
    UrlServed(String),
    #[error("the leader has not replaced member {0}: {1:?}")]
    NotReplaced(MemberId, ChangeRefusal),
}

/// The running cluster, and the member that it lists at this member's URLs.
struct Listing {
    cluster: FoundCluster,
    /// The change that replaces that member with one in the same role.
    replacement: AddMember,
    /// The member at other URLs that was already added to replace it.
    successor: Option<MemberId>,
}

impl SelfRepair {
    /// Waits until the running cluster lists a member that has this member's URLs and has never run. Requests a
    /// replacement if the listed member has run. Returns `None` if no cluster is running and `may_form` returns true.
    pub async fn join(&self, may_form: impl Fn() -> bool) -> Option<FoundCluster> {
        let mut log =
            WaitLog::new("this member has no data, and waits", Some(&self.listed.waiting));
        loop {
            let joined =
                match self.listing().await {
                    Ok(listing) => self.take_place(listing).await,
                    Err(Obstacle::NoOthers) if may_form() => return None,
                    Err(
                        Obstacle::AllEmpty(_) | Obstacle::Unreachable(_) | Obstacle::NoMajority(_),
                    ) if may_form() => return None,
                    Err(obstacle) => Err(obstacle),
                };
            let is_spare = matches!(
                joined,
                Err(Obstacle::NotListed(_) | Obstacle::NotListedBesideSilent { .. })
            );
            match joined {
                Ok(Some(cluster)) => return Some(cluster),
                Ok(None) => {}
                Err(obstacle) => log.report(&obstacle),
            }
            tokio::time::sleep(if is_spare { SPARE_POLL } else { limits::JOIN_RETRY }).await;
        }
    }

    /// Waits until another member of the new cluster `initial` starts with imported data, such as a restored backup.
    pub async fn wait_for_restored(&self, initial: &FoundCluster) {
        loop {
            tokio::time::sleep(RESTORED_POLL).await;
            // Call only members without a log under the id from the flags. The cluster may never have had that id, and
            // a sole voter would take the call as proof that its own disk is an old copy.
            let listed = Vec::from_iter(
                initial.members.iter().filter(|(id, _)| **id != initial.identity.member_id.0),
            );
            let probes = Vec::from_iter(
                listed.iter().map(|(_, node)| probe_log(&*self.connector, &node.peer_urls)),
            );
            let logs = join_all(probes).await;
            if logs.contains(&LogProbe::NotBlank) || self.has_caller_with_data().await {
                continue;
            }
            let blank: Vec<u64> = listed
                .iter()
                .zip(logs)
                .filter(|(_, log)| *log == LogProbe::Blank)
                .map(|((id, _), _)| **id)
                .collect();
            let peers = self.peers_in(initial);
            let ask = |other| peers.standing(other, None, peers.timeouts().join());
            let answers: Vec<_> =
                join_all(blank.into_iter().map(ask)).await.into_iter().flatten().collect();
            // If a member has a log, the cluster has started, and this member may have been a part of it.
            if answers.iter().all(|(standing, _)| *standing == Standing::Blank)
                && answers.iter().any(|(_, plan)| plan.base.is_some())
            {
                return;
            }
        }
    }

    async fn has_caller_with_data(&self) -> bool {
        let urls = self.listed.waiting.introduced_urls();
        let probes = Vec::from_iter(urls.chunks(1).map(|url| probe_log(&*self.connector, url)));
        join_all(probes).await.contains(&LogProbe::NotBlank)
    }

    /// Sends requests under the id that `cluster` lists, because members accept calls only from ids of their cluster.
    fn peers_in(&self, cluster: &FoundCluster) -> Arc<Peers> {
        let peers = Peers::new(
            self.known_level,
            cluster.identity,
            Arc::clone(&self.connector),
            Arc::default(),
        );
        peers.update(cluster.members.iter().map(|(id, node)| (*id, node.peer_urls.as_slice())));
        peers
    }

    /// Waits until the other members have a majority and list this member, so that its damaged data is not needed.
    /// `waiting` learns the reason.
    pub async fn wait_for_majority(&self, waiting: Option<&Waiting>) {
        let mut log =
            WaitLog::new("this member leaves its damaged data in place, and waits", waiting);
        while let Err(obstacle) = self.listing().await {
            log.report(&obstacle);
            tokio::time::sleep(limits::JOIN_RETRY).await;
        }
    }

    /// Like [`SelfRepair::wait_for_majority`], but asks only once.
    pub async fn has_majority(&self) -> bool {
        self.listing().await.is_ok()
    }

    /// Whether the cluster expects a member at this member's URLs, and has no other use for the files of `owners`.
    /// False for a member that was removed for good, and for the files of another cluster or another current member.
    pub async fn is_expected_without(&self, owners: &[Identity]) -> bool {
        let Ok(Listing { cluster, replacement, .. }) = self.settled_listing().await else {
            return false;
        };
        let Identity { cluster_id, member_id } = cluster.identity;
        // The place is taken if another process serves at one of the URLs.
        for url in &replacement.peer_urls {
            if has_leader(&*self.connector, url, cluster_id.0).await {
                return false;
            }
        }
        let is_elsewhere = |id: MemberId| {
            let is_own = id == member_id || id.0 == cluster.members[&member_id.0].replaces;
            !is_own && cluster.members.contains_key(&id.0)
        };
        owners.iter().all(|owner| owner.cluster_id == cluster_id && !is_elsewhere(owner.member_id))
    }

    /// Warns if the running member `identity` would not find itself in its cluster after a loss of its data.
    pub async fn check_settings(&self, identity: Identity) {
        let problem = match self.settled_listing().await {
            Ok(listing) if listing.cluster.identity == identity => return,
            Ok(_) | Err(Obstacle::NotListed(_) | Obstacle::NotListedBesideSilent { .. }) => {
                "does not list this member with its current peer URLs"
            }
            Err(_) => "lists no other member that is running",
        };
        tracing::warn!(
            "self-repair could not replace this member: --initial-cluster {problem}; list all current members"
        );
    }

    /// Like [`SelfRepair::listing`], but waits while the other members run without a majority.
    async fn settled_listing(&self) -> Result<Listing, Obstacle> {
        let mut log = WaitLog::new("self-repair waits for the list of members", None);
        // Do not report an ordinary election.
        log.due_at += limits::JOIN_LOG_INTERVAL;
        let mut unanswered = 0;
        loop {
            match self.listing().await {
                Err(obstacle @ Obstacle::NoMajority(_)) => log.report(&obstacle),
                Err(Obstacle::AllEmpty(_) | Obstacle::Unreachable(_))
                    if unanswered < UNANSWERED_MAX =>
                {
                    unanswered += 1
                }
                settled => return settled,
            }
            tokio::time::sleep(limits::JOIN_RETRY).await;
        }
    }

    /// Reads the membership. A member reports it only after a majority has confirmed that it is current.
    async fn listing(&self) -> Result<Listing, Obstacle> {
        let urls = self.listed.current(&self.name).await;
        let (cluster_id, members) = match request_newest(&*self.connector, &urls).await {
            Ok(newest) => newest,
            Err(_) if urls.others.is_empty() => return Err(Obstacle::NoOthers),
            Err(failures) if failures.shows_data() => return Err(Obstacle::NoMajority(failures)),
            Err(failures) if failures.are_all_empty() => return Err(Obstacle::AllEmpty(failures)),
            Err(failures) => return Err(Obstacle::Unreachable(failures)),
        };
        let Some(member_id) = members.member_at(&*self.connector, &urls.own).await else {
            let own = urls.own.join(",");
            return Err(match members.silent_voter(&*self.connector).await {
                Some((silent, silent_urls)) => {
                    Obstacle::NotListedBesideSilent { own, silent, silent_urls }
                }
                None => Obstacle::NotListed(own),
            });
        };
        let cluster = members.cluster_of(Identity { cluster_id, member_id });
        let node = &cluster.members[&member_id.0];
        let replacement = AddMember {
            peer_urls: node.peer_urls.clone(),
            is_learner: !members.is_voter(member_id.0),
            replaces: member_id.0,
            is_replica: node.is_replica,
        };
        Ok(Listing { cluster, replacement, successor: members.successor_of(member_id.0) })
    }

    /// Returns the cluster if the listed member is new, and replaces that member if it has run. `None` means that the
    /// membership must be read again.
    async fn take_place(&self, listing: Listing) -> Result<Option<FoundCluster>, Obstacle> {
        let Listing { cluster, mut replacement, successor } = listing;
        let identity = cluster.identity;
        if let Some(successor) = successor {
            let urls = &cluster.members[&successor.0].peer_urls;
            if probe_log(&*self.connector, urls).await != LogProbe::Silent {
                return Err(Obstacle::BeingReplaced { successor, urls: urls.join(",") });
            }
            // The leader removes a pending voter at once, and the new member inherits whom that was to replace.
            replacement.replaces = successor.0;
        }
        let peers = self.peers_in(&cluster);
        let ask = |other| peers.standing(other, None, peers.timeouts().join());
        let answers = join_all(peers.others().into_iter().map(ask)).await;
        let is_reported = |standing| answers.iter().flatten().any(|(it, _)| *it == standing);
        if !is_reported(Standing::Known) {
            // Take the id only if an up-to-date member confirms that it has never run.
            return if is_reported(Standing::New) {
                Ok(Some(cluster))
            } else {
                Err(Obstacle::Unconfirmed(identity.member_id))
            };
        }
        // The leader refuses if the listed member responds, so a machine with a copy of its settings cannot evict it.
        let former = identity.member_id;
        let urls = replacement.peer_urls.join(",");
        let added =
            request_replacement(&peers, replacement).await.map_err(|refusal| match refusal {
                ChangeRefusal::UrlInUse => Obstacle::UrlServed(urls),
                refusal => Obstacle::NotReplaced(former, refusal),
            })?;
        tracing::warn!(%former, new = %MemberId(added), "this member has lost its data, and replaces its former self");
        if let Some(successor) = successor {
            tracing::warn!(%successor, "the pending replacement of this member did not respond, and is canceled");
        }
        Ok(None)
    }
}

/// Sends `replacement` to all other members; only the leader executes it. Returns the id of the added member.
async fn request_replacement(peers: &Peers, replacement: AddMember) -> Result<u64, ChangeRefusal> {
    let change = ChangeRequest {
        change: Some(Change::Add(replacement)),
        is_self_repair: true,
        expected_members: Vec::new(),
    };
    let request = |other| peers.change_members(other, change.clone(), peers.timeouts().join());
    let mut refusal = ChangeRefusal::NotLeader;
    for answer in join_all(peers.others().into_iter().map(request)).await {
        match answer {
            Ok(reply) => return Ok(reply.added),
            // Report the most specific refusal. `NotLeader` and `Unknown` are the lowest.
            Err(other) => refusal = refusal.max(other),
        }
    }
    Err(refusal)
}

/// Logs why the member waits: at once, when the kind of obstacle changes, and at intervals.
struct WaitLog<'w> {
    message: &'static str,
    /// Learns each reason, if the member's start depends on this wait.
    waiting: Option<&'w Waiting>,
    due_at: Instant,
    logged: Option<Discriminant<Obstacle>>,
}

impl<'w> WaitLog<'w> {
    fn new(message: &'static str, waiting: Option<&'w Waiting>) -> WaitLog<'w> {
        WaitLog { message, waiting, due_at: clock::now(), logged: None }
    }

    fn report(&mut self, obstacle: &Obstacle) {
        let reason = format!("{}: {obstacle}", self.message);
        if let Some(waiting) = self.waiting {
            waiting.set_reason(&reason);
        }
        let now = clock::now();
        let kind = discriminant(obstacle);
        if now >= self.due_at || self.logged.is_some_and(|logged| logged != kind) {
            self.logged = Some(kind);
            self.due_at = now + limits::JOIN_LOG_INTERVAL;
            tracing::warn!("{reason}");
        }
    }
}
