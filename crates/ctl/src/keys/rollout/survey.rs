//! The reporters that follow some keys, each with its status.

use std::collections::BTreeMap;
use std::sync::Once;

use bytes::Bytes;
use quorate_client::raw::prefix_range;
use quorate_client::rollout::{Report, Status, Turn};
use quorate_client::{Client, Error};
use quorate_proto::etcdserverpb::RangeRequest;
use tonic::Code;

use crate::client::range::prefix_end;
use crate::keys::path::{common_prefix, shared_prefix};
use crate::terminal::paint::{harmless, readable};

/// At most this many reporters of one kind are named. The others are counted.
pub(crate) const NAMED_MAX: usize = 20;

/// The keys whose reporters are of interest.
pub(crate) enum Scope {
    Prefix(Bytes),
    /// In ascending order.
    Keys(Vec<Bytes>),
    /// From `key` up to `end`, which is `\0` for no end.
    Range {
        key: Bytes,
        end: Bytes,
    },
}

impl Scope {
    /// The scope of `keys`, which may be in any order.
    pub(crate) fn of_keys(keys: impl IntoIterator<Item = Bytes>) -> Scope {
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable();
        Scope::Keys(keys)
    }

    /// The longest prefix of all keys.
    pub(crate) fn prefix(&self) -> &[u8] {
        match self {
            Scope::Prefix(prefix) => prefix,
            Scope::Keys(keys) => common_prefix(keys),
            Scope::Range { key, end } if *end == prefix_end(key) => key,
            Scope::Range { end, .. } if **end == *b"\0" => &[],
            Scope::Range { key, end } => shared_prefix(key, end),
        }
    }

    pub(super) fn contains(&self, wanted: &Bytes) -> bool {
        match self {
            Scope::Prefix(prefix) => wanted.starts_with(prefix),
            Scope::Keys(keys) => keys.binary_search(wanted).is_ok(),
            Scope::Range { key, end } => key <= wanted && (**end == *b"\0" || wanted < end),
        }
    }

    /// Whether a reporter that follows `followed` sees one of the keys.
    fn overlaps(&self, followed: &[u8]) -> bool {
        match self {
            Scope::Prefix(prefix) => prefix.starts_with(followed) || followed.starts_with(prefix),
            Scope::Keys(keys) => {
                let next = keys.get(keys.partition_point(|key| key < followed));
                next.is_some_and(|key| key.starts_with(followed))
            }
            Scope::Range { key, end } => {
                let first = followed.max(&key[..]);
                first.starts_with(followed) && (**end == *b"\0" || first < &end[..])
            }
        }
    }

    /// The current revision of the store.
    pub(crate) async fn revision(&self, client: &Client) -> Option<i64> {
        let key = match self {
            Scope::Prefix(prefix) => prefix_range(prefix).0,
            Scope::Keys(keys) => keys.first()?.clone(),
            Scope::Range { key, .. } => key.clone(),
        };
        let request = RangeRequest { key, count_only: true, ..RangeRequest::default() };
        Some(client.range(&request).await.ok()?.header?.revision)
    }

    /// Reads the current reports.
    pub(crate) async fn reports(&self, client: &Client) -> Result<Vec<Report>, Error> {
        self.reports_at(client, None).await
    }

    /// Reads the reports at `revision`. A reporter may follow a shorter prefix, so this uses the shortest that the user
    /// may read.
    pub(crate) async fn reports_at(
        &self,
        client: &Client,
        revision: Option<i64>,
    ) -> Result<Vec<Report>, Error> {
        let prefix = self.prefix();
        let mut read = read_reports(client, b"", revision).await;
        for end in 1..=prefix.len() {
            let is_boundary = end == prefix.len() || prefix[end - 1].is_ascii_punctuation();
            if is_boundary && read.as_ref().is_err_and(is_denied) {
                read = read_reports(client, &prefix[..end], revision).await;
                // A permission for the prefix that reporters follow is the usual one.
                let is_followed =
                    |reports: &Vec<Report>| reports.iter().any(|it| it.prefix == prefix[..end]);
                if read.as_ref().is_ok_and(|reports| !is_followed(reports)) {
                    warn_of_hidden(&prefix[..end]);
                }
            }
        }
        Ok(read?.into_iter().filter(|report| self.overlaps(&report.prefix)).collect())
    }
}

async fn read_reports(
    client: &Client,
    prefix: &[u8],
    revision: Option<i64>,
) -> Result<Vec<Report>, Error> {
    match revision {
        Some(revision) => client.reports_at(prefix, revision).await,
        None => client.reports(prefix).await,
    }
}

fn warn_of_hidden(visible: &[u8]) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        eprintln!(
            "Warning: reporters of a prefix shorter than {} are left out, because you may not read all of \
             quorate-reports:",
            readable(visible)
        );
    });
}

pub(crate) fn is_denied(error: &Error) -> bool {
    error.status().is_some_and(|status| status.code() == Code::PermissionDenied)
}

/// One reporter.
pub(crate) struct Row {
    pub(crate) report: Report,
    pub(crate) status: Status,
    /// Whether it holds a turn for settings that include the change in question.
    pub(crate) is_turn_for_change: bool,
    /// Whether it is behind for good, because it has applied later settings that lack the values of that change.
    pub(crate) has_skipped: bool,
}

impl Row {
    /// The name, without control characters.
    pub(crate) fn name(&self) -> String {
        readable(self.report.name.as_bytes())
    }

    /// Whether it has failed or died in a turn, for whichever change.
    pub(crate) fn has_stopped(&self) -> bool {
        // The turn may not show that yet, or on a busy prefix may show the next attempt already.
        let has_rejected = self.status == Status::Rejected && !self.is_retrying();
        self.report.turn.as_ref().is_some_and(|turn| turn.has_stopped() || has_rejected)
    }

    /// Whether that has happened with the change in question. After an earlier one, it is about to try this.
    pub(crate) fn has_stopped_at_change(&self) -> bool {
        self.has_stopped() && self.is_turn_for_change
    }

    /// Whether it has died in a turn, for whichever change.
    pub(crate) fn has_lost_turn(&self) -> bool {
        self.report.turn.as_ref().is_some_and(|turn| !turn.is_alive)
    }

    pub(crate) fn is_in_turn(&self) -> bool {
        self.report.turn.is_some() && !self.has_stopped()
    }

    pub(crate) fn takes_turns(&self) -> bool {
        self.report.record.as_ref().is_some_and(|record| record.takes_turns)
    }

    /// Whether it has failed with settings that include `revision`, without having run that revision before.
    pub(crate) fn speaks_against(&self, revision: i64) -> bool {
        let has_applied = self.report.record.as_ref().is_some_and(|it| it.revision >= revision);
        let has_failed =
            self.has_rejected(revision) || self.has_stopped_at_change() && !has_applied;
        has_failed && !self.report.is_given_up
    }

    fn is_retrying(&self) -> bool {
        self.report.record.as_ref().is_some_and(|record| record.is_retrying)
    }

    /// Whether its final outcome is still to come.
    pub(crate) fn is_pending(&self) -> bool {
        match self.status {
            Status::Behind => !self.has_skipped,
            Status::Rejected => self.is_retrying(),
            Status::Current | Status::Gone => false,
        }
    }

    /// Whether it has rejected settings that include `revision`, even if it has exited since.
    fn has_rejected(&self, revision: i64) -> bool {
        let record = self.report.record.as_ref();
        let has_error = record.is_some_and(|it| it.error.is_some() && it.seen.revision >= revision);
        self.status == Status::Rejected || self.status == Status::Gone && has_error
    }

    /// Whether it has gone back to its earlier settings, and tries the present ones only if an operator asks.
    pub(crate) fn has_reverted(&self) -> bool {
        self.status == Status::Rejected
            && self.report.record.as_ref().is_some_and(|it| it.is_reverted)
    }

    /// The last error, without control characters but line ends and tabs; empty if there is none.
    pub(crate) fn error(&self) -> String {
        let error = self.report.record.as_ref().and_then(|record| record.error.as_ref());
        let error = error.or_else(|| self.report.turn.as_ref()?.error.as_ref());
        error.map(|error| harmless(error.as_bytes())).unwrap_or_default()
    }
}

/// Indents all but the first line of a machine's `error`, so that none is mistaken for a line of this program.
pub(crate) fn indented(error: &str) -> String {
    Vec::from_iter(error.lines()).join("\n    ")
}

/// Reduces a machine's `error` to the step that has failed. The rest may quote a value.
fn hide_output(error: &mut String) {
    let is_step =
        ["the check failed at ", "the command failed at "].iter().any(|it| error.starts_with(it));
    let step = error.split_once(':').filter(|_| is_step).map_or("it has failed", |(step, _)| step);
    *error = format!("{step}; --keys-only leaves the reason out");
}

pub(crate) fn name_of(status: Status) -> &'static str {
    match status {
        Status::Current => "current",
        Status::Behind => "behind",
        Status::Rejected => "rejected",
        Status::Gone => "gone",
    }
}

/// The reporters of a [`Scope`].
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) rows: Vec<Row>,
}

impl Survey {
    /// Finds out who has applied the changes up to `revision`, or without one the current settings.
    pub(crate) async fn take(
        client: &Client,
        scope: &Scope,
        revision: Option<i64>,
    ) -> Result<Survey, Error> {
        let mut versions = BTreeMap::new();
        let mut rows = Vec::new();
        for report in scope.reports(client).await? {
            let status = |current| report.status(revision.unwrap_or(i64::MAX), current);
            let needs_version = status(None) == Status::Behind || report.turn.is_some();
            if needs_version && !versions.contains_key(&report.prefix) {
                let version = match client.version(&report.prefix).await {
                    // The writer of one key need not be permitted to read its neighbours.
                    Err(error) if is_denied(&error) && revision.is_some() => None,
                    version => Some(version?),
                };
                versions.insert(report.prefix.clone(), version);
            }
            let current = versions.get(&report.prefix).copied().flatten();
            let is_turn_for_change =
                report.turn.as_ref().is_some_and(|Turn { version, .. }| {
                    revision.is_some_and(|revision| revision <= version.revision)
                        || current.is_some_and(|current| version.is_same_as(current))
                });
            rows.push(Row {
                status: status(current),
                report,
                is_turn_for_change,
                has_skipped: false,
            });
        }
        Ok(Survey { rows })
    }

    /// Leaves out what the machines have printed.
    pub(crate) fn hide_output(&mut self) {
        for Row { report, .. } in &mut self.rows {
            let of_record = report.record.iter_mut().flat_map(|record| &mut record.error);
            of_record
                .chain(report.turn.iter_mut().flat_map(|turn| &mut turn.error))
                .for_each(hide_output);
        }
    }

    pub(crate) fn count(&self, status: Status) -> usize {
        self.rows.iter().filter(|row| row.status == status).count()
    }

    /// For example `4 current, 1 rejected`.
    pub(crate) fn summary(&self) -> String {
        let others = [Status::Behind, Status::Rejected, Status::Gone];
        let others = others.into_iter().filter(|status| self.count(*status) > 0);
        let part = |status| format!("{} {}", self.count(status), name_of(status));
        Vec::from_iter([Status::Current].into_iter().chain(others).map(part)).join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_overlaps_the_prefixes_that_have_one_of_its_keys() {
        let range = |key: &'static str, end: &'static str| Scope::Range {
            key: key.into(),
            end: end.into(),
        };
        let followed = ["/", "/a/", "/b/", "/b/y/", "/c/", "/d/"];
        let overlaps = |scope: Scope| followed.map(|prefix| scope.overlaps(prefix.as_bytes()));
        assert_eq!(overlaps(range("/b/x", "/c/")), [true, false, true, true, false, false]);
        assert_eq!(overlaps(range("/b/z", "\0")), [true, false, true, false, true, true]);
        assert_eq!(range("/b/", "/b0").prefix(), b"/b/");
        assert_eq!(range("/b/x", "/c/").prefix(), b"/");
        assert_eq!(range("/b/x", "\0").prefix(), b"");
    }
}
