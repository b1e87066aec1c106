//! Tests that an export contains exactly the commits made before it started, whatever the store does while the export
//! is read.

use bytes::Bytes;
use tempfile::TempDir;

use super::*;
use crate::sled::tests::{checked_count, eager, lazy, numbered, open_and_count};
use crate::sled::{FileImport, SledBackend, SledOptions};
use crate::tests::seed;
use crate::{Backend, Batch};

/// A store with numbered commits.
struct Source {
    store: SledBackend,
    count: u64,
    _dir: TempDir,
}

impl Source {
    fn new(options: SledOptions) -> Source {
        let dir = tempfile::tempdir().unwrap();
        Source { store: SledBackend::open(dir.path(), options).unwrap(), count: 0, _dir: dir }
    }

    fn commit(&mut self, commits: u64) {
        for _ in 0..commits {
            self.count += 1;
            self.store.commit(numbered(self.count)).unwrap();
        }
    }
}

/// An export that is being written to a directory.
struct Transfer {
    export: FileExport,
    import: FileImport,
    dir: TempDir,
    /// The number of commits that the exported store must contain.
    count: u64,
}

impl Transfer {
    fn begin(source: &Source) -> Transfer {
        let dir = tempfile::tempdir().unwrap();
        let import = FileImport::new(dir.path(), &dir.path().join("partial"), lazy()).unwrap();
        Transfer { export: source.store.export_files(0).unwrap(), import, dir, count: source.count }
    }

    /// Transfers up to `blocks` blocks.
    fn advance(&mut self, blocks: usize) {
        for block in std::iter::from_fn(|| self.export.next_block().unwrap()).take(blocks) {
            self.import.write(block).unwrap();
        }
    }

    fn finish(mut self) {
        self.advance(usize::MAX);
        assert_eq!(checked_count(&self.import.finish().unwrap()).unwrap(), self.count);
        assert_eq!(open_and_count(self.dir.path()).unwrap(), self.count, "after a restart");
    }
}

/// The commits replace nearly all leaves and segments. Each flush punches holes for the slots that it has freed.
#[test]
fn exports_are_unaffected_by_later_commits() {
    let mut rng = fastrand::Rng::with_seed(seed());
    let mut source = Source::new(SledOptions { reopen_bytes: 64 << 20, ..eager() });
    source.commit(rng.u64(3000..5000));
    let mut transfers = Vec::new();
    for round in 0..8 {
        if round % 3 == 0 {
            transfers.push(Transfer::begin(&source));
        }
        source.commit(rng.u64(1..1500));
        if rng.bool() { source.store.checkpoint() } else { source.store.reclaim() }.unwrap();
        transfers.iter_mut().for_each(|transfer| transfer.advance(rng.usize(..4)));
    }
    transfers.into_iter().for_each(Transfer::finish);
    assert_eq!(checked_count(&source.store).unwrap(), source.count);
}

#[test]
fn export_fails_if_the_store_is_reopened_or_closed() {
    let mut source = Source::new(eager());
    // Add leaves that never change. Otherwise all slots of the export would be freed and copied to memory, and the
    // export would no longer need sled's files and would not fail.
    let mut unchanged = Batch::default();
    (0..2000).for_each(|n| unchanged.put(format!("p{n:04}"), n.to_string().repeat(20)));
    source.store.commit(unchanged).unwrap();
    source.commit(1000);
    let mut export = source.store.export_files(0).unwrap();
    for _ in 0..12 {
        source.commit(1000);
        source.store.checkpoint().unwrap();
    }
    assert!(export.next_block().unwrap_err().to_string().contains(TOO_MANY_CHANGES));
    Transfer::begin(&source).finish();
    let mut export = source.store.export_files(0).unwrap();
    drop(source);
    assert!(export.next_block().unwrap_err().to_string().contains("closed"));
}

#[test]
fn export_fails_rather_than_keep_much_in_memory() {
    const VALUE_BYTES: usize = 8 << 10;
    let source = Source::new(SledOptions { reopen_bytes: 1 << 30, ..lazy() });
    let keys = (0..PRESERVED_BYTES_MAX / VALUE_BYTES as u64 + 500).map(|n| format!("r{n:08}"));
    let (mut puts, mut removals) = (Batch::default(), Batch::default());
    let mut rng = fastrand::Rng::with_seed(seed());
    for key in keys {
        let mut value = vec![0; VALUE_BYTES];
        rng.fill(&mut value);
        puts.put(key.clone(), value);
        removals.remove(key);
    }
    source.store.commit(puts).unwrap();
    assert!(source.store.export_files(1 << 30).is_none(), "the store is smaller");
    let mut export = source.store.export_files(PRESERVED_BYTES_MAX).unwrap();
    source.store.commit(removals).unwrap();
    source.store.reclaim().unwrap();
    assert!(export.next_block().unwrap_err().to_string().contains(TOO_MANY_CHANGES));
}

#[test]
fn import_refuses_foreign_and_missing_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut import = FileImport::new(dir.path(), &dir.path().join("partial"), lazy()).unwrap();
    let outside = format!("{}-outside", dir.path().display());
    for name in [
        "",
        "x",
        "../x",
        "rows/..",
        "rows/../../x",
        "rows/",
        "sled/x/y",
        "sled/slabs",
        "values/../x",
        &outside,
    ] {
        let block = FileBlock { name: name.to_owned(), offset: 0, data: Bytes::from("data") };
        assert!(import.write(block).is_err(), "{name}");
    }
    let error = import.finish().err().expect("there are no files");
    assert!(error.to_string().contains("CHECKPOINT is missing"), "{error}");
}
