//! Gives each member a twin of its volume that has other data, but has not forked.
//!
//! The twin has the state from before a write, and a log in which a few bytes of that write's command are altered. All
//! log ids are the real ones, so only the digest can tell the volumes apart.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use prost::encoding::encode_varint;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, LeaseGrantRequest};
use quorate_wal::{FORMAT_MAX, Identity, Kind, Op, Options, Wal};
use quorate_zookeeper::Request;
use serde_json::json;
use support::client::{channel, get, kv, put};
use support::cluster::Cluster;
use support::ctl::ctl;
use support::dynamodb::{self, DynamoDb};
use support::redis::Redis;
use support::server::{MemberAddresses, Server, program_under_test};
use support::zookeeper::{self, ZooKeeper, create, get_children};

use super::volumes::{self, Side, volume};
use super::{TIMEOUT, api_flags, kill_all, status_of, until_applied, until_latest_level};

/// A text in the real command, and what the twin has instead.
const REAL_TEXT: &str = "original";
const ALTERED_TEXT: &str = "modified";

/// The id of the real lease. The twin has the next one.
const LEASE_ID: u64 = 0x1234_5678_9abc;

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
    /// Bytes of the real command, and as many that replace them in the twin.
    fn alteration(self) -> [Vec<u8>; 2] {
        let varint = |id| {
            let mut bytes = Vec::new();
            encode_varint(id, &mut bytes);
            bytes
        };
        match self {
            Difference::Lease => [LEASE_ID, LEASE_ID + 1].map(varint),
            _ => [REAL_TEXT, ALTERED_TEXT].map(Vec::from),
        }
    }

    async fn write(self, member: &Server) {
        let name = REAL_TEXT;
        let channel = channel(member.endpoint(), TIMEOUT);
        match self {
            Difference::Value => drop(kv(channel).put(put("k", name)).await.unwrap()),
            Difference::Revisions => {
                // Only the altered range includes this key.
                let mut keys = kv(channel);
                keys.put(put("n", "")).await.unwrap();
                let delete =
                    DeleteRangeRequest { key: name.into(), range_end: "p".into(), prev_kv: false };
                keys.delete_range(delete).await.unwrap();
                keys.put(put("k", "v")).await.unwrap();
            }
            Difference::User => drop(ctl(member.endpoint(), &format!("user add {name}:secret"))),
            Difference::Lease => {
                let grant = LeaseGrantRequest { id: LEASE_ID.cast_signed(), ttl: 3600 };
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

/// A cluster in which each member has a real and an altered volume.
pub(super) struct Twins {
    pub(super) cluster: Cluster,
    difference: Difference,
    /// What [`Difference::read`] returns for the real data.
    real: String,
}

impl Twins {
    /// Starts a cluster of three members, and makes twins of its volumes.
    pub(super) async fn new(difference: Difference) -> Twins {
        Twins::of(start_cluster().await, difference).await
    }

    /// Makes twins of the volumes of `cluster`. Afterwards, all members are stopped, and have their real volumes.
    pub(super) async fn of(mut cluster: Cluster, difference: Difference) -> Twins {
        cluster.expect_difference();
        kill_all(&mut cluster).await;
        for member in &mut cluster.members {
            volumes::save(member, Side::Altered);
            member.restart();
        }
        let mut identities = Vec::new();
        for member in &mut cluster.members {
            member.until_ready().await;
            let header = status_of(member).await.header.unwrap();
            identities
                .push(Identity { cluster_id: header.cluster_id, member_id: header.member_id });
        }
        difference.write(&cluster.members[0]).await;
        let real = difference.read(&cluster.members[0]).await;
        until_applied(&cluster).await;
        kill_all(&mut cluster).await;
        for (member, identity) in cluster.members.iter().zip(identities) {
            volumes::save(member, Side::Real);
            alter_log(member, identity, &difference.alteration());
        }
        Twins { cluster, difference, real }
    }

    /// Starts the stopped member `at` with a copy of its volume of `side`.
    pub(super) fn start(&mut self, at: usize, side: Side) {
        self.start_with(at, side, &[]);
    }

    /// As [`Twins::start_with`] for the first members. Waits until they are ready.
    pub(super) async fn start_first(&mut self, sides: &[Side], flags: &[&str]) {
        for (at, side) in sides.iter().enumerate() {
            self.start_with(at, *side, flags);
        }
        for member in &mut self.cluster.members[..sides.len()] {
            member.until_ready().await;
        }
    }

    /// As [`Twins::start`], with `flags` in addition from now on.
    pub(super) fn start_with(&mut self, at: usize, side: Side, flags: &[&str]) {
        let member = &mut self.cluster.members[at];
        let mut all = member.launched().extra.clone();
        all.extend(flags.iter().map(ToString::to_string));
        volumes::start(member, side, &all);
    }

    /// Checks that the member `at` serves the data of `side`.
    pub(super) async fn assert_serves(&self, at: usize, side: Side) {
        let data = self.difference.read(&self.cluster.members[at]).await;
        assert_eq!(data == self.real, side == Side::Real, "{data}, the real data is {}", self.real);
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
        member.until_ready().await;
        until_latest_level(member).await;
    }
    Cluster { members }
}

/// Gives the altered volume of `member` the real log, with `altered` in place of the bytes `real`.
fn alter_log(member: &Server, identity: Identity, [real, altered]: &[Vec<u8>; 2]) {
    let options = |directory: &Path| Options {
        segment_bytes: 1 << 20,
        format: FORMAT_MAX,
        ..Options::at(directory, identity).unwrap()
    };
    let [from, to] =
        [Side::Real, Side::Altered].map(|side| volume(member, side).join("member/wal"));
    fs::remove_dir_all(&to).unwrap();
    let twin = Wal::open(&options(&to), |_| Ok(())).unwrap();
    let mut is_altered = false;
    let replayed = Wal::open(&options(&from), |record| {
        let mut payload = record.payload.to_vec();
        if let Some(at) = memchr::memmem::find(&payload, real) {
            payload[at..at + real.len()].copy_from_slice(altered);
            is_altered = true;
        }
        let payload = Bytes::from(payload);
        match record.kind {
            Kind::Entry => twin.submit([Op::entry(record.index, payload, Bytes::new())], None),
            Kind::Vote => twin.submit([Op::vote(payload)], None),
            Kind::Truncate => twin.submit([Op::truncate(record.index)], None),
            Kind::Purge => twin.submit([Op::purge(record.index, payload)], None),
            Kind::Committed => twin.set_committed(payload),
        }
        Ok(())
    });
    replayed.unwrap();
    assert!(is_altered, "no entry contains {real:?}");
}
