//! Parses requests that change or list users and roles.

use prost::Message;
use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb::*;

use super::super::scope::Scope;
use super::{Fields, Shape};

/// Parses a request of the Auth service.
pub(super) fn plain(
    verb: &str,
    fields: &mut Fields<'_>,
    scope: &Scope,
) -> Option<(&'static str, Vec<u8>, Shape)> {
    let text = |fields: &mut Fields<'_>, name| {
        String::from_utf8(fields.bytes(name, scope).to_vec()).expect("a text")
    };
    let f = fields;
    let (path, body) = match verb {
        "authenable" => ("/etcdserverpb.Auth/AuthEnable", Vec::new()),
        "authdisable" => ("/etcdserverpb.Auth/AuthDisable", Vec::new()),
        "login" => {
            let name = text(f, "name");
            let password = text(f, "password");
            let request = AuthenticateRequest { name, password };
            return Some((
                "/etcdserverpb.Auth/Authenticate",
                request.encode_to_vec(),
                Shape::Authenticate,
            ));
        }
        "adduser" => {
            let options = f.flag("nopassword").then_some(UserAddOptions { no_password: true });
            let name = text(f, "name");
            let password = text(f, "password");
            let request = AuthUserAddRequest { name, password, options, ..Default::default() };
            ("/etcdserverpb.Auth/UserAdd", request.encode_to_vec())
        }
        "getuser" => {
            let request = AuthUserGetRequest { name: text(f, "name") };
            return Some(("/etcdserverpb.Auth/UserGet", request.encode_to_vec(), Shape::Names));
        }
        "listusers" => return Some(("/etcdserverpb.Auth/UserList", Vec::new(), Shape::Names)),
        "deleteuser" => {
            let request = AuthUserDeleteRequest { name: text(f, "name") };
            ("/etcdserverpb.Auth/UserDelete", request.encode_to_vec())
        }
        "password" => {
            let name = text(f, "name");
            let password = text(f, "password");
            let request = AuthUserChangePasswordRequest { name, password, ..Default::default() };
            ("/etcdserverpb.Auth/UserChangePassword", request.encode_to_vec())
        }
        "grantrole" => {
            let request = AuthUserGrantRoleRequest { user: text(f, "user"), role: text(f, "role") };
            ("/etcdserverpb.Auth/UserGrantRole", request.encode_to_vec())
        }
        "revokerole" => {
            let request =
                AuthUserRevokeRoleRequest { name: text(f, "name"), role: text(f, "role") };
            ("/etcdserverpb.Auth/UserRevokeRole", request.encode_to_vec())
        }
        "addrole" => {
            let request = AuthRoleAddRequest { name: text(f, "name") };
            ("/etcdserverpb.Auth/RoleAdd", request.encode_to_vec())
        }
        "getrole" => {
            let request = AuthRoleGetRequest { role: text(f, "role") };
            return Some((
                "/etcdserverpb.Auth/RoleGet",
                request.encode_to_vec(),
                Shape::Permissions,
            ));
        }
        "listroles" => return Some(("/etcdserverpb.Auth/RoleList", Vec::new(), Shape::Names)),
        "deleterole" => {
            let request = AuthRoleDeleteRequest { role: text(f, "role") };
            ("/etcdserverpb.Auth/RoleDelete", request.encode_to_vec())
        }
        "grantpermission" => {
            let perm = (!f.flag("none")).then(|| Permission {
                perm_type: f.choice("type", &["READ", "WRITE", "READWRITE"]),
                key: f.key("key", scope),
                range_end: f.key("range_end", scope),
            });
            let request = AuthRoleGrantPermissionRequest { name: text(f, "role"), perm };
            ("/etcdserverpb.Auth/RoleGrantPermission", request.encode_to_vec())
        }
        "revokepermission" => {
            let key = f.key("key", scope);
            let range_end = f.key("range_end", scope);
            let request = AuthRoleRevokePermissionRequest { role: text(f, "role"), key, range_end };
            ("/etcdserverpb.Auth/RoleRevokePermission", request.encode_to_vec())
        }
        _ => return None,
    };
    Some((path, body, Shape::AuthChange))
}
