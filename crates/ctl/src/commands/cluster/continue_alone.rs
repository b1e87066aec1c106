//! `member continue-alone`: asks a running member what it would give up, and has it do so once the user agrees.
//!
//! The member does the checks. It acts only if it still finds what was shown.

use std::ffi::OsString;
use std::io::{self, Write};
use std::time::Duration;

use clap::Args;
use quorate_proto::quorate::operate::membership_client::MembershipClient;
use quorate_proto::quorate::operate::{ContinueAloneRequest, ContinueAloneResponse, Survivor};
use serde_json::json;
use tokio::time::sleep;
use tonic::Code;
use tonic::transport::Channel;

use super::contact::{Contact, Found, endpoint_of};
use crate::client::{now, with_password};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Format;
use crate::terminal;

/// Interval at which the command looks for a member that is starting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time limit of the change, which includes a copy of the whole store.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The time for the member's check of the others, and that for its restart, unless `--command-timeout` is longer.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

const START_HINT: &str = "If the member is stopped, start it, and repeat the command. If it gets no further, start it \
                          once with --force-new-cluster instead.";

/// Arguments of `member continue-alone`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ContinueAloneArgs {
    /// The member's host; by default the only one of --endpoints
    host: Option<String>,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
    /// Refused, because these flags select a stopped member
    #[arg(long, aliases = ["wal-dir", "settings"], hide = true)]
    data_dir: Vec<OsString>,
}

/// Runs `member continue-alone`.
pub(super) async fn run(
    args: &ContinueAloneArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let is_json = Format::parse(&flags.write_out)?.is_json()?;
    let endpoint = endpoint(args, flags)?;
    // A member without a leader issues no tokens, so the password is part of the request.
    let mut flags = with_password(flags)?;
    let user = std::mem::take(&mut flags.user);
    let password = std::mem::take(&mut flags.password);
    let question = ContinueAloneRequest { user, password, confirmed: None };
    let contact = Contact::new(&endpoint, &flags)?;
    let patience = flags.command_timeout.max(STEP_TIMEOUT);

    until_running(&contact, flags.command_timeout).await?;
    let mut response = call(&contact, patience, question.clone()).await?;
    let survivor = response.survivor.take().unwrap_or_default();
    let has_changed = survivor.has_diverged || !survivor.others.is_empty();
    if has_changed {
        match is_json {
            true => show(&survivor, &mut io::stderr())?,
            false => show(&survivor, out)?,
        }
        if !args.yes {
            terminal::confirm_changes()?;
        }
        let order = ContinueAloneRequest { confirmed: Some(survivor.clone()), ..question.clone() };
        response = call(&contact, CHANGE_TIMEOUT, order).await.map_err(explain_silence)?;
        until_restarted(&contact, patience, &question).await?;
    }
    let ContinueAloneResponse { data_dir, copies, .. } = response;
    if is_json {
        let result = json!({ "changed": has_changed, "data_dir": data_dir, "copies": copies });
        return Ok(writeln!(out, "{result}")?);
    }
    for copy in copies {
        writeln!(out, "Copied the data to {copy}; delete that when you no longer need it")?;
    }
    let outcome = if has_changed {
        "now serves alone"
    } else {
        "is the only voter already; nothing was changed"
    };
    Ok(writeln!(out, "{} {outcome}", survivor.name.escape_debug())?)
}

/// The endpoint of the member that the user has chosen.
fn endpoint(args: &ContinueAloneArgs, flags: &GlobalFlags) -> Result<String, Error> {
    match (&args.host, &flags.endpoints[..]) {
        _ if !args.data_dir.is_empty() => Err(Error::Hinted {
            text: "this command calls a running member, and takes its host instead of its directories".to_owned(),
            hint: START_HINT.to_owned(),
        }),
        (Some(host), _) => Ok(endpoint_of(host, flags)),
        (None, [endpoint]) => Ok(endpoint.clone()),
        (None, _) => Err(Error::BadArgs(
            "there are several endpoints, so name the member: quoratectl member continue-alone HOST".to_owned(),
        )),
    }
}

/// Waits for a member that has just started.
async fn until_running(contact: &Contact, patience: Duration) -> Result<(), Error> {
    let deadline = now() + patience;
    loop {
        let state = match contact.describe().await {
            Found::Running => return Ok(()),
            Found::Waiting(member) => format!("is waiting: {}", member.reason),
            Found::Silent(reason) => format!("does not respond ({reason})"),
        };
        if now() >= deadline {
            let text =
                format!("nothing was changed, because the member at {} {state}", contact.endpoint);
            return Err(Error::Hinted { text, hint: START_HINT.to_owned() });
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn call(
    contact: &Contact,
    limit: Duration,
    request: ContinueAloneRequest,
) -> Result<ContinueAloneResponse, Error> {
    let send =
        async |mut client: MembershipClient<Channel>, request| client.continue_alone(request).await;
    contact.call(limit, request, send).await.map_err(|error| match error {
        Error::Rpc(status) if status.code() == Code::Unimplemented => Error::Hinted {
            text: format!("the release of the member at {} lacks this command", contact.endpoint),
            hint: "Start it once with --force-new-cluster instead.".to_owned(),
        },
        Error::Rpc(status) if matches!(status.code(), Code::FailedPrecondition | Code::Aborted) => {
            Error::General(status.message().to_owned())
        }
        error => error,
    })
}

/// Says what to do about a change that has got no response.
fn explain_silence(error: Error) -> Error {
    let is_silence = match &error {
        Error::Rpc(status) => {
            matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled)
        }
        error => error.is_late(),
    };
    if !is_silence {
        return error;
    }
    Error::Hinted {
        text: format!("it is unknown whether the member has continued alone: {error}"),
        hint: "Repeat the command once the member runs. It changes nothing if the member is alone."
            .to_owned(),
    }
}

/// Prints what the member would keep and give up.
fn show(survivor: &Survivor, out: &mut dyn Write) -> io::Result<()> {
    let name = survivor.name.escape_debug().to_string();
    if survivor.has_diverged {
        writeln!(
            out,
            "Warning: the data of {name} differs from that of the majority, and may be from a clone of the cluster. \
             Continue only if you know that it is the right data."
        )?;
    }
    let removes = if survivor.others.is_empty() { "." } else { ", and removes:" };
    writeln!(
        out,
        "{name} has no leader. It keeps its writes up to log index {}{removes}",
        survivor.last_index
    )?;
    for other in &survivor.others {
        let state = match other.error.as_str() {
            "" => "responds, and has neither a leader nor newer entries".to_owned(),
            error => format!("is unreachable ({error})"),
        };
        let line =
            format!("{} ({:x}) at {} {state}", other.name, other.id, other.peer_urls.join(","));
        writeln!(out, "  {}", line.trim_start().replace(char::is_control, " "))?;
    }
    writeln!(
        out,
        "Writes that {name} lacks are lost, even if the others still run behind a broken network."
    )?;
    out.flush()
}

/// Waits until the member serves again.
async fn until_restarted(
    contact: &Contact,
    patience: Duration,
    question: &ContinueAloneRequest,
) -> Result<(), Error> {
    let deadline = now() + patience;
    loop {
        // The old process refuses this call, and the new one takes it only when it is ready.
        match call(contact, contact.patience, question.clone()).await {
            Ok(_) => return Ok(()),
            Err(_) if now() < deadline => sleep(POLL_INTERVAL).await,
            Err(error) => {
                return Err(Error::Hinted {
                    text: format!(
                        "the member has removed the others, but does not serve yet: {error}"
                    ),
                    hint: "See its log. From now on, it starts as a cluster of one.".to_owned(),
                });
            }
        }
    }
}
