//! Turns the text of a file into keys and values for `import`. Every error and warning names its line.
//!
//! This file detects the format.
//!
//! - [`mod@format`]: the formats, and the names of their files
//! - [`lookalike`]: tells `.env` from the formats that resemble it
//! - [`yaml`], [`json`] and [`toml`]: parse text into a tree
//! - [`tree`]: that tree, and how it is flattened into keys
//! - [`consul`]: the output of `consul kv export`
//! - [`dotenv`]: `.env` files
//! - [`properties`]: Java's `.properties` files
//! - [`spring`]: Spring's profile documents
//! - [`entries`]: the result

mod consul;
mod dotenv;
mod entries;
mod format;
mod json;
mod lookalike;
mod properties;
mod spring;
#[cfg(test)]
mod tests;
mod toml;
mod tree;
mod yaml;

use std::io;
use std::path::Path;

use quorate_etcd_files::text;

pub(super) use self::entries::Entries;
use self::entries::Problem;
pub(super) use self::format::FileFormat;
use self::format::parse_as;
use self::tree::Node;

/// Decodes the file at `path`.
pub(super) fn decode(bytes: &[u8], path: &Path, format: Option<FileFormat>) -> io::Result<String> {
    text::read(bytes).or_else(|error| {
        if format.or_else(|| FileFormat::of_path(path).ok()?) != Some(FileFormat::Properties) {
            return Err(error);
        }
        let Some(text) = properties::decode_latin1(bytes) else { return Err(error) };
        eprintln!("Warning: {}: {error}, so the file is read as ISO-8859-1", path.display());
        Ok(text)
    })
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
    match format {
        Some(format) => parse_as(format, &text, prefix),
        None => parse_detected(&text, FileFormat::of_path(path)?, prefix),
    }
}

/// Detects the format. For YAML, JSON and `.env`, the file's name only breaks ties, because it can be misleading:
/// `export > keys.json` writes YAML.
fn parse_detected(
    text: &str,
    named: Option<FileFormat>,
    prefix: &[u8],
) -> Result<Entries, Problem> {
    if named != Some(FileFormat::Yaml)
        && text.trim_start().starts_with('<')
        && text.trim_end().ends_with('>')
    {
        return Err(format::unsupported("XML"));
    }
    if let Some(format @ (FileFormat::Toml | FileFormat::Properties)) = named
        && !text.trim_start().starts_with('{')
    {
        return parse_as(format, text, prefix);
    }
    let convert = |documents: Vec<Node>| convert(&documents, Entries::new(prefix, text.len()));
    let parse_other = |problem| match named {
        Some(_) => Err(problem),
        None => lookalike::parse_other(text, prefix, problem),
    };
    if json::begins(text) {
        return match json::parse(text) {
            Ok(documents) => convert(documents),
            // Fall back to YAML only if it seems intended. The YAML parser would accept many JSON mistakes and store
            // them as text.
            Err(_) if named == Some(FileFormat::Yaml) || is_flow_yaml(text) => {
                yaml::parse(text).map_or_else(parse_other, convert)
            }
            Err(problem) => parse_other(problem),
        };
    }
    let mut lines = (1..).zip(text.lines().map(str::trim));
    let (number, first) =
        lines.find(|(_, line)| !line.is_empty() && !line.starts_with('#')).unwrap_or((1, ""));
    if named == Some(FileFormat::Yaml) || dotenv::split_assignment(first).is_none() {
        return match yaml::parse(text) {
            Ok(documents) if documents.iter().all(Node::is_mapping) => {
                let mut entries = convert(documents)?;
                if named.is_none() {
                    lookalike::warn_of_properties(text, &mut entries);
                }
                Ok(entries)
            }
            _ if named == Some(FileFormat::Env) => parse_as(FileFormat::Env, text, prefix),
            result => result.and_then(convert).or_else(parse_other),
        };
    }
    if named == Some(FileFormat::Env) {
        return parse_as(FileFormat::Env, text, prefix);
    }
    // What looks like an assignment may still be YAML: `export` writes the key `a=b` as `a=b: value`.
    let is_key = |word: &str| word.ends_with(':') && !word.contains(['"', '\'', '\\']);
    if first.split(' ').next().is_some_and(is_key)
        && let Ok(documents) = yaml::parse(text)
    {
        let mut entries = convert(documents)?;
        entries.warn(number, "read as YAML; if this is a .env or .properties file, add --format");
        return Ok(entries);
    }
    lookalike::parse_assignments(text, prefix)
}

/// Whether text in braces is meant as YAML: its first key has no double quotes, and it has no JavaScript comments.
fn is_flow_yaml(text: &str) -> bool {
    let is_comment = |word: &str| word.starts_with("//") || word.starts_with("/*");
    let first = text.trim_start_matches(|c: char| c.is_whitespace() || c == '{' || c == '[');
    !first.starts_with('"') && !text.split([' ', '\t', '\n', '{', ',']).any(is_comment)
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
