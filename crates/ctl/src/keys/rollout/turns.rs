//! Says whose turn it is, who has stopped a rollout, and how to overrule that.

use std::collections::BTreeSet;

use quorate_client::rollout::{Report, Status};

use super::survey::{NAMED_MAX, Row, Survey, indented};
use crate::keys::path::shell_word;
use crate::terminal::paint::{harmless, readable};

/// The field `turn` of `rollout -w json`.
pub(crate) fn state_of(report: &Report) -> Option<&'static str> {
    Some(match &report.turn {
        Some(turn) if !turn.is_alive => "lost",
        Some(turn) if turn.has_stopped() => "failed",
        Some(turn) if turn.error.is_some() => "retrying",
        Some(_) => "applying",
        None if report.is_waiting => "waiting",
        None if report.is_given_up => "given-up",
        None => return None,
    })
}

/// For example `it is the turn of web1, web2`; `None` if no reporter is applying a change in its turn.
pub(crate) fn whose_turn(survey: &Survey) -> Option<String> {
    let mut holders = survey.rows.iter().filter(|row| row.is_in_turn());
    let names = Vec::from_iter(holders.by_ref().take(NAMED_MAX).map(Row::name)).join(", ");
    match holders.count() {
        _ if names.is_empty() => None,
        0 => Some(format!("it is the turn of {names}")),
        others => Some(format!("it is the turn of {names} and {others} more")),
    }
}

/// A line for each of the first reporters that have stopped a rollout.
pub(crate) fn describe_stops(survey: &Survey) -> Vec<String> {
    let stops = Vec::from_iter(survey.rows.iter().filter(|row| row.has_stopped()));
    let mut lines = Vec::from_iter(stops.iter().take(NAMED_MAX).map(|row| describe_stop(row)));
    if let rest @ 1.. = stops.len() - lines.len() {
        lines.push(format!("It has also stopped at {rest} more"));
    }
    lines
}

/// The commands that let the stopped rollouts continue.
pub(crate) fn how_to_overrule(survey: &Survey) -> Vec<String> {
    let stops = Vec::from_iter(survey.rows.iter().filter(|row| row.has_stopped()));
    let mut lines = Vec::new();
    if let Some(Row { report, .. }) = survey.rows.iter().find(|row| row.has_reverted()) {
        let command = command(&report.prefix, "--retry");
        lines.push(format!(
            "To let the machines that have gone back try these settings again: {command}"
        ));
    }
    if let Some(Row { report, .. }) = stops.first() {
        let give_up = format!("--give-up={}", shell_word(report.name.as_bytes()));
        lines.push(format!(
            "If the fault is the machine's, and the next may get these settings: {}",
            command(&report.prefix, &give_up)
        ));
    }
    let prefixes = BTreeSet::from_iter(stops.iter().map(|row| &row.report.prefix));
    for prefix in prefixes.into_iter().take(NAMED_MAX) {
        lines.push(format!(
            "To apply the current settings without turns: {}",
            command(prefix, "--all-at-once")
        ));
    }
    lines
}

fn describe_stop(row: &Row) -> String {
    let error = row.report.turn.as_ref().and_then(|turn| turn.error.as_ref());
    let reason = match error.map(|error| harmless(error.as_bytes())) {
        Some(error) if row.has_lost_turn() => format!("it is gone, and had failed: {error}"),
        None if row.has_lost_turn() => "it has died, hung or lost contact in its turn".to_owned(),
        // The report is newer, because a turn does not store a repeated failure.
        Some(error) if row.status != Status::Rejected => error,
        _ => row.error(),
    };
    let reason = indented(&reason);
    format!(
        "The rollout of {} has stopped at {}: {reason}",
        readable(&row.report.prefix),
        row.name()
    )
}

fn command(prefix: &[u8], flag: &str) -> String {
    match prefix.starts_with(b"-") {
        true => format!("quoratectl rollout {flag} -- {}", shell_word(prefix)),
        false => format!("quoratectl rollout {} {flag}", shell_word(prefix)),
    }
}
