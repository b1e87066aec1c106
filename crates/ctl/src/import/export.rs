//! `export`: writes the keys of a prefix as one document, or as a directory of files.
//!
//! All keys are read and checked before the first is written, so that a failure leaves no truncated export.
//! `import --prune` would delete the keys that such an export lacks.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

use clap::Args;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;

use super::document::{Style, Writer};
use super::files;
use crate::client::range::key_range;
use crate::client::{Client, client_and_format};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::moment::revision_at;
use crate::keys::past::Source;
use crate::keys::path::{Siblings, directory_prefix};
use crate::keys::reports;
use crate::keys::time::Time;
use crate::print::Format;
use crate::terminal::paint::{counted, readable};

/// Long help of `export`.
pub(crate) const HELP: &str = "\
Writes all keys that begin with PREFIX, with their values, as YAML or with `-w json` as JSON.

The file is meant for people: edit it, review it, keep it in version control, and apply it with `import`. Keys with a \
lease are left out, because they would never expire after an import. So are the keys below quorate-reports:, \
unless PREFIX names them. Use `snapshot save` for backups.

With --format=files, each key below PREFIX becomes a file in DIRECTORY, which must be new, or empty except for .git. If \
a key cannot be a file in it, nothing is written.

  quoratectl export /app/ > app.yaml
  quoratectl export --format=files /nginx/ conf";

/// Flags and arguments of `export`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ExportArgs {
    /// Read the store at this revision; 0 is the current one
    #[arg(long, default_value = "0", value_parser = crate::flags::parse_int)]
    rev: i64,
    /// Read the store as it was at this time, such as '2026-12-26 14:05' (UTC) or 10m
    #[arg(long, value_name = "TIME", value_parser = Time::parse, conflicts_with = "rev")]
    at: Option<Time>,
    /// Write the keys without PREFIX, for an import with --prefix
    #[arg(long)]
    strip_prefix: bool,
    /// Write each key as a file in DIRECTORY, without PREFIX
    #[arg(long, value_parser = ["files"], ignore_case = true, requires = "directory")]
    format: Option<String>,
    /// Only keys that begin with this; '' for all
    #[arg(value_name = "PREFIX")]
    prefix: OsString,
    /// Where --format=files writes
    #[arg(value_name = "DIRECTORY", requires = "format")]
    directory: Option<PathBuf>,
}

/// Runs `export`.
pub(crate) async fn run(
    args: &ExportArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    args.directory.iter().try_for_each(crate::local::check)?;
    let (client, format) = client_and_format(flags)?;
    let style = match format {
        Format::Simple => Style::Yaml,
        Format::Json if args.format.is_none() => Style::Json,
        _ => {
            let text = "export writes YAML by default, and either JSON with -w json or files with --format=files";
            return Err(Error::BadFeature(text.to_owned()));
        }
    };
    // `import --prefix` adds a missing slash, so remove it with the prefix.
    let below = directory_prefix(args.prefix.as_bytes());
    if let Some(directory) = &args.directory {
        let mut keys = BTreeMap::new();
        let add = |kv: KeyValue| {
            keys.insert(kv.key, kv.value);
            Ok(())
        };
        args.read(&client, &below, add).await?;
        files::write(directory, &below, &keys)?;
        return Ok(writeln!(out, "Wrote {}", counted(keys.len(), "file"))?);
    }
    let prefix = if args.strip_prefix { &below } else { args.prefix.as_bytes() };
    let stripped = if args.strip_prefix { prefix } else { &[] };
    let mut text = Vec::new();
    let mut writer = Writer::new(style, &mut text);
    args.read(&client, prefix, |kv| writer.write(strip(&kv.key, stripped)?, &kv.value)).await?;
    writer.finish()?;
    Ok(out.write_all(&text)?)
}

impl ExportArgs {
    /// Passes each key that has `prefix` to `add`, in order, except for those of running clients.
    async fn read(
        &self,
        client: &Client,
        prefix: &[u8],
        mut add: impl FnMut(KeyValue) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (key, range_end) = key_range(&OsString::from_vec(prefix.to_vec()), None, true, false);
        let revision = match self.at {
            Some(time) => revision_at(client, (&key, &range_end), time).await?,
            None => self.rev,
        };
        let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
        let mut pages = Source::find(client, &request).await?.pages(client, request);
        let mut leased = 0_u64;
        let mut skipped = 0_u64;
        let mut siblings = Siblings::of(prefix);
        while let Some(mut page) = pages.next().await? {
            skipped +=
                page.extract_if(.., |kv| reports::is_skipped(prefix, &kv.key)).count() as u64;
            siblings.count(page.iter().map(|kv| &kv.key[..]));
            for kv in page {
                if kv.lease == 0 { add(kv)? } else { leased += 1 }
            }
        }
        siblings.warn();
        if leased > 0 {
            eprintln!("Left out {} with a lease.", counted(leased, "key"));
        }
        if skipped > 0 {
            eprintln!("Left out {} below quorate-reports:.", counted(skipped, "key"));
        }
        Ok(())
    }
}

/// The rest of `key` after `prefix`. Fails if `import --prefix` would not give the same key again.
fn strip<'k>(key: &'k [u8], prefix: &[u8]) -> Result<&'k [u8], Error> {
    let name = &key[prefix.len()..];
    if name.is_empty() || (prefix.ends_with(b"/") && name.starts_with(b"/")) {
        return Err(Error::General(format!(
            "--strip-prefix leaves no valid name for the key {}",
            readable(key)
        )));
    }
    Ok(name)
}
