//! Checks transactions that append to several lists. The values that the transactions read imply dependencies between
//! them, and these dependencies must not form a cycle.
//!
//! A list is the value of a key below `a/`. It consists of groups of elements, such as `1,2;3;4,5`. A Txn writes the
//! whole list with one more group, guarded by a compare. Each value therefore shows the earlier values of the list,
//! which transactions wrote them, and in which order. As in [`super::linearizable`], revisions are not trusted.
//!
//! The anomalies are named as in Elle (Kingsbury and Alvaro 2020), which took the names from Adya 1999:
//!
//! - G0: a cycle of writes.
//! - G1a: a read of an aborted write.
//! - G1b: a read of an intermediate state.
//! - G1c: a cycle of writes and reads.
//! - G-single: a cycle with exactly one read that misses a write.
//! - G2: a cycle with several reads that miss a write.
//!
//! The suffix `-realtime` means that the cycle includes a real-time edge: one Txn had ended before another began.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};

use super::{Verdict, Violation};
use crate::history::{Call, History, Op, Outcome, Reply};

const SOURCE: &str = "Elle (Kingsbury, Alvaro 2020): strict serializability of list-append Txns";

/// Prefix of the keys that hold lists.
pub const PREFIX: &[u8] = b"a/";

/// The part of a Txn that concerns lists.
#[derive(Debug)]
struct Txn<'h> {
    call: &'h Call,
    /// When the call ended; `None` if its outcome is unknown.
    end: Option<Duration>,
    /// Keys, with the lists read there.
    reads: Vec<(&'h Bytes, &'h [u8])>,
    /// Keys, with the lists written there.
    writes: Vec<(&'h Bytes, &'h [u8])>,
}

/// Checks all transactions on lists.
pub fn check_history(history: &History) -> Verdict {
    let mut verdict = Verdict::default();
    let observed = observed(history);
    let mut txns = Vec::new();
    for call in &history.calls {
        match take(call) {
            Taken::Nothing => {}
            Taken::Txn(txn) => txns.push(txn),
            Taken::Doubtful(txn) => {
                // Keep a write of unknown outcome only if it was observed. A write that was never observed may not have
                // happened.
                let seen = |(key, list): &(&Bytes, &[u8])| observed.contains(&(*key, last(list)));
                if txn.writes.iter().any(seen) {
                    txns.push(txn);
                }
            }
            Taken::Never(txn) => {
                let seen =
                    txn.writes.iter().find(|(key, list)| observed.contains(&(*key, last(list))));
                if let Some((key, list)) = seen {
                    let text = format!(
                        "{list:?} of {key:?} was read, but never committed",
                        list = show(list)
                    );
                    let rule = "append: G1a, an aborted Txn is read";
                    verdict.violations.push(Violation::new(rule, SOURCE, text).of([call]));
                }
            }
        }
    }
    let orders = orders(&txns, &mut verdict);
    let graph = Graph::new(&txns, &orders, &mut verdict);
    graph.check(&txns, &mut verdict);
    let (reads, writes) = txns
        .iter()
        .fold((0, 0), |(reads, writes), txn| (reads + txn.reads.len(), writes + txn.writes.len()));
    verdict.checked.push(format!(
        "{} Txns with {writes} appends and {reads} reads of {} lists for cycles",
        txns.len(),
        orders.len()
    ));
    verdict
}

fn show(list: &[u8]) -> Bytes {
    Bytes::copy_from_slice(list)
}

/// The last group of a list.
fn last(list: &[u8]) -> &[u8] {
    list.rsplit(|byte| *byte == b';').next().unwrap_or(list)
}

/// The groups of a list. An empty list has no groups.
fn groups(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    list.split(|byte| *byte == b';').filter(|group| !group.is_empty())
}

enum Taken<'h> {
    Nothing,
    Txn(Txn<'h>),
    Doubtful(Txn<'h>),
    /// The Txn was refused or took the other branch, so these writes never happened.
    Never(Txn<'h>),
}

fn take(call: &Call) -> Taken<'_> {
    let mut txn = Txn { call, end: None, reads: Vec::new(), writes: Vec::new() };
    match (&call.op, &call.outcome) {
        (op, _) if op.is_serializable() => return Taken::Nothing,
        (Op::Range(range), Outcome::Ok(Reply::Range(reply))) if range.revision == 0 => {
            txn.read(range, reply);
        }
        (Op::Txn(request), outcome) => match outcome {
            Outcome::Ok(Reply::Txn(reply)) if reply.succeeded => txn.run(request, reply),
            Outcome::Ok(Reply::Txn(reply)) => {
                let mut never = Txn { call, end: None, reads: Vec::new(), writes: Vec::new() };
                never.write(&request.success);
                txn.run(request, reply);
                if txn.reads.is_empty() && !never.writes.is_empty() {
                    return Taken::Never(never);
                }
            }
            Outcome::Ok(_) => {}
            Outcome::Unknown(_) | Outcome::Refused(_) | Outcome::Unsent(_) => {
                txn.write(&request.success);
                let is_empty = txn.writes.is_empty();
                return match outcome {
                    _ if is_empty => Taken::Nothing,
                    Outcome::Unknown(_) => Taken::Doubtful(txn),
                    _ => Taken::Never(txn),
                };
            }
        },
        _ => {}
    }
    txn.end = Some(call.returned_at);
    if txn.reads.is_empty() && txn.writes.is_empty() { Taken::Nothing } else { Taken::Txn(txn) }
}

impl<'h> Txn<'h> {
    fn read(&mut self, range: &'h RangeRequest, reply: &'h RangeResponse) {
        if range.keys_only || range.count_only {
            return;
        }
        let key = &range.key;
        if key.starts_with(PREFIX) && range.range_end.is_empty() && reply.kvs.is_empty() {
            self.reads.push((key, b""));
        }
        let lists = reply.kvs.iter().filter(|kv| kv.key.starts_with(PREFIX));
        self.reads.extend(lists.map(|kv| (&kv.key, &kv.value[..])));
    }

    fn write(&mut self, ops: &'h [RequestOp]) {
        for op in ops {
            if let Some(Request::RequestPut(put)) = &op.request
                && put.key.starts_with(PREFIX)
            {
                self.writes.push((&put.key, &put.value[..]));
            }
        }
    }

    fn run(&mut self, request: &'h TxnRequest, reply: &'h TxnResponse) {
        let ops = if reply.succeeded { &request.success } else { &request.failure };
        for (op, response) in ops.iter().zip(&reply.responses) {
            if let (Some(Request::RequestRange(range)), Some(Response::ResponseRange(reply))) =
                (&op.request, &response.response)
            {
                self.read(range, reply);
            }
        }
        self.write(ops);
    }
}

/// All groups that clients have observed, with their keys. A group is observed if a call read it, or if an acknowledged
/// write appended to a list that contained it.
fn observed(history: &History) -> HashSet<(&Bytes, &[u8])> {
    let mut lists = Vec::new();
    for call in &history.calls {
        let Some(reply) = call.outcome.reply() else { continue };
        let mut txn = Txn { call, end: None, reads: Vec::new(), writes: Vec::new() };
        match (&call.op, reply) {
            (Op::Range(range), Reply::Range(reply)) => txn.read(range, reply),
            (Op::Txn(request), Reply::Txn(reply)) => txn.run(request, reply),
            _ => {}
        }
        lists.append(&mut txn.reads);
        let before = |list: &'_ [u8]| list.len() - last(list).len();
        lists.extend(txn.writes.into_iter().map(|(key, list)| (key, &list[..before(list)])));
    }
    let mut longest = HashMap::<&Bytes, &[u8]>::new();
    for (key, list) in &lists {
        let known = longest.entry(key).or_default();
        if list.len() > known.len() {
            *known = list;
        }
    }
    let mut observed = HashSet::new();
    for (key, list) in &longest {
        observed.extend(groups(list).map(|group| (*key, group)));
    }
    // Skip lists that are prefixes of the longest list, because their groups were added above. Nearly all lists are
    // such prefixes.
    for (key, list) in lists {
        if !longest[key].starts_with(list) {
            observed.extend(groups(list).map(|group| (key, group)));
        }
    }
    observed
}

/// The groups of one list, in the order in which they were appended.
#[derive(Default)]
struct Order<'h> {
    longest: &'h [u8],
    groups: Vec<&'h [u8]>,
    /// The length in bytes of each prefix of the list.
    lengths: Vec<usize>,
    /// The transaction that wrote each group.
    writers: Vec<Option<usize>>,
}

/// Determines the order of each list from its longest version. All other versions must be prefixes of the longest
/// version.
fn orders<'h>(txns: &[Txn<'h>], verdict: &mut Verdict) -> BTreeMap<&'h Bytes, Order<'h>> {
    let mut orders = BTreeMap::<&Bytes, Order<'_>>::new();
    for (key, list) in txns.iter().flat_map(|txn| txn.reads.iter().chain(&txn.writes)) {
        let order = orders.entry(key).or_default();
        if list.len() > order.longest.len() {
            order.longest = list;
        }
    }
    for order in orders.values_mut() {
        order.groups = groups(order.longest).collect();
        order.lengths = order.lengths();
        order.writers = vec![None; order.groups.len()];
    }
    for (number, txn) in txns.iter().enumerate() {
        let writes = txn.writes.iter().map(|list| (list, true));
        for ((key, list), is_write) in writes.chain(txn.reads.iter().map(|list| (list, false))) {
            let order = orders.get_mut(key).expect("it was entered above");
            if let Err(rule) = fits(order, list, is_write) {
                let list = show(list);
                let longest = show(order.longest);
                let text = format!("{key:?} was {list:?} for one, and {longest:?} for another");
                verdict.violations.push(Violation::new(rule, SOURCE, text).of([txn.call]));
            } else if is_write {
                let place = order.place(list).expect("it fits") - 1;
                if let Some(other) = order.writers[place].replace(number) {
                    let text = format!("{:?} of {key:?} was written twice", show(last(list)));
                    let rule = "append: lost update";
                    let both = [txns[other].call, txn.call];
                    verdict.violations.push(Violation::new(rule, SOURCE, text).of(both));
                }
            }
        }
    }
    orders
}

impl Order<'_> {
    fn lengths(&self) -> Vec<usize> {
        let ends = self.longest.iter().enumerate().filter(|(_, byte)| **byte == b';');
        ends.map(|(at, _)| at).chain([self.longest.len()]).collect()
    }

    /// The number of groups in `list`; `None` unless `list` is a prefix of the longest version.
    fn place(&self, list: &[u8]) -> Option<usize> {
        if list.is_empty() {
            return Some(0);
        }
        let place = self.lengths.binary_search(&list.len()).ok()?;
        self.longest.starts_with(list).then_some(place + 1)
    }
}

/// Returns an error that names the anomaly if `list` is not a prefix of the longest version.
fn fits(order: &Order<'_>, list: &[u8], is_write: bool) -> Result<(), &'static str> {
    if order.place(list).is_some() {
        return Ok(());
    }
    let mut places = groups(list).zip(&order.groups);
    match places.position(|(one, other)| one != *other) {
        None => Ok(()),
        Some(place) => {
            let group = groups(list).nth(place);
            let other = order.groups[place];
            let is_part = |one: &[u8], whole: &[u8]| {
                one.len() < whole.len() && whole.split(|byte| *byte == b',').any(|part| part == one)
                    || whole.starts_with(one) && whole.get(one.len()) == Some(&b',')
            };
            let group = group.expect("it differs");
            if is_part(group, other) || is_part(other, group) {
                Err("append: G1b, a half of a Txn is read")
            } else if is_write {
                Err("append: lost update")
            } else {
                Err("append: incompatible orders")
            }
        }
    }
}

/// Why one Txn precedes another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Edge {
    /// The earlier Txn wrote a version that the later Txn replaced.
    WriteWrite,
    /// The earlier Txn wrote a version that the later Txn read.
    WriteRead,
    /// The earlier Txn read a version that the later Txn replaced.
    ReadWrite,
    /// The earlier Txn had ended when the later Txn began.
    RealTime,
}

/// The successors of each node. The nodes are the transactions, followed by points in real time.
struct Graph {
    txns: usize,
    after: Vec<Vec<(usize, Edge)>>,
}

impl Graph {
    fn new(txns: &[Txn<'_>], orders: &BTreeMap<&Bytes, Order<'_>>, verdict: &mut Verdict) -> Graph {
        let mut graph = Graph { txns: txns.len(), after: vec![Vec::new(); txns.len()] };
        for order in orders.values() {
            for pair in order.writers.windows(2) {
                if let [Some(one), Some(other)] = pair {
                    graph.add(*one, *other, Edge::WriteWrite);
                }
            }
        }
        for (number, txn) in txns.iter().enumerate() {
            for (key, list) in &txn.reads {
                let order = &orders[*key];
                let Some(length) = order.place(list) else { continue };
                if let Some(place) = length.checked_sub(1) {
                    match order.writers[place] {
                        Some(writer) => graph.add(writer, number, Edge::WriteRead),
                        None => {
                            let text = format!("no client wrote {:?} of {key:?}", show(last(list)));
                            let rule = "append: what is read was written";
                            let wrong = Violation::new(rule, SOURCE, text).of([txn.call]);
                            verdict.violations.push(wrong);
                        }
                    }
                }
                if let Some(Some(next)) = order.writers.get(length) {
                    graph.add(number, *next, Edge::ReadWrite);
                }
            }
        }
        graph.add_real_time(txns);
        graph
    }

    fn add(&mut self, from: usize, to: usize, edge: Edge) {
        if from != to {
            self.after[from].push((to, edge));
        }
    }

    /// Adds a node for the end of each transaction, in time order. Each end node has an edge from its transaction and
    /// an edge to the next end node. It also has an edge to each transaction that began after this end and before the
    /// next end.
    fn add_real_time(&mut self, txns: &[Txn<'_>]) {
        let mut ends: Vec<(Duration, usize)> =
            txns.iter().enumerate().filter_map(|(at, txn)| Some((txn.end?, at))).collect();
        ends.sort_unstable();
        for (place, (_, txn)) in ends.iter().enumerate() {
            let moment = self.after.len();
            self.after.push(Vec::new());
            self.add(*txn, moment, Edge::RealTime);
            if place > 0 {
                self.add(moment - 1, moment, Edge::RealTime);
            }
        }
        for (number, txn) in txns.iter().enumerate() {
            let before = ends.partition_point(|(end, _)| *end < txn.call.called_at);
            if before > 0 {
                self.add(self.txns + before - 1, number, Edge::RealTime);
            }
        }
    }

    /// Reports the simplest kind of cycle found.
    fn check(&self, txns: &[Txn<'_>], verdict: &mut Verdict) {
        let kinds = [Edge::WriteWrite, Edge::WriteRead, Edge::ReadWrite, Edge::RealTime];
        for kind in kinds {
            let Some(cycle) = self.find_cycle(kind) else { continue };
            let missed = cycle.iter().filter(|(_, edge)| *edge == Edge::ReadWrite).count();
            let is_timed = kind == Edge::RealTime;
            let has_read = cycle.iter().any(|(_, edge)| *edge == Edge::WriteRead);
            let rule = match (missed, is_timed) {
                (0, false) if !has_read => "append: G0, a cycle of writes",
                (0, false) => "append: G1c, a cycle of writes and reads",
                (1, false) => "append: G-single, a read misses a write",
                (_, false) => "append: G2, reads miss each other's writes",
                (0, true) => "append: G1c-realtime, a cycle with real time",
                (1, true) => "append: G-single-realtime, a stale read",
                (_, true) => "append: G2-realtime, a cycle with real time",
            };
            let names = cycle.iter().map(|(at, edge)| match at {
                at if *at < self.txns => format!("{edge:?} from client {}", txns[*at].call.client),
                _ => format!("{edge:?}"),
            });
            let text = names.collect::<Vec<_>>().join(", ");
            let calls =
                cycle.iter().filter(|(at, _)| *at < self.txns).map(|(at, _)| txns[*at].call);
            verdict.violations.push(Violation::new(rule, SOURCE, text).of(calls));
            return;
        }
    }

    /// Finds a short cycle whose edges are of `kind` or of an earlier kind in [`Edge`]. Returns each node with its
    /// outgoing edge.
    fn find_cycle(&self, kind: Edge) -> Option<Vec<(usize, Edge)>> {
        let component = self.components(kind);
        let mut sizes = HashMap::<usize, usize>::new();
        component.iter().for_each(|number| *sizes.entry(*number).or_default() += 1);
        let start = (0..self.txns).find(|at| sizes[&component[*at]] > 1)?;
        // Breadth-first search back to the start, within its component.
        let mut from = HashMap::<usize, (usize, Edge)>::new();
        let mut todo = VecDeque::from([start]);
        while let Some(at) = todo.pop_front() {
            for &(next, edge) in &self.after[at] {
                if edge > kind || component[next] != component[start] || from.contains_key(&next) {
                    continue;
                }
                from.insert(next, (at, edge));
                todo.push_back(next);
            }
        }
        let mut cycle = Vec::new();
        let mut at = start;
        loop {
            let (before, edge) = from[&at];
            cycle.push((before, edge));
            at = before;
            if at == start {
                cycle.reverse();
                return Some(cycle);
            }
        }
    }

    /// The strongly connected component of each node (Tarjan 1972, without recursion).
    fn components(&self, kind: Edge) -> Vec<usize> {
        const NONE: usize = usize::MAX;
        let count = self.after.len();
        let mut index = vec![NONE; count];
        let mut low = vec![NONE; count];
        let mut component = vec![NONE; count];
        let mut stack = Vec::new();
        let mut next_index = 0;
        for root in 0..count {
            if index[root] != NONE {
                continue;
            }
            let mut path = vec![(root, 0)];
            while let Some((at, edge)) = path.last_mut() {
                let node = *at;
                if *edge == 0 && index[node] == NONE {
                    index[node] = next_index;
                    low[node] = next_index;
                    next_index += 1;
                    stack.push(node);
                }
                if let Some((next, with)) = self.after[node].get(*edge).copied() {
                    *edge += 1;
                    if with > kind {
                        continue;
                    }
                    if index[next] == NONE {
                        path.push((next, 0));
                    } else if component[next] == NONE {
                        low[node] = low[node].min(index[next]);
                    }
                    continue;
                }
                path.pop();
                if let Some((parent, _)) = path.last() {
                    low[*parent] = low[*parent].min(low[node]);
                }
                if low[node] == index[node] {
                    while let Some(member) = stack.pop() {
                        component[member] = node;
                        if member == node {
                            break;
                        }
                    }
                }
            }
        }
        component
    }
}
