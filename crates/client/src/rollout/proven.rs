//! The last proven settings: those of the last rollout that every live participant has completed.
//!
//! A success on some machines is not enough, because the change may yet fail on another. The participant that finds
//! neither a turn nor a waiter after its own success compares the reports, and stores the version.

use std::time::Duration;

use quorate_proto::etcdserverpb::RangeRequest;
use tokio::time::sleep;

use super::record::Version;
use super::report::{Report, Status};
use super::reporter::{Identity, differ, incarnation};
use super::turn::{SharedKeys, decode_version, encode_version};
use crate::client::Client;
use crate::error::Error;
use crate::key_value::{KeyValue, bytes};
use crate::kv::Swap;
use crate::range::prefix_range;
use crate::txn::Op;

/// The pauses before the comparisons of the reports, which are written a moment after their turns have ended.
const COMPARISON_PAUSES_MS: [u64; 4] = [0, 50, 150, 400];

impl Client {
    /// A revision at which `prefix` has the settings that a program with [`Turns`](super::Turns) should start with. This
    /// is the current one, unless a change is still on its way or has failed. `None` if no settings were proven yet.
    ///
    /// If the history no longer has those settings, the revision is a compacted one.
    pub async fn proven_revision(&self, prefix: impl AsRef<[u8]>) -> Result<Option<i64>, Error> {
        let prefix = prefix.as_ref();
        let keys = SharedKeys::of(prefix);
        let read = self.txn().then(Op::get(keys.proven())).then(Op::get(keys.urgent()));
        let read = read.commit().await?;
        for version in read.kvs().filter_map(decode_version) {
            if let Some(revision) = find_version(self, prefix, version, 0).await? {
                return Ok(Some(revision));
            }
        }
        let proven = read.kvs().find(|kv| kv.key == keys.proven()).and_then(decode_version);
        let Some(proven) = proven else { return Ok(None) };
        // Revision 0 would select the current one.
        let revision = proven.revision.max(1);
        match find_version(self, prefix, proven, revision).await {
            Err(error) if error.is_compacted() => {}
            found => return found,
        }
        // Settings are usually older than the history. Its oldest revision has them if they have changed only since.
        let oldest = oldest_revision(self, &keys.proven(), revision, read.revision).await?;
        Ok(find_version(self, prefix, proven, oldest).await?.or(Some(revision)))
    }
}

/// Returns the revision that was read if `prefix` has `version` at `revision`, which is 0 for the current one.
pub(super) async fn find_version(
    client: &Client,
    prefix: &[u8],
    version: Version,
    revision: i64,
) -> Result<Option<i64>, Error> {
    let (key, range_end) = prefix_range(prefix);
    let newer = RangeRequest {
        key,
        range_end,
        revision,
        min_mod_revision: version.revision.saturating_add(1).max(0),
        keys_only: true,
        limit: 1,
        ..RangeRequest::default()
    };
    // The count ignores the filter.
    let found = client.range(&newer).await?;
    let current = found.header.unwrap_or_default().revision;
    // A version from the future is one that a restore has lost.
    let is_same = found.kvs.is_empty()
        && found.count.unsigned_abs() == version.keys
        && version.revision <= current;
    Ok(is_same.then_some(if revision == 0 { current } else { revision }))
}

/// Bisects for the oldest readable revision, because etcd's API has no call for it.
async fn oldest_revision(
    client: &Client,
    key: &[u8],
    mut compacted: i64,
    mut readable: i64,
) -> Result<i64, Error> {
    while compacted + 1 < readable {
        let revision = compacted.midpoint(readable);
        let probe =
            RangeRequest { key: bytes(key), revision, count_only: true, ..RangeRequest::default() };
        match client.range(&probe).await {
            Ok(_) => readable = revision,
            Err(error) if error.is_compacted() => compacted = revision,
            Err(error) => return Err(error),
        }
    }
    Ok(readable)
}

/// Stores `version`, with which `own` has succeeded, as proven if all others have, too. Returns false if that may still
/// happen, so that it should be tried again. `history` is the incarnation to which the version belongs.
pub(super) async fn record(
    own: &Identity,
    version: Version,
    stored: Option<&KeyValue>,
    history: Option<u64>,
) -> Result<bool, Error> {
    let Identity { client, prefix, .. } = own;
    let keys = SharedKeys::of(prefix);
    let proven = stored.and_then(decode_version);
    if differ(history, incarnation(client)) {
        return Ok(true);
    }
    // The revision of the read is exact, whereas that of a version can precede a deletion.
    let exact = match find_version(client, prefix, version, 0).await? {
        Some(revision) => Version { revision, ..version },
        None if proven.is_some_and(|proven| proven.revision < version.revision) => version,
        None => return Ok(true),
    };
    // The first proof is better than none, whatever the others do.
    if proven.is_some() && !have_others_applied(own, version).await? {
        return Ok(false);
    }
    replace(client, &keys, stored, exact, history).await
}

/// Replaces `stored` with `version` of the incarnation `history`. Returns false after a conflict.
///
/// A write is retried until it reaches a cluster, which may have been restored meanwhile, and have the same `stored`. So
/// the first write changes only the revision of the key. The second depends on that, which no earlier backup has.
async fn replace(
    client: &Client,
    keys: &SharedKeys,
    stored: Option<&KeyValue>,
    version: Version,
    history: Option<u64>,
) -> Result<bool, Error> {
    let (mod_revision, value) = stored.map_or((0, &[][..]), |kv| (kv.mod_revision, &kv.value));
    let Swap::Done { revision } =
        client.compare_and_swap(keys.proven(), mod_revision, value).await?
    else {
        return Ok(false);
    };
    if differ(history, incarnation(client)) {
        return Ok(true);
    }
    let swap = client.compare_and_swap(keys.proven(), revision, encode_version(version)).await?;
    Ok(matches!(swap, Swap::Done { .. }))
}

/// Whether every other live participant has applied `version`. An empty queue does not show that, because a slow one may
/// not have seen the change yet.
async fn have_others_applied(own: &Identity, version: Version) -> Result<bool, Error> {
    let name = own.name();
    // Reporters can name different revisions for a deletion, so compare them with the keys, too.
    let current = Some(own.client.version(&own.prefix).await?).filter(|it| version.is_same_as(*it));
    let lacks_it = |report: &Report| {
        let is_other = report.prefix == own.prefix && report.name != name;
        let counts = is_other && report.is_alive && !report.is_given_up;
        let has_these_settings = match report.status(i64::MAX, current) {
            Status::Current => true,
            // It has accepted them, and only objects to a part, as `sync` does to a key that cannot be a file.
            Status::Rejected => report.turn.is_none(),
            Status::Behind | Status::Gone => false,
        };
        // Without a record, it has not reported since a restore.
        let may_lack = report
            .record
            .as_ref()
            .is_none_or(|it| it.takes_turns && it.revision != version.revision);
        counts && may_lack && !has_these_settings
    };
    for pause in COMPARISON_PAUSES_MS {
        sleep(Duration::from_millis(pause)).await;
        if !own.client.reports([&own.prefix[..], b"#"].concat()).await?.iter().any(lacks_it) {
            return Ok(true);
        }
    }
    Ok(false)
}
