//! `member apply`: makes the members of the cluster equal to a list of hosts.
//!
//! The command keeps no state. Each step is a single change that the leader completes by itself, and that it refuses if the
//! members are no longer those of the previous step. So the command can be killed and repeated, and of two that run at
//! once, each either completes its own plan or stops.
//!
//! - `plan`: the steps and their order. `cluster`: the calls to the members.

mod cluster;
mod plan;

use std::io::Write;
use std::time::Duration;

use clap::Args;
use quorate_dial::hosts;
use quorate_proto::etcdserverpb::MemberUpdateRequest;
use quorate_proto::quorate::operate::guarded_change_request::Change;
use quorate_proto::quorate::operate::roster_member::Role;
use quorate_proto::quorate::operate::{ReplaceRequest, RosterMember};
use serde_json::{Value, json};
use tokio::time::sleep;

use self::cluster::Cluster;
use self::plan::{Obstacle, Progress, Step, check_removal, label, name_of};
use crate::client::{now, with_password};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Format;
use crate::terminal;
use crate::terminal::paint::{counted, readable};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A step that takes longer than this says what it waits for.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// How long the leader may refuse a step, unless `--command-timeout` is longer. An election takes less.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(15);

/// The same for how long there may be no leader, or no response of a new member.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// With fewer voters, the majority needs each of them.
const TOLERANT_VOTERS_MIN: usize = 3;

/// Arguments of `member apply`.
#[derive(Args, Clone, Debug)]
pub(super) struct ApplyArgs {
    /// The hosts of all voters, as in --quorate-members. New ones must be waiting members, at the port of --endpoints
    #[arg(value_name = "HOST,...", required = true)]
    hosts: Vec<String>,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// With --yes: accept a plan that removes or replaces members
    #[arg(long)]
    allow_removal: bool,
}

/// Runs `member apply`.
pub(super) async fn run(
    args: &ApplyArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let is_json = Format::parse(&flags.write_out)?.is_json()?;
    let hosts = hosts::parse_list(&args.hosts.join(",")).map_err(Error::BadArgs)?;
    let mut cluster = Cluster::new(hosts, with_password(flags)?)?;
    let Plan { mut members, steps, voter_count } =
        make_plan(&mut cluster, flags.command_timeout).await?;
    let mut stderr = std::io::stderr();
    let text: &mut dyn Write = if is_json { &mut stderr } else { out };
    for (number, step) in (1..).zip(&steps) {
        writeln!(text, "{number}. {step}")?;
    }
    text.flush()?;
    if !steps.is_empty() && voter_count < TOLERANT_VOTERS_MIN {
        eprintln!(
            "Warning: with {}, the cluster will tolerate no failure. It accepts no writes while a voter is down or \
             restarts",
            counted(voter_count, "voter")
        );
    }
    let changes = !steps.is_empty() && !args.dry_run;
    if changes {
        confirm(args, &steps)?;
        for host in steps.iter().flat_map(Step::joining_hosts) {
            cluster.introduce(host, &members).await?;
        }
        for step in &steps {
            members = perform(&mut cluster, step, &members, flags.command_timeout).await?;
            writeln!(text, "Done: {step}")?;
        }
    }
    let mut voters =
        Vec::from_iter(members.iter().filter(|it| it.role() == Role::Voter).map(name_of));
    voters.sort();
    let shown = readable(voters.join(", ").as_bytes());
    if is_json {
        let steps = Vec::from_iter(steps.iter().map(to_json));
        writeln!(out, "{}", json!({ "changed": changes, "steps": steps, "voters": voters }))?;
    } else if changes {
        writeln!(out, "The voters are {shown}")?;
    } else if steps.is_empty() {
        writeln!(out, "The voters are already {shown}; nothing was changed")?;
    }
    if !args.dry_run {
        warn_of_absent(&cluster, &members).await;
    }
    Ok(())
}

/// Names the `members` that do not take part. One that has lost its data, and whose list is outdated, learns where its
/// cluster is, and can then repair itself.
async fn warn_of_absent(cluster: &Cluster, members: &[RosterMember]) {
    for name in members.iter().filter(|it| !it.is_present).map(label) {
        let introduced = match hosts::find(cluster.hosts(), &name) {
            Some(host) => cluster.introduce(host, members).await,
            None => Ok(None),
        };
        match introduced {
            Ok(Some(reason)) => {
                eprintln!("Warning: {name} was told where its cluster is. So far, {reason}")
            }
            Ok(None) => eprintln!("Warning: {name} does not respond"),
            Err(error) => eprintln!("Warning: {error}"),
        }
    }
}

struct Plan {
    /// The members before the first step.
    members: Vec<RosterMember>,
    steps: Vec<Step>,
    /// The number of voters after the last step.
    voter_count: usize,
}

/// Waits up to `patience` for hosts that are still starting.
async fn make_plan(cluster: &mut Cluster, patience: Duration) -> Result<Plan, Error> {
    let deadline = now() + patience;
    loop {
        let planned = cluster.survey().await.and_then(|survey| {
            let steps = plan::plan(&survey.hosts, &survey.members)?;
            let voter_count = plan::voter_count(&survey.hosts, &survey.members)?;
            Ok(Plan { members: survey.members, steps, voter_count })
        });
        match planned {
            Ok(planned) => return Ok(planned),
            Err(Obstacle::Temporary(_)) if now() < deadline => sleep(POLL_INTERVAL).await,
            Err(Obstacle::Temporary(text) | Obstacle::Lasting(text)) => {
                return Err(Error::General(format!("nothing was changed: {text}")));
            }
        }
    }
}

fn confirm(args: &ApplyArgs, steps: &[Step]) -> Result<(), Error> {
    if !args.yes {
        return terminal::confirm_changes();
    }
    if steps.iter().any(Step::removes) && !args.allow_removal {
        return Err(Error::Hinted {
            text: "nothing was changed, because the plan removes or replaces a member".to_owned(),
            hint: "Check that the list is current, and add --allow-removal.".to_owned(),
        });
    }
    Ok(())
}

/// Makes `step` in a cluster of the members `before`, and waits until it is complete. Returns the members after it.
async fn perform(
    cluster: &mut Cluster,
    step: &Step,
    before: &[RosterMember],
    patience: Duration,
) -> Result<Vec<RosterMember>, Error> {
    let stopped = |cause: &str| stopped_at(step, cause);
    let begun = now();
    let mut advanced_at = begun;
    let mut refused_at = None;
    let mut shown = String::new();
    let mut has_added = false;
    loop {
        let members = cluster.members().await;
        let progress = members.as_ref().map(|members| (step.progress(before, members), members));
        has_added |= matches!(progress, Some((Progress::Underway, _)));
        let state = match progress {
            None => "no member responds as the leader".to_owned(),
            Some((Progress::Done, members)) => return Ok(members.clone()),
            Some((Progress::Overtaken, _)) => {
                return Err(stopped("the members have changed since the plan was made"));
            }
            // Another client has removed it, so it exits. Adding it again would leave a learner that never starts.
            Some((Progress::NotBegun, _)) if has_added => {
                return Err(stopped("another command has removed the new member"));
            }
            // A large store can take hours, so there is no limit while the new members respond.
            Some((Progress::Underway, members))
                if members.iter().all(|it| it.role() != Role::Joining || it.is_present) =>
            {
                advanced_at = now();
                "it is catching up".to_owned()
            }
            Some((Progress::Underway, members)) => explain_joining(cluster, step, members).await?,
            // A failure may also hide a success, so the next round looks at the members again.
            Some((Progress::NotBegun, members)) => match begin(cluster, step, members).await {
                Ok(()) => {
                    has_added = !step.joining_hosts().is_empty();
                    advanced_at = now();
                    continue;
                }
                Err(cause)
                    if refused_at.get_or_insert_with(now).elapsed()
                        > REFUSAL_TIMEOUT.max(patience) =>
                {
                    return Err(stopped(&cause));
                }
                Err(cause) => {
                    advanced_at = now();
                    cause
                }
            },
        };
        if advanced_at.elapsed() > STALL_TIMEOUT.max(patience) {
            return Err(stopped(&state));
        }
        if begun.elapsed() > QUIET_TIME && state != shown {
            eprintln!("Waiting to {step}: {state}");
            shown = state;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn stopped_at(step: &Step, cause: &str) -> Error {
    let hint = "The steps before it are done. Check `quoratectl top`, and repeat the command to continue. To take back a \
                member that is still joining, apply a list without it.";
    Error::Hinted { text: format!("cannot {step}: {cause}"), hint: hint.to_owned() }
}

/// Asks the leader for `step`. Returns why that has failed.
async fn begin(cluster: &Cluster, step: &Step, members: &[RosterMember]) -> Result<(), String> {
    let change = match step {
        Step::Finish(_) => unreachable!("it is under way from the start"),
        Step::Replace(old, new) => {
            Change::Add(ReplaceRequest { id: old.id, peer_urls: new.peer_urls.clone() })
        }
        Step::Add(new) => Change::Add(ReplaceRequest { id: 0, peer_urls: new.peer_urls.clone() }),
        Step::Promote(member) => Change::Promote(member.id),
        Step::Update(member, urls) => {
            Change::Update(MemberUpdateRequest { id: member.id, peer_ur_ls: urls.clone() })
        }
        Step::Remove(member) => {
            // Members may have failed since the plan was made. One that was down already may stay down.
            let removed =
                members.iter().find(|it| it.id == member.id).filter(|_| member.is_present);
            if let Some(Err(Obstacle::Temporary(cause) | Obstacle::Lasting(cause))) =
                removed.map(|it| check_removal(it, members))
            {
                return Err(cause);
            }
            Change::Remove(member.id)
        }
    };
    cluster.change(change, members).await.map_err(|error| error.to_string())
}

/// Says why the new members of `step` do not respond to the leader. Also introduces the cluster again, in case they have restarted.
async fn explain_joining(
    cluster: &Cluster,
    step: &Step,
    members: &[RosterMember],
) -> Result<String, Error> {
    for host in step.joining_hosts() {
        if let Some(reason) = cluster.introduce(host, members).await? {
            return Ok(format!("{host}: {reason}"));
        }
    }
    Ok("the leader does not reach it; see the logs of both".to_owned())
}

fn to_json(step: &Step) -> Value {
    let about = |action: &str, member: &RosterMember| json!({ "action": action, "member": name_of(member), "id": format!("{:x}", member.id) });
    match step {
        Step::Finish(hosts) => json!({ "action": "wait", "hosts": hosts }),
        Step::Add(new) => json!({ "action": "add", "host": new.host }),
        Step::Replace(old, new) => {
            let mut value = about("replace", old);
            value["host"] = new.host.as_str().into();
            value
        }
        Step::Promote(member) => about("promote", member),
        Step::Remove(member) => about("remove", member),
        Step::Update(member, _) => about("update", member),
    }
}
