//! The memory of users and roles, and what a change of them will use.

use prost::Message as _;
use quorate_data_model::Cost;
use quorate_proto::authpb::{Role, User};
use quorate_proto::quorate::command::auth_change::Change;

use super::Auth;

/// The memory of a user or a role, and that of a permission, besides their strings.
const NAMED_BYTES: u64 = 384;
const PERMISSION_BYTES: u64 = 96;
/// Each user has this many copies of the ranges of its roles: for reading and for writing.
const COPIES: u64 = 2;

fn role_bytes(role: &Role) -> u64 {
    2 * role.encoded_len() as u64 + role.key_permission.len() as u64 * PERMISSION_BYTES
}

/// The names of the user and of the role that `change` rewrites; empty for none.
fn subjects(change: &Change) -> (&str, &str) {
    match change {
        Change::Enable(_) | Change::Disable(_) => ("", ""),
        Change::UserAdd(it) => (&it.name, ""),
        Change::UserDelete(it) => (&it.name, ""),
        Change::UserChangePassword(it) => (&it.name, ""),
        Change::UserGrantRole(it) => (&it.user, ""),
        Change::UserRevokeRole(it) => (&it.name, ""),
        Change::RoleAdd(it) => ("", &it.name),
        Change::RoleDelete(it) => ("", &it.role),
        Change::RoleGrantPermission(it) => ("", &it.name),
        Change::RoleRevokePermission(it) => ("", &it.role),
    }
}

impl Auth {
    fn user_bytes(&self, user: &User) -> u64 {
        let roles: u64 =
            user.roles.iter().filter_map(|it| self.roles.get(it)).map(role_bytes).sum();
        NAMED_BYTES + (2 * user.name.len() + user.password.len()) as u64 + COPIES * roles
    }

    fn copies_of(&self, role: &str) -> u64 {
        let granted = self.users.values().flat_map(|account| &account.user.roles);
        1 + COPIES * granted.filter(|name| *name == role).count() as u64
    }

    /// Computes the memory of all users and roles.
    pub(super) fn total_bytes(&self) -> u64 {
        let roles = self.roles.values().map(|role| NAMED_BYTES + role_bytes(role));
        roles.chain(self.users.values().map(|account| self.user_bytes(&account.user))).sum()
    }

    /// The part of the total that `change` can affect.
    pub(super) fn affected_bytes(&self, change: &Change) -> u64 {
        let (user, role) = subjects(change);
        self.users.get(user).map_or(0, |account| self.user_bytes(&account.user))
            + self
                .roles
                .get(role)
                .map_or(0, |it| NAMED_BYTES + role_bytes(it) * self.copies_of(role))
    }

    /// The cost of `change`, and an upper bound of the memory that it adds.
    pub(crate) fn cost_of(&self, change: &Change) -> (Cost, u64) {
        let contained = change.encoded_len() as u64;
        let growth = match change {
            Change::UserAdd(_) | Change::RoleAdd(_) => NAMED_BYTES + 2 * contained,
            Change::UserChangePassword(it) => {
                let old = self.password_hash(&it.name).map_or(0, |hash| hash.len());
                (it.hashed_password.len() / 4 * 3).saturating_sub(old) as u64
            }
            Change::UserGrantRole(it) => COPIES * self.roles.get(&it.role).map_or(0, role_bytes),
            Change::RoleGrantPermission(it) => {
                (PERMISSION_BYTES + 2 * contained) * self.copies_of(&it.name)
            }
            Change::UserRevokeRole(_) | Change::RoleRevokePermission(_) => 0,
            Change::Enable(_)
            | Change::Disable(_)
            | Change::UserDelete(_)
            | Change::RoleDelete(_) => {
                return (Cost::default(), 0);
            }
        };
        let (user, role) = subjects(change);
        let rewritten = self.users.get(user).map_or(0, |account| account.user.encoded_len())
            + self.roles.get(role).map_or(0, Role::encoded_len);
        let bytes = rewritten as u64 + contained;
        // Access can be revoked even on a full disk: the new record replaces a larger one.
        let record = if growth == 0 { Cost::copy(bytes) } else { Cost::records(bytes) };
        (record + Cost::steps(self.affected_bytes(change) / 2), growth)
    }
}
