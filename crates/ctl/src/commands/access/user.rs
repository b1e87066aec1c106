//! `user`: users, their passwords and roles.

use std::io::{self, Write};

use clap::{Args, Subcommand};
use quorate_etcd_files::text::Lines;
use quorate_proto::authpb::UserAddOptions;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

use crate::client::{Repeat, client_and_format};
use crate::commands::access::{rate_limit, role};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::{GlobalFlags, only};
use crate::print::{AuthOutput, Output};
use crate::terminal;

/// `user` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    verb: UserVerb,
}

/// Subcommands of `user`.
#[derive(Clone, Debug, Subcommand)]
enum UserVerb {
    /// Create a user
    #[command(override_usage = "quoratectl user add NAME|NAME:PASSWORD [OPTIONS]")]
    Add {
        /// Prompt for the password; with =false, read it from standard input
        #[arg(long, default_value = "true")]
        interactive: bool,
        /// The password. Other users of this machine can see it while the command runs
        #[arg(long, default_value = "", hide_default_value = true)]
        new_user_password: String,
        /// Create a user without a password, who logs in with a client certificate
        #[arg(long)]
        no_password: bool,
        /// Name of the user
        #[arg(value_name = "NAME", hide = true)]
        arguments: Vec<String>,
    },
    /// Delete a user
    Delete {
        /// Name of the user
        #[arg(value_name = "NAME")]
        arguments: Vec<String>,
    },
    /// Show the roles of a user
    Get {
        /// Also show the permissions of the roles
        #[arg(long)]
        detail: bool,
        /// Name of the user
        #[arg(value_name = "NAME")]
        arguments: Vec<String>,
    },
    /// List all users
    List {
        /// Positional arguments, collected only so that the command can refuse them with its own message
        #[arg(hide = true)]
        arguments: Vec<String>,
    },
    /// Change the password of a user
    Passwd {
        /// Prompt for the password; with =false, read it from standard input
        #[arg(long, default_value = "true")]
        interactive: bool,
        /// Name of the user
        #[arg(value_name = "NAME")]
        arguments: Vec<String>,
    },
    /// Show or set the rate limit for the writes of a user
    Limit(rate_limit::LimitArgs),
    /// Grant a role to a user
    GrantRole {
        /// User and role
        #[arg(value_name = "NAME ROLE")]
        arguments: Vec<String>,
    },
    /// Revoke a role from a user
    RevokeRole {
        /// User and role
        #[arg(value_name = "NAME ROLE")]
        arguments: Vec<String>,
    },
}

/// Runs `user`.
pub(crate) async fn run(
    args: &UserArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    match &args.verb {
        UserVerb::Add { interactive, new_user_password, no_password, arguments } => {
            let word: &str =
                only(arguments, "user add command requires user name as its argument")?;
            let (name, password) = match word.split_once(':') {
                _ if *no_password => (word, String::new()),
                _ if !new_user_password.is_empty() => (word, new_user_password.clone()),
                Some(("", _)) => {
                    return Err(Error::BadArgs("empty user name is not allowed".to_owned()));
                }
                Some((name, password)) => (name, password.to_owned()),
                None => (word, new_password(word, *interactive, out)?),
            };
            add(name, password, *no_password, flags, out).await
        }
        UserVerb::Delete { arguments } => {
            let text = "user delete command requires user name as its argument";
            delete(only(arguments, text)?, flags, out).await
        }
        UserVerb::Get { detail, arguments } => {
            let text = "user get command requires user name as its argument";
            get(only(arguments, text)?, *detail, flags, out).await
        }
        UserVerb::List { arguments } => {
            if !arguments.is_empty() {
                return Err(Error::BadArgs("user list command requires no arguments".to_owned()));
            }
            list(flags, out).await
        }
        UserVerb::Passwd { interactive, arguments } => {
            let text = "user passwd command requires user name as its argument";
            let name = only(arguments, text)?;
            let password = new_password(name, *interactive, out)?;
            change_password(name, password, flags, out).await
        }
        UserVerb::Limit(args) => rate_limit::run(args, flags, out).await,
        UserVerb::GrantRole { arguments } => {
            let [user, role] = &arguments[..] else {
                let text = "user grant command requires user name and role name as its argument";
                return Err(Error::BadArgs(text.to_owned()));
            };
            grant_role(user, role, flags, out).await
        }
        UserVerb::RevokeRole { arguments } => {
            let [user, role] = &arguments[..] else {
                let text = "user revoke-role requires user name and role name as its argument";
                return Err(Error::BadArgs(text.to_owned()));
            };
            revoke_role(user, role, flags, out).await
        }
    }
}

/// Prompts for a password twice, or reads it from standard input.
fn new_password(name: &str, interactive: bool, out: &mut dyn Write) -> Result<String, Error> {
    if !interactive {
        let line = Lines::new(io::stdin().lock()).next_line()?.unwrap_or_default();
        return Ok(line.split_whitespace().next().unwrap_or_default().to_owned());
    }
    let password = terminal::ask_hidden(&format!("Password of {name}: "), out)?;
    if password.is_empty() {
        return Err(Error::BadArgs("empty password".to_owned()));
    }
    let prompt = format!("Type password of {name} again for confirmation: ");
    if terminal::ask_hidden(&prompt, out)? != password {
        return Err(Error::BadArgs("given passwords are different".to_owned()));
    }
    Ok(password)
}

async fn add(
    name: &str,
    password: String,
    no_password: bool,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let request = AuthUserAddRequest {
        name: name.to_owned(),
        password,
        options: Some(UserAddOptions { no_password }),
        hashed_password: String::new(),
    };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).user_add(request).await
    });
    let header = call.await?.header;
    let answer = AuthOutput::Changed(header, format!("User {name} created"));
    printer(format, flags, out).print(&Output::Auth(answer))
}

async fn delete(name: &str, flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    let request = AuthUserDeleteRequest { name: name.to_owned() };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).user_delete(request).await
    });
    let header = call.await?.header;
    let answer = AuthOutput::Changed(header, format!("User {name} deleted"));
    printer(format, flags, out).print(&Output::Auth(answer))
}

async fn get(
    name: &str,
    detail: bool,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let request = AuthUserGetRequest { name: name.to_owned() };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Safe, &request, |session, request| async move {
        AuthClient::new(session.channel).user_get(request).await
    });
    let response = call.await?;
    if !detail {
        let answer = AuthOutput::User(name, &response);
        return printer(format, flags, out).print(&Output::Auth(answer));
    }
    // As in etcdctl, these lines are printed in every format.
    writeln!(out, "User: {name}")?;
    for name in &response.roles {
        writeln!(out)?;
        let role = role::read(&client, name).await?;
        printer(format, flags, out).print(&Output::Auth(AuthOutput::Role(name, &role)))?;
    }
    Ok(())
}

async fn list(flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Safe, &AuthUserListRequest {}, |session, request| async move {
        AuthClient::new(session.channel).user_list(request).await
    });
    let response = call.await?;
    printer(format, flags, out).print(&Output::Auth(AuthOutput::Users(&response)))
}

async fn change_password(
    name: &str,
    password: String,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let request = AuthUserChangePasswordRequest {
        name: name.to_owned(),
        password,
        hashed_password: String::new(),
    };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).user_change_password(request).await
    });
    let header = call.await?.header;
    let answer = AuthOutput::Changed(header, "Password updated".to_owned());
    printer(format, flags, out).print(&Output::Auth(answer))
}

async fn grant_role(
    user: &str,
    role: &str,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let request = AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).user_grant_role(request).await
    });
    let header = call.await?.header;
    let answer = AuthOutput::Changed(header, format!("Role {role} is granted to user {user}"));
    printer(format, flags, out).print(&Output::Auth(answer))
}

async fn revoke_role(
    user: &str,
    role: &str,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let request = AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).user_revoke_role(request).await
    });
    let header = call.await?.header;
    let answer = AuthOutput::Changed(header, format!("Role {role} is revoked from user {user}"));
    printer(format, flags, out).print(&Output::Auth(answer))
}
