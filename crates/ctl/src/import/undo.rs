//! `undo`: takes back the changes of one revision, and keeps those of all others.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use clap::{Args, value_parser};
use quorate_client::raw::Refusal;
use quorate_proto::mvccpb::KeyValue;
use tonic::Code;

use super::apply::{ApplyArgs, connect};
use super::batches::with_room_for;
use super::plan::Plan;
use crate::client::pages::read_keys;
use crate::client::{Client, with_password};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::diff::{Comparison, Difference};
use crate::keys::path::{SiblingArgs, Siblings};
use crate::keys::rollout::WaitArgs;
use crate::terminal::paint::{counted, readable};

/// Long help of `undo`.
pub(crate) const HELP: &str = "\
Gives the keys that REVISION has changed their previous state, after showing what changes and asking for confirmation.

Later changes of other keys stay. If one of its keys has another value by now, nothing is applied. Keys with a \
lease are left alone. `history` lists the revisions. After a compaction, --prefix must be within a rule of `retention`.

  quoratectl undo 42
  quoratectl undo 42 --prefix=/app/ --wait";

/// Flags and arguments of `undo`.
#[derive(Args, Clone, Debug)]
pub(crate) struct UndoArgs {
    /// Only keys that begin with this; you must be permitted to read all of them
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    #[command(flatten)]
    siblings: SiblingArgs,
    #[command(flatten)]
    apply: ApplyArgs,
    #[command(flatten)]
    wait: WaitArgs,
    /// The revision to take back
    #[arg(value_name = "REVISION", value_parser = value_parser!(i64).range(2..))]
    revision: i64,
}

/// Runs `undo`.
pub(crate) async fn run(
    args: &UndoArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let flags = &with_password(flags)?;
    let client = connect("undo", flags)?;
    let mut plan = reverse(args, &client).await.map_err(explain)?;
    drop_repeated_values(&mut plan, args.revision);
    let mut siblings = Siblings::of(args.prefix.as_deref().unwrap_or_default().as_bytes());
    args.siblings.check(siblings.count(plan.changes.iter().map(Difference::key)), "")?;
    rebase(&client, &mut plan, args.revision).await?;
    plan.show(args.apply.preview.hides_values(), out)?;
    let restored = plan.changes.iter().flat_map(|change| &change.new);
    let restored = restored.map(|kv| (kv.key.clone(), kv.value.clone())).collect();
    let client = connect("undo", &with_room_for(&restored, flags))?;
    let applied = args.apply.apply(&client, &plan, None, out).await?;
    applied.wait(&args.wait.keys_only(args.apply.preview.keys_only), &client).await
}

/// The changes that lead from the revision to the one before it.
async fn reverse(args: &UndoArgs, client: &Client) -> Result<Plan, Error> {
    let prefix = args.prefix.clone().unwrap_or_default();
    let revision = args.revision;
    let mut comparison = Comparison::start(client, &prefix, revision, revision - 1).await?;
    let mut plan = Plan::default();
    while let Some(change) = comparison.next(false).await? {
        if is_leased(&change) {
            eprintln!("Left alone because of a lease: {}", readable(change.key()));
        } else {
            plan.changes.push(change);
        }
    }
    if plan.changes.is_empty() {
        let place = if prefix.is_empty() { "" } else { " with this prefix" };
        return Err(Error::General(format!("revision {revision} has no change to undo{place}")));
    }
    Ok(plan)
}

fn is_leased(Difference { old, new }: &Difference) -> bool {
    // The retained history lacks leased versions, so a key that has existed before seems to be new.
    let replaces_hidden = new.is_none() && old.as_ref().is_some_and(|kv| kv.version > 1);
    replaces_hidden || old.iter().chain(new).any(|kv| kv.lease != 0)
}

/// Whether both states lack the key, or have the same value and lease.
fn is_same(one: Option<&KeyValue>, other: Option<&KeyValue>) -> bool {
    one.map(|kv| (&kv.value, kv.lease)) == other.map(|kv| (&kv.value, kv.lease))
}

/// Leaves out the keys to which `revision` gave the value that they had. Warns if no other remains.
fn drop_repeated_values(plan: &mut Plan, revision: i64) {
    let repeated = plan.changes.extract_if(.., |it| is_same(it.old.as_ref(), it.new.as_ref()));
    let repeated = Vec::from_iter(repeated.filter_map(|change| change.new));
    let Some(first) = repeated.first().filter(|_| plan.changes.is_empty()) else {
        plan.skipped = repeated.into_iter().map(|kv| kv.key).collect();
        return;
    };
    eprintln!(
        "Warning: revision {revision} changed no value, so there is nothing to undo. The previous write of {} is \
         revision {}",
        readable(&first.key),
        first.mod_revision
    );
    // `--wait` still waits for these keys.
    plan.unchanged = repeated;
}

/// Lets the changes of `plan` start from the current state of their keys. Fails unless these have the values that
/// `revision` has left, whatever was written in between.
async fn rebase(client: &Client, plan: &mut Plan, revision: i64) -> Result<(), Error> {
    let current = read_keys(client, &plan.changed_keys()).await?;
    let mut changed = Vec::new();
    for (change, now) in plan.changes.iter_mut().zip(current) {
        if is_same(change.old.as_ref(), now.as_ref()) {
            change.old = now;
        } else {
            changed.push(change);
        }
    }
    let Some(first) = changed.first() else { return Ok(()) };
    Err(Error::Hinted {
        text: format!(
            "{} changed again after revision {revision}, such as {}; nothing was changed",
            counted(changed.len(), "key"),
            readable(first.key())
        ),
        hint: format!(
            "`quoratectl history KEY` shows the later changes, and `quoratectl rollback --exact KEY --to={}` \
             discards them, too.",
            revision - 1
        ),
    })
}

/// Adds a hint if a narrower range may be readable.
fn explain(error: Error) -> Error {
    let Error::Rpc(status) = &error else { return error };
    let hint = match status.code() {
        Code::PermissionDenied => "Name a --prefix that you may read.",
        Code::OutOfRange if !Refusal::FutureRevision.is(status) => {
            "Name a longer --prefix, so that all its keys have that history. `quoratectl retention list` shows the rules."
        }
        _ => return error,
    };
    Error::Hinted {
        text: format!("{}; nothing was changed", status.message()),
        hint: hint.to_owned(),
    }
}
