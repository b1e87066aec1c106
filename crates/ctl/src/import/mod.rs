//! `export` and `import`: keys as a file, to edit, review and keep in version control.
//!
//! - [`document`]: the files that `export` writes
//! - [`parse`]: the files that `import` reads
//! - [`plan`]: what an import changes
//! - [`batches`]: the writes that apply these changes
//! - [`apply`]: the steps from the confirmation to the wait for reporters
//! - [`revert`]: takes them back if reporters reject them
//! - [`copy`] and [`undo`]: the commands that apply other changes in the same way

mod apply;
mod batches;
pub(crate) mod copy;
mod document;
mod parse;
mod plan;
pub(crate) mod revert;
pub(crate) mod undo;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use quorate_proto::etcdserverpb::RangeRequest;

use self::apply::ApplyArgs;
use self::parse::{FileFormat, Problem, profiles};
use self::plan::Goal;
use self::revert::UndoOnFailureArgs;
use crate::client::range::key_range;
use crate::commands::client_and_format;
use crate::commands::keys::history::{Time, revision_at};
use crate::commands::keys::past::Source;
use crate::commands::keys::path::{Siblings, directory_prefix, shell_word};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Format;
use crate::terminal::paint::{counted, readable};

/// Long help of `export`.
pub(crate) const EXPORT_HELP: &str = "\
Writes all keys that begin with PREFIX, with their values, as YAML or with `-w json` as JSON.

The file is meant for people: edit it, review it, keep it in version control, and apply it with `import`. Keys with a \
lease are left out, because they would never expire after an import. Use `snapshot save` for backups.";

/// Long help of `import`.
pub(crate) const IMPORT_HELP: &str = "\
Writes the keys of files, after showing what changes and asking for confirmation.

It reads YAML, JSON, TOML, .properties and .env files and the output of `consul kv export`. It detects the format from \
the name and the content, and asks for --format if they leave doubt. Nested names are joined with /, and the items of a \
list are numbered from 0. null yields no key.

FILE may be - for standard input, or a directory, whose .yaml, .yml and .json files are read recursively; with \
--format=toml, properties or env, its files of that format are read instead. Keys that are not in the files are kept, \
unless --prune names a prefix. Nothing outside --prefix is deleted. An import of up to 32 MiB is one revision. If \
another client changes a key of the files or of --prune meanwhile, nothing of that revision is applied.

  quoratectl import config.yaml --prefix=/app/
  quoratectl export /app/ > app.yaml
  quoratectl import app.yaml --prune=/app/";

/// Arguments of `export`.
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
    /// Only keys that begin with this; '' for all
    #[arg(value_name = "PREFIX")]
    prefix: OsString,
}

/// Arguments of `import`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ImportArgs {
    /// Put the keys of the files below this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// The format of the files; detected by default
    #[arg(long, ignore_case = true)]
    format: Option<FileFormat>,
    /// Delete keys that begin with this and are not in the files, but none outside --prefix
    #[arg(long, value_name = "PREFIX")]
    prune: Option<OsString>,
    /// Merge the documents and files that Spring would use with these profiles
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    profile: Vec<String>,
    #[command(flatten)]
    apply: ApplyArgs,
    #[command(flatten)]
    undo: UndoOnFailureArgs,
    /// Files, directories, or - for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
}

/// Runs `export`.
pub(crate) async fn export(
    args: &ExportArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let style = match format {
        Format::Simple => document::Style::Yaml,
        Format::Json => document::Style::Json,
        _ => {
            let text = "export writes YAML by default, and JSON with -w json";
            return Err(Error::BadFeature(text.to_owned()));
        }
    };
    // `import --prefix` adds a missing slash, so remove it with the prefix.
    let stripped =
        if args.strip_prefix { directory_prefix(args.prefix.as_bytes()) } else { Vec::new() };
    let prefix =
        if args.strip_prefix { &OsString::from_vec(stripped.clone()) } else { &args.prefix };
    let (key, range_end) = key_range(prefix, None, true, false);
    let revision = match args.at {
        Some(time) => revision_at(&client, (&key, &range_end), time).await?,
        None => args.rev,
    };
    let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
    let mut pages = Source::find(&client, &request).await?.pages(&client, request);
    // Buffer the whole export, so that a failure cannot leave a truncated file. `import --prune` would delete the keys
    // that are missing from such a file.
    let mut text = Vec::new();
    let mut writer = document::Writer::new(style, &mut text);
    let mut leased = 0_u64;
    let mut siblings = Siblings::of(args.prefix.as_bytes());
    while let Some(page) = pages.next().await? {
        siblings.count(page.iter().map(|kv| &kv.key[..]));
        for kv in &page {
            if kv.lease == 0 {
                writer.write(strip(&kv.key, &stripped)?, &kv.value)?
            } else {
                leased += 1
            }
        }
    }
    writer.finish()?;
    out.write_all(&text)?;
    siblings.warn();
    if leased > 0 {
        eprintln!("Left out {} with a lease.", counted(leased, "key"));
    }
    Ok(())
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

/// Runs `import`.
pub(crate) async fn import(
    args: &ImportArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    args.files.iter().try_for_each(crate::local::check)?;
    let mut list_ends = Vec::new();
    let wanted = read_all(args, &mut list_ends)?;
    let prefix = args.prefix.as_deref().unwrap_or_default().as_bytes();
    let prune = args.prune.as_ref().map(|prune| confine(prune.as_bytes(), prefix)).transpose()?;
    if let Some(prefix) = &prune {
        check_prune(&wanted, prefix.as_bytes())?;
    }
    warn_of_doubled_prefix(&wanted, prefix);
    let client = apply::connect("import", &batches::with_room_for(&wanted, flags))?;
    let goal = Goal { keys: wanted, prune: prune.map(|prune| prune.into_vec().into()) };
    let plan = goal.plan(&client).await?;
    plan.show(args.apply.keys_only, out)?;
    if let Some(prefix) = &goal.prune {
        Siblings::of(prefix).count(plan.deleted_keys()).warn();
        list_ends.retain(|key| !key.starts_with(prefix));
    }
    plan::warn_of_removed_items(&client, &goal.keys, &list_ends).await?;
    let applied = args.apply.apply(&client, &plan, Some(&goal), out).await?;
    applied.wait_or_undo(&args.undo, &client, flags).await
}

/// Warns if all keys of the files had `prefix` already, as those of an export have.
fn warn_of_doubled_prefix(wanted: &BTreeMap<Bytes, Bytes>, prefix: &[u8]) {
    let prefix = directory_prefix(prefix);
    let doubled = [&prefix, prefix.strip_prefix(b"/").unwrap_or(&prefix)].concat();
    if doubled != prefix && !wanted.is_empty() && wanted.keys().all(|key| key.starts_with(&doubled))
    {
        eprintln!(
            "Warning: the keys of the files have the prefix already, so they go below {}. Leave out --prefix, or use \
             `export --strip-prefix`",
            readable(&doubled)
        );
    }
}

/// The prefix of the keys that both begin with `prune` and are below `prefix`.
fn confine(prune: &[u8], prefix: &[u8]) -> Result<OsString, Error> {
    let directory = directory_prefix(prefix);
    if prune.starts_with(&directory) {
        return Ok(OsString::from_vec(prune.to_vec()));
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
        eprintln!("Warning: --prune is wider than --prefix; only keys below {name} are pruned");
    }
    Ok(OsString::from_vec(directory))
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

/// Reads the keys of all files. It is an error if two files contain the same key. Also collects
/// the key after the last item of each list.
fn read_all(
    args: &ImportArgs,
    list_ends: &mut Vec<Bytes>,
) -> Result<BTreeMap<Bytes, Bytes>, Error> {
    let mut files = Vec::new();
    for path in &args.files {
        files.extend(files_of(path, args.format)?);
    }
    if !args.profile.is_empty() {
        return read_profiles(&files, args, list_ends);
    }
    let mut all = BTreeMap::new();
    for file in &files {
        let entries = read(file, args, parse::parse)?;
        if files.len() > 1 && is_spring_profile(file) {
            eprintln!(
                "Warning: {}: this Spring profile is merged with the other files; select one with --profile",
                file.display()
            );
        }
        for warning in entries.warnings() {
            eprintln!("Warning: {}: {warning}", file.display());
        }
        list_ends.extend(entries.list_ends);
        for (key, entry) in entries.keys {
            let line = entry.line;
            if let Some((first_file, first)) = all.insert(key.clone(), (file, entry)) {
                return Err(Error::General(format!(
                    "{}: line {line}: duplicate key {}, first defined on line {} of {}",
                    file.display(),
                    readable(&key),
                    first.line,
                    first_file.display()
                )));
            }
        }
    }
    Ok(all.into_iter().map(|(key, (_, entry))| (key, entry.value)).collect())
}

/// Like [`read_all`], for `--profile`: later documents override earlier ones.
fn read_profiles(
    files: &[PathBuf],
    args: &ImportArgs,
    list_ends: &mut Vec<Bytes>,
) -> Result<BTreeMap<Bytes, Bytes>, Error> {
    let read = |file: &PathBuf| Ok((file.clone(), read(file, args, parse::parse_documents)?));
    let is_sole_argument = files.len() == 1 && args.files == files;
    let files = files.iter().map(read).collect::<Result<Vec<_>, Error>>()?;
    let merged =
        profiles::merge(&files, &args.profile, is_sole_argument).map_err(Error::General)?;
    merged.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
    list_ends.extend(merged.list_ends.into_values());
    Ok(merged.properties.into_values().flatten().collect())
}

/// Whether the file is named like `application-prod.yml`.
fn is_spring_profile(file: &Path) -> bool {
    file.file_name().is_some_and(|name| name.as_bytes().starts_with(b"application-"))
}

/// Returns `path` itself if it is a file. For a directory, returns the files to import from it and its subdirectories.
fn files_of(path: &Path, format: Option<FileFormat>) -> Result<Vec<PathBuf>, Error> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    search(path, &mut BTreeSet::new(), &mut files)?;
    files.sort();
    for (other, flag) in [(FileFormat::Toml, "toml"), (FileFormat::Properties, "properties")] {
        let skipped =
            Vec::from_iter(files.iter().filter(|file| format.is_none() && other.selects(file)));
        if let Some(first) = skipped.first() {
            eprintln!(
                "Warning: leaving out {}, such as {}. Name them, or import them with --format={flag}",
                counted(skipped.len(), &format!(".{flag} file")),
                first.display()
            );
        }
    }
    let format = format.unwrap_or(FileFormat::Yaml);
    files.retain(|file| format.selects(file));
    if files.is_empty() {
        let kinds = format.extensions().join(" or ");
        return Err(Error::General(format!("{}: no {kinds} files", path.display())));
    }
    Ok(files)
}

/// Adds the files below `directory`. Hidden directories, such as `.git`, are skipped. Links are followed, but no
/// directory is read twice.
fn search(
    directory: &Path,
    seen: &mut BTreeSet<PathBuf>,
    files: &mut Vec<PathBuf>,
) -> Result<(), Error> {
    let failed = |error| Error::General(format!("{}: {error}", directory.display()));
    if !seen.insert(directory.canonicalize().map_err(failed)?) {
        return Ok(());
    }
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let path = entry.path();
        if !path.is_dir() {
            files.push(path);
        } else if !entry.file_name().as_bytes().starts_with(b".") {
            search(&path, seen, files)?;
        }
    }
    Ok(())
}

fn read<T>(
    path: &Path,
    args: &ImportArgs,
    parse: impl Fn(&str, &Path, Option<FileFormat>, &[u8]) -> Result<T, Problem>,
) -> Result<T, Error> {
    let bytes = if path == Path::new("-") {
        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes).map(|_| bytes)
    } else {
        fs::read(path)
    };
    let failed =
        |reason: &dyn std::fmt::Display| Error::General(format!("{}: {reason}", path.display()));
    let text = bytes
        .and_then(|bytes| parse::decode(&bytes, path, args.format))
        .map_err(|error| failed(&error))?;
    let prefix = args.prefix.as_deref().unwrap_or_default().as_bytes();
    parse(&text, path, args.format, prefix).map_err(|problem| failed(&problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_read_recursively() {
        let directory = tempfile::tempdir().unwrap();
        let keys = |format| -> Result<Vec<Bytes>, String> {
            let files = vec![directory.path().to_owned()];
            let args = ImportArgs {
                profile: Vec::new(),
                prefix: None,
                format,
                prune: None,
                apply: ApplyArgs::default(),
                undo: UndoOnFailureArgs::default(),
                files,
            };
            Ok(read_all(&args, &mut Vec::new())
                .map_err(|error| error.to_string())?
                .into_keys()
                .collect())
        };
        let write = |name: &str, text: &str| {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("README.md", "");
        let error = keys(None).unwrap_err();
        assert!(error.contains("no .yaml"), "{error}");
        write("a.yaml", "/a: 1");
        write("team/b.YML", "/b: 1");
        write("team/deep/c.json", r#"{"/c": "1"}"#);
        write(".git/d.yaml", "/d: 1");
        // A link to the directory itself.
        std::os::unix::fs::symlink(directory.path(), directory.path().join("team/all")).unwrap();
        write(".env", "E=1");
        write(".env.local", "F=1");
        write("Cargo.toml", "t = 1");
        write("gradle.PROPERTIES", "p 1");
        write("a.yaml.bak", "/old: 1");
        write("tox.ini", "[tox]");
        assert_eq!(keys(Some(FileFormat::Toml)).unwrap(), ["t"]);
        assert_eq!(keys(Some(FileFormat::Properties)).unwrap(), ["p"]);
        assert_eq!(keys(None).unwrap(), ["/a", "/b", "/c"]);
        assert_eq!(keys(Some(FileFormat::Env)).unwrap(), ["E", "F"]);
        write("b.yaml", "\n/a: 2");
        let error = keys(None).unwrap_err();
        assert!(
            error.contains("b.yaml: line 2: duplicate key /a, first defined on line 1 of "),
            "{error}"
        );
    }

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
            assert_eq!(confine(prune.as_bytes(), prefix.as_bytes()).unwrap(), expected);
        }
        assert!(confine(b"/app-staging", b"/app").is_err());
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
