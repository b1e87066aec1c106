//! What files say about keys that they lack: a list has no further items, and null has no value.
//!
//! An import deletes the further items of a list. Any other key that contradicts the files may belong to somebody else,
//! so only `--prune` deletes it.

use std::collections::BTreeSet;

use bytes::Bytes;
use tonic::Code;

use super::plan::{Goal, Plan, Span, is_item, other_keys};
use crate::client::Client;
use crate::error::Error;
use crate::terminal::paint::{counted, readable};

/// The names in files that are more than one key. All include the prefix.
#[derive(Debug, Default)]
pub(crate) struct Shapes {
    /// For each list, what precedes the numbers of its items: `hosts/`, or `hosts[` in a `.properties` file.
    pub(super) lists: BTreeSet<Bytes>,
    /// The names at and below which the files have all keys: lists, null and empty mappings.
    pub(super) complete: BTreeSet<Bytes>,
    /// The names of the mappings with a number among their names, which may set single items of a list.
    pub(super) numbered: BTreeSet<Bytes>,
    /// The names of the other mappings, which are merged with the store.
    pub(super) mappings: BTreeSet<Bytes>,
}

impl Shapes {
    pub(super) fn extend(&mut self, other: &Shapes) {
        self.lists.extend(other.lists.iter().cloned());
        self.complete.extend(other.complete.iter().cloned());
        self.mappings.extend(other.mappings.iter().cloned());
        self.numbered.extend(other.numbered.iter().cloned());
    }

    pub(super) fn is_list(&self, name: &[u8]) -> bool {
        [b"/", b"["].iter().any(|opening| self.lists.contains(&[name, &opening[..]].concat()[..]))
    }

    pub(super) fn is_mapping(&self, name: &[u8]) -> bool {
        self.mappings.contains(name) || self.numbered.contains(name)
    }

    /// Describes the keys that contradict the files, but that `plan` keeps.
    pub(super) async fn contradictions(
        &self,
        client: &Client,
        goal: &Goal,
        plan: &Plan,
    ) -> Result<Option<String>, Error> {
        let created = plan.changes.iter().filter(|it| it.old.is_none()).flat_map(|it| &it.new);
        let is_kept = |span: &Span| !goal.prunes(&span.start);
        let complete =
            self.complete.iter().flat_map(|name| [Span::of_key(name), Span::below(name)]);
        let mut spans = Vec::from_iter(complete.filter(is_kept));
        let complete_count = spans.len();
        // Where the files have a value or a mapping, a first item shows that a list is stored.
        let non_lists = created.map(|kv| &kv.key).chain(&self.mappings);
        spans.extend(non_lists.map(|name| Span::first_item(name)).filter(is_kept));
        let mut others = match other_keys(client, &spans, plan).await {
            // Keys that the user may not read are not among their settings.
            Err(error) if is_denied(&error) => return Ok(None),
            others => others?,
        };
        for (keys, span) in others.iter_mut().zip(&spans).skip(complete_count) {
            let stem = &span.start[..span.start.len() - 1];
            keys.retain(|key| is_item(stem, key));
        }
        let found = BTreeSet::from_iter(others.into_iter().flatten());
        Ok(found.first().map(|first| {
            format!(
                "the files contradict {} that would stay, such as {}: they have null or another kind of value \
                 there. --prune deletes such keys",
                counted(found.len(), "key"),
                readable(first)
            )
        }))
    }
}

pub(super) fn is_denied(error: &Error) -> bool {
    matches!(error, Error::Rpc(status) if status.code() == Code::PermissionDenied)
}
