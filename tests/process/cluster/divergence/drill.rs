//! A drill runs on copies of all volumes, and makes another change than the real cluster does meanwhile.
//!
//! Both sides end with the same term, leader and index. The elections before that term may differ, so it fills more than
//! half of each log. A leader's binary search for the last matching entry then cannot tell the volumes apart.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, LeaseGrantRequest, MoveLeaderRequest};
use quorate_zookeeper::Request;
use serde_json::json;
use support::client::{channel, get, kv, maintenance, metric, put};
use support::cluster::Cluster;
use support::ctl::ctl;
use support::dynamodb::{self, DynamoDb};
use support::program::output;
use support::redis::Redis;
use support::server::{MemberAddresses, Server, program_under_test};
use support::wait::until_true;
use support::zookeeper::{self, ZooKeeper, create, get_children};

use super::{TIMEOUT, api_flags, id, kill_all, status_of};

/// The number of voters. Further members are learners.
const VOTERS: usize = 3;

/// The terms by which each side advances, and the entries that this may take. Both leave room for split votes.
const TERMS: u64 = 5;
const ENTRIES: u64 = 40;

/// One of the two histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Real = 1,
    Drill = 2,
}

/// What differs between the sides.
#[derive(Debug, Clone, Copy)]
pub(super) enum Difference {
    Value,
    Revisions,
    User,
    Lease,
    RedisKey,
    Znode,
    Item,
}

impl Difference {
    async fn write(self, member: &Server, side: Side) {
        let name = format!("{side:?}");
        let channel = channel(member.endpoint(), TIMEOUT);
        match self {
            Difference::Value => drop(kv(channel).put(put("k", name)).await.unwrap()),
            Difference::Revisions => {
                for _ in 0..side as u8 {
                    kv(channel.clone()).put(put("k", "v")).await.unwrap();
                }
            }
            Difference::User => drop(ctl(member.endpoint(), &format!("user add {name}:secret"))),
            Difference::Lease => {
                let grant = LeaseGrantRequest { id: side as i64, ttl: 3600 };
                LeaseClient::new(channel).lease_grant(grant).await.unwrap();
            }
            Difference::RedisKey => {
                assert_eq!(Redis::to(member).await.call(&format!("set k {name}")).await, "+OK");
            }
            Difference::Znode => drop(call_zookeeper(member, create(&format!("/{name}"), 0)).await),
            Difference::Item => {
                let mut client = DynamoDb::to(member).await;
                client.call("CreateTable", &dynamodb::table("items")).await.unwrap();
                let item = json!({"TableName": "items", "Item": {"id": {"S": name}}});
                client.call("PutItem", &item).await.unwrap();
            }
        }
    }

    /// Describes the data that differs, as `member` serves it.
    async fn read(self, member: &Server) -> String {
        match self {
            Difference::Value | Difference::Revisions => {
                let read = kv(channel(member.endpoint(), TIMEOUT)).range(get("k")).await;
                format!("{:?}", read.unwrap().into_inner().kvs)
            }
            Difference::User => ctl(member.endpoint(), "user list"),
            Difference::Lease => ctl(member.endpoint(), "lease list"),
            Difference::RedisKey => Redis::to(member).await.call("get k").await,
            Difference::Znode => call_zookeeper(member, get_children("/", false)).await,
            Difference::Item => {
                let scan = json!({"TableName": "items", "ConsistentRead": true});
                DynamoDb::to(member).await.call("Scan", &scan).await.unwrap().to_string()
            }
        }
    }
}

/// Sends `request` in a session of its own. Closes the session, because its expiry would add an entry later.
async fn call_zookeeper(member: &Server, request: Request<'_>) -> String {
    let mut session = ZooKeeper::open(&zookeeper::address(member).await).await;
    let response = session.call(request).await.unwrap();
    session.call(Request::CloseSession).await.unwrap();
    format!("{response:?}")
}

/// A cluster in which each member has a volume of each side.
pub(super) struct Drill {
    pub(super) cluster: Cluster,
    difference: Difference,
    /// What [`Difference::read`] returns on each side.
    real: String,
    drill: String,
}

impl Drill {
    /// Starts a cluster of three members, and runs a drill on it.
    pub(super) async fn new(difference: Difference) -> Drill {
        Drill::run(start_cluster().await, difference).await
    }

    /// Runs a drill on `cluster`. Afterwards, all members are stopped, and have their real volumes.
    pub(super) async fn run(mut cluster: Cluster, difference: Difference) -> Drill {
        cluster.expect_difference();
        let before = status_of(&cluster.members[cluster.leader().await]).await;
        let term = before.raft_term + TERMS;
        let index = 2 * (before.raft_index + ENTRIES);
        kill_all(&mut cluster).await;
        for member in &cluster.members {
            copy(&member.launched().data_dir, &volume(member, Side::Real));
        }
        let mut data = Vec::new();
        for side in [Side::Drill, Side::Real] {
            cluster.members.iter_mut().for_each(Server::restart);
            for member in &mut cluster.members {
                member.until_ready().await;
            }
            advance_to_term(&cluster, term).await;
            assert!(status_of(&cluster.members[0]).await.raft_index < index / 2);
            difference.write(&cluster.members[0], side).await;
            data.push(difference.read(&cluster.members[0]).await);
            advance_to_index(&cluster, term, index).await;
            kill_all(&mut cluster).await;
            for member in &cluster.members {
                copy(&member.launched().data_dir, &volume(member, side));
                mount(member, Side::Real);
            }
        }
        let [drill, real]: [String; 2] = data.try_into().unwrap();
        assert_ne!(drill, real);
        Drill { cluster, difference, real, drill }
    }

    /// Lets both sides run again, and the drill's side reach a later term. Their logs then contradict each other.
    pub(super) async fn let_drill_continue(&mut self) {
        let mut term = 0;
        for side in [Side::Real, Side::Drill] {
            (0..VOTERS).for_each(|at| self.start(at, side));
            for member in &mut self.cluster.members {
                member.until_ready().await;
            }
            let cluster = &mut self.cluster;
            term = term.max(status_of(&cluster.members[cluster.leader().await]).await.raft_term);
            term += TERMS;
            advance_to_term(cluster, term).await;
            let index = status_of(&cluster.members[0]).await.raft_index + ENTRIES;
            advance_to_index(cluster, term, index).await;
            kill_all(cluster).await;
            for member in &cluster.members {
                copy(&member.launched().data_dir, &volume(member, side));
            }
        }
    }

    /// Starts the stopped member `at` with its volume of `side`, as the drill has left it.
    pub(super) fn start(&mut self, at: usize, side: Side) {
        self.start_with(at, side, &[]);
    }

    /// As [`Drill::start_with`] for the first members. Waits until they are ready.
    pub(super) async fn start_first(&mut self, sides: &[Side], flags: &[&str]) {
        for (at, side) in sides.iter().enumerate() {
            self.start_with(at, *side, flags);
        }
        for member in &mut self.cluster.members[..sides.len()] {
            member.until_ready().await;
        }
    }

    /// As [`Drill::start`], with `flags` in addition from now on.
    pub(super) fn start_with(&mut self, at: usize, side: Side, flags: &[&str]) {
        let member = &mut self.cluster.members[at];
        mount(member, side);
        let mut all = member.launched().extra.clone();
        all.extend(flags.iter().map(ToString::to_string));
        member.restart_with(&all);
    }

    /// Checks that the member `at` serves the data of `side`.
    pub(super) async fn assert_serves(&self, at: usize, side: Side) {
        let expected = if side == Side::Real { &self.real } else { &self.drill };
        assert_eq!(&self.difference.read(&self.cluster.members[at]).await, expected);
    }
}

/// Starts three members with all APIs, and waits until they have a digest.
pub(super) async fn start_cluster() -> Cluster {
    let all = ["m1", "m2", "m3"].map(MemberAddresses::free);
    let spawn = |addresses| {
        let flags = api_flags();
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        Server::spawn(&program_under_test(), addresses, &all, &flags)
    };
    let mut members: Vec<Server> = all.iter().map(spawn).collect();
    for member in &mut members {
        until_comparing(member).await;
    }
    Cluster { members }
}

/// Waits until a member that has just started is ready, at a feature level with a digest.
pub(super) async fn until_comparing(member: &mut Server) {
    member.until_ready().await;
    let has_digest = async || metric(member.endpoint(), "quorate_feature_level").await >= 7.0;
    until_true("the digest has begun", has_digest).await;
}

/// Transfers the leadership until the first member leads in `term`.
async fn advance_to_term(cluster: &Cluster, term: u64) {
    loop {
        let leader = cluster.leader().await;
        let current = status_of(&cluster.members[leader]).await.raft_term;
        assert!(current < term || (current, leader) == (term, 0), "there were too many elections");
        let successor = match term - current {
            0 => return,
            1 => 0,
            _ => (1..VOTERS).find(|at| *at != leader).unwrap(),
        };
        let request = MoveLeaderRequest { target_id: id(&cluster.members[successor]).await };
        let mut client = maintenance(channel(cluster.members[leader].endpoint(), TIMEOUT));
        client.move_leader(request).await.unwrap();
    }
}

/// Adds entries without an effect, until all members have applied the entry at `index`.
async fn advance_to_index(cluster: &Cluster, term: u64, index: u64) {
    let leader = &cluster.members[0];
    let mut keys = kv(channel(leader.endpoint(), TIMEOUT));
    while status_of(leader).await.raft_index < index {
        let delete = DeleteRangeRequest { key: "missing".into(), ..DeleteRangeRequest::default() };
        keys.delete_range(delete).await.unwrap();
    }
    for member in &cluster.members {
        let has_applied = async || status_of(member).await.raft_applied_index >= index;
        until_true("all members have applied the last entry", has_applied).await;
        let status = status_of(member).await;
        assert_eq!((status.raft_term, status.raft_index), (term, index));
    }
}

/// Where the volume of `side` is kept.
fn volume(member: &Server, side: Side) -> PathBuf {
    member.launched().data_dir.with_extension(format!("{side:?}"))
}

fn mount(member: &Server, side: Side) {
    copy(&volume(member, side), &member.launched().data_dir);
}

/// Replaces the directory `to` with a copy of `from`.
fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    output(Command::new("cp").arg("-a").arg(from).arg(to));
}
