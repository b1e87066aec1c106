//! The file of the audit log. The file is reopened if it was moved, so log rotation needs no signal. If the disk is
//! full, writes are retried until they succeed.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_base::metrics::AuditCounts;
use rustix::fs::OFlags;

/// The delay after a failed attempt to write.
const RETRY_DELAY: Duration = Duration::from_millis(250);

pub(super) struct AuditFile {
    path: PathBuf,
    /// `None` if the next write has to open the file.
    file: Option<File>,
    /// Whether the last attempt failed. Used to log a persistent failure only once.
    is_failing: bool,
    counts: Arc<AuditCounts>,
}

impl AuditFile {
    /// Opens or creates the file at `path`. A named pipe is not opened until the first write, because it may not have a
    /// reader yet.
    pub(super) fn open(path: &Path, counts: Arc<AuditCounts>) -> io::Result<AuditFile> {
        let is_pipe = fs::metadata(path).is_ok_and(|found| found.file_type().is_fifo());
        let file = if is_pipe { None } else { Some(open(path)?) };
        Ok(AuditFile { path: path.to_owned(), file, is_failing: false, counts })
    }

    /// Appends whole lines. Blocks until that has succeeded.
    pub(super) fn write(&mut self, mut lines: &[u8]) {
        while let Err(error) = self.try_write(&mut lines) {
            self.failed(&error);
            self.file = None;
            std::thread::sleep(RETRY_DELAY);
        }
        if std::mem::take(&mut self.is_failing) {
            tracing::info!("the audit log is written again");
        }
    }

    /// Syncs the file to the disk, unless it is a pipe or a device.
    pub(super) fn sync(&mut self) {
        if let Some(file) = &self.file && let Err(error) = file.sync_data()
            && error.kind() != io::ErrorKind::InvalidInput
            // macOS reports other errors for pipes and devices.
            && file.metadata().map_or(true, |metadata| metadata.is_file())
        {
            self.failed(&error);
        }
    }

    fn failed(&mut self, error: &io::Error) {
        self.counts.failures.fetch_add(1, Relaxed);
        if !std::mem::replace(&mut self.is_failing, true) {
            tracing::warn!(path = %self.path.display(), %error, "cannot write the audit log");
        }
    }

    /// Makes one attempt to write `lines`. After a failure, `lines` holds the lines that were not written completely.
    fn try_write(&mut self, lines: &mut &[u8]) -> io::Result<()> {
        if self.file.as_ref().is_some_and(|file| !is_at(file, &self.path)) {
            self.sync();
            self.file = None;
        }
        let file = match &mut self.file {
            Some(file) => file,
            closed => closed.insert(open(&self.path)?),
        };
        let mut written = 0;
        let error = loop {
            match file.write(&lines[written..]) {
                Ok(0) => break io::ErrorKind::WriteZero.into(),
                Ok(more) if written + more == lines.len() => return Ok(()),
                Ok(more) => written += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => break error,
            }
        };
        let complete = memchr::memrchr(b'\n', &lines[..written]).map_or(0, |end| end + 1);
        *lines = &lines[complete..];
        if written > complete {
            // Remove the incomplete line. If that fails too, the next `open` terminates it with a newline.
            let torn = (written - complete) as u64;
            drop(file.metadata().and_then(|it| file.set_len(it.len().saturating_sub(torn))));
        }
        Err(error)
    }
}

/// Whether `path` still refers to `file`.
fn is_at(file: &File, path: &Path) -> bool {
    match (file.metadata(), fs::metadata(path)) {
        (Ok(open), Ok(named)) => (open.dev(), open.ino()) == (named.dev(), named.ino()),
        _ => false,
    }
}

/// Opens the file for appending. A newly created file is not readable by other users. If a crash has left an incomplete
/// last line, appends a newline to it.
fn open(path: &Path) -> io::Result<File> {
    // Open without blocking, so that a pipe without a reader causes an error that operators can see.
    let flags = OFlags::NONBLOCK.bits().cast_signed();
    let mut file =
        OpenOptions::new().create(true).append(true).mode(0o600).custom_flags(flags).open(path)?;
    rustix::fs::fcntl_setfl(&file, OFlags::APPEND)?;
    let found = file.metadata()?;
    if found.is_file() && found.len() > 0 {
        let mut last = [0];
        let read = File::open(path).and_then(|it| it.read_exact_at(&mut last, found.len() - 1));
        if read.is_ok() && last != *b"\n" {
            file.write_all(b"\n")?;
        }
    }
    Ok(file)
}
