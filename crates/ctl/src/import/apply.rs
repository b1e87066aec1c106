//! What `import`, `copy` and `undo` do with their plan: confirm it, write it, and wait for the reporters.

use std::io::Write;
use std::ops::RangeInclusive;

use clap::Args;

use super::batches::{Batches, Failure, conflict};
use super::plan::{Goal, Plan, is_compacted};
use super::revert::UndoOnFailureArgs;
use crate::client::{Client, client_and_format};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::preview::PreviewArgs;
use crate::keys::rollout::{Change, Scope, WaitArgs, Written};
use crate::print::Format;
use crate::terminal::confirm_changes;
use crate::terminal::paint::{counted, readable};

/// After leased keys have failed a Txn's conditions on ranges this often, these conditions are left out.
const RANGE_ATTEMPTS_MAX: usize = 5;

/// The flags that these commands share.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct ApplyArgs {
    #[command(flatten)]
    pub(super) preview: PreviewArgs,
    /// Apply the changes without asking
    #[arg(long, short = 'y')]
    yes: bool,
    /// Write revisions of up to 100 changes and 1 MiB, instead of one
    #[arg(long, hide_short_help = true)]
    split: bool,
}

/// Creates the client of `command`.
pub(super) fn connect(command: &str, flags: &GlobalFlags) -> Result<Client, Error> {
    match client_and_format(flags)? {
        (client, Format::Simple) => Ok(client),
        _ => Err(Error::BadFeature(format!("{command} prints only the format simple"))),
    }
}

/// What was done with a plan.
#[must_use = "the reporters may have to be waited for"]
pub(super) enum Applied<'p> {
    DryRun,
    Nothing(&'p Plan),
    /// With the revisions from the first write to the last.
    Changes(&'p Plan, RangeInclusive<i64>),
}

impl Applied<'_> {
    pub(super) async fn wait(&self, wait: &WaitArgs, client: &Client) -> Result<(), Error> {
        match self {
            Applied::DryRun => Ok(()),
            Applied::Nothing(plan) => wait.for_keys(client, plan.all_keys(), None).await,
            Applied::Changes(plan, revisions) => {
                let last = *revisions.end();
                let is_single = *revisions.start() == last;
                let written = if is_single { Written::As(last) } else { Written::UpTo(last) };
                let all = Scope::of_keys(plan.all_keys());
                wait.for_changes(client, plan.changed_keys(), &all, written).await
            }
        }
    }

    pub(super) async fn wait_or_undo(
        &self,
        args: &UndoOnFailureArgs,
        client: &Client,
        flags: &GlobalFlags,
    ) -> Result<(), Error> {
        let wait = args.wait();
        let waiting = Box::pin(self.wait(&wait, client));
        let Applied::Changes(plan, revisions) = self else { return waiting.await };
        let change = Change { differences: &plan.changes, revisions: revisions.clone() };
        args.supervise(waiting, change, client, flags).await
    }
}

impl ApplyArgs {
    /// Applies a `plan` that has been shown. `goal` is its origin, unless the plan concerns only the keys that it writes.
    pub(super) async fn apply<'p>(
        &self,
        client: &Client,
        plan: &'p Plan,
        goal: Option<&Goal>,
        out: &mut dyn Write,
    ) -> Result<Applied<'p>, Error> {
        let batches = Batches::new(client, plan, self.split).await?;
        if !self.split {
            batches.check_single()?;
        }
        batches.warn(&plan.changes);
        if self.preview.dry_run {
            self.preview.end_dry_run(plan.changes.len())?;
            return Ok(Applied::DryRun);
        }
        if plan.changes.is_empty() {
            return Ok(Applied::Nothing(plan));
        }
        if !self.yes {
            confirm_changes()?;
        }
        let unguarded = goal.filter(|_| !batches.is_atomic);
        let written = match unguarded {
            Some(goal) => Box::pin(self.write_unless_outdated(client, plan, goal)).await,
            None => batches.apply(client).await,
        };
        let revisions = written.map_err(|failure| match failure {
            Failure::Outdated => {
                batches.print_failure(0, 0);
                conflict()
            }
            Failure::Other(error) => error,
        })?;
        let revision = *revisions.end();
        writeln!(out, "Applied {}", counted(plan.changes.len(), "change"))?;
        out.flush()?;
        match batches.count() {
            1 => eprintln!("Stored as revision {revision}"),
            count => eprintln!("Stored in {count} revisions, of which the last is {revision}"),
        }
        if let Some(goal) = unguarded {
            verify(client, goal, revision).await?;
        }
        Ok(Applied::Changes(plan, revisions))
    }

    /// Writes a plan that the cluster cannot guard completely. Compares once more just before, which covers the time
    /// in which the user has read the plan.
    async fn write_unless_outdated(
        &self,
        client: &Client,
        shown: &Plan,
        goal: &Goal,
    ) -> Result<RangeInclusive<i64>, Failure> {
        for attempt in 0..=RANGE_ATTEMPTS_MAX {
            let mut plan = goal.plan(client).await.map_err(Failure::Other)?;
            if !plan.existing().eq(shown.existing()) {
                break;
            }
            if attempt == RANGE_ATTEMPTS_MAX {
                plan.ranges.clear();
            }
            let batches = Batches::new(client, &plan, self.split).await.map_err(Failure::Other)?;
            match batches.apply(client).await {
                // The next comparison shows whether only a leased key has changed.
                Err(Failure::Outdated) => {}
                written => return written,
            }
        }
        Err(Failure::Outdated)
    }
}

/// Fails unless the store has reached `goal` with the last write, at `revision`.
async fn verify(client: &Client, goal: &Goal, revision: i64) -> Result<(), Error> {
    let rest = match goal.plan_at(client, revision).await {
        Err(error) if is_compacted(&error) => goal.plan(client).await,
        rest => rest,
    };
    let reason = match rest {
        Ok(rest) if rest.changes.is_empty() => return Ok(()),
        Ok(Plan { changes, .. }) => format!(
            "another client changed {} meanwhile, such as {}",
            counted(changes.len(), "key"),
            readable(changes[0].key())
        ),
        Err(error) => format!("the result cannot be checked: {error}"),
    };
    Err(Error::Hinted {
        text: format!("all changes were applied, but {reason}"),
        hint: "Run the command again to see the current difference.".to_owned(),
    })
}
