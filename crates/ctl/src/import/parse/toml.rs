//! Converts TOML into a tree.
//!
//! Integers become decimal and numbers lose their underscores, because only TOML's parsers read `0o17` or `1_000`.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::entries::Problem;
use super::tree::{Field, LineIndex, Node, Value, check_depth};

/// Parses a document.
pub(super) fn parse(text: &str) -> Result<Node, Problem> {
    let source = Source { text, lines: LineIndex::new(text) };
    let table = DeTable::parse(text).map_err(|error| {
        let line = source.lines.line(error.span().map_or(0, |span| span.start));
        Problem::syntax(line, format!("invalid TOML: {}", error.message()))
    })?;
    Ok(Node { line: 1, value: source.table(table.get_ref(), 0)? })
}

struct Source<'t> {
    text: &'t str,
    lines: LineIndex,
}

impl Source<'_> {
    fn table(&self, table: &DeTable<'_>, depth: usize) -> Result<Value, Problem> {
        let mut fields = Vec::new();
        for (name, value) in table.iter() {
            let line = self.lines.line(name.span().start);
            let name: &str = name.get_ref();
            fields.push(Field { line, name: name.into(), node: self.node(value, depth + 1)? });
        }
        fields.sort_by_key(|field| field.line);
        Ok(Value::Mapping(fields.into()))
    }

    fn node(&self, value: &Spanned<DeValue<'_>>, depth: usize) -> Result<Node, Problem> {
        let line = self.lines.line(value.span().start);
        check_depth(line, depth)?;
        let literal = |text: &str| Value::Literal(text.to_owned().into());
        let value = match value.get_ref() {
            DeValue::String(text) => literal(text),
            DeValue::Integer(integer) => {
                let number = i128::from_str_radix(integer.as_str(), integer.radix())
                    .map_err(|error| Problem::new(line, format!("invalid TOML: {error}")))?;
                literal(&number.to_string())
            }
            DeValue::Float(float) => literal(float.as_str()),
            DeValue::Boolean(_) | DeValue::Datetime(_) => literal(&self.text[value.span()]),
            DeValue::Array(items) => {
                let items = items.iter().map(|item| self.node(item, depth + 1));
                Value::List(items.collect::<Result<_, _>>()?)
            }
            DeValue::Table(table) => self.table(table, depth)?,
        };
        Ok(Node { line, value })
    }
}
