//! Reads and writes keys. All reads are linearizable: they see every write that was acknowledged before they began.

use std::time::Duration;

use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use tokio::time::sleep;

use crate::client::Client;
use crate::clock::now;
use crate::error::Error;
use crate::key_value::{KeyValue, bytes};
use crate::pages::Pages;
use crate::range::prefix_range;
use crate::transport::session::Session;
use crate::txn::{Compare, Op, OpResult};

/// Maximum number of attempts to read a prefix. The read starts over if its revision is compacted meanwhile.
const PASSES_MAX: usize = 5;

/// After a conflict, [`Client::update`] backs off for a random time. The upper bound of that time starts at 1 ms and
/// doubles up to this maximum.
const CONFLICT_PAUSE_MAX: Duration = Duration::from_millis(128);

/// The keys with a prefix at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The revision that was read. A watch from the next revision sees every later change.
    pub revision: i64,
    /// The keys, in the order of their bytes.
    pub kvs: Vec<KeyValue>,
}

/// The result of [`Client::compare_and_swap`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the value may not have been written"]
pub enum Swap {
    /// The value was written.
    Done {
        /// The revision of the write, which is the key's new `mod_revision`.
        revision: i64,
    },
    /// The key had changed, so nothing was written. Contains the key's current state.
    Conflict(Option<KeyValue>),
}

/// Keys and values are bytes; pass `&str`, `String`, `&[u8]` or `Vec<u8>`.
impl Client {
    /// Reads a key; `None` if it does not exist.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>, Error> {
        self.get_at(key, 0).await
    }

    /// Reads a key as it was at `revision`, which must not be compacted. 0 means the current revision.
    pub async fn get_at(
        &self,
        key: impl AsRef<[u8]>,
        revision: i64,
    ) -> Result<Option<KeyValue>, Error> {
        let request = RangeRequest { key: bytes(key), revision, ..RangeRequest::default() };
        Ok(self.range(&request).await?.kvs.pop().map(KeyValue::from))
    }

    /// Reads all keys that begin with `prefix`, at one revision.
    ///
    /// The keys arrive in pages, and the timeout applies to each page. To process more keys than fit into memory, use
    /// [`Pages`].
    pub async fn get_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<Listing, Error> {
        self.get_prefix_at(prefix, 0).await
    }

    /// Like [`Client::get_prefix`], at `revision`, which must not be compacted. 0 means the current revision.
    pub async fn get_prefix_at(
        &self,
        prefix: impl AsRef<[u8]>,
        revision: i64,
    ) -> Result<Listing, Error> {
        let (key, range_end) = prefix_range(prefix.as_ref());
        self.list(RangeRequest { key, range_end, revision, ..RangeRequest::default() }).await
    }

    /// Like [`Client::get_prefix`], for the keys from `start` up to, but excluding, `end`. An empty bound is open.
    pub async fn get_range(
        &self,
        start: impl AsRef<[u8]>,
        end: impl AsRef<[u8]>,
    ) -> Result<Listing, Error> {
        let bound = |key: &[u8]| bytes(if key.is_empty() { b"\0" } else { key });
        let (key, range_end) = (bound(start.as_ref()), bound(end.as_ref()));
        self.list(RangeRequest { key, range_end, ..RangeRequest::default() }).await
    }

    async fn list(&self, request: RangeRequest) -> Result<Listing, Error> {
        let mut passes = 1;
        loop {
            match read_all(Pages::new(self, request.clone())).await {
                Err(error)
                    if error.is_compacted() && request.revision <= 0 && passes < PASSES_MAX =>
                {
                    passes += 1
                }
                result => return result,
            }
        }
    }

    /// Writes a key, and returns the revision of the write. The key is detached from its lease, if it had one.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<i64, Error> {
        self.put_with_lease(key, value, 0).await
    }

    /// Writes a key that is deleted when `lease` ends, and returns the revision of the write.
    pub async fn put_with_lease(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: i64,
    ) -> Result<i64, Error> {
        let request =
            PutRequest { key: bytes(key), value: bytes(value), lease, ..PutRequest::default() };
        let send = |session: Session, request| async move {
            KvClient::new(session.channel).put(request).await
        };
        let response = self.call_once(&request, send).await?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Deletes a key, and returns whether it existed.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let request = DeleteRangeRequest { key: bytes(key), ..DeleteRangeRequest::default() };
        Ok(self.delete_range(&request).await? > 0)
    }

    /// Atomically deletes all keys that begin with `prefix`, and returns their number. The empty prefix means all keys.
    pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64, Error> {
        let (key, range_end) = prefix_range(prefix.as_ref());
        self.delete_range(&DeleteRangeRequest { key, range_end, prev_kv: false }).await
    }

    /// Writes a key if its `mod_revision` still has the given value. Pass 0 to write the key only if it does not exist.
    pub async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        mod_revision: i64,
        value: impl AsRef<[u8]>,
    ) -> Result<Swap, Error> {
        let unchanged = Compare::mod_revision(&key).equals(mod_revision);
        let txn = self.txn().when(unchanged).then(Op::put(&key, value)).otherwise(Op::get(&key));
        let mut result = txn.commit().await?;
        Ok(match result.results.pop() {
            Some(OpResult::Get(mut kvs)) => Swap::Conflict(kvs.pop()),
            _ => Swap::Done { revision: result.revision },
        })
    }

    /// Atomically replaces the value of a key with a new value that is computed from the current one. Returns the key
    /// as it was written. The key keeps its lease.
    ///
    /// If another client changes the key in between, `compute` is called again with the new value. These retries
    /// continue until the client's timeout. At most one result of `compute` is written.
    pub async fn update<V: AsRef<[u8]>>(
        &self,
        key: impl AsRef<[u8]>,
        mut compute: impl FnMut(Option<&KeyValue>) -> V,
    ) -> Result<KeyValue, Error> {
        self.try_update(key, |old| Ok(compute(old))).await
    }

    /// Like [`Client::update`], but if `compute` fails, nothing is written and its error is returned.
    pub async fn try_update<V: AsRef<[u8]>, E: From<Error>>(
        &self,
        key: impl AsRef<[u8]>,
        mut compute: impl FnMut(Option<&KeyValue>) -> Result<V, E>,
    ) -> Result<KeyValue, E> {
        let key = bytes(key);
        let begun = now();
        let mut pause = Duration::from_millis(1);
        loop {
            let old = self.get(&key).await?;
            let value = bytes(compute(old.as_ref())?);
            let (mod_revision, lease) =
                old.as_ref().map_or((0, 0), |kv| (kv.mod_revision, kv.lease));
            let unchanged = Compare::mod_revision(&key).equals(mod_revision);
            let txn = self.txn().when(unchanged).then(Op::put_with_lease(&key, &value, lease));
            let result = txn.commit().await?;
            if result.succeeded {
                let mod_revision = result.revision;
                let (create_revision, version) =
                    old.map_or((mod_revision, 1), |kv| (kv.create_revision, kv.version + 1));
                return Ok(KeyValue { key, value, create_revision, mod_revision, version, lease });
            }
            if begun.elapsed() >= self.settings().timeout {
                return Err(Error::Contended.into());
            }
            sleep(pause.mul_f64(fastrand::f64())).await;
            pause = (pause * 2).min(CONFLICT_PAUSE_MAX);
        }
    }

    async fn delete_range(&self, request: &DeleteRangeRequest) -> Result<u64, Error> {
        let send = |session: Session, request| async move {
            KvClient::new(session.channel).delete_range(request).await
        };
        Ok(self.call_once(request, send).await?.deleted.unsigned_abs())
    }
}

async fn read_all(mut pages: Pages) -> Result<Listing, Error> {
    let mut kvs = Vec::new();
    while let Some(page) = pages.next().await? {
        kvs.extend(page.into_iter().map(KeyValue::from));
    }
    Ok(Listing { revision: pages.revision(), kvs })
}
