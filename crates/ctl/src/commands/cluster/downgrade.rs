//! `downgrade`: prepares a cluster for an older release.

use std::ffi::OsString;
use std::io::Write;

use clap::{Args, Subcommand};
use quorate_proto::etcdserverpb::DowngradeRequest;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::client::{Repeat, client_and_format};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Output;

/// `downgrade` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct DowngradeArgs {
    #[command(subcommand)]
    verb: DowngradeVerb,
}

/// Subcommands of `downgrade`.
#[derive(Clone, Debug, Subcommand)]
enum DowngradeVerb {
    /// Check whether the cluster can be downgraded to a release such as 3.6
    Validate {
        /// Release to downgrade to
        #[arg(value_name = "RELEASE")]
        arguments: Vec<String>,
    },
    /// Start a downgrade to a release such as 3.6
    Enable {
        /// Release to downgrade to
        #[arg(value_name = "RELEASE")]
        arguments: Vec<String>,
    },
    /// Cancel the downgrade
    Cancel {
        /// Ignored, as in etcdctl
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
}

/// Runs `downgrade`.
pub(crate) async fn run(
    args: &DowngradeArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (action, name, version) = match &args.verb {
        DowngradeVerb::Validate { arguments } => {
            (DowngradeAction::Validate, "validate", release(arguments)?)
        }
        DowngradeVerb::Enable { arguments } => {
            (DowngradeAction::Enable, "enable", release(arguments)?)
        }
        DowngradeVerb::Cancel { .. } => (DowngradeAction::Cancel, "cancel", String::new()),
    };
    let request = DowngradeRequest { action: action.into(), version };
    let (client, format) = client_and_format(flags)?;
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        MaintenanceClient::new(session.channel).downgrade(request).await
    });
    let response = call.await?;
    printer(format, flags, out).print(&Output::Downgrade(name, &response))
}

fn release(arguments: &[String]) -> Result<String, Error> {
    let text = match arguments {
        [release] if !release.is_empty() => return Ok(release.clone()),
        [_] => "target version not provided",
        [] => "TARGET_VERSION not provided",
        _ => "too many arguments",
    };
    Err(Error::BadArgs(text.to_owned()))
}
