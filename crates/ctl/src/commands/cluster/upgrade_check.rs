//! `member check-rollout`: whether a rolling restart would keep the majority. The Helm chart runs it as a hook.
//!
//! It reads only `/readyz` and `/metrics`, so on the metrics port it needs neither a certificate nor a login.
//!
//! It is a job, because a rollback renders no templates. It cannot see what an upgrade changes, so it assumes that all
//! pods restart.

use std::io::{self, Write};
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use quorate_client::raw::Dialer;
use tokio::time::{sleep, timeout};

use crate::client::metrics::{MetricsPage, read_page};
use crate::client::{now, tls};
use crate::duration;
use crate::error::Error;
use crate::flags::GlobalFlags;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The check fails if the set of ready members changes more often than this.
const CHANGES_MAX: usize = 8;

/// The flags of `member check-rollout`.
#[derive(Args, Clone, Debug)]
pub(super) struct UpgradeCheckArgs {
    /// Metrics or client URLs of all voters, in the order of their restarts; each must be ready before the next stops
    #[arg(long, value_name = "URLS", value_delimiter = ',', required_unless_present = "stop")]
    restart: Vec<String>,
    /// URLs of members that will be stopped permanently, and so must not be voters
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    stop: Vec<String>,
    /// Wait until the same members have been ready for this long, so that a rollout in progress is noticed
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration::parse)]
    stable_for: Duration,
    /// Add this text to a refusal, such as how to override the check
    #[arg(long, value_name = "TEXT")]
    hint: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// A voter that is ready and undamaged.
    Ready,
    /// A running voter that is not, although its vote may still count.
    Unready,
    /// Nothing runs at the URL, or only a learner or a member that waits for a cluster.
    NoVoter,
    /// There is no response, so a voter may run behind a firewall.
    Unreachable,
}

/// What was observed at one URL.
struct Member {
    url: String,
    state: State,
    /// On a leader that tolerates no further failure: the number of members, including learners.
    size_at_risk: Option<usize>,
}

/// Runs `member check-rollout`.
pub(super) async fn run(
    args: &UpgradeCheckArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let members = observe_until_stable(args, flags).await?;
    let (restarted, stopped) = members.split_at(args.restart.len());
    let verdict = check(restarted, stopped).map_err(|cause| match &args.hint {
        Some(hint) => Error::General(format!("{cause}\n{hint}")),
        None => Error::General(cause),
    })?;
    Ok(writeln!(out, "{verdict}")?)
}

/// Returns the members of `--restart`, followed by those of `--stop`.
async fn observe_until_stable(
    args: &UpgradeCheckArgs,
    flags: &GlobalFlags,
) -> Result<Vec<Member>, Error> {
    let urls = || args.restart.iter().chain(&args.stop);
    let dialers = urls().map(|url| tls::dialer(url, flags)).collect::<Result<Vec<_>, _>>()?;
    let mut previous = Vec::new();
    let mut changed_at = now();
    let mut changes = 0;
    while changes <= CHANGES_MAX {
        let targets = urls().zip(&dialers);
        let members =
            join_all(targets.map(|(url, dialer)| observe(url, dialer, flags.command_timeout)))
                .await;
        let ready: Vec<bool> = members.iter().map(|member| member.state == State::Ready).collect();
        if ready != previous {
            previous = ready;
            changed_at = now();
            changes += 1;
        }
        if changed_at.elapsed() >= args.stable_for {
            return Ok(members);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Error::General("members keep failing or restarting; is a rollout in progress?".to_owned()))
}

async fn observe(url: &str, dialer: &Dialer, limit: Duration) -> Member {
    let member = |state| Member { url: url.to_owned(), state, size_at_risk: None };
    let read = async |path| timeout(limit, read_page(dialer, path)).await?;
    let page = match read("/metrics").await {
        Ok(text) => MetricsPage(text),
        // A member serves its probes, but no metrics, until it has found its cluster.
        Err(error) if is_not_running(&error) || read("/livez").await.is_ok() => {
            let is_slow = error.kind() == io::ErrorKind::TimedOut;
            return member(if is_slow { State::Unreachable } else { State::NoVoter });
        }
        Err(_) => return member(State::Unreachable),
    };
    if page.is_set("etcd_server_is_learner") {
        return member(State::NoVoter);
    }
    // The CORRUPT alarm makes all members unready, which would look like a cluster without a majority.
    let is_ready = !page.is_set("quorate_storage_damaged")
        && read("/readyz?exclude=data_corruption").await.is_ok();
    let is_at_risk =
        page.is_set("etcd_server_is_leader") && page.sum("quorate_failures_tolerated") == Some(0.0);
    Member {
        size_at_risk: page.members().filter(|_| is_at_risk),
        ..member(if is_ready { State::Ready } else { State::Unready })
    }
}

/// Whether the port is closed, or the name does not exist. Only their texts tell the resolver's errors apart.
fn is_not_running(error: &io::Error) -> bool {
    let text = error.to_string();
    error.kind() == io::ErrorKind::ConnectionRefused
        || ["not known", "No address", "does not resolve"].iter().any(|part| text.contains(part))
}

/// Returns why the rollout may begin, or why not.
fn check(restarted: &[Member], stopped: &[Member]) -> Result<&'static str, String> {
    let is_voter = |member: &Member| matches!(member.state, State::Ready | State::Unready);
    let is_ready = |member: &Member| member.state == State::Ready;
    if let Some(urls) = urls_where(stopped, is_voter) {
        let advice = match restarted {
            [] => "No member would be left",
            _ => "Remove them first with `quoratectl member remove`",
        };
        return Err(format!("this would stop the voters at {urls}. {advice}"));
    }
    if !restarted.iter().any(is_ready) {
        let all = restarted.iter().chain(stopped);
        return match urls_where(all, |member| member.state == State::Unreachable) {
            Some(urls) => Err(format!("no member is ready, and these are unreachable: {urls}")),
            None => Ok("No member is ready, so there is no majority to lose"),
        };
    }
    let size_at_risk = restarted.iter().find_map(|member| member.size_at_risk);
    if size_at_risk == Some(1) {
        return Ok("The cluster has one member, so it pauses during each restart");
    }
    let majority = restarted.len() / 2 + 1;
    for (position, member) in restarted.iter().enumerate() {
        // The earlier members are ready at this step, or the rollout would still wait for them.
        let later = &restarted[position + 1..];
        let remaining = position + later.iter().filter(|member| is_ready(member)).count();
        if member.state != State::NoVoter
            && remaining < majority
            && let Some(urls) = urls_where(later, |member| !is_ready(member))
        {
            return Err(format!(
                "restarting {} would leave {remaining} of {} voters, because these are not ready: {urls}",
                member.url,
                restarted.len()
            ));
        }
    }
    // With fewer than three voters, every restart takes the majority, so only absent members are a reason to refuse.
    let ready = restarted.iter().filter(|member| is_ready(member)).count();
    if let [first, _, ..] = restarted
        && is_ready(first)
        && let Some(size) = size_at_risk
        && size > ready
    {
        return Err(format!(
            "the cluster tolerates no failure: {ready} of its {size} members are ready voters. \
             Start the others, or remove them with `quoratectl member remove`"
        ));
    }
    Ok("The members can be restarted one by one")
}

/// The URLs of the matching members; `None` if there are none.
fn urls_where<'m>(
    members: impl IntoIterator<Item = &'m Member>,
    matches: impl Fn(&Member) -> bool,
) -> Option<String> {
    let matching = members.into_iter().filter(|member| matches(member));
    let urls: Vec<&str> = matching.map(|member| member.url.as_str()).collect();
    (!urls.is_empty()).then(|| urls.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One member per character. A digit is the ready leader of that many members, which tolerates no failure.
    fn members(states: &str) -> Vec<Member> {
        let member = |(position, state): (usize, char)| Member {
            url: format!("m{position}"),
            state: match state {
                'u' => State::Unready,
                '-' => State::NoVoter,
                '?' => State::Unreachable,
                _ => State::Ready,
            },
            size_at_risk: state.to_digit(10).map(|size| size as usize),
        };
        states.chars().enumerate().map(member).collect()
    }

    #[test]
    fn rollout_is_allowed_if_it_takes_no_majority_needlessly() {
        for restarted in ["rrr", "-r3", "?r3", "rrrr-", "-rrr", "-1-", "1", "r2", "u--", "---", ""]
        {
            assert!(check(&members(restarted), &members("--")).is_ok(), "{restarted}");
        }
    }

    #[test]
    fn rollout_is_refused_with_the_cause() {
        for (restarted, stopped, cause) in [
            ("rr-", "", "restarting m0 would leave 1 of 3 voters, because these are not ready: m2"),
            ("r?r", "", "not ready: m1"),
            ("ur-", "", "restarting m0"),
            ("-rr-", "", "restarting m1 would leave 2 of 4"),
            ("rrr--", "", "2 of 5"),
            ("r", "ru-", "voters at m0, m1. Remove"),
            ("-", "rr", "voters at m0, m1. Remove"),
            ("", "rrr", "No member would be left"),
            ("r3", "-", "2 of its 3 members"),
            ("???", "-", "unreachable: m0, m1, m2"),
        ] {
            let refusal = check(&members(restarted), &members(stopped)).unwrap_err();
            assert!(refusal.contains(cause), "{restarted}: {refusal}");
        }
    }
}
