//! The commands that change users and roles. The checks, their order and their errors are the same as in etcd.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;

use super::{Account, Auth, AuthError, ROLES, ROOT, SETTINGS, USERS};
use crate::level::Level;
use crate::{legacy, schema};
use quorate_proto::authpb::{Permission, Role, User, UserAddOptions};
use quorate_proto::etcdserverpb::{
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
};
use quorate_proto::quorate::command::AuthChange;
use quorate_proto::quorate::command::auth_change::Change;
use quorate_storage::Batch;

impl Auth {
    /// Applies `change` at feature level `level`, and adds the changed pairs to `batch`.
    pub(crate) fn change(
        &mut self,
        change: &AuthChange,
        level: Level,
        batch: &mut Batch,
    ) -> Result<(), AuthError> {
        let Some(change) = &change.change else { return Ok(()) };
        let unaffected_bytes = self.memory_bytes - self.affected_bytes(change);
        let mut changes = AuthChanges { batch, auth: self };
        match change {
            Change::Enable(_) => changes.enable(level),
            Change::Disable(_) => changes.disable(),
            Change::UserAdd(request) => changes.add_user(request),
            Change::UserDelete(request) => changes.delete_user(&request.name),
            Change::UserChangePassword(request) => changes.change_password(request),
            Change::UserGrantRole(request) => changes.grant_role(request),
            Change::UserRevokeRole(request) => changes.revoke_role(request),
            Change::RoleAdd(request) => changes.add_role(&request.name),
            Change::RoleDelete(request) => changes.delete_role(&request.role),
            Change::RoleGrantPermission(request) => changes.grant_permission(request),
            Change::RoleRevokePermission(request) => changes.revoke_permission(request),
        }?;
        self.memory_bytes = unaffected_bytes + self.affected_bytes(change);
        Ok(())
    }
}

/// The users and roles that a command changes, and the batch for the changed pairs.
struct AuthChanges<'a> {
    auth: &'a mut Auth,
    batch: &'a mut Batch,
}

impl AuthChanges<'_> {
    fn enable(&mut self, level: Level) -> Result<(), AuthError> {
        if self.auth.is_enabled {
            return Ok(());
        }
        let root = self.auth.users.get(ROOT).ok_or(AuthError::RootUserNotExist)?;
        if !root.is_root {
            return Err(AuthError::RootRoleNotExist);
        }
        self.auth.is_enabled = true;
        if !legacy::omits_auth_enabled_at(level) {
            // Record the auth revision at which auth was enabled. It is different each time that auth is enabled,
            // because disabling auth increases the revision.
            self.auth.enabled_at = self.auth.revision;
            if let Some((key, value)) = self.auth.stored_enabled_at() {
                self.batch.put(key, value);
            }
        }
        // As in etcd, the revision does not change.
        self.store_settings();
        Ok(())
    }

    fn disable(&mut self) -> Result<(), AuthError> {
        if self.auth.is_enabled {
            self.auth.is_enabled = false;
            self.bump_revision();
        }
        Ok(())
    }

    fn add_user(&mut self, request: &AuthUserAddRequest) -> Result<(), AuthError> {
        if request.name.is_empty() {
            return Err(AuthError::UserEmpty);
        }
        if self.auth.users.contains_key(&request.name) {
            return Err(AuthError::UserExists);
        }
        let options = request.options.unwrap_or_default();
        let password = password(options, &request.hashed_password)?;
        let name = Bytes::copy_from_slice(request.name.as_bytes());
        self.put_user(User { name, password, options: Some(options), roles: Vec::new() });
        self.bump_revision();
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), AuthError> {
        if self.auth.is_enabled && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        self.auth.users.remove(name).ok_or(AuthError::UserNotFound)?;
        self.batch.remove(schema::auth_key(USERS.as_bytes(), name.as_bytes()));
        self.bump_revision();
        Ok(())
    }

    fn change_password(
        &mut self,
        request: &AuthUserChangePasswordRequest,
    ) -> Result<(), AuthError> {
        let user = self.user(&request.name)?.clone();
        let options = user.options.unwrap_or_default();
        let password = password(options, &request.hashed_password)?;
        self.put_user(User { password, ..user });
        self.bump_revision();
        Ok(())
    }

    fn grant_role(&mut self, request: &AuthUserGrantRoleRequest) -> Result<(), AuthError> {
        let mut user = self.user(&request.user)?.clone();
        // As in etcd, the role `root` can be granted without having been added.
        if request.role != ROOT && !self.auth.roles.contains_key(&request.role) {
            return Err(AuthError::RoleNotFound);
        }
        if let Err(at) = user.roles.binary_search(&request.role) {
            user.roles.insert(at, request.role.clone());
            self.put_user(user);
            self.bump_revision();
        }
        Ok(())
    }

    fn revoke_role(&mut self, request: &AuthUserRevokeRoleRequest) -> Result<(), AuthError> {
        if self.auth.is_enabled && request.name == ROOT && request.role == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        let mut user = self.user(&request.name)?.clone();
        let before = user.roles.len();
        user.roles.retain(|role| *role != request.role);
        if user.roles.len() == before {
            return Err(AuthError::RoleNotGranted);
        }
        self.put_user(user);
        self.bump_revision();
        Ok(())
    }

    fn add_role(&mut self, name: &str) -> Result<(), AuthError> {
        if name.is_empty() {
            return Err(AuthError::RoleEmpty);
        }
        if self.auth.roles.contains_key(name) {
            return Err(AuthError::RoleExists);
        }
        let named = Bytes::copy_from_slice(name.as_bytes());
        let key_permission = Vec::new();
        self.put_role(name, Role { name: named, key_permission });
        self.bump_revision();
        Ok(())
    }

    fn delete_role(&mut self, name: &str) -> Result<(), AuthError> {
        if self.auth.is_enabled && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        self.auth.roles.remove(name).ok_or(AuthError::RoleNotFound)?;
        self.batch.remove(schema::auth_key(ROLES.as_bytes(), name.as_bytes()));
        let users = self.auth.users.values().map(|account| &account.user);
        let having = users.filter(|user| user.roles.iter().any(|role| role == name));
        for mut user in having.cloned().collect::<Vec<_>>() {
            user.roles.retain(|role| role != name);
            self.put_user(user);
        }
        self.bump_revision();
        Ok(())
    }

    fn grant_permission(
        &mut self,
        request: &AuthRoleGrantPermissionRequest,
    ) -> Result<(), AuthError> {
        let granted = request.perm.as_ref().ok_or(AuthError::PermissionNotGiven)?;
        let is_open = *granted.range_end == *b"\0";
        let is_filled = granted.range_end.is_empty() || granted.key < granted.range_end || is_open;
        if granted.key.is_empty() || !is_filled {
            return Err(AuthError::InvalidManagement);
        }
        let mut role = self.auth.roles.get(&request.name).ok_or(AuthError::RoleNotFound)?.clone();
        let permissions = &mut role.key_permission;
        let at = permissions.partition_point(|it| it.key < granted.key);
        // As in etcd, if several permissions start at the same key, only the first of them can be changed.
        match permissions.get_mut(at).filter(|it| is_same(it, &granted.key, &granted.range_end)) {
            Some(permission) => permission.perm_type = granted.perm_type,
            None => {
                let at = permissions.partition_point(|it| it.key <= granted.key);
                permissions.insert(at, granted.clone());
            }
        }
        self.put_role(&request.name, role);
        self.bump_revision();
        Ok(())
    }

    fn revoke_permission(
        &mut self,
        request: &AuthRoleRevokePermissionRequest,
    ) -> Result<(), AuthError> {
        let mut role = self.auth.roles.get(&request.role).ok_or(AuthError::RoleNotFound)?.clone();
        let before = role.key_permission.len();
        role.key_permission.retain(|it| !is_same(it, &request.key, &request.range_end));
        if role.key_permission.len() == before {
            return Err(AuthError::PermissionNotGranted);
        }
        self.put_role(&request.role, role);
        self.bump_revision();
        Ok(())
    }

    fn user(&self, name: &str) -> Result<&User, AuthError> {
        self.auth.users.get(name).map(|account| &account.user).ok_or(AuthError::UserNotFound)
    }

    fn put_user(&mut self, user: User) {
        self.batch.put(schema::auth_key(USERS.as_bytes(), &user.name), user.encode_to_vec());
        let name = String::from_utf8(user.name.to_vec()).expect("it came from a string");
        self.auth.users.insert(name, Account::new(user, &self.auth.roles));
    }

    fn put_role(&mut self, name: &str, role: Role) {
        self.batch.put(schema::auth_key(ROLES.as_bytes(), &role.name), role.encode_to_vec());
        self.auth.roles.insert(name.to_owned(), role);
        self.auth.refresh_users_of(name);
    }

    /// Increases the revision.
    fn bump_revision(&mut self) {
        self.auth.revision += 1;
        self.store_settings();
    }

    fn store_settings(&mut self) {
        for (name, value) in self.auth.settings() {
            self.batch.put(schema::auth_key(SETTINGS.as_bytes(), name), value);
        }
    }
}

fn is_same(permission: &Permission, key: &[u8], range_end: &[u8]) -> bool {
    permission.key == key && permission.range_end == range_end
}

/// The stored form of the password hash in a request.
fn password(options: UserAddOptions, hash: &str) -> Result<Bytes, AuthError> {
    if options.no_password {
        return Ok(Bytes::new());
    }
    STANDARD.decode(hash).map(Bytes::from).map_err(|_| AuthError::NoPassword)
}
