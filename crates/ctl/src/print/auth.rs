//! Users, roles and the status of authentication in the format `simple`.

use std::io::{self, Write};

use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::{AuthRoleListResponse, AuthStatusResponse, AuthUserListResponse};

use super::output::AuthOutput;
use crate::client::range::prefix_end;
use crate::terminal::paint;

pub(super) fn write(out: &mut dyn Write, output: &AuthOutput<'_>) -> io::Result<()> {
    match output {
        AuthOutput::Changed(_, text) => writeln!(out, "{text}"),
        AuthOutput::Role(name, response) => role(out, name, &response.perm),
        AuthOutput::Roles(AuthRoleListResponse { roles: names, .. })
        | AuthOutput::Users(AuthUserListResponse { users: names, .. }) => {
            names.iter().try_for_each(|name| writeln!(out, "{}", paint::name(name)))
        }
        AuthOutput::User(name, response) => {
            write!(out, "User: {}\nRoles:", paint::name(name))?;
            response.roles.iter().try_for_each(|role| write!(out, " {}", paint::name(role)))?;
            writeln!(out)
        }
        AuthOutput::Status(AuthStatusResponse { enabled, auth_revision, .. }) => {
            writeln!(out, "Authentication Status: {enabled}\nAuthRevision: {auth_revision}")
        }
    }
}

fn role(out: &mut dyn Write, name: &str, permissions: &[Permission]) -> io::Result<()> {
    writeln!(out, "Role {}", paint::name(name))?;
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

/// Formats a range as etcdctl does. An open-ended range has no closing bracket.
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

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::AuthRoleGetResponse;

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
        write(&mut text, &AuthOutput::Role("r", &response)).unwrap();
        let expected = "Role r\nKV Read:\n\t[a, c)\n\t[p, q) (prefix p)\n\tk\n\
                        KV Write:\n\t[\0, <open ended>\n\t[a, c)\n";
        assert_eq!(String::from_utf8(text).unwrap(), expected);
        let mut text = Vec::new();
        let nothing = AuthRoleGetResponse::default();
        write(&mut text, &AuthOutput::Role("root", &nothing)).unwrap();
        let expected = "Role root\nKV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n";
        assert_eq!(text, expected.as_bytes());
    }
}
