//! Whether a change is the only one since the settings that all reporters last ran. Only then is it known to be the cause
//! of a rejection, and undoing it returns to settings that work.

use std::collections::{BTreeMap, HashSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_client::raw::{Pages, prefix_range};
use quorate_client::rollout::{Report, Status, Version};
use quorate_client::{Client, Error};
use quorate_proto::etcdserverpb::RangeRequest;

use super::survey::Scope;
use crate::keys::diff::Difference;
use crate::terminal::paint::readable;

/// What a command has written.
pub(crate) struct Change<'a> {
    /// The new states need only their keys and values.
    pub(crate) differences: &'a [Difference],
    /// From the first revision of the command to its last.
    pub(crate) revisions: RangeInclusive<i64>,
}

/// The reporters and their settings just before a change. A long rollout can outlast the history, so this is read first.
pub(crate) struct Baseline {
    scope: Scope,
    /// The reporters that count: not those that were gone without a turn, given up on, or still starting.
    reports: Vec<Report>,
    /// The version of each prefix that they follow.
    versions: BTreeMap<Bytes, Version>,
}

impl Baseline {
    pub(crate) async fn read(client: &Client, change: &Change<'_>) -> Result<Baseline, Error> {
        let revision = change.revisions.start() - 1;
        let scope = Scope::of_keys(change.differences.iter().map(|it| it.key().to_vec().into()));
        let mut reports = scope.reports_at(client, Some(revision)).await?;
        reports.retain(|report| {
            let has_outcome = report.record.as_ref().is_some_and(|it| it.seen.revision >= 0);
            !report.is_given_up && (report.turn.is_some() || report.is_alive && has_outcome)
        });
        let mut versions = BTreeMap::new();
        for report in &reports {
            if !versions.contains_key(&report.prefix) {
                let version = client.version_at(&report.prefix, revision).await?;
                versions.insert(report.prefix.clone(), version);
            }
        }
        Ok(Baseline { scope, reports, versions })
    }

    /// Why `change` must not be undone; `None` if it is the only one.
    pub(crate) async fn objection(
        &self,
        client: &Client,
        change: &Change<'_>,
    ) -> Result<Option<String>, Error> {
        if self.reports.is_empty() {
            return Ok(Some("no reporter had run the settings before it".to_owned()));
        }
        for (prefix, before) in &self.versions {
            if let Some(other) = other_change(client, prefix, *before, change).await? {
                return Ok(Some(format!("{other}, and may be the cause")));
            }
        }
        let current = self.scope.reports(client).await?;
        let current = BTreeMap::from_iter(current.iter().map(|it| ((&it.prefix, &it.name), it)));
        let lags = |earlier: &&Report| {
            let before = self.versions[&earlier.prefix];
            // One that has left runs nothing.
            let Some(now) = current.get(&(&earlier.prefix, &earlier.name)) else { return false };
            let applied = |report: &Report| report.record.as_ref().map_or(0, |it| it.revision);
            let has_caught_up = applied(now) > applied(earlier)
                && (before.revision..*change.revisions.start()).contains(&applied(now));
            earlier.status(i64::MAX, Some(before)) != Status::Current && !has_caught_up
        };
        Ok(self.reports.iter().find(lags).map(|report| {
            let name = readable(report.name.as_bytes());
            format!("{name} has not run the settings before it, so these may fail, too")
        }))
    }
}

/// Describes a change below `prefix`, other than `change`, since it had the version `before`.
async fn other_change(
    client: &Client,
    prefix: &[u8],
    before: Version,
    change: &Change<'_>,
) -> Result<Option<String>, Error> {
    let own = Vec::from_iter(change.differences.iter().filter(|it| it.key().starts_with(prefix)));
    let written: HashSet<&[u8]> = own.iter().map(|it| it.key()).collect();
    let (key, range_end) = prefix_range(prefix);
    let request = RangeRequest { key, range_end, keys_only: true, ..RangeRequest::default() };
    let mut pages = Pages::new(client, request);
    let mut count = 0;
    while let Some(page) = pages.next().await? {
        count += page.len();
        for kv in page.iter().filter(|kv| kv.mod_revision >= *change.revisions.start()) {
            if !written.contains(&kv.key[..]) || !change.revisions.contains(&kv.mod_revision) {
                let key = readable(&kv.key);
                return Ok(Some(format!("revision {} has also changed {key}", kv.mod_revision)));
            }
        }
    }
    let replaced = own.iter().filter(|it| it.old.is_some()).count();
    let stored = own.iter().filter(|it| it.new.is_some()).count();
    let is_complete = (count + replaced) as u64 == before.keys + stored as u64;
    Ok((!is_complete)
        .then(|| format!("a later revision has deleted a key of {}", readable(prefix))))
}
