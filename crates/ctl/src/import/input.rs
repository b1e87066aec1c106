//! Finds the files that the arguments of `import` stand for, and combines their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use bytes::Bytes;
use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use quorate_etcd_files::text::{self, Encoding};

use super::overlay::{self, Layer};
use super::parse::profiles::{self, Arguments};
use super::parse::{self, FileFormat, Problem};
use super::shapes::Shapes;
use crate::error::Error;
use crate::keys::path::directory_prefix;
use crate::terminal::paint::readable;

/// The files of an import, and how they are read.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct InputArgs {
    /// Put the keys of the files below this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// The format of the files, by default that of their extension; `files` stores each file as one key
    #[arg(long, ignore_case = true)]
    format: Option<InputFormat>,
    /// Let each FILE override the keys of the ones before it, as in base/ prod/
    #[arg(long)]
    overlay: bool,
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

/// The value of `--format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InputFormat {
    /// Each file has keys and values in this format.
    Parsed(FileFormat),
    /// Each file is one value.
    Files,
}

impl ValueEnum for InputFormat {
    fn value_variants<'a>() -> &'a [Self] {
        static ALL: LazyLock<Vec<InputFormat>> = LazyLock::new(|| {
            let parsed = FileFormat::value_variants().iter().copied().map(InputFormat::Parsed);
            parsed.chain([InputFormat::Files]).collect()
        });
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::Parsed(format) => format.to_possible_value(),
            Self::Files => Some(PossibleValue::new("files")),
        }
    }
}

impl InputArgs {
    fn file_format(&self) -> Option<FileFormat> {
        match self.format? {
            InputFormat::Parsed(format) => Some(format),
            InputFormat::Files => None,
        }
    }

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
        if args.format == Some(InputFormat::Files) {
            return Input::read_whole_files(args);
        }
        let mut skipped = Vec::new();
        let groups = args.files.iter().map(|path| files_of(path, args.file_format(), &mut skipped));
        let groups = groups.collect::<Result<Vec<_>, Error>>()?;
        let mut input = match args.profile.is_empty() {
            true if args.overlay => Input::read_layers(&groups, args)?,
            true => Input::read_layers(&[groups.concat()], args)?,
            false => Input::read_profiles(&groups, args)?,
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

    /// Reads directories for `--format=files`.
    fn read_whole_files(args: &InputArgs) -> Result<Input, Error> {
        if args.encoding.is_some() || !args.profile.is_empty() {
            let text =
                "--format=files stores the bytes unchanged, so it takes no --encoding or --profile";
            return Err(Error::BadArgs(text.to_owned()));
        }
        let keys = super::files::read(&args.files, &directory_prefix(args.prefix()), args.overlay)?;
        // `sync` would skip a file below which stored keys stay.
        let shapes = Shapes { complete: keys.keys().cloned().collect(), ..Shapes::default() };
        Ok(Input { keys, shapes, doubts: Vec::new() })
    }

    /// Reads groups of files, each of which overrides the ones before it.
    fn read_layers(groups: &[Vec<PathBuf>], args: &InputArgs) -> Result<Input, Error> {
        let mut all = Layer::default();
        let mut doubts = Vec::new();
        for files in groups {
            all.cover_with(read_layer(files, args, &mut doubts)?);
        }
        Ok(Input { keys: all.keys, shapes: all.shapes, doubts })
    }

    /// Reads the files of each argument for `--profile`: later documents override earlier ones.
    fn read_profiles(groups: &[Vec<PathBuf>], args: &InputArgs) -> Result<Input, Error> {
        let files = groups.concat();
        let arguments = if files.len() == 1 && args.files == files {
            Arguments::SoleFile
        } else if args.overlay {
            let positions = groups.iter().enumerate().flat_map(|(at, files)| vec![at; files.len()]);
            Arguments::Overlays(positions.collect())
        } else {
            Arguments::Unordered
        };
        let read = |file: &PathBuf| Ok((file.clone(), read(file, args, parse::parse_documents)?));
        let files = files.iter().map(read).collect::<Result<Vec<_>, Error>>()?;
        let merged = profiles::merge(&files, &args.profile, &arguments).map_err(Error::General)?;
        merged.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        let keys = merged.properties.into_values().flatten().collect();
        Ok(Input { keys, shapes: merged.shapes, doubts: merged.doubts })
    }
}

/// Reads files of which no two may contain the same key.
fn read_layer(
    files: &[PathBuf],
    args: &InputArgs,
    doubts: &mut Vec<String>,
) -> Result<Layer, Error> {
    let mut shapes = Shapes::default();
    let mut all = BTreeMap::new();
    for file in files {
        let path = file.display();
        let entries = read(file, args, parse::parse)?;
        if files.len() > 1 && is_spring_profile(file) {
            doubts.push(format!(
                "{path}: this Spring profile is merged with the other files; select one with --profile"
            ));
        }
        entries.warnings().for_each(|warning| eprintln!("Warning: {path}: {warning}"));
        doubts.extend(entries.doubts().map(|doubt| format!("{path}: {doubt}")));
        shapes.extend(&entries.shapes);
        for (key, entry) in entries.keys {
            let line = entry.line;
            if let Some((first_file, first)) = all.insert(key.clone(), (file, entry)) {
                return Err(overlay::duplicate(format!(
                    "{path}: line {line}: duplicate key {}, first defined on line {} of {}",
                    readable(&key),
                    first.line,
                    first_file.display()
                )));
            }
        }
    }
    let keys = all.into_iter().map(|(key, (_, entry))| (key, entry.value)).collect();
    Ok(Layer { keys, shapes })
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
        return Err(Error::Hinted {
            text: format!("{path}: no {kinds} files"),
            hint: "--format=files stores each file as one key. Other values of --format select other files to parse."
                .to_owned(),
        });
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
    parse(&text, path, args.file_format(), args.prefix()).map_err(|problem| failed(&problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_read_recursively() {
        let directory = tempfile::tempdir().unwrap();
        let keys = |format| -> Result<Vec<Bytes>, String> {
            let files = vec![directory.path().to_owned()];
            let format = Option::map(format, InputFormat::Parsed);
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
