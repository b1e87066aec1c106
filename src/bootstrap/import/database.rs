//! Imports an etcd database or snapshot file as the initial state of a cluster. The counterpart of
//! `crates/member/src/backups/export.rs`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use prost::Message;
use quorate_etcd_files::packed::DatabaseFile;
use quorate_etcd_files::read::{BoltError, Reader};
use quorate_member::{MESSAGES_BUCKET, STAMPS_BUCKET};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmMember, AlarmRequest};
use quorate_proto::quorate::command::Command;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::codec::{self, CodecError};
use quorate_raft::types::MemberNode;
use quorate_state::auth::AUTH_BUCKETS;
use quorate_state::{
    ApplyOptions, CommittedEntry, Import, ImportError, ImportOptions, Options, RETENTION_BUCKET,
    State,
};
use quorate_storage::{Backend, StorageError};

use super::etcd_log::{ListedMember, LogTail};

/// Buckets that are not imported, because they describe the cluster that wrote the file rather than the new cluster.
const IGNORED_BUCKETS: &[&[u8]] = &[b"alarm", b"cluster", b"members", b"members_removed"];

/// The bucket of the other data models (Redis, ZooKeeper, DynamoDB), which etcd does not have.
pub(crate) const MODELS_BUCKET: &[u8] = b"quorate";

/// The number of commands from the log that are applied together.
const COMMAND_BATCH: usize = 100;

/// The result of an import.
#[derive(Debug, Clone, Copy)]
pub struct Restored {
    /// The revision of the state.
    pub revision: i64,
    /// Number of key revisions in its history.
    pub records: u64,
    /// Number of requests replayed from the log.
    pub replayed: usize,
}

/// Why a file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read.
    #[error(transparent)]
    Bolt(#[from] BoltError),
    /// The file contains data that etcd does not write.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// The list of members is malformed.
    #[error("its list of members is malformed")]
    MemberList,
    /// The members do not form a valid cluster.
    #[error(transparent)]
    Members(#[from] CodecError),
}

impl From<StorageError> for BackupError {
    fn from(error: StorageError) -> BackupError {
        ImportError::from(error).into()
    }
}

/// `leasepb.Lease`.
#[derive(Clone, PartialEq, Message)]
struct Lease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
    #[prost(int64, tag = "3")]
    remaining_ttl: i64,
}

/// An etcd snapshot, or the database of an etcd: all keys and their history.
#[derive(Debug)]
pub struct Backup {
    reader: Reader<DatabaseFile>,
    /// Term and index of the last log entry that the file contains.
    applied: (u64, u64),
    /// The incarnation of the cluster that wrote the file; 0 if it is unknown.
    pub(super) incarnation: u64,
    compacted: Option<(i64, i64)>,
    /// The active alarms. They concern only the cluster that wrote the file.
    alarms: Vec<AlarmMember>,
}

impl Backup {
    /// Opens the file at `path` and reads its metadata.
    ///
    /// # Errors
    /// When it is not an etcd database.
    pub fn open(path: &Path) -> Result<Backup, BackupError> {
        let reader = Reader::new(DatabaseFile::open(path).map_err(BoltError::from)?)?;
        let mut applied = (0, 0);
        let mut incarnation = 0;
        let mut compacted = (None, None);
        let mut alarms = Vec::new();
        let wanted = |bucket: &[u8]| bucket == b"meta" || bucket == b"alarm";
        reader.read(&wanted, &mut |bucket, key, value| {
            match key {
                _ if bucket == b"alarm" => alarms.extend(AlarmMember::decode(key)),
                b"term" => applied.0 = number(value).unwrap_or(0),
                b"consistent_index" => applied.1 = number(value).unwrap_or(0),
                b"quorateIncarnation" => incarnation = number(value).unwrap_or(0),
                b"scheduledCompactRev" => compacted.0 = number(value),
                b"finishedCompactRev" => compacted.1 = number(value),
                _ => {}
            }
            Ok::<_, BoltError>(())
        })?;
        let compacted = compacted.0.map(|requested: u64| {
            (requested.cast_signed(), compacted.1.map_or(-1, u64::cast_signed))
        });
        Ok(Backup { reader, applied, incarnation, compacted, alarms })
    }

    /// Term and index of the last log entry that the file contains.
    pub fn applied(&self) -> (u64, u64) {
        self.applied
    }

    /// The voters of the cluster that wrote the file, after applying the membership changes in `tail`. Learners are
    /// left out, because a new cluster has none.
    ///
    /// # Errors
    /// When the file is damaged.
    pub fn members(&self, tail: &LogTail) -> Result<BTreeMap<u64, MemberNode>, BackupError> {
        let mut members = BTreeMap::new();
        self.reader.read(&|bucket| bucket == b"members", &mut |_, _, value| {
            let listed: ListedMember =
                serde_json::from_slice(value).map_err(|_| BackupError::MemberList)?;
            members.insert(listed.id, listed);
            Ok::<_, BackupError>(())
        })?;
        tail.apply_membership_changes(&mut members);
        let voters = members.into_iter().filter(|(_, member)| !member.is_learner);
        let node = |(id, ListedMember { name, peer_urls, .. })| {
            let mut peer_urls = peer_urls.unwrap_or_default();
            peer_urls.sort_unstable();
            (id, MemberNode { name, peer_urls, ..MemberNode::default() })
        };
        Ok(voters.map(node).collect())
    }

    /// Imports the file and then `tail`, the log entries that follow it, into the empty `backend`. `members` is the new
    /// cluster. The fields `membership` and `compacted` of `options` are replaced by values from `members` and from the
    /// file.
    ///
    /// # Errors
    /// When the file is damaged, or the disk fails.
    pub fn restore(
        &self,
        backend: Arc<dyn Backend>,
        members: &BTreeMap<u64, MemberNode>,
        options: ImportOptions,
        tail: &LogTail,
    ) -> Result<Restored, BackupError> {
        let (revision, records) = self.import(&*backend, members, options)?;
        let commands = &tail.commands;
        if commands.is_empty() {
            return Ok(Restored { revision, records, replayed: 0 });
        }
        let mut state = State::open(backend.clone(), Options { value_cache_bytes: 0 })?;
        // Restore the alarms before the replay. etcd logs writes even while an alarm is active and refuses them only
        // when it applies them, so the replay has to refuse the same writes.
        let alarms = self.alarms_before(tail);
        replay(&mut state, &change_alarms(AlarmAction::Activate, &alarms))?;
        replay(&mut state, commands)?;
        let alarms = state.alarms().to_vec();
        replay(&mut state, &change_alarms(AlarmAction::Deactivate, &alarms))?;
        backend.checkpoint()?;
        Ok(Restored { revision: state.revision(), records, replayed: commands.len() })
    }

    /// The alarms that were active before the entries in `tail`.
    fn alarms_before(&self, tail: &LogTail) -> Vec<AlarmMember> {
        match self.applied {
            // A database without a term comes from etcd 3.4, which stores alarm changes without updating the applied
            // index. Such a database may already lack alarms that entries in `tail` deactivate, so add those alarms
            // back.
            (0, 1..) => tail.alarms_before(&self.alarms),
            // Later releases update the applied index together with the alarms, so the stored alarms are correct. They
            // are also correct if nothing was applied yet, because `tail` is then the whole log.
            _ => self.alarms.clone(),
        }
    }

    fn import(
        &self,
        backend: &dyn Backend,
        members: &BTreeMap<u64, MemberNode>,
        options: ImportOptions,
    ) -> Result<(i64, u64), BackupError> {
        let is_copy = options.is_copy;
        let mut import = if is_copy { Import::of_copy(backend) } else { Import::new(backend) };
        let wanted = |bucket: &[u8]| bucket != b"key" && !IGNORED_BUCKETS.contains(&bucket);
        self.reader.read(&wanted, &mut |bucket, key, value| {
            match bucket {
                b"lease" => {
                    let malformed =
                        |_| ImportError::Malformed(format!("lease {key:02x?} is malformed"));
                    let Lease { id, ttl, remaining_ttl } =
                        Lease::decode(value).map_err(malformed)?;
                    // As in etcd, the lease restarts with its full TTL, unless the file records the remaining time.
                    import.lease(id, ttl, if remaining_ttl > 0 { remaining_ttl } else { ttl })?;
                }
                // No watch carries the changes of the other data models, so their data would be outdated at once.
                MODELS_BUCKET if is_copy => {}
                MODELS_BUCKET => import.model(key, value)?,
                _ if bucket == STAMPS_BUCKET.as_bytes() => import.stamps(key, value)?,
                _ if bucket == MESSAGES_BUCKET.as_bytes() => import.message(key, value)?,
                _ if bucket == RETENTION_BUCKET.as_bytes() => import.retention(value)?,
                _ if AUTH_BUCKETS.iter().any(|it| it.as_bytes() == bucket) => {
                    import.auth(bucket, key, value);
                }
                _ => {}
            }
            Ok::<_, BackupError>(())
        })?;
        self.reader.read(&|bucket| bucket == b"key", &mut |_, key, value| {
            Ok::<_, BackupError>(import.record(key, value)?)
        })?;
        let membership = codec::encode_first_membership(members)?;
        let compacted = self.compacted;
        Ok(import.finish(ImportOptions { membership, compacted, ..options })?)
    }
}

/// Applies `commands` and discards their results, because no client is waiting for them.
fn replay(state: &mut State, commands: &[Command]) -> Result<(), StorageError> {
    let time_unix_ms = state.time_unix_ms();
    // Apply the commands in small batches, because the changes of a batch are held in memory.
    for commands in commands.chunks(COMMAND_BATCH) {
        let mut at = state.applied().unwrap_or_default();
        at.index += 1;
        let commands = commands.iter().map(|command| (command, false));
        // etcd's log has neither times of day nor limits.
        let entry = CommittedEntry {
            at,
            payload: bytes::Bytes::new(),
            time_unix_ms,
            time_of_day_ms: 0,
            limits: None,
            commands,
        };
        state.apply(entry, ApplyOptions::default())?;
    }
    Ok(())
}

fn change_alarms(action: AlarmAction, alarms: &[AlarmMember]) -> Vec<Command> {
    let change = |&AlarmMember { member_id, alarm }: &AlarmMember| {
        let body = Body::Alarm(AlarmRequest { action: action.into(), member_id, alarm });
        Command { is_own: true, ..Command::from(body) }
    };
    alarms.iter().map(change).collect()
}

fn number(value: &[u8]) -> Option<u64> {
    value.first_chunk::<8>().map(|word| u64::from_be_bytes(*word))
}

#[cfg(test)]
mod tests {
    use quorate_etcd_files::write::whole;
    use quorate_proto::etcdserverpb::PutRequest;
    use quorate_storage::memory::Memory;

    use super::*;

    /// Regression: after a takeover, the last writes were missing if a client had deactivated an alarm that was not
    /// active.
    #[test]
    fn writes_before_a_needless_deactivation_are_kept() {
        let alarm = AlarmMember { member_id: 1, alarm: 1 };
        let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
        let mut tail = LogTail::default();
        tail.commands.push(Body::Put(put).into());
        tail.commands.extend(change_alarms(AlarmAction::Deactivate, &[alarm]));
        let revision_after = |term: u64, index: u64| {
            let counters = [("consistent_index", index), ("term", term)];
            let counters = counters.into_iter().filter(|(_, number)| *number > 0);
            let meta = counters.map(|(name, it)| (name.into(), it.to_be_bytes().to_vec()));
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), whole(&[("meta", meta.collect())], &[])).unwrap();
            let backup = Backup::open(file.path()).unwrap();
            let members = BTreeMap::from([(1, MemberNode::default())]);
            let options = ImportOptions::default();
            backup.restore(Arc::new(Memory::new()), &members, options, &tail).unwrap().revision
        };
        assert_eq!(revision_after(2, 4), 2);
        assert_eq!(revision_after(0, 0), 2);
        // No term means etcd 3.4: the alarm is assumed to have been active, so the write is refused.
        assert_eq!(revision_after(0, 4), 1);
    }
}
