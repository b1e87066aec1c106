//! Compares the bytes of a snapshot stream with the fixture of format 1, and tests failed transfers.

use bytes::Bytes;
use prost::Message;
use quorate_base::data_dir::DataDir;
use quorate_proto::etcdserverpb::{CompactionRequest, LeaseGrantRequest, PutRequest};
use quorate_proto::quorate::command::command::Body as CommandBody;
use quorate_proto::quorate::command::{Command, LeaseRenew, PublishMember};
use quorate_proto::quorate::peer::snapshot_frame::Body;
use quorate_proto::quorate::peer::{self as pb, SnapshotFooter, SnapshotFrame, SnapshotHeader};
use quorate_space::{DiskAccount, Volume};
use quorate_state::{ApplyOptions, CommittedEntry, Options, Position, State};
use quorate_storage::StorageError;
use quorate_storage::memory::Memory;
use quorate_storage::sled::{FileExport, SledBackend, SledOptions};

use super::receive::{SnapshotReceiver, Target, read_header};
use super::send::FrameReader;
use super::*;
use crate::types::StoredMembership;
use crate::{SledStateDir, StateDir};

const OPTIONS: Options = Options { value_cache_bytes: 1 << 20 };

fn commands() -> Vec<Command> {
    let put = |key: &'static str, length, lease| {
        let key = Bytes::from_static(key.as_bytes());
        let value = vec![b'v'; length].into();
        CommandBody::Put(PutRequest { key, value, lease, ..PutRequest::default() })
    };
    let member = PublishMember {
        member_id: 0xab,
        name: "a".to_owned(),
        client_urls: vec!["http://a:2379".to_owned()],
        memory_bytes: 0,
    };
    let bodies = [
        CommandBody::PublishMember(member),
        CommandBody::LeaseGrant(LeaseGrantRequest { id: -7, ttl: 60 }),
        put("short", 3, -7),
        put("long", 2000, 0),
        put("short", 4, -7),
        CommandBody::Compact(CompactionRequest { revision: 3, physical: false }),
        CommandBody::LeaseRenew(LeaseRenew { ids: vec![-7] }),
    ];
    bodies.map(Command::from).into()
}

fn store() -> State {
    store_in(Arc::new(Memory::new()))
}

fn store_in(backend: Arc<dyn Backend>) -> State {
    let mut state = State::open(backend, OPTIONS).unwrap();
    let stored = codec::encode_stored_membership(&StoredMembership::default());
    state.apply_membership(Position { index: 0, term: 0, leader: 0 }, stored, &[]).unwrap();
    for (command, index) in commands().iter().zip(1..) {
        let at = Position { index, term: 2, leader: 0xab };
        let time_unix_ms = 1_795_000_000_000 + index;
        let commands = [(command, true)];
        let entry = CommittedEntry {
            at,
            payload: Bytes::new(),
            time_unix_ms,
            time_of_day_ms: 0,
            limits: None,
            commands,
        };
        state.apply(entry, ApplyOptions::default()).unwrap();
    }
    state
}

/// Returns the frames between header and footer, and the footer itself. The frames contain blocks if `files` is set,
/// and otherwise records.
fn frames_of(state: &State, files: Option<FileExport>) -> (Vec<Body>, SnapshotFooter) {
    let mut reader = Some(FrameReader {
        reader: SnapshotReader::new(state),
        backend: Arc::clone(state.backend()),
        files,
        footer: SnapshotFooter::default(),
    });
    let mut frames = Vec::new();
    while let Some(next) = reader {
        let chunk = next.next().unwrap();
        reader = chunk.reader;
        frames.extend(chunk.frames.into_iter().flat_map(|frame| frame.body));
    }
    let Some(Body::Footer(footer)) = frames.pop() else { panic!("the footer comes last") };
    (frames, footer)
}

/// The length-delimited frames with records.
fn sent(state: &State) -> Vec<u8> {
    let (frames, footer) = frames_of(state, None);
    let encode = |body| SnapshotFrame { body: Some(body) }.encode_length_delimited_to_vec();
    frames.into_iter().chain([Body::Footer(footer)]).flat_map(encode).collect()
}

fn receive(mut bytes: Bytes, expected: &SnapshotMeta) -> Result<State, StorageError> {
    let target = Target::Records(Arc::new(Memory::new()));
    let adopt = Box::new(|| Ok(()));
    let mut receiver = SnapshotReceiver { target, adopt, footer: SnapshotFooter::default() };
    loop {
        match SnapshotFrame::decode_length_delimited(&mut bytes).unwrap().body.unwrap() {
            Body::Footer(footer) => {
                let ReceivedSnapshot(staged) = receiver.finish(&footer, expected, Some(OPTIONS))?;
                return Ok(staged.into_inner().state);
            }
            body => receiver = receiver.take(body)?,
        }
    }
}

/// `QUORATE_BLESS=1` writes the fixture if it does not exist. An existing fixture is never changed.
#[test]
fn frames_match_fixture() {
    let state = store();
    let bytes = sent(&state);
    let path =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/format-1/snapshot.frames");
    if std::env::var_os("QUORATE_BLESS").is_some() && !std::path::Path::new(path).exists() {
        std::fs::write(path, &bytes).unwrap();
    }
    let fixture = std::fs::read(path).unwrap();
    assert!(bytes == fixture, "the snapshot's format has changed");
    let meta = meta_of(&state).unwrap();
    let received = receive(fixture.into(), &meta).unwrap();
    assert_eq!(received.applied(), state.applied());
    assert!(received.leases().eq(state.leases()));
    assert!(sent(&received) == bytes, "sending the received state again gives the same bytes");
}

/// Regression: the checksums do not cover the header. A snapshot whose position differed from its header was installed,
/// and the member panicked.
#[test]
fn mismatching_header_is_refused() {
    let state = store();
    let mut meta = meta_of(&state).unwrap();
    meta.last_log_id.as_mut().unwrap().index += 1;
    assert!(receive(sent(&state).into(), &meta).is_err());
}

/// Regression: openraft panicked on a snapshot with entries that its sender cannot have.
#[test]
fn snapshot_ahead_of_leader_is_refused() {
    const LEADER: u64 = 7;
    let log_id = |term, leader, index| Some(pb::LogId { term, leader, index });
    let header = |last_log_id, membership_log_id| SnapshotHeader {
        vote: Some(pb::Vote { term: 5, candidate: LEADER, committed: true }),
        last_log_id,
        membership: Some(pb::StoredMembership { log_id: membership_log_id, membership: None }),
        revision: 1,
        lineage: None,
    };
    let is_accepted = |header| read_header(&header, LEADER).is_ok();
    assert!(is_accepted(header(log_id(5, LEADER, 9), log_id(1, 2, 0))));
    assert!(is_accepted(header(log_id(4, LEADER + 1, 9), None)));
    assert!(!is_accepted(header(log_id(6, LEADER, 9), None)), "a future term");
    assert!(!is_accepted(header(log_id(5, LEADER + 1, 9), None)), "another leader in this term");
    assert!(!is_accepted(header(log_id(5, LEADER, u64::MAX), None)));
    assert!(
        !is_accepted(header(log_id(5, LEADER, 9), log_id(5, LEADER, 10))),
        "a future membership"
    );
}

/// Regression: each failed transfer left behind a directory, which could be as large as the whole state and was only
/// deleted after the next successful transfer. The leader retries at once, so the disk filled up.
#[test]
fn failed_transfer_of_records_leaves_no_files() {
    check_transfers(&store(), None);
}

#[test]
fn failed_transfer_of_blocks_leaves_no_files() {
    let dir = tempfile::TempDir::new().unwrap();
    let state = store_in(Arc::new(SledBackend::open(dir.path(), SledOptions::default()).unwrap()));
    check_transfers(&state, Some(state.backend().export_files(0).unwrap()));
}

/// Makes transfers of `state` fail in several ways, and then runs a successful transfer.
fn check_transfers(state: &State, files: Option<FileExport>) {
    let meta = meta_of(state).unwrap();
    let has_files = files.is_some();
    let (frames, footer) = frames_of(state, files);
    let dir = tempfile::TempDir::new().unwrap();
    let state_dir = SledStateDir::new(
        DataDir::open(dir.path(), None).unwrap(),
        1 << 20,
        DiskAccount::on(Volume::unlimited()),
    );
    let names = || {
        let entries = std::fs::read_dir(dir.path().join("member/state")).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    };
    let begin = |has_files| SnapshotReceiver::begin(&state_dir, has_files).unwrap();
    let receive =
        || frames.iter().fold(begin(has_files), |it, frame| it.take(frame.clone()).unwrap());
    let nothing = ["CURRENT", "state-1"];
    // A broken transfer of files leaves one directory for its value files, however often it is repeated.
    let kept: &[&str] = if has_files { &["state-3"] } else { &[] };

    for _ in 0..2 {
        // Simulate a broken stream: drop the receiver on a thread that must not block.
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let receiver = DropInBackground::new(receive());
        assert_eq!(names(), [&nothing[..], &["state-2"], kept].concat());
        runtime.block_on(async { drop(receiver) });
        drop(runtime);
        assert_eq!(names(), [&nothing[..], kept].concat());
    }
    // `receive_snapshot` discards that directory after an error, and at the end.
    let names = || {
        state_dir.discard_kept_files();
        names()
    };
    let mut damaged = frames[0].clone();
    match &mut damaged {
        Body::Records(records) => records.checksum ^= 1,
        Body::Block(block) => block.offset += 1,
        other => panic!("{other:?} has no data"),
    }
    assert!(begin(has_files).take(damaged).is_err());
    assert!(begin(!has_files).take(frames[0].clone()).is_err());
    assert_eq!(names(), nothing);
    assert!(receive().finish(&SnapshotFooter::default(), &meta, Some(OPTIONS)).is_err());
    assert_eq!(names(), nothing);
    assert!(receive().finish(&footer, &SnapshotMeta::default(), Some(OPTIONS)).is_err());
    assert_eq!(names(), nothing);

    // A received snapshot exists until openraft installs or drops it.
    let staged = receive().finish(&footer, &meta, Some(OPTIONS)).unwrap();
    state_dir.remove_replaced().unwrap();
    assert_eq!(names(), ["CURRENT", "state-1", "state-2"]);
    drop(staged);
    assert_eq!(names(), nothing);
    let ReceivedSnapshot(staged) = receive().finish(&footer, &meta, Some(OPTIONS)).unwrap();
    let StagedState { state: received, adopt, .. } = staged.into_inner();
    assert!(sent(&received) == sent(state));
    adopt().unwrap();
    drop(received);
    state_dir.remove_replaced().unwrap();
    assert_eq!(names(), ["CURRENT", "state-2"]);
}
