//! The audit log: a bounded queue of lines, which a dedicated thread writes to the file.
//!
//! **Invariant:** no request waits for the file. If the queue is full, records are dropped and counted, and a single
//! record that reports the gap is written in their place.

use std::fmt::{self, Write as _};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_base::metrics::AuditCounts;
use quorate_base::{logging, release};
use quorate_tasks::{self as tasks, clock};
use tokio::sync::Notify;

use super::fields::Fields;
use super::file::AuditFile;

/// The size of the queue, about 40,000 typical records. The writer thread may hold as many bytes again, which it has
/// taken from the queue but not written yet.
const QUEUE_BYTES_MAX: usize = 8 << 20;

/// Written records are synced to the disk within this time.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// How long a stopping member waits for the file.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The file of `--quorate-audit-log` cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot open --quorate-audit-log {}: {}", path.display(), release::error_text(source))]
pub struct AuditLogError {
    path: PathBuf,
    source: io::Error,
}

/// The audit log of a member.
pub struct AuditLog {
    /// The fields that identify this member. In every line, they follow the name of the event.
    origin: Fields,
    queue: Mutex<Queue>,
    queued: Condvar,
    /// Notified when the thread has written the last line.
    finished: Notify,
    /// Each request holds a clone until its records are appended, so the reference count gives the number of requests
    /// in flight.
    in_flight: Arc<()>,
    counts: Arc<AuditCounts>,
}

#[derive(Default)]
struct Queue {
    lines: String,
    /// The records that were dropped after `lines`.
    gap: Option<Gap>,
    is_closed: bool,
}

struct Gap {
    lost: u64,
    /// The time of the first dropped record.
    since: String,
}

impl AuditLog {
    /// Opens or creates the file at `path` for the member `name`, and starts the thread.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn open(
        path: &Path,
        name: &str,
        counts: Arc<AuditCounts>,
    ) -> Result<Arc<AuditLog>, AuditLogError> {
        let file = AuditFile::open(path, Arc::clone(&counts))
            .map_err(|source| AuditLogError { path: path.to_owned(), source })?;
        let mut origin = Fields::default();
        origin.text("member", name);
        let log = Arc::new(AuditLog {
            origin,
            queue: Mutex::default(),
            queued: Condvar::new(),
            finished: Notify::new(),
            in_flight: Arc::default(),
            counts,
        });
        log.push(&mut log.queue.lock(), "start", &Fields::default());
        let writer = Arc::clone(&log);
        drop(tasks::spawn_thread("audit-log", move || writer.write_until_closed(file)));
        Ok(log)
    }

    /// A token to hold until the records of a request are appended.
    pub(super) fn in_flight(&self) -> Arc<()> {
        Arc::clone(&self.in_flight)
    }

    /// Queues the record of a write, or drops it if the queue is full.
    pub(super) fn append(&self, fields: &Fields) {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return;
        }
        if queue.lines.len() < QUEUE_BYTES_MAX {
            return self.push(&mut queue, "write", fields);
        }
        let is_first = queue.gap.is_none();
        self.lose(&mut queue, 1);
        drop(queue);
        if is_first {
            tracing::warn!("the audit log does not keep up, so records are dropped");
        }
    }

    /// Appends the final record, and waits up to [`CLOSE_TIMEOUT`] for it to reach the disk.
    pub(super) async fn close(&self) {
        {
            let mut queue = self.queue.lock();
            let unfinished = Arc::strong_count(&self.in_flight) as u64 - 1;
            if unfinished > 0 {
                self.lose(&mut queue, unfinished);
            }
            self.push_gap(&mut queue);
            self.push(&mut queue, "stop", &Fields::default());
            queue.is_closed = true;
        }
        if tokio::time::timeout(CLOSE_TIMEOUT, self.finished.notified()).await.is_err() {
            let bytes = self.counts.queued_bytes.load(Relaxed);
            tracing::warn!(bytes, "the audit log lacks its last records");
        }
    }

    fn push(&self, queue: &mut Queue, event: &str, fields: &Fields) {
        let before = queue.lines.len();
        let ts = logging::timestamp();
        let origin = self.origin.as_str();
        let fields = fields.as_str();
        writeln!(queue.lines, "{{\"ts\":\"{ts}\",\"event\":\"{event}\"{origin}{fields}}}")
            .expect("writing to a String cannot fail");
        self.counts.queued_bytes.fetch_add((queue.lines.len() - before) as u64, Relaxed);
        self.queued.notify_one();
    }

    fn lose(&self, queue: &mut Queue, records: u64) {
        let new = || Gap { lost: 0, since: logging::timestamp().to_string() };
        queue.gap.get_or_insert_with(new).lost += records;
        self.counts.lost.fetch_add(records, Relaxed);
    }

    fn push_gap(&self, queue: &mut Queue) {
        if let Some(Gap { lost, since }) = queue.gap.take() {
            self.push(queue, "gap", Fields::default().plain("lost", lost).text("since", since));
        }
    }

    fn write_until_closed(&self, mut file: AuditFile) {
        // Set while there are lines that are not synced.
        let mut sync_at = None;
        loop {
            let (lines, is_closed) = {
                let mut queue = self.queue.lock();
                match sync_at {
                    _ if !queue.lines.is_empty() => {}
                    Some(at) => _ = self.queued.wait_until(&mut queue, at),
                    None => self.queued.wait(&mut queue),
                }
                self.push_gap(&mut queue);
                (std::mem::take(&mut queue.lines), queue.is_closed)
            };
            if !lines.is_empty() {
                file.write(lines.as_bytes());
                self.counts.queued_bytes.fetch_sub(lines.len() as u64, Relaxed);
                sync_at.get_or_insert_with(|| clock::now() + SYNC_INTERVAL);
            }
            if is_closed || sync_at.is_some_and(|at| at <= clock::now()) {
                file.sync();
                sync_at = None;
            }
            if is_closed {
                return self.finished.notify_one();
            }
        }
    }
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditLog").finish_non_exhaustive()
    }
}
