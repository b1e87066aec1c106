//! Authentication data and access control: users, roles and permissions.
//!
//! As in etcd, a user has roles, and a role has permissions on ranges of keys. Users with the role `root` may do
//! everything. While auth is disabled, clients do not have to authenticate.
//!
//! ```text
//!   alice ── roles ──▶ reader  ── permissions ──▶ READ  [a, b)  ┐  merged: alice may read [a, c)
//!                      deputy  ── permissions ──▶ READ  [b, c)  ┘
//! ```
//! - `access`: permission checks for all APIs. `redis`: the permissions for Redis commands.
//! - `range_set`: the keys that a user may read or write.
//! - `change`: the commands that change users and roles. `usage`: their memory.
//!
//! **Invariant:** passwords are stored only as hashes. This module never computes the hashes, because hashing takes too
//! long for the thread that applies log entries.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;

mod access;
mod change;
mod error;
mod range_set;
mod redis;
mod usage;

pub(super) use access::requester;
pub use access::{Access, AccessKeyId, Caller, Credential};
pub use error::AuthError;

use super::schema::StoredPair;
use super::schema::{self, damaged};
use quorate_proto::authpb::{Permission, Role, User, permission};
use quorate_storage::{Backend, StorageError};
use range_set::RangeSet;

/// The name of the role that may do everything. It is also the name of the user that must have this role while auth is
/// enabled.
const ROOT: &str = "root";

/// The buckets of users and roles in etcd's files, in order.
pub const AUTH_BUCKETS: [&str; 3] = [SETTINGS, ROLES, USERS];
const SETTINGS: &str = "auth";
const ROLES: &str = "authRoles";
const USERS: &str = "authUsers";
/// Keys in the bucket [`SETTINGS`].
const ENABLED: &[u8] = b"authEnabled";
const REVISION: &[u8] = b"authRevision";
/// A key that only Quorate stores in this bucket; etcd does not have it.
const ENABLED_AT: &[u8] = b"quorateEnabledAt";

/// The revision before the first change, as in etcd.
const REVISION_FRESH: u64 = 1;

/// Users and roles, and whether auth is enabled.
#[derive(Debug)]
pub struct Auth {
    is_enabled: bool,
    /// The number of changes of users and roles.
    revision: u64,
    /// The revision at which auth was last enabled; 0 below feature level 2. Logins from before this revision are
    /// invalid.
    enabled_at: u64,
    users: BTreeMap<String, Account>,
    roles: BTreeMap<String, Role>,
    /// The approximate memory of the users and roles.
    pub(crate) memory_bytes: u64,
}

/// A user and the permissions of its roles.
#[derive(Debug, Default)]
struct Account {
    user: User,
    is_root: bool,
    reads: RangeSet,
    writes: RangeSet,
}

impl Default for Auth {
    fn default() -> Self {
        let users = BTreeMap::new();
        let roles = BTreeMap::new();
        Auth {
            is_enabled: false,
            revision: REVISION_FRESH,
            enabled_at: 0,
            users,
            roles,
            memory_bytes: 0,
        }
    }
}

impl Auth {
    /// Whether clients have to authenticate.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The number of changes of users and roles.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The auth revision if auth is enabled, and 0 otherwise.
    pub fn active_revision(&self) -> u64 {
        if self.is_enabled { self.revision } else { 0 }
    }

    /// The password hash of `user`; `None` if there is no such user, or if it has no password.
    pub fn password_hash(&self, user: &str) -> Option<&Bytes> {
        let user = &self.users.get(user)?.user;
        let has_password = !user.options.is_some_and(|options| options.no_password);
        has_password.then_some(&user.password)
    }

    /// The hash against which a password of `user` is verified; `None` if the user cannot log in with a password.
    ///
    /// As in etcd, an empty password is stored as an empty hash.
    pub fn login_hash(&self, user: &str) -> Option<&Bytes> {
        self.password_hash(user).filter(|hash| !hash.is_empty())
    }

    /// The key that signs the tokens of `user`. It changes when the password changes, and when auth is disabled and
    /// then enabled again.
    pub fn token_key(&self, user: &str) -> Option<Bytes> {
        let hash = self.login_hash(user)?;
        Some(match self.enabled_at {
            0 => hash.clone(),
            at => [&hash[..], &at.to_be_bytes()].concat().into(),
        })
    }

    /// A fingerprint of the password hash of `user` for a [`Credential`], never 0. It changes whenever
    /// [`Auth::token_key`] does.
    pub fn password_fingerprint(&self, user: &str) -> Option<u64> {
        let sum = crc32c::crc32c(self.password_hash(user)?);
        Some(match self.enabled_at {
            0 => u64::from(sum) + 1,
            at => u64::from(crc32c::crc32c_append(sum, &at.to_be_bytes())) + 1,
        })
    }

    /// Whether the user `name` exists.
    pub fn has_user(&self, name: &str) -> bool {
        self.users.contains_key(name)
    }

    /// The names of all users, in order.
    pub fn user_names(&self) -> Vec<String> {
        self.users.keys().cloned().collect()
    }

    /// The names of all roles, in order.
    pub fn role_names(&self) -> Vec<String> {
        self.roles.keys().cloned().collect()
    }

    /// The roles of `user`.
    ///
    /// # Errors
    /// If the user does not exist.
    pub fn roles_of(&self, user: &str) -> Result<Vec<String>, AuthError> {
        let account = self.users.get(user).ok_or(AuthError::UserNotFound)?;
        Ok(account.user.roles.clone())
    }

    /// The permissions of `role`.
    ///
    /// # Errors
    /// If the role does not exist.
    pub fn permissions_of(&self, role: &str) -> Result<Vec<Permission>, AuthError> {
        let found = self.roles.get(role).ok_or(AuthError::RoleNotFound)?;
        if role != ROOT {
            return Ok(found.key_permission.clone());
        }
        // Return read and write access to all keys. As in etcd, the permissions of root are not stored.
        let perm_type = permission::Type::Readwrite.into();
        let range_end = Bytes::from_static(b"\0");
        Ok(vec![Permission { perm_type, key: Bytes::new(), range_end }])
    }

    /// Updates the permissions of all users that have `role`.
    fn refresh_users_of(&mut self, role: &str) {
        let Auth { users, roles, .. } = self;
        let having = users.values_mut().filter(|it| it.user.roles.iter().any(|had| had == role));
        having.for_each(|account| account.refresh(roles));
    }

    /// All auth data as key-value pairs in etcd's buckets.
    pub fn pairs(&self) -> impl Iterator<Item = (&'static str, Bytes, Bytes)> + '_ {
        let roles = self.roles.values();
        let users = self.users.values().map(|account| &account.user);
        self.settings()
            .into_iter()
            .map(|(key, value)| (SETTINGS, Bytes::from_static(key), value))
            .chain(roles.map(|it| (ROLES, it.name.clone(), it.encode_to_vec().into())))
            .chain(users.map(|it| (USERS, it.name.clone(), it.encode_to_vec().into())))
    }

    fn settings(&self) -> [(&'static [u8], Bytes); 2] {
        let enabled = Bytes::from(vec![u8::from(self.is_enabled)]);
        let revision = Bytes::copy_from_slice(&self.revision.to_be_bytes());
        [(ENABLED, enabled), (REVISION, revision)]
    }

    /// The storage pair that holds the revision at which auth was enabled. It is not part of [`Auth::pairs`], because
    /// etcd has no such pair.
    fn stored_enabled_at(&self) -> Option<StoredPair> {
        let value = Bytes::copy_from_slice(&self.enabled_at.to_be_bytes());
        (self.enabled_at > 0).then(|| (schema::auth_key(SETTINGS.as_bytes(), ENABLED_AT), value))
    }

    /// All auth data as storage pairs; nothing if no user or role was ever added.
    pub(super) fn stored(&self) -> Vec<StoredPair> {
        if self.revision == REVISION_FRESH && self.users.is_empty() && self.roles.is_empty() {
            return Vec::new();
        }
        let stored = |(bucket, key, value): (&str, Bytes, Bytes)| {
            (schema::auth_key(bucket.as_bytes(), &key), value)
        };
        let own = self.stored_enabled_at().into_iter();
        self.pairs().map(stored).chain(own).collect()
    }

    /// The inverse of [`Auth::stored`].
    pub(super) fn read(backend: &dyn Backend) -> Result<Self, StorageError> {
        let mut auth = Auth::default();
        let mut is_torn = false;
        let (start, end) = schema::auth_keys();
        backend.scan(start, end, &mut |key, value| match auth.take(key, value) {
            Some(()) => ControlFlow::Continue(()),
            None => {
                is_torn = true;
                ControlFlow::Break(())
            }
        })?;
        if is_torn {
            return Err(damaged("a user or a role is malformed"));
        }
        let Auth { users, roles, .. } = &mut auth;
        users.values_mut().for_each(|account| account.refresh(roles));
        auth.memory_bytes = auth.total_bytes();
        Ok(auth)
    }

    /// Loads a stored pair; `None` if it is malformed.
    fn take(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (bucket, name) = schema::auth_pair(key)?;
        match bucket {
            _ if bucket == USERS.as_bytes() => {
                let user = User::decode(value).ok().filter(|user| user.name == name)?;
                let account = Account { user, ..Account::default() };
                self.users.insert(String::from_utf8(name.to_vec()).ok()?, account);
            }
            _ if bucket == ROLES.as_bytes() => {
                let role = Role::decode(value).ok().filter(|role| role.name == name)?;
                self.roles.insert(String::from_utf8(name.to_vec()).ok()?, role);
            }
            _ if name == ENABLED => self.is_enabled = value == [1],
            _ if name == REVISION => self.revision = u64::from_be_bytes(value.try_into().ok()?),
            _ if name == ENABLED_AT => self.enabled_at = u64::from_be_bytes(value.try_into().ok()?),
            // Ignore other keys, which etcd may store in this bucket.
            _ => {}
        }
        Some(())
    }
}

impl Account {
    fn new(user: User, roles: &BTreeMap<String, Role>) -> Self {
        let mut account = Account { user, ..Account::default() };
        account.refresh(roles);
        account
    }

    fn refresh(&mut self, roles: &BTreeMap<String, Role>) {
        let permissions = || {
            let roles = self.user.roles.iter().filter_map(|role| roles.get(role));
            roles.flat_map(|role| &role.key_permission)
        };
        let but = |other: permission::Type| {
            move |it: &&Permission| {
                permission::Type::try_from(it.perm_type).is_ok_and(|it| it != other)
            }
        };
        self.is_root = self.user.roles.iter().any(|role| role == ROOT);
        self.reads = RangeSet::of(permissions().filter(but(permission::Type::Write)));
        self.writes = RangeSet::of(permissions().filter(but(permission::Type::Read)));
    }
}

#[cfg(test)]
mod tests;
