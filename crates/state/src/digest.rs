//! The digest: one running hash of the entries that a member has applied, and of what they have changed.
//!
//! Members compare their digests at the same index. The entries reveal a log that differs under the same ids, and the
//! changes reveal an `apply` that is not deterministic. Each digest includes the previous one, so members that differ
//! at one index differ at all later ones.
//!
//! The code that makes a change reports it to [`EntryDigest`]. The batch for the storage cannot serve as the input,
//! because it also depends on how far this member is with compactions, and on the snapshots that it is sending. Results
//! are left out, because a member omits those that none of its clients awaits. Stamps and the staged events of a copy
//! only repeat the entry.
//!
//! The digest begins with the entry that raises the cluster to feature level 7, or with the first entry after an
//! import. It is stored with the applied position, so it travels with snapshots. It reads no stored data. So a
//! difference that is older, or that arises while a member loads its data, shows only once an entry computes a change
//! from it.
//!
//! **Invariant:** the digest depends only on the log. Any change to its input needs a feature level.

use quorate_data_model::Digest;

use crate::response::LeaseInfo;
use crate::schema::Progress;
use crate::{State, legacy};

/// What an item of an [`EntryDigest`] describes. The numbers are part of the digest.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Subject {
    Proposal = 1,
    Membership = 2,
    /// A put or a deletion of one of etcd's keys.
    Record = 3,
    Compaction = 4,
    Lease = 5,
    RemovedLease = 6,
    /// Users, roles and the settings of authentication.
    Auth = 7,
    Retention = 8,
    /// The feature level, alarms, rate limits, logouts, removed members and the state of a copy.
    Cluster = 9,
    Member = 10,
    QueueCalls = 11,
    KeptResponse = 12,
    DataModel = 13,
}

/// The digest of the entry that is being applied, and of its changes so far.
#[derive(Debug, Default)]
pub(crate) struct EntryDigest(Digest);

impl EntryDigest {
    pub(crate) fn add(&mut self, subject: Subject, bytes: &[u8]) {
        self.0.add_number(subject as u64);
        self.0.add(bytes);
    }

    pub(crate) fn add_number(&mut self, subject: Subject, number: u64) {
        self.0.add_numbers(&[subject as u64, number]);
    }

    /// Adds a lease that was granted or renewed.
    pub(crate) fn add_lease(&mut self, lease: &LeaseInfo) {
        let LeaseInfo { id, ttl_seconds, expires_at_ms } = *lease;
        self.add_number(Subject::Lease, id.cast_unsigned());
        self.0.add_numbers(&[ttl_seconds.cast_unsigned(), expires_at_ms]);
    }
}

impl State {
    /// The digest at [`State::applied`]; `None` until it has begun.
    pub fn digest(&self) -> Option<u64> {
        self.digest.map(|digest| digest.0)
    }

    /// Continues the digest with the entry that has just been executed.
    pub(crate) fn extend_digest(&mut self, entry: &EntryDigest) {
        if legacy::lacks_digest(self.level()) {
            return;
        }
        let Progress { position, time_unix_ms, revision, digest } =
            self.progress().expect("an entry is being applied");
        let mut digest = digest.unwrap_or_default();
        digest.add_numbers(&[position.index, position.term, position.leader]);
        digest.add_numbers(&[time_unix_ms, revision.cast_unsigned(), entry.0.0]);
        self.digest = Some(digest);
    }
}

#[cfg(test)]
mod tests;
