//! Tells apart the formats with lines of `name=value`, when neither `--format` nor the file's name does.
//!
//! Text is read as `.env`, but refused if a line has another meaning in a format that it resembles. Names in upper
//! case and `export` suggest `.env`.

use std::path::Path;

use super::entries::{Entries, Problem};
use super::format::{FileFormat, has_generic_extension, parse_as};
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
        Ok(env) => check_meaning(text, prefix, &env).map(|()| env),
        Err(problem) => parse_other(text, prefix, problem),
    }
}

fn check_profiles(text: &str) -> Result<(), Problem> {
    if text.lines().any(spring::is_separator) {
        for (number, line) in (1..).zip(text.lines()) {
            spring::check_property(number, line.split_once('=').unwrap_or_default().0.trim())?;
        }
    }
    Ok(())
}

/// Refuses `env`, which was read from `text`, if a line has another meaning in another format.
fn check_meaning(text: &str, prefix: &[u8], env: &Entries) -> Result<(), Problem> {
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
        Some((entry.line, doubt?))
    });
    doubts.min().map_or(Ok(()), |(line, reason)| Err(Problem::new(line, reason)))
}

/// Parses text as TOML after the most likely format has failed with `problem`. If that fails too, names the format that
/// the text resembles.
pub(super) fn parse_other(text: &str, prefix: &[u8], problem: Problem) -> Result<Entries, Problem> {
    let toml_problem = match parse_as(FileFormat::Toml, text, prefix) {
        Ok(entries) => {
            let reason = "a backslash means one thing in TOML and another in an INI file, which is not supported; \
                          for TOML, add --format=toml";
            let backslash = text.lines().position(|line| line.contains('\\'));
            return backslash.map_or(Ok(entries), |at| Err(Problem::new(at + 1, reason)));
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

/// Refuses text that was read as YAML if it may be a `.properties` file, and a line has another meaning there.
pub(super) fn check_properties(text: &str, path: &Path) -> Result<(), Problem> {
    let is_content = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let lines = Vec::from_iter((1..).zip(text.lines()).filter(|(_, line)| is_content(line)));
    let is_nested = lines.windows(2).any(|pair| {
        let parent = pair[0].1.split(" #").next().unwrap_or_default();
        let parent = parent.trim_end().trim_end_matches(['|', '>', '+', '-']).trim_end();
        parent.ends_with(':') && pair[1].1.starts_with([' ', '-'])
    });
    let properties = Vec::from_iter(lines.iter().filter_map(|(number, line)| {
        let (name, value) = line.split_once(": ")?;
        let name = name.trim();
        (!name.contains([' ', '/', '{', '"'])).then_some((*number, name, value.trim()))
    }));
    let is_generic = has_generic_extension(path);
    if is_nested || !(is_generic || properties.iter().any(|(_, name, _)| name.contains('.'))) {
        return Ok(());
    }
    let differs = |value: &str| {
        // `export` writes such values, and its output is often piped into `import`.
        if value.starts_with(['"', '\'', '[', '{', '|']) {
            return is_generic;
        }
        value.starts_with(['#', '&', '*', '!', '>'])
            || ["\\", " #", "\t#"].iter().any(|mark| value.contains(mark))
            || ["~", "null", "Null", "NULL"].contains(&value)
    };
    let reason = "this line means one thing in YAML and another in a .properties file; add --format=yaml or \
                  --format=properties";
    let first = properties.iter().find(|(_, _, value)| differs(value));
    first.map_or(Ok(()), |(number, ..)| Err(Problem::new(*number, reason)))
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
