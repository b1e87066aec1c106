//! Data directories written by earlier releases: this release opens them with all their data.
//!
//! A fixture in `fixtures/format-N/` comes from a cluster whose members were killed. It consists of each member's
//! packed data directory, and a text that describes the data at the time of the kill. A real cluster started on the
//! unpacked directories must yield the same text. The test also reads the files without starting a member, so that it
//! can check lease times to the millisecond.
//!
//! A member's ID is derived from its peer URL, so a fixture must always use the same URLs. In the single-member
//! fixture, the peer URL is never dialed. In the three-member fixture, the members dial each other, so their URLs use
//! loopback addresses that nothing else uses. A lock ensures that only one test uses these addresses at a time.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_BLESS=1` | writes missing fixtures of the newest format |
//! | `QUORATE_TEST_SERVER` | the binary to test instead of our own |

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::storage::RaftLogReader;
use quorate::data_dir::DataDir;
use quorate::level::{ClusterVersion, LATEST};
use quorate::pb::etcdserverpb::cluster_client::ClusterClient;
use quorate::pb::etcdserverpb::lease_client::LeaseClient;
use quorate::pb::etcdserverpb::request_op::Request;
use quorate::pb::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, HashKvRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, MemberListRequest, PutRequest,
    RangeRequest, RequestOp, TxnRequest,
};
use quorate::pb::mvccpb::KeyValue;
use quorate::raft::log::LogStore;
use quorate::raft::{codec, proposal};
use quorate::state::{ApplyOptions, CommittedEntry, HashJob, Options, Position, State};
use quorate::storage::sled::{SledBackend, SledOptions};
use quorate::wal;
use support::client::{channel, get, kv, maintenance, put, revision};
use support::fixtures::{AddedMember, folder, lock_addresses, pack, unpack};
use support::server::{Launch, MemberAddresses, Server, program_under_test};

/// The format that this release writes.
const FORMAT: &str = "format-2";

/// How long a request may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Small segments and an early purge of the log, so that part of the data is in the state and part only in the log.
const FLAGS: [&str; 3] =
    ["--quorate-wal-segment-bytes=1048576", "--snapshot-count=20", "--snapshot-catchup-entries=5"];

/// The members of a fixture, in the order of their names.
fn all_addresses(names: &[&str]) -> Vec<MemberAddresses> {
    let addresses = |(number, name): (usize, &&str)| MemberAddresses {
        peer_url: format!("http://127.90.{}.{}:47113", names.len(), number + 1),
        ..MemberAddresses::free(name)
    };
    names.iter().enumerate().map(addresses).collect()
}

/// The command line of a member with its data in `dir`.
fn launch(addresses: &MemberAddresses, all: &[MemberAddresses], dir: &Path) -> Launch {
    let mut extra: Vec<String> = FLAGS.map(str::to_owned).into();
    if all.len() == 1 {
        extra.push(AddedMember::listen_flag());
    }
    Launch {
        program: program_under_test(),
        addresses: addresses.clone(),
        all: all.to_vec(),
        data_dir: dir.join(&addresses.name),
        extra,
        environment: Vec::new(),
        within: Vec::new(),
    }
}

async fn start(all: &[MemberAddresses], dir: &Path) -> Vec<Server> {
    let mut members: Vec<Server> =
        all.iter().map(|addresses| Server::launch(launch(addresses, all, dir))).collect();
    for member in &mut members {
        member.until_ready().await;
    }
    members
}

fn text_of(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if bytes.len() <= 40 => text.escape_debug().to_string(),
        _ => format!("{} bytes with CRC32C {:08x}", bytes.len(), crc32c::crc32c(bytes)),
    }
}

fn pair(kv: &KeyValue) -> String {
    let key = text_of(&kv.key);
    let value = text_of(&kv.value);
    let lease = if kv.lease == 0 { String::new() } else { format!(", lease {}", kv.lease) };
    let create = kv.create_revision;
    let version = kv.version;
    format!("{key} = {value} (create {create}, mod {}, version {version}{lease})", kv.mod_revision)
}

/// A textual dump of the data on the member at `endpoint`.
async fn output(endpoint: &str) -> String {
    let mut text = String::new();
    let channel = channel(endpoint, TIMEOUT);
    let mut kv = kv(channel.clone());
    let latest = revision(&kv.range(get("x")).await.unwrap().into_inner().header);
    writeln!(text, "revision {latest}").unwrap();
    for at in 1..=latest {
        let request = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            revision: at,
            ..Default::default()
        };
        match kv.range(request).await {
            Ok(answer) => {
                let kvs = answer.into_inner().kvs;
                let is_shown = at == latest || kvs.len() < 12;
                let new = kvs.iter().filter(|kv| is_shown || kv.mod_revision == at);
                let new: Vec<String> = new.map(pair).collect();
                writeln!(text, "at {at}: {} keys; {}", kvs.len(), new.join("; ")).unwrap();
            }
            Err(status) => writeln!(text, "at {at}: {}", status.message()).unwrap(),
        }
        let mut maintenance = maintenance(channel.clone());
        if let Ok(hash) = maintenance.hash_kv(HashKvRequest { revision: at }).await {
            let hash = hash.into_inner();
            let (hash, compacted) = (hash.hash, hash.compact_revision);
            writeln!(text, "at {at}: hash {hash:08x}, compacted {compacted}").unwrap();
        }
    }
    let mut leases = LeaseClient::new(channel.clone());
    let all = leases.lease_leases(LeaseLeasesRequest {}).await.unwrap().into_inner().leases;
    let mut ids: Vec<i64> = all.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    for id in ids {
        let request = LeaseTimeToLiveRequest { id, keys: true };
        let lease = leases.lease_time_to_live(request).await.unwrap().into_inner();
        assert!(lease.granted_ttl - lease.ttl < 3600, "lease {id} lives {} more", lease.ttl);
        let keys: Vec<String> = lease.keys.iter().map(|key| text_of(key)).collect();
        writeln!(text, "lease {id}: granted {}, keys {keys:?}", lease.granted_ttl).unwrap();
    }
    let request = MemberListRequest { linearizable: true };
    let list = ClusterClient::new(channel).member_list(request).await.unwrap().into_inner();
    writeln!(text, "cluster {:x}", list.header.unwrap().cluster_id).unwrap();
    for member in list.members {
        writeln!(text, "member {:x} {} {:?}", member.id, member.name, member.peer_ur_ls).unwrap();
    }
    text
}

/// A textual dump of the data directory `dir`: the state with the log applied to it.
pub(crate) async fn stored(dir: &Path) -> Result<String, Box<dyn Error>> {
    let data_dir = DataDir::open(dir, None)?;
    let identity = data_dir.identity().ok_or("data without an owner")?;
    let wal_identity =
        wal::Identity { cluster_id: identity.cluster_id.0, member_id: identity.member_id.0 };
    let mut wal_options = wal::Options::at(&data_dir.wal_dir(), wal_identity)?;
    wal_options.segment_bytes = 1 << 20;
    let mut log = LogStore::open(wal_options)?;
    let backend = SledBackend::open(data_dir.current_state_dir(), SledOptions::default())?;
    let options = Options { value_cache_bytes: 1 << 20 };
    let mut state = State::open(Arc::new(backend), options)?;
    let mut text = String::new();
    let found = state.applied().map_or(0, |at| at.index);
    let state_dir = data_dir.current_state_dir();
    let state_dir = state_dir.file_name().unwrap().to_str().unwrap();
    let purged = log.purged_index();
    let last = log.last_index();
    // As in the server: there must be no gap between state and log.
    if purged.is_some_and(|purged| found < purged) {
        return Err("the state lacks entries that the log has dropped".into());
    }
    writeln!(text, "{state_dir} up to {found}, log after {purged:?} up to {last:?}").unwrap();
    for entry in log.try_get_log_entries(found + 1..).await? {
        let at = Position {
            index: entry.log_id.index,
            term: entry.log_id.leader_id.term.0,
            leader: entry.log_id.leader_id.node_id,
        };
        match entry.payload {
            EntryPayload::Blank => state.apply_blank(at).unwrap(),
            EntryPayload::Normal(payload) => {
                let proposal = proposal::decode(LATEST, at.index, payload.0.clone(), |_| LATEST)?;
                let commands = proposal.groups.iter().flat_map(|group| &group.commands);
                let commands = commands.map(|command| (command, false));
                let entry = CommittedEntry::new(at, payload.0, &proposal, commands);
                drop(state.apply(entry, ApplyOptions::default()).unwrap());
            }
            EntryPayload::Membership(_) => unreachable!("the membership is in the state"),
        }
    }
    if state.cluster_version() != ClusterVersion::default() {
        writeln!(text, "{:x?}", state.cluster_version()).unwrap();
    }
    for term in state.leases() {
        writeln!(text, "lease {}: {} s, ends at {}", term.id, term.ttl_seconds, term.expires_at_ms)
            .unwrap();
    }
    let members: BTreeMap<u64, &str> =
        state.members().iter().map(|(id, member)| (*id, member.name.as_str())).collect();
    let membership = codec::decode_stored_membership(state.membership())?;
    let voters: Vec<u64> = membership.membership().voter_ids().collect();
    writeln!(text, "members {members:x?}, voters {voters:x?}").unwrap();
    let mut hash = HashJob::new(&state, 0).unwrap();
    let hash = loop {
        if let Some(answer) = hash.step(&state, 1000)? {
            break answer;
        }
    };
    writeln!(text, "{hash:?}, clock {}", state.time_unix_ms()).unwrap();
    Ok(text)
}

/// Writes every kind of data that a store can hold, using the member at `endpoint`.
async fn live(endpoint: &str) {
    let channel = channel(endpoint, TIMEOUT);
    let mut kv = kv(channel.clone());
    let mut leases = LeaseClient::new(channel);
    for id in 1..=70 {
        leases.lease_grant(LeaseGrantRequest { id, ttl: 4_000_000 + id }).await.unwrap();
    }
    for round in 0..5 {
        kv.put(put("history", format!("round {round}"))).await.unwrap();
    }
    kv.delete_range(DeleteRangeRequest { key: "history".into(), ..Default::default() })
        .await
        .unwrap();
    kv.put(put("history", "again")).await.unwrap();
    kv.put(put("binary\0\u{ff}", [0, 255, 1, 254])).await.unwrap();
    kv.put(put("empty", "")).await.unwrap();
    for length in [512, 513, 3000, 70_000] {
        kv.put(put(format!("long/{length}"), vec![b'l'; length])).await.unwrap();
    }
    for id in [3, 3, 5] {
        let key = format!("leased/{id}");
        kv.put(PutRequest { lease: id, ..put(key, "by a lease") }).await.unwrap();
    }
    kv.put(PutRequest { lease: 5, ..put("leased/too", "with 5") }).await.unwrap();
    let op = |request| RequestOp { request: Some(request) };
    let inner = TxnRequest {
        success: vec![op(Request::RequestPut(put("txn/c", "3")))],
        ..Default::default()
    };
    let delete = DeleteRangeRequest { key: "empty".into(), ..Default::default() };
    let success = vec![
        op(Request::RequestPut(put("txn/a", "1"))),
        op(Request::RequestPut(put("txn/b", "2"))),
        op(Request::RequestDeleteRange(delete)),
        op(Request::RequestTxn(inner)),
    ];
    kv.txn(TxnRequest { success, ..Default::default() }).await.unwrap();
    kv.compact(CompactionRequest { revision: 5, physical: true }).await.unwrap();
    leases.lease_revoke(LeaseRevokeRequest { id: 70 }).await.unwrap();
    leases.lease_revoke(LeaseRevokeRequest { id: 5 }).await.unwrap();
}

/// Renews all leases except the first, some time after they were granted.
async fn renew(endpoint: &str) {
    tokio::time::sleep(Duration::from_millis(1200)).await;
    let mut leases = LeaseClient::new(channel(endpoint, TIMEOUT));
    let ids = (2..70).filter(|id| *id != 5);
    let requests: Vec<_> = ids.map(|id| LeaseKeepAliveRequest { id }).collect();
    let count = requests.len();
    let requests = futures_util::stream::iter(requests);
    let mut answers = leases.lease_keep_alive(requests).await.unwrap().into_inner();
    for _ in 0..count {
        let answer = answers.message().await.unwrap().unwrap();
        assert_eq!(answer.ttl, 4_000_000 + answer.id);
    }
}

async fn write_more(endpoint: &str, from: usize, count: usize) {
    let mut kv = kv(channel(endpoint, TIMEOUT));
    for number in from..from + count {
        let request = put(format!("more/{}", number % 7), format!("number {number}"));
        // Retry, because the leader may just have been killed.
        while kv.put(request.clone()).await.is_err() {}
    }
}

/// Waits until a member has written its next checkpoint.
async fn until_checkpoint(member: &Server) {
    let state = member.launched().data_dir.join("member/state/state-1/CHECKPOINT");
    let before = fs::read(&state).ok();
    while fs::read(&state).ok() == before {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Creates a fixture: starts the members, writes data, kills the members and packs their directories.
async fn bless(name: &str, all: &[MemberAddresses]) {
    let scratch = tempfile::tempdir().unwrap();
    let mut members = start(all, scratch.path()).await;
    let endpoint = all[0].client_url.clone();
    live(&endpoint).await;
    if members.len() > 1 {
        // The last member misses enough entries to need a snapshot.
        let last = members.len() - 1;
        let mut written = 0;
        loop {
            members[last].kill().await;
            write_more(&endpoint, written, 60).await;
            written += 60;
            tokio::time::sleep(Duration::from_secs(2)).await;
            write_more(&endpoint, written, 5).await;
            written += 5;
            members[last].restart();
            members[last].until_ready().await;
            if members[last].line("applied snapshot").is_some() {
                break;
            }
        }
        // Compact now, to keep the fixture's text dump short.
        let mut kv = kv(channel(&endpoint, TIMEOUT));
        let latest = revision(&kv.range(get("x")).await.unwrap().into_inner().header);
        kv.compact(CompactionRequest { revision: latest - 5, physical: true }).await.unwrap();
    } else {
        write_more(&endpoint, 0, 10).await;
        until_checkpoint(&members[0]).await;
    }
    renew(&endpoint).await;
    write_more(&endpoint, 9000, 3).await;
    let text = output(&endpoint).await;
    for member in &members {
        // Every member has everything on its disk.
        assert_eq!(output(member.endpoint()).await, text);
    }
    for member in &mut members {
        member.kill().await;
    }
    let folder = folder().join(FORMAT);
    let mut text = format!("{text}\n");
    for addresses in all {
        let dir = scratch.path().join(&addresses.name);
        let packed = pack(&dir);
        fs::write(folder.join(format!("{name}-{}.gz", addresses.name)), &packed).unwrap();
        writeln!(text, "{}:\n{}", addresses.name, stored(&dir).await.unwrap()).unwrap();
        eprintln!("{name}-{}: {} bytes", addresses.name, packed.len());
    }
    fs::write(folder.join(format!("{name}.txt")), text).unwrap();
}

/// Starts a cluster on a fixture of every format that has been released.
async fn check(name: &str, names: &[&str]) {
    let _lock = lock_addresses().await;
    let all = all_addresses(names);
    let text_file = folder().join(FORMAT).join(format!("{name}.txt"));
    if std::env::var_os("QUORATE_BLESS").is_some() && !text_file.exists() {
        bless(name, &all).await;
    }
    let mut formats: Vec<PathBuf> =
        fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path()).collect();
    formats.retain(|format| format.join(format!("{name}.txt")).exists());
    formats.sort();
    assert!(!formats.is_empty(), "there is no fixture of {name}");
    for format in formats {
        let scratch = tempfile::tempdir().unwrap();
        let expected = fs::read_to_string(format.join(format!("{name}.txt"))).unwrap();
        let mut on_disk = String::new();
        for addresses in &all {
            let archive = format.join(format!("{name}-{}.gz", addresses.name));
            unpack(&archive, &scratch.path().join(&addresses.name));
            // Read a copy, because reading a log modifies its files.
            let copy = scratch.path().join("copy").join(&addresses.name);
            unpack(&archive, &copy);
            writeln!(on_disk, "{}:\n{}", addresses.name, stored(&copy).await.unwrap()).unwrap();
        }
        let members = start(&all, scratch.path()).await;
        for member in &members {
            let output = output(member.endpoint()).await;
            let found = format!("{output}\n{on_disk}");
            assert_eq!(found, expected, "{format:?}");
        }
        if let [sole] = &members[..] {
            let added = AddedMember::start(sole, "", &FLAGS).await;
            assert_eq!(output(added.server.endpoint()).await, output(sole.endpoint()).await);
            added.remove();
        }
        // The cluster accepts new writes.
        write_more(members[0].endpoint(), 0, 30).await;
    }
}

#[tokio::test]
async fn single_member_opens_every_data_format() {
    check("alone", &["alone"]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn three_members_open_every_data_format() {
    check("three", &["a", "b", "c"]).await;
}
