//! The keyspace as a data model of the replicated state.

use quorate_data_model::{self as model, DataModel, Slot, Stored};

use super::{Keyspace, Loader, Notice};

impl DataModel for Keyspace {
    type Notice = Notice;
    type Loader = Loader;

    fn begin(&mut self, time_ms: u64, seed: u64, keeps_removed: bool) {
        Keyspace::begin(self, time_ms, seed, keeps_removed);
    }

    fn finish(&mut self) -> (model::Journal, Vec<Notice>) {
        let (journal, notices) = Keyspace::finish(self);
        let added = journal.added;
        let removed = journal.removed;
        let orphaned = journal.orphaned;
        (model::Journal { added, removed, orphaned, digest: journal.digest }, notices)
    }

    fn encode_metadata(&self) -> Vec<u8> {
        self.encoded_metadata()
    }

    fn is_unused(&self) -> bool {
        Keyspace::is_unused(self)
    }

    fn next_slot(&self) -> u64 {
        Keyspace::next_slot(self)
    }

    fn checksum(&self) -> u32 {
        self.metadata.sum
    }
}

impl model::Loader for Loader {
    type Model = Keyspace;

    fn new(metadata: &[u8]) -> Option<Loader> {
        Loader::new(metadata)
    }

    fn take(&mut self, slot: Slot, record: &[u8]) -> Option<()> {
        Loader::take(self, slot, record)
    }

    fn end_pass(&mut self) -> Option<bool> {
        Loader::end_pass(self)
    }

    fn finish(self) -> Option<(Keyspace, Vec<Stored>)> {
        Loader::finish(self)
    }
}
