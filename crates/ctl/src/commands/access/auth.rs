//! `auth`: enables and disables authentication.

use std::ffi::OsString;
use std::io::Write;

use clap::{Args, Subcommand};
use quorate_client::raw::Refusal;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest,
    AuthUserGrantRoleRequest,
};

use crate::client::{Client, Repeat, client_and_format};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::{AuthOutput, Output};

/// Long help of `auth`.
pub(crate) const HELP: &str = "\
Enables and disables authentication.

Before you enable it, create the administrator with `user add root`; the role `root` is granted automatically. From \
then on, every command needs --user or a client certificate.";

/// `auth` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct AuthArgs {
    #[command(subcommand)]
    verb: AuthVerb,
}

/// Subcommands of `auth`.
#[derive(Clone, Debug, Subcommand)]
enum AuthVerb {
    /// Enable authentication
    Enable {
        /// Positional arguments, collected only so that the command can refuse them with its own message
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
    /// Disable authentication
    Disable {
        /// Positional arguments, collected only so that the command can refuse them with its own message
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
    /// Show whether authentication is enabled, and the revision of users and roles
    Status {
        /// Positional arguments, collected only so that the command can refuse them with its own message
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
}

/// Runs `auth`.
pub(crate) async fn run(
    args: &AuthArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (name, arguments) = match &args.verb {
        AuthVerb::Enable { arguments } => ("enable", arguments),
        AuthVerb::Disable { arguments } => ("disable", arguments),
        AuthVerb::Status { arguments } => ("status", arguments),
    };
    if !arguments.is_empty() {
        let text = format!("auth {name} command does not accept any arguments");
        return Err(Error::BadArgs(text));
    }
    let (client, format) = client_and_format(flags)?;
    match args.verb {
        AuthVerb::Enable { .. } => {
            enable(&client).await?;
            writeln!(out, "Authentication Enabled")?;
        }
        AuthVerb::Disable { .. } => {
            let request = AuthDisableRequest {};
            let call = client.call(Repeat::Never, &request, |session, request| async move {
                AuthClient::new(session.channel).auth_disable(request).await
            });
            call.await?;
            writeln!(out, "Authentication Disabled")?;
        }
        AuthVerb::Status { .. } => {
            let request = AuthStatusRequest {};
            let call = client.call(Repeat::Safe, &request, |session, request| async move {
                AuthClient::new(session.channel).auth_status(request).await
            });
            let response = call.await?;
            printer(format, flags, out).print(&Output::Auth(AuthOutput::Status(&response)))?;
        }
    }
    Ok(())
}

/// Enables authentication. As in etcdctl, grants the role `root` to the user `root` if the user lacks that role.
async fn enable(client: &Client) -> Result<(), Error> {
    let enable = || {
        client.call(Repeat::Never, &AuthEnableRequest {}, |session, request| async move {
            AuthClient::new(session.channel).auth_enable(request).await
        })
    };
    match enable().await {
        Err(error) if error.is(Refusal::NoRootRole) => {}
        answer => return answer.map(drop),
    }
    let root = || "root".to_owned();
    let request = AuthRoleAddRequest { name: root() };
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).role_add(request).await
    });
    call.await?;
    let request = AuthUserGrantRoleRequest { user: root(), role: root() };
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        AuthClient::new(session.channel).user_grant_role(request).await
    });
    call.await?;
    enable().await.map(drop)
}
