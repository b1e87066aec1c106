//! Turns the text of a file into keys and values for `import`. Every error and doubt names its line.
//!
//! The format is that of `--format`, or else that of the file's extension.
//!
//! - [`mod@format`]: the formats, and the names of their files
//! - [`unnamed`]: standard input, and files without a known extension
//! - [`yaml`], [`json`] and [`toml`]: parse text into a tree
//! - [`tree`]: that tree, and how it is flattened into keys
//! - [`consul`]: the output of `consul kv export`
//! - [`dotenv`]: `.env` files
//! - [`properties`]: Java's `.properties` files
//! - [`spring`]: Spring's profile documents, which [`profiles`] merges
//! - [`entries`]: the result

mod consul;
mod dotenv;
mod entries;
mod format;
mod json;
pub(super) mod profiles;
mod properties;
mod spring;
#[cfg(test)]
mod tests;
mod toml;
mod tree;
mod unnamed;
mod yaml;

use std::path::Path;

use self::entries::Entries;
pub(super) use self::entries::Problem;
pub(super) use self::format::FileFormat;
use self::format::{UNKNOWN, parse_as};
use self::tree::Node;

const MISNAMED: &str = "if the file has another format, add --format";

/// Parses the file at `path`, and prepends `prefix` to its keys.
pub(super) fn parse(
    text: &str,
    path: &Path,
    format: Option<FileFormat>,
    prefix: &[u8],
) -> Result<Entries, Problem> {
    let text = &normalize(text);
    if let Some(format) = format {
        return parse_as(format, text, prefix);
    }
    let named = FileFormat::of_path(path)?;
    let convert = |documents: Vec<Node>| convert(&documents, Entries::new(prefix, text.len()));
    let entries = match named {
        Some(FileFormat::Json) => json::parse(text).and_then(convert),
        Some(FileFormat::Yaml) | None if unnamed::has_slashed_key(text) => {
            yaml::parse(text).and_then(convert)
        }
        // JSON is also YAML, except that YAML would store its comments as text.
        Some(FileFormat::Yaml) => {
            json::parse(text).or_else(|_| yaml::parse(text)).and_then(convert)
        }
        // Any text is a valid `.properties` file, so JSON and XML would be stored line by line.
        Some(FileFormat::Properties) if text.trim_start().starts_with(['{', '<']) => {
            Err(Problem::syntax(1, "expected name=value, found JSON or XML"))
        }
        Some(format) => parse_as(format, text, prefix),
        None if unnamed::has_assignments(text) => unnamed::parse_assignments(text, prefix),
        None => unnamed::parse_trees(text).and_then(convert),
    };
    entries.map_err(|problem| problem.with_format_hint(named.map_or(UNKNOWN, |_| MISNAMED)))
}

/// Like [`parse`], but keeps the documents of a YAML or `.properties` file apart.
pub(super) fn parse_documents(
    text: &str,
    path: &Path,
    format: Option<FileFormat>,
    prefix: &[u8],
) -> Result<Vec<Entries>, Problem> {
    let text = &normalize(text);
    let by_content = || match unnamed::has_assignments(text) {
        true => text.lines().any(spring::is_separator).then_some(FileFormat::Properties),
        false => text.contains("\n---").then_some(FileFormat::Yaml),
    };
    let named = if format.is_some() { format } else { FileFormat::of_path(path)? };
    match named.or_else(by_content) {
        Some(FileFormat::Properties) => properties::parse_documents(text, prefix),
        Some(FileFormat::Yaml) => {
            let mut documents: Vec<Entries> = Vec::new();
            for document in yaml::parse_all(text)? {
                let entries = documents
                    .last()
                    .map_or_else(|| Entries::new(prefix, text.len()), Entries::sequel);
                documents.push(convert(&[document], entries)?);
            }
            Ok(documents)
        }
        _ => Ok(vec![parse(text, path, format, prefix)?]),
    }
}

/// Normalizes line ends, and removes the byte-order marks that concatenated files have in the middle.
fn normalize(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n")
}

/// Adds the keys of `documents`. A Consul export is decoded; any other document is flattened.
fn convert(documents: &[Node], mut entries: Entries) -> Result<Entries, Problem> {
    if consul::is_export(documents)? {
        consul::convert(documents, &mut entries)?;
    } else {
        tree::flatten(documents, &mut entries)?;
    }
    Ok(entries)
}
