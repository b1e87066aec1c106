//! Checks that every write took effect exactly at the revision of its response, and that revisions agree with real
//! time.
//!
//! The rules:
//!
//! - An acknowledged write has a revision of its own. At that revision it made exactly the requested changes, and its
//!   response matches the state before these changes.
//! - A write with an unknown outcome took effect at most once. A refused write never took effect.
//! - Every other change is the expiry of a lease, which deletes all keys of that lease.
//! - A call takes effect after every revision that any client had seen when the call began. No client observes the
//!   effect before the call began.
//!
//! `serializable` compares the reads with the same revisions. Together, the two checkers verify strict serializability
//! of the whole store. Source: etcd API guarantees (atomicity, durability, strict serializability); Herlihy and Wing
//! 1990.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{RequestOp, ResponseOp, TxnRequest, TxnResponse};
use quorate_proto::mvccpb::Event;

use super::timeline::{Timeline, parts};
use super::{Verdict, Violation, show};
use crate::history::{Call, History, Op, Outcome, Reply};
use crate::store::{Store, inside};

const SOURCE: &str =
    "etcd API guarantees: KV operations are atomic, durable, strictly serializable";

/// The cause of a revision.
#[derive(Debug, Clone, Copy)]
pub enum Writer<'h> {
    Call(&'h Call),
    /// The expiry of this lease.
    Expiry(i64),
}

/// The cause of each revision, as far as it is known.
pub type Writers<'h> = BTreeMap<i64, Writer<'h>>;

/// Checks all writes, and returns the cause of each revision.
pub fn check_history<'h>(history: &'h History, timeline: &Timeline) -> (Writers<'h>, Verdict) {
    let seen = Seen::of(history);
    let mut search = Search::new(history, timeline, &seen);
    search.run();
    let Search { writers, mut verdict, .. } = search;
    let unknown = writers
        .values()
        .filter(|writer| matches!(writer, Writer::Call(Call { outcome: Outcome::Unknown(_), .. })));
    verdict.checked.push(format!(
        "{} writes against their revisions, {} of them of unknown outcome",
        writers.len(),
        unknown.count()
    ));
    check_real_time(history, &writers, &seen, &mut verdict);
    (writers, verdict)
}

/// The highest revision known to any client, over time.
pub struct Seen {
    /// Pairs of a time and the highest revision known at that time. Both values are ascending.
    known: Vec<(Duration, i64)>,
}

impl Seen {
    /// Collects the revisions from replies and watchers.
    pub fn of(history: &History) -> Seen {
        let replies =
            history.calls.iter().filter_map(|call| Some((call.returned_at, call.revision()?)));
        let streams = history.watches.iter().flat_map(|watched| &watched.streams);
        let responses = streams.flat_map(|stream| &stream.responses);
        let watched = responses.map(|(at, response)| {
            let header = response.header.as_ref().map_or(0, |header| header.revision);
            (*at, header.max(response.events.last().map_or(0, |event| parts(event).1)))
        });
        let mut all: Vec<_> = replies.chain(watched).collect();
        all.sort_unstable();
        let mut known = Vec::<(Duration, i64)>::new();
        for (at, revision) in all {
            if known.last().is_none_or(|last| revision > last.1) {
                known.push((at, revision));
            }
        }
        Seen { known }
    }

    /// The highest revision that any client knew before `time`.
    pub fn before(&self, time: Duration) -> i64 {
        match self.known.partition_point(|(at, _)| *at < time) {
            0 => 0,
            count => self.known[count - 1].1,
        }
    }

    /// The first time at which any client knew `revision` or a later revision.
    pub fn first(&self, revision: i64) -> Option<Duration> {
        let at = self.known.partition_point(|(_, known)| *known < revision);
        self.known.get(at).map(|(at, _)| *at)
    }
}

/// Whether a reply reports a change.
pub fn changed(reply: &Reply) -> bool {
    match reply {
        Reply::Put(_) => true,
        Reply::Delete(reply) => reply.deleted > 0,
        Reply::Txn(reply) => txn_changed(reply),
        Reply::Range(_) | Reply::Compact(_) | Reply::Grant(_) | Reply::Revoke(_) => false,
        Reply::KeepAlive(_) | Reply::TimeToLive(_) => false,
    }
}

fn txn_changed(reply: &TxnResponse) -> bool {
    reply.responses.iter().any(|op| match &op.response {
        Some(Response::ResponsePut(_)) => true,
        Some(Response::ResponseDeleteRange(reply)) => reply.deleted > 0,
        Some(Response::ResponseTxn(reply)) => txn_changed(reply),
        Some(Response::ResponseRange(_)) | None => false,
    })
}

/// The reply without its headers.
pub fn bare(reply: &Reply) -> Reply {
    let mut reply = reply.clone();
    match &mut reply {
        Reply::Range(reply) => reply.header = None,
        Reply::Put(reply) => reply.header = None,
        Reply::Delete(reply) => reply.header = None,
        Reply::Txn(reply) => bare_txn(reply),
        Reply::Compact(reply) => reply.header = None,
        Reply::Grant(reply) => reply.header = None,
        Reply::Revoke(reply) => reply.header = None,
        Reply::KeepAlive(reply) => reply.header = None,
        Reply::TimeToLive(reply) => reply.header = None,
    }
    reply
}

fn bare_txn(reply: &mut TxnResponse) {
    reply.header = None;
    for ResponseOp { response } in &mut reply.responses {
        match response.as_mut().expect("a response is given") {
            Response::ResponseRange(reply) => reply.header = None,
            Response::ResponsePut(reply) => reply.header = None,
            Response::ResponseDeleteRange(reply) => reply.header = None,
            Response::ResponseTxn(reply) => bare_txn(reply),
        }
    }
}

/// Adds the keys that an operation may change to `keys`. Sets `ranges` if it may delete a range or the keys of a lease.
fn touches(op: &Op, keys: &mut BTreeSet<Bytes>, ranges: &mut bool) {
    match op {
        Op::Put(put) => drop(keys.insert(put.key.clone())),
        Op::Delete(delete) if delete.range_end.is_empty() => drop(keys.insert(delete.key.clone())),
        Op::Delete(_) | Op::Revoke(_) => *ranges = true,
        Op::Txn(txn) => txn_touches(txn, keys, ranges),
        Op::Range(_) | Op::Compact(_) | Op::Grant(_) | Op::KeepAlive(_) | Op::TimeToLive(_) => {}
    }
}

fn txn_touches(txn: &TxnRequest, keys: &mut BTreeSet<Bytes>, ranges: &mut bool) {
    for RequestOp { request } in txn.success.iter().chain(&txn.failure) {
        match request.as_ref().expect("an operation is given") {
            Request::RequestPut(put) => drop(keys.insert(put.key.clone())),
            Request::RequestDeleteRange(delete) if delete.range_end.is_empty() => {
                keys.insert(delete.key.clone());
            }
            Request::RequestDeleteRange(_) => *ranges = true,
            Request::RequestTxn(txn) => txn_touches(txn, keys, ranges),
            Request::RequestRange(_) => {}
        }
    }
}

/// A call that may have caused an unexplained revision: its outcome is unknown, or it was refused.
#[derive(Clone, Copy)]
struct Candidate<'h> {
    call: &'h Call,
    /// The highest revision that was known when the call began. The call can only take effect at a later revision.
    known: i64,
}

/// Possible causes of unexplained revisions, indexed by the keys that they may change.
#[derive(Default)]
struct Candidates<'h> {
    calls: Vec<Candidate<'h>>,
    by_key: BTreeMap<Bytes, Vec<usize>>,
    ranges: Vec<usize>,
}

impl<'h> Candidates<'h> {
    fn add(&mut self, call: &'h Call, known: i64) {
        let mut keys = BTreeSet::new();
        let mut ranges = false;
        touches(&call.op, &mut keys, &mut ranges);
        let number = self.calls.len();
        self.calls.push(Candidate { call, known });
        for key in keys {
            self.by_key.entry(key).or_default().push(number);
        }
        if ranges {
            self.ranges.push(number);
        }
    }

    /// The calls that would make exactly these changes to `store`, and that had begun by `seen_at`.
    fn find(&self, store: &Store, events: &[Event], seen_at: Duration) -> Vec<usize> {
        let event = &events[0];
        let single = self.by_key.get(parts(event).0).map_or(&[][..], Vec::as_slice);
        let fitting = single.iter().chain(&self.ranges).copied().filter(|&number| {
            let Candidate { call, known } = self.calls[number];
            known <= store.revision
                && call.called_at <= seen_at
                && may_cause(&call.op, event)
                && has_effect(store, &call.op, events)
        });
        fitting.collect()
    }
}

/// A revision that no acknowledged write accounts for.
struct UnexplainedRevision<'h> {
    revision: i64,
    events: String,
    /// Calls of unknown outcome that may have caused it.
    candidates: Vec<usize>,
    /// The lease whose expiry may have caused it.
    lease: Option<i64>,
    /// The violation to report if neither a call nor a lease can have caused it.
    violation: Option<(&'static str, &'h Call)>,
}

/// Whether `op` may have caused `event`. This is a cheap filter that rules out most calls.
fn may_cause(op: &Op, event: &Event) -> bool {
    let kv = event.kv.as_ref().expect("an event has a pair");
    match op {
        Op::Put(put) => event.r#type == 0 && put.key == kv.key && put.value == kv.value,
        Op::Delete(delete) => event.r#type != 0 && inside(&kv.key, &delete.key, &delete.range_end),
        Op::Revoke(_) => event.r#type != 0,
        Op::Txn(txn) if event.r#type == 0 => {
            txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
                Some(Request::RequestPut(put)) => put.key == kv.key && put.value == kv.value,
                Some(Request::RequestTxn(_)) => true,
                _ => false,
            })
        }
        Op::Txn(_) => true,
        Op::Range(_) | Op::Compact(_) | Op::Grant(_) | Op::KeepAlive(_) | Op::TimeToLive(_) => {
            false
        }
    }
}

fn has_effect(store: &Store, op: &Op, events: &[Event]) -> bool {
    match op {
        Op::Revoke(revoke) => store.expiry(revoke.id) == events,
        op => store.run(op).is_ok_and(|(_, done)| done == events),
    }
}

struct Search<'h, 't> {
    timeline: &'t Timeline,
    /// Acknowledged changes by their header revision.
    claims: BTreeMap<i64, Vec<&'h Call>>,
    /// Acknowledged revocations by their header revision. A revocation creates no revision if its lease has no keys.
    revokes: BTreeMap<i64, Vec<&'h Call>>,
    unknown: Candidates<'h>,
    refused: Candidates<'h>,
    acknowledged: Vec<&'h Call>,
    unexplained: Vec<UnexplainedRevision<'h>>,
    seen: &'t Seen,
    writers: Writers<'h>,
    verdict: Verdict,
}

impl<'h, 't> Search<'h, 't> {
    fn new(history: &'h History, timeline: &'t Timeline, seen: &'t Seen) -> Self {
        let mut search = Search {
            timeline,
            claims: BTreeMap::new(),
            revokes: BTreeMap::new(),
            unknown: Candidates::default(),
            refused: Candidates::default(),
            acknowledged: Vec::new(),
            unexplained: Vec::new(),
            seen,
            writers: BTreeMap::new(),
            verdict: Verdict::default(),
        };
        let mut calls: Vec<&Call> = history.calls.iter().filter(|call| call.op.writes()).collect();
        calls.sort_by_key(|call| call.called_at);
        for call in calls {
            match &call.outcome {
                Outcome::Unknown(_) => search.unknown.add(call, seen.before(call.called_at)),
                Outcome::Refused(_) | Outcome::Unsent(_) => {
                    search.refused.add(call, seen.before(call.called_at));
                }
                Outcome::Ok(reply) => {
                    let at = reply.revision();
                    if matches!(call.op, Op::Revoke(_)) {
                        search.revokes.entry(at).or_default().push(call);
                    } else if changed(reply) {
                        search.claims.entry(at).or_default().push(call);
                        search.acknowledged.push(call);
                    }
                }
            }
        }
        search
    }

    fn wrong(&mut self, rule: &'static str, text: String) -> &mut Violation {
        self.verdict.violations.push(Violation::new(rule, SOURCE, text));
        self.verdict.violations.last_mut().expect("one was pushed")
    }

    fn run(&mut self) {
        let mut store = self.timeline.start();
        for (&revision, events) in self.timeline.events() {
            store.revision = revision - 1;
            let writer = match self.claims.remove(&revision) {
                Some(calls) => self.take_claims(&store, revision, events, &calls),
                None => self.find_writer(&store, revision, events),
            };
            if let Some(writer) = writer {
                self.writers.insert(revision, writer);
            }
            store.apply(revision, events);
            self.check_revokes(&store, revision);
        }
        self.assign_writers();
        // Skip revisions that no watcher of all keys received: `Timeline::of` reports them as undecided.
        let last = self.timeline.last();
        for (revision, calls) in std::mem::take(&mut self.claims) {
            if revision <= last {
                let text = format!("nothing changed at revision {revision}, or before the run");
                let lost = self.wrong("revisions: nothing acknowledged is lost", text);
                lost.calls.extend(calls.into_iter().map(show::call));
            }
        }
    }

    fn take_claims(
        &mut self,
        store: &Store,
        revision: i64,
        events: &[Event],
        calls: &[&'h Call],
    ) -> Option<Writer<'h>> {
        if calls.len() > 1 {
            let text = format!("revision {revision} was returned to several writes");
            let twice = self.wrong("revisions: each write has its own revision", text);
            twice.calls.extend(calls.iter().map(|call| show::call(call)));
        }
        let mut writer = None;
        for call in calls {
            let done = store.run(&call.op);
            let reply = call.outcome.reply().map(bare);
            let wrong = match done {
                Err(refusal) => Some(format!("should have been refused: {refusal}")),
                Ok((_, changes)) if changes != events => {
                    let wanted = show::events(&changes);
                    let found = show::events(events);
                    Some(format!("should have changed {wanted}, but {found} happened"))
                }
                Ok((wanted, _)) if Some(&wanted) != reply.as_ref() => {
                    Some(format!("should have been answered by {}", show::reply(&wanted)))
                }
                Ok(_) => None,
            };
            match wrong {
                None => writer = Some(Writer::Call(call)),
                Some(text) => {
                    let text = format!("at revision {revision}: {text}");
                    let rule = "revisions: a write has the right effect and response";
                    self.wrong(rule, text).calls.push(show::call(call));
                }
            }
        }
        writer
    }

    /// Handles a revision that no acknowledged put, delete or Txn accounts for. If an acknowledged revocation caused
    /// it, returns that call. Otherwise records the possible causes in `unexplained`.
    fn find_writer(
        &mut self,
        store: &Store,
        revision: i64,
        events: &[Event],
    ) -> Option<Writer<'h>> {
        let revokes = self.revokes.get(&revision).map_or(&[][..], Vec::as_slice);
        if let Some(call) = revokes.iter().find(|call| has_effect(store, &call.op, events)) {
            return Some(Writer::Call(call));
        }
        let seen_at = self.seen.first(revision).unwrap_or(Duration::MAX);
        let candidates = self.unknown.find(store, events, seen_at);
        let lease = expired(store, events);
        let violation = match candidates.is_empty() && lease.is_none() {
            true => self.classify(store, events),
            false => None,
        };
        let events = show::events(events);
        self.unexplained.push(UnexplainedRevision {
            revision,
            events,
            candidates,
            lease,
            violation,
        });
        None
    }

    /// Classifies a change that no call and no lease can have caused.
    fn classify(&self, store: &Store, events: &[Event]) -> Option<(&'static str, &'h Call)> {
        let is_same = |call: &&&Call| {
            events.iter().all(|event| event.r#type == 0 && may_cause(&call.op, event))
        };
        let unknown = self.unknown.calls.iter().map(|candidate| &candidate.call);
        if let Some(call) = self.acknowledged.iter().chain(unknown).find(is_same) {
            return Some(("revisions: nothing is applied twice", call));
        }
        let refused = self.refused.find(store, events, Duration::MAX);
        let call = self.refused.calls[*refused.first()?].call;
        Some(("revisions: what was refused is not applied", call))
    }

    /// Assigns a cause to each unexplained revision. Revisions that no lease expiry can explain are handled first.
    fn assign_writers(&mut self) {
        let mut unexplained = std::mem::take(&mut self.unexplained);
        unexplained.sort_by_key(|unexplained_change| {
            (unexplained_change.lease.is_some(), unexplained_change.revision)
        });
        let mut made = HashMap::<usize, usize>::new();
        for at in 0..unexplained.len() {
            assign(&unexplained, at, &mut made, &mut HashSet::new());
        }
        let makers: HashMap<usize, usize> = made.into_iter().map(|(call, at)| (at, call)).collect();
        for (at, unexplained_change) in unexplained.into_iter().enumerate() {
            let writer = match (makers.get(&at), unexplained_change.lease) {
                (Some(number), _) => Writer::Call(self.unknown.calls[*number].call),
                (None, Some(lease)) => Writer::Expiry(lease),
                (None, None) => {
                    self.report(&unexplained_change);
                    continue;
                }
            };
            self.writers.insert(unexplained_change.revision, writer);
        }
    }

    fn report(&mut self, unexplained_change: &UnexplainedRevision<'h>) {
        let text =
            format!("revision {}: {}", unexplained_change.revision, unexplained_change.events);
        let candidate =
            unexplained_change.candidates.first().map(|number| self.unknown.calls[*number].call);
        let twice = candidate.map(|call| ("revisions: nothing is applied twice", call));
        match unexplained_change.violation.or(twice) {
            Some((rule, call)) => self.wrong(rule, text).calls.push(show::call(call)),
            None => {
                let rule = "revisions: every change comes from a request or from the complete expiry of a lease";
                self.wrong(rule, text);
            }
        }
    }

    /// Checks that no key remains attached to a revoked lease.
    fn check_revokes(&mut self, store: &Store, revision: i64) {
        for call in self.revokes.remove(&revision).unwrap_or_default() {
            let Op::Revoke(revoke) = &call.op else { continue };
            if let Some(event) = store.expiry(revoke.id).first() {
                let text = format!("after {revision} there should be no {}", show::events([event]));
                let rule = "revisions: the keys of a revoked lease vanish with it";
                self.wrong(rule, text).calls.push(show::call(call));
            }
        }
    }
}

/// Finds a call that can have caused the unexplained revision `at`, and that is not assigned to another revision. If
/// necessary, reassigns the calls of other revisions (bipartite matching, Kuhn 1955).
fn assign(
    unexplained: &[UnexplainedRevision<'_>],
    at: usize,
    made: &mut HashMap<usize, usize>,
    tried: &mut HashSet<usize>,
) -> bool {
    unexplained[at].candidates.iter().any(|&call| {
        let is_free = tried.insert(call)
            && made.get(&call).copied().is_none_or(|other| assign(unexplained, other, made, tried));
        if is_free {
            made.insert(call, at);
        }
        is_free
    })
}

/// The lease whose expiry explains all of these deletions.
fn expired(store: &Store, events: &[Event]) -> Option<i64> {
    let lease = store.pairs.get(parts(&events[0]).0)?.lease;
    (lease != 0 && store.expiry(lease) == events).then_some(lease)
}

/// Checks the real-time order. Each call must come after all revisions that were known when it began. It must come
/// before all calls that began after it had returned.
fn check_real_time(history: &History, writers: &Writers, seen: &Seen, verdict: &mut Verdict) {
    // For each revision, consider the calls that caused it or an earlier revision, and record the one that began last.
    let mut latest: Vec<(i64, &Call)> = Vec::new();
    for (&revision, writer) in writers {
        if let Writer::Call(call) = writer {
            let is_later = latest.last().is_none_or(|last| call.called_at > last.1.called_at);
            if is_later {
                latest.push((revision, call));
            }
            let known = seen.before(call.called_at);
            if revision <= known {
                let text = format!("it made revision {revision}, after {known} was known");
                let rule = "revisions: a write is not ordered before what was known";
                verdict.violations.push(Violation::new(rule, SOURCE, text).of([*call]));
            }
        }
    }
    let mut checked = 0;
    for call in &history.calls {
        let Some(reply) = call.outcome.reply() else { continue };
        checked += 1;
        let revision = reply.revision();
        let known = seen.before(call.called_at);
        if is_ordered(&call.op) && revision < known {
            let text = format!("answered at revision {revision}, after {known} was known");
            let rule = "revisions: no response is older than a known revision";
            verdict.violations.push(Violation::new(rule, SOURCE, text).of([call]));
        }
        let count = latest.partition_point(|(at, _)| *at <= revision);
        if let Some((at, writer)) = latest[..count].last()
            && writer.called_at > call.returned_at
        {
            let text = format!("answered at revision {revision}, but {at} was called only later");
            let rule = "revisions: no response is from the future";
            verdict.violations.push(Violation::new(rule, SOURCE, text).of([call, writer]));
        }
    }
    verdict.checked.push(format!("real time of {checked} answered calls"));
}

/// Whether the header revision of the response must be at least the highest revision known when the call began.
fn is_ordered(op: &Op) -> bool {
    match op {
        Op::KeepAlive(_) | Op::TimeToLive(_) => false,
        op => !op.is_serializable(),
    }
}
