//! Builds trees from the events of a YAML parser, and resolves aliases, merge keys and tags.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use bytes::Bytes;
use saphyr_parser::{Event, Marker, Parser, ScalarStyle, ScanError, StrInput, Tag};

use super::entries::Problem;
use super::spring;
use super::tree::{Field, Node, Value, check_depth, check_unique, decode_base64};

/// The maximum number of nodes that aliases may add to a file. The limit is needed because nested aliases expand
/// exponentially.
const ALIASED_NODES_MAX: usize = 1_000_000;

/// Parses all documents, except for empty ones. Refuses Spring profiles among them.
pub(super) fn parse(text: &str) -> Result<Vec<Node>, Problem> {
    let documents = parse_all(text)?;
    spring::check_documents(&documents)?;
    Ok(documents)
}

/// Parses all documents, except for empty ones.
pub(super) fn parse_all(text: &str) -> Result<Vec<Node>, Problem> {
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        line: 1,
        last_line: LastLine::of(text),
        anchors: HashMap::new(),
        nodes: 0,
        aliased_nodes: 0,
    };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            Event::StreamEnd => return Ok(documents),
            Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd | Event::Nothing => {}
            Event::Scalar(text, ScalarStyle::Plain, ..) if text.is_empty() => {}
            event => documents.push(reader.node(event, 0)?),
        }
    }
}

struct Anchor {
    value: Value,
    /// The number of its nodes, with all aliases expanded.
    nodes: usize,
}

/// The last line of the file, if it is not blank and has no final line break.
#[derive(Clone, Copy)]
struct LastLine {
    number: usize,
    indentation: usize,
}

impl LastLine {
    fn of(text: &str) -> Option<Self> {
        let indentation = text.rsplit('\n').next()?.find(|c| c != ' ')?;
        Some(Self { number: text.split('\n').count(), indentation })
    }

    /// Whether the block scalar that ends at `end` includes this line.
    fn is_in_block(self, end: Marker) -> bool {
        end.line() == self.number && end.col() > self.indentation
    }
}

struct Reader<'t> {
    parser: Parser<'t, StrInput<'t>>,
    /// The line of the last event.
    line: usize,
    last_line: Option<LastLine>,
    anchors: HashMap<usize, Anchor>,
    /// The number of nodes so far, with all aliases expanded.
    nodes: usize,
    /// How many of `nodes` were added by aliases.
    aliased_nodes: usize,
}

impl<'t> Reader<'t> {
    fn next(&mut self) -> Result<Event<'t>, Problem> {
        match self.parser.next_event() {
            Some(Ok((mut event, span))) => {
                self.line = span.start.line();
                // If the file ends without a line break, the parser adds one to a final block scalar. Remove it,
                // because it would corrupt a value such as a password.
                if let Event::Scalar(text, ScalarStyle::Literal | ScalarStyle::Folded, ..) =
                    &mut event
                    && self.last_line.is_some_and(|line| line.is_in_block(span.end))
                    && text.ends_with('\n')
                {
                    text.to_mut().pop();
                }
                Ok(event)
            }
            Some(Err(error)) => Err(syntax_problem(&error)),
            None => Ok(Event::StreamEnd),
        }
    }

    fn error(&self, reason: impl Into<String>) -> Problem {
        Problem::new(self.line, reason)
    }

    /// Reads the node that begins with `event`.
    fn node(&mut self, event: Event<'t>, depth: usize) -> Result<Node, Problem> {
        let line = self.line;
        check_depth(line, depth)?;
        let nodes_before = self.nodes;
        self.nodes += 1;
        let (value, anchor) = match event {
            Event::Alias(anchor) => (self.alias(anchor)?, 0),
            Event::Scalar(text, style, anchor, tag) => {
                (self.scalar(&text, style, tag.as_deref())?, anchor)
            }
            Event::SequenceStart(anchor, tag) => {
                self.check_tag(tag.as_deref(), &["seq"])?;
                (self.list(depth)?, anchor)
            }
            Event::MappingStart(anchor, tag) => {
                self.check_tag(tag.as_deref(), &["map"])?;
                (self.mapping(depth)?, anchor)
            }
            _ => return Err(self.error("expected a value")),
        };
        if anchor != 0 {
            let nodes = self.nodes - nodes_before;
            self.anchors.insert(anchor, Anchor { value: value.clone(), nodes });
        }
        Ok(Node { line, value })
    }

    fn alias(&mut self, anchor: usize) -> Result<Value, Problem> {
        let Some(anchor) = self.anchors.get(&anchor) else {
            return Err(self.error("an alias must refer to a complete value"));
        };
        self.nodes += anchor.nodes;
        self.aliased_nodes += anchor.nodes;
        if self.aliased_nodes > ALIASED_NODES_MAX {
            return Err(self.error(format!("aliases add more than {ALIASED_NODES_MAX} values")));
        }
        Ok(anchor.value.clone())
    }

    /// Refuses tags such as `!include`, whose meaning only their application knows.
    fn check_tag(&self, tag: Option<&Tag>, known: &[&str]) -> Result<(), Problem> {
        let Some(tag) = tag else { return Ok(()) };
        let is_standard = tag.is_yaml_core_schema();
        let name = if is_standard {
            format!("!!{}", tag.suffix)
        } else {
            format!("{}{}", tag.handle, tag.suffix)
        };
        if name == "!" || (is_standard && known.contains(&tag.suffix.as_str())) {
            return Ok(());
        }
        Err(self.error(format!("the tag {name} is not supported")))
    }

    fn scalar(&self, text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, Problem> {
        self.check_tag(tag, &["str", "int", "float", "bool", "timestamp", "null", "binary"])?;
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        let is_plain = style == ScalarStyle::Plain;
        Ok(match (tag.map(|tag| tag.suffix.as_str()), text) {
            (Some("null"), _) => Value::Null,
            (Some("binary"), _) => Value::Text(
                decode_base64(&bytes).ok_or_else(|| self.error("the value is not base64"))?,
            ),
            // The empty string is deliberately not in this list: people write `key:` to mean an empty value.
            (None, "~" | "null" | "Null" | "NULL") if is_plain => Value::Null,
            (None, "true" | "True" | "TRUE" | "false" | "False" | "FALSE") if is_plain => {
                Value::Literal(bytes)
            }
            _ => Value::Text(bytes),
        })
    }

    fn list(&mut self, depth: usize) -> Result<Value, Problem> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(Value::List(items.into())),
                event => items.push(self.node(event, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, Problem> {
        let mut fields = Vec::new();
        let mut merged = Vec::new();
        loop {
            let event = self.next()?;
            if event == Event::MappingEnd {
                break;
            }
            let line = self.line;
            let is_merge =
                matches!(&event, Event::Scalar(text, ScalarStyle::Plain, _, None) if text == "<<");
            let name = self.name(event, depth)?;
            let event = self.next()?;
            let node = self.node(event, depth + 1)?;
            if is_merge {
                merge(&node, &mut merged)?;
            } else {
                fields.push(Field { line, name, node });
            }
        }
        check_unique(&fields)?;
        // The mapping's own keys take precedence over merged keys. Among the merged mappings, an earlier one wins.
        let mut names: HashSet<Rc<str>> = fields.iter().map(|field| field.name.clone()).collect();
        fields.extend(merged.into_iter().filter(|field| names.insert(field.name.clone())));
        Ok(Value::Mapping(fields.into()))
    }

    /// Reads the key that begins with `event`. Keys have no types: `null` is a name like any other.
    fn name(&mut self, event: Event<'t>, depth: usize) -> Result<Rc<str>, Problem> {
        if let Event::Scalar(text, _, 0, None) = &event {
            return Ok(Rc::from(&**text));
        }
        let node = self.node(event, depth + 1)?;
        let name = match &node.value {
            Value::Text(text) | Value::Literal(text) => str::from_utf8(text).ok(),
            _ => None,
        };
        name.map(Rc::from).ok_or_else(|| Problem::new(node.line, "a key must be text"))
    }
}

/// Adds the remedy to the parser's errors about indentation, whose cause is on an earlier line.
fn syntax_problem(error: &ScanError) -> Problem {
    let problem = Problem::new(error.marker().line(), error.info());
    match error.info() {
        "invalid indentation" | "invalid indentation in flow construct" => problem
            .with_hint("close the preceding `[` or `{`, or indent its lines more than its key"),
        // PyYAML accepts this, but then a forgotten quote turns the following keys into text.
        "invalid indentation in quoted scalar" => {
            problem.with_hint("close the quote, or indent its lines more than its key")
        }
        _ => problem,
    }
}

/// Appends the fields of the mapping, or of the list of mappings, that follows `<<`.
fn merge(node: &Node, merged: &mut Vec<Field>) -> Result<(), Problem> {
    let sources = match &node.value {
        Value::List(items) => items,
        _ => std::slice::from_ref(node),
    };
    for source in sources {
        let Value::Mapping(fields) = &source.value else {
            return Err(Problem::new(source.line, "<< needs a mapping, or a list of mappings"));
        };
        merged.extend(fields.iter().cloned());
    }
    Ok(())
}
