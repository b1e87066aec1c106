//! Encodings of the messages between members and of log entries. An old member must understand a new member, and a new
//! member must be able to read an old log. `fixtures/format-1/wire.txt` has one message of each type with every field
//! set. `QUORATE_BLESS=1` adds lines to that file; existing lines must never change. The lines that begin with
//! `metadata_` are checked in `crates/raft/src/peers/health/exchange.rs`.

use std::fmt::{Debug, Write as _};

use prost::Message;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::compare::TargetUnion;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, AuthUserAddRequest, CompactionRequest, Compare,
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest,
};
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{
    AuthChange, Cluster, Command, Group, HoldLevel, LeaseExpire, LeaseRenew, Proposal,
    PublishMember, RaiseLevel, RedisCommand, RedisCommands, RedisVersion,
};
use quorate_proto::quorate::peer::append_response::Outcome;
use quorate_proto::quorate::peer::snapshot_frame::Body as Frame;
use quorate_proto::quorate::peer::{
    AppendRequest, AppendResponse, AwaitAppliedRequest, Base, ConfirmReply, ConfirmRequest, Entry,
    ForwardOutcome, ForwardReply, ForwardRequest, LeaseRenewReply, LeaseRenewRequest, LeaseTime,
    LeaseTimeToLiveReply, LeaseTimeToLiveRequest, LogId, MaybeLogId, Membership, Moment, Node,
    ProposeRequest, ReadIndexReply, RedisEndpoint, RedisStatusReply, RejoinReply, RejoinRequest,
    SnapshotBlock, SnapshotFooter, SnapshotFrame, SnapshotHeader, SnapshotRecords, SnapshotReply,
    Standing, StandingReply, StoredMembership, StoredVote, TransferLeaderReply,
    TransferLeaderRequest, Vote, VoteRequest, VoteResponse, VoterSet, entry,
};

/// Encodes each message as a line of text, and decodes the corresponding line of the fixture.
struct Lines {
    fixture: String,
    added: String,
}

impl Lines {
    fn message<M: Message + Default + PartialEq + Debug>(&mut self, name: &str, message: &M) {
        let hex: String =
            message.encode_to_vec().iter().map(|byte| format!("{byte:02x}")).collect();
        let head = format!("{name} ");
        match self.fixture.lines().find_map(|line| line.strip_prefix(&head)) {
            Some(known) => {
                assert_eq!(hex, known, "{name} is written in another way");
                let byte = |at: usize| u8::from_str_radix(&known[at..at + 2], 16).unwrap();
                let bytes: Vec<u8> = (0..known.len()).step_by(2).map(byte).collect();
                assert_eq!(
                    &M::decode(&bytes[..]).unwrap(),
                    message,
                    "{name} is read in another way"
                );
            }
            None => writeln!(self.added, "{name} {hex}").unwrap(),
        }
    }
}

const LOG_ID: LogId = LogId { term: 300, leader: 0xfedc_ba98_7654_3210, index: 1 << 40 };
const VOTE: Vote = Vote { term: 301, candidate: 0xfedc_ba98_7654_3210, committed: true };

fn membership() -> Membership {
    let node = |id| Node {
        id,
        name: format!("member{id}"),
        peer_urls: vec![format!("http://{id}:2380"), "http://[::1]:1".into()],
        ..Node::default()
    };
    let voter_sets = vec![VoterSet { ids: vec![1, u64::MAX] }, VoterSet { ids: vec![1] }];
    Membership { voter_sets, nodes: vec![node(1), node(u64::MAX)] }
}

fn bodies() -> Vec<(&'static str, Body)> {
    let put = PutRequest {
        key: "key".into(),
        value: "value".into(),
        lease: -7,
        prev_kv: true,
        ignore_value: true,
        ignore_lease: true,
    };
    let delete = DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: true };
    let range = RangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        limit: 3,
        revision: 4,
        sort_order: 2,
        sort_target: 3,
        serializable: true,
        keys_only: true,
        count_only: true,
        min_mod_revision: 5,
        max_mod_revision: 6,
        min_create_revision: 7,
        max_create_revision: 8,
    };
    let compare = |target, target_union| Compare {
        result: 3,
        target,
        key: "k".into(),
        range_end: "l".into(),
        target_union: Some(target_union),
    };
    let op = |request| RequestOp { request: Some(request) };
    let txn = TxnRequest {
        compare: vec![
            compare(0, TargetUnion::Version(1)),
            compare(1, TargetUnion::CreateRevision(2)),
            compare(2, TargetUnion::ModRevision(3)),
            compare(3, TargetUnion::Value("v".into())),
            compare(4, TargetUnion::Lease(5)),
        ],
        success: vec![
            op(Request::RequestRange(range)),
            op(Request::RequestPut(put.clone())),
            op(Request::RequestDeleteRange(delete.clone())),
        ],
        failure: vec![op(Request::RequestTxn(TxnRequest::default()))],
    };
    let member = PublishMember {
        member_id: 0xfedc_ba98_7654_3210,
        name: "m".into(),
        client_urls: vec!["http://m:2379".into()],
        memory_bytes: 0,
    };
    vec![
        ("put", Body::Put(put)),
        ("delete_range", Body::DeleteRange(delete)),
        ("txn", Body::Txn(txn)),
        ("compact", Body::Compact(CompactionRequest { revision: 9, physical: true })),
        ("publish_member", Body::PublishMember(member)),
        ("lease_grant", Body::LeaseGrant(LeaseGrantRequest { id: -7, ttl: 60 })),
        ("lease_revoke", Body::LeaseRevoke(LeaseRevokeRequest { id: -7 })),
        ("lease_renew", Body::LeaseRenew(LeaseRenew { ids: vec![-7, 7] })),
        ("lease_expire", Body::LeaseExpire(LeaseExpire { id: -7, expires_at_ms: 1 << 41 })),
    ]
}

fn group() -> Group {
    let commands = vec![Command::from(bodies().swap_remove(0).1)];
    Group { origin: 0xfedc_ba98_7654_3210, epoch: 1 << 63, sequence: 300, commands }
}

fn raft_messages(lines: &mut Lines) {
    let vote = Some(VOTE);
    let log_id = Some(LOG_ID);
    let entries = vec![
        Entry { log_id, body: None, checksum: None },
        Entry { log_id, body: Some(entry::Body::Proposal("proposal".into())), checksum: None },
        Entry { log_id, body: Some(entry::Body::Membership(membership())), checksum: None },
    ];
    let append =
        AppendRequest { vote, previous: log_id, entries, committed: log_id, ..Default::default() };
    lines.message("append_request", &append);
    for (name, outcome) in [
        ("matched_nothing", Outcome::Matched(MaybeLogId { log_id: None })),
        ("matched", Outcome::Matched(MaybeLogId { log_id })),
        ("conflict", Outcome::Conflict(LOG_ID)),
        ("higher_vote", Outcome::HigherVote(VOTE)),
    ] {
        let response = AppendResponse { outcome: Some(outcome), sample: None };
        lines.message(&format!("append_response_{name}"), &response);
    }
    let asked =
        VoteRequest { vote, last_log_id: log_id, leadership_transfer: true, ..Default::default() };
    lines.message("vote_request", &asked);
    lines.message("vote_response", &VoteResponse { vote, last_log_id: log_id, granted: true });
    let transfer = TransferLeaderRequest { vote, to: 3, last_log_id: log_id };
    lines.message("transfer_leader_request", &transfer);
    lines.message("transfer_leader_reply", &TransferLeaderReply { vote, accepted: true });
    lines.message("read_index_reply", &ReadIndexReply { index: 1 << 40 });
    lines.message("confirm_request", &ConfirmRequest { sequence: 300, vote });
    let reply = ConfirmReply { sequence: 300, holds: true, read_index: Some(0) };
    lines.message("confirm_reply", &reply);
}

fn snapshot_messages(lines: &mut Lines) {
    let stored = StoredMembership { log_id: Some(LOG_ID), membership: Some(membership()) };
    lines.message("stored_membership", &stored);
    let header = SnapshotHeader {
        vote: Some(VOTE),
        last_log_id: Some(LOG_ID),
        membership: Some(stored),
        revision: 1 << 40,
        lineage: None,
    };
    let records = SnapshotRecords { sequence: 1, pairs: "\u{1}k\u{1}v".into(), checksum: 1 << 31 };
    let footer = SnapshotFooter { frames: 2, pairs: 3, checksum: 1 << 31 };
    for (name, body) in [
        ("header", Frame::Header(header)),
        ("records", Frame::Records(records)),
        ("footer", Frame::Footer(footer)),
    ] {
        let frame = SnapshotFrame { body: Some(body) };
        lines.message(&format!("snapshot_{name}"), &frame);
    }
    lines.message("snapshot_reply", &SnapshotReply { vote: Some(VOTE) });
}

fn member_messages(lines: &mut Lines) {
    for (name, body) in bodies() {
        lines.message(&format!("command_{name}"), &Command::from(body));
    }
    let proposal = Proposal { time_unix_ms: 1 << 41, groups: vec![group()], ..Proposal::default() };
    lines.message("proposal", &proposal);
    lines.message(
        "propose_request",
        &ProposeRequest { group: group().encode_to_vec().into(), term: 0 },
    );
    let in_term = ProposeRequest { group: group().encode_to_vec().into(), term: 5 };
    lines.message("propose_request_in_term", &in_term);
    lines.message("lease_renew_request", &LeaseRenewRequest { ids: vec![-7, 7], may_wait: false });
    let patient = LeaseRenewRequest { ids: vec![7], may_wait: true };
    lines.message("lease_renew_request_that_may_wait", &patient);
    lines.message("lease_renew_reply", &LeaseRenewReply { ttls: vec![60, 0, -1] });
    let asked = LeaseTimeToLiveRequest { id: -7, keys: true };
    lines.message("lease_time_to_live_request", &asked);
    let time = LeaseTime {
        remaining_seconds: 59,
        granted_seconds: 60,
        keys: vec!["a".into(), "b".into()],
    };
    let reply = LeaseTimeToLiveReply { time: Some(time) };
    lines.message("lease_time_to_live_reply", &reply);
}

/// Messages added in feature level 1.
fn messages_of_level_1(lines: &mut Lines) {
    let vote = Some(VOTE);
    let log_id = Some(LOG_ID);
    let proposal = Some(entry::Body::Proposal("proposal".into()));
    lines.message("entry_with_checksum", &Entry { log_id, body: proposal, checksum: Some(7) });
    lines.message("recall_request", &RejoinRequest { last: log_id, committed: None });
    let reply = RejoinReply { vote, committed: log_id, acknowledged: log_id, ..Default::default() };
    lines.message("recall_reply", &reply);
    let stored = StoredVote {
        term: 300,
        candidate: 7,
        committed: true,
        min_log_id: log_id,
        had_force_flag: false,
        ..StoredVote::default()
    };
    lines.message("stored_vote", &stored);
    let raise = RaiseLevel {
        level: 1,
        release: "0.2.0".into(),
        incarnation: 1 << 63,
        ..RaiseLevel::default()
    };
    let hold = HoldLevel { target: "3.6.0".into() };
    lines.message("command_raise_level", &Command::from(Body::RaiseLevel(raise)));
    lines.message("command_hold_level", &Command::from(Body::HoldLevel(hold)));
    let held =
        Cluster { level: 1, incarnation: 1 << 63, held_for: "3.6.0".into(), ..Cluster::default() };
    lines.message("cluster", &held);
    let member_id = 1 << 63;
    let alarm = AlarmType::Nospace.into();
    let raise = AlarmRequest { action: AlarmAction::Activate.into(), member_id, alarm };
    lines.message("command_alarm", &Command::from(Body::Alarm(raise)));
    let alarms = vec![AlarmMember { member_id, alarm }];
    lines.message("cluster_with_alarms", &Cluster { alarms, ..held.clone() });
    let restored = Cluster { removed: vec![7], inherited: true, ..held };
    lines.message("cluster_that_was_restored", &restored);
    let add = AuthUserAddRequest {
        name: "alice".into(),
        hashed_password: "aGFzaA==".into(),
        ..AuthUserAddRequest::default()
    };
    let change = AuthChange { change: Some(Change::UserAdd(add)) };
    let user = "root".to_owned();
    let auth_revision = 7;
    let signed = Command { user, auth_revision, is_own: true, ..Command::from(Body::Auth(change)) };
    lines.message("command_auth", &signed);
    let put = Command::from(Body::Put(PutRequest { key: "key".into(), ..PutRequest::default() }));
    lines.message("command_with_message", &Command { message: "Größe".to_owned(), ..put });
    let arguments = vec!["set".into(), "key".into(), "value".into()];
    let redis = RedisCommands {
        commands: vec![RedisCommand { database: 3, arguments }],
        watched: vec![RedisVersion { database: 3, key: "key".into(), version: 300 }],
        ahead_ms: 300,
        ..RedisCommands::default()
    };
    lines.message("command_redis", &Command::from(Body::Redis(redis)));
    let gone = RedisVersion { database: 3, key: "key".into(), version: 300 };
    let evicted = RedisCommands { evicted: vec![gone], ..RedisCommands::default() };
    lines.message("command_redis_evicted", &Command::from(Body::Redis(evicted)));
    let base = Some(Base { id: 1 << 63, term: 300, index: 1, moment: None });
    let reply = StandingReply { standing: Standing::Blank.into(), base, begins_empty: false };
    lines.message("standing_reply_with_base", &reply);
}

/// Messages added in feature level 2 for Redis clients.
fn messages_of_redis(lines: &mut Lines) {
    let time = RedisCommands { unix_ms: 300, outage_ms_max: 300, ..RedisCommands::default() };
    lines.message("command_redis_time", &Command::from(Body::Redis(time)));
    let endpoint = RedisEndpoint { host: "a".to_owned(), port: 300, is_secure: true };
    let status =
        RedisStatusReply { unix_ms: 300, endpoints: vec![endpoint], ..RedisStatusReply::default() };
    lines.message("redis_status_reply", &status);
}

/// Messages added in feature level 2 for forwarded proposals, and for snapshots that consist of files.
fn messages_of_streams(lines: &mut Lines) {
    let request = ForwardRequest {
        sequence: 300,
        group: group().encode_to_vec().into(),
        term: 5,
        timeout_ms: 7000,
    };
    lines.message("forward_request", &request);
    for (name, outcome) in
        [("applied", ForwardOutcome::Applied), ("not_appended", ForwardOutcome::NotAppended)]
    {
        let reply = ForwardReply { sequence: 300, outcome: outcome.into() };
        lines.message(&format!("forward_reply_{name}"), &reply);
    }
    let header = SnapshotHeader { vote: Some(VOTE), revision: 300, ..SnapshotHeader::default() };
    let name = "rows/0".to_owned();
    let block = SnapshotBlock { name, offset: 1 << 40, data: "data".into(), checksum: 1 << 31 };
    for (name, body) in
        [("files_header", Frame::FilesHeader(header)), ("block", Frame::Block(block))]
    {
        lines.message(&format!("snapshot_{name}"), &SnapshotFrame { body: Some(body) });
    }
}

/// Fields that members without data exchange.
fn messages_of_starts(lines: &mut Lines) {
    let moment = Some(Moment { history: 1 << 31, index: 1, last_write_ms: 300 });
    lines.message("base_with_moment", &Base { id: 1 << 63, term: 300, index: 1, moment });
    let probe = AwaitAppliedRequest { index: 300, peer_urls: vec!["http://a:1".to_owned()] };
    lines.message("await_applied_request", &probe);
}

#[test]
fn messages_of_format_1_are_written_and_read() {
    check("format-1", |lines| {
        raft_messages(lines);
        snapshot_messages(lines);
        member_messages(lines);
    });
}

#[test]
fn messages_of_format_2_are_written_and_read() {
    check("format-2", |lines| {
        messages_of_level_1(lines);
        messages_of_redis(lines);
        messages_of_streams(lines);
        messages_of_starts(lines);
    });
}

fn check(format: &str, messages: impl FnOnce(&mut Lines)) {
    let path = support::repository().join("tests/fixtures").join(format);
    let path = path.join("wire.txt");
    let fixture = std::fs::read_to_string(&path).unwrap_or_default();
    let mut lines = Lines { fixture, added: String::new() };
    messages(&mut lines);
    if std::env::var_os("QUORATE_BLESS").is_some() {
        std::fs::write(path, lines.fixture + &lines.added).unwrap();
    } else {
        assert_eq!(lines.added, "", "messages without a fixture");
    }
}
