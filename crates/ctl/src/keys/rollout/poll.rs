//! Reads the reports until a wait is over, and shows the progress.
//!
//! It polls, because a watch would have to handle failovers, compactions and restores for a few seconds of use.

use std::time::{Duration, Instant};

use quorate_client::rollout::Status;
use quorate_client::{Client, Error};
use tokio::time::{sleep, timeout};

use super::survey::{Row, Scope, Survey};
use super::turns::whose_turn;
use super::values::Values;
use crate::client::now;
use crate::terminal::progress::StatusLine;

/// The minimum pause between two reads of the reports.
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// The pause for each reporter with turns. Their rollout lasts longer the more they are, and each read is larger.
const PAUSE_PER_PARTICIPANT: Duration = Duration::from_millis(1);
const PARTICIPANTS_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Without a terminal, progress is printed at most this often.
const PRINT_INTERVAL: Duration = Duration::from_secs(1);

/// Without a given timeout, a wait ends this long after its start or after the last turn.
const PATIENCE: Duration = Duration::from_secs(60);

/// A holder limits its own turn. In case that one does not, a wait ends this long after any has last finished.
const TURN_TIME_MAX: Duration = Duration::from_secs(3600);

/// If a machine has died with an earlier change, the others get this long to report, and to free its turn. This change
/// may be the return to the proven settings.
const EARLIER_STOP_PATIENCE: Duration = Duration::from_secs(5);

/// The time at which a wait ends.
struct Deadline {
    /// The timeout that was given, which nothing extends.
    given: Option<Duration>,
    begun_at: Instant,
    /// When a turn was last under way.
    active_at: Instant,
    /// When a reporter has last finished its turn, and how many were left then.
    progressed_at: Instant,
    participants_left: usize,
    /// Since when a machine that has died in its turn has held up the others.
    blocked_at: Option<Instant>,
}

impl Deadline {
    fn new(given: Option<Duration>, now: Instant) -> Deadline {
        Deadline {
            given,
            begun_at: now,
            active_at: now,
            progressed_at: now,
            participants_left: 0,
            blocked_at: None,
        }
    }

    fn observe(&mut self, survey: &Survey, now: Instant) {
        let left = survey.rows.iter().filter(|row| row.takes_turns() && row.is_pending()).count();
        if left < std::mem::replace(&mut self.participants_left, left) {
            self.progressed_at = now;
            self.active_at = now;
        }
        if left > 0
            && survey.rows.iter().any(Row::is_in_turn)
            && now - self.progressed_at < TURN_TIME_MAX
        {
            self.active_at = now;
        }
        let is_blocked =
            is_held_up_by(survey, Row::has_lost_turn) || !survey.rows.iter().any(Row::is_pending);
        self.blocked_at = is_blocked.then(|| self.blocked_at.unwrap_or(now));
    }

    fn time_left(&self, now: Instant) -> Duration {
        let left = match self.given {
            Some(limit) => limit.saturating_sub(now - self.begun_at),
            None => PATIENCE.saturating_sub(now - self.active_at),
        };
        self.blocked_at
            .map_or(left, |since| left.min(EARLIER_STOP_PATIENCE.saturating_sub(now - since)))
    }
}

/// Whether a reporter for which `stops` holds keeps the change from another one of its prefix, or fails the wait itself.
fn is_held_up_by(survey: &Survey, stops: fn(&Row) -> bool) -> bool {
    let waits_for = |holder: &Row| {
        let is_waiter =
            |row: &Row| row.report.is_waiting && row.report.prefix == holder.report.prefix;
        survey.rows.iter().any(|row| row.is_pending() && is_waiter(row))
    };
    let is_failure = |holder: &Row| holder.is_turn_for_change && holder.status != Status::Current;
    survey
        .rows
        .iter()
        .filter(|row| stops(row))
        .any(|holder| is_failure(holder) || waits_for(holder))
}

/// Reads the reports until no reporter is behind or retrying, the rollout has stopped, or the time is over. With
/// `values`, only those that have run them are current.
pub(super) async fn until_settled(
    client: &Client,
    scope: &Scope,
    revision: Option<i64>,
    mut values: Option<&mut Values<'_>>,
    limit: Option<Duration>,
) -> Result<Survey, Error> {
    let line = StatusLine::new();
    let mut printed = String::new();
    let mut print_at = now();
    let mut latest = take_survey(client, scope, revision, values.as_deref_mut()).await;
    let mut deadline = Deadline::new(limit, now());
    let mut pause = POLL_PAUSE;
    let mut has_seen_stop = false;
    loop {
        match &latest {
            Ok(survey) if is_held_up_by(survey, Row::has_stopped_at_change) => {
                // A turn can show a failure a moment before the report does, and a holder that replaces its lease seems dead
                // for a moment. Read once more for the full picture.
                let may_change = |row: &Row| row.is_pending() || row.has_lost_turn();
                let lags =
                    survey.rows.iter().any(|row| row.has_stopped_at_change() && may_change(row));
                if !lags || std::mem::replace(&mut has_seen_stop, true) {
                    break;
                }
            }
            Ok(survey) if survey.rows.iter().any(|row| row.is_pending() || row.has_lost_turn()) => {
                has_seen_stop = false;
                deadline.observe(survey, now());
                pause = pause.max(pause_for_participants(survey));
                let turn = whose_turn(survey).map(|turn| format!("; {turn}")).unwrap_or_default();
                let progress = format!("Waiting: {}{turn}", survey.summary());
                line.report(|| progress.clone());
                if !line.is_shown() && progress != printed && now() >= print_at {
                    eprintln!("{progress}");
                    printed = progress;
                    print_at = now() + PRINT_INTERVAL;
                }
            }
            Err(error) if error.is_temporary() || error.is_compacted() => {}
            _ => break,
        }
        let next = async {
            sleep(pause).await;
            let begun = now();
            (take_survey(client, scope, revision, values.as_deref_mut()).await, begun.elapsed())
        };
        let Ok((survey, took)) = timeout(deadline.time_left(now()), next).await else { break };
        latest = survey;
        // Leave the cluster at least half of the time for the reporters.
        pause = POLL_PAUSE.max(took);
    }
    line.clear();
    latest
}

async fn take_survey(
    client: &Client,
    scope: &Scope,
    revision: Option<i64>,
    values: Option<&mut Values<'_>>,
) -> Result<Survey, Error> {
    let mut survey = Survey::take(client, scope, revision).await?;
    if let Some(values) = values {
        Box::pin(values.correct(&mut survey)).await;
    }
    Ok(survey)
}

fn pause_for_participants(survey: &Survey) -> Duration {
    let count = survey.rows.iter().filter(|row| row.takes_turns()).count();
    PARTICIPANTS_PAUSE_MAX.min(PAUSE_PER_PARTICIPANT * u32::try_from(count).unwrap_or(u32::MAX))
}
