//! The last proven settings: those of the last rollout that every live participant has completed.
//!
//! A success on some machines is not enough, because the change may yet fail on another. The participant that finds
//! neither a turn nor a waiter after its own success compares the reports, and stores the version.
//!
//! Settings that return to the proven ones, as after an undo, are recognised by their hash. The key then gets their new
//! revision, which [voids](super::turn::Held::is_void) the turns that had stopped before.

use std::time::Duration;

use tokio::time::sleep;

use super::history::{CURRENT, Settings};
use super::record::Version;
use super::report::{Report, Status};
use super::reporter::{Identity, differ, incarnation};
use super::turn::{Proven, SharedKeys, decode_version};
use crate::client::Client;
use crate::error::Error;
use crate::key_value::KeyValue;
use crate::kv::Swap;
use crate::txn::Op;

/// The pauses before the comparisons of the reports, which are written a moment after their turns have ended.
const COMPARISON_PAUSES_MS: [u64; 4] = [0, 50, 150, 400];

impl Client {
    /// A revision at which `prefix` has the settings that a program with [`Turns`](super::Turns) should start with. This
    /// is the current one, unless a change is still on its way or has failed. `None` if no settings were proven yet.
    ///
    /// If the history no longer has those settings, the revision is a compacted one. A retention rule may have kept it.
    pub async fn proven_revision(&self, prefix: impl AsRef<[u8]>) -> Result<Option<i64>, Error> {
        let prefix = prefix.as_ref();
        let keys = SharedKeys::of(prefix);
        let settings = Settings::stored(self, prefix);
        let read = self.txn().then(Op::get(keys.proven())).then(Op::get(keys.urgent()));
        let read = read.commit().await?;
        for version in read.kvs().filter_map(decode_version) {
            if let Some(revision) = settings.find(version, CURRENT).await? {
                return Ok(Some(revision));
            }
        }
        let proven = read.kvs().find(|kv| kv.key == keys.proven()).and_then(Proven::decode);
        let Some(Proven { version, hash }) = proven else { return Ok(None) };
        if let Some(past) = Box::pin(find_in_history(self, prefix, version, read.revision)).await? {
            return Ok(Some(past.revision));
        }
        if hash.is_some() && Box::pin(settings.hash(read.revision)).await? == hash {
            return Ok(Some(read.revision));
        }
        let revision = version.revision.max(1);
        let is_compacted = revision <= read.revision && !settings.has(revision).await?;
        Ok(is_compacted.then_some(revision))
    }
}

/// Where a version can be read.
struct Past<'a> {
    settings: Settings<'a>,
    revision: i64,
}

/// Looks for `version` in the history up to the revision `last`, and then in the retained one.
async fn find_in_history<'a>(
    client: &'a Client,
    prefix: &'a [u8],
    version: Version,
    last: i64,
) -> Result<Option<Past<'a>>, Error> {
    for settings in [Settings::stored(client, prefix), Settings::retained(client, prefix)] {
        // Settings are usually older than a history. Its oldest revision has them if they have changed only since.
        let Some(revision) = settings.oldest(version.revision.max(1), last).await? else {
            continue;
        };
        if settings.find(version, revision).await?.is_some() {
            return Ok(Some(Past { settings, revision }));
        }
    }
    Ok(None)
}

/// Whether a step has reached its result.
#[derive(PartialEq, Eq)]
pub(super) enum Progress {
    Done,
    /// It should be planned again.
    Open,
}

/// Stores `version`, with which `own` has succeeded, as proven if all others have, too. `stored` is the key `proven`, and
/// `history` the incarnation to which the version belongs.
pub(super) async fn record(
    own: &Identity,
    version: Version,
    stored: Option<&KeyValue>,
    history: Option<u64>,
) -> Result<Progress, Error> {
    let Identity { client, prefix, .. } = own;
    let settings = Settings::stored(client, prefix);
    let proven = stored.and_then(decode_version);
    // The revision of the read is exact, whereas that of a version can precede a deletion.
    let revision = match settings.find(version, CURRENT).await? {
        Some(revision) => revision,
        None if proven.is_some_and(|proven| proven.revision < version.revision) => version.revision,
        None => return Ok(Progress::Done),
    };
    // The first proof is better than none, whatever the others do.
    let is_new = proven.is_some_and(|proven| !proven.is_same_as(version));
    if is_new && !have_others_applied(own, version).await? {
        return Ok(Progress::Open);
    }
    let hash = match settings.find(version, revision).await? {
        Some(_) => Box::pin(settings.hash(revision)).await?,
        None => None,
    };
    let new = Proven { version: Version { revision, ..version }, hash };
    replace(own, stored, &new, history).await
}

/// If the settings of `version` equal the proven ones in `stored`, moves these to the last revision that has them. That
/// remains open as long as the version is current, because a turn can stop at any time.
pub(super) async fn reaffirm(
    own: &Identity,
    version: Version,
    stored: &KeyValue,
    history: Option<u64>,
) -> Result<Progress, Error> {
    let Identity { client, prefix, .. } = own;
    let settings = Settings::stored(client, prefix);
    let Some(proven) = Proven::decode(stored) else { return Ok(Progress::Done) };
    let revision = match settings.find(version, CURRENT).await? {
        None => settings.find(version, version.revision.max(1)).await?,
        found => found,
    };
    let Some(revision) = revision.filter(|revision| *revision > proven.version.revision) else {
        return Ok(Progress::Done);
    };
    let mut hash = proven.hash;
    if hash.is_none()
        && let Some(past) =
            Box::pin(find_in_history(client, prefix, proven.version, revision)).await?
    {
        hash = Box::pin(past.settings.hash(past.revision)).await?;
    }
    if hash.is_none() || Box::pin(settings.hash(revision)).await? != hash {
        return Ok(Progress::Done);
    }
    let new = Proven { version: Version { revision, ..version }, hash };
    if replace(own, Some(stored), &new, history).await? == Progress::Open {
        // Let the other writer finish, or the two could undo each other's first write again and again.
        sleep(Duration::from_millis(fastrand::u64(50..200))).await;
    }
    Ok(Progress::Open)
}

/// Replaces `stored` with `new`, which belongs to the incarnation `history`. That remains open after a conflict.
///
/// A write is retried until it reaches a cluster, which may have been restored meanwhile, and have the same `stored`. So
/// the first write changes only the revision of the key. The second depends on that, which no earlier backup has.
async fn replace(
    own: &Identity,
    stored: Option<&KeyValue>,
    new: &Proven,
    history: Option<u64>,
) -> Result<Progress, Error> {
    let client = &own.client;
    let key = SharedKeys::of(&own.prefix).proven();
    let (mod_revision, value) = stored.map_or((0, &[][..]), |kv| (kv.mod_revision, &kv.value));
    let Swap::Done { revision } = client.compare_and_swap(&key, mod_revision, value).await? else {
        return Ok(Progress::Open);
    };
    if differ(history, incarnation(client)) {
        return Ok(Progress::Done);
    }
    let swap = client.compare_and_swap(&key, revision, new.encode()).await?;
    Ok(if matches!(swap, Swap::Done { .. }) { Progress::Done } else { Progress::Open })
}

/// Whether every other live participant has applied `version`. An empty queue does not show that, because a slow one may
/// not have seen the change yet.
async fn have_others_applied(own: &Identity, version: Version) -> Result<bool, Error> {
    let name = own.name();
    // Reporters can name different revisions for a deletion, so compare them with the keys, too.
    let current = Some(own.client.version(&own.prefix).await?).filter(|it| version.is_same_as(*it));
    let lacks_it = |report: &Report| {
        report.prefix == own.prefix && report.name != name && lacks(report, version, current)
    };
    for pause in COMPARISON_PAUSES_MS {
        sleep(Duration::from_millis(pause)).await;
        if !own.client.reports([&own.prefix[..], b"#"].concat()).await?.iter().any(lacks_it) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether `report` keeps `version` from being proven. `current` is the version of the keys, if it is the same.
pub(super) fn lacks(report: &Report, version: Version, current: Option<Version>) -> bool {
    let has_these_settings = match report.status(i64::MAX, current) {
        Status::Current => true,
        // It has accepted them, and only objects to a part, as `sync` does to a key that cannot be a file.
        Status::Rejected => report.turn.is_none(),
        Status::Behind | Status::Gone => false,
    };
    // Without a record, it has not reported since a restore.
    let may_lack =
        report.record.as_ref().is_none_or(|it| it.takes_turns && it.revision != version.revision);
    report.is_alive && !report.is_given_up && may_lack && !has_these_settings
}
