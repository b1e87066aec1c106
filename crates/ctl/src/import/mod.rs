//! `export` and `import`: keys as a file, to edit, review and keep in version control.
//!
//! - [`export`]: that command, which writes a [`document`]
//! - [`input`]: finds and reads the files of `import`, which [`parse`] parses
//! - [`files`]: directories in which each file is one key, for both commands
//! - [`overlay`]: lets later files override earlier ones
//! - [`shapes`]: what they say about keys that they lack
//! - [`plan`]: what an import changes
//! - [`batches`]: the writes that apply these changes
//! - [`apply`]: the steps from the confirmation to the wait for reporters
//! - [`revert`]: takes them back if reporters reject them
//! - [`copy`] and [`undo`]: the commands that apply other changes in the same way

mod apply;
mod batches;
pub(crate) mod copy;
mod document;
pub(crate) mod export;
mod files;
mod input;
mod overlay;
mod parse;
mod plan;
pub(crate) mod revert;
mod shapes;
pub(crate) mod undo;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use clap::Args;

use self::apply::ApplyArgs;
use self::input::{Input, InputArgs};
use self::plan::{Goal, Plan};
use self::revert::UndoOnFailureArgs;
use self::shapes::is_denied;
use crate::client::Client;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::leased::LeaseArgs;
use crate::keys::path::{SiblingArgs, Siblings, directory_prefix, shell_word};
use crate::terminal::paint::readable;

/// Long help of `import`.
pub(crate) const IMPORT_HELP: &str = "\
Writes the keys of files, after showing what changes and asking for confirmation.

It reads YAML, JSON, TOML, .properties and .env files and the output of `consul kv export`. A file's extension or --format \
selects the format. Standard input needs no --format for YAML, JSON and Consul. Nested names are joined with /, \
and the items of a list are numbered from 0. A list replaces the stored one. null yields no key.

FILE may be - for standard input, or a directory, whose .yaml, .yml and .json files are read recursively; with \
--format=toml, properties or env, its files of that format are read instead. Other keys are kept, \
unless --prune names a prefix. Nothing outside --prefix is deleted. An import of up to 32 MiB is one revision. If \
another client changes a key of the files or of --prune meanwhile, nothing of that revision is applied.

With --format=files, each file below a directory becomes one key, named by its relative path, with its bytes unchanged. \
.git is skipped. Links within the directory are followed; other links, and names that `sync` would skip, are refused.

With --overlay, mappings and directories are merged. Values, lists and files replace earlier ones, and null or {} removes \
them. A link leads to the file that replaces its target.

  quoratectl import config.yaml --prefix=/app/
  quoratectl export /app/ > app.yaml
  quoratectl import app.yaml --prune=/app/
  quoratectl import --format=files conf --prefix=/nginx/ --prune=/nginx/
  quoratectl import --overlay base prod --prefix=/app/ --prune=/app/ --dry-run --exit-code";

/// Arguments of `import`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    input: InputArgs,
    /// Delete keys that begin with this and are not in the files, but none outside --prefix
    #[arg(long, value_name = "PREFIX")]
    prune: Option<OsString>,
    /// Only warn if the result may differ from what the files mean, as with ${NAME} in a .env file
    #[arg(long)]
    lenient: bool,
    #[command(flatten)]
    siblings: SiblingArgs,
    #[command(flatten)]
    leases: LeaseArgs,
    #[command(flatten)]
    apply: ApplyArgs,
    #[command(flatten)]
    undo: UndoOnFailureArgs,
}

/// Runs `import`.
pub(crate) async fn import(
    args: &ImportArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let Input { keys, shapes, mut doubts } = Input::read(&args.input, args.prune.is_some())?;
    let prefix = args.input.prefix();
    let prune = args.prune.as_ref().map(|prune| confine(prune.as_bytes(), prefix, &mut doubts));
    let prune = prune.transpose()?;
    if let Some(prefix) = &prune {
        check_prune(&keys, prefix)?;
    }
    doubts.extend(doubled_prefix(&keys, prefix));
    args.settle(doubts)?;
    let client = apply::connect("import", &batches::with_room_for(&keys, flags))?;
    let mut goal = Goal { keys, prune, lists: shapes.lists.clone() };
    let plan = args.plan(&client, &mut goal).await?;
    plan.show(args.apply.preview.hides_values(), out)?;
    if let Some(prefix) = &goal.prune {
        let pruned = plan.deleted_keys().filter(|key| goal.prunes(key));
        args.siblings.check(Siblings::of(prefix).count(pruned), "")?;
    }
    args.leases.check(plan.existing())?;
    args.settle(Vec::from_iter(shapes.contradictions(&client, &goal, &plan).await?))?;
    let applied = args.apply.apply(&client, &plan, Some(&goal), out).await?;
    applied.wait_or_undo(&args.undo.keys_only(args.apply.preview.keys_only), &client, flags).await
}

impl ImportArgs {
    /// Fails if there are `doubts` that the result is what the user means. With `--lenient`, they are warnings.
    fn settle(&self, doubts: Vec<String>) -> Result<(), Error> {
        if !self.lenient && !doubts.is_empty() {
            return Err(Error::Hinted {
                text: doubts.join("\n"),
                hint: "Nothing was changed. --lenient imports the files regardless.".to_owned(),
            });
        }
        for doubt in doubts {
            eprintln!("Warning: {doubt}");
        }
        Ok(())
    }

    /// Compares `goal` with the store. Removes its lists if the user may read only their present items.
    async fn plan(&self, client: &Client, goal: &mut Goal) -> Result<Plan, Error> {
        match goal.plan(client).await {
            Err(error) if is_denied(&error) && !goal.lists.is_empty() => goal.lists.clear(),
            plan => return plan,
        }
        let plan = goal.plan(client).await?;
        let doubt = "you may not read all keys below a list, so its removed items would stay";
        self.settle(vec![doubt.to_owned()])?;
        Ok(plan)
    }
}

/// The doubt if all keys of the files had `prefix` already, as those of an export have.
fn doubled_prefix(wanted: &BTreeMap<Bytes, Bytes>, prefix: &[u8]) -> Option<String> {
    let prefix = directory_prefix(prefix);
    let doubled = [&prefix, prefix.strip_prefix(b"/").unwrap_or(&prefix)].concat();
    let is_doubled = doubled != prefix
        && !wanted.is_empty()
        && wanted.keys().all(|key| key.starts_with(&doubled));
    is_doubled.then(|| {
        format!(
            "the keys of the files have the prefix already, so they would go below {}. Leave out --prefix, or use \
             `export --strip-prefix`",
            readable(&doubled)
        )
    })
}

/// The prefix of the keys that both begin with `prune` and are below `prefix`.
fn confine(prune: &[u8], prefix: &[u8], doubts: &mut Vec<String>) -> Result<Bytes, Error> {
    let directory = directory_prefix(prefix);
    if prune.starts_with(&directory) {
        return Ok(Bytes::copy_from_slice(prune));
    }
    let name = readable(&directory);
    if !directory.starts_with(prune) {
        return Err(Error::General(format!(
            "--prune={} is outside --prefix={name}; nothing was changed. --prune takes the beginning of whole keys, \
             as in --prune={name}",
            readable(prune)
        )));
    }
    if directory_prefix(prune) != directory {
        doubts
            .push(format!("--prune is wider than --prefix, but only --prune={name} takes effect"));
    }
    Ok(directory.into())
}

/// Refuses a `--prune` that would delete all keys with the prefix. That happens if no key in the files has the prefix,
/// which is probably the result of a failed export.
fn check_prune(wanted: &BTreeMap<Bytes, Bytes>, prefix: &[u8]) -> Result<(), Error> {
    if wanted.keys().any(|key| key.starts_with(prefix)) {
        return Ok(());
    }
    let word = shell_word(prefix);
    let separator = if prefix.starts_with(b"-") { "-- " } else { "" };
    let prefix = readable(prefix);
    Err(Error::General(format!(
        "no key in the files begins with {prefix:?}, so --prune would delete all that do; nothing was changed. To \
         delete them, use `quoratectl del --prefix {separator}{word}`"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_stays_below_the_prefix() {
        for (prune, prefix, expected) in [
            ("/app", "/app", "/app/"),
            ("/app", "/app/", "/app/"),
            ("/", "/app", "/app/"),
            ("", "app:", "app:"),
            ("/app/db", "/app", "/app/db"),
            ("/app", "", "/app"),
        ] {
            assert_eq!(
                confine(prune.as_bytes(), prefix.as_bytes(), &mut Vec::new()).unwrap(),
                expected
            );
        }
        assert!(confine(b"/app-staging", b"/app", &mut Vec::new()).is_err());
    }

    #[test]
    fn prune_needs_a_key_with_the_prefix() {
        let wanted = |key: &'static str| BTreeMap::from([(key.into(), Bytes::new())]);
        for wanted in [BTreeMap::new(), wanted("/other")] {
            let error = check_prune(&wanted, b"/app/").unwrap_err().to_string();
            assert!(error.contains("nothing was changed"), "{error}");
        }
        check_prune(&wanted("/app/a"), b"/app/").unwrap();
    }
}
