//! Sessions and their expiry.
//!
//! Heartbeats are frequent, so they do not rewrite the record of each session. Instead, all sessions that a log entry
//! renews share one renewal record. That record is removed once each of these sessions has been renewed again or has
//! ended.

use std::collections::{BTreeMap, BTreeSet};

use quorate_data_model::Stored;

use super::node::Edge;
use crate::frame::Password;

/// A session.
#[derive(Debug, Clone)]
pub(super) struct Session {
    pub(super) timeout_ms: u32,
    /// Increases each time the client connects.
    pub(super) epoch: i32,
    pub(super) password: Password,
    /// When it was last renewed, on the cluster's clock.
    pub(super) renewed_ms: u64,
    /// The slot of the shared record that stores `renewed_ms`; 0 if the session's own record stores it.
    pub(super) renewal: u64,
    /// Whether the session has ended but still has ephemeral nodes.
    pub(super) is_closing: bool,
    pub(super) ephemerals: BTreeSet<Edge>,
    pub(super) record: Option<Stored>,
}

impl Session {
    /// The time at which the session expires unless it is renewed. A closing session counts as already expired.
    fn end_ms(&self) -> u64 {
        if self.is_closing { 0 } else { self.renewed_ms + u64::from(self.timeout_ms) }
    }
}

/// A record that several sessions share.
#[derive(Debug)]
struct Renewal {
    record: Stored,
    /// The number of sessions whose latest renewal is stored in this record.
    sessions: u32,
}

/// All sessions.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    by_id: BTreeMap<i64, Session>,
    ends: BTreeSet<(u64, i64)>,
    renewals: BTreeMap<u64, Renewal>,
    /// Shared records that no session needs any more.
    outdated: Vec<Stored>,
}

impl Sessions {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, id: i64) -> Option<&Session> {
        self.by_id.get(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, &Session)> {
        self.by_id.iter().map(|(id, session)| (*id, session))
    }

    /// Adds a session, or replaces the one with this id.
    pub(super) fn insert(&mut self, id: i64, session: Session) -> Option<Session> {
        let before = self.remove(id);
        self.ends.insert((session.end_ms(), id));
        self.by_id.insert(id, session);
        before
    }

    pub(super) fn remove(&mut self, id: i64) -> Option<Session> {
        let session = self.by_id.remove(&id)?;
        self.ends.remove(&(session.end_ms(), id));
        self.leave_renewal(session.renewal);
        Some(session)
    }

    /// Changes a session. `change` must not modify `Session::renewal`, because this function does not update the
    /// reference counts of shared records.
    pub(super) fn change<R>(
        &mut self,
        id: i64,
        change: impl FnOnce(&mut Session) -> R,
    ) -> Option<R> {
        let session = self.by_id.get_mut(&id)?;
        let before_ms = session.end_ms();
        let changed = change(session);
        let after_ms = session.end_ms();
        if before_ms != after_ms {
            self.ends.remove(&(before_ms, id));
            self.ends.insert((after_ms, id));
        }
        Some(changed)
    }

    /// When a session expires unless it is renewed. `term_ms` is the start of the leader's term, at which all timeouts
    /// were restarted.
    pub(super) fn end_ms(session: &Session, term_ms: u64) -> u64 {
        if session.is_closing {
            return 0;
        }
        session.end_ms().max(term_ms + u64::from(session.timeout_ms))
    }

    /// Up to `count_max` sessions that have expired at `now_ms`.
    pub(super) fn due(&self, now_ms: u64, term_ms: u64, count_max: usize) -> Vec<i64> {
        let past = self.ends.iter().take_while(|(end_ms, _)| *end_ms <= now_ms).map(|(_, id)| *id);
        let is_due = |id: &i64| {
            let session = self.by_id.get(id);
            session.is_some_and(|session| Sessions::end_ms(session, term_ms) <= now_ms)
        };
        past.filter(is_due).take(count_max).collect()
    }

    /// Notes that the shared `record` stores the latest renewal of the sessions `ids`.
    pub(super) fn set_renewal(&mut self, ids: &[i64], record: Stored) {
        let slot = record.0.main;
        // Start with an extra reference, so that the record is not dropped before all its sessions are counted.
        self.renewals.insert(slot, Renewal { record, sessions: 1 });
        for id in ids {
            let Some(session) = self.by_id.get_mut(id) else { continue };
            let before = std::mem::replace(&mut session.renewal, slot);
            self.renewals.get_mut(&slot).expect("inserted above").sessions += 1;
            self.leave_renewal(before);
        }
        self.leave_renewal(slot);
    }

    /// Notes that a session's own record has been written. That record includes the session's latest renewal.
    pub(super) fn set_record(&mut self, id: i64, record: Stored) {
        let Some(session) = self.by_id.get_mut(&id) else { return };
        session.record = Some(record);
        let renewal = std::mem::take(&mut session.renewal);
        self.leave_renewal(renewal);
    }

    fn leave_renewal(&mut self, slot: u64) {
        let Some(renewal) = self.renewals.get_mut(&slot) else { return };
        renewal.sessions -= 1;
        if renewal.sessions == 0 {
            self.outdated.push(renewal.record);
            self.renewals.remove(&slot);
        }
    }

    /// Takes the shared records that no session needs any more.
    pub(super) fn take_outdated(&mut self) -> Vec<Stored> {
        std::mem::take(&mut self.outdated)
    }
}
