//! Finds out whether a reporter has run the values of a change.
//!
//! A reporter may skip revisions, so one that has applied a later revision need not have run the change. That counts
//! only if the keys of the change had the same values there. A reporter that was seen with them keeps counting, whatever
//! it applies afterwards.
//!
//! A wait for a whole range has no change of its own. It stands for the keys that some reporter has yet to apply.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_client::Event;
use quorate_client::raw::prefix_range;
use quorate_client::rollout::{Record, Status, Version};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;
use tokio::time::timeout;
use tonic::Code;

use super::survey::{Scope, Survey, is_denied};
use crate::client::Client;
use crate::client::pages::{Pages, read_first};
use crate::error::Error;

/// How long an error waits for the number of the revision that has replaced a value.
const WATCH_TIMEOUT: Duration = Duration::from_secs(2);

/// The keys of a change that exist at some revision.
type State = BTreeMap<Bytes, KeyValue>;

/// What a reporter's last success says about the change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Ran,
    Skipped,
    /// A read has failed, or the reporter has yet to move on from a revision that cannot be read.
    Open,
}

/// The values of a change, and the reporters that have run them.
pub(super) struct Values<'a> {
    client: &'a Client,
    keys: Vec<Bytes>,
    revision: i64,
    /// `None` if the user may not read the keys, or their revision was compacted at once.
    written: Option<State>,
    /// By the prefix and the name.
    confirmed: HashSet<(Bytes, String)>,
    /// By the prefix and the version that was applied.
    verdicts: HashMap<(Bytes, Version), Verdict>,
    /// A key that had another value in some reporter's settings.
    replaced: Option<Bytes>,
}

impl<'a> Values<'a> {
    /// Reads the keys of `scope` at the `revision` of the change.
    pub(super) async fn read(client: &'a Client, scope: &Scope, revision: i64) -> Values<'a> {
        let keys = match scope {
            Scope::Keys(keys) => Some(keys.clone()),
            Scope::Prefix(_) | Scope::Range { .. } => {
                pending_keys(client, scope, revision).await.ok()
            }
        };
        let written = match &keys {
            Some(keys) => read_state(client, keys, revision).await.ok(),
            None => None,
        };
        Values {
            client,
            keys: keys.unwrap_or_default(),
            revision,
            written,
            confirmed: HashSet::new(),
            verdicts: HashMap::new(),
            replaced: None,
        }
    }

    /// Makes the reporters of `survey` behind that are current only by their revision.
    pub(super) async fn correct(&mut self, survey: &mut Survey) {
        for row in survey.rows.iter_mut().filter(|row| row.status == Status::Current) {
            let reporter = (row.report.prefix.clone(), row.report.name.clone());
            let Some(record) = &row.report.record else { continue };
            if self.confirmed.contains(&reporter) {
                continue;
            }
            match self.verdict(&row.report.prefix, record).await {
                Verdict::Ran => drop(self.confirmed.insert(reporter)),
                verdict => {
                    row.status = Status::Behind;
                    row.has_skipped = verdict == Verdict::Skipped;
                }
            }
        }
        self.verdicts.retain(|_, verdict| *verdict != Verdict::Open);
    }

    async fn verdict(&mut self, prefix: &Bytes, record: &Record) -> Verdict {
        // After a rejection, the number of keys is that of the rejected version.
        let applied = (prefix.clone(), Version { revision: record.revision, ..record.seen });
        if let Some(verdict) = self.verdicts.get(&applied) {
            return *verdict;
        }
        let verdict = Box::pin(self.judge(prefix, record)).await.unwrap_or(Verdict::Open);
        self.verdicts.insert(applied, verdict);
        verdict
    }

    async fn judge(&mut self, prefix: &Bytes, record: &Record) -> Result<Verdict, Error> {
        let Some(written) = &self.written else {
            return Ok(if record.revision <= self.revision {
                Verdict::Ran
            } else {
                Verdict::Skipped
            });
        };
        // The revision of a version can precede a deletion, so look for the state that it stands for.
        let revision = match &record.error {
            Some(_) => Some(record.revision),
            None => match self.client.revision_of(prefix, record.seen).await {
                Err(error) if is_denied(&error) => Some(record.revision.max(self.revision)),
                revision => revision?,
            },
        };
        let state = match revision {
            Some(revision) if revision == self.revision => return Ok(Verdict::Ran),
            Some(revision) => match read_state(self.client, &self.keys, revision).await {
                Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => None,
                state => Some(state?),
            },
            None => None,
        };
        let Some(state) = state else {
            // Keys that were not written since had their values in every later revision.
            let current = read_state(self.client, &self.keys, 0).await?;
            let is_touched = difference(written, &current, prefix, |kv| kv.mod_revision).is_some();
            return Ok(if is_touched { Verdict::Open } else { Verdict::Ran });
        };
        let Some(key) = difference(written, &state, prefix, |kv| &kv.value) else {
            return Ok(Verdict::Ran);
        };
        self.replaced = Some(key.clone());
        Ok(Verdict::Skipped)
    }

    /// Whether a later revision can be compared with the change.
    pub(super) fn are_known(&self) -> bool {
        self.written.is_some()
    }

    /// Names the revision that has replaced a value of the change; `None` if none is known to have.
    pub(super) async fn replacement(&self) -> Option<String> {
        let written = self.written.as_ref()?;
        let current = read_state(self.client, &self.keys, 0).await.ok();
        let differing =
            current.as_ref().and_then(|it| difference(written, it, b"", |kv| &kv.value));
        let key = self.replaced.as_ref().or(differing)?;
        let first_change = async {
            let mut watch = self.client.watch(key).from_revision(self.revision + 1).await.ok()?;
            loop {
                let changes = watch.next().await.ok()?;
                let value = match changes.events.last()? {
                    Event::Put { kv, .. } => Some(&kv.value),
                    Event::Delete { .. } => None,
                };
                if value != written.get(key).map(|kv| &kv.value) {
                    return Some(changes.revision);
                }
            }
        };
        // After a compaction, only the last write is known.
        let last_write = current.as_ref().and_then(|it| Some(it.get(key)?.mod_revision));
        let revision = timeout(WATCH_TIMEOUT, Box::pin(first_change)).await.ok().flatten();
        Some(match revision.or(last_write).filter(|revision| *revision > self.revision) {
            Some(revision) => format!("revision {revision}"),
            None => "a later revision".to_owned(),
        })
    }
}

/// A key with `prefix` that is in only one of two states, or differs in its `aspect`.
fn difference<'s, T: PartialEq>(
    one: &'s State,
    other: &'s State,
    prefix: &[u8],
    aspect: impl Fn(&'s KeyValue) -> T,
) -> Option<&'s Bytes> {
    let mut keys = one.keys().chain(other.keys()).filter(|key| key.starts_with(prefix));
    keys.find(|key| one.get(*key).map(&aspect) != other.get(*key).map(&aspect))
}

async fn read_state(client: &Client, keys: &[Bytes], revision: i64) -> Result<State, Error> {
    let request = |key: &Bytes| RangeRequest { key: key.clone(), revision, ..Default::default() };
    let found = read_first(client, keys, request).await?;
    Ok(found.into_iter().flatten().map(|kv| (kv.key.clone(), kv)).collect())
}

/// The keys of `scope` that have changed between the last success of some running reporter and `revision`.
async fn pending_keys(client: &Client, scope: &Scope, revision: i64) -> Result<Vec<Bytes>, Error> {
    let mut oldest = BTreeMap::new();
    for report in scope.reports(client).await?.into_iter().filter(|report| report.is_alive) {
        let applied = report.record.map_or(0, |record| record.revision);
        let known = oldest.entry(report.prefix).or_insert(applied);
        *known = applied.min(*known);
    }
    let mut pending = BTreeSet::new();
    for (prefix, applied) in oldest {
        // One of the two prefixes begins with the other.
        let prefix = scope.prefix().max(&prefix[..]);
        let written = list(client, prefix, revision).await?;
        // Without that history, deletions go unnoticed.
        let earlier = match applied {
            0 => BTreeMap::new(),
            _ => list(client, prefix, applied).await.unwrap_or_default(),
        };
        pending.extend(earlier.into_keys().filter(|key| !written.contains_key(key)));
        pending.extend(written.into_iter().filter(|(_, at)| *at > applied).map(|(key, _)| key));
    }
    Ok(pending.into_iter().filter(|key| scope.contains(key)).collect())
}

/// The keys with `prefix` at `revision`, each with its last revision. Those with a lease belong to running clients, and are
/// left out.
async fn list(
    client: &Client,
    prefix: &[u8],
    revision: i64,
) -> Result<BTreeMap<Bytes, i64>, Error> {
    let (key, range_end) = prefix_range(prefix);
    // A read of keys alone omits their leases.
    let mut pages =
        Pages::new(client, RangeRequest { key, range_end, revision, ..Default::default() });
    let mut keys = BTreeMap::new();
    while let Some(page) = pages.next().await? {
        let settings = page.into_iter().filter(|kv| kv.lease == 0);
        // Copy the key, or it would keep the whole response in memory.
        keys.extend(settings.map(|kv| (Bytes::copy_from_slice(&kv.key), kv.mod_revision)));
    }
    Ok(keys)
}
