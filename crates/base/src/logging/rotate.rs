//! Log rotation: `--enable-log-rotation`.
//!
//! When a file is full, the current time is added to its name: `etcd.log` becomes `etcd-2026-12-18T20-15-00.000.log`. A
//! separate thread then removes the oldest files and compresses the remaining rotated files, so that logging does not
//! wait for this work. Names and rules are the same as in etcd, so that existing scripts find the files. If a file
//! cannot be renamed, logging continues in the same file, so that no line is lost.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use quorate_tasks::{self as tasks, clock};

use super::date::Date;

/// When a log file is rotated, and which old files are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rotation {
    /// The maximum size of a file.
    pub bytes_max: u64,
    /// Files older than this are removed; zero means no age limit.
    pub age_max: Duration,
    /// The number of old files to keep; 0 keeps all.
    pub files_max: usize,
    /// Whether old files are compressed.
    pub compress: bool,
}

/// The current log file and the old ones.
#[derive(Debug)]
pub(super) struct RotatingFile {
    current: Mutex<Current>,
    old_files: Arc<OldFiles>,
}

#[derive(Debug)]
struct Current {
    file: File,
    bytes: u64,
}

#[derive(Debug)]
struct OldFiles {
    path: PathBuf,
    rotation: Rotation,
    /// Locked while a thread removes and compresses old files.
    cleaning: Mutex<()>,
}

impl RotatingFile {
    /// Opens or creates the file at `path`.
    pub(super) fn open(path: &Path, rotation: Rotation) -> io::Result<RotatingFile> {
        let file = open(path)?;
        let bytes = file.metadata()?.len();
        let path = path.to_owned();
        let old_files = Arc::new(OldFiles { path, rotation, cleaning: Mutex::new(()) });
        Ok(RotatingFile { current: Mutex::new(Current { file, bytes }), old_files })
    }

    /// Appends a line. Rotates the file first if it is full.
    pub(super) fn write_line(&self, line: &[u8]) -> io::Result<()> {
        let mut current = self.current.lock();
        let more = line.len() as u64;
        if current.bytes > 0 && current.bytes + more > self.old_files.rotation.bytes_max {
            if let Ok(file) = self.old_files.rotate(&current.file) {
                current.file = file;
                let old_files = Arc::clone(&self.old_files);
                drop(tasks::spawn_thread("log-files", move || old_files.clean_up()));
            }
            // Reset the size even if the rotation failed, so that it is retried only after another `bytes_max` bytes.
            current.bytes = 0;
        }
        current.file.write_all(line)?;
        current.bytes += more;
        Ok(())
    }
}

/// As in etcd, other users cannot read a new log file.
fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

impl OldFiles {
    /// The parts of an old file's name before and after the time.
    fn name(&self) -> (String, String) {
        let part = |part: Option<&std::ffi::OsStr>| {
            part.map(|part| part.display().to_string()).unwrap_or_default()
        };
        let end = part(self.path.extension());
        let end = if end.is_empty() { end } else { format!(".{end}") };
        (format!("{}-", part(self.path.file_stem())), end)
    }

    /// Renames the full file, and returns a new file. It is not an error if the full file is no longer at `path`:
    /// another program may have moved it, or an earlier rotation may have renamed it and then failed to open a new
    /// file.
    fn rotate(&self, full: &File) -> io::Result<File> {
        let (start, end) = self.name();
        let name = format!("{start}{}{end}", timestamp(Duration::from_millis(clock::unix_ms())));
        match fs::rename(&self.path, self.path.with_file_name(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let next = open(&self.path)?;
        next.set_permissions(full.metadata()?.permissions())?;
        Ok(next)
    }

    fn clean_up(&self) {
        let _alone = self.cleaning.lock();
        if let Err(error) = self.try_clean_up() {
            tracing::warn!(%error, "cannot clean up old log files");
        }
    }

    fn try_clean_up(&self) -> io::Result<()> {
        let all = self.all()?;
        let Rotation { age_max, files_max, compress, .. } = self.rotation;
        let now = Duration::from_millis(clock::unix_ms());
        let oldest =
            if age_max.is_zero() { String::new() } else { timestamp(now.saturating_sub(age_max)) };
        for (at, (timestamp, path)) in all.iter().enumerate() {
            if *timestamp < oldest || (files_max > 0 && at >= files_max) {
                fs::remove_file(path)?;
            } else if compress && path.extension().is_none_or(|end| end != "gz") {
                gzip(path)?;
            }
        }
        Ok(())
    }

    /// All old files with their times, newest first.
    fn all(&self) -> io::Result<Vec<(String, PathBuf)>> {
        let (start, end) = self.name();
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        let mut all = Vec::new();
        for entry in fs::read_dir(folder.unwrap_or(Path::new(".")))? {
            let path = entry?.path();
            let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
            let name = name.strip_suffix(".gz").unwrap_or(name);
            let timestamp = name.strip_prefix(&start).and_then(|name| name.strip_suffix(&end));
            if let Some(timestamp) = timestamp.filter(|timestamp| is_timestamp(timestamp)) {
                all.push((timestamp.to_owned(), path));
            }
        }
        all.sort_by(|a, b| b.cmp(a));
        Ok(all)
    }
}

/// The time in the name of an old file. Sorts chronologically.
fn timestamp(since_1970: Duration) -> String {
    let Date { year, month, day, hour, minute, second } = Date::after_1970(since_1970);
    let milliseconds = since_1970.subsec_millis();
    format!("{year:04}-{month:02}-{day:02}T{hour:02}-{minute:02}-{second:02}.{milliseconds:03}")
}

fn is_timestamp(text: &str) -> bool {
    let shape = text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    shape.eq(*b"0000-00-00T00-00-00.000")
}

/// Compresses the file, then removes it. A crash in between leaves the original.
fn gzip(path: &Path) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".gz");
    let mut file = File::open(path)?;
    let target =
        OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&name)?;
    let mut encoder = GzEncoder::new(target, Compression::default());
    io::copy(&mut file, &mut encoder)?;
    encoder.finish()?.set_permissions(file.metadata()?.permissions())?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::GzDecoder;

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    #[test]
    fn full_file_is_renamed_and_old_files_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("etcd.log");
        let old = ["etcd-2001-01-01T00-00-00.000.log", "etcd-2000-01-01T00-00-00.000.log.gz"];
        for name in old.iter().chain(&["etcd-notes.log"]) {
            fs::write(folder.path().join(name), "old").unwrap();
        }
        fs::write(&path, "12345678").unwrap();
        let age_max = Duration::ZERO;
        let files_max = 2;
        let rotation = Rotation { bytes_max: 10, age_max, files_max, compress: true };
        let log = RotatingFile::open(&path, rotation).unwrap();
        log.write_line(b"9\n").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"123456789\n", "it fits");
        log.write_line(b"a line that is longer than a file may be\n").unwrap();
        let thread_is_done =
            || names(folder.path()).iter().filter(|it| it.ends_with(".gz")).count();
        while thread_is_done() != 2 || names(folder.path()).len() != 4 {
            std::thread::yield_now();
        }
        let now = names(folder.path());
        assert_eq!(now[0], "etcd-2001-01-01T00-00-00.000.log.gz");
        assert_eq!(now[2..], ["etcd-notes.log", "etcd.log"]);
        assert!(fs::read_to_string(&path).unwrap().starts_with("a line"));
        let full = File::open(folder.path().join(&now[1])).unwrap();
        let mut text = String::new();
        GzDecoder::new(full).read_to_string(&mut text).unwrap();
        assert_eq!(text, "123456789\n");
    }

    #[test]
    fn files_are_removed_by_age() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let day = Duration::from_secs(86_400);
        let now = Duration::from_millis(clock::unix_ms());
        for age in [1, 3] {
            fs::write(folder.path().join(format!("log-{}", timestamp(now - day * age))), "")
                .unwrap();
        }
        let rotation = Rotation { bytes_max: 1, age_max: day * 2, files_max: 0, compress: false };
        RotatingFile::open(&path, rotation).unwrap().old_files.clean_up();
        assert_eq!(
            names(folder.path()),
            ["log".to_owned(), format!("log-{}", timestamp(now - day))]
        );
    }

    /// A log file that is rotated before each line except the first.
    fn rotated_by_line(path: &Path) -> RotatingFile {
        let age_max = Duration::ZERO;
        let rotation = Rotation { bytes_max: 1, age_max, files_max: 0, compress: false };
        RotatingFile::open(path, rotation).unwrap()
    }

    #[test]
    fn logging_continues_if_rotation_fails() {
        let folder = tempfile::tempdir().unwrap();
        let [before, after] = ["before", "after"].map(|name| folder.path().join(name));
        fs::create_dir(&before).unwrap();
        let log = rotated_by_line(&before.join("log"));
        log.write_line(b"a\n").unwrap();
        fs::rename(&before, &after).unwrap();
        log.write_line(b"b\n").unwrap();
        assert_eq!(fs::read(after.join("log")).unwrap(), b"a\nb\n");
        fs::rename(&after, &before).unwrap();
        log.write_line(b"c\n").unwrap();
        assert_eq!(fs::read(before.join("log")).unwrap(), b"c\n", "the next rotation succeeds");
    }

    /// Regression: once the file had another name, no rotation succeeded until a restart, and the file grew without
    /// limit.
    #[test]
    fn moved_file_is_replaced_at_the_next_rotation() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let log = rotated_by_line(&path);
        log.write_line(b"a\n").unwrap();
        fs::rename(&path, folder.path().join("moved")).unwrap();
        log.write_line(b"b\n").unwrap();
        assert_eq!(fs::read(folder.path().join("moved")).unwrap(), b"a\n");
        assert_eq!(fs::read(&path).unwrap(), b"b\n");
    }
}
