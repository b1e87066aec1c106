//! Converts JSON into trees.
//!
//! The library is jsonc-parser, because serde_json has no line numbers, rounds large numbers and drops duplicate keys.
//! Comments, trailing commas and Python's `NaN` and `Infinity` are accepted, since they are unambiguous.

use jsonc_parser::common::Ranged;
use jsonc_parser::errors::{ParseError, ParseErrorKind};
use jsonc_parser::{CollectOptions, ParseOptions, Scanner, ScannerOptions, ast, parse_to_ast};

use super::entries::Problem;
use super::tree::{Field, LineIndex, Node, Value, check_depth, check_unique, too_deep};

const OPTIONS: ParseOptions = ParseOptions {
    allow_comments: true,
    allow_trailing_commas: true,
    allow_non_finite_numbers: true,
    allow_loose_object_property_names: false,
    allow_missing_commas: false,
    allow_single_quoted_strings: false,
    allow_hexadecimal_numbers: false,
    allow_unary_plus_numbers: false,
    allow_bare_decimal_point_numbers: false,
    allow_extended_string_escapes: false,
};

/// Parses a sequence of documents, as in JSON Lines.
pub(super) fn parse(text: &str) -> Result<Vec<Node>, Problem> {
    let text = &without_hash_comments(text);
    let lines = LineIndex::new(text);
    let parse = |text| parse_to_ast(text, &CollectOptions::default(), &OPTIONS);
    let mut documents = Vec::new();
    let mut start = 0;
    while start < text.len() {
        let source = Source { lines: &lines, start };
        let (parsed, end) = match parse(&text[start..]) {
            // The library reads one document, and this error shows where the next one begins.
            Err(error) if *error.kind() == ParseErrorKind::MultipleRootJsonValues => {
                let end = start + error.range().start;
                (parse(&text[start..end]), end)
            }
            parsed => (parsed, text.len()),
        };
        if let Some(value) = parsed.map_err(|error| source.problem(&error))?.value {
            documents.push(source.node(value, 0)?);
        }
        start = end;
    }
    Ok(documents)
}

/// Removes the comments that begin with `#`, at which the library's scanner stops.
fn without_hash_comments(mut text: &str) -> String {
    let mut kept = String::with_capacity(text.len());
    loop {
        let mut scanner = Scanner::new(text, &ScannerOptions::default());
        while let Ok(Some(_)) = scanner.scan() {}
        let (before, rest) = text.split_at(scanner.token_start());
        if !rest.starts_with('#') {
            return kept + text;
        }
        kept += before;
        text = rest.trim_start_matches(|c| c != '\n');
    }
}

/// The position of a document in its file.
struct Source<'t> {
    lines: &'t LineIndex,
    /// The offset of its first byte.
    start: usize,
}

impl Source<'_> {
    fn problem(&self, error: &ParseError) -> Problem {
        let line = self.lines.line(self.start + error.range().start);
        match error.kind() {
            ParseErrorKind::NestingDepthExceeded => too_deep(line),
            kind => Problem::syntax(line, format!("invalid JSON: {kind}")),
        }
    }

    fn node(&self, value: ast::Value<'_>, depth: usize) -> Result<Node, Problem> {
        let line = self.lines.line(self.start + value.start());
        check_depth(line, depth)?;
        let value = match value {
            ast::Value::NullKeyword(_) => Value::Null,
            ast::Value::StringLit(text) => Value::Text(text.value.into_owned().into()),
            ast::Value::NumberLit(number) => Value::Literal(number.value.to_owned().into()),
            ast::Value::BooleanLit(boolean) => Value::Literal(boolean.value.to_string().into()),
            ast::Value::Array(array) => {
                let items = array.elements.into_iter().map(|item| self.node(item, depth + 1));
                Value::List(items.collect::<Result<_, _>>()?)
            }
            ast::Value::Object(object) => {
                let mut fields = Vec::new();
                for ast::ObjectProp { name, value } in object.properties {
                    let line = self.lines.line(self.start + name.start());
                    let node = self.node(value, depth + 1)?;
                    fields.push(Field { line, name: name.as_str().into(), node });
                }
                check_unique(&fields)?;
                Value::Mapping(fields.into())
            }
        };
        Ok(Node { line, value })
    }
}
