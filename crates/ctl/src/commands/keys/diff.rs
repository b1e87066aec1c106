//! `diff`: compares keys at two revisions.

use std::ffi::OsString;
use std::io::Write;

use clap::Args;
use serde_json::json;

use crate::client::client_and_format;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::go;
use crate::keys::diff::{Comparison, describe, show_all};

/// Long help of `diff`.
pub(crate) const HELP: &str = "\
Compares the keys that begin with PREFIX at two revisions, in the format of `diff -u`.

Without NEW, the second revision is the current one. `history`, `get KEY -w fields` and `watch` print revisions. \
Revisions before the last compaction are available only as far as `retention` keeps them.";

/// Flags and arguments of `diff`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DiffArgs {
    /// Print only the names of changed keys
    #[arg(long)]
    keys_only: bool,
    /// A prefix, which may be empty, and one or two revisions
    #[arg(value_name = "PREFIX OLD [NEW]")]
    arguments: Vec<OsString>,
}

/// Runs `diff`.
pub(crate) async fn run(
    args: &DiffArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (prefix, old, new) = match &args.arguments[..] {
        [prefix, old] => (prefix, revision(old)?, 0),
        [prefix, old, new] => (prefix, revision(old)?, revision(new)?),
        _ => {
            let text = "diff command needs a prefix and one or two revisions";
            return Err(Error::BadArgs(text.to_owned()));
        }
    };
    let (client, format) = client_and_format(flags)?;
    let is_json = format.is_json()?;
    let mut comparison = Comparison::start(&client, prefix, old, new).await?;
    let mut list = Vec::new();
    while let Some(difference) = comparison.next(args.keys_only).await? {
        if is_json {
            list.push(describe(&difference));
        } else {
            show_all(&[difference], args.keys_only, out)?;
        }
    }
    if is_json {
        let from = old;
        let to = comparison.new_revision();
        writeln!(out, "{}", json!({ "from": from, "to": to, "differences": list }))?;
    }
    Ok(())
}

fn revision(text: &OsString) -> Result<i64, Error> {
    let revision = go::parse_int(&text.to_string_lossy(), 10).map_err(Error::BadArgs)?;
    match revision {
        1.. => Ok(revision),
        _ => Err(Error::BadArgs(format!("{revision} is not a revision; the first one is 1"))),
    }
}
