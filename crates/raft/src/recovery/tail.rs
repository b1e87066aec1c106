//! Reads the commands that a starting member has in its log, but not yet in its state.

use std::pin::pin;

use futures_util::StreamExt;
use openraft::EntryPayload;
use quorate_proto::quorate::command::command::Body;
use quorate_state::Position;
use quorate_state::level::LATEST;

use crate::log::LogStore;
use crate::proposal;

/// Calls `visit` for each command after the entry `applied`, whether or not it is committed. Stops at an entry that
/// cannot be read, which its replay will report.
pub async fn visit_unapplied(
    log: &LogStore,
    applied: Option<Position>,
    mut visit: impl FnMut(Body),
) {
    let first = applied.map_or(0, |applied| applied.index + 1);
    let mut entries = pin!(log.clone().into_entries(first..u64::MAX));
    while let Some(Ok(entry)) = entries.next().await {
        let EntryPayload::Normal(payload) = entry.payload else { continue };
        let decoded = proposal::decode(LATEST, entry.log_id.index, payload.0, |_| LATEST);
        let Ok(decoded) = decoded else { return };
        let commands = decoded.groups.into_iter().flat_map(|group| group.commands);
        commands.filter_map(|command| command.body).for_each(&mut visit);
    }
}
