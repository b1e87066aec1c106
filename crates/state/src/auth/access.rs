//! Access control for all APIs: [`State::permits`].
//!
//! A request is checked and executed under the same lock. A write is checked when the state applies it, and a read when
//! the member executes it. So permissions cannot change between the check and the execution.

use std::sync::Arc;

use bytes::Bytes;

use super::{Account, Auth, AuthError};
use crate::{KeyRange, State, legacy};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use quorate_proto::quorate::command::Command;

/// The originator of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// An unauthenticated client.
    Anonymous,
    /// An authenticated client.
    User {
        /// The name of the user.
        name: Arc<str>,
        /// How the client was authenticated, which determines how long the authentication stays valid.
        credential: Credential,
    },
    /// The member itself.
    Member,
}

/// How a client was authenticated.
///
/// A user's password or roles can change while a request is in progress. So the credential is validated again when the
/// request takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// By a certificate, which is always valid.
    Certificate,
    /// By a token that was issued at this auth revision. The token is valid until users or roles change.
    Revision(u64),
    /// By a token that is valid while the password has this [fingerprint](super::Auth::password_fingerprint).
    Password(u64),
    /// By a signature with this access key, which is valid until the key is deleted. Only for DynamoDB tables.
    AccessKey(AccessKeyId),
}

/// The id of an access key, as ASCII letters and digits.
pub type AccessKeyId = [u8; 20];

/// The permission that a request requires.
#[derive(Debug, Clone, Copy)]
pub enum Access<'a> {
    /// No permission is required: every user may send the request.
    Any,
    /// The role `root`.
    Root,
    /// To read keys, or to start watching them.
    Read(KeyRange<'a>),
    /// To continue watching keys. The credential is accepted even if users or roles have changed since it was issued.
    Watched(KeyRange<'a>),
    /// To put or delete keys without attaching a lease, and without seeing their previous values.
    Write(KeyRange<'a>),
    /// To put a key.
    Put(&'a PutRequest),
    /// To delete keys.
    Delete(&'a DeleteRangeRequest),
    /// To execute a Txn: the permissions for all operations in both branches, including nested Txns.
    Txn(&'a TxnRequest),
    /// To renew or revoke a lease. Both operations need a permission because they determine how long the lease's keys
    /// exist.
    Lease(i64),
    /// To list these keys.
    Keys(&'a [Bytes]),
    /// To list all leases.
    AllLeases,
    /// To list the roles of a user.
    SeeUser(&'a str),
    /// To list the permissions of a role.
    SeeRole(&'a str),
}

impl State {
    /// Users, roles and permissions.
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// Checks whether `caller` has the permission for `access`.
    ///
    /// # Errors
    /// Returns etcd's error if the permission is missing.
    pub fn permits(&self, caller: &Caller, access: Access<'_>) -> Result<(), AuthError> {
        if !self.auth.is_enabled {
            return Ok(());
        }
        match caller {
            Caller::Member => Ok(()),
            Caller::Anonymous => Err(AuthError::UserEmpty),
            Caller::User { name, credential } => self.permits_user(name, *credential, access),
        }
    }

    /// Checks whether the user of `command` has the permission for `access`.
    pub(crate) fn permits_command(
        &self,
        command: &Command,
        access: Access<'_>,
    ) -> Result<(), AuthError> {
        if !self.auth.is_enabled || command.is_own {
            return Ok(());
        }
        let (name, credential) = requester(command).ok_or(AuthError::UserEmpty)?;
        if let (Access::Lease(id), Credential::Revision(revision)) = (access, credential)
            && revision < self.auth.revision
            && !legacy::accepts_old_token_for_lease(self.level())
            && self.has_keys(id)
        {
            return Err(AuthError::OldRevision);
        }
        self.permits_user(name, credential, access)
    }

    fn has_keys(&self, lease: i64) -> bool {
        self.lease(lease).is_some_and(|lease| lease.keys().next().is_some())
    }

    fn permits_user(
        &self,
        name: &str,
        credential: Credential,
        access: Access<'_>,
    ) -> Result<(), AuthError> {
        match credential {
            // As in etcd, an outdated credential is only refused for requests that access keys.
            Credential::Revision(revision) if revision < self.auth.revision => {
                let uses_keys = match access {
                    Access::Read(_) | Access::Write(_) => true,
                    Access::Put(_) | Access::Delete(_) | Access::Txn(_) => true,
                    Access::Keys(keys) => !keys.is_empty(),
                    Access::AllLeases => self.leases.has_key_in(b"", None),
                    _ => false,
                };
                if uses_keys {
                    return Err(AuthError::OldRevision);
                }
            }
            Credential::Password(fingerprint)
                if self.auth.password_fingerprint(name) != Some(fingerprint) =>
            {
                return Err(AuthError::InvalidToken);
            }
            _ => {}
        }
        let account = self.auth.users.get(name);
        if account.is_some_and(|account| account.is_root) {
            return Ok(());
        }
        let permissions = Permissions { state: self, account };
        let is_permitted = match access {
            // As in etcd, a client with a valid certificate is authenticated even if no such user exists.
            Access::Any => true,
            Access::Root if account.is_none() => return Err(AuthError::UserNotFound),
            Access::Root => false,
            Access::Read(range) | Access::Watched(range) => permissions.read(range),
            Access::Write(range) => permissions.write(range),
            Access::Put(request) => permissions.put(request),
            Access::Delete(request) => permissions.delete(request),
            Access::Txn(request) => permissions.txn(request),
            Access::Lease(id) => permissions.write_all_of(id),
            Access::Keys(keys) => keys.iter().all(|key| permissions.read(KeyRange::Key(key))),
            Access::AllLeases => permissions.read_all_leases(),
            Access::SeeUser(_) | Access::SeeRole(_) if account.is_none() => {
                return Err(AuthError::UserNotFound);
            }
            Access::SeeUser(user) => user == name,
            Access::SeeRole(role) => {
                account.is_some_and(|it| it.user.roles.iter().any(|had| had == role))
            }
        };
        if is_permitted { Ok(()) } else { Err(AuthError::PermissionDenied) }
    }
}

impl Auth {
    /// The account of an authenticated `user`; `None` if a certificate names a user who does not exist. Used by data
    /// models such as Redis, which check permissions by mapping their objects to etcd keys.
    pub(super) fn account_of(
        &self,
        user: Option<(&str, Credential)>,
    ) -> Result<Option<&Account>, AuthError> {
        let (name, credential) = user.ok_or(AuthError::UserEmpty)?;
        match credential {
            Credential::Password(fingerprint)
                if self.password_fingerprint(name) != Some(fingerprint) =>
            {
                Err(AuthError::InvalidToken)
            }
            Credential::Revision(revision) if revision < self.revision => {
                Err(AuthError::OldRevision)
            }
            _ => Ok(self.users.get(name)),
        }
    }

    /// Checks whether `user` has the role `root`.
    ///
    /// # Errors
    /// Returns etcd's error if the user does not have the role.
    pub(crate) fn permits_all(&self, user: Option<(&str, Credential)>) -> Result<(), AuthError> {
        let is_root = self.account_of(user)?.is_some_and(|account| account.is_root);
        if is_root { Ok(()) } else { Err(AuthError::PermissionDenied) }
    }

    /// Checks whether `user` may read `range` and, with `is_write`, also write it.
    ///
    /// # Errors
    /// Returns etcd's error if the permission is missing.
    pub(crate) fn permits_range(
        &self,
        user: Option<(&str, Credential)>,
        range: KeyRange<'_>,
        is_write: bool,
    ) -> Result<(), AuthError> {
        if !self.is_enabled {
            return Ok(());
        }
        let is_permitted = self.account_of(user)?.is_some_and(|account| {
            let may_read = account.reads.contains_range(range);
            account.is_root || may_read && (!is_write || account.writes.contains_range(range))
        });
        if is_permitted { Ok(()) } else { Err(AuthError::PermissionDenied) }
    }
}

/// The user of `command` and its credential; `None` if the command has no user.
pub(crate) fn requester(command: &Command) -> Option<(&str, Credential)> {
    let credential = match (command.auth_revision, command.password_fingerprint) {
        // An id of the wrong length matches no access key.
        _ if !command.access_key.is_empty() => {
            Credential::AccessKey(command.access_key.as_bytes().try_into().unwrap_or_default())
        }
        (0, 0) => Credential::Certificate,
        (0, fingerprint) => Credential::Password(fingerprint),
        (revision, _) => Credential::Revision(revision),
    };
    (!command.user.is_empty()).then_some((&command.user, credential))
}

/// The permissions of a user who does not have the role `root`.
struct Permissions<'a> {
    state: &'a State,
    /// `None` if the user does not exist, and so has no permissions.
    account: Option<&'a Account>,
}

impl Permissions<'_> {
    fn read(&self, range: KeyRange<'_>) -> bool {
        self.account.is_some_and(|account| account.reads.contains_range(self.corrected(range)))
    }

    fn write(&self, range: KeyRange<'_>) -> bool {
        self.account.is_some_and(|account| account.writes.contains_range(self.corrected(range)))
    }

    /// Returns the range whose permission is checked. As in etcd, an empty range whose end equals its start requires
    /// the permission for the start key. If the end is before the start, the range is returned unchanged, and
    /// [`RangeSet::contains_range`](super::range_set::RangeSet::contains_range) decides whether it is permitted.
    fn corrected<'r>(&self, range: KeyRange<'r>) -> KeyRange<'r> {
        match range {
            KeyRange::Span { start, end: Some(end) }
                if end == start && !legacy::checks_empty_range_literally(self.state.level()) =>
            {
                KeyRange::Key(start)
            }
            range => range,
        }
    }

    /// Whether the user may execute the put. As in etcd, attaching a key to a lease also requires the permission to
    /// revoke the lease, because revoking the lease deletes the key.
    fn put(&self, request: &PutRequest) -> bool {
        let key = KeyRange::Key(&request.key);
        self.write(key) && self.write_all_of(request.lease) && (!request.prev_kv || self.read(key))
    }

    fn delete(&self, request: &DeleteRangeRequest) -> bool {
        let range = KeyRange::new(&request.key, &request.range_end);
        self.write(range) && (!request.prev_kv || self.read(range))
    }

    fn txn(&self, request: &TxnRequest) -> bool {
        let compares = &request.compare;
        compares.iter().all(|it| self.read(KeyRange::new(&it.key, &it.range_end)))
            && request.success.iter().chain(&request.failure).all(|it| self.operation(it))
    }

    fn operation(&self, operation: &RequestOp) -> bool {
        match &operation.request {
            Some(Request::RequestRange(it)) => self.read(KeyRange::new(&it.key, &it.range_end)),
            Some(Request::RequestPut(request)) => self.put(request),
            Some(Request::RequestDeleteRange(request)) => self.delete(request),
            Some(Request::RequestTxn(request)) => self.txn(request),
            None => true,
        }
    }

    /// Like [`Permissions::write_all_of`], but checks whether the user may read the keys of all leases.
    fn read_all_leases(&self) -> bool {
        let leases = &self.state.leases;
        match self.account {
            Some(account) => {
                !account.reads.gaps().any(|(start, end)| leases.has_key_in(start, end))
            }
            None => !leases.has_key_in(b"", None),
        }
    }

    /// Whether the user may write all keys of `lease`. A lease may have many keys, so they are not checked one by one.
    /// Instead, the function checks that none of them lies in a gap between the permitted ranges.
    fn write_all_of(&self, lease: i64) -> bool {
        let Some(lease) = self.state.lease(lease) else { return true };
        match self.account {
            Some(account) => {
                !account.writes.gaps().any(|(start, end)| lease.has_key_in(start, end))
            }
            None => lease.keys().len() == 0,
        }
    }
}
