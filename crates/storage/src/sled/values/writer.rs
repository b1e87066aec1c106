//! Writes value files: appends values, marks them as dead, moves them out of files that are rewritten, and flushes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{io, mem};

use bytes::Bytes;

use super::export::ValueExport;
use super::file::{self, FRAMES_MAX, ValueFile};
use super::format::{CATALOG, CatalogEntry, Encoder, Extent, Id, Name, TABLE_ROW_BYTES};
use super::reader::{DamagedValue, Index, Location, Values};
use super::rewrite::{self, Candidate};
use crate::sled::backlog::Backlog;
use crate::sled::database::Database;
use crate::sled::manifest::invalid_data;
use crate::sled::segments::Urgency;

/// A file is closed once it reaches 1/`FILES_TARGET` of the size of all live values, or [`FILE_BYTES_MAX`].
const FILES_TARGET: u64 = 64;
const FILE_BYTES_MAX: u64 = 128 << 20;

/// Frames are written, and the index is updated, in batches of this size.
const BATCH_BYTES: usize = 256 * 1024;

/// The bytes that one step of a rewrite moves. That is twice the size of a group of commits, so one step per group
/// keeps up with any load.
const STEP_BYTES: u64 = 4 << 20;

/// The verification of a suspect file ends after this many damaged values.
const DAMAGED_VALUES_MAX: usize = 16;

/// New values and moved values go to different files, because values that have survived a rewrite tend to be
/// long-lived.
#[derive(Clone, Copy)]
enum Age {
    New,
    Moved,
}

/// Frames that are not written yet.
#[derive(Default)]
struct Frames {
    bytes: Vec<u8>,
    rows: Vec<(Id, u32)>,
}

impl Frames {
    fn push(&mut self, id: Id, write: impl FnOnce(&mut Vec<u8>)) {
        let before = self.bytes.len();
        write(&mut self.bytes);
        let len = u32::try_from(self.bytes.len() - before).expect("values are far below 4 GiB");
        self.rows.push((id, len));
    }

    fn is_full(&self) -> bool {
        self.bytes.len() + self.rows.len() * TABLE_ROW_BYTES >= BATCH_BYTES
    }
}

/// The file that is being rewritten, and its frames that may still be live.
struct Rewrite {
    number: u32,
    left: VecDeque<(Id, Extent)>,
}

/// The only writer of the value files.
pub(crate) struct ValueWriter {
    values: Arc<Values>,
    backlog: Backlog,
    /// The keys are those of [`Index::files`].
    files: BTreeMap<u32, ValueFile>,
    next_number: u32,
    /// For each [`Age`], the file to which values are appended.
    open: [Option<u32>; 2],
    file_bytes_min: u64,
    encoder: Encoder,
    rewrite: Option<Rewrite>,
    /// See [`ValueWriter::request_tidying`].
    is_tidying: bool,
    /// Whether a file was created since the last flush.
    has_new_names: bool,
    /// Files whose removal from the catalog becomes durable with the next flush.
    deletable: Vec<Name>,
    /// Each running export has a clone.
    exports: Arc<()>,
}

impl ValueWriter {
    /// Opens the files in the catalog of `database`, and deletes all others in `dir`.
    pub(crate) fn open(
        dir: PathBuf,
        file_bytes_min: u64,
        database: &Database,
        backlog: Backlog,
    ) -> io::Result<ValueWriter> {
        let mut values = Values::new(dir);
        let mut files = BTreeMap::new();
        let mut locations = Vec::new();
        for (number, pair) in (0..).zip(database.range(CATALOG..)) {
            let (key, stored) = pair?;
            let Some(name) = Name::of_catalog_key(&key) else { break };
            let entry = CatalogEntry::decode(&stored);
            let damaged = || invalid_data(format!("the catalog entry of {name} is damaged"));
            let (file, live) = ValueFile::open(&values.dir, name, entry.ok_or_else(damaged)?)?;
            verify_if_suspect(&mut values, &file, &live)?;
            locations.extend(
                live.into_iter().map(|(id, extent)| (id, Location { file: number, extent })),
            );
            files.insert(number, file);
        }
        let handles = files.iter().map(|(number, file)| (*number, Arc::clone(&file.handle)));
        let index = Index { locations: locations.into_iter().collect(), files: handles.collect() };
        *values.index.write() = index;
        let writer = ValueWriter {
            values: Arc::new(values),
            backlog,
            next_number: files.len() as u32,
            files,
            open: [None; 2],
            file_bytes_min,
            encoder: Encoder::new()?,
            rewrite: None,
            is_tidying: false,
            has_new_names: false,
            deletable: Vec::new(),
            exports: Arc::default(),
        };
        writer.delete_unknown_files()?;
        writer.publish_size();
        Ok(writer)
    }

    fn delete_unknown_files(&self) -> io::Result<()> {
        let entries = match fs::read_dir(&self.values.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        let known: BTreeSet<Name> = self.files.values().map(|file| file.handle.name).collect();
        for entry in entries {
            let name = entry?.file_name().to_str().and_then(Name::of_file);
            if let Some(name) = name.filter(|name| !known.contains(name)) {
                file::delete(&self.values.dir, name)?;
            }
        }
        Ok(())
    }

    /// The values, for readers.
    pub(crate) fn values(&self) -> Arc<Values> {
        Arc::clone(&self.values)
    }

    /// The size of the files, including dead values.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.values().map(|file| file.bytes).sum()
    }

    /// An upper bound of the disk space that the next flush needs for the tables and the catalog.
    pub(crate) fn flush_bytes(&self) -> u64 {
        self.files.values().map(ValueFile::flush_bytes).sum()
    }

    /// Whether the next flush deletes files.
    pub(crate) fn has_empty_files(&self) -> bool {
        let is_empty = |file: &ValueFile| file.live_frames == 0;
        !self.is_exporting() && (!self.deletable.is_empty() || self.files.values().any(is_empty))
    }

    /// The disk space that the costliest rewrite of a single file needs.
    pub(crate) fn rewrite_bytes_max(&self) -> u64 {
        self.files.values().map(ValueFile::rewrite_bytes).max().unwrap_or(0)
    }

    fn is_exporting(&self) -> bool {
        Arc::strong_count(&self.exports) > 1
    }

    fn publish_size(&self) {
        let live_bytes = self.files.values().map(|file| file.live_bytes).sum();
        self.values.live_bytes.store(live_bytes, Ordering::Relaxed);
    }

    fn file_bytes(&self) -> u64 {
        fail::fail_point!("values_are_small", |_| 20_000);
        (self.values.live_bytes() / FILES_TARGET).min(FILE_BYTES_MAX).max(self.file_bytes_min)
    }

    /// Applies `writes`, which have distinct keys, and returns the number of written bytes. `None` removes a value.
    pub(crate) fn apply<'w>(
        &mut self,
        writes: impl Iterator<Item = (&'w Bytes, Option<&'w Bytes>)>,
    ) -> io::Result<usize> {
        let mut frames = Frames::default();
        let mut written = 0;
        for (key, value) in writes {
            let text = "the key of a long value has a wrong length";
            let id =
                Id::of(key).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, text))?;
            let Some(value) = value else {
                let removed = self.values.index.write().locations.remove(&id);
                self.mark_dead(removed);
                continue;
            };
            frames.push(id, |out| self.encoder.encode(id, value, out));
            if frames.is_full() {
                written += self.append(Age::New, &mut frames)?;
                self.sync_if_due()?;
            }
        }
        written += self.append(Age::New, &mut frames)?;
        self.sync_if_due()?;
        self.publish_size();
        Ok(written)
    }

    fn mark_dead(&mut self, location: Option<Location>) {
        if let Some(Location { file, extent }) = location {
            self.file(file).mark_dead(extent);
        }
    }

    fn file(&mut self, number: u32) -> &mut ValueFile {
        self.files.get_mut(&number).expect("a file is dropped only after all of its values")
    }

    /// Writes `frames` and makes them the values of their ids. Returns the number of written bytes.
    fn append(&mut self, age: Age, frames: &mut Frames) -> io::Result<usize> {
        if frames.rows.is_empty() {
            return Ok(0);
        }
        let number = self.open_file(age)?;
        let extents = self.file(number).append(&frames.bytes, &frames.rows)?;
        let replaced: Vec<Option<Location>> = {
            let mut index = self.values.index.write();
            let locations = extents.into_iter().map(|extent| Location { file: number, extent });
            let rows = frames.rows.drain(..).zip(locations);
            rows.map(|((id, _), location)| index.locations.insert(id, location)).collect()
        };
        replaced.into_iter().for_each(|location| self.mark_dead(location));
        let written = frames.bytes.len();
        frames.bytes.clear();
        self.backlog.yield_if_short();
        Ok(written)
    }

    fn sync_if_due(&mut self) -> io::Result<()> {
        self.open.into_iter().flatten().try_for_each(|number| self.file(number).sync_if_due())
    }

    /// The file to which values of this age are appended. Creates one if the last is full.
    fn open_file(&mut self, age: Age) -> io::Result<u32> {
        let file_bytes = self.file_bytes();
        let has_room = |file: &ValueFile| file.bytes < file_bytes && file.entry.frames < FRAMES_MAX;
        if let Some(number) = self.open[age as usize].filter(|it| has_room(&self.files[it])) {
            return Ok(number);
        }
        // Create the directory only now, so that a store without long values has the layout of earlier releases.
        fs::create_dir_all(&self.values.dir)?;
        self.has_new_names = true;
        let file = ValueFile::create(&self.values.dir)?;
        fail::fail_point!("values_after_create");
        let number = self.next_number;
        self.next_number += 1;
        self.values.index.write().files.insert(number, Arc::clone(&file.handle));
        self.files.insert(number, file);
        self.open[age as usize] = Some(number);
        Ok(number)
    }

    fn close(&mut self, number: u32) {
        self.open = self.open.map(|open| open.filter(|open| *open != number));
    }

    /// Makes rewrites as eager as if disk space were short, until no file is due for a rewrite.
    pub(crate) fn request_tidying(&mut self) {
        self.is_tidying = true;
    }

    /// Does one step of the rewrite that is due, if `claim` grants the disk space for the file's remaining live values.
    /// Returns the number of written bytes; `None` if nothing can be done now.
    pub(crate) fn rewrite_step(
        &mut self,
        urgency: Urgency,
        mut claim: impl FnMut(u64) -> bool,
    ) -> io::Result<Option<usize>> {
        // Do not rewrite during an export: the old file could not be deleted, so a rewrite would only take more space.
        if self.is_exporting() {
            return Ok(None);
        }
        let mut fits = |file: &ValueFile| claim(file.rewrite_bytes());
        let current = self.rewrite.take().filter(|rewrite| fits(&self.files[&rewrite.number]));
        let Some(mut rewrite) = current.or_else(|| self.begin_rewrite(urgency, fits)) else {
            self.is_tidying = false;
            return Ok(None);
        };
        let moved = self.move_values(&mut rewrite);
        self.sync_if_due()?;
        match moved {
            Ok(written) => {
                self.rewrite = Some(rewrite).filter(|rewrite| !rewrite.left.is_empty());
                Ok(Some(written))
            }
            // The file is marked as damaged, so the next step chooses another one.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(Some(0)),
            // A full disk is not fatal here, because the values that were not moved are still in their old file.
            Err(error) if quorate_space::is_full(&error) => {
                if let Some(number) = self.open[Age::Moved as usize].take() {
                    let file = self.file(number);
                    file.handle.file.set_len(file.bytes)?;
                }
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn begin_rewrite(
        &mut self,
        urgency: Urgency,
        mut fits: impl FnMut(&ValueFile) -> bool,
    ) -> Option<Rewrite> {
        let urgency = match urgency {
            Urgency::Normal if self.is_tidying => Urgency::Short,
            urgency => urgency,
        };
        let files = self.files.iter().map(|(&number, file)| Candidate {
            number,
            file,
            is_open: self.open.contains(&Some(number)),
        });
        let due = rewrite::due(files.collect(), self.file_bytes(), urgency);
        let Candidate { number, file, .. } = due.into_iter().find(|it| fits(it.file))?;
        let table = file.read_table(&self.values.dir);
        let table =
            table.map_err(|error| self.values.report_if_damage(&file.handle, error)).ok()?;
        let left = file::live_rows(&file.entry, &table).into();
        self.close(number);
        Some(Rewrite { number, left })
    }

    /// Moves the next live values of `rewrite`. They are verified, but not decompressed.
    fn move_values(&mut self, rewrite: &mut Rewrite) -> io::Result<usize> {
        let mut frames = Frames::default();
        let mut written = 0;
        let mut read = 0;
        while read < STEP_BYTES
            && let Some((id, extent)) = rewrite.left.pop_front()
        {
            let file = &self.files[&rewrite.number];
            if file.entry.is_dead(extent.ordinal) {
                continue;
            }
            let frame = self.values.read_frame(&file.handle, id, extent)?;
            frames.push(id, |out| out.extend_from_slice(&frame));
            read += u64::from(extent.len);
            if frames.is_full() {
                written += self.append(Age::Moved, &mut frames)?;
            }
        }
        written += self.append(Age::Moved, &mut frames)?;
        fail::fail_point!("values_after_move");
        Ok(written)
    }

    /// Makes all files durable and updates the catalog in `database`. The update becomes durable with the database's
    /// next flush.
    pub(crate) fn prepare_flush(&mut self, database: &Database) -> io::Result<()> {
        let empty = self.files.extract_if(.., |_, file| file.live_frames == 0).collect::<Vec<_>>();
        for (number, file) in empty {
            self.close(number);
            self.rewrite.take_if(|rewrite| rewrite.number == number);
            self.values.index.write().files.remove(&number);
            database.remove(file.handle.name.catalog_key())?;
            self.deletable.push(file.handle.name);
        }
        fail::fail_point!("values_before_sync");
        self.files.values_mut().try_for_each(|file| file.sync(&self.values.dir))?;
        if mem::take(&mut self.has_new_names) {
            for dir in self.values.dir.ancestors().take(2).filter(|dir| dir.exists()) {
                File::open(dir)?.sync_all()?;
            }
        }
        fail::fail_point!("values_after_sync");
        for file in self.files.values_mut() {
            if mem::take(&mut file.is_changed) {
                database.insert(file.handle.name.catalog_key(), file.entry.encode())?;
            }
        }
        Ok(())
    }

    /// Deletes the files that are no longer in the catalog, unless an export may need them. Called after `database` was
    /// flushed.
    pub(crate) fn after_flush(&mut self) -> io::Result<()> {
        if self.is_exporting() {
            return Ok(());
        }
        self.deletable.drain(..).try_for_each(|name| {
            fail::fail_point!("values_before_removal");
            file::delete(&self.values.dir, name)
        })
    }

    /// Starts a copy of the files. The files must be unchanged since the last flush.
    pub(crate) fn export(&self) -> ValueExport {
        ValueExport::new(&self.values, Arc::clone(&self.exports), self.files.values())
    }
}

/// Verifies the `live` values of a file that an earlier process has found damaged. Without this, a member that has
/// exited because of the damage would start as if it were healthy.
fn verify_if_suspect(
    values: &mut Values,
    file: &ValueFile,
    live: &[(Id, Extent)],
) -> io::Result<()> {
    let marker = file.handle.name.suspect_path(&values.dir);
    if !marker.exists() {
        return Ok(());
    }
    let damaged = live.iter().filter_map(|&(id, extent)| {
        let problem = values.read_frame(&file.handle, id, extent).err()?.to_string();
        Some(DamagedValue { key: id.key().to_vec(), problem, marker: marker.clone() })
    });
    let damaged: Vec<_> = damaged.take(DAMAGED_VALUES_MAX).collect();
    values.damaged_at_open.extend(damaged);
    if file.is_damaged() { Ok(()) } else { fs::remove_file(marker) }
}
