//! Builds trees from the events of a YAML parser, and resolves aliases, merge keys and tags.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use bytes::Bytes;
use granit_parser::{
    ErrorKind, Event, Parser, ScalarStyle, ScanError, Span, StrInput, StructureStyle, Tag,
};

use super::entries::Problem;
use super::spring;
use super::tree::{Field, Node, Value, check_depth, check_unique, decode_base64, too_deep};

/// The maximum number of nodes that aliases may add to a file. The limit is needed because nested aliases expand
/// exponentially.
const ALIASED_NODES_MAX: usize = 1_000_000;

/// The namespace for which `!!` stands.
const STANDARD_TAGS: &str = "tag:yaml.org,2002:";

/// Parses all documents, except for empty ones. Refuses Spring profiles among them.
pub(super) fn parse(text: &str) -> Result<Vec<Node>, Problem> {
    let documents = parse_all(text)?;
    spring::check_documents(&documents)?;
    Ok(documents)
}

/// Parses all documents, except for empty ones.
pub(super) fn parse_all(text: &str) -> Result<Vec<Node>, Problem> {
    // A line break that the file lacks would corrupt a value such as a password.
    let options = granit_parser::options! { block_scalar_eof_without_line_feed: true };
    let mut reader = Reader {
        text,
        parser: Parser::new_from_str_with_options(text, options),
        line: 1,
        columns: Vec::new(),
        anchors: HashMap::new(),
        nodes: 0,
        aliased_nodes: 0,
    };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            Event::StreamEnd { .. } => return Ok(documents),
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {
            }
            Event::Scalar { style: ScalarStyle::Plain { implicit: true, .. }, .. } => {}
            event => documents.push(reader.node(event, 0)?),
        }
    }
}

struct Anchor {
    value: Value,
    /// The number of its nodes, with all aliases expanded.
    nodes: usize,
}

struct Reader<'t> {
    text: &'t str,
    parser: Parser<'t, StrInput<'t>>,
    /// The line of the last event.
    line: usize,
    /// For each open collection, the column of its keys or dashes; `None` if it is in brackets.
    columns: Vec<Option<usize>>,
    anchors: HashMap<usize, Anchor>,
    /// The number of nodes so far, with all aliases expanded.
    nodes: usize,
    /// How many of `nodes` were added by aliases.
    aliased_nodes: usize,
}

impl<'t> Reader<'t> {
    fn next(&mut self) -> Result<Event<'t>, Problem> {
        let Some(next) = self.parser.next_event() else { return Ok(Event::stream_end()) };
        let (mut event, span) = next.map_err(|error| syntax_problem(&error))?;
        self.line = span.start.line();
        match &mut event {
            // The parser writes `~` for an omitted value, but people write `key:` to mean an empty one.
            Event::Scalar { value, style: ScalarStyle::Plain { implicit: true, .. }, .. } => {
                *value = "".into();
            }
            Event::Scalar {
                style: ScalarStyle::SingleQuoted { .. } | ScalarStyle::DoubleQuoted { .. },
                ..
            } => self.check_quoted(span)?,
            Event::MappingStart { style: StructureStyle::Block, .. } => {
                self.columns.push(Some(span.start.col()));
            }
            Event::SequenceStart { style: StructureStyle::Block, .. } => {
                // The event may begin after the first dash, so measure the indentation of its line.
                let before = &self.text[..span.start.byte_offset().unwrap_or_default()];
                let line = before.rsplit('\n').next().unwrap_or_default();
                self.columns.push(Some(line.len() - line.trim_start_matches(' ').len()));
            }
            Event::SequenceStart { .. } | Event::MappingStart { .. } => self.columns.push(None),
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => drop(self.columns.pop()),
            _ => {}
        }
        Ok(event)
    }

    /// Refuses a quoted scalar whose lines are not indented. The parser accepts that, as PyYAML does, but then a
    /// forgotten quote turns the following keys into text.
    fn check_quoted(&self, span: Span) -> Result<(), Problem> {
        let Some(Some(column)) = self.columns.last() else { return Ok(()) };
        let lines = span.slice(self.text).unwrap_or_default().lines().skip(1);
        let mut lines = lines.filter(|line| !line.trim().is_empty());
        if lines.any(|line| line.len() - line.trim_start_matches(' ').len() <= *column) {
            return Err(self.error("close the quote, or indent its lines more than its key"));
        }
        Ok(())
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
            Event::Alias { anchor_id, .. } => (self.alias(anchor_id)?, 0),
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                (self.scalar(&value, style, tag.as_deref())?, anchor_id)
            }
            Event::SequenceStart { anchor_id, tag, .. } => {
                self.check_tag(tag.as_deref(), &["seq"])?;
                (self.list(depth)?, anchor_id)
            }
            Event::MappingStart { anchor_id, tag, .. } => {
                self.check_tag(tag.as_deref(), &["map"])?;
                (self.mapping(depth)?, anchor_id)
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
        let name = tag.original();
        let standard = tag.suffix_in_namespace(STANDARD_TAGS);
        if name == "!" || standard.is_some_and(|suffix| known.contains(&&*suffix)) {
            return Ok(());
        }
        Err(self.error(format!("the tag {name} is not supported")))
    }

    fn scalar(&self, text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, Problem> {
        self.check_tag(tag, &["str", "int", "float", "bool", "timestamp", "null", "binary"])?;
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        let is_plain = matches!(style, ScalarStyle::Plain { .. });
        let tag = tag.map(|tag| tag.suffix_in_namespace(STANDARD_TAGS).unwrap_or_default());
        Ok(match (tag.as_deref(), text) {
            (Some("null"), _) => Value::Null,
            (Some("binary"), _) => Value::Text(
                decode_base64(&bytes).ok_or_else(|| self.error("the value is not base64"))?,
            ),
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
                Event::SequenceEnd { .. } => return Ok(Value::List(items.into())),
                event => items.push(self.node(event, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, Problem> {
        let mut fields = Vec::new();
        let mut merged = Vec::new();
        loop {
            let event = self.next()?;
            if let Event::MappingEnd { .. } = event {
                break;
            }
            let line = self.line;
            let is_merge = matches!(&event, Event::Scalar { value, style: ScalarStyle::Plain { .. }, tag: None, .. } if value == "<<");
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
        if let Event::Scalar { value, anchor_id: 0, tag: None, .. } = &event {
            return Ok(Rc::from(&**value));
        }
        let node = self.node(event, depth + 1)?;
        let name = match &node.value {
            Value::Text(text) | Value::Literal(text) => str::from_utf8(text).ok(),
            _ => None,
        };
        name.map(Rc::from).ok_or_else(|| Problem::new(node.line, "a key must be text"))
    }
}

fn syntax_problem(error: &ScanError) -> Problem {
    let line = error.marker().line();
    match error.kind() {
        // The parser's own limit bounds how far it reads ahead.
        ErrorKind::RecursionLimitExceeded => too_deep(line),
        _ => Problem::syntax(line, error.info()),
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
