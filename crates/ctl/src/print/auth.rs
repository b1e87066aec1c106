//! Users, roles and the status of authentication, in all formats.

use std::io::{self, Write};

use prost::Message;
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::{
    AuthRoleAddResponse, AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse,
    AuthUserGetResponse, AuthUserListResponse, ResponseHeader,
};

use super::fields::Fields;
use super::json::{self, object};
use crate::commands::keys::kv::prefix_end;
use crate::go;

/// The output of `user`, `role` and `auth`.
pub(crate) enum AuthAnswer<'a> {
    /// A change, described in words.
    Changed(Option<ResponseHeader>, String),
    /// The permissions of the role with this name.
    Role(&'a str, &'a AuthRoleGetResponse),
    /// All roles.
    Roles(&'a AuthRoleListResponse),
    /// The roles of the user with this name.
    User(&'a str, &'a AuthUserGetResponse),
    /// All users.
    Users(&'a AuthUserListResponse),
    /// The status of authentication.
    Status(&'a AuthStatusResponse),
}

pub(super) fn simple(out: &mut dyn Write, answer: &AuthAnswer<'_>) -> io::Result<()> {
    match answer {
        AuthAnswer::Changed(_, text) => writeln!(out, "{text}"),
        AuthAnswer::Role(name, response) => role(out, name, &response.perm),
        AuthAnswer::Roles(AuthRoleListResponse { roles: names, .. })
        | AuthAnswer::Users(AuthUserListResponse { users: names, .. }) => {
            names.iter().try_for_each(|name| writeln!(out, "{name}"))
        }
        AuthAnswer::User(name, response) => {
            write!(out, "User: {name}\nRoles:")?;
            response.roles.iter().try_for_each(|role| write!(out, " {role}"))?;
            writeln!(out)
        }
        AuthAnswer::Status(AuthStatusResponse { enabled, auth_revision, .. }) => {
            writeln!(out, "Authentication Status: {enabled}\nAuthRevision: {auth_revision}")
        }
    }
}

fn role(out: &mut dyn Write, name: &str, permissions: &[Permission]) -> io::Result<()> {
    writeln!(out, "Role {name}")?;
    for (title, kind) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
        writeln!(out, "{title}")?;
        if name == "root" && permissions.is_empty() {
            writeln!(out, "\t[, <open ended>")?;
        }
        let both = Type::Readwrite;
        for permission in permissions.iter().filter(|it| [kind, both].contains(&it.perm_type())) {
            out.write_all(b"\t")?;
            interval(out, permission)?;
            writeln!(out)?;
        }
    }
    Ok(())
}

/// Formats a range as etcdctl does. An open one has no closing bracket.
fn interval(out: &mut dyn Write, permission: &Permission) -> io::Result<()> {
    let Permission { key, range_end, .. } = permission;
    if range_end.is_empty() {
        return out.write_all(key);
    }
    let parts: &[&[u8]] = match &range_end[..] {
        b"\0" => &[b"[", key, b", <open ended>"],
        end => &[b"[", key, b", ", end, b")"],
    };
    out.write_all(&parts.concat())?;
    if !key.is_empty() && prefix_end(key) == range_end {
        out.write_all(&[b" (prefix ", &key[..], b")"].concat())?;
    }
    Ok(())
}

/// Whether etcdctl supports the format `fields` for this output.
pub(super) fn has_fields(answer: &AuthAnswer<'_>) -> bool {
    matches!(answer, AuthAnswer::Changed(..) | AuthAnswer::Role(..) | AuthAnswer::Roles(_))
}

pub(super) fn fields(fields: &mut Fields<'_>, answer: &AuthAnswer<'_>) -> io::Result<()> {
    match answer {
        AuthAnswer::Changed(header, _) => fields.header(header.as_ref()),
        AuthAnswer::Role(_, response) => {
            fields.header(response.header.as_ref())?;
            response.perm.iter().try_for_each(|permission| {
                // etcdctl prints two spaces.
                let kind = permission.perm_type().as_str_name();
                fields.field("PermType", format_args!(" {kind}"))?;
                fields.field("Key", go::quote(&permission.key))?;
                fields.field("RangeEnd", go::quote(&permission.range_end))
            })
        }
        AuthAnswer::Roles(response) => {
            fields.header(response.header.as_ref())?;
            let roles = response.roles.iter().map(|role| go::quote(role.as_bytes()));
            fields.field("Roles", roles.collect::<Vec<_>>().join(" "))
        }
        // `has_fields` has refused them.
        AuthAnswer::User(..) | AuthAnswer::Users(_) | AuthAnswer::Status(_) => Ok(()),
    }
}

pub(super) fn render_json(answer: &AuthAnswer<'_>) -> String {
    match answer {
        AuthAnswer::Changed(header, _) => object(|o| json::header(o, header.as_ref())),
        AuthAnswer::Role(_, response) => object(|o| {
            json::header(o, response.header.as_ref());
            o.list("perm", &response.perm, |o, permission| {
                o.number("permType", permission.perm_type);
                o.bytes("key", &permission.key);
                o.bytes("range_end", &permission.range_end);
            });
        }),
        AuthAnswer::Roles(response) => object(|o| {
            json::header(o, response.header.as_ref());
            o.texts("roles", &response.roles);
        }),
        AuthAnswer::User(_, response) => object(|o| {
            json::header(o, response.header.as_ref());
            o.texts("roles", &response.roles);
        }),
        AuthAnswer::Users(response) => object(|o| {
            json::header(o, response.header.as_ref());
            o.texts("users", &response.users);
        }),
        AuthAnswer::Status(response) => object(|o| {
            json::header(o, response.header.as_ref());
            o.flag("enabled", response.enabled);
            o.number("authRevision", response.auth_revision);
        }),
    }
}

pub(super) fn encode(answer: &AuthAnswer<'_>) -> Vec<u8> {
    match answer {
        // Responses to changes contain only a header.
        AuthAnswer::Changed(header, _) => AuthRoleAddResponse { header: *header }.encode_to_vec(),
        AuthAnswer::Role(_, response) => response.encode_to_vec(),
        AuthAnswer::Roles(response) => response.encode_to_vec(),
        AuthAnswer::User(_, response) => response.encode_to_vec(),
        AuthAnswer::Users(response) => response.encode_to_vec(),
        AuthAnswer::Status(response) => response.encode_to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_lists_read_and_write_permissions() {
        let permission = |kind: Type, key: &'static str, end: &'static str| Permission {
            perm_type: kind.into(),
            key: key.into(),
            range_end: end.into(),
        };
        let perm = vec![
            permission(Type::Write, "\0", "\0"),
            permission(Type::Readwrite, "a", "c"),
            permission(Type::Read, "p", "q"),
            permission(Type::Read, "k", ""),
        ];
        let response = AuthRoleGetResponse { header: None, perm };
        let mut text = Vec::new();
        simple(&mut text, &AuthAnswer::Role("r", &response)).unwrap();
        let expected = "Role r\nKV Read:\n\t[a, c)\n\t[p, q) (prefix p)\n\tk\n\
                        KV Write:\n\t[\0, <open ended>\n\t[a, c)\n";
        assert_eq!(String::from_utf8(text).unwrap(), expected);
        let mut text = Vec::new();
        let nothing = AuthRoleGetResponse::default();
        simple(&mut text, &AuthAnswer::Role("root", &nothing)).unwrap();
        let expected = "Role root\nKV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n";
        assert_eq!(text, expected.as_bytes());
    }
}
