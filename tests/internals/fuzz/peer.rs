//! Fuzzes the peer port of a real member with messages that other members never send. This test simulates the other two
//! members of the cluster. The member has to answer or drop each message, and no message may cause a panic. The member
//! may stop with an error message if the simulated leader sends a log that cannot be applied.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate::data_dir::DataDir;
use quorate::identity::Identity;
use quorate::identity::{ClusterId, MemberId};
use quorate::level::{self, ClusterVersion};
use quorate::pb::etcdserverpb::{LeaseGrantRequest, PutRequest};
use quorate::pb::quorate::command::command::Body;
use quorate::pb::quorate::command::{Command, Group, LeaseRenew, Proposal};
use quorate::pb::quorate::peer::snapshot_frame::Body as Frame;
use quorate::pb::quorate::peer::{
    AppendRequest, ConfirmRequest, Entry, ForwardRequest, LeaseRenewRequest,
    LeaseTimeToLiveRequest, Lineage, LogId, Membership, Node, ProposeRequest, SnapshotFooter,
    SnapshotFrame, SnapshotHeader, SnapshotRecords, StoredMembership, TransferLeaderRequest, Vote,
    VoteRequest, VoterSet, entry,
};
use quorate::state::{Options, Position, SnapshotReader, State};
use quorate::storage::memory::Memory;
use support::conformance::client::{Client, Metadata};
use support::fuzz::fuzz;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::state::run_entry;

/// How long to wait for the response to a call; some calls never get one.
const HEARD_FOR: Duration = Duration::from_millis(50);

/// How long a valid call may take.
const SERVED_WITHIN: Duration = Duration::from_secs(10);

const SERVICE: &str = "/quorate.peer.Peer/";

/// The cluster: the member under test, and the two that this test simulates.
#[derive(Clone)]
struct Cluster {
    all_addresses: Vec<MemberAddresses>,
    ids: Vec<u64>,
    cluster_id: u64,
}

impl Cluster {
    fn new() -> Cluster {
        let mut all_addresses: Vec<MemberAddresses> =
            ["a", "b", "c"].map(MemberAddresses::free).into();
        // Nothing listens on these URLs. They are constant, so that the member IDs derived from them match the corpus.
        all_addresses[1].peer_url = "http://127.0.0.1:1".to_owned();
        all_addresses[2].peer_url = "http://127.0.0.1:2".to_owned();
        let ids = all_addresses
            .iter()
            .map(|addresses| MemberId::of_initial_member(&[&addresses.peer_url], "etcd-cluster"));
        let ids: Vec<MemberId> = ids.collect();
        let cluster_id = ClusterId::of_members(&ids).0;
        Cluster { all_addresses, ids: ids.into_iter().map(|id| id.0).collect(), cluster_id }
    }

    /// Initializes `path` as the first member's data directory. With an empty directory, the member would first ask the
    /// other members whether it is new.
    fn claim(&self, path: &Path) {
        let mut data_dir = DataDir::open(path, None).expect("an empty directory");
        let cluster_id = ClusterId(self.cluster_id);
        let member_id = MemberId(self.ids[0]);
        data_dir
            .claim(Identity { cluster_id, member_id }, ClusterVersion::default())
            .expect("it has no owner");
    }

    /// The metadata that identifies a call from the second member to the first.
    fn identity(&self) -> Vec<Metadata> {
        let text = |id: u64| Bytes::from(format!("{id:x}"));
        [
            ("content-type", Bytes::from_static(b"application/grpc")),
            ("te", Bytes::from_static(b"trailers")),
            ("quorate-cluster-id", text(self.cluster_id)),
            ("quorate-from", text(self.ids[1])),
            ("quorate-to", text(self.ids[0])),
            ("quorate-knows-level", level::LATEST.to_string().into()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into()
    }

    fn vote(&self, term: u64) -> Option<Vote> {
        Some(Vote { term, candidate: self.ids[1], committed: true })
    }

    fn log_id(&self, term: u64, index: u64) -> Option<LogId> {
        Some(LogId { term, leader: if term == 0 { 0 } else { self.ids[1] }, index })
    }

    fn membership(&self) -> Membership {
        let node = |(addresses, id): (&MemberAddresses, &u64)| Node {
            id: *id,
            name: addresses.name.clone(),
            peer_urls: vec![addresses.peer_url.clone()],
            ..Node::default()
        };
        Membership {
            voter_sets: vec![VoterSet { ids: self.ids.clone() }],
            nodes: self.all_addresses.iter().zip(&self.ids).map(node).collect(),
        }
    }

    fn group(&self) -> Group {
        let put = PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
        let bodies = [
            Body::LeaseGrant(LeaseGrantRequest { id: 5, ttl: 60 }),
            Body::Put(put),
            Body::LeaseRenew(LeaseRenew { ids: vec![5] }),
        ];
        let commands = bodies.map(Command::from).into();
        Group { origin: self.ids[1], epoch: 1, sequence: 1, commands }
    }

    fn append(&self) -> Vec<u8> {
        let proposal =
            Proposal { time_unix_ms: 1000, groups: vec![self.group()], ..Proposal::default() };
        let proposal = entry::Body::Proposal(proposal.encode_to_vec().into());
        let membership = || Some(entry::Body::Membership(self.membership()));
        let bodies = [membership(), None, Some(proposal), membership()];
        let entries = bodies.into_iter().zip(0..);
        let entries = entries.map(|(body, index)| {
            let term = if index == 0 { 0 } else { 5 };
            Entry { log_id: self.log_id(term, index), body, checksum: None }
        });
        AppendRequest {
            vote: self.vote(5),
            previous: None,
            entries: entries.collect(),
            committed: self.log_id(5, 2),
            lineage: self.lineage(),
            ..AppendRequest::default()
        }
        .encode_to_vec()
    }

    fn lineage(&self) -> Option<Lineage> {
        let starts = [self.log_id(0, 0), self.log_id(5, 1)].into_iter().flatten().collect();
        Some(Lineage { starts, last_index: 3 })
    }

    /// A snapshot stream of a state after the entry `index`.
    fn snapshot(&self, index: u64) -> Vec<Vec<u8>> {
        let mut state =
            State::open(Arc::new(Memory::default()), Options { value_cache_bytes: 0 }).unwrap();
        let stored =
            StoredMembership { log_id: self.log_id(0, 0), membership: Some(self.membership()) };
        let at = |index| Position { index, term: 5, leader: self.ids[1] };
        state
            .apply_membership(
                Position { index: 0, term: 0, leader: 0 },
                stored.encode_to_vec().into(),
                &[],
            )
            .unwrap();
        for index in 1..=index {
            run_entry(&mut state, at(index), 1000, &self.group().commands).unwrap();
        }
        let mut reader = SnapshotReader::new(&state);
        let header = SnapshotHeader {
            vote: self.vote(5),
            last_log_id: self.log_id(5, index),
            membership: Some(stored),
            revision: state.revision(),
            lineage: self.lineage(),
        };
        let mut frames = vec![Frame::Header(header)];
        let mut footer = SnapshotFooter::default();
        while let Some(chunk) = reader.next_chunk(&**state.backend(), 200).unwrap() {
            let mut pairs = Vec::new();
            for (key, value) in &chunk {
                for bytes in [key, value] {
                    prost::encoding::encode_varint(bytes.len() as u64, &mut pairs);
                    pairs.extend_from_slice(bytes);
                }
            }
            footer.checksum = crc32c::crc32c_append(footer.checksum, &pairs);
            let sequence = footer.frames;
            let checksum = footer.checksum;
            frames.push(Frame::Records(SnapshotRecords {
                sequence,
                pairs: pairs.into(),
                checksum,
            }));
            footer.frames += 1;
            footer.pairs += chunk.len() as u64;
        }
        frames.push(Frame::Footer(footer));
        let encode = |body| SnapshotFrame { body: Some(body) }.encode_to_vec();
        frames.into_iter().map(encode).collect()
    }

    /// Every method with its request messages.
    fn calls(&self) -> Vec<(&'static str, Vec<Vec<u8>>)> {
        let mut poll = self.vote(4);
        poll.iter_mut().for_each(|vote| vote.committed = false);
        let vote = VoteRequest {
            vote: poll,
            last_log_id: self.log_id(5, 2),
            leadership_transfer: false,
            lineage: self.lineage(),
            committed: self.log_id(5, 1),
        };
        let transfer = TransferLeaderRequest {
            vote: self.vote(5),
            to: self.ids[0],
            last_log_id: self.log_id(5, 3),
        };
        let forwarded = ForwardRequest {
            sequence: 1,
            group: self.group().encode_to_vec().into(),
            term: 1,
            timeout_ms: 1000,
        };
        vec![
            ("Append", vec![self.append(), self.append()]),
            ("Vote", vec![vote.encode_to_vec()]),
            ("PreVote", vec![vote.encode_to_vec()]),
            ("InstallSnapshot", self.snapshot(10)),
            ("TransferLeader", vec![transfer.encode_to_vec()]),
            ("ReadIndex", vec![Vec::new()]),
            (
                "Confirm",
                vec![ConfirmRequest { sequence: 1, vote: self.vote(5) }.encode_to_vec(); 3],
            ),
            (
                "Propose",
                vec![
                    ProposeRequest { group: self.group().encode_to_vec().into(), term: 1 }
                        .encode_to_vec(),
                ],
            ),
            ("Forward", vec![forwarded.encode_to_vec(); 2]),
            (
                "LeaseRenew",
                vec![LeaseRenewRequest { ids: vec![5, 6], may_wait: true }.encode_to_vec()],
            ),
            ("LeaseTimeToLive", vec![LeaseTimeToLiveRequest { id: 5, keys: true }.encode_to_vec()]),
        ]
    }
}

/// The messages of a call. They are kept encoded, so that a malformed message does not affect the other messages.
#[derive(Clone, PartialEq, Message)]
struct Call {
    #[prost(uint32, tag = "1")]
    method: u32,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    messages: Vec<Bytes>,
    /// Whether to recompute the checksums of a snapshot.
    #[prost(bool, tag = "3")]
    repaired: bool,
}

/// Recomputes the checksums of a snapshot to match its contents.
fn repair(messages: &mut [Bytes]) {
    let mut footer = SnapshotFooter::default();
    for message in messages {
        let Ok(mut frame) = SnapshotFrame::decode(message.clone()) else { continue };
        match &mut frame.body {
            Some(Frame::Records(records)) => {
                footer.checksum = crc32c::crc32c_append(footer.checksum, &records.pairs);
                records.sequence = footer.frames;
                records.checksum = footer.checksum;
                footer.frames += 1;
                footer.pairs += pairs_in(&records.pairs);
            }
            Some(Frame::Footer(sent)) => *sent = footer,
            Some(Frame::Header(_) | Frame::FilesHeader(_) | Frame::Block(_)) | None => {}
        }
        *message = frame.encode_to_vec().into();
    }
}

fn pairs_in(mut bytes: &[u8]) -> u64 {
    let mut parts = 0;
    while let Ok(length) = prost::encoding::decode_varint(&mut bytes) {
        let Some(rest) = usize::try_from(length).ok().and_then(|length| bytes.get(length..)) else {
            break;
        };
        bytes = rest;
        parts += 1;
    }
    parts / 2
}

struct Victim {
    cluster: Cluster,
    server: Server,
    client: Client,
    _dir: TempDir,
}

impl Victim {
    fn new(runtime: &Runtime, cluster: Cluster) -> Victim {
        let program = program_under_test();
        // Timeouts long enough that only this test starts elections.
        let extra = ["--election-timeout", "50000", "--heartbeat-interval", "1000"];
        let dir = tempfile::tempdir().expect("a scratch directory");
        let data_dir = dir.path().join("data");
        cluster.claim(&data_dir);
        let launch = Launch {
            addresses: cluster.all_addresses[0].clone(),
            all: cluster.all_addresses.clone(),
            ..Launch::alone(&program, &data_dir, &extra)
        };
        let server = Server::launch(launch);
        let url = cluster.all_addresses[0].peer_url.clone();
        let client = runtime.block_on(async {
            let deadline = quorate::clock::now() + SERVED_WITHIN;
            let address = url.strip_prefix("http://").unwrap();
            while tokio::net::TcpStream::connect(address).await.is_err() {
                assert!(quorate::clock::now() < deadline, "{}", server.recent_log());
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Client::connect(&url).await
        });
        let victim = Victim { cluster, server, client, _dir: dir };
        victim.assert_answers(runtime);
        victim
    }

    /// Panics unless a valid request gets a response.
    fn assert_answers(&self, runtime: &Runtime) {
        let calls = self.cluster.calls();
        let (_, messages) = calls.iter().find(|(name, _)| *name == "PreVote").unwrap();
        let answer = self.call(runtime, "PreVote", messages, SERVED_WITHIN);
        let answer = answer.expect("the member answers");
        assert!(answer.starts_with("0 "), "{answer}\n{}", self.server.recent_log());
    }

    /// The status code, body and error message of the response, if there is one.
    fn call(
        &self,
        runtime: &Runtime,
        method: &str,
        messages: &[impl AsRef<[u8]>],
        limit: Duration,
    ) -> Option<String> {
        let mut body = Vec::new();
        for message in messages {
            let message = message.as_ref();
            body.push(0);
            body.extend((message.len() as u32).to_be_bytes());
            body.extend(message);
        }
        let path = format!("{SERVICE}{method}");
        let identity = self.cluster.identity();
        let mut client = self.client.clone();
        let call = client.http("POST", &path, body.into(), &identity);
        let answer = runtime.block_on(async { timeout(limit, call).await }).ok()?.ok()?;
        let field = |name| answer.fields.get(name).map(|value| format!("{value:?}"));
        let code = field("grpc-status").unwrap_or_default().replace('"', "");
        Some(format!("{code} {:?}, {:?}", answer.body, field("grpc-message")))
    }
}

#[test]
fn fuzz_peer_messages() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let cluster = Cluster::new();
    let methods = cluster.calls();
    let sample = |(method, (_, messages)): (u32, &(&str, Vec<Vec<u8>>))| Call {
        method,
        messages: messages.iter().cloned().map(Bytes::from).collect(),
        repaired: true,
    };
    let samples: Vec<Vec<u8>> =
        (0..).zip(&methods).map(|one| sample(one).encode_to_vec()).collect();
    let mut victim = Victim::new(&runtime, cluster.clone());
    for (name, messages) in &methods {
        let answer = victim.call(&runtime, name, messages, Duration::from_secs(1));
        eprintln!("{name}: {answer:?}");
    }
    let mut inputs = 0_u32;
    fuzz("peer_messages", "--test internals fuzz_peer_messages", &samples, |input, _| {
        let Ok(mut call) = Call::decode(input) else { return };
        let (name, _) = methods[call.method as usize % methods.len()];
        if call.repaired && name == "InstallSnapshot" {
            repair(&mut call.messages);
        }
        victim.call(&runtime, name, &call.messages, HEARD_FOR);
        inputs += 1;
        if inputs.is_multiple_of(32) && victim.server.ended().is_none() {
            victim.assert_answers(&runtime);
        }
        if let Some(status) = victim.server.ended() {
            let words = victim.server.recent_log();
            let is_panic =
                words.contains("panicked") || status.code().is_none_or(|code| code == 101);
            assert!(!is_panic, "{name} made the member panic, {status}:\n{words}");
            eprintln!("{name} stopped the member: {}", words.lines().last().unwrap_or_default());
            inputs = 0;
        }
        if inputs.is_multiple_of(256) {
            // Replace the member regularly: once it has voted in a high term, it refuses the messages of this test.
            runtime.block_on(victim.server.kill());
            victim = Victim::new(&runtime, cluster.clone());
        }
    });
}
