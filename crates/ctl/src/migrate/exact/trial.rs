//! The commands of the trial, which change nothing in the source: `follow`, `status` and `compare`.

use std::convert::Infallible;
use std::io::Write;
use std::time::Duration;

use quorate_proto::quorate::operate::copy_change::{Change, Events};
use quorate_proto::quorate::operate::copy_state::Phase;
use tokio::time::{sleep, timeout};

use super::args::{CopyingFlags, FollowArgs, StatusArgs};
use super::cluster::Patience;
use super::fence::Fences;
use super::follower::{Follower, POLL};
use super::sides::{Progress, Sides};
use super::{hashes, leases, left_behind, members, opened, users};
use crate::client::now;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal::paint::counted;
use crate::terminal::progress::StatusLine;
use crate::terminal::signals::Signals;

/// How often the leases are copied, and the users are compared.
const SURVEY_INTERVAL: Duration = Duration::from_secs(5);

/// Without a terminal, the lag is logged at this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The copy is told that it is up to date only while its lag is at most this. It exports the time of the last heartbeat.
const UP_TO_DATE_LAG_MAX: Duration = Duration::from_secs(10);

/// The pause between two heartbeats, each of which is a log entry of the copy.
const HEARTBEAT_PAUSE: Duration = Duration::from_secs(5);

const OPENED: &str = "The copy has opened, and no longer follows its source.";

/// Runs `migrate follow`.
pub(super) async fn follow(
    args: &FollowArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let mut signals = Signals::install()?;
    let (sides, progress) = Sides::for_copying(&args.copying, flags).await?;
    if progress.state.source.is_some() && !args.once {
        sides.source.patience.set(Patience::Retry);
    }
    let result = tokio::select! {
        biased;
        () = signals.next() => {
            eprintln!("Stopped following. Start this again before the source compacts.");
            return Ok(());
        }
        opened = until_open(&sides) => opened.map(|()| OPENED.to_owned()),
        result = Box::pin(keep_following(&sides, args)) => result,
    };
    match result {
        Ok(text) => Ok(writeln!(out, "{text}")?),
        // Once the copy has opened, it refuses every change, and the source may be gone.
        Err(error) => match timeout(flags.command_timeout, sides.progress()).await {
            Ok(Ok(it)) if it.state.phase() == Phase::Open => Ok(writeln!(out, "{OPENED}")?),
            _ => Err(error),
        },
    }
}

async fn until_open(sides: &Sides) -> Result<(), Error> {
    while sides.progress().await?.state.phase() != Phase::Open {
        sleep(POLL).await;
    }
    Ok(())
}

/// Returns only with `--once`, or with an error.
async fn keep_following(sides: &Sides, args: &FollowArgs) -> Result<String, Error> {
    sides.source_revision().await?;
    // From here on, temporary failures are retried. A service that restarted after any other would only ask the source
    // for one hash after the other.
    Box::pin(attach_and_follow(sides, args)).await.map_err(|error| match args.copying.strict {
        true => Error::Permanent(Box::new(error)),
        false => error,
    })
}

async fn attach_and_follow(sides: &Sides, args: &FollowArgs) -> Result<String, Error> {
    let CopyingFlags { strict: is_strict, leave_behind, .. } = args.copying;
    left_behind::check(sides, left_behind::other_data(sides).await?, leave_behind)?;
    left_behind::check(sides, left_behind::v2_keys(&sides.source, &[]).await?, leave_behind)?;
    if is_strict {
        users::check_certificates(sides).await?;
    }
    let progress = hashes::attach(sides).await?;
    eprintln!("Following the source from revision {}.", progress.revision);
    let follower = Follower::new(sides, &progress, is_strict);
    let work = async {
        if args.once {
            let revision = follower.catch_up().await?;
            follower.follow_compaction().await?;
            survey(sides, &args.copying, &mut None, &mut Vec::new()).await?;
            send_heartbeat(sides).await?;
            return Ok(format!("The copy has caught up with revision {revision}."));
        }
        tokio::select! {
            Err(error) = report_lag(&follower) => Err(error),
            Err(error) = keep_surveying(sides, &args.copying) => Err(error),
            Err(error) = send_heartbeats(&follower) => Err(error),
        }
    };
    follower.during(work).await
}

/// Measures the lag as the time until the copy has what the source had at some moment.
async fn report_lag(follower: &Follower<'_>) -> Result<Infallible, Error> {
    let line = StatusLine::new();
    let mut logged_at = None;
    loop {
        let revision = follower.sides.source_revision().await?;
        let began = now();
        loop {
            let has_arrived = timeout(POLL, follower.reach(revision)).await.is_ok();
            let lag = (now() - began).as_millis();
            let copied = follower.copied();
            let text = match has_arrived {
                true => format!("At revision {copied}, with a lag of {lag} ms."),
                false => format!(
                    "At revision {copied}, with a lag of more than {lag} ms and {}.",
                    counted(revision - copied, "revision")
                ),
            };
            if line.is_shown() {
                line.report(|| text);
            } else if logged_at.is_none_or(|at| now() >= at + LOG_INTERVAL) {
                logged_at = Some(now());
                writeln!(std::io::stderr(), "{text}").ok();
            }
            if has_arrived {
                break;
            }
        }
        sleep(POLL).await;
    }
}

async fn send_heartbeats(follower: &Follower<'_>) -> Result<Infallible, Error> {
    loop {
        let began = now();
        follower.catch_up().await?;
        if now() - began <= UP_TO_DATE_LAG_MAX {
            send_heartbeat(follower.sides).await?;
            sleep(HEARTBEAT_PAUSE).await;
        }
    }
}

/// Tells the copy that it is up to date, with an empty list of events.
async fn send_heartbeat(sides: &Sides) -> Result<(), Error> {
    sides.change(0, Change::Events(Events::default())).await.map(drop)
}

async fn keep_surveying(sides: &Sides, args: &CopyingFlags) -> Result<Infallible, Error> {
    let mut leases = None;
    let mut warnings = Vec::new();
    loop {
        survey(sides, args, &mut leases, &mut warnings).await?;
        sleep(SURVEY_INTERVAL).await;
    }
}

/// Looks at what no watch reports. `leases` and `warned` are those of the previous call.
async fn survey(
    sides: &Sides,
    args: &CopyingFlags,
    leases: &mut Option<leases::Leases>,
    warned: &mut Vec<String>,
) -> Result<(), Error> {
    leases::refresh(sides, leases).await?;
    let users = users::compare(sides).await?;
    if args.strict {
        users.require_proof()?;
    }
    let other_data = match left_behind::other_data(sides).await? {
        Some(data) if !args.leave_behind => return Err(data.refusal()),
        data => data.map(|data| data.warning()),
    };
    let warnings: Vec<String> = users.warning().into_iter().chain(other_data).collect();
    warnings.iter().filter(|it| !warned.contains(it)).for_each(|it| sides.source.client.warn(it));
    *warned = warnings;
    Ok(())
}

/// Runs `migrate status`.
pub(super) async fn status(
    args: &StatusArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (sides, progress) = Sides::open(&args.source, flags).await?;
    let revision = progress.revision;
    let phase = match progress.state.phase() {
        Phase::Open => {
            writeln!(out, "{OPENED}")?;
            Box::pin(opened::check(&sides, &progress.state)).await?;
            return Ok(writeln!(out, "The source does not respond.")?);
        }
        Phase::Following => "No switch is under way.",
        Phase::Fencing => "A switch has begun, and the source may be fenced.",
        Phase::Sealed => "A switch waits for the source to be stopped.",
    };
    writeln!(out, "The copy is at revision {revision}. {phase}")?;
    if progress.state.phase() == Phase::Sealed && sides.source_revision().await.is_err() {
        return Ok(writeln!(out, "The source does not respond.")?);
    }
    let Progress { revision, .. } = sides.check_continuity(None).await?;
    let latest = sides.source_revision().await?;
    let behind = counted(latest - revision, "revision");
    writeln!(out, "The source is at revision {latest}, so the copy is {behind} behind.")?;
    let raised = Fences::of(&progress).list(&sides).await?;
    if !raised.attempts.is_empty() {
        writeln!(
            out,
            "The source is fenced. Run `quoratectl migrate switch` or `quoratectl migrate cancel`."
        )?;
    }
    raised.require_no_other()?;
    sides.check_copy().await?;
    // A switch makes these checks itself, and a fenced source may refuse them.
    if progress.state.phase() != Phase::Following || !raised.attempts.is_empty() {
        return Ok(());
    }
    if let Some(data) = left_behind::other_data(&sides).await? {
        sides.source.client.warn(&data.warning());
    }
    let access = async {
        users::check_certificates(&sides).await?;
        users::compare(&sides).await?.require_proof()
    };
    match Box::pin(access).await {
        Err(Error::Hinted { text, hint }) if args.strict => {
            Err(Error::Hinted { text: format!("`migrate follow` gives up, because {text}"), hint })
        }
        // The lag needs fewer permissions than the comparison, so a failure to compare is no error.
        Err(error) => {
            sides.source.client.warn(&error.to_string());
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

/// Runs `migrate compare`.
pub(super) async fn compare(
    args: &CopyingFlags,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (sides, progress) = Sides::for_copying(args, flags).await?;
    let progress = match progress.state.source {
        _ if progress.state.phase() == Phase::Open => {
            return Err(Error::General(
                "the copy has opened, and no longer follows its source".to_owned(),
            ));
        }
        Some(_) => sides.check_continuity(None).await?,
        None => hashes::attach(&sides).await?,
    };
    sides.check_copy().await?;
    if args.strict {
        users::check_certificates(&sides).await?;
    }
    let follower = Follower::new(&sides, &progress, args.strict);
    let hash = follower.during(hashes::compare(&follower)).await?;
    let users = users::compare(&sides).await?;
    let result = format!("hash {} at revision {}", hash.hash, hash.hash_revision);
    if users.differs() {
        writeln!(out, "The keys and their history are equal: {result}.")?;
    }
    if args.strict { users.require_proof() } else { users.require_equal() }?;
    users.warning().inspect(|text| sides.source.client.warn(text));
    let members = members::survey(&sides.source, &members::list(&sides).await?).await;
    let found =
        [left_behind::other_data(&sides).await?, left_behind::search(&sides, &members).await?];
    left_behind::check(&sides, found.into_iter().flatten(), args.leave_behind)?;
    Ok(writeln!(out, "Both sides are equal: {result}, and the same users and roles.")?)
}
