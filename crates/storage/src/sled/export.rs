//! Copies the files of a running store as they were after a particular commit. No leaf is decompressed.
//!
//! The writer flushes after that commit and captures an [`Image`]. The image consists of sled's metadata, the list of
//! used slots (the places in sled's files that hold leaves), and the lengths of all other files. The writer then
//! continues with later commits while the image is read block by block.
//!
//! **Invariant:** a slot does not change before the export has read it.
//! - A flush never writes to a slot that was in use after the previous flush; see `slots`.
//! - A flush may free slots that the export has not read yet. The writer copies these slots to memory after each flush,
//!   before it punches holes.
//! - sled flushes an unknown number of times when it is closed. So closing or reopening sled aborts all exports.
//!
//! Segments and value files are only appended to, and stay readable until the export ends.
//! They are read last, so the export of a large store depends on sled's files only during its first part.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak, mpsc};

use parking_lot::Mutex;

use super::block::{BLOCK_BYTES, FileBlock};
use super::layout::{DATABASE, MANIFEST, METADATA, SEGMENTS, SETTINGS, SLABS_DIR};
use super::manifest::{self, Manifest};
use super::segments::Segments;
use super::slots::{Slot, SlotMap};
use super::values::{KeptFiles, ValueExport};
use crate::StorageError;

/// An export fails if its in-memory copies of freed slots would exceed this size.
const PRESERVED_BYTES_MAX: u64 = 32 << 20;

/// Reads the files of a store in blocks, from which a [`FileImport`](super::FileImport) builds an identical store.
pub struct FileExport {
    captured: mpsc::Receiver<io::Result<SharedImage>>,
    image: Option<SharedImage>,
    kept: KeptFiles,
}

/// Asks the writer thread to capture an image. The writer sends the image to the waiting [`FileExport`] through this
/// channel.
pub(super) struct ExportRequest(mpsc::Sender<io::Result<SharedImage>>);

/// An image, or the reason why the image can no longer be read.
type SharedImage = Arc<Mutex<Result<Image, String>>>;

impl FileExport {
    pub(super) fn new() -> (FileExport, ExportRequest) {
        let (request, captured) = mpsc::channel();
        (FileExport { captured, image: None, kept: KeptFiles::new() }, ExportRequest(request))
    }

    /// Leaves out what the receiver has `kept` from an interrupted import.
    #[must_use]
    pub fn resuming(self, kept: KeptFiles) -> FileExport {
        FileExport { kept, ..self }
    }

    /// The next block; `None` at the end. The first call waits for a flush.
    ///
    /// # Errors
    /// If the disk fails, or too much was written since the export began. The store is not affected.
    pub fn next_block(&mut self) -> Result<Option<FileBlock>, StorageError> {
        self.read().map_err(|error| StorageError::new("copy the files of the state", error))
    }

    fn read(&mut self) -> io::Result<Option<FileBlock>> {
        let image = match &self.image {
            Some(image) => image,
            None => {
                let closed = |_| io::Error::other("the store is closed");
                self.image.insert(self.captured.recv().map_err(closed)??)
            }
        };
        // Hold the lock during the read, so that the writer cannot reuse the slots in the meantime.
        match &mut *image.lock() {
            Ok(image) => image.next_block(&self.kept),
            Err(reason) => Err(io::Error::other(reason.clone())),
        }
    }
}

/// The writer's list of running exports.
#[derive(Default)]
pub(super) struct Exports(Vec<Weak<Mutex<Result<Image, String>>>>);

impl Exports {
    /// Starts an export of `image`. The store must not have changed since the image was captured.
    pub(super) fn start(&mut self, request: ExportRequest, image: io::Result<Image>) {
        let image = image.map(|image| Arc::new(Mutex::new(Ok(image))));
        self.0.extend(image.iter().map(Arc::downgrade));
        // Ignore the error: the export may have been dropped in the meantime.
        request.0.send(image).ok();
    }

    /// Whether there is an export that reads sled's files.
    pub(super) fn is_active(&self) -> bool {
        self.0.iter().any(|image| image.strong_count() > 0)
    }

    /// If the last flush has freed slots that an export has not read yet, copies these slots to memory. Must be called
    /// after each flush.
    pub(super) fn preserve_freed_slots(&mut self, database_dir: &Path) {
        if !self.is_active() {
            return self.0.clear();
        }
        let slots = match SlotMap::read(database_dir) {
            Ok(slots) => slots,
            Err(error) => return self.abort(&error.to_string()),
        };
        self.0.retain(|shared| {
            let Some(shared) = shared.upgrade() else { return false };
            let mut shared = shared.lock();
            let Ok(image) = &mut *shared else { return false };
            match image.preserve(slots.used()) {
                Ok(()) => !image.unread_slots.is_empty(),
                Err(error) => {
                    *shared = Err(error.to_string());
                    false
                }
            }
        });
    }

    /// Makes all exports that still need sled's files fail with `reason`.
    pub(super) fn abort(&mut self, reason: &str) {
        for image in self.0.drain(..).filter_map(|image| image.upgrade()) {
            let mut image = image.lock();
            if image.as_ref().is_ok_and(|image| !image.unread_slots.is_empty()) {
                *image = Err(reason.to_owned());
            }
        }
    }
}

/// The parts of a store's files that an export has not read yet.
pub(super) struct Image {
    /// The small files, as they were captured.
    metadata: VecDeque<FileBlock>,
    /// In-memory copies of slots that were freed before the export had read them.
    preserved: VecDeque<FileBlock>,
    /// The path and slot size of each slab.
    slabs: Vec<(PathBuf, u64)>,
    unread_slots: BTreeSet<Slot>,
    segments: Vec<UnreadSegment>,
    values: ValueExport,
}

struct UnreadSegment {
    name: String,
    file: Arc<File>,
    range: Range<u64>,
}

impl Image {
    /// Captures the store in `dir`. It must have been flushed after commit `seq`, and not changed since.
    pub(super) fn capture(
        dir: &Path,
        seq: u64,
        segments: &Segments,
        values: ValueExport,
    ) -> io::Result<Image> {
        let database_dir = dir.join(DATABASE);
        let (listed, contents) = manifest::read_metadata_files(&database_dir)?;
        let mut metadata = VecDeque::new();
        let mut add = |name: String, content: Vec<u8>| {
            metadata.extend(FileBlock::split(name, 0, content.into()));
        };
        for (name, content) in contents {
            add(format!("{DATABASE}/{METADATA}/{name}"), content);
        }
        let settings = fs::read(database_dir.join(SETTINGS))?;
        add(format!("{DATABASE}/{SETTINGS}"), settings);
        add(MANIFEST.to_owned(), Manifest::new(seq, listed).encode().into_bytes());
        let (slabs, unread_slots) = SlotMap::read(&database_dir)?.into_used();
        let segments = segments.files().into_iter().map(|(name, file, bytes)| UnreadSegment {
            name: format!("{SEGMENTS}/{name}"),
            file,
            range: 0..bytes,
        });
        let segments = segments.collect();
        Ok(Image { metadata, preserved: VecDeque::new(), slabs, unread_slots, segments, values })
    }

    /// Returns the next block. Blocks that are held in memory come first, so that their memory is freed early.
    fn next_block(&mut self, kept: &KeptFiles) -> io::Result<Option<FileBlock>> {
        if let Some(block) = self.preserved.pop_front().or_else(|| self.metadata.pop_front()) {
            return Ok(Some(block));
        }
        if let Some((slab, first)) = self.unread_slots.pop_first() {
            let end_max = first + BLOCK_BYTES / self.slabs[slab].1;
            let mut end = first + 1;
            while end < end_max && self.unread_slots.remove(&(slab, end)) {
                end += 1;
            }
            return self.read_slots(slab, first..end).map(Some);
        }
        let Some(UnreadSegment { name, file, range }) = self.segments.last_mut() else {
            return self.values.next_block(kept);
        };
        let end = range.end.min(range.start + BLOCK_BYTES);
        let block = read_block(name.clone(), file, range.start..end)?;
        range.start = end;
        self.segments.pop_if(|segment| segment.range.is_empty());
        Ok(Some(block))
    }

    fn read_slots(&self, slab: usize, slots: Range<u64>) -> io::Result<FileBlock> {
        let (path, slot_bytes) = &self.slabs[slab];
        let name = format!("{DATABASE}/{SLABS_DIR}/{slot_bytes}");
        read_block(name, &File::open(path)?, slots.start * slot_bytes..slots.end * slot_bytes)
    }

    /// Copies a slot to memory if the export has not read it yet and it is no longer in `used`.
    fn preserve(&mut self, used: &BTreeSet<Slot>) -> io::Result<()> {
        let freed: Vec<Slot> = self.unread_slots.difference(used).copied().collect();
        let held = self.preserved.iter().map(|block| block.data.len() as u64);
        let added = freed.iter().map(|(slab, _)| self.slabs[*slab].1);
        if held.chain(added).sum::<u64>() > PRESERVED_BYTES_MAX {
            return Err(io::Error::other(TOO_MANY_CHANGES));
        }
        for (slab, slot) in freed {
            let block = self.read_slots(slab, slot..slot + 1)?;
            self.preserved.push_back(block);
            self.unread_slots.remove(&(slab, slot));
        }
        Ok(())
    }
}

/// The error message of an export that cannot keep up with the writer.
pub(super) const TOO_MANY_CHANGES: &str = "too much has changed since the copy began";

fn read_block(name: String, file: &File, range: Range<u64>) -> io::Result<FileBlock> {
    let len = usize::try_from(range.end - range.start).map_err(io::Error::other)?;
    let mut data = vec![0; len];
    file.read_exact_at(&mut data, range.start)?;
    Ok(FileBlock { name, offset: range.start, data: data.into() })
}

#[cfg(test)]
mod tests;
