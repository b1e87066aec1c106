//! Parses text whose format neither `--format` nor a file name gives, such as standard input.
//!
//! That is JSON, YAML, or lines of `name=value`. Text that has another meaning in a format that it resembles is refused.

use std::collections::BTreeSet;

use super::entries::{Entries, Problem};
use super::format::{FileFormat, parse_as};
use super::tree::Node;
use super::{dotenv, json, yaml};

const AMBIGUOUS: &str = "the meaning of this line depends on the format";

/// The lines that are neither empty nor comments, with their numbers.
fn content(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.lines())
        .filter(|(_, line)| !matches!(line.trim().chars().next(), None | Some('#')))
}

/// Whether the text is YAML whose first key begins with `//`, which JSON would skip as a comment.
pub(super) fn has_slashed_key(text: &str) -> bool {
    content(text).next().is_some_and(|(_, line)| line.starts_with("//"))
        && yaml::parse(text).is_ok_and(|documents| documents.iter().all(Node::is_mapping))
}

/// Whether the text begins with `name=`.
pub(super) fn has_assignments(text: &str) -> bool {
    content(text).next().is_some_and(|(_, line)| dotenv::split_assignment(line).is_some())
}

/// Parses text as `.env`, if each line has the same value in all other formats that accept the text.
pub(super) fn parse_assignments(text: &str, prefix: &[u8]) -> Result<Entries, Problem> {
    let values = |entries: &Entries| {
        BTreeSet::from_iter(entries.keys.values().map(|entry| (entry.line, entry.value.clone())))
    };
    let env = parse_as(FileFormat::Env, text, prefix)?;
    // This also refuses Spring's profile documents.
    let properties = parse_as(FileFormat::Properties, text, prefix)?;
    let others = [FileFormat::Toml, FileFormat::Yaml].map(|it| parse_as(it, text, prefix));
    let others = others.iter().flatten().chain([&properties]);
    let expected = values(&env);
    let differing =
        others.filter_map(|other| expected.difference(&values(other)).next().map(|it| it.0));
    let ini_comment = content(text).find(|(_, line)| line.contains(" ;") || line.contains("\t;"));
    match differing.chain(ini_comment.map(|(line, _)| line)).min() {
        Some(line) => Err(Problem::syntax(line, AMBIGUOUS)),
        None => Ok(env),
    }
}

/// Parses JSON or YAML.
pub(super) fn parse_trees(text: &str) -> Result<Vec<Node>, Problem> {
    let problem = match json::parse(text) {
        Ok(documents) => return Ok(documents),
        Err(problem) => problem,
    };
    if is_meant_as_json(text) {
        return Err(problem);
    }
    if text.trim_start().starts_with('<') && text.trim_end().ends_with('>') {
        return Err(Problem::syntax(1, "XML is not supported"));
    }
    check_properties(text)?;
    yaml::parse(text)
}

/// Whether the text is in brackets, and has JSON's quotes or comments, or else begins with such a comment. YAML
/// would store many mistakes in such text as keys and values.
fn is_meant_as_json(text: &str) -> bool {
    let is_comment = |word: &str| word.starts_with("//") || word.starts_with("/*");
    let mut chars = content(text).flat_map(|(_, line)| line.chars()).filter(|c| !c.is_whitespace());
    match chars.next() {
        Some('{' | '[') => {
            chars.find(|c| !"{[".contains(*c)) == Some('"')
                || text.split([' ', '\t', '\n', '{', ',']).any(is_comment)
        }
        _ => matches!(text.split_whitespace().next(), Some("//" | "/*" | "/**")),
    }
}

/// Refuses flat lines of `dotted.name: value` if one has another value in a `.properties` file than in YAML. Quotes
/// do not count, because `export` writes them.
fn check_properties(text: &str) -> Result<(), Problem> {
    let properties = content(text).map_while(|(number, line)| {
        let (name, value) = line.split_once(':')?;
        (!name.contains([' ', '/', '{', '"'])).then_some((number, name, value.trim()))
    });
    let properties = Vec::from_iter(properties);
    let differs = |value: &str| {
        let is_quoted = value.starts_with(['"', '\'', '[', '{', '|']);
        value.starts_with(['#', '&', '*', '!', '>'])
            || ["~", "null", "Null", "NULL"].contains(&value)
            || (!is_quoted && ["\\", " #", "\t#"].iter().any(|mark| value.contains(mark)))
    };
    let is_flat = properties.len() == content(text).count()
        || properties.last().is_some_and(|(.., value)| value.ends_with('\\'));
    let is_dotted = properties.iter().any(|(_, name, _)| name.contains('.'));
    match properties.iter().find(|(.., value)| differs(value)) {
        Some((line, ..)) if is_flat && is_dotted => Err(Problem::syntax(*line, AMBIGUOUS)),
        _ => Ok(()),
    }
}
