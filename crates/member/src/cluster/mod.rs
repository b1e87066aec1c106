//! Cluster membership for APIs: listing the members and changing them. Any member accepts these requests.
//!
//! - `audited`: changes on behalf of a client.
//! - `peer_port`: finds the members whose peer port admits every host.
//! - `preferred_leader`: returns leadership to a preferred member.

pub(super) mod audited;
pub(super) mod peer_port;
pub(super) mod preferred_leader;

use std::sync::Arc;
use std::time::Duration;

use quorate_base::identity::Identity;
use quorate_base::limits;
use quorate_proto::etcdserverpb;
use quorate_proto::quorate::command::PublishMember;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::peer::change_request::Change;
use quorate_proto::quorate::peer::{AddMember, ChangeRefusal, ChangeReply};
use quorate_raft::{Node, list_members};
use quorate_tasks::clock;

use super::{Auditor, Client, Error, MemberOptions, Reads, Worker, Writes};

/// How long a new single-member cluster watches for requests from other members. Such a request would show that the
/// cluster is not really new.
const NEW_CLUSTER_WATCH_TIME: Duration = Duration::from_secs(60);

/// A starting member publishes its name and URLs through the log. If that entry is not applied within this time, the
/// member publishes them again. The wait doubles with each attempt, up to the request timeout.
const PUBLISH_RETRY: Duration = Duration::from_secs(1);

/// Lists and changes the members and the leader.
pub struct Cluster {
    pub(super) identity: Identity,
    pub(super) options: Arc<MemberOptions>,
    pub(super) node: Arc<Node>,
    pub(super) reads: Arc<Reads>,
    pub(super) writes: Arc<Writes>,
    pub(super) audit: Arc<Auditor>,
}

impl Cluster {
    /// The members as known here, ordered by id.
    pub fn members(&self) -> Vec<etcdserverpb::Member> {
        self.node.state.summarize(|known| known.members.clone(), list_members)
    }

    /// Waits until this member is known to have been removed from the cluster.
    pub async fn wait_removed(&self) {
        self.node.peers().removed_members().wait_removed().await;
    }

    /// Detects that this member has lost its data and formed a new cluster by mistake. The sign is a request from a
    /// peer that knows this member from the old cluster. Returns the id of that peer. Only requests within
    /// `NEW_CLUSTER_WATCH_TIME` count. A peer that first calls later is itself considered outdated.
    ///
    /// The mistake is possible because the flags of a cluster's first member may list no other members. If that member
    /// starts without its data, it contacts no other member. It then leads a new cluster under the old ids, while the
    /// original cluster keeps running. For any other member this never returns: its state is also empty at first, and
    /// a machine that was forgotten in a restore may call it.
    ///
    /// This member's log is marked as stale, so that the new cluster does not come back if a supervisor restarts the
    /// member.
    pub async fn wait_lost_cluster(&self) -> u64 {
        if !self.node.peers().is_founder() {
            return std::future::pending().await;
        }
        let foreign_member = self.node.peers().version().foreign_member();
        let called = tokio::time::timeout(NEW_CLUSTER_WATCH_TIME, foreign_member).await;
        match called {
            // The list of members is empty until the first entry is applied.
            Ok(other) if !self.node.membership.has_changed() && self.members().len() <= 1 => {
                self.node.recovery.mark_log_stale().await;
                other
            }
            _ => std::future::pending().await,
        }
    }

    /// Waits until this member is a voter or is known to be a learner. A rolling replacement must wait for this after
    /// adding each new member. Otherwise it would remove the next old member before the new member can vote.
    pub async fn wait_joined(&self) {
        let mut leadership = self.node.watch_leadership();
        if leadership.borrow().is_joining {
            tracing::info!("waiting until this member has caught up and votes");
        }
        // The sender exists as long as the node.
        drop(leadership.wait_for(|now| !now.is_joining).await);
    }

    /// Makes `change` through the leader.
    ///
    /// # Errors
    /// If the change was refused or timed out. After a timeout, the change may still take effect.
    pub async fn change_members(&self, change: Change) -> Result<ChangeReply, Error> {
        self.change_members_if(change, &[]).await
    }

    /// Like [`Cluster::change_members`], but only if the members have the ids in `expected`, unless that is empty.
    async fn change_members_if(
        &self,
        change: Change,
        expected: &[u64],
    ) -> Result<ChangeReply, Error> {
        let begun = clock::now();
        let deadline = begun + self.options.request_timeout;
        let before: Vec<u64> = self.members().iter().map(|member| member.id).collect();
        let mut may_have_succeeded = false;
        loop {
            let left = deadline.saturating_duration_since(clock::now());
            let is_early =
                clock::now().saturating_duration_since(begun) < 2 * self.options.election_timeout;
            // As in etcd, if this member cannot reach a majority, a change that needs the quorum check fails at once.
            if !is_early
                && !may_have_succeeded
                && self.node.leader().is_none()
                && self.node.membership.protects_majority(&change)
            {
                return Err(Error::Members(ChangeRefusal::Unhealthy));
            }
            if left.is_zero() {
                let has_leader = self.node.leader().is_some();
                return Err(if has_leader { Error::Timeout } else { Error::TimeoutNoLeader });
            }
            let answer = if self.node.is_leader() {
                let changing =
                    tokio::time::timeout(left, self.node.membership.change(&change, expected));
                changing.await.unwrap_or(Err(ChangeRefusal::Unknown))
            } else {
                self.node.membership.forward_change(change.clone(), expected, left).await
            };
            match answer {
                Ok(reply) => return Ok(reply),
                Err(ChangeRefusal::NotLeader) => {}
                Err(ChangeRefusal::Unknown) => may_have_succeeded = true,
                // The earlier attempt may be what has changed the members.
                Err(ChangeRefusal::MembersChanged) if may_have_succeeded => {
                    return Err(Error::Timeout);
                }
                Err(refusal) if may_have_succeeded && is_already_done(&change, refusal) => {
                    let members = self.members();
                    match change_origin(&change, &before, &members) {
                        ChangeOrigin::ThisRequest { added } => {
                            let refusal = ChangeRefusal::None.into();
                            return Ok(ChangeReply { refusal, added, members });
                        }
                        ChangeOrigin::OtherRequest => return Err(Error::Members(refusal)),
                        // Try again: this member has not applied the change yet.
                        ChangeOrigin::Unknown => {}
                    }
                }
                Err(refusal) => return Err(Error::Members(refusal)),
            }
            self.node.wait_leader_change(limits::MEMBERS_POLL).await;
        }
    }

    /// Publishes this member's name, client URLs and memory through the log, with retries until it succeeds or the
    /// member stops.
    pub async fn publish(&self, worker: &Arc<Worker>) {
        let client = Client::internal(worker);
        let announcement = PublishMember {
            member_id: self.identity.member_id.0,
            name: self.options.name.clone(),
            client_urls: self.options.client_urls.clone(),
            memory_bytes: self.options.process_bytes_max.unwrap_or(0),
        };
        let mut attempt_timeout = PUBLISH_RETRY;
        loop {
            let attempt = self.writes.propose(&client, Body::PublishMember(announcement.clone()));
            match tokio::time::timeout(attempt_timeout, attempt).await {
                Ok(Ok(_) | Err(Error::Stopped)) => return,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot publish this member yet");
                    // Sleep, or an immediate error would make this a busy loop.
                    tokio::time::sleep(PUBLISH_RETRY).await;
                }
                // Retry with a longer timeout. The outcome may never arrive: the entry may have been applied as part of
                // a snapshot, which has no outcomes. Publishing the same data again is safe.
                Err(_) => attempt_timeout *= 2,
            }
        }
    }

    /// Publishes this member again if the state lacks its memory.
    async fn publish_memory(&self, worker: &Arc<Worker>) {
        let Some(bytes) = self.options.process_bytes_max else { return };
        let id = self.identity.member_id.0;
        let published = self.reads.state().await.members().get(&id).map(|it| it.memory_bytes);
        if published != Some(bytes) {
            self.publish(worker).await;
        }
    }

    /// Publishes this member again whenever the state lacks its memory. Once is not enough, because a delayed
    /// attempt from before a restart can replace what was published.
    pub async fn keep_memory_published(&self, worker: &Arc<Worker>) {
        loop {
            tokio::time::sleep(PUBLISH_RETRY).await;
            self.publish_memory(worker).await;
        }
    }

    /// Transfers leadership to the voter `target`, and returns once it leads.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::BadLeaderTransferee`], or [`Error::TimeoutLeaderTransfer`] after the request
    /// timeout. In the last case the target or another member may still become the leader.
    pub async fn move_leader(&self, target: u64) -> Result<(), Error> {
        // On a leader, `has_leader` is false if it has lost contact with the majority. Refuse in that case too, because
        // an etcd leader would have stepped down.
        if !self.node.is_leader() || !self.node.has_leader() {
            return Err(Error::NotLeader);
        }
        let is_voter =
            self.node.members().iter().any(|member| member.id == target && member.is_voter);
        if !is_voter || self.node.health.is_taken_out(target) {
            return Err(Error::BadLeaderTransferee);
        }
        if target == self.identity.member_id.0 {
            return Ok(());
        }
        let moved = async {
            self.node.elections.wait_electable(target).await;
            self.node.elections.transfer_leadership_to(target).await
        };
        match tokio::time::timeout(self.options.request_timeout, moved).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(Error::TimeoutLeaderTransfer),
        }
    }
}

/// For a change that was refused because it had already taken effect: which request made that change.
#[derive(Debug, PartialEq, Eq)]
enum ChangeOrigin {
    /// An earlier attempt of the same request, which may have added a member.
    ThisRequest {
        added: u64,
    },
    /// Another request, which has added another member with the same URLs.
    OtherRequest,
    Unknown,
}

/// Finds the origin of `change` by comparing the members before the request with the current ones.
fn change_origin(
    change: &Change,
    before: &[u64],
    members: &[etcdserverpb::Member],
) -> ChangeOrigin {
    let Change::Add(AddMember { peer_urls, is_learner, replaces, .. }) = change else {
        return ChangeOrigin::ThisRequest { added: 0 };
    };
    let has_url =
        |it: &&etcdserverpb::Member| it.peer_ur_ls.iter().any(|url| peer_urls.contains(url));
    let Some(found) = members.iter().filter(|it| it.id != *replaces).find(has_url) else {
        return ChangeOrigin::Unknown;
    };
    let is_new = !before.contains(&found.id);
    if is_new
        && found.peer_ur_ls == *peer_urls
        && (found.is_learner == *is_learner || *replaces != 0)
    {
        ChangeOrigin::ThisRequest { added: found.id }
    } else {
        ChangeOrigin::OtherRequest
    }
}

/// Whether `refusal` means that `change` has already taken effect.
fn is_already_done(change: &Change, refusal: ChangeRefusal) -> bool {
    matches!(
        (change, refusal),
        (Change::Remove(_), ChangeRefusal::NotFound)
            | (Change::Promote(_), ChangeRefusal::NotLearner)
            | (Change::Add(_), ChangeRefusal::UrlInUse)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: two operators added a member with the same URLs, one of them as a learner. The operator who
    /// requested a voter got a success response although the learner was added.
    #[test]
    fn changes_of_other_requests_are_not_taken_for_own_ones() {
        let peer_ur_ls = vec!["http://10.0.0.1:2380".to_owned()];
        let add = |is_learner| {
            let peer_urls = peer_ur_ls.clone();
            Change::Add(AddMember { peer_urls, is_learner, replaces: 0, is_replica: false })
        };
        let learner = etcdserverpb::Member {
            id: 7,
            peer_ur_ls: peer_ur_ls.clone(),
            is_learner: true,
            ..etcdserverpb::Member::default()
        };
        let members = [learner];
        assert_eq!(
            change_origin(&add(true), &[], &members),
            ChangeOrigin::ThisRequest { added: 7 }
        );
        assert_eq!(change_origin(&add(false), &[], &members), ChangeOrigin::OtherRequest);
        assert_eq!(
            change_origin(&add(true), &[7], &members),
            ChangeOrigin::OtherRequest,
            "the member existed before the request"
        );
        assert_eq!(change_origin(&add(true), &[], &[]), ChangeOrigin::Unknown);
        assert_eq!(
            change_origin(&Change::Remove(8), &[8], &members),
            ChangeOrigin::ThisRequest { added: 0 }
        );
    }
}
