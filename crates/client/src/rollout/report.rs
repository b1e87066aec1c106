//! Reads reports, and compares them with the settings.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use quorate_proto::etcdserverpb::RangeRequest;

use super::record::{Keys, ROOT, Record, Version};
use super::turn::{self, Held, SharedKeys, Turn};
use crate::client::Client;
use crate::error::Error;
use crate::key_value::{KeyValue, bytes};
use crate::pages::Pages;
use crate::range::prefix_range;
use crate::txn::{Compare, Op};

/// The stored report of one reporter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The prefix of its settings.
    pub prefix: Bytes,
    /// Its name.
    pub name: String,
    /// Whether its lease still exists.
    pub is_alive: bool,
    /// `None` if the record is malformed, describes the history from before a restore, or was deleted during a turn.
    pub record: Option<Record>,
    /// The turn that it holds.
    pub turn: Option<Turn>,
    /// Whether it waits for a turn.
    pub is_waiting: bool,
    /// Whether an operator has [given up](Client::give_up_on) on it.
    pub is_given_up: bool,
}

/// Whether the settings have arrived at a reporter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// It has applied them.
    Current,
    /// It has neither applied nor rejected them yet.
    Behind,
    /// It has rejected them; see [`Record::error`].
    Rejected,
    /// It has stopped, or cannot reach the cluster.
    Gone,
}

impl Report {
    /// Whether the reporter has applied all changes up to `revision`. If that revision did not change its prefix, only
    /// `current` can show so: the result of [`Client::version`] at that revision or later.
    pub fn status(&self, revision: i64, current: Option<Version>) -> Status {
        if !self.is_alive {
            return Status::Gone;
        }
        let Some(Record { revision: applied, seen, error, .. }) = &self.record else {
            return Status::Behind;
        };
        let is_latest = current.is_some_and(|current| seen.is_same_as(current));
        if seen.revision < revision && !is_latest {
            return Status::Behind;
        }
        let has_rejected_later_change = (revision..seen.revision).contains(applied);
        if error.is_none() || has_rejected_later_change {
            Status::Current
        } else {
            Status::Rejected
        }
    }
}

impl Client {
    /// Reads the reports for `prefix` and for all longer prefixes that begin with it.
    pub async fn reports(&self, prefix: impl AsRef<[u8]>) -> Result<Vec<Report>, Error> {
        let kvs = self.get_prefix([ROOT, prefix.as_ref()].concat()).await?.kvs;
        Ok(self.decode_reports(&kvs))
    }

    /// Like [`Client::reports`], at an earlier revision. Fails if that was compacted.
    pub async fn reports_at(
        &self,
        prefix: impl AsRef<[u8]>,
        revision: i64,
    ) -> Result<Vec<Report>, Error> {
        let (key, range_end) = prefix_range(&[ROOT, prefix.as_ref()].concat());
        let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
        let mut pages = Pages::new(self, request);
        let mut kvs = Vec::new();
        while let Some(page) = pages.next().await? {
            kvs.extend(page.into_iter().map(KeyValue::from));
        }
        Ok(self.decode_reports(&kvs))
    }

    fn decode_reports(&self, kvs: &[KeyValue]) -> Vec<Report> {
        let leased: HashSet<&[u8]> =
            kvs.iter().filter(|kv| kv.lease != 0).map(|kv| &kv.key[..]).collect();
        let stored: HashMap<&[u8], i64> =
            kvs.iter().map(|kv| (&kv.key[..], kv.mod_revision)).collect();
        // A wait must not fail in the moment between an operator's request and the reporter's reaction.
        let is_retry_due = |prefix: &[u8], written_at: i64| {
            stored.get(&SharedKeys::of(prefix).retry()[..]).is_some_and(|at| *at > written_at)
        };
        let waiting: HashSet<_> = kvs.iter().filter_map(turn::waiter).collect();
        let report = |prefix: &[u8], name: &str, record| {
            let keys = Keys::of(prefix, name);
            Report {
                prefix: bytes(prefix),
                name: name.to_owned(),
                is_alive: leased.contains(&keys.alive[..]),
                record,
                turn: None,
                is_waiting: waiting.contains(&(prefix, name.as_bytes())),
                is_given_up: stored.contains_key(&keys.given_up[..]),
            }
        };
        let mut reports = BTreeMap::new();
        for kv in kvs {
            let Some((prefix, name)) = Keys::split_record(&kv.key) else { continue };
            // Within one history, a record is newer than the revision that it describes.
            let mut record = Record::decode(&kv.value, self.cluster())
                .filter(|it| it.seen.revision < kv.mod_revision);
            if let Some(record) = record.as_mut().filter(|it| it.is_reverted) {
                record.is_retrying = is_retry_due(prefix, kv.mod_revision);
            }
            reports.insert(kv.key.clone(), report(prefix, name, record));
        }
        // A turn outlasts the record of its holder.
        for Held { prefix, name, mut turn, mod_revision, .. } in turn::all_held(kvs) {
            let holder = reports.entry(Keys::of(&prefix, &name).record);
            let holder = holder.or_insert_with(|| report(&prefix, &name, None));
            let is_reverted = holder.record.as_ref().is_some_and(|record| record.is_reverted);
            turn.is_retrying |=
                is_reverted && turn.error.is_some() && is_retry_due(&prefix, mod_revision);
            // If namesakes hold several turns, the one that stops the rollout matters.
            if !holder.turn.as_ref().is_some_and(Turn::has_stopped) {
                holder.turn = Some(turn);
            }
        }
        reports.into_values().collect()
    }

    /// Reads the current version of the keys that begin with `prefix`, without their values.
    pub async fn version(&self, prefix: impl AsRef<[u8]>) -> Result<Version, Error> {
        self.version_at(prefix, 0).await
    }

    /// Like [`Client::version`], at an earlier revision. Fails if that was compacted.
    pub async fn version_at(
        &self,
        prefix: impl AsRef<[u8]>,
        revision: i64,
    ) -> Result<Version, Error> {
        let (key, range_end) = prefix_range(prefix.as_ref());
        let request =
            RangeRequest { key, range_end, revision, keys_only: true, ..RangeRequest::default() };
        let mut pages = Pages::new(self, request);
        let mut version = Version::default();
        while let Some(page) = pages.next().await? {
            version.keys += page.len() as u64;
            version.revision =
                page.iter().map(|kv| kv.mod_revision).fold(version.revision, i64::max);
        }
        Ok(version)
    }

    /// Deletes the record of a reporter that is gone. Returns false, and deletes nothing, if it is alive. A turn
    /// that it holds stays until [`Client::give_up_on`].
    pub async fn forget(&self, report: &Report) -> Result<bool, Error> {
        let keys = Keys::of(&report.prefix, &report.name);
        let txn =
            self.txn().when(Compare::lease(keys.alive).equals(0)).then(Op::delete(keys.record));
        let txn = if report.is_given_up { txn.then(Op::delete(keys.given_up)) } else { txn };
        Ok(txn.commit().await?.succeeded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_follows_from_the_revision_or_from_the_current_version() {
        let status = |applied, seen, error: Option<&str>, wanted, keys| {
            let seen = Version { revision: seen, keys: 3 };
            let error = error.map(str::to_owned);
            let record = Some(Record { revision: applied, seen, error, ..Record::default() });
            let report = Report {
                prefix: "/".into(),
                name: "a".into(),
                is_alive: true,
                record,
                turn: None,
                is_waiting: false,
                is_given_up: false,
            };
            report.status(wanted, Some(Version { revision: 7, keys }))
        };
        assert_eq!(status(7, 7, None, 9, 3), Status::Current);
        assert_eq!(status(7, 7, None, 9, 2), Status::Behind, "a key was deleted");
        assert_eq!(status(5, 5, None, 5, 3), Status::Current, "later changes do not count");
        assert_eq!(status(5, 7, Some("bad"), 5, 3), Status::Current);
        assert_eq!(status(5, 7, Some("bad"), 7, 3), Status::Rejected);
        assert_eq!(status(7, 7, Some("bad"), 7, 3), Status::Rejected);
        assert_eq!(status(5, 6, Some("bad"), 7, 3), Status::Behind, "the error is outdated");
    }
}
