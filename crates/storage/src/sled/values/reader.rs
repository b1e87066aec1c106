//! The index of all live values, and reads. No lock is held during a read.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::{Bound, ControlFlow};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use super::format::{self, Extent, Id, Name};
use crate::sled::error::read_with_retries;
use crate::sled::manifest::invalid_data;
use crate::sled::segments::{Visit, log_damage};

/// The number of ids that a scan copies from the index at a time.
const SCAN_IDS: usize = 64;

/// A prefetch reads at most this much of a value, because the caller may not get to it.
const PREFETCH_BYTES_MAX: u32 = 128 * 1024;

/// An open value file. It stays readable after it was deleted.
pub(super) struct Handle {
    pub(super) name: Name,
    pub(super) file: File,
    /// Whether a value of this file could not be read.
    pub(super) is_damaged: AtomicBool,
}

/// Where a value is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Location {
    /// The file's key in [`Index::files`].
    pub(super) file: u32,
    pub(super) extent: Extent,
}

#[derive(Default)]
pub(super) struct Index {
    pub(super) locations: BTreeMap<Id, Location>,
    pub(super) files: BTreeMap<u32, Arc<Handle>>,
}

/// A long value that cannot be read.
#[derive(Debug, Clone)]
pub struct DamagedValue {
    /// Its key in the storage.
    pub key: Vec<u8>,
    /// The error of the read.
    pub problem: String,
    /// The file that makes each start verify the value.
    pub marker: PathBuf,
}

/// The value files, shared by the writer and all readers.
pub(crate) struct Values {
    pub(super) dir: PathBuf,
    pub(super) index: RwLock<Index>,
    pub(super) live_bytes: AtomicU64,
    is_damaged: AtomicBool,
    /// The damage that was confirmed when the store was opened.
    pub(crate) damaged_at_open: Vec<DamagedValue>,
}

impl Values {
    pub(super) fn new(dir: PathBuf) -> Values {
        Values {
            dir,
            index: RwLock::default(),
            live_bytes: AtomicU64::new(0),
            is_damaged: AtomicBool::new(false),
            damaged_at_open: Vec::new(),
        }
    }

    /// The disk space that the live values take.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes.load(Ordering::Relaxed)
    }

    /// Whether a value could not be read.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Whether `key` has a value. Reads no file.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        Id::of(key).is_some_and(|id| self.index.read().locations.contains_key(&id))
    }

    /// Asks the kernel to read the value of `key` into the page cache, if it is in a file.
    pub(crate) fn prefetch(&self, key: &[u8]) {
        let Some((handle, extent)) = Id::of(key).and_then(|id| self.locate(id)) else { return };
        let len = extent.len.min(PREFETCH_BYTES_MAX);
        // Ignore the error: this is only a hint.
        quorate_os::prefetch(&handle.file, extent.offset.into(), len.into()).ok();
    }

    /// Reads and verifies the value of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let Some(id) = Id::of(key) else { return Ok(None) };
        let Some((handle, extent)) = self.locate(id) else { return Ok(None) };
        format::decode(self.read_frame(&handle, id, extent)?).map(Some)
    }

    /// Visits the pairs with `start <= key < end`, in key order, until `visit` breaks.
    pub(crate) fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut Visit<'_>,
    ) -> io::Result<ControlFlow<()>> {
        let mut ids = self.ids_from(Bound::Included(Id::floor(start)));
        while let Some(&last) = ids.last() {
            for key in ids.iter().map(|id| id.key()).filter(|key| key[..] >= *start) {
                if key[..] >= *end {
                    return Ok(ControlFlow::Continue(()));
                }
                if self.get(&key)?.is_some_and(|value| visit(&key, &value).is_break()) {
                    return Ok(ControlFlow::Break(()));
                }
            }
            ids = self.ids_from(Bound::Excluded(last));
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Up to `SCAN_IDS` ids, starting at `from`.
    pub(super) fn ids_from(&self, from: Bound<Id>) -> Vec<Id> {
        let index = self.index.read();
        index.locations.range((from, Bound::Unbounded)).take(SCAN_IDS).map(|(id, _)| *id).collect()
    }

    pub(super) fn locate(&self, id: Id) -> Option<(Arc<Handle>, Extent)> {
        let index = self.index.read();
        let location = index.locations.get(&id)?;
        Some((Arc::clone(&index.files[&location.file]), location.extent))
    }

    /// Reads and verifies a frame. A failure is recorded as damage.
    pub(super) fn read_frame(
        &self,
        handle: &Handle,
        id: Id,
        extent: Extent,
    ) -> io::Result<Vec<u8>> {
        let mut frame = vec![0; extent.len as usize];
        let problem = match read_with_retries(&handle.file, &mut frame, extent.offset.into()) {
            Ok(()) if format::is_intact(id, &frame) => return Ok(frame),
            Ok(()) => "has a wrong checksum".to_owned(),
            Err(error) => format!("cannot be read: {error}"),
        };
        let path = handle.name.values_path(&self.dir);
        let text = format!("the value at offset {} of {} {problem}", extent.offset, path.display());
        Err(self.report_if_damage(handle, invalid_data(text)))
    }

    /// Marks the file as damaged if `error` is `InvalidData`, and returns `error`. Only the first damage is logged.
    pub(super) fn report_if_damage(&self, handle: &Handle, error: io::Error) -> io::Error {
        if error.kind() != io::ErrorKind::InvalidData {
            return error;
        }
        if !handle.is_damaged.swap(true, Ordering::Relaxed) {
            // Make the next start verify this file, because a start reads no values otherwise. If the marker is lost,
            // the damage is found again later.
            File::create(handle.name.suspect_path(&self.dir)).ok();
        }
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            log_damage(&error);
        }
        error
    }
}
