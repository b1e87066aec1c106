//! The transactions of a participant. Each makes at most one [`Write`], and reads the [`Board`] that results.

use bytes::Bytes;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::SortOrder;
use quorate_proto::etcdserverpb::request_op::Request;

use super::board::{Board, Urgent};
use super::plan::{Inheritance, Planner, Write};
use super::record::Keys;
use super::reporter::Identity;
use super::turn::{Held, Proven, all_held, decode_version};
use crate::error::Error;
use crate::key_value::KeyValue;
use crate::range::prefix_range;
use crate::txn::{Compare, Op, OpResult, Txn};

/// The result of a transaction.
pub(super) struct Committed {
    /// False after a conflict.
    pub(super) succeeded: bool,
    pub(super) board: Board,
    /// The key `proven`, as it is stored.
    pub(super) proven: Option<KeyValue>,
}

/// Commits `write`, if there is one. Its keys get the `lease`.
pub(super) async fn commit(
    own: &Identity,
    planner: &Planner,
    write: Option<&Write>,
    lease: i64,
) -> Result<Committed, Error> {
    let given_up = Keys::of(&own.prefix, &planner.name).given_up;
    let mut txn = own.client.txn();
    if let Some(write) = write {
        txn = add_write(txn, planner, write, lease, &given_up);
    }
    for read in reads(planner, given_up).map(|read| Op::from(Request::RequestRange(read))) {
        txn = if write.is_some() { txn.otherwise(read.clone()) } else { txn }.then(read);
    }
    let result = txn.commit().await?;
    let mut found = result.results.into_iter().filter_map(|result| match result {
        OpResult::Get(kvs) => Some(kvs),
        _ => None,
    });
    let [slots, extras, own_extra, queue, place, ahead, given_up, mut proven, urgent, retry] =
        std::array::from_fn(|_| found.next().unwrap_or_default());
    let mut turns = all_held(&[slots, extras].concat());
    turns.retain(|held| held.key != planner.keys.extra(&planner.id));
    turns.extend(all_held(&own_extra));
    let urgent = urgent.first().and_then(|kv| {
        Some(Urgent { version: decode_version(kv)?, mod_revision: kv.mod_revision })
    });
    let board = Board {
        revision: result.revision,
        turns,
        has_waiters: !queue.is_empty(),
        place_lease: place.first().map(|kv| kv.lease),
        ahead: ahead.into_iter().map(|kv| kv.key).collect(),
        is_given_up: !given_up.is_empty(),
        proven: proven.first().and_then(Proven::decode),
        urgent,
        retry_revision: retry.first().map_or(0, |kv| kv.mod_revision),
        compared: None,
    };
    Ok(Committed { succeeded: result.succeeded, board, proven: proven.pop() })
}

fn reads(planner: &Planner, given_up: Bytes) -> [RangeRequest; 10] {
    let keys = &planner.keys;
    let one = |key| RangeRequest { key, ..RangeRequest::default() };
    let below = |prefix: Bytes| {
        let (key, range_end) = prefix_range(&prefix);
        RangeRequest { range_end, ..one(key) }
    };
    let limit = i64::try_from(planner.max_parallel.get()).unwrap_or(i64::MAX);
    // A turn has up to two keys. That of a predecessor can be any of them, and a limit of 0 reads all.
    let extras_limit =
        if planner.inheritance == Inheritance::None { limit.saturating_mul(2) } else { 0 };
    // No place has this key, and none precedes it.
    let place = planner.place.clone().unwrap_or_else(|| keys.place(0, ""));
    let ahead = RangeRequest {
        range_end: place.clone(),
        limit,
        sort_order: SortOrder::Descend.into(),
        keys_only: true,
        ..one(keys.queue())
    };
    [
        RangeRequest { range_end: keys.extra(""), ..one(keys.turns()) },
        RangeRequest { limit: extras_limit, ..below(keys.extra("")) },
        below(keys.extra(&planner.id)),
        RangeRequest { limit: 1, keys_only: true, ..below(keys.queue()) },
        one(place),
        ahead,
        one(given_up),
        one(keys.proven()),
        one(keys.urgent()),
        one(keys.retry()),
    ]
}

fn add_write(txn: Txn, planner: &Planner, write: &Write, lease: i64, given_up: &Bytes) -> Txn {
    let place = planner.place.as_ref();
    match write {
        Write::Store(held) => store(txn, planner, held, lease),
        Write::Claim { held, mark } => {
            let mut txn = mark.iter().fold(store(txn, planner, held, lease), free);
            if let Some(place) = place.filter(|_| !held.is_extra()) {
                txn = txn.when(Compare::exists(place));
            }
            place.into_iter().map(Op::delete).fold(txn, Txn::then)
        }
        Write::Free(held) => free(txn, held),
        Write::Succeed(held) => held.iter().fold(txn, free).then(Op::delete(given_up)),
        Write::Abandon(held) => if_unchanged(txn, held).then(Op::delete(held.alive_key())),
        Write::Enqueue(place) => txn.then(Op::put_with_lease(place, &planner.name, lease)),
        Write::Dequeue => place.into_iter().map(Op::delete).fold(txn, Txn::then),
    }
}

fn if_unchanged(txn: Txn, held: &Held) -> Txn {
    txn.when(Compare::mod_revision(&held.key).equals(held.mod_revision))
}

fn store(txn: Txn, planner: &Planner, held: &Held, lease: i64) -> Txn {
    let value =
        Held { name: planner.name.clone(), id: planner.id.clone(), ..held.clone() }.encode();
    let turn_lease = if held.is_mark { lease } else { 0 };
    let txn = if_unchanged(txn, held).then(Op::put_with_lease(&held.key, value, turn_lease));
    txn.then(Op::put_with_lease(held.alive_key(), "", lease))
}

/// Adds the deletion of a turn, on the condition that it is unchanged. Its slot may be another's by now.
pub(super) fn free(txn: Txn, held: &Held) -> Txn {
    if_unchanged(txn, held).then(Op::delete(&held.key)).then(Op::delete(held.alive_key()))
}
