//! Tells apart the formats with lines of `name=value`, when neither `--format` nor the file's name does.
//!
//! Text is read as `.env`, with a warning if a line has another meaning in a format that it resembles. Only Java's
//! escapes are refused, because they have no use in a `.env` file. Names in upper case and `export` suggest `.env`.

use std::path::Path;

use super::entries::{Entries, Problem};
use super::format::{FileFormat, parse_as};
use super::{dotenv, spring};

const PROPERTIES: &str = "this line means one thing in a .properties file and another in a .env file; add \
                          --format=properties or --format=env";
const TOML: &str = "this line means one thing in TOML and another in a .env or .properties file; add \
                    --format=toml, --format=env or --format=properties";
const INI: &str = "this looks like a comment of an INI file, which is not supported; if it is part of the value, add \
                   --format=env or --format=properties";

/// Parses text that begins with `name=`.
pub(super) fn parse_assignments(text: &str, prefix: &[u8]) -> Result<Entries, Problem> {
    check_profiles(text)?;
    match parse_as(FileFormat::Env, text, prefix) {
        Ok(env) => report(doubts(text, prefix, &env), env),
        Err(problem) => parse_other(text, prefix, problem),
    }
}

/// Parses such text as `.env`, although `path` names another format. `None` if the content supports that name.
pub(super) fn parse_misnamed(text: &str, path: &Path, prefix: &[u8]) -> Option<Entries> {
    check_profiles(text).ok()?;
    let env = parse_as(FileFormat::Env, text, prefix).ok().filter(|env| !env.has_overrides)?;
    let doubts = doubts(text, prefix, &env);
    let supports_name = match FileFormat::of_path(path) {
        // The file has failed as TOML. If it has arrays or tables, that was a mistake in it.
        Ok(Some(FileFormat::Toml)) => {
            env.keys.values().any(|it| matches!(it.value[..], [b'[' | b'{', ..]))
        }
        Ok(Some(FileFormat::Properties)) => !doubts.is_empty(),
        Ok(_) => false,
        Err(_) => doubts.iter().any(|doubt| doubt.reason == INI),
    };
    report(doubts, env).ok().filter(|_| !supports_name)
}

fn check_profiles(text: &str) -> Result<(), Problem> {
    if text.lines().any(spring::is_separator) {
        for (number, line) in (1..).zip(text.lines()) {
            spring::check_property(number, line.split_once('=').unwrap_or_default().0.trim())?;
        }
    }
    Ok(())
}

/// A line that has another meaning in another format.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Doubt {
    line: usize,
    reason: &'static str,
    /// Whether the line shows that the file is no `.env` file.
    is_evidence: bool,
}

/// Adds `doubts` to `env` as warnings, or refuses it.
fn report(mut doubts: Vec<Doubt>, mut env: Entries) -> Result<Entries, Problem> {
    doubts.sort();
    for Doubt { line, reason, is_evidence } in doubts {
        if is_evidence {
            return Err(Problem::new(line, reason));
        }
        env.warn_once(line, reason, || format!("{reason}. It is read as .env"));
    }
    Ok(env)
}

/// The doubts about `env`, which was read from `text`.
fn doubts(text: &str, prefix: &[u8], env: &Entries) -> Vec<Doubt> {
    let toml = parse_as(FileFormat::Toml, text, prefix).ok();
    let lines: Vec<&str> = text.lines().collect();
    let assignment = |line: usize| Assignment::of(lines[line - 1]);
    let has_dotted_names =
        env.keys.values().filter_map(|entry| assignment(entry.line)).any(|line| line.is_dotted());
    let doubts = env.keys.iter().filter_map(|(key, entry)| {
        let line = assignment(entry.line)?;
        let doubt = match &toml {
            Some(toml) if line.suggests_toml() => {
                toml.keys.get(key).is_none_or(|other| other.value != entry.value).then_some(TOML)
            }
            _ => line.doubt(has_dotted_names),
        };
        Some(Doubt { line: entry.line, reason: doubt?, is_evidence: line.has_java_escape() })
    });
    doubts.collect()
}

/// Parses text as TOML after the most likely format has failed with `problem`. If that fails too, names the format that
/// the text resembles.
pub(super) fn parse_other(text: &str, prefix: &[u8], problem: Problem) -> Result<Entries, Problem> {
    let toml_problem = match parse_as(FileFormat::Toml, text, prefix) {
        Ok(mut entries) => {
            if let Some(at) = text.lines().position(|line| line.contains('\\')) {
                entries
                    .warn(at + 1, "read as TOML, whose backslashes differ from those of INI files");
            }
            return Ok(entries);
        }
        Err(problem) => problem,
    };
    let is_section = |line: &str| {
        let name = line.trim_end().strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        name.is_some_and(|name| name.starts_with(char::is_alphabetic) && !name.contains(','))
    };
    // Indented lines do not count: they may be the content of a YAML block.
    let is_property = |line: &str| {
        !line.starts_with(' ') && Assignment::of(line).is_some_and(|line| !line.is_upper_case())
    };
    Err(if text.lines().any(|line| is_section(line) || line.starts_with(';')) {
        toml_problem.with_hint("INI files are not supported")
    } else if text.lines().any(is_property) {
        problem
            .with_hint("for a .properties or TOML file, add --format=properties or --format=toml")
    } else {
        problem
    })
}

/// Warns if text that was read as YAML has a line `dotted.name: value` with another meaning in a `.properties` file.
pub(super) fn warn_of_properties(text: &str, entries: &mut Entries) {
    let differs = |line: &str| {
        line.split_once(": ").is_some_and(|(name, value)| {
            let is_property = name.contains('.') && !name.contains([' ', '/', '#']);
            let is_plain = !value.trim_start().starts_with(['"', '\'', '#']);
            is_property && is_plain && (value.contains('\\') || value.contains(" #"))
        })
    };
    if let Some(at) = text.lines().position(differs) {
        entries
            .warn(at + 1, "read as YAML; if this is a .properties file, add --format=properties");
    }
}

/// The first line of an assignment, as it is written.
struct Assignment<'t> {
    name: &'t str,
    value: &'t str,
    /// Whether a space follows the name, which a shell would not accept.
    is_spaced: bool,
}

impl<'t> Assignment<'t> {
    /// Returns `None` for a line with `export`, which leaves no doubt.
    fn of(line: &'t str) -> Option<Self> {
        let (name, value) = dotenv::split_assignment(line)?;
        let before = line.split_once('=')?.0.trim_start();
        (before.trim_end() == name).then_some(Self { name, value, is_spaced: before != name })
    }

    fn is_dotted(&self) -> bool {
        self.name.contains('.')
    }

    fn is_upper_case(&self) -> bool {
        !self.is_dotted() && !self.name.contains(char::is_lowercase)
    }

    /// Whether the line is in the style of TOML. `server.port = 80` is more common in `.properties` files.
    fn suggests_toml(&self) -> bool {
        if self.value.trim_start().starts_with(['"', '\'', '[', '{']) {
            return self.is_spaced || !self.is_upper_case();
        }
        self.is_spaced && !self.is_dotted()
    }

    /// Whether the value has one of Java's escapes or continuations, outside of quotes. Other backslashes are probably
    /// paths of Windows.
    fn has_java_escape(&self) -> bool {
        let value = self.value;
        let is_code = |rest: &str| rest.bytes().take_while(u8::is_ascii_hexdigit).count() >= 4;
        let has_escape = [r"\:", r"\=", r"\#", r"\!"].iter().any(|mark| value.contains(mark))
            || value.split(r"\u").skip(1).any(is_code)
            || value.strip_suffix('\\').is_some_and(|rest| rest.ends_with([' ', ',']));
        // In JSON, `\u` is part of the value.
        has_escape && !value.trim_start().starts_with(['"', '\'', '[', '{'])
    }

    /// Why the line may belong to a `.properties` or INI file, and have another value there.
    fn doubt(&self, has_dotted_names: bool) -> Option<&'static str> {
        let value = self.value;
        let has = |marks: &[&str]| marks.iter().any(|mark| value.contains(mark));
        if value.trim_start().starts_with(['"', '\'']) {
            return (has_dotted_names && !self.is_upper_case()).then_some(PROPERTIES);
        }
        if self.is_upper_case() && !has_dotted_names {
            return self.has_java_escape().then_some(PROPERTIES);
        }
        if has(&["\\", " #", "\t#"]) {
            return Some(PROPERTIES);
        }
        has(&[" ;", "\t;"]).then_some(INI)
    }
}
