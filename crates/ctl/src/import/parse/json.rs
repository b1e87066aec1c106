//! Parses JSON into trees.
//!
//! serde_json is used only to decode strings, because its `Value` has no line numbers, rounds large numbers and drops
//! duplicate keys. Comments, trailing commas and Python's `NaN` and `Infinity` are accepted, since they are
//! unambiguous.

use bytes::Bytes;

use super::entries::Problem;
use super::tree::{Field, Node, Value, check_depth, check_unique};

/// Whether the text begins like a JSON object or array.
pub(super) fn begins(text: &str) -> bool {
    matches!(Reader { rest: text, line: 1 }.peek(), Some('{' | '['))
}

/// Parses a sequence of documents, as in JSON Lines.
pub(super) fn parse(text: &str) -> Result<Vec<Node>, Problem> {
    let mut reader = Reader { rest: text, line: 1 };
    let mut documents = Vec::new();
    while reader.peek().is_some() {
        documents.push(reader.node(0)?);
    }
    Ok(documents)
}

struct Reader<'t> {
    rest: &'t str,
    /// The line on which `rest` begins.
    line: usize,
}

impl<'t> Reader<'t> {
    fn take(&mut self, bytes: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    /// Skips white space and comments, and returns the next character.
    fn peek(&mut self) -> Option<char> {
        loop {
            self.take(self.rest.len() - self.rest.trim_start().len());
            let comment_bytes = if self.rest.starts_with("//") || self.rest.starts_with('#') {
                Some(self.rest.find('\n').unwrap_or(self.rest.len()))
            } else {
                self.rest.strip_prefix("/*").and_then(|rest| rest.find("*/")).map(|end| end + 4)
            };
            match comment_bytes {
                Some(bytes) => self.take(bytes),
                None => return self.rest.chars().next(),
            };
        }
    }

    /// Skips `punctuation` if it comes next.
    fn accept(&mut self, punctuation: char) -> bool {
        let is_next = self.peek() == Some(punctuation);
        if is_next {
            self.take(1);
        }
        is_next
    }

    fn expected(&self, what: &str) -> Problem {
        let found: String = self.rest.chars().take_while(|c| *c != '\n').take(20).collect();
        let found =
            if found.is_empty() { "the end of the file".to_owned() } else { format!("`{found}`") };
        Problem::new(self.line, format!("invalid JSON: expected {what}, found {found}"))
    }

    fn node(&mut self, depth: usize) -> Result<Node, Problem> {
        let first = self.peek();
        let line = self.line;
        check_depth(line, depth)?;
        let value = if self.accept('{') {
            let fields = self.items('}', |reader| reader.field(depth))?;
            check_unique(&fields)?;
            Value::Mapping(fields.into())
        } else if self.accept('[') {
            Value::List(self.items(']', |reader| reader.node(depth + 1))?.into())
        } else if first == Some('"') {
            Value::Text(self.string()?.into())
        } else {
            self.literal()?
        };
        Ok(Node { line, value })
    }

    /// Reads items that are separated by commas, and then `end`.
    fn items<T>(
        &mut self,
        end: char,
        item: impl Fn(&mut Self) -> Result<T, Problem>,
    ) -> Result<Vec<T>, Problem> {
        let mut items = Vec::new();
        while !self.accept(end) {
            items.push(item(self)?);
            if !self.accept(',') && self.peek() != Some(end) {
                return Err(self.expected(&format!("`,` or `{end}`")));
            }
        }
        Ok(items)
    }

    fn field(&mut self, depth: usize) -> Result<Field, Problem> {
        if self.peek() != Some('"') {
            return Err(self.expected("a key in double quotes"));
        }
        let line = self.line;
        let name = self.string()?.into();
        if !self.accept(':') {
            return Err(self.expected("`:`"));
        }
        Ok(Field { line, name, node: self.node(depth + 1)? })
    }

    fn string(&mut self) -> Result<String, Problem> {
        let mut is_escaped = true;
        let end = self.rest.bytes().position(|byte| {
            let is_end = byte == b'\n' || (byte == b'"' && !is_escaped);
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        });
        let line = self.line;
        let invalid = |reason: &str| Problem::new(line, format!("invalid JSON: {reason}"));
        let Some(end) = end.filter(|end| self.rest.as_bytes()[*end] == b'"') else {
            return Err(invalid("the string does not end on this line"));
        };
        // Accept literal tabs, which people type into strings although JSON forbids them.
        serde_json::from_str(&self.take(end + 1).replace('\t', "\\t")).map_err(|error| {
            let reason = error.to_string();
            invalid(reason.split(" at line ").next().unwrap_or_default())
        })
    }

    fn literal(&mut self) -> Result<Value, Problem> {
        let end = self.rest.find(|c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c));
        let word = &self.rest[..end.unwrap_or(self.rest.len())];
        let is_number = word.trim_start_matches('-').starts_with(|c: char| c.is_ascii_digit())
            && word.parse::<f64>().is_ok();
        let value = match word {
            "null" => Value::Null,
            _ if is_number || ["true", "false", "NaN", "Infinity", "-Infinity"].contains(&word) => {
                Value::Literal(Bytes::copy_from_slice(word.as_bytes()))
            }
            _ => return Err(self.expected("a value")),
        };
        self.take(word.len());
        Ok(value)
    }
}
