//! `role`: named sets of permissions for keys or ranges of keys.

use std::io::Write;

use bytes::Bytes;
use clap::{Args, Subcommand};
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};

use crate::client::range::prefix_end;
use crate::client::{Client, Repeat, client_and_format};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::{GlobalFlags, only};
use crate::print::{AuthOutput, Output};

/// `role` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct RoleArgs {
    #[command(subcommand)]
    verb: RoleVerb,
}

/// Subcommands of `role`.
#[derive(Clone, Debug, Subcommand)]
enum RoleVerb {
    /// Create a role
    Add {
        /// Name of the role
        #[arg(value_name = "NAME")]
        arguments: Vec<String>,
    },
    /// Delete a role, and revoke it from all users
    Delete {
        /// Name of the role
        #[arg(value_name = "NAME")]
        arguments: Vec<String>,
    },
    /// Show the permissions of a role
    Get {
        /// Name of the role
        #[arg(value_name = "NAME")]
        arguments: Vec<String>,
    },
    /// List all roles
    List {
        /// Positional arguments, collected only so that the command can refuse them with its own message
        #[arg(hide = true)]
        arguments: Vec<String>,
    },
    /// Grant a permission (read, write or readwrite) for a key or a range
    GrantPermission {
        #[command(flatten)]
        interval: Interval,
        /// Role, permission, key, and the exclusive end of a range
        #[arg(value_name = "NAME read|write|readwrite KEY [RANGE_END]")]
        arguments: Vec<String>,
    },
    /// Revoke the permission for exactly this key or range
    RevokePermission {
        #[command(flatten)]
        interval: Interval,
        /// Role, key, and the exclusive end of a range
        #[arg(value_name = "NAME KEY [RANGE_END]")]
        arguments: Vec<String>,
    },
}

/// The range of a permission.
#[derive(Args, Clone, Copy, Debug)]
struct Interval {
    /// All keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// KEY and all keys after it, in byte order
    #[arg(long)]
    from_key: bool,
}

impl Interval {
    /// The key and the range end that identify the permission on the server.
    fn of(self, words: &[String]) -> Result<(Bytes, Bytes), Error> {
        let bad = |text: &str| Err(Error::BadArgs(text.to_owned()));
        let open = Bytes::from_static(b"\0");
        let [key, ends @ ..] = words else { return bad("the key is missing") };
        if self.prefix && self.from_key && (key.is_empty() || ends.is_empty()) {
            return bad("--from-key and --prefix flags are mutually exclusive");
        }
        let is_open = self.prefix || self.from_key;
        // Replace an empty key with the smallest valid one, `\0`. As in etcdctl, RANGE_END is then ignored.
        if key.is_empty() {
            return Ok((open.clone(), if is_open { open } else { Bytes::new() }));
        }
        let end = match ends.first() {
            Some(_) if self.prefix => return bad("unexpected endkey argument with --prefix flag"),
            Some(_) if self.from_key => {
                return bad("unexpected endkey argument with --from-key flag");
            }
            Some(end) => Bytes::copy_from_slice(end.as_bytes()),
            None if self.prefix => prefix_end(key.as_bytes()),
            None if self.from_key => open,
            None => Bytes::new(),
        };
        Ok((Bytes::copy_from_slice(key.as_bytes()), end))
    }
}

/// Runs `role`.
pub(crate) async fn run(
    args: &RoleArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    match &args.verb {
        RoleVerb::Add { arguments } => {
            let text = "role add command requires role name as its argument";
            add(only(arguments, text)?, flags, out).await
        }
        RoleVerb::Delete { arguments } => {
            let text = "role delete command requires role name as its argument";
            delete(only(arguments, text)?, flags, out).await
        }
        RoleVerb::Get { arguments } => {
            let name = only(arguments, "role get command requires role name as its argument")?;
            let (client, format) = client_and_format(flags)?;
            let response = read(&client, name).await?;
            printer(format, flags, out).print(&Output::Auth(AuthOutput::Role(name, &response)))
        }
        RoleVerb::List { arguments } => {
            if !arguments.is_empty() {
                return Err(Error::BadArgs("role list command requires no arguments".to_owned()));
            }
            list(flags, out).await
        }
        RoleVerb::GrantPermission { interval, arguments } => {
            grant_permission(*interval, arguments, flags, out).await
        }
        RoleVerb::RevokePermission { interval, arguments } => {
            revoke_permission(*interval, arguments, flags, out).await
        }
    }
}

async fn add(name: &str, flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    let request = AuthRoleAddRequest { name: name.to_owned() };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).role_add(request).await
    });
    let header = call.await?.header;
    let answer = AuthOutput::Changed(header, format!("Role {name} created"));
    printer(format, flags, out).print(&Output::Auth(answer))
}

async fn delete(name: &str, flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    let request = AuthRoleDeleteRequest { role: name.to_owned() };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).role_delete(request).await
    });
    let header = call.await?.header;
    let answer = AuthOutput::Changed(header, format!("Role {name} deleted"));
    printer(format, flags, out).print(&Output::Auth(answer))
}

/// Reads the permissions of a role.
pub(crate) async fn read(client: &Client, name: &str) -> Result<AuthRoleGetResponse, Error> {
    let request = AuthRoleGetRequest { role: name.to_owned() };
    client
        .call(Repeat::Safe, &request, |session, request| async move {
            AuthClient::new(session.channel).role_get(request).await
        })
        .await
}

async fn list(flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Safe, &AuthRoleListRequest {}, |session, request| async move {
        AuthClient::new(session.channel).role_list(request).await
    });
    let response = call.await?;
    printer(format, flags, out).print(&Output::Auth(AuthOutput::Roles(&response)))
}

async fn grant_permission(
    interval: Interval,
    arguments: &[String],
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let [name, kind, words @ ..] = arguments else { return Err(grant_usage()) };
    if words.is_empty() {
        return Err(grant_usage());
    }
    let perm_type = Type::from_str_name(&kind.to_uppercase())
        .ok_or_else(|| Error::BadArgs(format!("invalid permission type: {kind}")))?;
    let (key, range_end) = interval.of(words)?;
    let request = AuthRoleGrantPermissionRequest {
        name: name.clone(),
        perm: Some(Permission { perm_type: perm_type.into(), key, range_end }),
    };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).role_grant_permission(request).await
    });
    let header = call.await?.header;
    let answer = AuthOutput::Changed(header, format!("Role {name} updated"));
    printer(format, flags, out).print(&Output::Auth(answer))
}

fn grant_usage() -> Error {
    let text =
        "role grant command requires role name, permission type, and key [endkey] as its argument";
    Error::BadArgs(text.to_owned())
}

async fn revoke_permission(
    interval: Interval,
    arguments: &[String],
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let [role, words @ ..] = arguments else { return Err(revoke_usage()) };
    let Some(shown_key) = words.first() else { return Err(revoke_usage()) };
    let (key, range_end) = interval.of(words)?;
    let end = str::from_utf8(&range_end);
    let end = end.map_or_else(|_| range_end.escape_ascii().to_string(), str::to_owned);
    let text = match &range_end[..] {
        b"" => format!("Permission of key {shown_key} is revoked from role {role}"),
        b"\0" => {
            format!("Permission of range [{shown_key}, <open ended> is revoked from role {role}")
        }
        _ => format!("Permission of range [{shown_key}, {end}) is revoked from role {role}"),
    };
    let request = AuthRoleRevokePermissionRequest { role: role.clone(), key, range_end };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).role_revoke_permission(request).await
    });
    let header = call.await?.header;
    printer(format, flags, out).print(&Output::Auth(AuthOutput::Changed(header, text)))
}

fn revoke_usage() -> Error {
    let text = "role revoke-permission command requires role name and key [endkey] as its argument";
    Error::BadArgs(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_follow_etcdctls_flags() {
        let of = |prefix, from_key, words: &[&str]| {
            let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
            let interval = Interval { prefix, from_key };
            interval.of(&words).map_err(|error| error.to_string())
        };
        for (prefix, from_key, words, key, end) in [
            (false, false, &["k"][..], "k", ""),
            (false, false, &["a", "c"], "a", "c"),
            (true, false, &["a"], "a", "b"),
            (false, true, &["a"], "a", "\0"),
            (false, false, &[""], "\0", ""),
            (false, false, &["", "c"], "\0", ""),
            (true, false, &[""], "\0", "\0"),
            (false, true, &["", "c"], "\0", "\0"),
        ] {
            assert_eq!(of(prefix, from_key, words), Ok((key.into(), end.into())), "{words:?}");
        }
        assert!(of(true, true, &["a"]).unwrap_err().contains("mutually exclusive"));
        assert!(of(true, false, &["a", "b"]).unwrap_err().ends_with("with --prefix flag"));
        assert!(of(true, true, &["a", "b"]).unwrap_err().ends_with("with --prefix flag"));
        assert!(of(false, true, &["a", "b"]).unwrap_err().ends_with("with --from-key flag"));
    }
}
