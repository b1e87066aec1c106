//! Makes the keys of the target equal to those of the source, and compares the two sides.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use bytes::Bytes;
use quorate_client::raw::prefix_range;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};

use super::leases::Leases;
use super::side::Side;
use crate::client::pages::Pages;
use crate::error::Error;

/// Maximum number of changes per transaction; etcd accepts 128 by default.
const CHANGES: usize = 100;
/// Maximum size of a transaction in bytes; etcd accepts 1.5 MiB by default.
const CHANGES_BYTES: usize = 512 * 1024;

/// All keys of one side at one revision, sorted.
struct Cursor<'a> {
    pages: Pages<'a>,
    page: VecDeque<KeyValue>,
}

impl<'a> Cursor<'a> {
    /// Reads at `revision`; 0 is the current one.
    fn new(side: &'a Side, revision: i64) -> Cursor<'a> {
        let (key, range_end) = prefix_range(b"");
        let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
        Cursor { pages: Pages::new(&side.client, request), page: VecDeque::new() }
    }

    async fn peek(&mut self) -> Result<Option<&KeyValue>, Error> {
        if self.page.is_empty() {
            self.page = self.pages.next().await?.unwrap_or_default().into();
        }
        Ok(self.page.front())
    }

    fn pop(&mut self) -> Option<KeyValue> {
        self.page.pop_front()
    }
}

/// The result of comparing the next keys of both sides.
enum Step {
    /// Only the source has the key.
    Missing(KeyValue),
    /// Only the target has the key.
    Extra(KeyValue),
    /// Both sides have the key. Contains the source's key and value, and whether the target has the same value and
    /// lease.
    Both(KeyValue, bool),
}

/// Compares the next keys of both sides.
async fn step(source: &mut Cursor<'_>, target: &mut Cursor<'_>) -> Result<Option<Step>, Error> {
    let source_key = source.peek().await?.map(|kv| kv.key.clone());
    let target_key = target.peek().await?.map(|kv| kv.key.clone());
    let is_first = |key: &Bytes, other: &Option<Bytes>| other.as_ref().is_none_or(|it| key < it);
    Ok(match (source_key, target_key) {
        (Some(key), other) if is_first(&key, &other) => source.pop().map(Step::Missing),
        (other, Some(key)) if is_first(&key, &other) => target.pop().map(Step::Extra),
        _ => source.pop().zip(target.pop()).map(|(source, target)| {
            let is_same = (&source.value, source.lease) == (&target.value, target.lease);
            Step::Both(source, is_same)
        }),
    })
}

/// Changes that are not written yet.
#[derive(Default)]
struct Changes {
    waiting: Vec<RequestOp>,
    bytes: usize,
}

impl Changes {
    async fn put(&mut self, to: &Side, kv: KeyValue, lease: i64) -> Result<(), Error> {
        let bytes = kv.key.len() + kv.value.len();
        let KeyValue { key, value, .. } = kv;
        let put = PutRequest { key, value, lease, ..PutRequest::default() };
        self.add(to, Request::RequestPut(put), bytes).await
    }

    async fn delete(&mut self, to: &Side, key: Bytes) -> Result<(), Error> {
        let bytes = key.len();
        let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        self.add(to, Request::RequestDeleteRange(delete), bytes).await
    }

    async fn add(&mut self, to: &Side, change: Request, bytes: usize) -> Result<(), Error> {
        if self.waiting.len() == CHANGES || self.bytes + bytes > CHANGES_BYTES {
            self.flush(to).await?;
        }
        self.bytes += bytes;
        self.waiting.push(RequestOp { request: Some(change) });
        Ok(())
    }

    async fn flush(&mut self, to: &Side) -> Result<(), Error> {
        self.bytes = 0;
        match mem::take(&mut self.waiting) {
            changes if changes.is_empty() => Ok(()),
            changes => to.write(changes).await,
        }
    }
}

/// Makes the target equal to the source at `revision`. Returns the number of changed keys.
pub(super) async fn copy(
    from: &Side,
    to: &Side,
    leases: &mut Leases<'_>,
    revision: i64,
    report: &mut dyn FnMut(u64),
) -> Result<u64, Error> {
    let mut source = Cursor::new(from, revision);
    let mut target = Cursor::new(to, 0);
    let mut changes = Changes::default();
    let mut seen = 0;
    let mut written = 0;
    while let Some(step) = step(&mut source, &mut target).await? {
        // Renew leases first. The pending changes may need a lease whose TTL is shorter than the time it takes to read
        // a page.
        leases.renew_due().await?;
        seen += 1;
        if seen % CHANGES as u64 == 0 {
            report(seen);
            // Flush the pending changes first, because they may use leases that the source no longer has. Those leases
            // are about to be revoked at the target.
            changes.flush(to).await?;
            leases.renew().await?;
        }
        match step {
            Step::Both(_, true) => continue,
            Step::Missing(kv) | Step::Both(kv, false) => {
                let lease = leases.of_copy(kv.lease).await?;
                changes.put(to, kv, lease).await?;
            }
            Step::Extra(kv) => changes.delete(to, kv.key).await?,
        }
        written += 1;
    }
    changes.flush(to).await?;
    Ok(written)
}

/// Applies events to the target. Only the last event of each key is needed.
pub(super) async fn replay(
    to: &Side,
    leases: &mut Leases<'_>,
    events: Vec<Event>,
) -> Result<(), Error> {
    let mut last = BTreeMap::new();
    for event in events {
        let is_put = event.r#type == i32::from(EventType::Put);
        if let Some(kv) = event.kv {
            last.insert(kv.key.clone(), (is_put, kv));
        }
    }
    let mut changes = Changes::default();
    for (key, (is_put, kv)) in last {
        if is_put {
            let lease = leases.of_copy(kv.lease).await?;
            changes.put(to, kv, lease).await?;
        } else {
            changes.delete(to, key).await?;
        }
    }
    changes.flush(to).await
}

/// A key that differs.
pub(super) enum Difference {
    /// The target does not have it.
    Missing(Bytes),
    /// The source does not have it.
    Extra(Bytes),
    /// Its value or its lease differs.
    Other(Bytes),
}

/// The result of a comparison.
#[derive(Default)]
pub(super) struct Compared {
    /// Number of keys of the source.
    pub(super) keys: u64,
    pub(super) differences: Vec<Difference>,
}

/// Compares the current target with the source at `revision`.
pub(super) async fn compare(from: &Side, to: &Side, revision: i64) -> Result<Compared, Error> {
    let mut source = Cursor::new(from, revision);
    let mut target = Cursor::new(to, 0);
    let mut compared = Compared::default();
    while let Some(step) = step(&mut source, &mut target).await? {
        compared.keys += u64::from(!matches!(step, Step::Extra(_)));
        compared.differences.extend(match step {
            Step::Both(_, true) => None,
            Step::Both(kv, false) => Some(Difference::Other(kv.key)),
            Step::Missing(kv) => Some(Difference::Missing(kv.key)),
            Step::Extra(kv) => Some(Difference::Extra(kv.key)),
        });
    }
    Ok(compared)
}
