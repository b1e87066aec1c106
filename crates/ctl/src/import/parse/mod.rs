//! Turns the text of a file into keys and values for `import`. Every error and doubt names its line.
//!
//! This file detects the format.
//!
//! The last known extension counts, in any letter case. `.toml` and `.properties` decide the format. Among YAML, JSON
//! and `.env`, the content decides, and the name breaks ties. Text that has different meanings in the possible formats
//! is refused.
//!
//! - [`mod@format`]: the formats, and the names of their files
//! - [`lookalike`]: tells `.env` from the formats that resemble it
//! - [`yaml`], [`json`] and [`toml`]: parse text into a tree
//! - [`flow`]: indents YAML's `[…]` and `{…}` for the parser
//! - [`tree`]: that tree, and how it is flattened into keys
//! - [`consul`]: the output of `consul kv export`
//! - [`dotenv`]: `.env` files
//! - [`properties`]: Java's `.properties` files
//! - [`spring`]: Spring's profile documents, which [`profiles`] merges
//! - [`entries`]: the result

mod consul;
mod dotenv;
mod entries;
mod flow;
mod format;
mod json;
mod lookalike;
pub(super) mod profiles;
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

use self::entries::Entries;
pub(super) use self::entries::Problem;
pub(super) use self::format::FileFormat;
use self::format::parse_as;
use self::tree::Node;

const MISNAMED: &str = "if the file does not have the format of its name, add --format";

/// Decodes the file at `path`.
pub(super) fn decode(bytes: &[u8], path: &Path, format: Option<FileFormat>) -> io::Result<String> {
    text::read(bytes).or_else(|error| {
        if format.or_else(|| FileFormat::of_path(path).ok()?) != Some(FileFormat::Properties) {
            return Err(error);
        }
        properties::decode_latin1(bytes).ok_or(error)
    })
}

/// Parses the file at `path`, and prepends `prefix` to its keys. If `format` is `None`, the format is detected.
pub(super) fn parse(
    text: &str,
    path: &Path,
    format: Option<FileFormat>,
    prefix: &[u8],
) -> Result<Entries, Problem> {
    retry_indented(&normalize(text)?, |text| parse_normalized(text, path, format, prefix))
}

/// Calls `parse`, and if that fails, again with YAML's flow collections indented. The text is tried as it is first,
/// because a failure as YAML is what identifies some `.env` and TOML files.
fn retry_indented<T>(text: &str, parse: impl Fn(&str) -> Result<T, Problem>) -> Result<T, Problem> {
    parse(text).or_else(|problem| parse(&flow::indent(text).ok_or(problem)?))
}

fn parse_normalized(
    text: &str,
    path: &Path,
    format: Option<FileFormat>,
    prefix: &[u8],
) -> Result<Entries, Problem> {
    if let Some(format) = format {
        return parse_as(format, text, prefix);
    }
    let named = FileFormat::of_path(path)?;
    let may_be_misnamed = named.is_some()
        && ![FileFormat::Yaml, FileFormat::Env].iter().any(|format| format.selects(path));
    parse_detected(text, path, named, prefix).map_err(|problem| match may_be_misnamed {
        true => problem.with_hint(MISNAMED),
        false => problem,
    })
}

/// Like [`parse`], but keeps the documents of a YAML or `.properties` file apart.
pub(super) fn parse_documents(
    text: &str,
    path: &Path,
    format: Option<FileFormat>,
    prefix: &[u8],
) -> Result<Vec<Entries>, Problem> {
    let text = normalize(text)?;
    let by_content = || {
        let has_separator = text.lines().any(spring::is_separator);
        match first_assignment(&text) {
            Some(_) => has_separator.then_some(FileFormat::Properties),
            None => text.contains("\n---").then_some(FileFormat::Yaml),
        }
    };
    match format.or_else(|| FileFormat::of_path(path).ok()?.or_else(by_content)) {
        Some(FileFormat::Properties) => properties::parse_documents(&text, prefix),
        Some(FileFormat::Yaml) => {
            let mut documents: Vec<Entries> = Vec::new();
            for document in retry_indented(&text, yaml::parse_all)? {
                let entries = documents
                    .last()
                    .map_or_else(|| Entries::new(prefix, text.len()), Entries::sequel);
                documents.push(convert(&[document], entries)?);
            }
            Ok(documents)
        }
        _ => Ok(vec![parse(&text, path, format, prefix)?]),
    }
}

/// The first line that is neither empty nor a comment, with its number, if it has the form `name=`.
fn first_assignment(text: &str) -> Option<(usize, &str)> {
    let mut lines = (1..).zip(text.lines().map(str::trim));
    let first = lines.find(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    first.filter(|(_, line)| dotenv::split_assignment(line).is_some())
}

/// Whether an assignment may be YAML: `export` writes the key `a=b` as `a=b: value`.
fn is_yaml_key(line: &str) -> bool {
    let word = line.split(' ').next().unwrap_or_default();
    word.ends_with(':') && !word.contains(['"', '\'', '\\'])
}

/// Normalizes line ends, and removes the byte-order marks that concatenated files have in the middle.
fn normalize(text: &str) -> Result<String, Problem> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n");
    // Refuse a NUL, which the YAML parser would take for the end of the file.
    if let Some((before, _)) = text.split_once('\0') {
        let reason =
            "found a NUL character; save the file as UTF-8, or as UTF-16 with a byte-order mark";
        return Err(Problem::new(before.split('\n').count(), reason));
    }
    Ok(text)
}

/// Detects the format. For YAML, JSON and `.env`, the file's name only breaks ties, because it can be misleading:
/// `export > keys.json` writes YAML.
fn parse_detected(
    text: &str,
    path: &Path,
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
    let Some((number, first)) = first_assignment(text).filter(|_| named != Some(FileFormat::Yaml))
    else {
        return match yaml::parse(text) {
            Ok(documents) if documents.iter().all(Node::is_mapping) => {
                if named.is_none() {
                    lookalike::check_properties(text, path)?;
                }
                convert(documents)
            }
            _ if named == Some(FileFormat::Env) => parse_as(FileFormat::Env, text, prefix),
            result => result.and_then(convert).or_else(parse_other),
        };
    };
    if named == Some(FileFormat::Env) {
        return parse_as(FileFormat::Env, text, prefix);
    }
    if is_yaml_key(first) && yaml::parse(text).is_ok() {
        let reason = "this line means one thing in YAML and another in a .env or .properties file; add \
                      --format=yaml, --format=env or --format=properties";
        return Err(Problem::new(number, reason));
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
