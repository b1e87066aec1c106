//! Imports: conditional puts and deletions of many keys in one revision.
//!
//! Unlike a Txn, an import reads no values, so its cost follows from its size and from the keys that its guards visit.

use std::ops::ControlFlow;

use quorate_proto::etcdserverpb::PutRequest;
use quorate_proto::quorate::command::Command;
use quorate_proto::quorate::operate::{GuardedImportRequest, ImportGuard, ImportedKey};
use quorate_storage::StorageError;

use super::count::NewPair;
use super::key_range::KeyRange;
use super::rollback::{KEY_OVERHEAD_BYTES, ROLLBACK_BYTES_MAX};
use super::write::WriteTxn;
use crate::mvcc::index::Traversal;
use crate::{Access, RequestError, State};

/// The maximum [`size`] of an import.
pub const BYTES_MAX: u64 = ROLLBACK_BYTES_MAX;

/// No import within [`BYTES_MAX`] has this many keys and guards.
pub const KEYS_MAX: u64 = BYTES_MAX / KEY_OVERHEAD_BYTES;

/// What `key` adds to the size of an import.
pub fn key_size(key: &ImportedKey) -> u64 {
    (key.key.len() + key.value.len()) as u64 + KEY_OVERHEAD_BYTES
}

/// What `guard` adds to the size of an import.
pub fn guard_size(guard: &ImportGuard) -> u64 {
    (guard.key.len() + guard.range_end.len()) as u64 + KEY_OVERHEAD_BYTES
}

/// The size of an import.
pub fn size(request: &GuardedImportRequest) -> u64 {
    request.keys.iter().map(key_size).chain(request.guards.iter().map(guard_size)).sum()
}

/// Checks the order of the keys, the guards, and the size.
pub fn check(request: &GuardedImportRequest) -> Result<(), RequestError> {
    if !request.keys.is_sorted_by(|one, next| one.key < next.key) {
        return Err(RequestError::ImportOrder);
    }
    if request.keys.first().is_some_and(|first| first.key.is_empty())
        || request.guards.iter().any(|guard| guard.key.is_empty())
    {
        return Err(RequestError::EmptyKey);
    }
    // Each range is a scan, which costs far more than the guard's size suggests.
    if request.guards.iter().filter(|guard| !guard.range_end.is_empty()).count() > 1 {
        return Err(RequestError::ImportRanges);
    }
    if size(request) > BYTES_MAX { Err(RequestError::ImportTooLarge) } else { Ok(()) }
}

fn count(state: &mut State, request: &GuardedImportRequest) -> Result<(), RequestError> {
    let (mut puts, mut deletions) = (Vec::new(), Vec::new());
    for ImportedKey { key, value, delete, .. } in &request.keys {
        match delete {
            true => deletions.push(KeyRange::Key(key)),
            false => puts.push(NewPair::new(key, value, state.leases.lease_of(key))),
        }
    }
    state.count_writes(&puts, &mut deletions)
}

pub(crate) fn range_of(guard: &ImportGuard) -> KeyRange<'_> {
    KeyRange::new(&guard.key, &guard.range_end)
}

/// Whether the keys of `guard` are those of its revision. If none is newer, all have existed then, so their number
/// shows whether one is missing. That needs no tombstones, which a compaction may have removed.
fn holds(state: &State, guard: &ImportGuard) -> bool {
    let mut count = 0;
    let mut newest = 0;
    state.index.visit(range_of(guard), Traversal { live_only: true, backwards: false }, |entry| {
        let version = entry.latest();
        if version.is_permanent() || (version.is_live() && guard.range_end.is_empty()) {
            count += 1;
            newest = newest.max(version.main);
        }
        ControlFlow::Continue(())
    });
    count == guard.count && newest <= guard.revision
}

/// Executes `request`, the body of `command`. Returns false, and writes nothing, if a written or guarded key has
/// changed.
pub(crate) fn execute(
    txn: &mut WriteTxn<'_>,
    command: &Command,
    request: &GuardedImportRequest,
) -> Result<Result<bool, RequestError>, StorageError> {
    let keys = request.keys.iter().map(|it| KeyRange::Key(&it.key));
    let guarded = request.guards.iter().map(|guard| Access::Read(range_of(guard)));
    let mut accesses = keys.flat_map(|key| [Access::Read(key), Access::Write(key)]).chain(guarded);
    let permitted = accesses.try_for_each(|access| txn.state().permits_command(command, access));
    if let Err(refusal) = permitted.map_err(RequestError::from).and_then(|()| check(request)) {
        return Ok(Err(refusal));
    }
    let mod_revision = |key| txn.live(key).map_or(0, |version| version.main);
    if request.keys.iter().any(|it| mod_revision(&it.key) != it.mod_revision) {
        return Ok(Ok(false));
    }
    for guard in &request.guards {
        if let Err(refusal) = txn.count(|state| state.count_history(range_of(guard))) {
            return Ok(Err(refusal));
        }
        if !holds(txn.state(), guard) {
            return Ok(Ok(false));
        }
    }
    if let Err(refusal) = txn.count(|state| count(state, request)) {
        return Ok(Err(refusal));
    }
    for ImportedKey { key, value, delete, mod_revision } in request.keys.iter().cloned() {
        if !delete {
            let lease = txn.state().leases.lease_of(&key);
            txn.put(&PutRequest { key, value, lease, ..PutRequest::default() })?;
        } else if mod_revision != 0 {
            txn.delete_key(&key);
        }
    }
    Ok(Ok(true))
}

#[cfg(test)]
mod tests {
    use quorate_proto::authpb::permission::Type;
    use quorate_proto::etcdserverpb::LeaseGrantRequest;
    use quorate_proto::quorate::command::command::Body;

    use super::*;
    use crate::testing::{by, delete, put};
    use crate::{AuthError, Response, State};

    /// An import of keys with their expected mod revisions. An empty value stands for a deletion.
    fn import(keys: &[(&'static str, &'static str, i64)]) -> Command {
        let keys = keys.iter().map(|&(key, value, mod_revision)| ImportedKey {
            key: key.into(),
            value: value.into(),
            delete: value.is_empty(),
            mod_revision,
        });
        by(
            "ana",
            Body::Import(GuardedImportRequest { keys: keys.collect(), guards: Vec::new() }).into(),
        )
    }

    fn guarded(key: &'static str, range_end: &'static str, count: i64) -> Command {
        let keys = vec![ImportedKey { key: "new".into(), ..Default::default() }];
        let guard =
            ImportGuard { key: key.into(), range_end: range_end.into(), revision: 3, count };
        by("ana", Body::Import(GuardedImportRequest { keys, guards: vec![guard] }).into())
    }

    #[test]
    fn guards_notice_every_change_except_that_of_another_leased_key() {
        let leased = |key: &'static str| {
            Command::from(Body::Put(PutRequest { key: key.into(), lease: 7, ..Default::default() }))
        };
        for (meanwhile, import, succeeds) in [
            (put("z", ""), guarded("a", "d", 1), true),
            (leased("b"), guarded("a", "d", 1), true),
            (leased("c"), guarded("a", "d", 1), true),
            (delete("b"), guarded("a", "d", 1), true),
            (put("a", ""), guarded("a", "d", 1), false),
            (put("b", ""), guarded("a", "d", 1), false),
            (put("c", ""), guarded("a", "d", 1), false),
            (leased("a"), guarded("a", "d", 1), false),
            (delete("a"), guarded("a", "d", 1), false),
            (put("a", ""), guarded("b", "", 1), true),
            (leased("b"), guarded("b", "", 1), false),
            (delete("b"), guarded("b", "", 1), false),
        ] {
            let mut state = State::latest();
            let grant = Body::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 });
            state.run_at(1, &[grant.into(), put("a", ""), leased("b"), meanwhile.clone()]);
            let applied = state.run(import);
            assert_eq!(applied.outcome, Ok(Response::succeeded(succeeds)), "{meanwhile:?}");
            assert_eq!(applied.events.len(), usize::from(succeeds));
        }
    }

    #[test]
    fn only_one_guard_may_be_a_range() {
        let key = ImportGuard { key: "a".into(), ..Default::default() };
        let range = ImportGuard { range_end: "z".into(), ..key.clone() };
        let run = |guards| {
            let import = Body::Import(GuardedImportRequest { keys: Vec::new(), guards });
            State::latest().run(Command::from(import)).outcome
        };
        assert_eq!(run(vec![range.clone(), key.clone(), key]), Ok(Response::succeeded(true)));
        assert_eq!(run(vec![range; 2]), Err(RequestError::ImportRanges));
    }

    #[test]
    fn guard_needs_the_permission_to_read() {
        let mut state = State::latest();
        state.add_user("ana", &[(Type::Readwrite, "new", ""), (Type::Read, "a", "c")]);
        assert_eq!(
            state.run(guarded("a", "d", 0)).outcome,
            Err(AuthError::PermissionDenied.into())
        );
        assert_eq!(state.run(guarded("a", "c", 0)).outcome, Ok(Response::succeeded(true)));
    }

    #[test]
    fn import_is_applied_completely_or_not_at_all() {
        let mut state = State::latest();
        let grant = Body::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 });
        let leased = Body::Put(PutRequest { key: "b".into(), lease: 7, ..PutRequest::default() });
        state.run_at(1, &[grant.into(), leased.into(), put("c", "old")]);
        state.add_user("ana", &[(Type::Readwrite, "a", "x"), (Type::Write, "x", "")]);
        for (second, outcome) in [
            (("c", "new", 2), Ok(Response::succeeded(false))),
            (("c", "", 0), Ok(Response::succeeded(false))),
            (("a", "again", 0), Err(RequestError::ImportOrder)),
            (("x", "new", 0), Err(AuthError::PermissionDenied.into())),
        ] {
            let applied = state.run(import(&[("a", "new", 0), second]));
            assert_eq!((applied.outcome, applied.revision), (outcome, 3));
        }
        let applied =
            state.run(import(&[("a", "new", 0), ("b", "new", 2), ("c", "", 3), ("d", "", 0)]));
        assert_eq!((applied.outcome, applied.revision), (Ok(Response::succeeded(true)), 4));
        assert_eq!((applied.events.len(), state.key_count()), (3, 2));
        assert_eq!(state.reopened().leases.lease_of(b"b"), 7);
    }
}
