//! Deletes the value files of an interrupted snapshot if no later transfer resumes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_storage::sled::KeptFiles;
use quorate_tasks as tasks;
use tokio::sync::oneshot;

use crate::StateDir;

/// How long the files are kept after a transfer has ended.
const KEPT_FOR: Duration = Duration::from_secs(15 * 60);

/// Decides how long the files are kept.
#[derive(Default)]
pub(crate) struct KeptFilesExpiry {
    /// The member that has last asked for the files.
    sender: AtomicU64,
    /// The number of transfers of files.
    transfers: Arc<Mutex<u64>>,
}

impl KeptFilesExpiry {
    /// Lists the files for `sender`, which is about to send a snapshot. If the files came from a different member,
    /// deletes them instead: `sender` is unlikely to have the same files, and its snapshot needs the disk space.
    pub(crate) async fn list(&self, state_dir: &Arc<dyn StateDir>, sender: u64) -> KeptFiles {
        let is_same = self.sender.swap(sender, Ordering::Relaxed) == sender;
        let state_dir = Arc::clone(state_dir);
        let listed = tasks::spawn_blocking(move || {
            if !is_same {
                state_dir.discard_kept_files();
            }
            state_dir.kept_files()
        });
        listed.await.unwrap_or_default()
    }

    /// Begins a transfer, which ends when the result is dropped.
    pub(crate) fn begin(&self, state_dir: &Arc<dyn StateDir>) -> oneshot::Sender<()> {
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
            // This check races with a new transfer, which is harmless: that transfer fails, and the next one starts
            // over.
            if let Some(state_dir) = state_dir.upgrade().filter(|_| *transfers.lock() == number) {
                drop(tasks::spawn_blocking(move || state_dir.discard_kept_files()));
            }
        });
        running
    }
}
