//! Builds the journal of a log entry: the records to add to and remove from the storage. Each changed object is written
//! once.

use quorate_data_model::{DataModel, Journal, Stored, Writer};

use super::data::Tree;
use super::load::Loader;
use super::node::{Edge, Node};
use super::packed::Content;
use super::record::{self, Facts, Tombstone};
use crate::notice::Notice;

fn delete(writer: &mut Writer, before: Stored, gone: &Tombstone) {
    writer.delete(before, || record::encode_tombstone(gone));
}

impl Tree {
    fn write_acls(&mut self, records: &mut Writer) {
        for (number, has_node) in self.acls.take_changed() {
            if !has_node {
                let record = self.acls.remove(number);
                record
                    .into_iter()
                    .for_each(|record| delete(records, record, &Tombstone::Acl(number)));
            } else if let Some(shared) = self.acls.shared(number)
                && shared.record.is_none()
            {
                shared.record = Some(records.write(None, record::encode_acl(number, &shared.list)));
            }
        }
    }

    fn write_nodes(&mut self, mut nodes: Vec<(u32, Edge)>, records: &mut Writer) {
        // Write only the last occurrence of each index. An index can occur several times, even for different nodes,
        // because indexes are reused.
        nodes.sort_by_key(|(index, _)| *index);
        let mut nodes = nodes.into_iter().peekable();
        while let Some((index, edge)) = nodes.next() {
            if nodes.peek().is_some_and(|(next, _)| *next == index) {
                continue;
            }
            if let Some(packed) = self.nodes.get_mut(index) {
                let node = packed.unpack();
                let record = record::encode_node(index, &edge, &node);
                let record = Some(records.write(node.record, record));
                let content = Content::new(&Node { record, ..node });
                packed.replace(content);
            }
        }
    }

    fn write_counters(&mut self, mut indexes: Vec<u32>, records: &mut Writer) {
        indexes.sort_unstable();
        indexes.dedup();
        for index in indexes {
            let node = self.nodes.get_mut(index);
            if let Some(directory) = node.and_then(|node| node.directory_mut()) {
                let record = record::encode_counters(index, directory.counters);
                directory.record = Some(records.write(directory.record, record));
            }
        }
    }

    fn write_sessions(&mut self, pending: (Vec<i64>, Vec<i64>), records: &mut Writer) {
        let (mut changed, mut renewed) = pending;
        changed.sort_unstable();
        changed.dedup();
        for &id in &changed {
            if let Some(session) = self.sessions.get(id) {
                let record = record::encode_session(id, session);
                let stored = records.write(session.record, record);
                self.sessions.set_record(id, stored);
            }
        }
        renewed.sort_unstable();
        renewed.dedup();
        // Skip the sessions that were just written: their records include the time of renewal.
        renewed.retain(|id| changed.binary_search(id).is_err() && self.sessions.get(*id).is_some());
        if !renewed.is_empty() {
            let record = record::encode_renewal(self.clock_ms, &renewed);
            self.sessions.set_renewal(&renewed, records.write(None, record));
        }
        for outdated in self.sessions.take_outdated() {
            delete(records, outdated, &Tombstone::Renewal);
        }
    }
}

impl DataModel for Tree {
    type Notice = Notice;
    type Loader = Loader;

    fn begin(&mut self, time_ms: u64, _seed: u64, keeps_removed: bool) {
        self.clock_ms = time_ms;
        self.keeps_removed = keeps_removed;
    }

    fn finish(&mut self) -> (Journal, Vec<Notice>) {
        let pending = std::mem::take(&mut self.pending);
        let mut records = Writer::new(self.facts.next_slot, self.facts.sum);
        records.begin(self.keeps_removed);
        for (record, gone) in &pending.deleted {
            delete(&mut records, *record, gone);
        }
        self.write_acls(&mut records);
        self.write_nodes(pending.nodes, &mut records);
        self.write_counters(pending.counters, &mut records);
        self.write_sessions((pending.sessions, pending.renewed), &mut records);
        self.facts.next_slot = records.next_slot();
        self.facts.sum = records.checksum();
        let mut journal = records.finish();
        self.facts.add_to(&mut journal.digest);
        (journal, pending.notices)
    }

    fn encode_metadata(&self) -> Vec<u8> {
        self.facts.encode()
    }

    fn is_unused(&self) -> bool {
        self.facts == Facts::default()
    }

    fn next_slot(&self) -> u64 {
        self.facts.next_slot
    }

    fn checksum(&self) -> u32 {
        self.facts.sum
    }
}
