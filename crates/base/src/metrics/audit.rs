//! Metrics of the audit log.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::text::Family;

/// What has happened to the records of the audit log since the member started.
#[derive(Debug, Default)]
pub struct AuditCounts {
    /// The size of the records that are not in the file yet.
    pub queued_bytes: AtomicU64,
    /// Records that were dropped because the queue was full.
    pub lost: AtomicU64,
    /// Failed attempts to open, write or sync the file.
    pub failures: AtomicU64,
}

impl AuditCounts {
    pub(super) fn render(&self, text: &mut String) {
        Family::gauge("quorate_audit_queued_bytes", "Audit records that wait for their file.")
            .single(text, self.queued_bytes.load(Relaxed));
        Family::counter("quorate_audit_lost_total", "Audit records that were dropped.")
            .single(text, self.lost.load(Relaxed));
        Family::counter("quorate_audit_failures_total", "Failed attempts to write the audit log.")
            .single(text, self.failures.load(Relaxed));
    }
}
