//! Records of changes to users, roles, access keys, rate limits and members. These changes are written to the member's
//! log even if there is no audit log.
//!
//! If etcd logs the same change, the record uses etcd's message and fields, because operators have alerts that match
//! them.

use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::{RateLimit, retention_change};
use quorate_proto::quorate::operate::RecordBackupRequest;
use quorate_proto::quorate::operate::{CopyChange, copy_change};
use quorate_raft::StateLock;
use quorate_state::{Api, Auth};

use super::fields::Fields;
use super::record::Record;

/// The user whose roles are logged with a change.
pub(super) struct Roles {
    user: String,
    /// The user's roles before the change. They are saved because they cannot be looked up once the user is deleted.
    before: Vec<String>,
    revoked: Option<String>,
}

impl Roles {
    /// Captures the roles of the user that `change` affects. Returns `None` if etcd logs `change` without roles.
    pub(super) fn of(change: &Change, state: &StateLock) -> Option<Roles> {
        let (user, revoked) = match change {
            Change::UserDelete(request) => (&request.name, None),
            Change::UserChangePassword(request) => (&request.name, None),
            Change::UserGrantRole(request) => (&request.user, None),
            Change::UserRevokeRole(request) => (&request.name, Some(request.role.clone())),
            _ => return None,
        };
        let state = state.try_read_briefly();
        let before = state.and_then(|state| state.auth().roles_of(user).ok()).unwrap_or_default();
        Some(Roles { user: user.clone(), before, revoked })
    }

    /// Adds the user's roles to `record`. The change must already be applied to `auth`.
    pub(super) fn add_to(&self, record: &mut Record, auth: &Auth) {
        let roles = auth.roles_of(&self.user).unwrap_or_else(|_| self.before.clone());
        let Some(revoked) = &self.revoked else {
            record.details.texts("user-roles", &roles);
            return;
        };
        let mut old = roles.clone();
        if let Err(at) = old.binary_search(revoked) {
            old.insert(at, revoked.clone());
        }
        record.details.texts("old-user-roles", &old).texts("new-user-roles", &roles);
    }
}

/// The record of a step in the switch to a copy. What a copy takes from its source is recorded there.
pub(super) fn of_switch(change: &CopyChange) -> Option<Record> {
    let step = match change.change.as_ref()? {
        copy_change::Change::Step(step) => copy_change::Step::try_from(*step).ok()?.as_str_name(),
        copy_change::Change::Seal(_) => "SEAL",
        _ => return None,
    };
    let mut details = Fields::default();
    details.text("step", step).plain("attempt", change.attempt);
    Some(record(Api::Etcd, "ChangeCopy", "took a step in the switch to this copy", details))
}

/// The record of a change that is logged with `message`.
pub fn record(api: Api, operation: &str, message: &'static str, details: Fields) -> Record {
    let mut record = Record::new(api, operation);
    record.message = Some(message);
    record.details = details;
    record
}

pub(super) fn of_auth(change: &Change) -> Record {
    let mut fields = Fields::default();
    let (operation, message) = match change {
        Change::Enable(_) => ("AuthEnable", "enabled authentication"),
        Change::Disable(_) => ("AuthDisable", "disabled authentication"),
        Change::UserAdd(request) => {
            fields.text("user-name", &request.name);
            ("UserAdd", "added a user")
        }
        Change::UserDelete(request) => {
            fields.text("user-name", &request.name);
            ("UserDelete", "deleted a user")
        }
        Change::UserChangePassword(request) => {
            fields.text("user-name", &request.name);
            ("UserChangePassword", "changed a password of a user")
        }
        Change::UserGrantRole(request) => {
            fields.text("user-name", &request.user).text("added-role-name", &request.role);
            ("UserGrantRole", "granted a role to a user")
        }
        Change::UserRevokeRole(request) => {
            fields.text("user-name", &request.name).text("revoked-role-name", &request.role);
            ("UserRevokeRole", "revoked a role from a user")
        }
        Change::RoleAdd(request) => {
            fields.text("role-name", &request.name);
            ("RoleAdd", "created a role")
        }
        Change::RoleDelete(request) => {
            fields.text("role-name", &request.role);
            ("RoleDelete", "deleted a role")
        }
        Change::RoleGrantPermission(request) => {
            // The message and the field name say "user" although this is a role. etcd's log does the same.
            fields.text("user-name", &request.name);
            if let Some(permission) = &request.perm {
                fields.text("permission-name", permission.perm_type().as_str_name());
                fields.text("key", &permission.key).text("range-end", &permission.range_end);
            }
            ("RoleGrantPermission", "granted/updated a permission to a user")
        }
        Change::RoleRevokePermission(request) => {
            fields.text("role-name", &request.role);
            fields.text("key", &request.key).text("range-end", &request.range_end);
            ("RoleRevokePermission", "revoked a permission on range")
        }
    };
    record(Api::Etcd, operation, message, fields)
}

pub(super) fn of_rate_limit(limit: &RateLimit) -> Record {
    let mut fields = Fields::default();
    fields.text("user-name", &limit.user).plain("writes-per-second", limit.writes_per_second);
    record(Api::Etcd, "SetRateLimit", "changed the rate limit of a user", fields)
}

/// The record of a backup's dismissal; `None` for the routine record of its success.
pub(super) fn of_backup(request: &RecordBackupRequest) -> Option<Record> {
    let mut fields = Fields::default();
    fields.text("location", &request.location);
    let record = record(Api::Etcd, "DismissBackup", "dismissed a backup", fields);
    (request.valid_seconds == 0).then_some(record)
}

/// The record of a change of retention; `None` for one that the leader makes on its own.
pub(super) fn of_retention(change: &retention_change::Change) -> Option<Record> {
    let mut fields = Fields::default();
    let (operation, message) = match change {
        retention_change::Change::Set(rule) => {
            fields.text("prefix", &rule.prefix).plain("keep-seconds", rule.keep_seconds);
            fields.plain("bytes-max", rule.bytes_max);
            ("SetRetention", "set a retention rule")
        }
        retention_change::Change::Delete(prefix) => {
            fields.text("prefix", prefix);
            ("DeleteRetention", "deleted a retention rule")
        }
        retention_change::Change::Purge(purge) => {
            fields.text("key", &purge.key).text("range-end", &purge.range_end);
            ("Purge", "purged the history of keys")
        }
        retention_change::Change::Trim(_)
        | retention_change::Change::Evict(_)
        | retention_change::Change::Summarize(_)
        | retention_change::Change::Forget(_) => return None,
    };
    Some(record(Api::Etcd, operation, message, fields))
}
