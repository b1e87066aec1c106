//! When the uploaders of backups have last succeeded. The state only stores that: members report a backup that has
//! stopped.
//!
//! The records are restored with a backup, so a restored cluster reports that its backup has not resumed.

use quorate_proto::quorate::command::BackupRecord;
use quorate_proto::quorate::operate::RecordBackupRequest;

use crate::kv::write::PendingWrites;
use crate::{Response, State};

/// The maximum number of records. Beyond it, the oldest one makes room.
const RECORDS_MAX: usize = 16;

impl State {
    /// The last success of each backup, the most recent one last.
    pub fn backups(&self) -> &[BackupRecord] {
        &self.cluster.backups
    }

    /// Replaces or removes the record of a backup.
    pub(crate) fn record_backup(
        &mut self,
        request: &RecordBackupRequest,
        pending: &mut PendingWrites,
    ) -> Response {
        let RecordBackupRequest { location, valid_seconds } = request.clone();
        let records = &mut self.cluster.backups;
        records.retain(|record| record.location != location);
        if valid_seconds > 0 {
            if records.len() == RECORDS_MAX {
                records.remove(0);
            }
            let time_unix_ms = self.time_of_day_ms;
            records.push(BackupRecord { location, time_unix_ms, valid_seconds });
        }
        self.store_cluster(pending);
        Response::Cluster
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::quorate::command::Command;
    use quorate_proto::quorate::command::command::Body;

    use super::*;

    fn record(state: &mut State, location: &str, valid_seconds: u32) {
        let request = RecordBackupRequest { location: location.to_owned(), valid_seconds };
        state.run(Command::from(Body::RecordBackup(request))).outcome.unwrap();
    }

    #[test]
    fn records_are_bounded_and_stored_and_make_no_revision() {
        let mut state = State::latest();
        let revision = state.revision();
        for number in 0..2 * RECORDS_MAX {
            record(&mut state, &format!("/{number}"), 3600);
            record(&mut state, "/regular", 3600);
        }
        record(&mut state, "/31", 0);
        assert_eq!(state.revision(), revision);
        for state in [state.copied(), state.reopened()] {
            let locations = Vec::from_iter(state.backups().iter().map(|it| it.location.as_str()));
            assert_eq!(locations.len(), RECORDS_MAX - 1);
            assert!(locations.ends_with(&["/30", "/regular"]), "{locations:?}");
            assert!(state.backups().iter().all(|it| it.time_unix_ms > 0));
        }
    }
}
