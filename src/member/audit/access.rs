//! Records of changes to users, roles, access keys, rate limits and members. These changes are written to the member's
//! log even if there is no audit log.
//!
//! If etcd logs the same change, the record uses etcd's message and fields, because operators have alerts that match
//! them.

use std::sync::Arc;

use super::super::{Client, Error, Member};
use super::fields::Fields;
use super::record::{Note, Outcome, Record};
use crate::pb::etcdserverpb;
use crate::pb::quorate::command::auth_change::Change;
use crate::pb::quorate::command::{RateLimit, retention_change};
use crate::pb::quorate::peer::ChangeReply;
use crate::pb::quorate::peer::change_request::Change as MemberChange;
use crate::raft::Replica;
use crate::state::{Api, Auth};
use crate::tasks;

/// The user whose roles are logged with a change.
pub(super) struct Roles {
    user: String,
    /// The user's roles before the change. They are saved because they cannot be looked up once the user is deleted.
    before: Vec<String>,
    revoked: Option<String>,
}

impl Roles {
    /// Captures the roles of the user that `change` affects. Returns `None` if etcd logs `change` without roles.
    pub(super) fn of(change: &Change, replica: &Replica) -> Option<Roles> {
        let (user, revoked) = match change {
            Change::UserDelete(request) => (&request.name, None),
            Change::UserChangePassword(request) => (&request.name, None),
            Change::UserGrantRole(request) => (&request.user, None),
            Change::UserRevokeRole(request) => (&request.name, Some(request.role.clone())),
            _ => return None,
        };
        let state = replica.state.try_read_briefly();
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

fn record(api: Api, operation: &str, message: &'static str, details: Fields) -> Record {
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
        retention_change::Change::Trim(_) => return None,
    };
    Some(record(Api::Etcd, operation, message, fields))
}

impl Note {
    /// The note that records the creation of the access key `id`.
    pub(in crate::member) fn access_key_created(id: &str, user: &str) -> Note {
        Note::access_key("CreateAccessKey", "created an access key", id, user)
    }

    /// The note that records the deletion of the access key `id`.
    pub(in crate::member) fn access_key_deleted(id: &str, user: &str) -> Note {
        Note::access_key("DeleteAccessKey", "deleted an access key", id, user)
    }

    fn access_key(operation: &str, message: &'static str, id: &str, user: &str) -> Note {
        let mut fields = Fields::default();
        // An empty `user` means that no key has this id. Do not log the id then: it might be a secret that an operator
        // has passed by mistake.
        if !user.is_empty() {
            fields.text("user-name", user).text("access-key-id", id);
        }
        Note::new(record(Api::DynamoDb, operation, message, fields))
    }
}

impl Member {
    /// Like [`Member::change_members`], but also records that `client` made the change. Dropping the future cancels
    /// neither the change nor its record.
    ///
    /// # Errors
    /// See [`Member::change_members`].
    pub async fn change_members_as(
        self: &Arc<Self>,
        client: &Client,
        change: MemberChange,
    ) -> Result<ChangeReply, Error> {
        let recorder = self.recorder(client);
        let mut record = self.member_record(&change);
        record.log_request(&recorder.author);
        let member = Arc::clone(self);
        let changed = tasks::spawn("change-members", async move {
            let is_addition = matches!(change, MemberChange::Add(_));
            let result = member.change_members(change).await;
            match &result {
                Ok(reply) if is_addition => _ = record.details.id("added-peer-id", reply.added),
                Ok(_) => {}
                // For an ordinary command, this error means failure. For a membership change, the outcome is unknown,
                // because an earlier attempt may have reached a leader.
                Err(error @ Error::TimeoutNoLeader) => {
                    record.outcome = Outcome::Unknown(error.to_string());
                }
                Err(error) => record.outcome = error.into(),
            }
            recorder.record(&record);
            result
        });
        changed.await.unwrap_or(Err(Error::Stopped))
    }

    fn member_record(&self, change: &MemberChange) -> Record {
        let known = |id: u64| -> etcdserverpb::Member {
            self.members().into_iter().find(|member| member.id == id).unwrap_or_default()
        };
        let mut fields = Fields::default();
        fields.id("cluster-id", self.identity.cluster_id.0);
        fields.id("local-member-id", self.identity.member_id.0);
        let (operation, message) = match change {
            MemberChange::Add(add) => {
                fields.texts("added-peer-peer-urls", &add.peer_urls);
                fields.plain("added-peer-is-learner", add.is_learner);
                if add.replaces != 0 {
                    fields.id("replaced-member-id", add.replaces);
                }
                let operation = match add {
                    _ if add.is_replica => "AddReplica",
                    _ if add.replaces != 0 => "Replace",
                    _ => "MemberAdd",
                };
                (operation, "added member")
            }
            MemberChange::Remove(id) => {
                let removed = known(*id);
                fields.id("removed-remote-peer-id", *id);
                fields.texts("removed-remote-peer-urls", &removed.peer_ur_ls);
                fields.plain("removed-remote-peer-is-learner", removed.is_learner);
                ("MemberRemove", "removed member")
            }
            MemberChange::Move(moved) => {
                fields.id("updated-remote-peer-id", moved.id);
                fields.texts("updated-remote-peer-urls", &moved.peer_urls);
                fields.plain("updated-remote-peer-is-learner", known(moved.id).is_learner);
                ("MemberUpdate", "updated member")
            }
            MemberChange::Promote(id) => {
                fields.id("promoted-member-id", *id);
                ("MemberPromote", "promote member")
            }
        };
        record(Api::Etcd, operation, message, fields)
    }
}
