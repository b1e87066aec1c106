//! Snapshots for clients: a file in etcd's format, created from the current state while the member keeps running.
//!
//! Two buckets of the file may be large: one holds etcd's history, and the other holds the remaining data models. Their
//! pages can only be laid out once the lengths of all records are known. The lengths of the history's records normally
//! come from the key index. If the index lacks some lengths or has too many entries, an extra pass over the records
//! collects the lengths. The records are then read and sent. Nothing is written to disk, and only a few leaf pages are
//! in memory at a time.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_base::limits;
use quorate_base::memory::Charge;
use quorate_etcd_files::Pair;
use quorate_etcd_files::write::{File, Tree, write_leaf};
use quorate_proto::etcdserverpb;
use quorate_raft::list_members;
use quorate_state::{
    Export, LeaseInfo, ModelExport, RETENTION_BUCKET, RecordSizes, SizesStep, State,
};
use quorate_storage::StorageError;
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::{Backups, Error, run_blocking};

/// The approximate size of a message with a part of a snapshot file.
const SNAPSHOT_PART_BYTES: usize = 256 * 1024;

/// The number of records that are read under one lock of the state while the snapshot file is being sent.
const SNAPSHOT_STEP_RECORDS: usize = 100;

/// Version of the file's schema. etcd 3.7 accepts this version and upgrades the file. etcd 3.6 refuses newer versions.
const STORAGE_VERSION: &str = "3.6.0";

/// `leasepb.Lease`.
#[derive(Clone, PartialEq, Message)]
struct Lease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
}

/// `raftpb.ConfState`.
#[derive(Serialize)]
struct ConfState {
    voters: Vec<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    learners: Vec<u64>,
    auto_leave: bool,
}

impl ConfState {
    fn of(members: &[etcdserverpb::Member]) -> ConfState {
        let (learners, voters): (Vec<_>, Vec<_>) =
            members.iter().partition(|member| member.is_learner);
        let ids = |members: Vec<&etcdserverpb::Member>| members.iter().map(|it| it.id).collect();
        ConfState { voters: ids(voters), learners: ids(learners), auto_leave: false }
    }
}

/// `membership.Member`.
#[derive(Serialize)]
struct StoredMember<'m> {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: &'m [String],
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'m str,
    #[serde(rename = "clientURLs", skip_serializing_if = "<[String]>::is_empty")]
    client_urls: &'m [String],
}

impl StoredMember<'_> {
    fn of(member: &etcdserverpb::Member) -> StoredMember<'_> {
        StoredMember {
            id: member.id,
            peer_urls: &member.peer_ur_ls,
            is_learner: member.is_learner,
            name: &member.name,
            client_urls: &member.client_ur_ls,
        }
    }
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("numbers, strings and lists have a JSON form")
}

/// Approximate number of bytes of the other data models that are read at a time.
const MODELS_STEP_BYTES: usize = 2 * 1024 * 1024;

/// The name of the bucket with the leases.
const LEASES: &str = "lease";

/// The name of the bucket with the times and authors of revisions. etcd and earlier Quorate releases ignore it.
pub const STAMPS_BUCKET: &str = "quorate_stamps";

/// The name of the bucket with the messages of revisions. etcd and earlier Quorate releases ignore it, too.
pub const MESSAGES_BUCKET: &str = "quorate_messages";

/// Names of the large buckets, in file order.
const MODELS: &str = "quorate";
const HISTORY: &str = "key";

/// A snapshot file that is being sent, with its checksum so far.
pub struct SnapshotFile {
    sources: Sources,
    file: File,
    /// Pairs that were read but not written yet.
    waiting: VecDeque<Pair>,
    stage: Stage,
    /// Bytes that were created but not returned yet.
    ready: Bytes,
    sum: Sha256,
    _memory: Charge,
}

/// The data of the large buckets.
struct Sources {
    backups: Arc<Backups>,
    history: Export,
    /// `None` if no other data model was ever used.
    models: Option<ModelExport>,
}

/// The next part of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Begin,
    /// A leaf page, given as the number of a large bucket and the number of the leaf in it. The bucket's branch pages
    /// follow its last leaf.
    Leaf(usize, usize),
    End,
    Sum,
    Done,
}

impl Backups {
    /// Starts a snapshot of this member's current state, which keeps `memory` until it is dropped.
    ///
    /// # Errors
    /// If the storage fails, or a snapshot from the leader replaces the state in the meantime.
    pub async fn snapshot_file(self: &Arc<Self>, memory: Charge) -> Result<SnapshotFile, Error> {
        let backups = Arc::clone(self);
        run_blocking(move || SnapshotFile::plan(backups, memory)).await
    }

    /// Creates the small buckets. The lease bucket is left empty here: there may be many leases, so they are encoded
    /// after the state is unlocked.
    fn small_buckets(&self, state: &State) -> Vec<(&'static str, Vec<Pair>)> {
        let applied = state.applied().unwrap_or_default();
        let number = |number: u64| number.to_be_bytes().to_vec();
        let pair = |key: &str, value: Vec<u8>| (key.as_bytes().to_vec(), value);
        let members = list_members(state);
        let mut meta = vec![
            pair("confState", to_json(&ConfState::of(&members))),
            pair("consistent_index", number(applied.index)),
            // Tells a restored cluster its parent. etcd ignores it.
            pair("quorateIncarnation", number(state.cluster_version().incarnation)),
        ];
        let compacted = state.compact_revision();
        if compacted > 0 {
            let at = [&compacted.to_be_bytes()[..], b"_", &[0; 8]].concat();
            meta.push(pair("finishedCompactRev", at.clone()));
            meta.push(pair("scheduledCompactRev", at));
        }
        meta.push(pair("storageVersion", STORAGE_VERSION.into()));
        meta.push(pair("term", number(applied.term)));
        meta.sort_unstable();
        let mut listed: Vec<Pair> = members
            .iter()
            .map(|member| pair(&format!("{:x}", member.id), to_json(&StoredMember::of(member))))
            .collect();
        listed.sort_unstable();
        let auth = |bucket: &str| -> Vec<Pair> {
            let pairs = state.auth().pairs().filter(|(of, ..)| *of == bucket);
            pairs.map(|(_, key, value)| (key.to_vec(), value.to_vec())).collect()
        };
        let mut buckets = vec![
            ("alarm", Vec::new()),
            ("auth", auth("auth")),
            ("authRoles", auth("authRoles")),
            ("authUsers", auth("authUsers")),
            ("cluster", Vec::new()),
            (LEASES, Vec::new()),
            ("members", listed),
            ("members_removed", Vec::new()),
            ("meta", meta),
        ];
        buckets.extend(state.export_retention().map(|pair| (RETENTION_BUCKET, vec![pair])));
        buckets
    }
}

/// The bucket with the leases.
fn encode_leases(leases: Vec<LeaseInfo>) -> Vec<Pair> {
    let pair = |lease: LeaseInfo| {
        let stored = Lease { id: lease.id, ttl: lease.ttl_seconds };
        (lease.id.to_be_bytes().to_vec(), stored.encode_to_vec())
    };
    let mut pairs: Vec<Pair> = leases.into_iter().map(pair).collect();
    pairs.sort_unstable();
    pairs
}

impl Sources {
    /// Names of the large buckets.
    fn names(&self) -> &'static [&'static str] {
        if self.models.is_some() { &[MODELS, HISTORY] } else { &[HISTORY] }
    }

    /// Lays out the history's pages with record lengths from the index; `None` if the index cannot provide them.
    fn layout_from_index(&self) -> Result<Option<Tree>, Error> {
        let mut record_sizes = RecordSizes::default();
        loop {
            let state = self.backups.reads.blocking_state();
            if !self.history.belongs_to(&state) {
                return Err(Error::LeaderChanged);
            }
            match record_sizes.step(&self.history, &state, limits::HASH_STEP_RECORDS) {
                SizesStep::More => {}
                SizesStep::Done => break,
                SizesStep::Unavailable => return Ok(None),
            }
        }
        let mut tree = Tree::default();
        record_sizes.for_each(|key, value_bytes| tree.add(key, value_bytes));
        Ok(Some(tree))
    }

    /// Lays out the pages of the large bucket `name` by reading all its records.
    fn layout_from_records(&mut self, name: &str) -> Result<Tree, Error> {
        let mut tree = Tree::default();
        let mut add = |key: Vec<u8>, value: &[u8]| tree.add(&key, value.len());
        while self.step(name, limits::HASH_STEP_RECORDS, &mut add)? {}
        match (name, &mut self.models) {
            (MODELS, Some(models)) => models.rewind(),
            _ => self.history.rewind(),
        }
        Ok(tree)
    }

    /// Visits the next pairs of the large bucket `name`. Returns false if there are no more. `records_max` applies only
    /// to the history; for the other data models, the limit is `MODELS_STEP_BYTES`.
    fn step(
        &mut self,
        name: &str,
        records_max: usize,
        visit: &mut dyn FnMut(Vec<u8>, &[u8]),
    ) -> Result<bool, Error> {
        let backend = {
            let state = self.backups.reads.blocking_state();
            if !self.history.belongs_to(&state) {
                return Err(Error::LeaderChanged);
            }
            Arc::clone(state.backend())
        };
        if let (MODELS, Some(models)) = (name, &mut self.models) {
            return Ok(models.step(&*backend, MODELS_STEP_BYTES, visit)?);
        }
        self.history.read_ahead(&*backend)?;
        let state = self.backups.reads.blocking_state();
        if !self.history.belongs_to(&state) {
            return Err(Error::LeaderChanged);
        }
        Ok(self.history.step(&state, records_max, visit)?)
    }
}

impl SnapshotFile {
    fn plan(backups: Arc<Backups>, memory: Charge) -> Result<SnapshotFile, Error> {
        // Read all parts under a single lock, so that no entry is applied in between. Locking twice could also deadlock
        // with a writer that is waiting for the first lock to be released.
        let (mut small, leases, stamps, history, models) = {
            let state = backups.reads.blocking_state();
            let leases: Vec<LeaseInfo> = state.leases().collect();
            let history = Export::new(&state);
            let models = state.export_models();
            let stamps = [
                (MESSAGES_BUCKET, state.export_messages()),
                (STAMPS_BUCKET, state.export_stamps()),
            ];
            (backups.small_buckets(&state), leases, stamps, history, models)
        };
        if let Some((_, pairs)) = small.iter_mut().find(|(name, _)| *name == LEASES) {
            *pairs = encode_leases(leases);
        }
        for (name, values) in stamps.into_iter().filter(|(_, values)| !values.is_empty()) {
            let pair =
                |(number, value): (i64, Bytes)| (number.to_be_bytes().to_vec(), value.to_vec());
            small.push((name, values.into_iter().map(pair).collect()));
        }
        let mut sources = Sources { backups, history, models };
        let mut large = Vec::new();
        for name in sources.names() {
            let known = if *name == HISTORY { sources.layout_from_index()? } else { None };
            let tree = match known {
                Some(tree) => tree,
                None => sources.layout_from_records(name)?,
            };
            large.push((*name, tree));
        }
        Ok(SnapshotFile {
            sources,
            file: File::new(&small, large),
            waiting: VecDeque::new(),
            stage: Stage::Begin,
            ready: Bytes::new(),
            sum: Sha256::new(),
            _memory: memory,
        })
    }

    /// Length of the file without the checksum at its end.
    pub fn bytes(&self) -> u64 {
        self.file.bytes()
    }

    /// Returns the next part of the file, or `None` at the end. The last part is the SHA-256 of all preceding parts.
    ///
    /// # Errors
    /// If the storage fails, or a snapshot from the leader has replaced this state.
    pub async fn next(mut self) -> Result<Option<(Bytes, SnapshotFile)>, Error> {
        if self.stage == Stage::Done && self.ready.is_empty() {
            return Ok(None);
        }
        run_blocking(move || {
            let part = self.part()?;
            Ok::<_, Error>(Some((part, self)))
        })
        .await
    }

    /// Returns at most `SNAPSHOT_PART_BYTES`, whatever the size of the pages.
    fn part(&mut self) -> Result<Bytes, Error> {
        while self.ready.is_empty() && self.stage != Stage::Done {
            let made = match self.stage {
                Stage::Begin => {
                    self.stage = Stage::Leaf(0, 0);
                    self.file.take_begin()
                }
                Stage::Leaf(bucket, leaf) => self.leaves(bucket, leaf)?,
                Stage::End => {
                    self.stage = Stage::Sum;
                    self.file.take_end()
                }
                Stage::Sum | Stage::Done => {
                    self.stage = Stage::Done;
                    return Ok(std::mem::take(&mut self.sum).finalize().to_vec().into());
                }
            };
            self.sum.update(&made);
            self.ready = made.into();
        }
        Ok(self.ready.split_to(self.ready.len().min(SNAPSHOT_PART_BYTES)))
    }

    /// Creates the next few leaf pages of a large bucket. After the last leaf, creates the bucket's branch pages.
    fn leaves(&mut self, bucket: usize, mut number: usize) -> Result<Vec<u8>, Error> {
        let names = self.sources.names();
        let mut part = Vec::new();
        while part.len() < SNAPSHOT_PART_BYTES {
            let Some(leaf) = self.file.leaves(bucket).get(number).copied() else {
                let is_last = bucket + 1 == names.len();
                self.stage = if is_last { Stage::End } else { Stage::Leaf(bucket + 1, 0) };
                part.append(&mut self.file.take_branches(bucket));
                return Ok(part);
            };
            while self.waiting.len() < leaf.pairs {
                let waiting = &mut self.waiting;
                let mut take = |key, value: &[u8]| waiting.push_back((key, value.to_vec()));
                let records_max = SNAPSHOT_STEP_RECORDS;
                let has_more = self.sources.step(names[bucket], records_max, &mut take)?;
                if !has_more && self.waiting.len() < leaf.pairs {
                    let fewer = io::Error::new(io::ErrorKind::InvalidData, "records are missing");
                    return Err(StorageError::new("read the records for a snapshot", fewer).into());
                }
            }
            let pairs: Vec<Pair> = self.waiting.drain(..leaf.pairs).collect();
            part.extend_from_slice(&write_leaf(leaf, &pairs, 0));
            number += 1;
        }
        self.stage = Stage::Leaf(bucket, number);
        Ok(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: etcd mistook learners for voters if it was started with a snapshot file as its database.
    #[test]
    fn members_are_stored_as_in_etcd() {
        let member = |id, name: &str, port, is_learner| etcdserverpb::Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: vec![format!("http://127.0.0.1:{port}")],
            client_ur_ls: if name.is_empty() { vec![] } else { vec!["http://a".to_owned()] },
            is_learner,
        };
        let members = [member(1, "a", 1, false), member(2, "b", 2, true), member(3, "", 3, true)];
        let text = |json| String::from_utf8(json).unwrap();
        // From the database of etcd 3.7.1.
        assert_eq!(
            text(to_json(&ConfState::of(&members))),
            r#"{"voters":[1],"learners":[2,3],"auto_leave":false}"#
        );
        assert_eq!(
            members.each_ref().map(|member| text(to_json(&StoredMember::of(member)))),
            [
                r#"{"id":1,"peerURLs":["http://127.0.0.1:1"],"name":"a","clientURLs":["http://a"]}"#,
                r#"{"id":2,"peerURLs":["http://127.0.0.1:2"],"isLearner":true,"name":"b","clientURLs":["http://a"]}"#,
                r#"{"id":3,"peerURLs":["http://127.0.0.1:3"],"isLearner":true}"#,
            ]
        );
    }
}
