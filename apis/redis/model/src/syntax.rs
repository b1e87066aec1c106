//! The arguments of commands, as COMMAND DOCS describes them. redis-cli shows them while the user types.
//!
//! `syntax.txt` has a line for each command, in the notation of redis-cli:
//!
//! | notation | meaning |
//! |---|---|
//! | `NX` | a literal word |
//! | `key` | a value |
//! | `<a\|b>` | one of several arguments |
//! | `[a]`, `[a\|b]` | optional |
//! | `a b [a b ...]` | `a b` once or several times |
//! | `[a\|b ...]` | optional, also several times |

use crate::reply::Reply;

const SYNTAX: &str = include_str!("syntax.txt");

/// Values that have to be numbers.
const NUMBERS: [&str; 17] = [
    "bit",
    "count",
    "db",
    "destination-db",
    "index",
    "index1",
    "index2",
    "milliseconds",
    "numfields",
    "numkeys",
    "numreplicas",
    "offset",
    "rank",
    "seconds",
    "timeout",
    "unix-time-milliseconds",
    "unix-time-seconds",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A literal word, which is in `token`.
    Token,
    Value,
    /// One of the parts.
    OneOf,
    /// All parts, one after the other.
    Block,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Argument {
    kind: Kind,
    name: String,
    /// The literal word before a value, or before the parts.
    token: Option<&'static str>,
    is_optional: bool,
    is_repeatable: bool,
    /// Whether each repetition includes `token`.
    repeats_token: bool,
    parts: Vec<Argument>,
}

impl Argument {
    fn of(word: &'static str) -> Argument {
        let is_value = word.contains(|char: char| char.is_ascii_lowercase());
        Argument {
            kind: if is_value { Kind::Value } else { Kind::Token },
            name: word.to_ascii_lowercase(),
            token: (!is_value).then_some(word),
            is_optional: false,
            is_repeatable: false,
            repeats_token: false,
            parts: Vec::new(),
        }
    }

    fn group(kind: Kind, parts: Vec<Argument>) -> Argument {
        let names: Vec<&str> = parts.iter().map(|part| &part.name[..]).collect();
        let name = names.join("-");
        Argument { kind, name, token: None, parts, ..Argument::of("") }
    }

    /// Combines consecutive arguments into a single argument. If the first is a literal word, it becomes the `token` of
    /// the combined argument.
    fn sequence(mut parts: Vec<Argument>) -> Argument {
        let begins_with_token =
            parts.first().is_some_and(|it| it.kind == Kind::Token && !it.is_optional);
        if parts.len() > 1 && begins_with_token {
            let token = parts.remove(0);
            let mut rest = Argument::sequence(parts);
            if rest.token.is_some() || rest.is_optional {
                rest = Argument::group(Kind::Block, vec![rest]);
            }
            return Argument { token: token.token, ..rest };
        }
        match <[Argument; 1]>::try_from(parts) {
            Ok([only]) => only,
            Err(parts) => Argument::group(Kind::Block, parts),
        }
    }

    fn reply(&self) -> Reply {
        let kind = match self.kind {
            Kind::Token => "pure-token",
            Kind::OneOf => "oneof",
            Kind::Block => "block",
            Kind::Value if NUMBERS.contains(&&self.name[..]) => "integer",
            Kind::Value => "string",
        };
        let mut fields = vec![("name", Reply::text(&self.name)), ("type", Reply::text(kind))];
        if self.parts.is_empty() {
            fields.push(("display_text", Reply::text(&self.name)));
        }
        fields.extend(self.token.map(|token| ("token", Reply::text(token))));
        let flags = [
            (self.is_optional, "optional"),
            (self.is_repeatable, "multiple"),
            (self.repeats_token, "multiple_token"),
        ];
        let flags = flags.iter().filter(|(is_set, _)| *is_set);
        let flags: Vec<Reply> = flags.map(|(_, name)| Reply::Status((*name).into())).collect();
        if !flags.is_empty() {
            fields.push(("flags", Reply::Set(flags)));
        }
        if !self.parts.is_empty() {
            let parts = self.parts.iter().map(Argument::reply).collect();
            fields.push(("arguments", Reply::Array(parts)));
        }
        Reply::Map(
            fields.into_iter().flat_map(|(name, value)| [Reply::text(name), value]).collect(),
        )
    }
}

/// A parser for the words and punctuation of a line.
struct Parser {
    words: std::iter::Peekable<std::vec::IntoIter<&'static str>>,
}

impl Parser {
    fn new(line: &'static str) -> Parser {
        let is_sign = |char: char| "[]<>|".contains(char);
        let parts = line.split_inclusive(is_sign).flat_map(|part| {
            let (word, sign) = part.split_at(part.trim_end_matches(is_sign).len());
            word.split_whitespace().chain((!sign.is_empty()).then_some(sign))
        });
        Parser { words: parts.collect::<Vec<_>>().into_iter().peekable() }
    }

    /// Parses arguments up to a closing bracket, `|` or `...`.
    fn sequence(&mut self) -> Vec<Argument> {
        let mut found = Vec::new();
        while let Some(word) = self.words.next_if(|word| !["]", ">", "|", "..."].contains(word)) {
            match word {
                "<" => {
                    found.push(self.alternatives());
                    self.words.next();
                }
                "[" => self.optional(&mut found),
                word => found.push(Argument::of(word)),
            }
        }
        found
    }

    /// Parses one sequence of arguments, or several alternative sequences separated by `|`.
    fn alternatives(&mut self) -> Argument {
        let mut all = vec![Argument::sequence(self.sequence())];
        while self.words.next_if_eq(&"|").is_some() {
            all.push(Argument::sequence(self.sequence()));
        }
        if all.len() == 1 { all.remove(0) } else { Argument::group(Kind::OneOf, all) }
    }

    /// Parses the content of brackets: an optional argument, or a repetition of the last arguments in `before`.
    fn optional(&mut self, before: &mut Vec<Argument>) {
        let inner = self.alternatives();
        let is_repeated = self.words.next_if_eq(&"...").is_some();
        self.words.next();
        let repeats_token = inner.repeats_token || is_repeated && inner.token.is_some();
        let is_repeatable = inner.is_repeatable || is_repeated;
        let mut repeated = (0..before.len()).rev().take_while(|_| is_repeated);
        let start = repeated.find(|start| Argument::sequence(before[*start..].to_vec()) == inner);
        before.truncate(start.unwrap_or(before.len()));
        let is_optional = start.is_none();
        before.push(Argument { is_optional, is_repeatable, repeats_token, ..inner });
    }
}

fn parse(command: &str) -> Vec<Argument> {
    let line = SYNTAX.lines().find_map(|line| {
        let rest = line.strip_prefix(command)?;
        rest.is_empty().then_some(rest).or_else(|| rest.strip_prefix(' '))
    });
    line.map_or(Vec::new(), |line| Parser::new(line).sequence())
}

/// The arguments of `command`, given in lower case, in the form of COMMAND DOCS.
pub fn arguments(command: &str) -> Vec<Reply> {
    parse(command).iter().map(Argument::reply).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command;

    /// The minimum number of words that a call with these `arguments` has.
    fn shortest(arguments: &[Argument]) -> usize {
        let words = |it: &Argument| match it.kind {
            _ if it.is_optional => 0,
            Kind::Token | Kind::Value => {
                1 + usize::from(it.kind == Kind::Value && it.token.is_some())
            }
            Kind::OneOf => {
                let parts = it.parts.iter().map(|part| shortest(std::slice::from_ref(part)));
                parts.min().unwrap_or(0) + usize::from(it.token.is_some())
            }
            Kind::Block => shortest(&it.parts) + usize::from(it.token.is_some()),
        };
        arguments.iter().map(words).sum()
    }

    fn shown(arguments: &[Argument]) -> String {
        let one = |it: &Argument| {
            let parts: Vec<String> =
                it.parts.iter().map(|part| shown(std::slice::from_ref(part))).collect();
            let token = it.token.filter(|_| it.kind != Kind::Token);
            let token = token.map_or(String::new(), |token| format!("{token} "));
            let rest = match it.kind {
                Kind::Token => it.token.unwrap_or_default().to_owned(),
                Kind::Value => it.name.clone(),
                Kind::OneOf if it.is_optional && token.is_empty() => parts.join("|"),
                Kind::OneOf => format!("<{}>", parts.join("|")),
                Kind::Block => parts.join(" "),
            };
            let again = if it.repeats_token { format!("{token}{rest}") } else { rest.clone() };
            let again = if it.is_repeatable { format!(" [{again} ...]") } else { String::new() };
            let all = format!("{token}{rest}{again}");
            if it.is_optional { format!("[{all}]") } else { all }
        };
        arguments.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn every_command_has_its_syntax() {
        let names: Vec<&str> =
            SYNTAX.lines().map(|line| line.split(' ').next().unwrap_or_default()).collect();
        assert!(names.is_sorted_by(|one, next| one < next));
        assert_eq!(names.len(), command::all().count());
        for (spec, _) in command::all() {
            assert!(names.contains(&spec.name), "{}", spec.name);
            let shortest = 1 + shortest(&parse(spec.name));
            assert_eq!(shortest, spec.arity.unsigned_abs() as usize, "{}", spec.name);
        }
    }

    #[test]
    fn syntax_is_parsed() {
        let lines = SYNTAX.lines().filter(|line| !line.starts_with("bitfield "));
        for line in lines {
            let (name, syntax) = line.split_once(' ').unwrap_or((line, ""));
            assert_eq!(shown(&parse(name)), syntax, "{name}");
        }
    }

    #[test]
    fn arguments_are_described_as_by_redis() {
        let text = |text: &'static str| Reply::text(text);
        let flags = |names: &[&'static str]| {
            Reply::Set(names.iter().map(|name| Reply::Status((*name).into())).collect())
        };
        let pattern = Reply::Map(vec![
            text("name"),
            text("pattern"),
            text("type"),
            text("string"),
            text("display_text"),
            text("pattern"),
            text("token"),
            text("GET"),
            text("flags"),
            flags(&["optional", "multiple", "multiple_token"]),
        ]);
        assert_eq!(arguments("sort")[3], pattern);
        assert_eq!(arguments("ping").len(), 1);
        assert_eq!(arguments("nothing"), []);
    }
}
