//! Writes segments: appends pairs, marks them as removed, and merges segments that have become small.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::catalog;
use super::changes::GroupChanges;
use super::id::{FIRST, Id, is_append_only};
use super::merge::{self, Merge, Urgency};
use super::reader::Segments;
use super::segment::{Block, BlockBuilder, Segment, file_name};
use crate::sled::backlog::Backlog;
use crate::sled::database::Database;

/// A file is synced after this many bytes. A larger sync would stall the write-ahead log on the same disk.
const SYNC_EVERY_BYTES: usize = 512 * 1024;

/// The approximate maximum number of segments. A larger store gets larger segments instead of more segments, because
/// each segment takes a file descriptor.
const SEGMENTS_TARGET: u64 = 64;

/// Number of pairs that are marked as removed before the lock is released for a moment.
const REMOVALS_PER_LOCK: usize = 1024;

/// Number of pairs that are migrated from sled at a time.
const MIGRATION_CHUNK: usize = 4096;

/// The file name extension of a segment that has not been added to the catalog yet.
const UNFINISHED: &str = "tmp";

/// The only writer of the segments.
pub(crate) struct SegmentWriter {
    segments: Arc<Segments>,
    backlog: Backlog,
    dir: PathBuf,
    /// A segment stops growing at this size, or at a larger one if there are many segments.
    segment_bytes: u64,
    next_number: u64,
    builder: BlockBuilder,
    /// Bytes written since a file was last synced.
    unflushed: usize,
    /// Segments that were merged into others, but are still in the catalog.
    replaced: Vec<u64>,
    /// Segments whose removal from the catalog becomes durable with the next flush.
    deletable: Vec<u64>,
}

impl SegmentWriter {
    /// Opens the segments in the catalog of `database` and removes all other files in `dir`.
    pub(crate) fn open(
        dir: PathBuf,
        segment_bytes: u64,
        database: &Database,
        backlog: Backlog,
    ) -> io::Result<SegmentWriter> {
        fs::create_dir_all(&dir)?;
        let mut segments = Vec::new();
        let mut numbers = BTreeSet::new();
        for pair in database.range(catalog::PREFIX..) {
            let (key, value) = pair?;
            let Some(number) = catalog::number(&key) else { break };
            let entry = catalog::decode(&value).ok_or_else(|| {
                let text =
                    format!("the catalog entry of {} is damaged", path(&dir, number).display());
                io::Error::new(io::ErrorKind::InvalidData, text)
            })?;
            segments.push(Segment::open(&path(&dir, number), number, entry)?);
            numbers.insert(path(&dir, number));
        }
        segments.sort_by_key(Segment::first);
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            if !numbers.contains(&path) {
                fs::remove_file(path)?;
            }
        }
        let mut writer = SegmentWriter {
            next_number: segments.iter().map(|segment| segment.number + 1).max().unwrap_or(0),
            segments: Arc::new(Segments { list: segments.into(), ..Segments::default() }),
            backlog,
            dir,
            segment_bytes,
            builder: BlockBuilder::default(),
            unflushed: 0,
            replaced: Vec::new(),
            deletable: Vec::new(),
        };
        writer.migrate(database)?;
        Ok(writer)
    }

    /// The segments, for readers.
    pub(crate) fn segments(&self) -> Arc<Segments> {
        Arc::clone(&self.segments)
    }

    /// Migrates append-only pairs that earlier versions have stored in sled. One flush adds their segments to the
    /// catalog and removes the pairs from sled.
    fn migrate(&mut self, database: &Database) -> io::Result<()> {
        let mut from = FIRST.to_vec();
        let mut keys = Vec::new();
        loop {
            let mut changes = GroupChanges::default();
            let before = keys.len();
            for pair in database.range(&from[..]..).take(MIGRATION_CHUNK) {
                let (key, value) = pair?;
                if !is_append_only(&key) {
                    break;
                }
                changes.push(&key, Some(Bytes::copy_from_slice(&value)))?;
                keys.push(key);
            }
            if keys.len() == before {
                break;
            }
            from = [&keys[keys.len() - 1][..], &[0]].concat();
            self.apply(changes)?;
        }
        if !keys.is_empty() {
            self.prepare_flush(database)?;
        }
        keys.into_iter().try_for_each(|key| database.remove(key).map(drop))
    }

    /// Applies the changes of a group of commits and returns the number of written bytes.
    pub(crate) fn apply(&mut self, mut changes: GroupChanges) -> io::Result<usize> {
        changes.normalize();
        let mut written = 0;
        for added in changes.added.chunk_by(|(id, _), (next, _)| id.prefix() == next.prefix()) {
            written += self.append_pairs(added)?;
        }
        for some in changes.removed.chunks(REMOVALS_PER_LOCK) {
            let mut segments = self.segments.list.write();
            for id in some {
                let at = segments.partition_point(|segment| segment.last() < *id);
                if let Some(segment) = segments.get_mut(at).filter(|segment| segment.first() <= *id)
                {
                    segment.remove(*id);
                }
            }
            drop(segments);
            self.backlog.yield_if_short();
        }
        Ok(written)
    }

    /// Appends pairs whose keys have the same first byte, and returns the number of written bytes.
    fn append_pairs(&mut self, added: &[(Id, Option<Bytes>)]) -> io::Result<usize> {
        let Some((first, _)) = added.first() else { return Ok(0) };
        let prefix = first.prefix();
        let follows_existing = {
            let segments = self.segments.list.read();
            last_of(&segments, prefix).is_none_or(|at| segments[at].last() < *first)
        };
        let is_ascending = follows_existing && added.is_sorted_by(|(id, _), (next, _)| id < next);
        if !is_ascending {
            let text = "an append-only key does not sort after the existing ones";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        let mut written = 0;
        for (id, value) in added {
            let Some(value) = value else { continue };
            self.builder.add(*id, value)?;
            if self.builder.is_full() {
                written += self.append(prefix)?;
                self.backlog.yield_if_short();
            }
        }
        Ok(written + self.append(prefix)?)
    }

    /// Writes the pending block to the last segment with this prefix. If that segment is full, starts a new segment.
    fn append(&mut self, prefix: u8) -> io::Result<usize> {
        if self.builder.is_empty() {
            return Ok(0);
        }
        fail::fail_point!("rows_before_block");
        let segment_bytes = self.segment_bytes();
        let mut segments = self.segments.list.write();
        let last = last_of(&segments, prefix).and_then(|at| segments.get_mut(at));
        if let Some(segment) = last.filter(|segment| segment.bytes() < segment_bytes) {
            let written = segment.append(&mut self.builder)?;
            let file = segment.file();
            drop(segments);
            return self.count_written(written, &file);
        }
        drop(segments);
        let mut segment = self.new_segment()?;
        let written = self.append_to(&mut segment)?;
        let mut segments = self.segments.list.write();
        let at = end_of(&segments, prefix);
        segments.insert(at, segment);
        Ok(written)
    }

    /// Writes the pending block to `segment`, which is not visible to readers yet.
    fn append_to(&mut self, segment: &mut Segment) -> io::Result<usize> {
        let bytes = segment.append(&mut self.builder)?;
        let file = segment.file();
        self.count_written(bytes, &file)
    }

    /// Counts `bytes` that were written to `file`, and syncs it once enough unsynced bytes have accumulated.
    fn count_written(&mut self, bytes: usize, file: &File) -> io::Result<usize> {
        self.unflushed += bytes;
        if self.unflushed >= SYNC_EVERY_BYTES {
            self.unflushed = 0;
            file.sync_data()?;
        }
        Ok(bytes)
    }

    fn segment_bytes(&self) -> u64 {
        fail::fail_point!("rows_are_small", |_| 10_000);
        self.segment_bytes.max(self.segments.bytes() / SEGMENTS_TARGET)
    }

    fn new_segment(&mut self) -> io::Result<Segment> {
        let number = self.next_number;
        self.next_number += 1;
        Segment::new(&unfinished_path(&self.dir, number), number)
    }

    /// An upper bound of the disk space of the catalog, which every flush writes.
    pub(crate) fn catalog_bytes(&self) -> u64 {
        self.segments.list.read().iter().map(Segment::catalog_bytes).sum()
    }

    /// Whether the next flush deletes files.
    pub(crate) fn has_replaced(&self) -> bool {
        !self.replaced.is_empty()
    }

    /// The next merge that is due.
    pub(crate) fn next_merge(&self, urgency: Urgency) -> Option<Merge> {
        let segment_bytes = self.segment_bytes();
        merge::next(&self.segments.list.read(), segment_bytes, urgency)
    }

    /// Executes `merge` if `claim` grants the space for it. Returns the number of written bytes; `None` if nothing has
    /// changed.
    pub(crate) fn merge(
        &mut self,
        merge: &Merge,
        claim: impl FnMut(u64) -> bool,
    ) -> io::Result<Option<usize>> {
        let mut segment = None;
        let copied = self.copy_live_pairs(merge, claim, &mut segment);
        if !matches!(copied, Ok(Some(_))) {
            self.builder = BlockBuilder::default();
            if let Some(segment) = segment.take() {
                fs::remove_file(unfinished_path(&self.dir, segment.number))?;
            }
        }
        let written = match copied {
            Ok(Some(written)) => written,
            // A full disk is not fatal here: the new file was removed, so nothing depends on what was written to it.
            Err(error) if quorate_space::is_full(&error) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.segments.report_damage(&error);
                let merged = &mut self.segments.list.write()[merge.segments.clone()];
                merged.iter_mut().for_each(|segment| segment.is_damaged = true);
                return Ok(None);
            }
            other => return other,
        };
        fail::fail_point!("rows_before_exchange");
        let merged: Vec<Segment> =
            self.segments.list.write().splice(merge.segments.clone(), segment).collect();
        for segment in merged {
            match segment.is_named {
                true => self.replaced.push(segment.number),
                false => fs::remove_file(unfinished_path(&self.dir, segment.number))?,
            }
        }
        Ok(Some(written))
    }

    /// Copies the live pairs of `merge` to the segment `target`, which is created only if there are live pairs. Returns
    /// `None` if `claim` does not grant the disk space for them.
    fn copy_live_pairs(
        &mut self,
        merge: &Merge,
        mut claim: impl FnMut(u64) -> bool,
        target: &mut Option<Segment>,
    ) -> io::Result<Option<usize>> {
        let blocks: Vec<Block> = self.segments.list.read()[merge.segments.clone()]
            .iter()
            .flat_map(Segment::blocks)
            .collect();
        let mut buffer = Vec::new();
        if !claim(merge.file_bytes) {
            // Claim the estimated size first, because computing the exact size requires reading the segments. The
            // estimate is rough: it is based on the number of pairs, not on their sizes. Its only purpose is to avoid
            // the read if the merged segment is unlikely to fit.
            if !claim(merge.live_bytes) {
                return Ok(None);
            }
            let live_bytes = blocks.iter().map(|block| block.live_bytes(&mut buffer));
            if !claim(live_bytes.sum::<io::Result<u64>>()?) {
                return Ok(None);
            }
        }
        let mut written = 0;
        for (number, block) in blocks.iter().enumerate() {
            let builder = &mut self.builder;
            let flow = block.visit(&mut buffer, &mut |id, value| match builder.add(id, value) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => ControlFlow::Break(error),
            })?;
            if let ControlFlow::Break(error) = flow {
                return Err(error);
            }
            // Combine small blocks into larger ones.
            if self.builder.is_full() || number + 1 == blocks.len() && !self.builder.is_empty() {
                let segment = match target {
                    Some(segment) => segment,
                    None => target.insert(self.new_segment()?),
                };
                written += self.append_to(segment)?;
            }
            self.backlog.yield_if_short();
        }
        Ok(Some(written))
    }

    /// Makes all segments durable and updates the catalog in `database`. The update becomes durable with the database's
    /// next flush.
    pub(crate) fn prepare_flush(&mut self, database: &Database) -> io::Result<()> {
        let files: Vec<Arc<File>> = {
            let segments = self.segments.list.read();
            segments.iter().filter(|segment| !segment.is_durable).map(Segment::file).collect()
        };
        let unnamed: Vec<u64> = {
            let segments = self.segments.list.read();
            segments
                .iter()
                .filter(|segment| !segment.is_named)
                .map(|segment| segment.number)
                .collect()
        };
        fail::fail_point!("rows_before_sync");
        files.iter().try_for_each(|file| file.sync_data())?;
        if !unnamed.is_empty() {
            for number in unnamed {
                fs::rename(unfinished_path(&self.dir, number), path(&self.dir, number))?;
            }
            File::open(&self.dir)?.sync_all()?;
        }
        fail::fail_point!("rows_after_sync");
        for segment in self.segments.list.write().iter_mut() {
            segment.is_durable = true;
            segment.is_named = true;
            if !std::mem::replace(&mut segment.is_cataloged, true) {
                database.insert(
                    catalog::key(segment.number),
                    catalog::encode(&segment.catalog_entry())?,
                )?;
            }
        }
        for number in std::mem::take(&mut self.replaced) {
            database.remove(catalog::key(number))?;
            self.deletable.push(number);
        }
        Ok(())
    }

    /// Deletes the files of segments that are no longer in the catalog. Called after `database` was flushed.
    pub(crate) fn after_flush(&mut self) -> io::Result<()> {
        fail::fail_point!("rows_before_removal");
        self.deletable.drain(..).try_for_each(|number| fs::remove_file(path(&self.dir, number)))
    }
}

/// Where the segments with this prefix end in `segments`.
fn end_of(segments: &[Segment], prefix: u8) -> usize {
    segments.partition_point(|segment| segment.last().prefix() <= prefix)
}

/// Index of the last segment with this prefix.
fn last_of(segments: &[Segment], prefix: u8) -> Option<usize> {
    let at = end_of(segments, prefix).checked_sub(1)?;
    (segments[at].last().prefix() == prefix).then_some(at)
}

fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(file_name(number))
}

fn unfinished_path(dir: &Path, number: u64) -> PathBuf {
    path(dir, number).with_extension(UNFINISHED)
}

/// Removes the files in `dir` that an earlier process has not finished.
pub(crate) fn remove_unfinished(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == UNFINISHED) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
