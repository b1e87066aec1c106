//! Traces of requests, a failover, a snapshot and a member replacement. A trace lists, in order, the messages between
//! the members and the steps that each member takes.
//!
//! Three members run each scenario, and the trace is compared with the golden file in
//! `tests/scripts/traces/`. The files document how Quorate works, and the test reports when that changes.
//! `QUORATE_BLESS=1` rewrites them.
//!
//! A flush that no message awaits saves which entries the members have acknowledged. That happens at most once per
//! election timeout.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Duration;

use bytes::{Buf, Bytes};
use prost::Message;
use quorate::level;
use quorate::pb::etcdserverpb::{
    LeaseGrantRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, WatchCreateRequest,
    WatchResponse,
};
use quorate::pb::mvccpb::event::EventType;
use quorate::pb::quorate::command::Group;
use quorate::pb::quorate::command::command::Body;
use quorate::pb::quorate::peer::append_response::Outcome;
use quorate::pb::quorate::peer::change_request::Change;
use quorate::pb::quorate::peer::snapshot_frame::Body as Frame;
use quorate::pb::quorate::peer::{
    AddMember, AppendRequest, AppendResponse, ConfirmReply, Entry, ForwardRequest, ProposeRequest,
    SnapshotFrame, VoteRequest, VoteResponse, entry,
};
use quorate::raft::proposal;
use support::history::Op;
use support::workload::{ClusterClient, WatchStream};
use tokio::time::sleep;

use super::plan::Plan;
use super::run::connection;
use crate::sim::machines::host::Crash;
use crate::sim::machines::net::{Link, peer_urls};
use crate::sim::scenarios::{SimCluster, run_scenario_in};

thread_local! {
    /// The trace of the simulation on this thread, while one is recorded.
    static TRACE: RefCell<Option<Trace>> = const { RefCell::new(None) };
}

/// The trace recorded so far.
struct Trace {
    text: String,
    /// The names of the members in the trace.
    names: BTreeMap<usize, &'static str>,
    /// The index of the last entry before the scenario. The trace numbers entries relative to this index.
    before: u64,
    /// The highest entry index sent so far, per sender, receiver and kind of message.
    sent: BTreeMap<(usize, usize, &'static str), u64>,
}

impl Trace {
    fn name(&self, end: usize) -> &'static str {
        self.names.get(&end).copied().unwrap_or("client")
    }

    fn step(&mut self, member: usize, what: &str) {
        let member = self.name(member);
        writeln!(self.text, "{member:<10}    {what}").expect("writing to a String cannot fail");
    }

    fn message(&mut self, (from, to): (usize, usize), what: &str) {
        let from = self.name(from);
        let to = self.name(to);
        writeln!(self.text, "{from:<10} -> {to:<10}  {what}")
            .expect("writing to a String cannot fail");
    }

    /// Whether `index` is higher than `before`, and higher than any index that `from` has sent to `to` in a message of
    /// the kind `what`.
    fn is_new(&mut self, (from, to): (usize, usize), what: &'static str, index: u64) -> bool {
        let sent = self.sent.entry((from, to, what)).or_insert(self.before);
        std::mem::replace(sent, index.max(*sent)) < index
    }
}

fn write(with: impl FnOnce(&mut Trace)) {
    TRACE.with_borrow_mut(|trace| trace.as_mut().map(with));
}

/// Adds a line to the trace that says what the scenario does to `member`.
pub(super) fn note(member: usize, what: &str) {
    write(|trace| trace.step(member, what));
}

/// Records that `member` starts to flush its log.
pub(crate) fn flushes(member: usize) {
    write(|trace| trace.step(member, "flushes its log"));
}

/// Records that `member` has applied the entry at `index`.
pub(crate) fn applied(member: usize, index: u64) {
    write(|trace| {
        if let Some(entry @ 1..) = index.checked_sub(trace.before) {
            trace.step(member, &format!("applies entry {entry}"));
        }
    });
}

/// Records that a frame is sent. `method` is the gRPC method of the frame's call.
pub(crate) fn sends(route: (usize, usize), method: &str, is_request: bool, frame: &Bytes) {
    write(|trace| {
        let mut rest = frame.clone();
        // Each gRPC message is preceded by a compression flag and its length.
        while rest.len() >= 5 {
            rest.advance(1);
            let length = rest.get_u32() as usize;
            let message = rest.split_to(length.min(rest.len()));
            if let Some(what) = description(trace, route, method, is_request, message) {
                trace.message(route, &what);
            }
        }
    });
}

/// Describes a message, unless it repeats an earlier one.
fn description(
    trace: &mut Trace,
    route: (usize, usize),
    method: &str,
    is_request: bool,
    message: Bytes,
) -> Option<String> {
    let name = method.rsplit('/').next().unwrap_or_default();
    Some(match (name, is_request) {
        ("Append", true) => {
            let append = AppendRequest::decode(message).ok()?;
            if append.vote.is_none() {
                let entry = append.previous?.index.saturating_sub(trace.before);
                return Some(format!("Append: entry {entry} is on my disk"));
            }
            let committed = append.committed.map_or(0, |id| id.index);
            let is_new = trace.is_new(route, "is committed", committed);
            let mut entries: Vec<_> =
                append.entries.iter().map(|it| entry(it, trace.before)).collect();
            entries.dedup();
            let committed = committed.saturating_sub(trace.before);
            match (entries.is_empty(), is_new) {
                (false, _) => format!("Append: {}", entries.join(", ")),
                (true, true) => format!("Append: entry {committed} is committed"),
                (true, false) => return None,
            }
        }
        ("Append", false) => {
            let Some(Outcome::Matched(matched)) = AppendResponse::decode(message).ok()?.outcome
            else {
                return None;
            };
            let index = matched.log_id.map_or(0, |id| id.index);
            if !trace.is_new(route, "is on disk", index) {
                return None;
            }
            format!("Append: entry {} is on my disk", index - trace.before)
        }
        ("Propose" | "Forward", true) => {
            let group = match name {
                "Propose" => ProposeRequest::decode(message).ok()?.group,
                _ => ForwardRequest::decode(message).ok()?.group,
            };
            let group = Group::decode(group).ok()?;
            let commands = group.commands.iter().filter_map(|command| command.body.as_ref());
            format!("{name}: {}", commands.map(command).collect::<Vec<_>>().join(", "))
        }
        ("Confirm", true) => "Confirm: do you still hold the vote for the leader?".to_owned(),
        ("Confirm", false) => {
            let answer = ConfirmReply::decode(message).ok()?;
            match answer.read_index {
                Some(index) => {
                    let entry = index.saturating_sub(trace.before);
                    format!("Confirm: I lead; read once entry {entry} is applied")
                }
                None => format!("Confirm: {}", if answer.holds { "yes" } else { "no" }),
            }
        }
        ("PreVote" | "Vote" | "InstallSnapshot", _) => return recovery(name, is_request, message),
        // Leave these calls out of the trace: members without a leader keep asking whether they were removed.
        ("Standing", _) => return None,
        // Leave these calls out, too: members poll each other's wall clocks and probe their links periodically.
        ("RedisStatus" | "AwaitApplied", _) => return None,
        ("Range", false) => {
            let revision = RangeResponse::decode(message).ok()?.header?.revision;
            format!("Range: the value at revision {revision}")
        }
        ("Put", false) => {
            let revision = PutResponse::decode(message).ok()?.header?.revision;
            format!("Put: done, revision {revision}")
        }
        ("Watch", false) => watched(&WatchResponse::decode(message).ok()?),
        (_, true) => name.to_owned(),
        (_, false) => format!("{name}: done"),
    })
}

/// Describes a message of an election or of a snapshot.
fn recovery(name: &str, is_request: bool, message: Bytes) -> Option<String> {
    let what = match (name, is_request) {
        ("PreVote", true) if VoteRequest::decode(message.clone()).ok()?.leadership_transfer => {
            "has the leader crashed, and would you vote for me?"
        }
        ("PreVote", true) => "would you vote for me?",
        ("Vote", true) => "vote for me",
        ("PreVote" | "Vote", false) if VoteResponse::decode(message.clone()).ok()?.granted => "yes",
        ("PreVote" | "Vote", false) => "no",
        (_, true) => match SnapshotFrame::decode(message).ok()?.body? {
            Frame::Header(_) | Frame::FilesHeader(_) => "the position and the members",
            Frame::Records(_) | Frame::Block(_) => "data",
            Frame::Footer(_) => "the checksum",
        },
        (_, false) => "installed",
    };
    Some(format!("{name}: {what}"))
}

fn watched(response: &WatchResponse) -> String {
    if response.created {
        return "Watch: created".to_owned();
    }
    let events = response.events.iter().map(|event| {
        let pair = event.kv.clone().unwrap_or_default();
        let what = if event.r#type() == EventType::Put { "put" } else { "deleted" };
        format!("{} is {what}, revision {}", pair.key.escape_ascii(), pair.mod_revision)
    });
    format!("Watch: {}", events.collect::<Vec<_>>().join(", "))
}

/// Describes a log entry, numbered from the start of the scenario.
fn entry(entry: &Entry, before: u64) -> String {
    let index = entry.log_id.as_ref().map_or(0, |id| id.index);
    if index <= before {
        return "earlier entries".to_owned();
    }
    let what = match &entry.body {
        Some(entry::Body::Proposal(payload)) => {
            let known = |_: &_| level::LATEST;
            let proposal = proposal::decode(level::LATEST, index, payload.clone(), known);
            let proposal = proposal.expect("the members are of this release");
            let commands = proposal.groups.iter().flat_map(|group| &group.commands);
            let bodies = commands.filter_map(|command| command.body.as_ref());
            bodies.map(command).collect::<Vec<_>>().join(", ")
        }
        Some(entry::Body::Membership(members)) => {
            let sets = members.voter_sets.iter().map(|set| format!("{} voters", set.ids.len()));
            format!(
                "{} members, {}",
                members.nodes.len(),
                sets.collect::<Vec<_>>().join(" jointly with ")
            )
        }
        None => "nothing".to_owned(),
    };
    let what = if what.is_empty() { "the cluster's time" } else { &what };
    format!("entry {}: {what}", index - before)
}

fn command(body: &Body) -> String {
    match body {
        Body::Put(put) => format!("put {}", put.key.escape_ascii()),
        Body::LeaseExpire(_) => "the lease has run out".to_owned(),
        other => format!("{other:?}").split('(').next().unwrap_or_default().to_owned(),
    }
}

/// Records the trace of `scenario` on an idle leader and two idle followers.
pub(super) async fn record(
    cluster: &SimCluster,
    prepare: impl AsyncFnOnce(&[usize; 3]),
    scenario: impl AsyncFnOnce(&[usize; 3]),
) -> String {
    let leader = cluster.leader(0..3).await;
    let members = [leader, (leader + 1) % 3, (leader + 2) % 3];
    // Wait until startup activity is over.
    sleep(Duration::from_secs(10)).await;
    prepare(&members).await;
    let applied = |member: &quorate::member::Member| member.reads.blocking_state().applied();
    let before = cluster.hosts[leader].with(|member, _| applied(member)).flatten();
    let names = members.into_iter().zip(["leader", "follower A", "follower B"]).collect();
    let before = before.expect("it leads").index;
    let trace = Trace { text: String::new(), names, before, sent: BTreeMap::new() };
    TRACE.set(Some(trace));
    scenario(&members).await;
    // Wait until the followers know that the last entry is committed.
    sleep(Duration::from_millis(300)).await;
    TRACE.take().expect("it is only taken here").text
}

pub(super) fn put(lease: i64) -> Op {
    Op::Put(PutRequest { key: "k".into(), value: "v".into(), lease, ..PutRequest::default() })
}

async fn trace_of_a_put(cluster: &SimCluster) -> String {
    let scenario = async |[_, follower, _]: &[usize; 3]| {
        connection(&cluster.world, &cluster.hosts, *follower).call(put(0)).await;
    };
    record(cluster, async |_| {}, scenario).await
}

async fn trace_of_a_busy_follower(cluster: &SimCluster) -> String {
    let two_puts = async |[_, follower, _]: &[usize; 3]| {
        let connection = connection(&cluster.world, &cluster.hosts, *follower);
        connection.call(put(0)).await;
        connection.call(put(0)).await;
    };
    record(cluster, two_puts, two_puts).await
}

async fn trace_of_a_watch(cluster: &SimCluster) -> String {
    let scenario = async |[leader, follower, _]: &[usize; 3]| {
        let watch = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
        let mut watch = connection(&cluster.world, &cluster.hosts, *follower).watch(watch);
        watch.next().await.expect("it is created");
        connection(&cluster.world, &cluster.hosts, *leader).call(put(0)).await;
        watch.next().await.expect("the watcher receives the put");
    };
    record(cluster, async |_| {}, scenario).await
}

async fn trace_of_a_lease(cluster: &SimCluster) -> String {
    let prepare = async |[_, follower, _]: &[usize; 3]| {
        let connection = connection(&cluster.world, &cluster.hosts, *follower);
        connection.call(Op::Grant(LeaseGrantRequest { id: 5, ttl: 5 })).await;
        connection.call(put(5)).await;
        sleep(Duration::from_millis(3_500)).await;
    };
    let scenario = async |_: &[usize; 3]| sleep(Duration::from_secs(3)).await;
    record(cluster, prepare, scenario).await
}

async fn trace_of_a_read(cluster: &SimCluster) -> String {
    let prepare = async |[leader, ..]: &[usize; 3]| {
        connection(&cluster.world, &cluster.hosts, *leader).call(put(0)).await;
        sleep(Duration::from_secs(1)).await;
    };
    let scenario = async |[leader, follower, _]: &[usize; 3]| {
        for member in [leader, follower] {
            let get = Op::Range(RangeRequest { key: "k".into(), ..RangeRequest::default() });
            connection(&cluster.world, &cluster.hosts, *member).call(get).await;
        }
    };
    record(cluster, prepare, scenario).await
}

async fn trace_of_a_failover(cluster: &SimCluster) -> String {
    let scenario = async |[leader, follower, other]: &[usize; 3]| {
        note(*leader, "is cut off from follower A and hears nothing from follower B");
        for (from, to) in [(leader, follower), (other, leader)] {
            cluster.world.net.change(*from, *to, |link| link.is_blocked = true);
        }
        let client = connection(&cluster.world, &cluster.hosts, *follower);
        let crash = async {
            sleep(Duration::from_millis(50)).await;
            note(*leader, "crashes");
            cluster.hosts[*leader].crash(Crash::Kill).await;
        };
        tokio::join!(biased; client.call(put(0)), crash);
    };
    let connect = async |[_, follower, _]: &[usize; 3]| {
        connection(&cluster.world, &cluster.hosts, *follower).call(put(0)).await;
        sleep(Duration::from_secs(1)).await;
    };
    record(cluster, connect, scenario).await
}

async fn trace_of_a_snapshot(cluster: &SimCluster) -> String {
    let prepare = async |[leader, lagging, other]: &[usize; 3]| {
        [leader, other].into_iter().for_each(|at| cluster.block(*lagging, *at, true));
        cluster.put(*leader, 200, 10).await;
        // Wait for the periodic purge of the log.
        sleep(Duration::from_secs(60)).await;
    };
    let scenario = async |[leader, lagging, _]: &[usize; 3]| {
        note(*lagging, "is reachable again");
        cluster.world.net.heal();
        sleep(Duration::from_secs(10)).await;
        connection(&cluster.world, &cluster.hosts, *leader).call(put(0)).await;
        sleep(Duration::from_secs(3)).await;
    };
    record(cluster, prepare, scenario).await
}

async fn trace_of_a_replacement(cluster: &SimCluster) -> String {
    let scenario = async |[leader, _, lost]: &[usize; 3]| {
        let machine = &cluster.hosts[*lost];
        let replaces = machine.id().expect("it is a member");
        note(*lost, "loses its disk");
        machine.crash(Crash::Kill).await;
        note(*leader, "is asked to replace follower B");
        let add = AddMember {
            peer_urls: peer_urls(*lost),
            is_learner: false,
            replaces,
            is_replica: false,
        };
        cluster.hosts[*leader].change_members(Change::Add(add)).await.unwrap().unwrap();
        write(|trace| _ = trace.names.insert(*lost, "new member"));
        note(*lost, "starts");
        machine.replace_machine();
        machine.start().await;
        sleep(Duration::from_secs(10)).await;
    };
    // Write 100 entries first, because a new member that lacks only a few entries may become a voter at once.
    record(cluster, async |[leader, ..]| _ = cluster.put(*leader, 100, 10).await, scenario).await
}

#[test]
fn traces_match_their_golden_files() {
    type Scenario = fn(u64) -> String;
    let scenarios: [(&str, Scenario); 9] = [
        ("put", |seed| run_in(near(seed), trace_of_a_put)),
        ("distant_put", |seed| run_in(distant(seed), trace_of_a_put)),
        ("busy_follower", |seed| run_in(near(seed), trace_of_a_busy_follower)),
        ("read", |seed| run(seed, trace_of_a_read)),
        ("failover", |seed| run(seed, trace_of_a_failover)),
        ("snapshot", |seed| run_in(Plan::without_faults(seed), trace_of_a_snapshot)),
        ("replacement", |seed| run(seed, trace_of_a_replacement)),
        ("watch", |seed| run(seed, trace_of_a_watch)),
        ("lease", |seed| run(seed, trace_of_a_lease)),
    ];
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts/traces");
    for (name, scenario) in scenarios {
        let path = folder.join(name);
        let before = fs::read_to_string(&path).expect("each trace has a header");
        let head: String =
            before.split_inclusive('\n').take_while(|line| line.starts_with('#')).collect();
        let after = format!("{head}\n{}", scenario(1));
        if std::env::var_os("QUORATE_BLESS").is_some() {
            fs::write(&path, after).unwrap();
        } else {
            assert_eq!(before, after, "the trace of {name} has changed");
        }
    }
}

pub(super) fn near(seed: u64) -> Plan {
    Plan { link: Link::near(), snapshot_count: 10_000, ..Plan::without_faults(seed) }
}

pub(super) fn distant(seed: u64) -> Plan {
    Plan { distance: Duration::from_millis(15), ..near(seed) }
}

fn run(seed: u64, scenario: impl AsyncFnOnce(&SimCluster) -> String) -> String {
    // Prevents log purges during the scenario.
    run_in(Plan { snapshot_count: 10_000, ..Plan::without_faults(seed) }, scenario)
}

pub(super) fn run_in(plan: Plan, scenario: impl AsyncFnOnce(&SimCluster) -> String) -> String {
    let mut text = String::new();
    let violations = run_scenario_in(plan, async |cluster| text = scenario(cluster).await);
    assert_eq!(violations, Vec::<String>::new());
    text
}
