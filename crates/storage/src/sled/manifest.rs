//! The manifest, stored in the file `CHECKPOINT`. It records the minimum that sled's files must contain, so that damage
//! is detected when the store is opened.
//!
//! sled has a checksum per leaf. But when a metadata file is missing, truncated or corrupted, sled stops reading at
//! that point. It then silently opens an older state, or combines old metadata with newer leaves. So after every flush
//! the writer records the sequence number of the last flushed commit, and the name and length of each metadata file.
//! When the store is opened, all frames up to these lengths must have valid checksums, and the recovered store must
//! contain that commit. Data that is newer than the manifest is not checked, because a crash may have torn it. sled
//! truncates such a torn tail.
//!
//! sled's metadata directory contains one `snapshot_<id>` and the logs after it: `log_<id+1>` and so on. A log is a
//! sequence of frames. A frame consists of a 6-byte length, 2 bytes of the length's CRC-32, the payload, and a CRC-32
//! of all preceding bytes of the frame. A background thread merges full logs into a new snapshot.
//!
//! ```text
//! quorate checkpoint 1
//! seq 4711
//! snapshot 12
//! log 13 88211
//! crc32c 9ab0c1d2
//! ```

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use quorate_os::{sync_path, sync_together};

use super::layout::{MANIFEST, METADATA, SETTINGS, SLABS_DIR};
use crate::StorageError;

const FILE_TEMPORARY: &str = "CHECKPOINT.tmp";
const HEAD: &str = "quorate checkpoint 1";

/// The length of sled's settings file without the checksum.
const SETTINGS_BYTES: usize = 60;

/// The overhead of a frame: the length with its checksum before the payload, and the frame's checksum after it.
const FRAME_HEAD_BYTES: usize = 8;
const FRAME_SUM_BYTES: usize = 4;

/// Maximum number of attempts to read the metadata while sled merges its files.
const READS_MAX: usize = 10;

/// The name and content of a file in sled's metadata directory.
type MetadataFile = (String, Vec<u8>);

/// The files in sled's metadata directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MetadataFiles {
    /// Id of the newest snapshot.
    snapshot: Option<u64>,
    /// Ids and lengths of the logs after the snapshot, ordered by id.
    logs: Vec<(u64, u64)>,
}

/// A durable record of what sled contained after a flush.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Manifest {
    seq: u64,
    files: MetadataFiles,
}

impl Manifest {
    /// Describes a database with the metadata `files`, which contains every commit up to `seq`.
    pub(super) fn new(seq: u64, files: MetadataFiles) -> Manifest {
        Manifest { seq, files }
    }

    /// Describes the database in `database_dir`, which durably contains every commit up to `seq`.
    ///
    /// Must not run during a flush.
    pub(super) fn describe(database_dir: &Path, seq: u64) -> io::Result<Manifest> {
        Ok(Manifest::new(seq, MetadataFiles::list(database_dir)?))
    }

    /// Durably replaces the manifest in `dir` with this one.
    pub(super) fn store(&self, dir: &Path) -> io::Result<()> {
        let temporary = dir.join(FILE_TEMPORARY);
        let mut file = File::create(&temporary)?;
        file.write_all(self.encode().as_bytes())?;
        fail::fail_point!("note_before_sync");
        file.sync_all()?;
        fail::fail_point!("note_before_name");
        fs::rename(&temporary, dir.join(MANIFEST))?;
        fail::fail_point!("note_after_name");
        File::open(dir)?.sync_all()
    }

    /// Reads the manifest in `dir`, if there is one.
    pub(super) fn load(dir: &Path) -> Result<Option<Manifest>, StorageError> {
        let path = dir.join(MANIFEST);
        let action = || format!("read {}", path.display());
        match fs::read_to_string(&path) {
            Ok(text) => match Manifest::decode(&text) {
                Some(manifest) => Ok(Some(manifest)),
                None => {
                    Err(StorageError::new(action(), invalid_data("the file is damaged".to_owned())))
                }
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StorageError::new(action(), error)),
        }
    }

    /// Sequence number of the last commit that the store must contain.
    pub(super) fn seq(&self) -> u64 {
        self.seq
    }

    /// Checks sled's metadata files in `database_dir` against the manifest, before sled opens them.
    pub(super) fn verify(&self, database_dir: &Path) -> io::Result<()> {
        let found = MetadataFiles::list(database_dir)?;
        let Some(snapshot) = found.snapshot else {
            return Err(invalid_data("its metadata snapshot is missing".to_owned()));
        };
        if self.files.snapshot.is_some_and(|noted| noted > snapshot) {
            return Err(invalid_data(format!(
                "its metadata snapshot {snapshot} is older than recorded"
            )));
        }
        for (after, (id, _)) in found.logs.iter().enumerate() {
            if *id != snapshot + 1 + after as u64 {
                let missing = snapshot + 1 + after as u64;
                return Err(invalid_data(format!(
                    "its metadata log {missing} is missing, although log {id} exists"
                )));
            }
        }
        for (id, length) in self.files.logs.iter().filter(|(id, _)| *id > snapshot) {
            verify_log(&database_dir.join(METADATA).join(log_name(*id)), *length)?;
        }
        Ok(())
    }

    /// The content of the file.
    pub(super) fn encode(&self) -> String {
        let mut text = format!("{HEAD}\nseq {}\n", self.seq);
        if let Some(id) = self.files.snapshot {
            text += &format!("snapshot {id}\n");
        }
        for (id, length) in &self.files.logs {
            text += &format!("log {id} {length}\n");
        }
        let sum = crc32c::crc32c(text.as_bytes());
        text + &format!("crc32c {sum:08x}\n")
    }

    fn decode(text: &str) -> Option<Manifest> {
        let body = &text[..text.find("crc32c ")?];
        let mut manifest =
            Manifest { seq: 0, files: MetadataFiles { snapshot: None, logs: Vec::new() } };
        let mut lines = body.lines();
        lines.next().filter(|head| *head == HEAD)?;
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            match words[..] {
                ["seq", seq] => manifest.seq = seq.parse().ok()?,
                ["snapshot", id] => manifest.files.snapshot = Some(id.parse().ok()?),
                ["log", id, length] => {
                    manifest.files.logs.push((id.parse().ok()?, length.parse().ok()?));
                }
                _ => return None,
            }
        }
        // Encode the parsed manifest again and compare. This verifies the checksum and shows that no field was lost.
        (manifest.encode() == text).then_some(manifest)
    }
}

impl MetadataFiles {
    pub(super) fn list(database_dir: &Path) -> io::Result<MetadataFiles> {
        loop {
            // List the directory again if sled has merged a log into a snapshot during the listing.
            if let Some(files) = MetadataFiles::list_once(&database_dir.join(METADATA))? {
                return Ok(files);
            }
        }
    }

    fn list_once(metadata_dir: &Path) -> io::Result<Option<MetadataFiles>> {
        let mut files = MetadataFiles { snapshot: None, logs: Vec::new() };
        let entries = match fs::read_dir(metadata_dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Some(files)),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            let Some(name) = name.to_str().filter(|name| !name.ends_with(".tmp")) else { continue };
            let id = |text: &str| {
                let unknown = || invalid_data(format!("unknown file metadata/{name}"));
                u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16).ok_or_else(unknown)
            };
            if let Some(text) = name.strip_prefix("snapshot_") {
                files.snapshot = files.snapshot.max(Some(id(text)?));
            } else if let Some(text) = name.strip_prefix("log_") {
                match entry.metadata() {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                    metadata => files.logs.push((id(text)?, metadata?.len())),
                }
            }
        }
        files.logs.retain(|(id, _)| files.snapshot.is_none_or(|snapshot| *id > snapshot));
        files.logs.sort_unstable();
        Ok(Some(files))
    }

    /// Reads the snapshot, then the logs in order. Fails with [`io::ErrorKind::NotFound`] if a file was merged into a
    /// newer snapshot after the files were listed.
    fn read(&self, database_dir: &Path) -> io::Result<Vec<MetadataFile>> {
        let missing = || invalid_data("its metadata snapshot is missing".to_owned());
        let snapshot = self.snapshot.ok_or_else(missing)?;
        if !(snapshot + 1..).zip(&self.logs).all(|(expected, (id, _))| *id == expected) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let logs = self.logs.iter().map(|(id, _)| log_name(*id));
        let read = |name: String| {
            let content = fs::read(database_dir.join(METADATA).join(&name))?;
            Ok((name, content))
        };
        [format!("snapshot_{snapshot:016x}")].into_iter().chain(logs).map(read).collect()
    }
}

/// Lists and reads the metadata files that sled would recover. Must not run during a flush.
pub(super) fn read_metadata_files(
    database_dir: &Path,
) -> io::Result<(MetadataFiles, Vec<MetadataFile>)> {
    let mut attempts = 1;
    loop {
        let listed = MetadataFiles::list(database_dir)?;
        match listed.read(database_dir) {
            // Retry if a file is gone: sled has merged a log into a snapshot since the listing.
            Err(error) if error.kind() == io::ErrorKind::NotFound && attempts < READS_MAX => {
                attempts += 1;
            }
            files => return Ok((listed, files?)),
        }
    }
}

/// The payloads of sled's metadata frames, in the order in which they were written. Must not run during a flush.
pub(super) fn read_metadata(database_dir: &Path) -> io::Result<Vec<u8>> {
    let (_, files) = read_metadata_files(database_dir)?;
    if files.first().and_then(|(_, snapshot)| frame_bytes(snapshot)).is_none() {
        return Err(invalid_data("its metadata snapshot is damaged".to_owned()));
    }
    let mut payloads = Vec::new();
    for (_, content) in files {
        let mut rest = &content[..];
        // As in sled, a torn frame ends a log.
        while let Some(frame) = frame_bytes(rest) {
            payloads.extend_from_slice(&rest[FRAME_HEAD_BYTES..frame - FRAME_SUM_BYTES]);
            rest = &rest[frame..];
        }
    }
    Ok(payloads)
}

fn log_name(id: u64) -> String {
    format!("log_{id:016x}")
}

/// Checks that the first `length` bytes of the log at `path` are complete frames with valid checksums.
///
/// The rest of the file is not read, because newer kernels fail the read of a block whose write-back has failed.
fn verify_log(path: &Path, length: u64) -> io::Result<()> {
    let name = path.display();
    let file = match File::open(path) {
        // An empty log may be missing: sled makes the name of a new log durable only together with its first frame.
        Err(error) if error.kind() == io::ErrorKind::NotFound && length == 0 => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(invalid_data(format!("{name} is missing")));
        }
        file => file?,
    };
    let mut bytes = Vec::new();
    if (file.take(length).read_to_end(&mut bytes)? as u64) < length {
        return Err(invalid_data(format!("{name} is shorter than recorded")));
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        match frame_bytes(rest) {
            Some(frame) => rest = &rest[frame..],
            None => return Err(invalid_data(format!("{name} is damaged"))),
        }
    }
    Ok(())
}

/// Length of the frame at the start of `bytes`; `None` if it is damaged.
fn frame_bytes(bytes: &[u8]) -> Option<usize> {
    let head: [u8; 8] = bytes.get(..8)?.try_into().ok()?;
    let mut length = [0; 8];
    length[..6].copy_from_slice(&head[..6]);
    let sum = u16::from_le_bytes([head[6], head[7]]);
    if crc32fast::hash(&head[..6]) as u16 != sum {
        return None;
    }
    let end = usize::try_from(u64::from_le_bytes(length)).ok()?.checked_add(8)?;
    let sum: [u8; 4] = bytes.get(end..end.checked_add(4)?)?.try_into().ok()?;
    (crc32fast::hash(&bytes[..end]) ^ 0xAF == u32::from_le_bytes(sum)).then_some(end + 4)
}

/// Removes sled's settings file if it is torn because the power failed while the store was being created.
///
/// sled writes its settings without a sync and refuses to open when they are torn. A store without a manifest has never
/// been opened completely and contains no data, so it is safe to let sled create the settings again.
pub(super) fn remove_torn_settings(database_dir: &Path) -> io::Result<()> {
    let path = database_dir.join(SETTINGS);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        // Treat a read error like torn content: after a failed write-back, newer kernels fail the read instead of
        // returning other data.
        bytes => bytes.unwrap_or_default(),
    };
    let whole = bytes.split_last_chunk::<4>().is_some_and(|(settings, sum)| {
        settings.len() == SETTINGS_BYTES && (crc32fast::hash(settings) ^ 0xAF).to_le_bytes() == *sum
    });
    if whole { Ok(()) } else { fs::remove_file(&path) }
}

/// Prepares sled's metadata directory for recovery. Must be called before every open.
///
/// This works around a bug in sled that loses all data. During recovery, sled removes the old logs and then creates a
/// new log. If the process is killed between these two steps, the next recovery writes its new snapshot under the name
/// of the old snapshot. That recovery then deletes the old snapshot by name, and so actually deletes the new snapshot.
/// The following open finds no data. Creating an empty log makes sled choose a different name for the new snapshot.
pub(super) fn prepare(database_dir: &Path) -> io::Result<()> {
    let files = MetadataFiles::list(database_dir)?;
    if let (Some(snapshot), true) = (files.snapshot, files.logs.is_empty()) {
        let metadata_dir = database_dir.join(METADATA);
        fail::fail_point!("prepare_before_log");
        File::create_new(metadata_dir.join(log_name(snapshot + 1)))?;
        fail::fail_point!("prepare_after_log");
        File::open(metadata_dir)?.sync_all()?;
    }
    Ok(())
}

/// Syncs the data that a killed process left in the page cache, so that no new write depends on unsynced data. Then
/// evicts that data from the cache, so that the next reads come from the disk. Must be called before the first read.
///
/// After a failed write-back, the kernel reports the error once and then considers the page clean. A process that opens
/// the file later reads the cached page as if it were on disk. On ext4, even new data written to that page is lost,
/// although every flush succeeds. The reason is that the underlying blocks are still marked as unwritten, and ext4 does
/// not check that mark again until the page has been evicted.
///
/// sled would also sync its files when it opens them, by running the program `sync`, which flushes every file system of
/// the machine. Both programs prevent that with [`quorate_os::hide_sync_program`].
pub(super) fn sync_files(database_dir: &Path, segments_dir: &Path) -> io::Result<()> {
    let metadata = database_dir.join(METADATA);
    let slabs = database_dir.join(SLABS_DIR);
    let mut files = Vec::new();
    let mut directories = Vec::new();
    for directory in [&metadata, &slabs, segments_dir] {
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            files.push(entry?.path());
        }
        directories.push(directory.to_owned());
    }
    // Even an empty database has about eighty files. One after the other, they would take a minute on a slow disk.
    sync_together(&files, sync_file)?;
    sync_together(&directories, sync_path)?;
    match sync_file(&database_dir.join(SETTINGS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced,
    }
}

/// Syncs a file and drops it from the page cache.
///
/// The file is synced twice. If a write-back failed after the previous process had exited, the first sync reports that
/// failure. The lost pages belong to a flush that never completed, so they count as a torn write. Once these pages have
/// been evicted, reads return the data on the disk, and the manifest and the checksums decide whether anything is
/// missing. The second sync only confirms that the disk works again.
fn sync_file(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    if let Err(error) = file.sync_all() {
        tracing::warn!(%error, path = %path.display(), "the last writes before this start were lost");
        quorate_os::evict(&file).map_err(|_| error)?;
        file.sync_all()?;
    }
    // Ignore the error. Not every file system supports eviction, and eviction is necessary only if pages were lost.
    quorate_os::evict(&file).ok();
    Ok(())
}

/// Makes the names of files in `dir` and `database_dir` durable; sled does not sync all of them.
pub(super) fn sync_names(dir: &Path, database_dir: &Path) -> io::Result<()> {
    let mut paths = vec![database_dir.join(SETTINGS), database_dir.join(METADATA)];
    paths.extend([database_dir, dir].map(PathBuf::from));
    paths.extend(dir.parent().filter(|parent| !parent.as_os_str().is_empty()).map(PathBuf::from));
    // Their order does not matter, because nothing relies on them until the manifest is written.
    sync_together(&paths, sync_path)
}

pub(super) fn invalid_data(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
