//! The requests that are kept to recognize retries. The requests of one log entry form a *page*, which is stored and
//! forgotten as a whole.
//!
//! ```text
//! page      <clock: varint> <request>*
//! request   <id: 16 bytes> <content: 16 bytes> <user: 4 bytes> <length: varint> <response>
//! ```
//! The number of kept requests and the size of their responses are both limited. For each of these limits, a user's
//! usage may not exceed the amount that is still free. So a single user can take at most half of a limit, which leaves
//! room for other users.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_data_model::RecentRequests;
use quorate_data_model::varint::{put_bytes, put_number};
use quorate_storage::{Backend, Batch, StorageError};

use super::response::Reader;
use super::{REQUEST_ID_SECONDS, RequestKey};
use crate::kv::write::KEPT_RESPONSE_BYTES_MAX;
use crate::schema::{self, StoredPair, damaged};

/// The memory of a request with a small response.
const REQUEST_BYTES: u64 = 200;

/// The maximum number of requests. Tests use lower limits.
pub(super) const REQUESTS_MAX: usize = if cfg!(test) { 1000 } else { 1_000_000 };

/// The maximum total size of the kept responses. Responses of up to `SMALL_RESPONSE_BYTES` do not count.
pub(super) const RESPONSES_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };

/// Responses up to this size are always kept. Every response without pairs is this small, except for the response to a
/// long Txn.
const SMALL_RESPONSE_BYTES: usize = 64;

/// A log entry stops dropping old pages once it has dropped this many requests. That is more than an entry usually
/// adds.
const FORGOTTEN_PER_ENTRY: usize = 4096;

/// A log entry also stops dropping old pages once it has dropped this many bytes. Even a removal needs disk space, and
/// the disk may be nearly full.
const FORGOTTEN_BYTES_PER_ENTRY: usize = 256 * 1024;

/// A response that would make its page larger than this is not kept, unless it has at most `SMALL_RESPONSE_BYTES`. This
/// limits the space that the storage needs to remove the page.
pub(super) const PAGE_BYTES_MAX: usize = if cfg!(test) { 200_000 } else { 1 << 20 };

/// Pages are stored in chunks of this size, for the same reason as [records](crate::records).
const CHUNK_BYTES: usize = 1024;

/// The requests with an id that were executed recently.
#[derive(Debug)]
pub(crate) struct Requests {
    places: RecentRequests<Place>,
    pages: VecDeque<Page>,
    /// The page of the entry that is being applied, with the entry's index.
    open: Option<(u64, Vec<u8>)>,
    next_sequence: u64,
    total: Usage,
    users: BTreeMap<[u8; 4], Usage>,
}

/// The location of a request: the log index of its page, and its position within the page.
#[derive(Debug)]
struct Place {
    index: u64,
    start: usize,
}

#[derive(Debug)]
struct Page {
    index: u64,
    bytes: Bytes,
    /// The sequence number of the page's last request, plus one.
    end_sequence: u64,
}

#[derive(Debug, Default, Clone, Copy)]
struct Usage {
    requests: usize,
    response_bytes: usize,
}

/// The number of bytes that `response` counts towards [`RESPONSES_BYTES_MAX`].
fn counted_bytes(response: &[u8]) -> usize {
    if response.len() <= SMALL_RESPONSE_BYTES { 0 } else { response.len() }
}

fn read_request<'a>(reader: &mut Reader<'a>) -> Option<(RequestKey, &'a [u8])> {
    let key = RequestKey { id: reader.array()?, content: reader.array()?, user: reader.array()? };
    Some((key, reader.bytes()?))
}

impl Page {
    fn chunks(&self) -> impl Iterator<Item = StoredPair> {
        (0..).zip(self.bytes.chunks(CHUNK_BYTES)).map(|(number, chunk)| {
            (schema::requests_key(self.index, number), self.bytes.slice_ref(chunk))
        })
    }
}

impl Requests {
    /// Loads the requests from the storage.
    pub(crate) fn read(backend: &dyn Backend) -> Result<Requests, StorageError> {
        let mut pages: BTreeMap<Option<u64>, Vec<u8>> = BTreeMap::new();
        let (start, end) = schema::requests_keys();
        backend.scan(start, end, &mut |key, chunk| {
            pages.entry(schema::requests_index(key)).or_default().extend_from_slice(chunk);
            ControlFlow::Continue(())
        })?;
        let mut requests = Requests {
            places: RecentRequests::new(u64::from(REQUEST_ID_SECONDS) * 1000),
            pages: VecDeque::new(),
            open: None,
            next_sequence: 0,
            total: Usage::default(),
            users: BTreeMap::new(),
        };
        for (index, page) in pages {
            let loaded = index.and_then(|index| requests.load_page(index, &page));
            loaded.ok_or_else(|| damaged("the responses to requests with an id are malformed"))?;
        }
        Ok(requests)
    }

    fn load_page(&mut self, index: u64, page: &[u8]) -> Option<()> {
        let mut reader = Reader(page);
        let time_ms = reader.number()?;
        while !reader.0.is_empty() {
            let (key, response) = read_request(&mut reader)?;
            self.add(key, response, index, time_ms);
        }
        self.close_page().map(drop)
    }

    /// Looks up the kept request that has the same id as `key`, and returns its key and its encoded response. Returns
    /// `None` if there is no such request, or if it has expired at `now_ms`.
    pub(super) fn get(&self, key: RequestKey, now_ms: u64) -> Option<(RequestKey, &[u8])> {
        let Place { index, start } = *self.places.get(&key.id, now_ms)?;
        let page: &[u8] = match &self.open {
            Some((open, bytes)) if *open == index => bytes,
            _ => &self.pages[self.pages.partition_point(|page| page.index < index)].bytes,
        };
        read_request(&mut Reader(&page[start..]))
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.total.requests as u64 * REQUEST_BYTES + self.total.response_bytes as u64
    }

    /// The memory that a request with `response` would add.
    pub(super) fn bytes_for(response: &[u8]) -> u64 {
        REQUEST_BYTES + counted_bytes(response) as u64
    }

    fn usage_of(&self, key: RequestKey) -> Usage {
        self.users.get(&key.user).copied().unwrap_or_default()
    }

    /// Whether the user of `key` may add a request.
    pub(super) fn has_room(&self, key: RequestKey) -> bool {
        self.usage_of(key).requests + self.total.requests < REQUESTS_MAX
    }

    /// Whether the user of `key` may add a response of `bytes`.
    pub(super) fn has_room_for_response(&self, key: RequestKey, bytes: usize) -> bool {
        let used_bytes = self.usage_of(key).response_bytes + self.total.response_bytes;
        let page_bytes = self.open.as_ref().map_or(0, |(_, page)| page.len());
        let fits =
            used_bytes + bytes <= RESPONSES_BYTES_MAX && page_bytes + bytes <= PAGE_BYTES_MAX;
        bytes <= SMALL_RESPONSE_BYTES || bytes <= KEPT_RESPONSE_BYTES_MAX && fits
    }

    /// Adds a request of the entry at `index`. It is stored by [`Requests::finish`].
    pub(super) fn add(&mut self, key: RequestKey, response: &[u8], index: u64, time_ms: u64) {
        let (_, page) = self.open.get_or_insert_with(|| {
            let mut page = Vec::new();
            put_number(&mut page, time_ms);
            (index, page)
        });
        let place = Place { index, start: page.len() };
        page.extend(key.id.iter().chain(&key.content).chain(&key.user));
        put_bytes(page, response);
        // Remove any earlier request with this id: it has expired, but may still be in the table.
        self.places.remove(&key.id);
        self.places.insert(key.id, self.next_sequence, time_ms, place);
        self.next_sequence += 1;
        for usage in [&mut self.total, self.users.entry(key.user).or_default()] {
            usage.requests += 1;
            usage.response_bytes += counted_bytes(response);
        }
    }

    fn close_page(&mut self) -> Option<&Page> {
        let (index, bytes) = self.open.take()?;
        let bytes = Bytes::from(bytes.into_boxed_slice());
        self.pages.push_back(Page { index, bytes, end_sequence: self.next_sequence });
        self.pages.back()
    }

    /// Adds the requests of the current entry to `batch`.
    pub(crate) fn finish(&mut self, batch: &mut Batch) {
        if let Some(page) = self.close_page() {
            page.chunks().for_each(|(key, chunk)| batch.put(key, chunk));
        }
    }

    /// Forgets some of the requests that are no longer recognized at `now_ms`.
    pub(crate) fn forget_old(&mut self, now_ms: u64, batch: &mut Batch) {
        let left_min = self.total.requests.saturating_sub(FORGOTTEN_PER_ENTRY);
        let mut bytes = 0;
        while self.total.requests > left_min
            && bytes < FORGOTTEN_BYTES_PER_ENTRY
            && self.places.has_old(now_ms)
            && let Some(page) = self.pages.pop_front()
        {
            page.chunks().for_each(|(key, _)| batch.remove(key));
            bytes += page.bytes.len();
            self.forget(&page);
        }
    }

    fn forget(&mut self, page: &Page) {
        while let Some((_, id)) = self.places.first().filter(|first| first.0 < page.end_sequence) {
            self.places.remove(&id);
        }
        let mut reader = Reader(&page.bytes);
        reader.number();
        while let Some((key, response)) = read_request(&mut reader) {
            let user = self.users.get_mut(&key.user).expect("its requests were counted");
            for usage in [&mut self.total, &mut *user] {
                usage.requests -= 1;
                usage.response_bytes -= counted_bytes(response);
            }
            if user.requests == 0 {
                self.users.remove(&key.user);
            }
        }
    }

    /// All pairs, as they are in the storage.
    pub(crate) fn stored(&self) -> impl Iterator<Item = StoredPair> {
        self.pages.iter().flat_map(Page::chunks)
    }
}
