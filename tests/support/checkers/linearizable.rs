//! Checks that each key, taken alone, is a linearizable register.
//!
//! This checker trusts neither revisions nor watchers. It uses only the values written and read, and the times of the
//! calls. A history is linearizable if the history of each key is linearizable (Herlihy and Wing 1990, locality). The
//! search is Wing and Gong's algorithm in Lowe's breadth-first form ("Testing for linearizability", 2016). It processes
//! the ends of calls in time order, and keeps the set of possible configurations. A configuration consists of the key's
//! value and the set of in-flight calls that have already taken effect.
//!
//! Most values are written only once, which keeps the search small. Calls with an unknown outcome are handled as
//! follows:
//!
//! - A write whose value was read took effect before that read. If the write was conditional, then the value that it
//!   compared against was written even earlier. The same rule applies to that earlier write.
//! - A write whose value was neither read nor compared against can be left out, because no response that is checked
//!   here depends on it.
//! - A delete may take effect at any time after it began, or never.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RequestOp, TxnRequest, TxnResponse,
};

use super::{Verdict, Violation};
use crate::history::{Call, History, Op, Outcome, Reply};
use crate::store::inside;

const SOURCE: &str = "Herlihy and Wing 1990: linearizability of each register";

/// Maximum number of possible configurations of one key. A key that exceeds it is reported as undecided.
const CONFIGURATIONS_MAX: usize = 200_000;

/// Maximum number of concurrent calls on one key. A key that exceeds it is reported as undecided.
const SLOTS_MAX: usize = 128;

/// A range read is checked as one read of each key in the range. It is ignored if the range has more keys than this.
const KEYS_MAX: usize = 64;

/// The value of a key; `None` if it does not exist.
type Value = Option<Bytes>;

/// The effect of a call on one key.
#[derive(Debug, Clone, Default)]
struct Access {
    /// The value that the call read, if it is known.
    found: Option<Value>,
    /// The value that the call left behind, if the call is a write.
    left: Option<Value>,
}

/// A call on one key, with the interval in which it took effect.
#[derive(Debug, Clone)]
struct Step<'h> {
    call: &'h Call,
    access: Access,
    begin: Duration,
    end: Duration,
}

/// The calls on one key.
#[derive(Debug, Default)]
struct Register<'h> {
    steps: Vec<Step<'h>>,
    /// Writes of unknown outcome.
    unknown_writes: Vec<Step<'h>>,
    /// Start times of deletes of unknown outcome.
    doubtful_deletes: Vec<Duration>,
    /// The key was attached to a lease, whose expiry or revocation may delete it at any time.
    is_leased: bool,
}

/// Checks every key.
pub fn check_history(history: &History) -> Verdict {
    let mut registers = registers(history);
    let mut verdict = Verdict::default();
    let mut steps = 0;
    let base: BTreeMap<_, _> = history.base.kvs.iter().map(|kv| (&kv.key, &kv.value)).collect();
    for (key, register) in &mut registers {
        register.resolve_unknown_writes();
        steps += register.steps.len();
        let start = base.get(key).map(|value| (*value).clone());
        match search(register, start) {
            Ok(()) => {}
            Err(Failure::TooHard) => {
                verdict
                    .undecided
                    .push(format!("linearizability of {key:?}: too many configurations"));
            }
            Err(Failure::No(violation)) => {
                let text = format!("{key:?}: {}", violation.text);
                verdict.violations.push(Violation { text, ..*violation });
            }
        }
    }
    let count = registers.len();
    verdict.checked.push(format!("{count} registers with {steps} steps without their revisions"));
    verdict
}

/// Splits all calls by key.
fn registers(history: &History) -> BTreeMap<Bytes, Register<'_>> {
    let mut registers = BTreeMap::<Bytes, Register<'_>>::new();
    for call in &history.calls {
        for key in written(&call.op) {
            registers.entry(key).or_default();
        }
        if let Some(Reply::Range(reply)) = call.outcome.reply() {
            for kv in &reply.kvs {
                registers.entry(kv.key.clone()).or_default();
            }
        }
    }
    let keys: Vec<Bytes> = registers.keys().cloned().collect();
    for call in &history.calls {
        match &call.outcome {
            Outcome::Refused(_) | Outcome::Unsent(_) => {}
            Outcome::Ok(reply) if !call.op.is_serializable() => {
                let mut parts = Parts { keys: &keys, found: BTreeMap::new() };
                parts.add(&call.op, reply);
                for (key, access) in parts.found {
                    let Some(register) = registers.get_mut(&key) else { continue };
                    let begin = call.called_at;
                    let end = call.returned_at;
                    register.steps.push(Step { call, access, begin, end });
                }
            }
            Outcome::Ok(_) => {}
            Outcome::Unknown(_) => add_unknown_write(call, &keys, &mut registers),
        }
        for key in leased(&call.op) {
            registers.get_mut(&key).expect("it is written").is_leased = true;
        }
    }
    registers
}

/// Visits each put and delete of a call, including those nested in Txns.
fn operations<'o>(op: &'o Op, visit: &mut dyn FnMut(Single<'o>)) {
    match op {
        Op::Put(put) => visit(Single::Put(put)),
        Op::Delete(delete) => visit(Single::Delete(delete)),
        Op::Txn(txn) => {
            branch_operations(&txn.success, visit);
            branch_operations(&txn.failure, visit);
        }
        Op::Range(_) | Op::Compact(_) | Op::Grant(_) | Op::Revoke(_) => {}
        Op::KeepAlive(_) | Op::TimeToLive(_) => {}
    }
}

/// Visits each put and delete in one branch of a Txn, including those nested in Txns.
fn branch_operations<'o>(branch: &'o [RequestOp], visit: &mut dyn FnMut(Single<'o>)) {
    for RequestOp { request } in branch {
        match request {
            Some(Request::RequestPut(put)) => visit(Single::Put(put)),
            Some(Request::RequestDeleteRange(delete)) => visit(Single::Delete(delete)),
            Some(Request::RequestTxn(txn)) => {
                branch_operations(&txn.success, visit);
                branch_operations(&txn.failure, visit);
            }
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}

/// A single put or delete.
enum Single<'o> {
    Put(&'o PutRequest),
    Delete(&'o DeleteRangeRequest),
}

fn written(op: &Op) -> Vec<Bytes> {
    let mut keys = Vec::new();
    operations(op, &mut |single| match single {
        Single::Put(put) => keys.push(put.key.clone()),
        Single::Delete(_) => {}
    });
    keys
}

fn leased(op: &Op) -> Vec<Bytes> {
    let mut keys = Vec::new();
    operations(op, &mut |single| match single {
        Single::Put(put) if put.lease != 0 => keys.push(put.key.clone()),
        Single::Put(_) | Single::Delete(_) => {}
    });
    keys
}

/// Records the writes of a call whose outcome is unknown. They may take effect at any time after the call began.
fn add_unknown_write<'h>(
    call: &'h Call,
    keys: &[Bytes],
    registers: &mut BTreeMap<Bytes, Register<'h>>,
) {
    let begin = call.called_at;
    let end = Duration::MAX;
    // If the operation is executed only when the compares of a Txn hold, `condition` is that Txn.
    let mut add = |single: Single<'h>, condition: Option<&TxnRequest>| match single {
        Single::Put(put) => {
            let found = condition.and_then(|txn| expected(txn, &put.key));
            let access = Access { found, left: Some(Some(put.value.clone())) };
            let register = registers.get_mut(&put.key).expect("it is written");
            register.unknown_writes.push(Step { call, access, begin, end });
        }
        Single::Delete(delete) => {
            for key in keys_in(keys, &delete.key, &delete.range_end) {
                let register = registers.get_mut(key).expect("it is one of the keys");
                register.doubtful_deletes.push(begin);
            }
        }
    };
    match &call.op {
        Op::Txn(txn) => {
            branch_operations(&txn.success, &mut |single| add(single, Some(txn)));
            branch_operations(&txn.failure, &mut |single| add(single, None));
        }
        op => operations(op, &mut |single| add(single, None)),
    }
}

fn keys_in<'k>(
    keys: &'k [Bytes],
    start: &'k Bytes,
    end: &'k [u8],
) -> impl Iterator<Item = &'k Bytes> {
    let from = keys.partition_point(|key| key < start);
    keys[from..].iter().take_while(move |key| inside(key, start, end))
}

/// The value that `key` must have if the compares of `txn` hold; `None` if the compares do not determine the value.
fn expected(txn: &TxnRequest, key: &Bytes) -> Option<Value> {
    let is_about = |compare: &&quorate_proto::etcdserverpb::Compare| {
        compare.key == key && compare.range_end.is_empty()
    };
    txn.compare.iter().filter(is_about).find_map(|compare| {
        if compare.result != i32::from(CompareResult::Equal) {
            return None;
        }
        match (CompareTarget::try_from(compare.target).ok()?, compare.target_union.as_ref()?) {
            (CompareTarget::Value, TargetUnion::Value(value)) => Some(Some(value.clone())),
            (CompareTarget::Version, TargetUnion::Version(0))
            | (CompareTarget::Create, TargetUnion::CreateRevision(0))
            | (CompareTarget::Mod, TargetUnion::ModRevision(0)) => Some(None),
            _ => None,
        }
    })
}

/// The effects of one call on each key.
struct Parts<'k> {
    keys: &'k [Bytes],
    found: BTreeMap<Bytes, Access>,
}

impl Parts<'_> {
    fn read(&mut self, key: &Bytes, value: Value) {
        let access = self.found.entry(key.clone()).or_default();
        // If a call reads its own earlier write, the read adds no information.
        if access.left.is_none() && access.found.is_none() {
            access.found = Some(value);
        }
    }

    fn wrote(&mut self, key: &Bytes, value: Value) {
        self.found.entry(key.clone()).or_default().left = Some(value);
    }

    fn add(&mut self, op: &Op, reply: &Reply) {
        match (op, reply) {
            (Op::Range(range), Reply::Range(reply)) => self.add_range(range, reply),
            (Op::Put(put), Reply::Put(reply)) => self.add_put(put, reply),
            (Op::Delete(delete), Reply::Delete(reply)) => self.add_delete(delete, reply),
            (Op::Txn(txn), Reply::Txn(reply)) => self.add_txn(txn, reply),
            _ => {}
        }
    }

    fn add_range(&mut self, range: &RangeRequest, reply: &RangeResponse) {
        let is_whole = range.revision == 0
            && range.limit == 0
            && !range.keys_only
            && !range.count_only
            && [range.min_mod_revision, range.max_mod_revision] == [0; 2]
            && [range.min_create_revision, range.max_create_revision] == [0; 2];
        let keys = self.keys;
        let start = &range.key;
        let end = &range.range_end;
        if !is_whole || keys_in(keys, start, end).nth(KEYS_MAX).is_some() {
            return;
        }
        let found: BTreeMap<_, _> = reply.kvs.iter().map(|kv| (&kv.key, &kv.value)).collect();
        for key in keys_in(keys, start, end) {
            self.read(key, found.get(key).map(|value| (*value).clone()));
        }
    }

    fn add_put(&mut self, put: &PutRequest, reply: &PutResponse) {
        if put.prev_kv {
            self.read(&put.key, reply.prev_kv.as_ref().map(|kv| kv.value.clone()));
        }
        self.wrote(&put.key, Some(put.value.clone()));
    }

    fn add_delete(&mut self, delete: &DeleteRangeRequest, reply: &DeleteRangeResponse) {
        let found: BTreeMap<_, _> = reply.prev_kvs.iter().map(|kv| (&kv.key, &kv.value)).collect();
        for key in keys_in(self.keys, &delete.key, &delete.range_end) {
            if delete.prev_kv || reply.deleted == 0 {
                self.read(key, found.get(key).map(|value| (*value).clone()));
            }
            self.wrote(key, None);
        }
    }

    fn add_txn(&mut self, txn: &TxnRequest, reply: &TxnResponse) {
        if reply.succeeded {
            for compare in &txn.compare {
                if let Some(value) = expected(txn, &compare.key) {
                    self.read(&compare.key, value);
                }
            }
        }
        let ops = if reply.succeeded { &txn.success } else { &txn.failure };
        for (op, response) in ops.iter().zip(&reply.responses) {
            match (&op.request, &response.response) {
                (Some(Request::RequestRange(range)), Some(Response::ResponseRange(reply))) => {
                    self.add_range(range, reply);
                }
                (Some(Request::RequestPut(put)), Some(Response::ResponsePut(reply))) => {
                    self.add_put(put, reply);
                }
                (
                    Some(Request::RequestDeleteRange(delete)),
                    Some(Response::ResponseDeleteRange(reply)),
                ) => self.add_delete(delete, reply),
                (Some(Request::RequestTxn(txn)), Some(Response::ResponseTxn(reply))) => {
                    self.add_txn(txn, reply);
                }
                _ => {}
            }
        }
    }
}

impl Register<'_> {
    /// Decides which writes of unknown outcome took effect, and by when.
    ///
    /// If a value was read, its write must have taken effect before the read ended. This deadline applies only if no
    /// other call writes the same value. Otherwise the write may take effect at any time.
    fn resolve_unknown_writes(&mut self) {
        let mut needed_by = HashMap::<&Bytes, Duration>::new();
        for step in &self.steps {
            if let Some(Some(value)) = &step.access.found {
                let end = needed_by.entry(value).or_insert(step.end);
                *end = step.end.min(*end);
            }
        }
        let mut writers = HashMap::<&Bytes, usize>::new();
        let all = self.steps.iter().chain(&self.unknown_writes);
        for value in all.filter_map(|step| step.access.left.as_ref()?.as_ref()) {
            *writers.entry(value).or_default() += 1;
        }
        // For a write of unknown outcome whose value some call observed, returns the time by which the write took
        // effect.
        let over_by = |needed_by: &HashMap<&Bytes, Duration>, step: &Step<'_>| {
            let value = step.access.left.as_ref()?.as_ref()?;
            let needed_by = *needed_by.get(value)?;
            Some(if writers[value] == 1 { needed_by } else { Duration::MAX })
        };
        let mut is_settled = false;
        while !is_settled {
            is_settled = true;
            for step in &self.unknown_writes {
                let Some(end) = over_by(&needed_by, step) else { continue };
                let Some(Some(value)) = &step.access.found else { continue };
                if needed_by.get(value).is_none_or(|known| end < *known) {
                    needed_by.insert(value, end);
                    is_settled = false;
                }
            }
        }
        let happened = self
            .unknown_writes
            .iter()
            .filter_map(|step| Some(Step { end: over_by(&needed_by, step)?, ..step.clone() }));
        let happened: Vec<Step<'_>> = happened.collect();
        self.steps.extend(happened);
        self.doubtful_deletes.sort_unstable();
    }
}

/// Why a register could not be shown to be linearizable.
enum Failure {
    TooHard,
    No(Box<Violation>),
}

/// A state of the search: the in-flight calls that have taken effect, as a bit mask over `Slots`, and the key's value.
type Configuration = (u128, u32);

/// The possible configurations. Reaching a configuration may require that some deletes of unknown outcome have taken
/// effect. Each configuration maps to the smallest number of such deletes.
type Configurations = HashMap<Configuration, usize>;

/// A step with its values encoded as numbers; 0 means "does not exist".
#[derive(Clone, Copy)]
struct Move {
    found: Option<u32>,
    left: Option<u32>,
}

/// The calls in flight. A call's position in this list is its slot.
type Slots = Vec<Option<(usize, Move)>>;

fn search(register: &Register<'_>, start: Value) -> Result<(), Failure> {
    let mut numbers = HashMap::<Bytes, u32>::new();
    let mut number = |value: &Value| match value {
        None => 0,
        Some(value) => {
            let next = numbers.len() as u32 + 1;
            *numbers.entry(value.clone()).or_insert(next)
        }
    };
    let start = number(&start);
    let moves: Vec<Move> = register
        .steps
        .iter()
        .map(|step| Move {
            found: step.access.found.as_ref().map(&mut number),
            left: step.access.left.as_ref().map(&mut number),
        })
        .collect();
    // If a start and an end have the same time, the start is sorted first, because the two calls count as overlapping.
    let begins = register.steps.iter().enumerate().map(|(at, step)| (step.begin, false, at));
    let ends = register.steps.iter().enumerate().filter(|(_, step)| step.end < Duration::MAX);
    let ends = ends.map(|(at, step)| (step.end, true, at));
    let mut events: Vec<_> = begins.chain(ends).collect();
    events.sort_unstable();
    let mut slots = Slots::new();
    let mut slot_of = vec![0; moves.len()];
    let mut configurations = Configurations::from([((0, start), 0)]);
    for (time, is_end, at) in events {
        if !is_end {
            let slot = slots.iter().position(Option::is_none).unwrap_or(slots.len());
            if slot == slots.len() {
                slots.push(None);
            }
            if slot == SLOTS_MAX {
                return Err(Failure::TooHard);
            }
            slots[slot] = Some((at, moves[at]));
            slot_of[at] = slot;
            continue;
        }
        let deletes = if register.is_leased {
            usize::MAX
        } else {
            register.doubtful_deletes.partition_point(|begin| *begin <= time)
        };
        let after = end(&configurations, &slots, slot_of[at], deletes)?;
        if after.is_empty() {
            let under_way: Vec<usize> = slots.iter().flatten().map(|(at, _)| *at).collect();
            return Err(Failure::No(Box::new(explain(
                register,
                &configurations,
                &numbers,
                at,
                &under_way,
            ))));
        }
        configurations = after;
        slots[slot_of[at]] = None;
    }
    Ok(())
}

/// Processes the end of the call in `slot`. Returns the configurations in which that call has taken effect by then.
fn end(
    configurations: &Configurations,
    slots: &Slots,
    slot: usize,
    deletes: usize,
) -> Result<Configurations, Failure> {
    let bit = 1 << slot;
    let mut after = Configurations::new();
    let mut seen = Configurations::new();
    let mut todo: Vec<(Configuration, usize)> =
        configurations.iter().map(|(configuration, used)| (*configuration, *used)).collect();
    let keep = |configurations: &mut Configurations, configuration: Configuration, used: usize| {
        match configurations.get_mut(&configuration) {
            Some(least) if *least <= used => false,
            Some(least) => {
                *least = used;
                true
            }
            None => {
                configurations.insert(configuration, used);
                true
            }
        }
    };
    while let Some(((done, value), used)) = todo.pop() {
        let done = done | reads(slots, done, value);
        if done & bit != 0 {
            keep(&mut after, (done & !bit, value), used);
            continue;
        }
        if !keep(&mut seen, (done, value), used) {
            continue;
        }
        if seen.len() > CONFIGURATIONS_MAX {
            return Err(Failure::TooHard);
        }
        for (number, (_, step)) in slots.iter().enumerate().filter_map(|(at, s)| Some((at, (*s)?)))
        {
            let is_open = done & (1 << number) == 0;
            if is_open && step.found.is_none_or(|found| found == value) {
                todo.push(((done | 1 << number, step.left.unwrap_or(value)), used));
            }
        }
        if value != 0 && used < deletes {
            todo.push(((done, 0), used.saturating_add(1)));
        }
    }
    Ok(after)
}

/// The reads that can take effect now, as a bit mask over slots. The search never needs to postpone such a read.
fn reads(slots: &Slots, done: u128, value: u32) -> u128 {
    let fits = |step: &Move| step.left.is_none() && step.found == Some(value);
    let slots = slots.iter().enumerate().filter_map(|(at, slot)| Some((at, (*slot)?.1)));
    let now = slots.filter(|(at, step)| done & (1 << at) == 0 && fits(step));
    now.fold(0, |bits, (at, _)| bits | 1 << at)
}

fn explain(
    register: &Register<'_>,
    configurations: &Configurations,
    numbers: &HashMap<Bytes, u32>,
    at: usize,
    under_way: &[usize],
) -> Violation {
    let names: HashMap<u32, &Bytes> = numbers.iter().map(|(value, at)| (*at, value)).collect();
    let possible: BTreeSet<u32> = configurations.keys().map(|(_, value)| *value).collect();
    let possible: Vec<_> = possible.iter().take(9).map(|value| names.get(value)).collect();
    let text = format!(
        "the first call has no valid linearization point: when it ended, with the other calls in \
         flight, the value could only have been one of {possible:?}"
    );
    let others = under_way.iter().filter(|other| **other != at).take(5);
    let calls = std::iter::once(&at).chain(others).map(|at| register.steps[*at].call);
    Violation::new("linearizable: each key is a register", SOURCE, text).of(calls)
}
