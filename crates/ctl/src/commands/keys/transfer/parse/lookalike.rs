//! Tells apart the formats with lines of `name=value`, when neither `--format` nor the file's name does.
//!
//! Text is read as `.env` unless a line suggests another format in which it has another meaning. Then it is refused,
//! because a wrong guess would store wrong values. Names in upper case and `export` suggest `.env`.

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
    if text.lines().any(spring::is_separator) {
        for (number, line) in (1..).zip(text.lines()) {
            spring::check_property(number, line.split_once('=').unwrap_or_default().0.trim())?;
        }
    }
    let env = match parse_as(FileFormat::Env, text, prefix) {
        Ok(env) => env,
        Err(problem) => return parse_other(text, prefix, problem),
    };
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
    match doubts.min() {
        Some((line, reason)) => Err(Problem::new(line, reason)),
        None => Ok(env),
    }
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

    /// Why the line may belong to a `.properties` or INI file, and have another value there.
    fn doubt(&self, has_dotted_names: bool) -> Option<&'static str> {
        let value = self.value;
        let has = |marks: &[&str]| marks.iter().any(|mark| value.contains(mark));
        if value.trim_start().starts_with(['"', '\'']) {
            return (has_dotted_names && !self.is_upper_case()).then_some(PROPERTIES);
        }
        if self.is_upper_case() && !has_dotted_names {
            // Only Java's escapes and continuations count here; other backslashes are probably paths of Windows.
            let is_code = |rest: &str| rest.bytes().take_while(u8::is_ascii_hexdigit).count() >= 4;
            let is_java = has(&[r"\:", r"\=", r"\#", r"\!"])
                || value.split(r"\u").skip(1).any(is_code)
                || value.strip_suffix('\\').is_some_and(|rest| rest.ends_with([' ', ',']));
            return is_java.then_some(PROPERTIES);
        }
        if has(&["\\", " #", "\t#"]) {
            return Some(PROPERTIES);
        }
        has(&[" ;", "\t;"]).then_some(INI)
    }
}
