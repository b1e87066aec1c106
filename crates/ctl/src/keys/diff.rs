//! Compares keys at two revisions, and prints their differences.
//!
//! Both revisions are read in parallel, sorted by key and without values. Values are fetched only for keys that have
//! changed, so a large store with few changes is compared quickly.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::Write;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};
use serde_json::{Value, json};
use similar::{ChangeTag, TextDiff};

use super::past::Source;
use crate::client::Client;
use crate::client::pages::{KEYS_PER_TXN, Pages};
use crate::client::range::key_range;
use crate::error::Error;
use crate::terminal::paint::{self, Paint, counted, harmless, readable};

/// Number of unchanged lines printed around a change.
const CONTEXT_LINES: usize = 3;

/// Names per page of a comparison. Pages are large because the server counts the rest of the range for each one, which
/// takes a scan at an earlier revision.
const PAGE_NAMES: i64 = 10_000;

/// A key that differs between two revisions. At least one side has it.
pub(crate) struct Difference {
    /// The key before the change; `None` if the key was created. If the old state was compacted, only the field `key`
    /// is set, and the revisions are 0.
    pub(crate) old: Option<KeyValue>,
    /// The key after the change; `None` if the key was deleted.
    pub(crate) new: Option<KeyValue>,
}

impl Difference {
    /// The difference that `event` makes. The event must include `prev_kv`, unless the key's previous state was
    /// compacted.
    pub(crate) fn of_event(event: &Event) -> Difference {
        let kv = event.kv.clone().unwrap_or_default();
        let is_put = event.r#type() == EventType::Put;
        let existed = !is_put || kv.version > 1;
        let compacted = || KeyValue { key: kv.key.clone(), ..KeyValue::default() };
        let old = event.prev_kv.clone().or_else(|| existed.then(compacted));
        Difference { old, new: is_put.then_some(kv) }
    }

    fn is_old_compacted(&self) -> bool {
        self.old.as_ref().is_some_and(|old| old.mod_revision == 0)
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.old.as_ref().or(self.new.as_ref()).map_or(&[], |kv| &kv.key)
    }

    /// `created`, `changed` or `deleted`.
    pub(crate) fn kind(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "created",
            (_, None) => "deleted",
            _ => "changed",
        }
    }
}

/// The differences of a prefix between two revisions.
pub(crate) struct Comparison<'a> {
    client: &'a Client,
    source: Source,
    before: Side<'a>,
    after: Side<'a>,
    /// Differences that were found ahead, so that their values could be fetched together.
    found: VecDeque<Difference>,
}

impl<'a> Comparison<'a> {
    /// Starts to compare the revisions `old` and `new`. The latter is 0 for the current one.
    pub(crate) async fn start(
        client: &'a Client,
        prefix: &OsString,
        old: i64,
        new: i64,
    ) -> Result<Self, Error> {
        let (key, range_end) = key_range(prefix, None, true, false);
        let keys = RangeRequest { key, range_end, keys_only: true, ..RangeRequest::default() };
        let at = |revision| RangeRequest { revision, limit: PAGE_NAMES, ..keys.clone() };
        // Read both sides from one source, or keys with a lease would seem to differ.
        let source = Source::find(client, &at(if new == 0 { old } else { old.min(new) })).await?;
        let mut after = Side::new(source.pages(client, at(new)));
        // Read the first page of the new side now. If no second revision was given, this read fixes it at the current
        // revision.
        after.peek().await?;
        let before = Side::new(source.pages(client, at(old)));
        Ok(Self { client, source, before, after, found: VecDeque::new() })
    }

    /// The newer of the two revisions.
    pub(crate) fn new_revision(&self) -> i64 {
        self.after.pages.revision()
    }

    /// The next key that differs.
    pub(crate) async fn next(&mut self, keys_only: bool) -> Result<Option<Difference>, Error> {
        let Self { client, source, before, after, found } = self;
        if found.is_empty() {
            while found.len() < KEYS_PER_TXN
                && let Some(difference) = next(before, after).await?
            {
                found.push_back(difference);
            }
            if !keys_only {
                let old = found.iter_mut().flat_map(|it| &mut it.old).collect();
                fetch(client, *source, old, before.pages.revision()).await?;
                let new = found.iter_mut().flat_map(|it| &mut it.new).collect();
                fetch(client, *source, new, after.pages.revision()).await?;
            }
        }
        Ok(found.pop_front())
    }
}

/// The keys at one revision, sorted.
struct Side<'a> {
    pages: Pages<'a>,
    page: std::vec::IntoIter<KeyValue>,
}

impl<'a> Side<'a> {
    fn new(pages: Pages<'a>) -> Self {
        Self { pages, page: Vec::new().into_iter() }
    }

    async fn peek(&mut self) -> Result<Option<&KeyValue>, Error> {
        if self.page.as_slice().is_empty()
            && let Some(page) = self.pages.next().await?
        {
            self.page = page.into_iter();
        }
        Ok(self.page.as_slice().first())
    }
}

/// Finds the next key that differs.
async fn next(before: &mut Side<'_>, after: &mut Side<'_>) -> Result<Option<Difference>, Error> {
    loop {
        let old = before.peek().await?;
        let new = after.peek().await?;
        let (takes_old, takes_new) = match (old, new) {
            (None, None) => return Ok(None),
            (Some(old), Some(new)) => (old.key <= new.key, new.key <= old.key),
            (old, new) => (old.is_some(), new.is_some()),
        };
        let is_same = takes_old
            && takes_new
            && old.map(|kv| kv.mod_revision) == new.map(|kv| kv.mod_revision);
        let old = takes_old.then(|| before.page.next()).flatten();
        let new = takes_new.then(|| after.page.next()).flatten();
        if !is_same {
            return Ok(Some(Difference { old, new }));
        }
    }
}

/// Fills in the values of `pairs` by reading their keys at `revision`.
async fn fetch(
    client: &Client,
    source: Source,
    pairs: Vec<&mut KeyValue>,
    revision: i64,
) -> Result<(), Error> {
    let keys = Vec::from_iter(pairs.iter().map(|kv| kv.key.clone()));
    for (kv, whole) in pairs.into_iter().zip(source.read_keys(client, &keys, revision).await?) {
        if let Some(whole) = whole {
            *kv = whole;
        }
    }
    Ok(())
}

/// How many keys the differences create, change and delete.
pub(crate) fn summary(differences: &[Difference]) -> String {
    let count = |kind| differences.iter().filter(|it| it.kind() == kind).count();
    let [created, changed, deleted] = ["created", "changed", "deleted"].map(count);
    format!("{created} to create, {changed} to change, {deleted} to delete")
}

/// One difference as JSON.
pub(crate) fn describe(difference: &Difference) -> Value {
    let side = |kv: &KeyValue| {
        json!({
            "value": STANDARD.encode(&kv.value),
            "mod_revision": kv.mod_revision,
            "version": kv.version,
            "lease": kv.lease,
        })
    };
    json!({
        "key": STANDARD.encode(difference.key()),
        "name": readable(difference.key()),
        "kind": difference.kind(),
        "old": difference.old.as_ref().filter(|_| !difference.is_old_compacted()).map(side),
        "new": difference.new.as_ref().map(side),
    })
}

/// Writes the differences, or only their kinds and keys.
pub(crate) fn show_all(
    differences: &[Difference],
    keys_only: bool,
    out: &mut dyn Write,
) -> Result<(), Error> {
    differences.iter().try_for_each(|difference| match keys_only {
        true => Ok(writeln!(out, "{} {}", difference.kind(), readable(difference.key()))?),
        false => show(difference, out),
    })
}

/// Writes one difference in the format of `diff -u`.
pub(crate) fn show(difference: &Difference, out: &mut dyn Write) -> Result<(), Error> {
    let is_painted = paint::is_wanted();
    let name = readable(difference.key());
    let head = |kv: &Option<KeyValue>| match kv {
        // A key that `import` is about to write has no revision yet.
        Some(kv) if kv.mod_revision == 0 => name.clone(),
        Some(kv) => format!("{name}\trevision {}", kv.mod_revision),
        None => "/dev/null".to_owned(),
    };
    let is_compacted = difference.is_old_compacted();
    let before = if is_compacted { format!("{name}\tcompacted") } else { head(&difference.old) };
    writeln!(out, "{}", Paint::Bad.on(&format!("--- {before}"), is_painted))?;
    writeln!(out, "{}", Paint::Good.on(&format!("+++ {}", head(&difference.new)), is_painted))?;
    let bytes = |kv: &Option<KeyValue>| kv.as_ref().map(|kv| kv.value.clone()).unwrap_or_default();
    let old = bytes(&difference.old);
    let new = bytes(&difference.new);
    let (Ok(old), Ok(new)) = (str::from_utf8(&old), str::from_utf8(&new)) else {
        let old = old.len();
        let new = new.len();
        if is_compacted {
            writeln!(out, "The value is not text: {}", counted(new, "byte"))?;
        } else {
            writeln!(out, "The values are not text: {} before, {new} after", counted(old, "byte"))?;
        }
        return Ok(());
    };
    // Most values have no final newline. So mention a missing one only if exactly one of the two values has it.
    let tells_end =
        !old.is_empty() && !new.is_empty() && old.ends_with('\n') != new.ends_with('\n');
    let lines = TextDiff::from_lines(old, new);
    for hunk in lines.unified_diff().context_radius(CONTEXT_LINES).iter_hunks() {
        writeln!(out, "{}", Paint::Faint.on(&hunk.header().to_string(), is_painted))?;
        for change in hunk.iter_changes() {
            let line = harmless(change.value().as_bytes());
            let line = line.trim_end_matches('\n');
            let line = match change.tag() {
                ChangeTag::Delete => Paint::Bad.on(&format!("-{line}"), is_painted),
                ChangeTag::Insert => Paint::Good.on(&format!("+{line}"), is_painted),
                ChangeTag::Equal => format!(" {line}"),
            };
            writeln!(out, "{line}")?;
            if tells_end && change.missing_newline() {
                writeln!(out, "\\ No newline at end of file")?;
            }
        }
    }
    Ok(())
}
