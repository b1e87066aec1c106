//! Gets a cluster past a log entry that crashes its members. To *crash in* an entry is to crash while applying it.
//!
//! A member that crashed while replaying an entry reports that entry in a log message at its next start, and tries
//! again. If the operator starts the members with `--quorate-skip-entry`, each member asks all other members what
//! became of the entry, before it starts Raft:
//!
//! - If any member has **ever applied** the entry, clients may have seen its effects, so it is not skipped. That member
//!   replays the entry if its state has lost it, and the other members install that member's snapshot.
//! - If **every** member has either crashed in the entry or never received it, all members skip the same commands. A
//!   member that has the entry, but has not crashed in it, first tries to apply it.
//!
//! A crash does not prove that the entry was never applied, because a process can be killed during any replay. Only the
//! [`applied_marker`](crate::replica::applied_marker) does. A member whose marker is incomplete tries the entry
//! once more. If it crashes again, the members skip the commands, and warn that these may have been acknowledged.
//!
//! **Invariant:** after a member has skipped an entry, it makes its state durable before it applies any later entry.
//! The log is then purged beyond the skipped entry, so that no member ever replays it, not even a member that joins
//! later.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::RaftLogReader;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorage;
use parking_lot::Mutex;
use quorate_base::config::SkipEntry;
use quorate_base::limits;
use quorate_proto::quorate::peer::{EntryFate, EntryFateReply};
use quorate_tasks::clock;
use tonic::Status;

use crate::log::reaches;
use crate::options::StartError;
use crate::replica::Replica;
use crate::replica::applied_marker::Past;
use crate::replica::replay_marker::{Crash, Markers};
use crate::types::LogId;
use crate::{codec, snapshot};

/// The timeout of a request to another member, and the delay before all members are asked again.
const POLL: Duration = Duration::from_millis(500);

const MANUAL: &str = "see \"Get past an entry that crashes the members\" in docs/operations.md";

/// What this member tells the others about the entry that it was asked to skip.
#[derive(Debug, Default)]
pub struct EntryStatus(Mutex<Option<OwnReply>>);

/// This member's reply to members that were started with the same flag.
#[derive(Debug, Clone)]
struct OwnReply {
    skip: SkipEntry,
    reply: EntryFateReply,
}

impl EntryStatus {
    fn set(&self, skip: &SkipEntry, fate: EntryFate, entry: Option<LogId>, past: Past) {
        let entry = entry.as_ref().map(codec::log_id_to_pb);
        let is_never_applied = past == Past::NeverApplied;
        let reply = EntryFateReply { fate: fate.into(), entry, is_never_applied };
        *self.0.lock() = Some(OwnReply { skip: skip.clone(), reply });
    }

    /// The reply to a member that was told to skip the entry `asked`. `applied` is this member's applied index, or
    /// `None` if Raft is not running yet.
    pub(crate) fn reply(&self, asked: &SkipEntry, applied: Option<u64>) -> EntryFateReply {
        let own = self.0.lock().clone().filter(|own| own.skip == *asked).map(|own| own.reply);
        match own {
            // The applied index passes a skipped entry, too, so this case comes first.
            Some(reply) if reply.fate() == EntryFate::Skipped => reply,
            _ if applied.is_some_and(|applied| applied >= asked.index) => {
                EntryFateReply { fate: EntryFate::Applied.into(), ..EntryFateReply::default() }
            }
            own => own.unwrap_or_default(),
        }
    }
}

/// Reports the crash of the previous process, if any, and acts on `skip`, the value of `--quorate-skip-entry`. Returns
/// whether its commands are skipped.
pub(crate) async fn recover(
    replica: &Arc<Replica>,
    status: &EntryStatus,
    skip: Option<&SkipEntry>,
    markers: Option<&Markers>,
) -> Result<bool, StartError> {
    let past = |index| markers.map_or(Past::Unknown, |markers| markers.past(index));
    let crash = markers.and_then(|markers| markers.replay.last_crash());
    let crash = crash.filter(|crash| crash.entry.index > replica.applied_index());
    if let Some(crash) = crash {
        report_crash(crash, past(crash.entry.index), skip);
    }
    match skip.filter(|skip| skip.index > replica.applied_index()) {
        Some(skip) => agree(replica, status, skip, crash, past(skip.index)).await,
        None => Ok(false),
    }
}

/// Logs where the last process crashed, and how to get past that entry. `skip` is the current value of
/// `--quorate-skip-entry`.
fn report_crash(crash: Crash, past: Past, skip: Option<&SkipEntry>) {
    let Crash { entry, command, .. } = crash;
    let risk = match past {
        Past::Applied => {
            tracing::warn!(
                index = entry.index,
                command,
                "this member exited while it replayed this log entry. It has applied the entry before, so the entry \
                 cannot be skipped. If that keeps happening, look for another cause, such as a memory limit or a \
                 supervisor's timeout; {MANUAL}"
            );
            return;
        }
        Past::NeverApplied => {
            "if any member has applied the entry, they take its snapshot instead of skipping"
        }
        Past::Unknown => {
            "this may lose an acknowledged write: after a reboot, a power loss, an upgrade or a copy of its files, it \
             is unknown whether this member has applied the entry before"
        }
    };
    // Keep the commands that are already skipped. An entry may contain several commands that crash, and they are found
    // one at a time.
    let known = skip.filter(|skip| skip.index == entry.index).map(|skip| &skip.commands[..]);
    let mut commands = [known.unwrap_or_default(), &[command]].concat();
    commands.sort_unstable();
    commands.dedup();
    // After a crash outside of all commands, the whole entry has to be skipped.
    let commands = if command == 0 { Vec::new() } else { commands };
    let value = SkipEntry { index: entry.index, commands };
    if skip != Some(&value) {
        tracing::warn!(
            index = entry.index,
            command,
            "this member has crashed again, while it replayed this log entry. If that keeps happening, start all \
             members with --quorate-skip-entry={value}; {risk}; {MANUAL}"
        );
    }
}

/// What a member does about the entry.
#[derive(Debug, PartialEq, Eq)]
enum Decision {
    TakeSnapshot {
        from: u64,
    },
    Skip,
    /// The member tries to apply the entry, which is known to be committed.
    Apply,
    /// No member has crashed in the entry, so the flag is a mistake.
    Ignore,
    /// This other member has applied the entry before, and has a snapshot once it has replayed the entry.
    WaitForReplay(u64),
    /// These members have not replied, or have not been started with the same flag.
    WaitFor(Vec<u64>),
}

/// Determines what became of the entry on this member. The answer may depend on the `replies` of the other members.
/// `crash` is the last crash in the entry. `in_log` is the id of the entry that this member's log has at the index to be
/// skipped.
fn own_fate(
    crash: Option<Crash>,
    past: Past,
    in_log: Option<LogId>,
    replies: &[(u64, EntryFateReply)],
) -> EntryFate {
    match (in_log, committed_entry(replies)) {
        _ if past == Past::Applied => EntryFate::AppliedEarlier,
        // The entry may have worked before, so one crash is not enough. Try it once more with the flag.
        _ if past == Past::Unknown && crash.is_some_and(|crash| !crash.is_flagged) => {
            EntryFate::Retrying
        }
        _ if crash.is_some() => EntryFate::Crashed,
        (None, _) => EntryFate::Missing,
        // This member's entry at this index comes from a deposed leader, so the committed entry is missing here.
        (Some(own), Some(committed)) if own != committed => EntryFate::Missing,
        (Some(_), _) => EntryFate::Untried,
    }
}

/// The entry that another member has begun to apply. It is committed, because only committed entries are applied.
fn committed_entry(replies: &[(u64, EntryFateReply)]) -> Option<LogId> {
    let begun = [EntryFate::Crashed, EntryFate::Retrying, EntryFate::AppliedEarlier];
    let (_, reply) = replies.iter().find(|(_, reply)| begun.contains(&reply.fate()))?;
    reply.entry.map(codec::log_id_from_pb)
}

fn decide(own: EntryFate, replies: &[(u64, EntryFateReply)]) -> Decision {
    let with =
        |fate| replies.iter().filter(move |(_, reply)| reply.fate() == fate).map(|(id, _)| *id);
    // The members have agreed already, and one has acted on it.
    if with(EntryFate::Skipped).next().is_some() {
        return Decision::Skip;
    }
    // Clients may have seen the entry's effects, so it must not be skipped.
    if let Some(from) = with(EntryFate::Applied).next() {
        return Decision::TakeSnapshot { from };
    }
    let is_begun = committed_entry(replies).is_some();
    // The entry has worked here before, or it is committed and may work here.
    if own == EntryFate::AppliedEarlier || own == EntryFate::Untried && is_begun {
        return Decision::Apply;
    }
    if let Some(member) = with(EntryFate::AppliedEarlier).next() {
        return Decision::WaitForReplay(member);
    }
    // Retry only once all members have replied, because a silent one may have skipped the entry already.
    if own == EntryFate::Retrying && with(EntryFate::Unknown).next().is_none() {
        return Decision::Apply;
    }
    // Skip only after a crash, and only once every member that has the entry has tried it.
    let has_crash = own == EntryFate::Crashed || is_begun;
    let untried = with(EntryFate::Untried).filter(|_| has_crash).chain(with(EntryFate::Retrying));
    let awaited: Vec<u64> = with(EntryFate::Unknown).chain(untried).collect();
    match (awaited.is_empty(), has_crash) {
        (false, _) => Decision::WaitFor(awaited),
        (true, true) => Decision::Skip,
        (true, false) => Decision::Ignore,
    }
}

/// Reaches an agreement with all other members on what happens to the entry `skip`, and installs another member's
/// snapshot if necessary. Returns whether the entry's commands are skipped. `crash` is where the previous process
/// crashed.
async fn agree(
    replica: &Arc<Replica>,
    status: &EntryStatus,
    skip: &SkipEntry,
    crash: Option<Crash>,
    past: Past,
) -> Result<bool, StartError> {
    let index = skip.index;
    let failed = |error: std::io::Error| StartError(error.to_string());
    let mut log = replica.log.clone();
    let entries = log.try_get_log_entries(index..=index).await.map_err(failed)?;
    let in_log = entries.first().map(RaftEntry::log_id);
    let crash = crash.filter(|crash| Some(codec::log_id_of(crash.entry)) == in_log);
    let mut log_at = clock::now();
    loop {
        let replies = ask_others(replica, skip).await;
        let own = own_fate(crash, past, in_log, &replies);
        status.set(skip, own, in_log, past);
        match decide(own, &replies) {
            Decision::Skip => {
                status.set(skip, EntryFate::Skipped, in_log, past);
                warn_if_unknown(replica, index, past, &replies);
                return Ok(true);
            }
            Decision::TakeSnapshot { from } => match take_snapshot(replica, from, index).await {
                Ok(()) => return Ok(false),
                Err(error) => tracing::warn!(%error, "cannot get the snapshot of member {from:x}"),
            },
            Decision::Apply => {
                if past == Past::Applied {
                    report_refusal(index, replica.peers.member_id());
                } else {
                    tracing::warn!(
                        index,
                        "trying this entry first; restart this member if it exits or hangs"
                    );
                }
                if in_log.is_some_and(|entry| !reaches(log.committed(), entry)) {
                    // Mark the entry as committed, so that Raft applies it when it starts.
                    log.save_committed(in_log).await.map_err(failed)?;
                }
                return Ok(false);
            }
            Decision::Ignore => {
                tracing::warn!(
                    index,
                    "no member has crashed in this entry; --quorate-skip-entry is ignored"
                );
                return Ok(false);
            }
            Decision::WaitFor(members) if clock::now() >= log_at => {
                log_at = clock::now() + limits::JOIN_LOG_INTERVAL;
                let members: Vec<String> = members.iter().map(|id| format!("{id:x}")).collect();
                tracing::warn!(
                    ?members,
                    "waiting for these members to start with --quorate-skip-entry={skip}"
                );
            }
            Decision::WaitForReplay(member) if clock::now() >= log_at => {
                log_at = clock::now() + limits::JOIN_LOG_INTERVAL;
                report_refusal(index, member);
            }
            Decision::WaitFor(_) | Decision::WaitForReplay(_) => {}
        }
        tokio::time::sleep(POLL).await;
    }
}

fn report_refusal(index: u64, member: u64) {
    tracing::warn!(
        index,
        "refusing to skip this entry: member {member:x} has applied it before, so it may have been acknowledged. \
         Waiting for that member to replay it; {MANUAL}"
    );
}

/// Warns unless it is certain that no member has applied the entry `index`, which is about to be skipped.
fn warn_if_unknown(replica: &Replica, index: u64, past: Past, replies: &[(u64, EntryFateReply)]) {
    let changed_at = replica.log.membership().and_then(|stored| stored.log_id().map(|at| at.index));
    // A member that is silent or has applied the entry by now took part in an earlier agreement to skip it.
    let has_agreed =
        |reply: &EntryFateReply| matches!(reply.fate(), EntryFate::Unknown | EntryFate::Applied);
    let is_certain = replies.iter().all(|(_, reply)| reply.is_never_applied || has_agreed(reply));
    let reason = if past != Past::NeverApplied || !is_certain {
        "a member's record is incomplete, as after a reboot or a power loss, or with copied files"
    } else if changed_at.is_some_and(|changed_at| changed_at > index) {
        "the members have changed since, and former members cannot be asked"
    } else {
        return;
    };
    tracing::warn!(
        index,
        "it is unknown whether this entry was ever applied, so skipping it may lose an acknowledged write: {reason}"
    );
}

/// The replies of all other members. A member that does not respond counts as [`EntryFate::Unknown`].
async fn ask_others(replica: &Replica, skip: &SkipEntry) -> Vec<(u64, EntryFateReply)> {
    let ask = async |id| (id, replica.peers.entry_fate(id, skip, POLL).await.unwrap_or_default());
    join_all(replica.peers.others().into_iter().map(ask)).await
}

async fn take_snapshot(replica: &Arc<Replica>, from: u64, index: u64) -> Result<(), Status> {
    tracing::warn!(
        index,
        "member {from:x} has applied this entry; taking its snapshot instead of skipping"
    );
    let _one_at_a_time = replica.snapshot_lock.lock().await;
    let frames = replica.peers.fetch_snapshot(from, index).await?;
    let (_, received) = snapshot::receive_snapshot(replica, from, frames).await?;
    let installed = snapshot::install(replica, &received.meta, received.snapshot).await;
    installed.map_err(|error| Status::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use quorate_state::Position;

    use super::EntryFate::{
        Applied, AppliedEarlier, Crashed, Missing, Retrying, Skipped, Unknown, Untried,
    };
    use super::*;

    fn entry(term: u64) -> LogId {
        codec::log_id_of(Position { index: 9, term, leader: 1 })
    }

    /// Replies of the members 2, 3 and so on, about the entry of term 5.
    fn replies(fates: &[EntryFate]) -> Vec<(u64, EntryFateReply)> {
        let entry = Some(codec::log_id_to_pb(&entry(5)));
        (2..)
            .zip(fates.iter().map(|&fate| EntryFateReply {
                fate: fate.into(),
                entry,
                is_never_applied: true,
            }))
            .collect()
    }

    #[test]
    fn entry_is_skipped_only_if_no_member_can_have_applied_it() {
        for (own, others, expected) in [
            (Crashed, &[][..], Decision::Skip),
            (Crashed, &[Crashed, Missing], Decision::Skip),
            (Missing, &[Crashed, Crashed], Decision::Skip),
            (Crashed, &[Skipped, Unknown], Decision::Skip),
            (Crashed, &[Crashed, Unknown], Decision::WaitFor(vec![3])),
            (Crashed, &[Untried, Crashed], Decision::WaitFor(vec![2])),
            (Crashed, &[Unknown, Applied], Decision::TakeSnapshot { from: 3 }),
            (Untried, &[Unknown, Crashed], Decision::Apply),
            (AppliedEarlier, &[], Decision::Apply),
            (AppliedEarlier, &[Crashed, Unknown], Decision::Apply),
            (AppliedEarlier, &[Crashed, Applied], Decision::TakeSnapshot { from: 3 }),
            (Crashed, &[Crashed, AppliedEarlier], Decision::WaitForReplay(3)),
            (Missing, &[AppliedEarlier, Crashed], Decision::WaitForReplay(2)),
            (Retrying, &[Retrying, Crashed], Decision::Apply),
            (Retrying, &[Crashed, Unknown], Decision::WaitFor(vec![3])),
            (Crashed, &[Retrying, Missing], Decision::WaitFor(vec![2])),
            (Untried, &[Retrying, Missing], Decision::Apply),
            (Untried, &[Untried, Missing], Decision::Ignore),
        ] {
            assert_eq!(decide(own, &replies(others)), expected, "{own:?} with {others:?}");
        }
    }

    #[test]
    fn entry_of_a_deposed_leader_counts_as_missing() {
        assert_eq!(
            own_fate(None, Past::NeverApplied, Some(entry(4)), &replies(&[Crashed])),
            Missing
        );
        assert_eq!(
            own_fate(None, Past::NeverApplied, Some(entry(5)), &replies(&[Crashed])),
            Untried
        );
        assert_eq!(
            own_fate(None, Past::NeverApplied, Some(entry(4)), &replies(&[Unknown])),
            Untried
        );
    }

    #[test]
    fn members_with_different_flags_do_not_agree() {
        let skip = |command| SkipEntry { index: 9, commands: vec![command] };
        let status = EntryStatus::default();
        status.set(&skip(1), Crashed, Some(entry(5)), Past::NeverApplied);
        assert_eq!(status.reply(&skip(1), None).fate(), Crashed);
        assert_eq!(status.reply(&skip(2), None).fate(), Unknown);
        assert_eq!(status.reply(&skip(2), Some(9)).fate(), Applied);
    }
}
