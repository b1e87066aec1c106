//! The writer's view of one value file and its table.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::format::{self, CatalogEntry, Extent, Id, Name, TABLE_ROW_BYTES};
use super::reader::Handle;
use crate::sled::error::read_with_retries;
use crate::sled::manifest::invalid_data;

/// The maximum number of values in a file, which bounds the size of its catalog entry.
pub(super) const FRAMES_MAX: u32 = 1 << 16;

/// A file is synced after this many bytes. A larger sync would stall the write-ahead log on the same disk.
const SYNC_EVERY_BYTES: usize = 2 << 20;

/// A value file. Only the process that has created it appends to it.
pub(super) struct ValueFile {
    pub(super) handle: Arc<Handle>,
    pub(super) entry: CatalogEntry,
    /// Whether `entry` differs from the catalog.
    pub(super) is_changed: bool,
    /// The size of all frames, and the size and number of the live ones.
    pub(super) bytes: u64,
    pub(super) live_bytes: u64,
    pub(super) live_frames: u32,
    /// The last rows of the table, which the next flush writes.
    unwritten_rows: Vec<u8>,
    unsynced_bytes: usize,
}

impl ValueFile {
    fn new(name: Name, file: File, entry: CatalogEntry) -> ValueFile {
        ValueFile {
            handle: Arc::new(Handle { name, file, is_damaged: false.into() }),
            entry,
            is_changed: false,
            bytes: 0,
            live_bytes: 0,
            live_frames: 0,
            unwritten_rows: Vec::new(),
            unsynced_bytes: 0,
        }
    }

    /// Creates an empty file in `dir`.
    pub(super) fn create(dir: &Path) -> io::Result<ValueFile> {
        let name = Name::random();
        File::create_new(name.table_path(dir))?;
        Ok(ValueFile::new(name, File::create_new(name.values_path(dir))?, CatalogEntry::default()))
    }

    /// Opens a file of the catalog, and returns it with its live frames. Reads only its table.
    pub(super) fn open(
        dir: &Path,
        name: Name,
        entry: CatalogEntry,
    ) -> io::Result<(ValueFile, Vec<(Id, Extent)>)> {
        let path = name.values_path(dir);
        let file = File::options().read(true).write(true).open(&path).map_err(at(&path))?;
        let mut opened = ValueFile::new(name, file, entry);
        let table = opened.read_table(dir)?;
        opened.bytes = format::rows(&table).last().map_or(0, |(_, extent)| extent.end());
        let len = opened.handle.file.metadata()?.len();
        if len < opened.bytes {
            return Err(invalid_data(format!("{} is shorter than recorded", path.display())));
        }
        if len > opened.bytes {
            // Cut off what was written after the last flush.
            opened.handle.file.set_len(opened.bytes)?;
        }
        let live = live_rows(&opened.entry, &table);
        opened.live_bytes = live.iter().map(|(_, extent)| u64::from(extent.len)).sum();
        opened.live_frames = live.len() as u32;
        Ok((opened, live))
    }

    /// Reads and verifies the table, including the rows that are not written yet.
    pub(super) fn read_table(&self, dir: &Path) -> io::Result<Vec<u8>> {
        read_table(dir, self.handle.name, &self.entry, &self.unwritten_rows)
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.handle.is_damaged.load(Ordering::Relaxed)
    }

    pub(super) fn dead_bytes(&self) -> u64 {
        self.bytes - self.live_bytes
    }

    /// The disk space that a copy of the live values takes.
    pub(super) fn rewrite_bytes(&self) -> u64 {
        self.live_bytes + u64::from(self.live_frames) * TABLE_ROW_BYTES as u64
    }

    /// The disk space that the next flush needs for this file: for its table, and for its catalog entry.
    pub(super) fn flush_bytes(&self) -> u64 {
        self.unwritten_rows.len() as u64 + u64::from(self.entry.frames) / 8 + 64
    }

    /// Appends `frames`, whose ids and lengths are `rows`, and returns their extents. After an error, the file's valid
    /// content is unchanged.
    pub(super) fn append(&mut self, frames: &[u8], rows: &[(Id, u32)]) -> io::Result<Vec<Extent>> {
        fail::fail_point!("values_before_write");
        self.handle.file.write_all_at(frames, self.bytes)?;
        let rows_before = self.unwritten_rows.len();
        let mut extents = Vec::with_capacity(rows.len());
        for &(id, len) in rows {
            let offset = u32::try_from(self.bytes).expect("files are closed long before 4 GiB");
            extents.push(Extent { ordinal: self.entry.frames, offset, len });
            format::put_row(&mut self.unwritten_rows, id, len);
            self.entry.frames += 1;
            self.live_frames += 1;
            self.bytes += u64::from(len);
            self.live_bytes += u64::from(len);
        }
        let added = &self.unwritten_rows[rows_before..];
        self.entry.table_checksum = crc32c::crc32c_append(self.entry.table_checksum, added);
        self.is_changed = true;
        self.unsynced_bytes += frames.len();
        Ok(extents)
    }

    pub(super) fn mark_dead(&mut self, extent: Extent) {
        self.entry.mark_dead(extent.ordinal);
        self.live_bytes -= u64::from(extent.len);
        self.live_frames -= 1;
        self.is_changed = true;
    }

    /// Syncs the values once enough of them have accumulated.
    pub(super) fn sync_if_due(&mut self) -> io::Result<()> {
        if self.unsynced_bytes >= SYNC_EVERY_BYTES { self.sync_values() } else { Ok(()) }
    }

    fn sync_values(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.unsynced_bytes) > 0 {
            self.handle.file.sync_data()?;
        }
        Ok(())
    }

    /// Makes the values and the table durable.
    pub(super) fn sync(&mut self, dir: &Path) -> io::Result<()> {
        self.sync_values()?;
        let rows = std::mem::take(&mut self.unwritten_rows);
        if rows.is_empty() {
            return Ok(());
        }
        let table = File::options().write(true).open(self.handle.name.table_path(dir))?;
        table.write_all_at(&rows, (self.entry.table_bytes() - rows.len()) as u64)?;
        fail::fail_point!("values_after_table");
        table.sync_data()
    }
}

/// Reads and verifies the table that `entry` describes. Its last rows are not on disk yet, and are passed as
/// `unwritten`.
pub(super) fn read_table(
    dir: &Path,
    name: Name,
    entry: &CatalogEntry,
    unwritten: &[u8],
) -> io::Result<Vec<u8>> {
    let mut table = vec![0; entry.table_bytes() - unwritten.len()];
    let path = name.table_path(dir);
    File::open(&path)
        .and_then(|file| read_with_retries(&file, &mut table, 0))
        .map_err(at(&path))?;
    table.extend_from_slice(unwritten);
    if crc32c::crc32c(&table) != entry.table_checksum {
        return Err(invalid_data(format!("{} has a wrong checksum", path.display())));
    }
    Ok(table)
}

/// The rows of `table` whose values are not dead.
pub(super) fn live_rows(entry: &CatalogEntry, table: &[u8]) -> Vec<(Id, Extent)> {
    format::rows(table).filter(|(_, extent)| !entry.is_dead(extent.ordinal)).collect()
}

/// Deletes a value file and the files that belong to it.
pub(super) fn delete(dir: &Path, name: Name) -> io::Result<()> {
    for path in [name.values_path(dir), name.table_path(dir), name.suspect_path(dir)] {
        match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    Ok(())
}

/// Adds `path` to an error. A file that the catalog names is damaged if it is missing or too short.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| match error.kind() {
        io::ErrorKind::NotFound => invalid_data(format!("{} is missing", path.display())),
        io::ErrorKind::UnexpectedEof => {
            invalid_data(format!("{} is shorter than recorded", path.display()))
        }
        kind => io::Error::new(kind, format!("{}: {error}", path.display())),
    }
}
