//! The newest changes of a range of keys, with their times, authors and messages.
//!
//! ```text
//! ChangeList::new, ChangeList::step   find the changes in the index           read lock, each time
//! ChangeList::finish                  read their pairs from the storage       no lock
//! ```
//! The running time depends on the number of keys in the range, not on the length of the store's history. Each
//! page scans the whole range, so a page may be large.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};
use quorate_proto::quorate::operate::{
    Change, ListChangesRequest, ListWithMessagesResponse, RevisionMessage,
};
use quorate_storage::{Backend, StorageError};

use super::key_range::KeyRange;
use super::key_scan::KeyScan;
use crate::compact::pins::Pin;
use crate::mvcc::entry::Entry;
use crate::mvcc::record;
use crate::retention::Retention;
use crate::revision::Revision;
use crate::schema::damaged;
use crate::stamps::Author;
use crate::{State, records};

const DEFAULT_LIMIT: u32 = 100;
const LIMIT_MAX: u32 = 10_000;

/// The maximum size of the pairs, authors and messages in a response that has more than one change.
const PAGE_BYTES_MAX: usize = 2 << 20;

/// A list of changes that is being prepared.
#[derive(Debug)]
pub struct ChangeList {
    scan: KeyScan,
    newest: Newest,
    /// The changes for the response. Their events have not been read yet. The last step of the scan fills this list.
    page: Vec<(Change, Found)>,
    /// The messages of the revisions in `page`.
    messages: Vec<RevisionMessage>,
    /// See [`ListWithMessagesResponse::compact_revision`].
    incomplete_until: i64,
    pin: Pin,
}

/// Collects the newest changes before a revision.
#[derive(Debug)]
struct Newest {
    before: Revision,
    compact_revision: i64,
    retention: Arc<Retention>,
    limit: usize,
    /// The candidates, in no order. [`Newest::trim`] keeps their number below twice `limit + 1`.
    found: Vec<Found>,
    /// More than `limit` candidates are at least this new, so older changes are not needed.
    floor: Revision,
}

/// A change in the index.
#[derive(Debug, Clone, Copy)]
struct Found {
    revision: Revision,
    is_put: bool,
    previous: Option<Revision>,
    /// The size of the new pair plus that of the previous one.
    bytes: usize,
}

impl Newest {
    /// Adds the changes of `entry`. Returns the number of versions that were examined.
    fn add(&mut self, entry: &Entry) -> usize {
        let mut visited = 0;
        let compacted = self.compact_revision;
        let key = entry.key();
        let oldest = self.retention.oldest_kept(key, compacted).max(self.retention.purged(key));
        let survives = |at| entry.survives(at, compacted, oldest);
        let mut next = entry.version_at(self.before.main.max(oldest));
        while let Some(version) = next.take() {
            visited += 1;
            if version.main > oldest {
                next = entry.version_at(version.main - 1);
            }
            // Leave out the versions that the compaction removes, whether or not this member has physically deleted
            // them yet.
            let is_recent = version.main > compacted;
            let previous = next.filter(|it| it.is_permanent() || is_recent && it.is_live());
            if !is_recent && !entry.position(version.revision()).is_some_and(survives) {
                continue;
            }
            let found = Found {
                revision: version.revision(),
                is_put: version.is_live(),
                previous: previous.map(|previous| previous.revision()),
                bytes: version.len as usize + previous.map_or(0, |previous| previous.len as usize),
            };
            if found.revision < self.before && !self.push(found) {
                break;
            }
        }
        visited
    }

    /// Adds `found` to the candidates. Returns false if it is too old for the page.
    fn push(&mut self, found: Found) -> bool {
        if found.revision < self.floor {
            return false;
        }
        self.found.push(found);
        if self.found.len() == 2 * (self.limit + 1) {
            self.trim();
        }
        true
    }

    /// Keeps the newest `limit + 1` candidates. The extra one shows that there are more than `limit`.
    fn trim(&mut self) {
        self.found.select_nth_unstable_by_key(self.limit, |it| Reverse(it.revision));
        self.found.truncate(self.limit + 1);
        self.floor = self.found[self.limit].revision;
    }
}

impl ChangeList {
    /// Starts the list for `request`. Revisions that are written after this call are not included.
    pub fn new(state: &State, request: &ListChangesRequest) -> ChangeList {
        let mut before = Revision::first(state.revision() + 1);
        if request.before_revision > 0 {
            before =
                before.min(Revision { main: request.before_revision, sub: request.before_index });
        }
        let limit = if request.limit == 0 { DEFAULT_LIMIT } else { request.limit.min(LIMIT_MAX) };
        let compact_revision = state.compact_revision();
        ChangeList {
            scan: KeyScan::new(&request.key, &request.range_end),
            newest: Newest {
                before,
                compact_revision,
                retention: Arc::clone(&state.retention),
                limit: limit as usize,
                found: Vec::new(),
                floor: Revision::first(0),
            },
            page: Vec::new(),
            messages: Vec::new(),
            incomplete_until: state
                .horizon(KeyRange::new(&request.key, &request.range_end))
                .complete_from(),
            pin: state.pin_with_retained(compact_revision),
        }
    }

    /// Whether the list was started on `state`. False once a snapshot has replaced the state.
    pub fn belongs_to(&self, state: &State) -> bool {
        self.pin.belongs_to(&state.pins)
    }

    /// Scans more keys. Returns whether the list is complete.
    pub fn step(&mut self, state: &State) -> bool {
        let newest = &mut self.newest;
        let Ok(()) = self.scan.step(&state.index, |it| Ok::<_, Infallible>(1 + newest.add(it)));
        if !self.scan.is_done() {
            return false;
        }
        let mut bytes = 0;
        newest.found.sort_unstable_by_key(|it| Reverse(it.revision));
        for &found in newest.found.iter().take(newest.limit) {
            let revision = found.revision.main;
            let is_listed = self.messages.last().is_some_and(|it| it.revision == revision);
            let message = state.stamps.messages.get(revision).filter(|_| !is_listed);
            let change = stamped(state, found.revision);
            bytes += found.bytes + change.user.len() + message.map_or(0, str::len);
            if bytes > PAGE_BYTES_MAX && !self.page.is_empty() {
                break;
            }
            self.messages.extend(message.map(|it| RevisionMessage { revision, text: it.into() }));
            self.page.push((change, found));
        }
        true
    }

    /// The size of the response in memory, once the list is complete.
    pub fn bytes(&self) -> usize {
        let messages = self.messages.iter().map(|it| it.text.len());
        let changes = self.page.iter().map(|(change, found)| change.user.len() + found.bytes);
        self.page.len() * size_of::<Change>() + changes.chain(messages).sum::<usize>()
    }

    /// Reads the pairs. `backend` is the state's storage; no lock is needed. The response has no header.
    pub fn finish(self, backend: &dyn Backend) -> Result<ListWithMessagesResponse, StorageError> {
        let read = |revision| decode_record(records::read(backend, revision)?);
        let more = self.newest.found.len() > self.page.len();
        let changes = self.page.into_iter().map(|(change, found)| {
            let kind = if found.is_put { EventType::Put } else { EventType::Delete };
            let prev_kv = found.previous.map(read).transpose()?;
            let event = Event { r#type: kind.into(), kv: Some(read(found.revision)?), prev_kv };
            Ok(Change { event: Some(event), ..change })
        });
        let changes = changes.collect::<Result<_, StorageError>>()?;
        let compact_revision = self.incomplete_until;
        let messages = self.messages;
        Ok(ListWithMessagesResponse { header: None, changes, more, compact_revision, messages })
    }
}

/// The change at `revision` without its event.
fn stamped(state: &State, revision: Revision) -> Change {
    let (time_unix_ms, author) = state.stamps.get(revision.main).unwrap_or((0, Author::Anonymous));
    Change {
        revision: revision.main,
        index: revision.sub,
        time_unix_ms,
        user: if let Author::User(name) = author { name.to_owned() } else { String::new() },
        lease_expired: author == Author::LeaseExpiry,
        event: None,
    }
}

/// Decodes the key-value pair that a record holds. The pair shares the record's memory.
pub(super) fn decode_record(value: Bytes) -> Result<KeyValue, StorageError> {
    let pair = record::split_kind(&value).and_then(|_| KeyValue::decode(value.slice(1..)).ok());
    pair.ok_or_else(|| damaged("a record is malformed"))
}
