//! Which Lock and Campaign calls own an entry of a queue.
//!
//! A client that loses its member repeats its call through another one, with the same lease and so with the same entry.
//! The first member may report the end of its call arbitrarily late. So a member never deletes an entry itself. It
//! reports that its call was canceled, and the state deletes the entry in two cases:
//!
//! - All calls of the entry were canceled.
//! - The last call that joined was canceled while it waited, and the entry is still not the first of its queue. The
//!   earlier calls may never be reported, because their members may have crashed.
//!
//! **Invariant:** an entry for which a call has succeeded is not deleted. That call is never reported as canceled, and
//! its entry is the first.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::quorate::command::QueueCall;
use quorate_proto::quorate::command::queue_call::Action;
use quorate_storage::{Backend, Batch, StorageError};

use crate::digest::Subject;
use crate::kv::write::{Changes, PendingWrites};
use crate::schema::{QUEUE_END, QUEUE_PREFIX, StoredPair};
use crate::{KeyRange, State};

/// The id of a call, as it is stored.
type CallId = [u8; 8];

/// The call that has created an entry.
const CREATOR: CallId = [0; 8];

/// Stands for the calls that were dropped from a full list. It is never canceled, because one of them may have
/// succeeded.
const FORGOTTEN: CallId = [u8::MAX; 8];

const CALLS_MAX: usize = 16;

/// For each entry, the calls that were not canceled, oldest first. An entry that is not listed has only its creator.
#[derive(Debug, Default)]
pub(crate) struct QueueCalls(BTreeMap<Box<[u8]>, Vec<CallId>>);

fn storage_key(key: &[u8]) -> Bytes {
    [QUEUE_PREFIX, key].concat().into()
}

impl QueueCalls {
    pub(crate) fn read(backend: &dyn Backend) -> Result<QueueCalls, StorageError> {
        let mut entries = BTreeMap::new();
        backend.scan(QUEUE_PREFIX, QUEUE_END, &mut |key, calls| {
            entries.insert(key[QUEUE_PREFIX.len()..].into(), calls.as_chunks().0.to_vec());
            ControlFlow::Continue(())
        })?;
        Ok(QueueCalls(entries))
    }

    /// The storage pairs, for a snapshot.
    pub(crate) fn stored(&self) -> impl Iterator<Item = StoredPair> {
        self.0.iter().map(|(key, calls)| (storage_key(key), calls.concat().into()))
    }

    /// Forgets the calls of `key`, which is being deleted.
    pub(crate) fn forget(&mut self, key: &[u8], batch: &mut Batch) {
        if self.0.remove(key).is_some() {
            batch.remove(storage_key(key));
        }
    }
}

impl State {
    /// Applies `call`. Returns false if its entry no longer existed.
    pub(crate) fn apply_queue_call(
        &mut self,
        call: &QueueCall,
        pending: &mut PendingWrites,
        changes: &mut Changes,
    ) -> bool {
        let (key, id) = (&call.key[..], call.call.to_be_bytes());
        if self.create_revision(key) != Some(call.create_revision) {
            return false;
        }
        let mut calls = self.queue_calls.0.get(key).cloned().unwrap_or_else(|| vec![CREATOR]);
        let was_last = calls.last() == Some(&id);
        calls.retain(|other| *other != id);
        match call.action() {
            Action::Join => calls.push(id),
            Action::Abandon if was_last && self.is_waiting(call) => calls.clear(),
            Action::Abandon | Action::Withdraw => {}
        }
        if calls.len() > CALLS_MAX {
            calls.remove(0);
            calls[0] = FORGOTTEN;
        }
        pending.digest.add(Subject::QueueCalls, calls.as_flattened());
        if calls.is_empty() {
            self.in_txn(pending, changes, |txn| txn.delete_key(key));
        } else {
            pending.metadata.put(storage_key(key), calls.concat());
            self.queue_calls.0.insert(key.into(), calls);
        }
        true
    }

    /// Whether another entry is ahead of that of `call`, whose key is `<name>/<lease>`.
    fn is_waiting(&self, call: &QueueCall) -> bool {
        let name = &call.key[..call.key.iter().rposition(|byte| *byte == b'/').unwrap_or(0)];
        let (start, end) = ([name, b"/"].concat(), [name, b"0"].concat());
        let first = self.first_created(KeyRange::Span { start: &start, end: Some(&end) });
        let created = first.and_then(|first| self.create_revision(&first.key));
        created.is_some_and(|created| created < call.create_revision)
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::quorate::command::Command;
    use quorate_proto::quorate::command::command::Body;

    use super::*;
    use crate::testing::{delete, own, put};

    fn call(action: Action, call: u64) -> Command {
        own(Body::QueueCall(QueueCall {
            action: action.into(),
            key: "q/b".into(),
            create_revision: 3,
            call,
        }))
    }

    /// Whether the entry behind the holder is left after `commands`, with a restart and a snapshot after each.
    fn is_left(commands: impl IntoIterator<Item = Command>) -> bool {
        let mut state = State::latest();
        state.run_at(1, &[put("q/a", ""), put("q/b", "")]);
        for command in commands {
            state.run(command).outcome.unwrap();
            state = state.reopened().copied();
        }
        let is_left = state.create_revision(b"q/b").is_some();
        state.run(delete("q/b"));
        assert_eq!(state.stored("mqueue/"), []);
        is_left
    }

    #[test]
    fn entry_outlives_the_calls_that_do_not_own_it() {
        use Action::{Abandon, Join, Withdraw};
        assert!(is_left([call(Join, 1), call(Abandon, 0), call(Abandon, 0)]));
        assert!(is_left([call(Join, 1), delete("q/a"), call(Abandon, 0)]));
        assert!(is_left([call(Join, 1), delete("q/a"), call(Abandon, 1)]), "the creator may lead");
        assert!(is_left([call(Join, 1), call(Withdraw, 1)]));
        assert!(is_left([delete("q/b"), put("q/b", ""), call(Abandon, 0)]));
        let (joins, ends) =
            ((1..40).map(|id| call(Join, id)), (1..40).map(|id| call(Withdraw, id)));
        assert!(is_left(joins.chain(ends)));
    }

    #[test]
    fn entry_of_a_client_that_has_left_is_deleted() {
        use Action::{Abandon, Join, Withdraw};
        assert!(!is_left([call(Withdraw, 0)]));
        assert!(!is_left([call(Join, 1), call(Abandon, 1)]), "the creator's member has crashed");
        assert!(!is_left([call(Join, 1), delete("q/a"), call(Withdraw, 1), call(Abandon, 0)]));
    }
}
