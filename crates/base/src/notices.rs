//! *Notices*: what a member has seen that needs an operator, how serious that is, and the next step.
//!
//! The server's `notices` module finds them, and posts them on the member's [`Board`]. The log, the metrics, systemd,
//! `quoratectl` and the console all show what is there. Nothing else reads it, so a notice changes neither health nor
//! elections.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
pub use quorate_proto::quorate::operate::Notice;
use quorate_tasks::clock;
use serde::{Deserialize, Serialize};

/// A notice as a member knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Finding {
    /// See [`Notice::kind`].
    pub kind: String,
    /// Tells findings of one kind apart. A finding lasts for as long as its kind and subject do, whatever its text is.
    #[serde(skip)]
    pub subject: String,
    /// See [`Notice::is_critical`].
    pub is_critical: bool,
    /// See [`Notice::fails_health_check`].
    pub fails_health_check: bool,
    /// What was seen.
    pub text: String,
    /// Follows the text for root and in the log. Only this part may name clients.
    pub text_for_root: String,
    /// The next step.
    pub remedy: String,
    /// See [`Notice::command`].
    pub command: String,
    /// For how long the finding must have lasted before it counts, because ordinary events cause it, too.
    #[serde(skip)]
    pub delay: Duration,
}

impl Finding {
    /// What a client may know about it.
    pub fn to_notice(&self, is_root: bool) -> Notice {
        let Finding { kind, is_critical, fails_health_check, text, remedy, command, .. } =
            self.clone();
        let text = if is_root { text + &self.text_for_root } else { text };
        Notice { kind, is_critical, fails_health_check, text, remedy, command }
    }
}

/// A group of findings that are determined together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Why the member waits for its cluster.
    Waiting,
    /// Why it serves only its status.
    Restriction,
    /// Why it has no leader.
    Leader,
    /// Its health, and the other members.
    Cluster,
    /// Limits, certificates, backups, settings and files.
    Upkeep,
}

/// The current findings of a member.
#[derive(Debug, Default)]
pub struct Board(Mutex<BTreeMap<Source, Vec<Posted>>>);

#[derive(Debug)]
struct Posted {
    finding: Finding,
    since: Instant,
    /// Whether its delay has passed.
    counts: bool,
}

impl Board {
    /// Replaces the findings of `source`, and logs those that begin to count and those that end.
    pub fn post(&self, source: Source, findings: Vec<Finding>) {
        self.post_at(clock::now(), source, findings);
    }

    fn post_at(&self, now: Instant, source: Source, findings: Vec<Finding>) {
        let mut sources = self.0.lock();
        let mut ended = sources.remove(&source).unwrap_or_default();
        let mut current = Vec::new();
        for finding in findings {
            let is_same = |old: &mut Posted| {
                old.finding.kind == finding.kind && old.finding.subject == finding.subject
            };
            let old = ended.extract_if(.., is_same).next();
            let since = old.as_ref().map_or(now, |old| old.since);
            let has_counted = old.is_some_and(|old| old.counts);
            let counts = has_counted || now >= since + finding.delay;
            if counts && !has_counted {
                tracing::warn!(notice = finding.kind, "{}", Sentences(&finding.to_notice(true)));
            }
            current.push(Posted { finding, since, counts });
        }
        for Posted { finding, .. } in ended.iter().filter(|posted| posted.counts) {
            tracing::info!(notice = finding.kind, "no longer reported: {}", finding.text);
        }
        sources.insert(source, current);
    }

    /// The findings that count, the critical ones first.
    pub fn findings(&self) -> Vec<Finding> {
        let sources = self.0.lock();
        let counted = sources.values().flatten().filter(|posted| posted.counts);
        let mut findings = Vec::from_iter(counted.map(|posted| posted.finding.clone()));
        findings.sort_by_key(|finding| !finding.is_critical);
        findings
    }
}

/// Displays a notice with its remedy, in one line.
#[derive(Debug)]
pub struct Sentences<'n>(pub &'n Notice);

impl fmt::Display for Sentences<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Notice { text, remedy, command, .. } = self.0;
        f.write_str(text)?;
        if !remedy.is_empty() {
            write!(f, ". {remedy}")?;
        }
        if !command.is_empty() {
            write!(f, " `{command}`")?;
        }
        Ok(())
    }
}

/// A notice, and the members that report it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Reported {
    /// The names of the members, in ascending order.
    pub members: Vec<String>,
    /// The notice.
    #[serde(flatten, with = "NoticeFields")]
    pub notice: Notice,
}

#[derive(Serialize)]
#[serde(remote = "Notice")]
struct NoticeFields {
    kind: String,
    is_critical: bool,
    fails_health_check: bool,
    text: String,
    remedy: String,
    command: String,
}

impl fmt::Display for Reported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.members.join(", "), Sentences(&self.notice))
    }
}

/// Combines the notices of several members, which are given by name. Each notice occurs once, the critical ones first.
pub fn merge(members: impl IntoIterator<Item = (String, Vec<Notice>)>) -> Vec<Reported> {
    let mut members = Vec::from_iter(members);
    members.sort_by(|(one, _), (other, _)| one.cmp(other));
    let mut merged: Vec<Reported> = Vec::new();
    for (name, notices) in members {
        for notice in notices {
            match merged.iter_mut().find(|known| known.notice == notice) {
                Some(known) if known.members.contains(&name) => {}
                Some(known) => known.members.push(name.clone()),
                None => merged.push(Reported { members: vec![name.clone()], notice }),
            }
        }
    }
    merged.sort_by_key(|reported| !reported.notice.is_critical);
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_secs(3);

    fn finding(subject: &str, text: &str) -> Finding {
        let subject = subject.to_owned();
        Finding { subject, text: text.to_owned(), delay: DELAY, ..Finding::default() }
    }

    #[test]
    fn finding_counts_once_it_has_lasted_without_a_break() {
        let board = Board::default();
        let start = clock::now();
        let post = |after: Duration, findings: &[Finding]| {
            board.post_at(start + after, Source::Cluster, findings.to_vec());
            Vec::from_iter(board.findings().into_iter().map(|finding| finding.text))
        };
        assert!(post(Duration::ZERO, &[finding("m2", "refused"), finding("m3", "")]).is_empty());
        assert!(post(DELAY / 2, &[finding("m2", "refused")]).is_empty());
        assert_eq!(post(DELAY, &[finding("m2", "timed out"), finding("m3", "")]), ["timed out"]);
        board.post(Source::Upkeep, Vec::new());
        assert_eq!(board.findings().len(), 1, "another source does not end it");
        assert!(post(DELAY, &[]).is_empty());
    }

    #[test]
    fn only_root_gets_names() {
        let finding = Finding { text_for_root: ": ann".to_owned(), ..finding("", "a client") };
        assert_eq!(finding.to_notice(true).text, "a client: ann");
        assert_eq!(finding.to_notice(false).text, "a client");
    }

    #[test]
    fn equal_notices_are_merged_and_critical_ones_come_first() {
        let slow = Notice { text: "slow".to_owned(), ..Notice::default() };
        let full = Notice { text: "full".to_owned(), is_critical: true, ..Notice::default() };
        let members = [("m2", vec![slow.clone(), full]), ("m1", vec![slow])];
        let merged = merge(members.map(|(name, notices)| (name.to_owned(), notices)));
        let lines = Vec::from_iter(merged.iter().map(Reported::to_string));
        assert_eq!(lines, ["m2: full", "m1, m2: slow"]);
        assert_eq!(serde_json::json!(merged[1])["text"], "slow");
    }
}
