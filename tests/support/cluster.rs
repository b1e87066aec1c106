//! A new cluster of several member processes on this machine.

use std::path::Path;
use std::time::Duration;

use quorate_proto::etcdserverpb::{MoveLeaderRequest, StatusRequest, StatusResponse};
use quorate_tasks::clock;

use super::client;
use super::server::{MemberAddresses, Server};

/// Timeout for electing a leader that the members agree on.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// A running cluster. Dropping it kills every member.
#[derive(Debug)]
pub struct Cluster {
    /// The members, in the order of their names.
    pub members: Vec<Server>,
}

impl Cluster {
    /// Starts `count` members of `program` and waits until each one serves.
    pub fn start(program: &Path, count: usize) -> Cluster {
        Cluster::start_with(program, count, &[])
    }

    /// As [`Cluster::start`], with more flags for each member.
    pub fn start_with(program: &Path, count: usize, extra: &[&str]) -> Cluster {
        let all_addresses: Vec<MemberAddresses> =
            (1..=count).map(|number| MemberAddresses::free(&format!("member{number}"))).collect();
        let mut members: Vec<Server> = all_addresses
            .iter()
            .map(|addresses| Server::spawn(program, addresses, &all_addresses, extra))
            .collect();
        for member in &mut members {
            member.wait_until_ready();
        }
        Cluster { members }
    }

    /// See [`Server::expect_difference`].
    pub fn expect_difference(&mut self) {
        self.members.iter_mut().for_each(Server::expect_difference);
    }

    /// The client URLs of all members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(|member| member.endpoint().to_owned()).collect()
    }

    /// The client URL of a member that is not the leader.
    pub async fn follower(&self) -> String {
        let leader = self.leader().await;
        let follower = self.members.iter().enumerate().find(|(at, _)| *at != leader);
        let (_, follower) = follower.expect("a cluster has more members than its leader");
        follower.endpoint().to_owned()
    }

    /// Waits until the leader and at least one other member agree on who leads, and returns the index of the leader.
    pub async fn leader(&self) -> usize {
        let deadline = clock::now() + LEADER_TIMEOUT;
        loop {
            let mut known = Vec::new();
            for (at, member) in self.members.iter().enumerate() {
                if let Some(status) = status(member.endpoint()).await {
                    let id = status.header.expect("a status has a header").member_id;
                    known.push((at, id, status.leader));
                }
            }
            let leads = |&&(_, id, leader): &&(usize, u64, u64)| {
                let followers = known.iter().filter(|(_, _, other)| *other == id).count();
                id == leader && (followers > 1 || self.members.len() == 1)
            };
            if let Some((at, _, _)) = known.iter().find(leads) {
                return *at;
            }
            assert!(clock::now() < deadline, "no leader in time, members say {known:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Transfers leadership to the member `at`, which must be able to lead.
    pub async fn make_leader(&self, at: usize) {
        let deadline = clock::now() + LEADER_TIMEOUT;
        loop {
            let leader = self.leader().await;
            if leader == at {
                return;
            }
            assert!(clock::now() < deadline, "member {leader} leads, and not member {at}");
            let Some(status) = status(self.members[at].endpoint()).await else { continue };
            let target_id = status.header.expect("a status has a header").member_id;
            let leader = client::channel(self.members[leader].endpoint(), LEADER_TIMEOUT);
            // Ignore a refusal, which means that another member has become leader.
            client::maintenance(leader).move_leader(MoveLeaderRequest { target_id }).await.ok();
        }
    }
}

/// The status of the member at `endpoint`, if it responds in time.
pub async fn status(endpoint: &str) -> Option<StatusResponse> {
    let mut client = client::maintenance(client::channel(endpoint, Duration::from_millis(500)));
    client.status(StatusRequest {}).await.ok().map(tonic::Response::into_inner)
}
