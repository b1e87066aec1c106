//! Deletes the value files of an interrupted snapshot if no transfer continues with them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::raft::StateDir;
use crate::tasks;

/// How long the files are kept after a transfer has ended.
const KEPT_FOR: Duration = Duration::from_secs(15 * 60);

/// Counts the transfers of files.
#[derive(Default)]
pub(crate) struct KeptFilesExpiry {
    transfers: Arc<Mutex<u64>>,
}

impl KeptFilesExpiry {
    /// Begins a transfer, which ends when the result is dropped.
    pub(super) fn begin(&self, state_dir: &Arc<dyn StateDir>) -> oneshot::Sender<()> {
        let transfers = Arc::clone(&self.transfers);
        let number = {
            let mut transfers = transfers.lock();
            *transfers += 1;
            *transfers
        };
        let state_dir = Arc::downgrade(state_dir);
        let (running, ended) = oneshot::channel();
        tasks::spawn("expire-kept-files", async move {
            ended.await.ok();
            tokio::time::sleep(KEPT_FOR).await;
            // If a transfer begins right after this check, it fails, and the next one starts from the beginning.
            if let Some(state_dir) = state_dir.upgrade().filter(|_| *transfers.lock() == number) {
                drop(tasks::spawn_blocking(move || state_dir.discard_kept_files()));
            }
        });
        running
    }
}
