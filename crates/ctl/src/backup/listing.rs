//! Listings of buckets and directories. A backup is known only by the names of its objects, but S3 servers differ in what they list:
//!
//! | a server that | is handled by |
//! |---|---|
//! | ends a page early without a continuation token | [`list`], which continues after the last name, or fails |
//! | lists an object only some time after its upload | [`RecentUploads`] for the writer. Readers wait |
//!
//! `object_store` refuses a whole listing for one name that it cannot represent, such as `a//b`. Such names are not
//! ours, so [`Page::read`] removes them from a bucket's response, and directories are read directly.
//!
//! **Invariant:** a listing that the server has cut short is an error, never a shorter result.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, io};

use object_store::list::{PaginatedListOptions, PaginatedListResult};
use object_store::path::Path as Key;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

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

/// Whether `object_store` can represent `name`, and leaves it as it is.
fn is_key(name: &str) -> bool {
    Key::parse(name).is_ok_and(|key| key.as_ref() == name)
}

/// The sorted names in `dir`, which need not exist.
pub(crate) fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    let entries: Vec<_> = match fs::read_dir(dir).and_then(Iterator::collect) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Vec::new(),
        entries => entries?,
    };
    let names = entries.iter().flat_map(|entry| entry.file_name().into_string());
    let mut names: Vec<_> = names.filter(|name| is_key(name)).collect();
    names.sort_unstable();
    Ok(names)
}

/// The complete files below `folder` of the backup in `dir`. Only wanted names are looked up, because that is slow on NFS.
pub(crate) fn files_below(
    dir: &Path,
    folder: &str,
    is_wanted: &dyn Fn(&str) -> bool,
) -> io::Result<Listing> {
    let mut files = Listing::new();
    for name in names_in(&dir.join(folder))? {
        let name = format!("{folder}/{name}");
        // `object_store` writes a file as `NAME#1`, and then renames it.
        if name.contains('#') || !is_wanted(&name) {
            continue;
        }
        let file = match fs::metadata(dir.join(&name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        if file.is_file() {
            let written = file.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
            files.insert(name, Stored { bytes: file.len(), unix_ms: written.as_millis() as u64 });
        } else if !folder.contains('/') {
            // A backup has two levels of folders.
            files.extend(files_below(dir, &name, is_wanted)?);
        }
    }
    Ok(files)
}

/// A response to `ListObjectsV2`.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ListBucketResult {
    #[serde(skip_serializing)]
    is_truncated: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_continuation_token: Option<String>,
    #[serde(default)]
    contents: Vec<Object>,
    #[serde(default)]
    common_prefixes: Vec<Folder>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Object {
    key: String,
    size: u64,
    last_modified: String,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Folder {
    prefix: String,
}

/// What [`list`] must know about a page, and `object_store` does not tell. Our HTTP client attaches it to the response.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    /// `None` if the server does not say.
    is_truncated: Option<bool>,
    is_full: bool,
    /// The `start-after` for the next page. `None` if this one is empty, or unsorted, so that an offset could skip names.
    next_offset: Option<String>,
}

impl Page {
    /// Also returns `body` without the names that `object_store` refuses. `None` if `body` is not a listing.
    pub(crate) fn read(body: &[u8]) -> Option<(Page, String)> {
        // Names may have bytes that XML forbids. Replace those by a character that makes the name foreign.
        #[expect(clippy::disallowed_methods, reason = "our own names are ASCII")]
        let body = String::from_utf8_lossy(body).replace("&#x0;", "&#x1;").replace("&#0;", "&#x1;");
        let mut result: ListBucketResult = quick_xml::de::from_str(&body).ok()?;
        let stated = result.is_truncated.as_ref().map(|text| text.trim().to_ascii_lowercase());
        let is_truncated = match stated.as_deref() {
            Some("false" | "0") => Some(false),
            Some("true" | "1") => Some(true),
            _ if body.contains("ListBucketResult") => None,
            _ => return None,
        };
        let objects = Vec::from_iter(result.contents.iter().map(|it| it.key.clone()));
        // `0` follows `/` in ASCII, so this offset skips the contents of the folder.
        let folders =
            Vec::from_iter(result.common_prefixes.iter().map(|it| format!("{}0", it.name())));
        let is_full = objects.len() + folders.len() >= PAGE_NAMES;
        let is_sorted = objects.is_sorted() && folders.is_sorted();
        let next_offset = objects.into_iter().chain(folders).max().filter(|_| is_sorted);

        result.contents.retain(|object| is_key(&object.key));
        result.common_prefixes.retain(|folder| is_key(folder.name()));
        Some((Page { is_truncated, is_full, next_offset }, quick_xml::se::to_string(&result).ok()?))
    }
}

impl Folder {
    fn name(&self) -> &str {
        self.prefix.strip_suffix('/').unwrap_or(&self.prefix)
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
        let PaginatedListResult { mut result, page_token } = request(options.clone())?;
        // `object_store` reads any XML document as an empty page, even an error.
        let Some(Page { is_truncated, is_full, next_offset }) = result.extensions.remove() else {
            return Err(io::Error::other("the server's response is not a listing"));
        };
        // A server that ignores the offset sends the same page again.
        let offset =
            next_offset.filter(|next| options.offset.as_ref().is_none_or(|last| next > last));
        for folder in result.common_prefixes {
            names.insert(format!("{folder}/"), Stored::default());
        }
        for object in result.objects {
            let unix_ms = u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0);
            names.insert(object.location.into(), Stored { bytes: object.size, unix_ms });
        }

        // A token that was used before would lead in a circle.
        let token = page_token.filter(|token| !token.is_empty());
        options.page_token = token.filter(|token| tokens.insert(token.clone()));
        if options.page_token.is_some() {
            continue;
        }
        match is_truncated {
            Some(false) if !is_full => return Ok(names),
            _ if offset.is_some() => options.offset = offset,
            Some(false) => return Ok(names),
            None if !is_full => return Ok(names),
            None | Some(true) => {
                return Err(io::Error::other(
                    "the server sends only a part of the names; it must support ListObjectsV2. To restore, copy the \
                     objects to a directory with another tool",
                ));
            }
        }
    }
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
