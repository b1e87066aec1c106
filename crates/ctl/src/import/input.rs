//! Finds the files that the arguments of `import` stand for, and combines their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use quorate_etcd_files::text::{self, Encoding};

use super::parse::{self, FileFormat, Problem, profiles};
use super::shapes::Shapes;
use crate::error::Error;
use crate::terminal::paint::readable;

/// The files of an import, and how they are read.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct InputArgs {
    /// Put the keys of the files below this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// The format of the files; by default, that of their extension
    #[arg(long, ignore_case = true)]
    format: Option<FileFormat>,
    /// The encoding of files without a byte-order mark, such as windows-1252 or shift_jis; UTF-8 by default
    #[arg(long, value_name = "LABEL")]
    encoding: Option<Encoding>,
    /// Merge the documents and files that Spring would use with these profiles
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    profile: Vec<String>,
    /// Files, directories, or - for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
}

impl InputArgs {
    pub(super) fn prefix(&self) -> &[u8] {
        self.prefix.as_deref().unwrap_or_default().as_bytes()
    }
}

/// What all files contain.
#[derive(Default)]
pub(super) struct Input {
    pub(super) keys: BTreeMap<Bytes, Bytes>,
    pub(super) shapes: Shapes,
    /// Why the keys may differ from what the user means.
    pub(super) doubts: Vec<String>,
}

impl Input {
    /// Reads the files of `args` for an import, which `prunes` other keys or keeps them.
    pub(super) fn read(args: &InputArgs, prunes: bool) -> Result<Input, Error> {
        args.files.iter().try_for_each(crate::local::check)?;
        let mut files = Vec::new();
        let mut skipped = Vec::new();
        for path in &args.files {
            files.extend(files_of(path, args.format, &mut skipped)?);
        }
        let mut input = match args.profile.is_empty() {
            true => Input::read_separate(&files, args)?,
            false => Input::read_profiles(&files, args)?,
        };
        let named = BTreeSet::from_iter(args.files.iter().flat_map(|path| path.canonicalize()));
        skipped.retain(|file| !file.canonicalize().is_ok_and(|path| named.contains(&path)));
        // `--format` selects files on purpose, but `--prune` would delete the keys of the others.
        let is_selection = args.format.is_some() && !prunes;
        for file in skipped {
            let path = file.display();
            if is_selection || !FileFormat::is_for_settings(&file) {
                eprintln!("Left out {path}");
            } else {
                input.doubts.push(format!("{path} is left out, unless it is named as an argument"));
            }
        }
        Ok(input)
    }

    /// Reads files of which no two may contain the same key.
    fn read_separate(files: &[PathBuf], args: &InputArgs) -> Result<Input, Error> {
        let mut input = Input::default();
        let mut all = BTreeMap::new();
        for file in files {
            let path = file.display();
            let entries = read(file, args, parse::parse)?;
            if files.len() > 1 && is_spring_profile(file) {
                input.doubts.push(format!(
                    "{path}: this Spring profile is merged with the other files; select one with --profile"
                ));
            }
            entries.warnings().for_each(|warning| eprintln!("Warning: {path}: {warning}"));
            input.doubts.extend(entries.doubts().map(|doubt| format!("{path}: {doubt}")));
            input.shapes.extend(&entries.shapes);
            for (key, entry) in entries.keys {
                let line = entry.line;
                if let Some((first_file, first)) = all.insert(key.clone(), (file, entry)) {
                    return Err(Error::General(format!(
                        "{path}: line {line}: duplicate key {}, first defined on line {} of {}",
                        readable(&key),
                        first.line,
                        first_file.display()
                    )));
                }
            }
        }
        input.keys = all.into_iter().map(|(key, (_, entry))| (key, entry.value)).collect();
        Ok(input)
    }

    /// Reads files for `--profile`: later documents override earlier ones.
    fn read_profiles(files: &[PathBuf], args: &InputArgs) -> Result<Input, Error> {
        let read = |file: &PathBuf| Ok((file.clone(), read(file, args, parse::parse_documents)?));
        let is_sole_argument = files.len() == 1 && args.files == files;
        let files = files.iter().map(read).collect::<Result<Vec<_>, Error>>()?;
        let merged =
            profiles::merge(&files, &args.profile, is_sole_argument).map_err(Error::General)?;
        merged.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        let keys = merged.properties.into_values().flatten().collect();
        Ok(Input { keys, shapes: merged.shapes, doubts: merged.doubts })
    }
}

/// Whether the file is named like `application-prod.yml`.
fn is_spring_profile(file: &Path) -> bool {
    file.file_name().is_some_and(|name| name.as_bytes().starts_with(b"application-"))
}

/// Returns `path` itself if it is a file. For a directory, returns the files to import from it and its subdirectories,
/// and adds the others to `skipped`.
fn files_of(
    path: &Path,
    format: Option<FileFormat>,
    skipped: &mut Vec<PathBuf>,
) -> Result<Vec<PathBuf>, Error> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    search(path, &mut BTreeSet::new(), &mut files)?;
    files.sort();
    let format = format.unwrap_or(FileFormat::Yaml);
    skipped.extend(files.extract_if(.., |file| !format.selects(file)));
    if files.is_empty() {
        let kinds = format.extensions().join(" or ");
        let path = path.display();
        return Err(Error::General(format!("{path}: no {kinds} files; --format selects others")));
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
    args: &InputArgs,
    parse: impl Fn(&str, &Path, Option<FileFormat>, &[u8]) -> Result<T, Problem>,
) -> Result<T, Error> {
    let encoding = args.encoding.unwrap_or_default();
    let text = if path == Path::new("-") {
        text::read_as(io::stdin().lock(), encoding)
    } else {
        File::open(path).and_then(|file| text::read_as(BufReader::new(file), encoding))
    };
    let failed =
        |reason: &dyn std::fmt::Display| Error::General(format!("{}: {reason}", path.display()));
    let text = text.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => failed(&format_args!(
            "{error}; save the file as UTF-8, or name its encoding with --encoding=LABEL, such as windows-1252 or \
             utf-16le"
        )),
        _ => failed(&error),
    })?;
    // One flag covers all files of a directory, and a single-byte encoding would silently garble those in UTF-8.
    let is_other_in_utf8 =
        || text::read_file(path).is_ok_and(|utf8| !utf8.is_ascii() && utf8 != text);
    if args.encoding.is_some() && path.is_file() && is_other_in_utf8() {
        return Err(failed(
            &"the file is UTF-8, so --encoding would garble it; save the other files as UTF-8, too",
        ));
    }
    parse(&text, path, args.format, args.prefix()).map_err(|problem| failed(&problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_read_recursively() {
        let directory = tempfile::tempdir().unwrap();
        let keys = |format| -> Result<Vec<Bytes>, String> {
            let files = vec![directory.path().to_owned()];
            let args = InputArgs { format, files, ..InputArgs::default() };
            Ok(Input::read(&args, false)
                .map_err(|error| error.to_string())?
                .keys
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
}
