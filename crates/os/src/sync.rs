//! Syncs several files at once. Their latencies then overlap, and a journaling file system commits them together.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, thread};

/// How many files are synced at the same time.
const THREADS_MAX: usize = 16;

/// Makes the content of a file, or the names in a directory, durable.
pub fn sync_path(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Calls `sync` for each of `paths`, on several threads and in no particular order. Fails if any call does.
pub fn sync_together<E: Send>(
    paths: &[PathBuf],
    sync: fn(&Path) -> Result<(), E>,
) -> Result<(), E> {
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some(path) = paths.get(next.fetch_add(1, Ordering::Relaxed)) {
            sync(path)?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        // This thread syncs files, too, so it does not matter if some of the other threads cannot be started.
        let helpers = 1..paths.len().min(THREADS_MAX);
        let helpers: Vec<_> =
            helpers.map_while(|_| thread::Builder::new().spawn_scoped(scope, work).ok()).collect();
        let synced = work();
        let results =
            helpers.into_iter().map(|helper| helper.join().expect("`sync` does not panic"));
        results.chain([synced]).collect()
    })
}
