//! The records with which uploaders show that their backups are current.

use quorate_proto::quorate::command::BackupRecord;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::operate::RecordBackupRequest;
use quorate_tasks::clock;

use super::Backups;
use crate::{Client, Error, Writes};

/// Whether the uploader of `record` should have recorded another success before `now_ms`, a Unix time.
pub fn has_stopped(record: &BackupRecord, now_ms: u64) -> bool {
    now_ms > record.time_unix_ms + u64::from(record.valid_seconds) * 1000
}

impl Backups {
    /// The last success of each backup; `None` while the state is locked.
    pub fn try_records(&self) -> Option<Vec<BackupRecord>> {
        Some(self.node.state.try_read()?.backups().to_vec())
    }
}

impl Writes {
    /// Records or forgets a backup. Returns false if there was none to forget.
    ///
    /// # Errors
    /// See [`Writes::propose`].
    pub async fn record_backup(
        &self,
        client: &Client,
        request: RecordBackupRequest,
    ) -> Result<bool, Error> {
        if request.valid_seconds > 0 {
            self.propose(client, Body::RecordBackup(request)).await?.outcome?;
            return Ok(true);
        }
        self.reads.barrier(client.worker()).await?;
        let mut records = self.reads.state().await.backups().to_vec();
        records.retain(|record| match request.location.as_str() {
            "" => has_stopped(record, clock::unix_ms()),
            location => record.location == location,
        });
        let is_found = !records.is_empty();
        for BackupRecord { location, .. } in records {
            let forget = RecordBackupRequest { location, valid_seconds: 0 };
            self.propose(client, Body::RecordBackup(forget)).await?.outcome?;
        }
        Ok(is_found)
    }
}
