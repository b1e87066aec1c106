//! Reads the value files as they were at a flush, in blocks. Live values are verified, so that damage does not spread.

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;

use super::file::{self, ValueFile};
use super::format::{self, CatalogEntry, Extent, Id};
use super::import::KeptFiles;
use super::reader::{Handle, Values};
use crate::sled::block::{BLOCK_BYTES, FileBlock};
use crate::sled::layout::VALUES;

/// The parts of the value files that an export has not read yet.
pub(crate) struct ValueExport {
    values: Arc<Values>,
    /// While this exists, the writer neither rewrites nor deletes files.
    _hold: Arc<()>,
    /// A stack of the unread files. The last element is the file that is being read.
    files: Vec<UnreadFile>,
    /// The unread frames of the last file; `None` until its table was read.
    frames: Option<VecDeque<(Id, Extent)>>,
    ready: VecDeque<FileBlock>,
}

struct UnreadFile {
    handle: Arc<Handle>,
    entry: CatalogEntry,
}

impl ValueExport {
    pub(super) fn new<'f>(
        values: &Arc<Values>,
        hold: Arc<()>,
        files: impl Iterator<Item = &'f ValueFile>,
    ) -> ValueExport {
        let unread = |file: &ValueFile| UnreadFile {
            handle: Arc::clone(&file.handle),
            entry: file.entry.clone(),
        };
        let mut files: Vec<_> = files.map(unread).collect();
        // Read the files in the order of their creation, as far as it is known, because old files change least.
        files.reverse();
        ValueExport {
            values: Arc::clone(values),
            _hold: hold,
            files,
            frames: None,
            ready: VecDeque::new(),
        }
    }

    /// The next block; `None` at the end. Values that the receiver has `kept` are left out.
    pub(crate) fn next_block(&mut self, kept: &KeptFiles) -> io::Result<Option<FileBlock>> {
        while self.ready.is_empty() {
            let Some(unread) = self.files.last() else { return Ok(None) };
            let name = unread.handle.name;
            let damaged = |error| self.values.report_if_damage(&unread.handle, error);
            match &mut self.frames {
                None => {
                    let table = file::read_table(&self.values.dir, name, &unread.entry, &[])
                        .map_err(damaged)?;
                    let kept_bytes = kept.get(&name.to_string()).copied().unwrap_or(0);
                    let frames = format::rows(&table).filter(|(_, it)| it.end() > kept_bytes);
                    self.frames = Some(frames.collect());
                    let path = format!("{VALUES}/{}", name.table());
                    self.ready.extend(FileBlock::split(path, 0, table.into()));
                }
                Some(frames) if frames.is_empty() => {
                    self.frames = None;
                    self.files.pop();
                }
                Some(frames) => {
                    let (offset, data) = read_frames(&self.values, unread, frames)?;
                    self.ready.extend(FileBlock::split(format!("{VALUES}/{name}"), offset, data));
                }
            }
        }
        Ok(self.ready.pop_front())
    }
}

/// Reads as many of `frames` as fit into a block, but at least one. Returns their offset and their bytes.
fn read_frames(
    values: &Values,
    unread: &UnreadFile,
    frames: &mut VecDeque<(Id, Extent)>,
) -> io::Result<(u64, Bytes)> {
    let start = u64::from(frames[0].1.offset);
    let count = frames.partition_point(|(_, extent)| extent.end() <= start + BLOCK_BYTES).max(1);
    let mut data = vec![0; (frames[count - 1].1.end() - start) as usize];
    let is_read = unread.handle.file.read_exact_at(&mut data, start).is_ok();
    for (id, extent) in frames.drain(..count) {
        let at = (u64::from(extent.offset) - start) as usize;
        let frame = &mut data[at..at + extent.len as usize];
        // If a live frame fails the check, read it again with `read_frame`, which reports the damage. A dead frame may
        // have any content.
        let is_intact = is_read && format::is_intact(id, frame);
        if !is_intact && !unread.entry.is_dead(extent.ordinal) {
            frame.copy_from_slice(&values.read_frame(&unread.handle, id, extent)?);
        }
    }
    Ok((start, data.into()))
}
