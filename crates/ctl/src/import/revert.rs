//! `--undo-on-failure`: takes a command's own change back if its wait fails by a rejection, and it is the only change
//! since the settings that all reporters last ran.
//!
//! The command keeps the earlier values, because a long rollout can outlast the history. Like `undo`, this reverts all
//! keys or none: a mix with another writer's change would be settings that neither has chosen. Only deleted keys that had
//! a lease stay deleted, because they belong to running clients. If another client creates a deleted key and deletes it
//! again, that leaves no trace, and the key is restored.

use clap::Args;
use quorate_client::{Compare, Op};
use quorate_proto::mvccpb::KeyValue;
use tonic::Code;

use super::batches::{Batches, Failure, conflict, with_room_for};
use super::plan::Plan;
use crate::client::Client;
use crate::client::pages::read_keys;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::diff::Difference;
use crate::keys::message;
use crate::keys::rollout::{Baseline, Change, WaitArgs};
use crate::terminal::paint::{counted, readable};

/// The flags of the commands that write and wait, except for `undo`.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct UndoOnFailureArgs {
    #[command(flatten)]
    wait: WaitArgs,
    /// Wait, and take the change back if a reporter rejects it or dies in its turn, unless there are other changes; still exits with 78
    #[arg(long, group = "waiting")]
    undo_on_failure: bool,
}

impl UndoOnFailureArgs {
    /// Whether the command has to keep the earlier state of the keys that it changes.
    pub(crate) fn is_set(&self) -> bool {
        self.undo_on_failure
    }

    /// The flags of the wait.
    pub(crate) fn wait(&self) -> WaitArgs {
        if self.undo_on_failure { self.wait.undoing() } else { self.wait.clone() }
    }

    /// These flags for a command that may have `--keys-only`.
    pub(crate) fn keys_only(&self, is_keys_only: bool) -> UndoOnFailureArgs {
        UndoOnFailureArgs { wait: self.wait.keys_only(is_keys_only), ..*self }
    }

    /// Passes on the result of the `wait` for `change`. If that was rejected, first undoes it and waits again.
    pub(crate) async fn supervise(
        &self,
        wait: impl Future<Output = Result<(), Error>>,
        change: Change<'_>,
        client: &Client,
        flags: &GlobalFlags,
    ) -> Result<(), Error> {
        if !self.undo_on_failure {
            return wait.await;
        }
        let baseline = Box::pin(Baseline::read(client, &change)).await;
        let (text, hint, is_rejected) = match wait.await {
            Err(Error::NotApplied { text, hint, is_rejected }) => (text, hint, is_rejected),
            waited => return waited,
        };
        if !is_rejected {
            let hint = format!(
                "{hint}\nThe change was not undone. Only a rejection of it, or a death in a turn with it, causes that, and not on \
                 a machine that was given up on."
            );
            return Err(Error::NotApplied { text, hint, is_rejected });
        }
        let objection = async { baseline?.objection(client, &change).await };
        let objection = Box::pin(objection).await.unwrap_or_else(|error| {
            Some(format!("it is unknown whether it is the only change: {}", Error::from(error)))
        });
        if let Some(objection) = objection {
            let hint =
                format!("{hint}\nThe change was not undone, because {objection}.\n{HISTORY_HINT}");
            return Err(Error::NotApplied { text, hint, is_rejected });
        }
        eprintln!("{hint}\nUndoing the change");
        let (text, hint) = match Box::pin(revert(client, &change, flags)).await {
            Ok(Some((plan, revision))) => {
                let waited = self.wait().for_revision(client, plan.changed_keys(), revision).await;
                let hint = match waited {
                    Ok(()) => "All reporters have the earlier settings again.".to_owned(),
                    Err(error) => {
                        format!("After that, {error}\n{}", error.hint().unwrap_or_default())
                    }
                };
                (format!("{text}; it was undone as revision {revision}"), hint)
            }
            Ok(None) => (
                format!("{text}; it has changed no value that can be undone"),
                HISTORY_HINT.to_owned(),
            ),
            Err(error) => {
                (format!("{text}; undoing it has failed: {error}"), HISTORY_HINT.to_owned())
            }
        };
        Err(Error::NotApplied { text, hint, is_rejected })
    }
}

const HISTORY_HINT: &str = "`quoratectl history PREFIX --prefix` shows the changes, and `quoratectl rollback` returns to a revision.";

/// Writes the earlier states, and returns them with their revision; `None` if there is nothing to write.
async fn revert(
    client: &Client,
    change: &Change<'_>,
    flags: &GlobalFlags,
) -> Result<Option<(Plan, i64)>, Error> {
    let flags = &message::for_undo(client, flags, *change.revisions.end()).await;
    let client = &client.with_flags(flags)?;
    let plan = reverse(client, change).await?;
    if plan.changes.is_empty() {
        return Ok(None);
    }
    if let [Difference { old: Some(now), new: Some(earlier) }] = &plan.changes[..]
        && now.lease != earlier.lease
    {
        let revision = restore_with_lease(client, now, earlier).await?;
        return Ok(Some((plan, revision)));
    }
    let revision = write(client, &plan, flags).await?;
    Ok(Some((plan, revision)))
}

/// Makes the `changes` of a rollback, and returns their revision. It is a single one, because an import may be as large
/// as a rollback. Fails if another client has changed one of their keys.
pub(crate) async fn write_atomically(
    client: &Client,
    changes: Vec<Difference>,
    flags: &GlobalFlags,
) -> Result<i64, Error> {
    write(client, &Plan { changes, ..Plan::default() }, flags).await
}

/// Applies `plan`, and returns its last revision.
async fn write(client: &Client, plan: &Plan, flags: &GlobalFlags) -> Result<i64, Error> {
    // Deletions take room, too.
    let sizes = plan.changes.iter().flat_map(|it| it.new.as_ref().or(it.old.as_ref()));
    let sizes = sizes.map(|kv| (kv.key.clone(), kv.value.clone())).collect();
    let client = client.with_flags(&with_room_for(&sizes, flags))?;
    match Batches::new(&client, plan, false).await?.apply(&client).await {
        Ok(revisions) => Ok(*revisions.end()),
        Err(Failure::Outdated) => Err(conflict()),
        Err(Failure::Other(error)) => Err(error),
    }
}

/// Undoes a `put` that has replaced the lease of its key, which no other command does. If the earlier lease has ended
/// meanwhile, the key would be gone, too.
async fn restore_with_lease(
    client: &Client,
    now: &KeyValue,
    earlier: &KeyValue,
) -> Result<i64, Error> {
    let is_unchanged = Compare::mod_revision(&now.key).equals(now.mod_revision);
    let write = |operation| client.txn().when(is_unchanged.clone()).then(operation).commit();
    let written = match write(Op::put_with_lease(&now.key, &earlier.value, earlier.lease)).await {
        Err(error) if error.status().is_some_and(|status| status.code() == Code::NotFound) => {
            write(Op::delete(&now.key)).await?
        }
        written => written?,
    };
    written.succeeded.then_some(written.revision).ok_or_else(conflict)
}

/// The changes from the current state of the keys to their earlier one. Fails if another client has written one of
/// them, even with the same value.
async fn reverse(client: &Client, change: &Change<'_>) -> Result<Plan, Error> {
    let value = |kv: &Option<KeyValue>| kv.as_ref().map(|kv| kv.value.clone());
    let differences =
        Vec::from_iter(change.differences.iter().filter(|it| value(&it.old) != value(&it.new)));
    let keys = Vec::from_iter(differences.iter().map(|it| it.key().to_vec().into()));
    let mut plan = Plan::default();
    let mut foreign = Vec::new();
    for (difference, now) in differences.into_iter().zip(read_keys(client, &keys).await?) {
        if difference.new.is_none() && difference.old.as_ref().is_some_and(|old| old.lease != 0) {
            eprintln!("Left alone because of a lease: {}", readable(difference.key()));
        } else if value(&now) != value(&difference.new)
            || now.as_ref().is_some_and(|kv| kv.mod_revision > *change.revisions.end())
        {
            foreign.push(difference.key());
        } else {
            plan.changes.push(Difference { old: now, new: difference.old.clone() });
        }
    }
    let Some(first) = foreign.first() else { return Ok(plan) };
    Err(Error::General(format!(
        "another client has changed {} since, such as {}, so nothing was changed",
        counted(foreign.len(), "key"),
        readable(first)
    )))
}
