//! `copy`: an import whose keys come from another prefix.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use clap::Args;

use super::apply::{ApplyArgs, connect};
use super::batches::with_room_for;
use super::plan::Goal;
use super::revert::UndoOnFailureArgs;
use crate::client::with_password;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::leased::LeaseArgs;
use crate::keys::path::directory_prefix;
use crate::terminal::paint::{counted, readable};

/// Long help of `copy`.
pub(crate) const HELP: &str = "\
Copies the keys below FROM to the same names below TO, after showing what changes and asking for confirmation.

Keys with a lease are left out. As with `import`, the copy is one revision, and nothing is applied if another client \
changes one of its keys below TO meanwhile.

  quoratectl copy /staging/app/ /prod/app/ --prune --wait";

/// Flags and arguments of `copy`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CopyArgs {
    /// Delete the keys below TO that FROM lacks
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    leases: LeaseArgs,
    #[command(flatten)]
    apply: ApplyArgs,
    #[command(flatten)]
    undo: UndoOnFailureArgs,
    /// The prefix to read
    #[arg(value_name = "FROM")]
    from: OsString,
    /// The prefix to write
    #[arg(value_name = "TO")]
    to: OsString,
}

/// Runs `copy`.
pub(crate) async fn run(
    args: &CopyArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let from = directory_prefix(args.from.as_bytes());
    let to = directory_prefix(args.to.as_bytes());
    if from.starts_with(&to) || to.starts_with(&from) {
        return Err(Error::BadArgs("neither prefix may contain the other".to_owned()));
    }
    let flags = &with_password(flags)?;
    let client = connect("copy", flags)?;
    let source = client.explained(client.get_prefix(&from)).await?.kvs;
    let renamed = |key: &[u8]| Bytes::from([&to, &key[from.len()..]].concat());
    let settings = source.iter().filter(|kv| kv.lease == 0);
    let keys: BTreeMap<_, _> = settings.map(|kv| (renamed(&kv.key), kv.value.clone())).collect();
    if keys.len() < source.len() {
        eprintln!("Left out {} with a lease.", counted(source.len() - keys.len(), "key"));
    }
    if keys.is_empty() {
        let from = readable(&from);
        return Err(Error::General(format!(
            "there is no key to copy below {from}; nothing was changed"
        )));
    }
    let client = connect("copy", &with_room_for(&keys, flags))?;
    let goal = Goal { keys, prune: args.prune.then(|| to.into()), lists: BTreeSet::new() };
    let plan = goal.plan(&client).await?;
    plan.show(args.apply.preview.hides_values(), out)?;
    args.leases.check(plan.existing())?;
    let applied = args.apply.apply(&client, &plan, Some(&goal), out).await?;
    applied.wait_or_undo(&args.undo.keys_only(args.apply.preview.keys_only), &client, flags).await
}
