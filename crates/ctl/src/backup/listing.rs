//! Listings of buckets. A backup is known only by the names of its objects, but S3 servers differ in what they list:
//!
//! | a server that | is handled by |
//! |---|---|
//! | ends a page early without a continuation token | [`list`], which continues after the last name, or fails |
//! | lists an object only some time after its upload | [`RecentUploads`] for the writer. Readers wait |
//!
//! **Invariant:** a listing that the server has cut short is an error, never a shorter result.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use object_store::list::{PaginatedListOptions, PaginatedListResult};
use object_store::{ListResult, ObjectMeta};
use parking_lot::Mutex;

use crate::client::now;
use crate::duration;

/// The number of names in a full page of S3.
const PAGE_NAMES: usize = 1000;

/// The longest `--listing-lag`. It bounds the size of [`RecentUploads`].
const LAG_MAX: Duration = Duration::from_mins(15);

pub(crate) fn parse_lag(text: &str) -> Result<Duration, String> {
    let lag = duration::parse(text)?;
    if lag <= LAG_MAX { Ok(lag) } else { Err("expected at most 15m".to_owned()) }
}

/// What a listing says about an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) bytes: u64,
    /// When it was written, on the store's clock; 0 if the store does not list it yet.
    pub(crate) unix_ms: u64,
}

/// Objects by name.
pub(crate) type Listing = BTreeMap<String, Stored>;

pub(crate) fn listed(object: ObjectMeta) -> (String, Stored) {
    let unix_ms = u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0);
    (object.location.into(), Stored { bytes: object.size, unix_ms })
}

/// What the response for a page says in `IsTruncated`. `object_store` ignores that element, so our HTTP client attaches
/// this value to the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PageEnd {
    Complete,
    Truncated,
    Unstated,
}

impl PageEnd {
    /// Returns `None` if `body` is not a listing. Names cannot imitate an element, because XML escapes their `<`.
    pub(crate) fn of(body: &[u8]) -> Option<PageEnd> {
        let body = str::from_utf8(body).ok()?;
        let text_of = |name: &str| {
            let mut elements = body.split('<').filter_map(|element| element.split_once('>'));
            let found =
                elements.find(|(tag, _)| tag.split([' ', '\n', ':', '/']).any(|word| word == name));
            found.map(|(_, text)| text.trim().to_ascii_lowercase())
        };
        match text_of("IsTruncated").as_deref() {
            Some("false" | "0") => Some(PageEnd::Complete),
            Some("true" | "1") => Some(PageEnd::Truncated),
            _ => text_of("ListBucketResult").map(|_| PageEnd::Unstated),
        }
    }
}

/// Collects all pages of a listing. The names of folders end with a slash.
pub(crate) fn list(
    mut options: PaginatedListOptions,
    request: impl Fn(PaginatedListOptions) -> io::Result<PaginatedListResult>,
) -> io::Result<Listing> {
    let mut names = Listing::new();
    let mut tokens = BTreeSet::new();
    loop {
        let PaginatedListResult { result: page, page_token } = request(options.clone())?;
        // `object_store` reads any XML document as an empty page, even an error.
        let end = page.extensions.get::<PageEnd>().copied();
        let end = end.ok_or_else(|| io::Error::other("the server's response is not a listing"))?;
        let is_full = page.objects.len() + page.common_prefixes.len() >= PAGE_NAMES;
        // A server that ignores the offset sends the same page again.
        let offset = offset_after(&page)
            .filter(|next| options.offset.as_ref().is_none_or(|last| next > last));
        names.extend(
            page.common_prefixes.iter().map(|folder| (format!("{folder}/"), Stored::default())),
        );
        names.extend(page.objects.into_iter().map(listed));

        // A token that was used before would lead in a circle.
        let token = page_token.filter(|token| !token.is_empty());
        options.page_token = token.filter(|token| tokens.insert(token.clone()));
        if options.page_token.is_some() {
            continue;
        }
        match end {
            PageEnd::Complete if !is_full => return Ok(names),
            _ if offset.is_some() => options.offset = offset,
            PageEnd::Complete => return Ok(names),
            PageEnd::Unstated if !is_full => return Ok(names),
            PageEnd::Unstated | PageEnd::Truncated => {
                return Err(io::Error::other(
                    "the server sends only a part of the names; it must support ListObjectsV2. To restore, copy the \
                     objects to a directory with another tool",
                ));
            }
        }
    }
}

/// The `start-after` for the page after `page`. `None` if it is empty, or unsorted, so that an offset could skip names.
fn offset_after(page: &ListResult) -> Option<String> {
    let objects: Vec<String> = page.objects.iter().map(|it| it.location.to_string()).collect();
    // `0` follows `/` in ASCII, so this skips the contents of the folder.
    let folders: Vec<String> = page.common_prefixes.iter().map(|it| format!("{it}0")).collect();
    if !objects.is_sorted() || !folders.is_sorted() {
        return None;
    }
    objects.into_iter().chain(folders).max()
}

/// The objects that this process has uploaded within `--listing-lag`. They exist, whatever a listing says.
#[derive(Clone, Default)]
pub(crate) struct RecentUploads {
    pub(crate) lag: Duration,
    uploads: Arc<Mutex<BTreeMap<String, RecentUpload>>>,
}

struct RecentUpload {
    bytes: u64,
    /// When the bucket must list it.
    due: Instant,
}

impl RecentUploads {
    pub(crate) fn insert(&self, name: &str, bytes: u64) {
        let now = now();
        let mut uploads = self.uploads.lock();
        uploads.insert(name.to_owned(), RecentUpload { bytes, due: now + self.lag });
        uploads.retain(|_, upload| now < upload.due);
    }

    pub(crate) fn remove(&self, name: &str) {
        self.uploads.lock().remove(name);
    }

    /// The part of a listing of `prefix` that a bucket may still omit.
    pub(crate) fn list(&self, prefix: &str, options: &PaginatedListOptions) -> Listing {
        let now = now();
        let mut names = Listing::new();
        for (name, upload) in &*self.uploads.lock() {
            let Some(rest) = name.strip_prefix(prefix) else { continue };
            if upload.due <= now || options.offset.as_ref().is_some_and(|offset| name <= offset) {
                continue;
            }
            match rest.split_once('/').filter(|_| options.delimiter.is_some()) {
                Some((folder, _)) => names.insert(format!("{prefix}{folder}/"), Stored::default()),
                None => names.insert(name.clone(), Stored { bytes: upload.bytes, unix_ms: 0 }),
            };
        }
        names
    }
}
