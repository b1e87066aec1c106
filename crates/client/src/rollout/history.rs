//! Finds a version of the settings in the cluster's history, and hashes the settings there.

use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use sha2::{Digest, Sha256};
use tonic::Code;

use super::record::Version;
use crate::client::Client;
use crate::error::Error;
use crate::pages::Pages;
use crate::range::prefix_range;

impl Client {
    /// A revision at which the keys that begin with `prefix` have `version`: that of the version, or else the current
    /// one. `None` if neither has it, as after a compaction and a later change.
    pub async fn revision_of(
        &self,
        prefix: impl AsRef<[u8]>,
        version: Version,
    ) -> Result<Option<i64>, Error> {
        let settings = Settings::stored(self, prefix.as_ref());
        // Revision 0 would select the current one.
        match settings.find(version, version.revision.max(1)).await? {
            None => settings.find(version, CURRENT).await,
            found => Ok(found),
        }
    }
}

/// Selects the current revision.
pub(super) const CURRENT: i64 = 0;

/// The keys with a prefix, at any revision.
#[derive(Clone, Copy)]
pub(super) struct Settings<'a> {
    client: &'a Client,
    prefix: &'a [u8],
    /// Whether they are read from the history that retention rules keep. It lacks the keys with a lease.
    is_retained: bool,
}

impl<'a> Settings<'a> {
    pub(super) fn stored(client: &'a Client, prefix: &'a [u8]) -> Self {
        Settings { client, prefix, is_retained: false }
    }

    pub(super) fn retained(client: &'a Client, prefix: &'a [u8]) -> Self {
        Settings { client, prefix, is_retained: true }
    }

    fn request(self, revision: i64) -> RangeRequest {
        let (key, range_end) = prefix_range(self.prefix);
        RangeRequest { key, range_end, revision, ..RangeRequest::default() }
    }

    fn pages(self, request: RangeRequest) -> Pages {
        let pages = Pages::new(self.client, request);
        if self.is_retained { pages.retained() } else { pages }
    }

    /// `None` if this history lacks the revision of `request`.
    async fn range(self, request: RangeRequest) -> Result<Option<RangeResponse>, Error> {
        unless_missing(self.pages(request).read().await)
    }

    /// Returns the revision that was read if the settings have `version` at `revision`.
    pub(super) async fn find(self, version: Version, revision: i64) -> Result<Option<i64>, Error> {
        let newer = RangeRequest {
            min_mod_revision: version.revision.saturating_add(1).max(0),
            keys_only: true,
            limit: 1,
            ..self.request(revision)
        };
        let Some(found) = self.range(newer).await? else { return Ok(None) };
        let current = found.header.unwrap_or_default().revision;
        // The count ignores the filter. A version from the future is one that a restore has lost.
        let is_same = found.kvs.is_empty()
            && found.count.unsigned_abs() == version.keys
            && version.revision <= current;
        Ok(is_same.then_some(if revision == CURRENT { current } else { revision }))
    }

    pub(super) async fn has(self, revision: i64) -> Result<bool, Error> {
        let probe = RangeRequest { count_only: true, ..self.request(revision) };
        Ok(self.range(probe).await?.is_some())
    }

    /// The oldest revision from `first` to `last` that this history has, if it has `last`. This bisects, because etcd's
    /// API has no call for it.
    pub(super) async fn oldest(self, first: i64, last: i64) -> Result<Option<i64>, Error> {
        if self.has(first).await? {
            return Ok(Some(first));
        }
        if !self.has(last).await? {
            return Ok(None);
        }
        let mut missing = first;
        let mut present = last;
        while missing + 1 < present {
            let revision = missing.midpoint(present);
            if self.has(revision).await? {
                present = revision;
            } else {
                missing = revision;
            }
        }
        Ok(Some(present))
    }

    /// The hash of all keys and values at `revision`; `None` if this history lacks that.
    pub(super) async fn hash(self, revision: i64) -> Result<Option<String>, Error> {
        let mut pages = self.pages(self.request(revision));
        let mut hash = Sha256::new();
        loop {
            let Some(page) = unless_missing(pages.next().await)? else { return Ok(None) };
            let Some(kvs) = page else { return Ok(Some(hex(&hash.finalize()))) };
            for part in kvs.iter().flat_map(|kv| [&kv.key, &kv.value]) {
                hash.update((part.len() as u64).to_be_bytes());
                hash.update(part);
            }
        }
    }
}

/// Turns the refusal of a revision into `None`. It was compacted, purged or evicted, or etcd lacks the call.
fn unless_missing<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    let is_missing = |error: &Error| {
        let code = error.status().map(tonic::Status::code);
        error.is_compacted() || matches!(code, Some(Code::OutOfRange | Code::Unimplemented))
    };
    match result {
        Err(error) if is_missing(&error) => Ok(None),
        result => result.map(Some),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
