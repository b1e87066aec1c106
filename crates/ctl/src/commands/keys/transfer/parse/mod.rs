//! Turns the text of a file into keys and values for `import`. Every error and warning names its line.
//!
//! This file detects the format.
//!
//! - [`yaml`] and [`json`]: parse text into a tree
//! - [`tree`]: that tree, and how it is flattened into keys
//! - [`consul`]: the output of `consul kv export`
//! - [`dotenv`]: `.env` files
//! - [`entries`]: the result

mod consul;
mod dotenv;
mod entries;
mod json;
#[cfg(test)]
mod tests;
mod tree;
mod yaml;

use std::path::Path;

use clap::ValueEnum;

pub(super) use self::entries::Entries;
use self::entries::Problem;
use self::tree::Node;

/// The formats that `import` reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum FileFormat {
    #[value(alias = "yml")]
    Yaml,
    Json,
    #[value(alias = "dotenv")]
    Env,
    Consul,
}

impl FileFormat {
    /// The format that the name of a file suggests.
    pub(super) fn of_path(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_string_lossy().to_lowercase();
        match name.rsplit_once('.')?.1 {
            "yaml" | "yml" => Some(Self::Yaml),
            "json" => Some(Self::Json),
            "env" => Some(Self::Env),
            _ => name.starts_with(".env.").then_some(Self::Env),
        }
    }
}

/// Parses the file at `path`, and prepends `prefix` to its keys. If `format` is `None`, the format is detected.
pub(super) fn parse(
    text: &str,
    path: &Path,
    format: Option<FileFormat>,
    prefix: &[u8],
) -> Result<Entries, Problem> {
    // Normalize line ends, and remove the byte-order marks that concatenated files have in the middle.
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n");
    // Refuse a NUL, which the YAML parser would take for the end of the file.
    if let Some((before, _)) = text.split_once('\0') {
        let reason =
            "found a NUL character; save the file as UTF-8, or as UTF-16 with a byte-order mark";
        return Err(Problem::new(before.split('\n').count(), reason));
    }
    let mut entries = Entries::new(prefix, text.len());
    match format {
        Some(FileFormat::Yaml) => tree::flatten(&yaml::parse(&text)?, &mut entries)?,
        Some(FileFormat::Json) => tree::flatten(&json::parse(&text)?, &mut entries)?,
        Some(FileFormat::Env) => dotenv::parse(&text, &mut entries)?,
        Some(FileFormat::Consul) => consul::convert(&json::parse(&text)?, &mut entries)?,
        None => parse_detected(&text, FileFormat::of_path(path), &mut entries)?,
    }
    Ok(entries)
}

/// Detects the format from the content, and uses the file's name only to break ties. The name can be misleading:
/// `export > keys.json` writes YAML.
fn parse_detected(
    text: &str,
    named: Option<FileFormat>,
    entries: &mut Entries,
) -> Result<(), Problem> {
    if json::begins(text) {
        return match json::parse(text) {
            Ok(documents) => convert(&documents, entries),
            // Fall back to YAML only if it seems intended. The YAML parser would accept many JSON mistakes and store
            // them as text.
            Err(_) if named == Some(FileFormat::Yaml) || is_flow_yaml(text) => {
                convert(&yaml::parse(text)?, entries)
            }
            Err(problem) => Err(problem),
        };
    }
    let mut lines = (1..).zip(text.lines().map(str::trim));
    let (number, first) =
        lines.find(|(_, line)| !line.is_empty() && !line.starts_with('#')).unwrap_or((1, ""));
    if named == Some(FileFormat::Yaml) || !dotenv::is_assignment(first) {
        return match yaml::parse(text) {
            Ok(documents)
                if named != Some(FileFormat::Env) || documents.iter().all(Node::is_mapping) =>
            {
                convert(&documents, entries)
            }
            Err(problem) if named != Some(FileFormat::Env) => Err(problem),
            _ => dotenv::parse(text, entries),
        };
    }
    // What looks like an assignment may still be YAML: `export` writes the key `a=b` as `a=b: value`.
    let is_key = |word: &str| word.ends_with(':') && !word.contains(['"', '\'']);
    if named != Some(FileFormat::Env)
        && first.split(' ').next().is_some_and(is_key)
        && let Ok(documents) = yaml::parse(text)
    {
        entries.warn(number, "read as YAML; if this is a .env file, add --format=env");
        return convert(&documents, entries);
    }
    dotenv::parse(text, entries)
}

/// Whether text in braces is meant as YAML: its first key has no double quotes, and it has no JavaScript comments.
fn is_flow_yaml(text: &str) -> bool {
    let is_comment = |word: &str| word.starts_with("//") || word.starts_with("/*");
    let first = text.trim_start_matches(|c: char| c.is_whitespace() || c == '{' || c == '[');
    !first.starts_with('"') && !text.split([' ', '\t', '\n', '{', ',']).any(is_comment)
}

/// Adds the keys of `documents`. A Consul export is decoded; any other document is flattened.
fn convert(documents: &[Node], entries: &mut Entries) -> Result<(), Problem> {
    if consul::is_export(documents)? {
        consul::convert(documents, entries)
    } else {
        tree::flatten(documents, entries)
    }
}
