//! Imports: conditional puts and deletions of many keys in one revision.
//!
//! Unlike a Txn, an import reads no values and has no ranges, so its cost follows from its size.

use quorate_proto::etcdserverpb::PutRequest;
use quorate_proto::quorate::command::Command;
use quorate_proto::quorate::operate::{ImportRequest, ImportedKey};
use quorate_storage::StorageError;

use super::count::NewPair;
use super::key_range::KeyRange;
use super::rollback::{KEY_OVERHEAD_BYTES, ROLLBACK_BYTES_MAX};
use super::write::WriteTxn;
use crate::{Access, RequestError, State};

/// The maximum [`size`] of an import.
pub const BYTES_MAX: u64 = ROLLBACK_BYTES_MAX;

/// No import within [`BYTES_MAX`] has this many keys.
pub const KEYS_MAX: u64 = BYTES_MAX / KEY_OVERHEAD_BYTES;

/// What `key` adds to the size of an import.
pub fn key_size(key: &ImportedKey) -> u64 {
    (key.key.len() + key.value.len()) as u64 + KEY_OVERHEAD_BYTES
}

/// The size of an import.
pub fn size(request: &ImportRequest) -> u64 {
    request.keys.iter().map(key_size).sum()
}

/// Checks the order of the keys, and the size.
pub fn check(request: &ImportRequest) -> Result<(), RequestError> {
    if !request.keys.is_sorted_by(|one, next| one.key < next.key) {
        return Err(RequestError::ImportOrder);
    }
    if request.keys.first().is_some_and(|first| first.key.is_empty()) {
        return Err(RequestError::EmptyKey);
    }
    if size(request) > BYTES_MAX { Err(RequestError::ImportTooLarge) } else { Ok(()) }
}

fn count(state: &mut State, request: &ImportRequest) -> Result<(), RequestError> {
    let (mut puts, mut deletions) = (Vec::new(), Vec::new());
    for ImportedKey { key, value, delete, .. } in &request.keys {
        match delete {
            true => deletions.push(KeyRange::Key(key)),
            false => puts.push(NewPair::new(key, value, state.leases.lease_of(key))),
        }
    }
    state.count_writes(&puts, &mut deletions)
}

/// Executes `request`, the body of `command`. Returns false, and writes nothing, if a key has changed.
pub(crate) fn execute(
    txn: &mut WriteTxn<'_>,
    command: &Command,
    request: &ImportRequest,
) -> Result<Result<bool, RequestError>, StorageError> {
    let keys = request.keys.iter().map(|it| KeyRange::Key(&it.key));
    let mut accesses = keys.flat_map(|key| [Access::Read(key), Access::Write(key)]);
    let permitted = accesses.try_for_each(|access| txn.state().permits_command(command, access));
    if let Err(refusal) = permitted.map_err(RequestError::from).and_then(|()| check(request)) {
        return Ok(Err(refusal));
    }
    let mod_revision = |key| txn.live(key).map_or(0, |version| version.main);
    if request.keys.iter().any(|it| mod_revision(&it.key) != it.mod_revision) {
        return Ok(Ok(false));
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
    use crate::testing::{by, put};
    use crate::{AuthError, Response, State};

    /// An import of keys with their expected mod revisions. An empty value stands for a deletion.
    fn import(keys: &[(&'static str, &'static str, i64)]) -> Command {
        let keys = keys.iter().map(|&(key, value, mod_revision)| ImportedKey {
            key: key.into(),
            value: value.into(),
            delete: value.is_empty(),
            mod_revision,
        });
        by("ana", Body::Import(ImportRequest { keys: keys.collect() }).into())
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
