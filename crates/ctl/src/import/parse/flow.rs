//! Indents the lines of YAML's flow collections, `[…]` and `{…}`.
//!
//! The standard requires these lines to be indented more than their key, and the parser enforces that. PyYAML and
//! libyaml do not, so many files have a closing bracket in the column of its key.
//!
//! Invariant: only lines inside a flow collection change. Indentation has no meaning there, and no line is added, so
//! values and line numbers stay the same.

use std::collections::HashMap;

use saphyr_parser::{Event, Parser};

/// The maximum number of spaces that are added to a file. A file that needs more is left as it is, and refused.
const ADDED_BYTES_MAX: usize = 64 << 20;

/// An outermost flow collection of several lines. Lines are counted from 1.
struct Collection {
    first_line: usize,
    last_line: usize,
    /// The number of spaces that puts a line to the right of the collection's key.
    indentation: usize,
}

/// Indents all flow collections of `text`, whose lines end with `\n`. `None` if it has none of several lines, or if
/// they cannot be indented safely.
pub(super) fn indent(text: &str) -> Option<String> {
    let collections = Scanner::new(text).collections();
    let added_bytes = collections
        .iter()
        .map(|it| (it.last_line - it.first_line).saturating_mul(it.indentation))
        .fold(0, usize::saturating_add);
    if added_bytes == 0 || added_bytes > ADDED_BYTES_MAX {
        return None;
    }
    let mut indented = String::with_capacity(text.len() + added_bytes);
    let mut remaining = collections.iter().peekable();
    for (number, line) in (1..).zip(text.split_inclusive('\n')) {
        while remaining.next_if(|it| it.last_line < number).is_some() {}
        if let Some(collection) = remaining.peek().filter(|it| it.first_line < number) {
            indented.extend(std::iter::repeat_n(' ', collection.indentation));
        }
        indented.push_str(line);
    }
    (!parser_disagrees(&indented, &collections)).then_some(indented)
}

/// Whether the parser accepts `text`, but does not find all of `collections` in it. This keeps a mistake of
/// [`Scanner`] from adding spaces to a value.
fn parser_disagrees(text: &str, collections: &[Collection]) -> bool {
    let mut open = Vec::new();
    let mut closed = None;
    // The line of the event that follows each flow collection, by the collection's first line. Its own last event is
    // of no use: after a trailing comma, that has the position of the comma.
    let mut next_lines = HashMap::new();
    for event in Parser::new_from_str(text) {
        let Ok((event, span)) = event else { return false };
        if let Some(first_line) = closed.take() {
            next_lines.insert(first_line, span.start.line());
        }
        match event {
            // The start of a block collection has no text.
            Event::SequenceStart(..) | Event::MappingStart(..) => {
                open.push((!span.is_empty()).then(|| span.start.line()));
            }
            Event::SequenceEnd | Event::MappingEnd => closed = open.pop().flatten(),
            _ => {}
        }
    }
    collections
        .iter()
        .any(|it| next_lines.get(&it.first_line).is_none_or(|next| *next < it.last_line))
}

/// Knows just enough YAML to tell the brackets of a collection from those in scalars and comments.
struct Scanner<'t> {
    text: &'t [u8],
    at: usize,
    line: usize,
    line_start: usize,
}

impl<'t> Scanner<'t> {
    fn new(text: &'t str) -> Self {
        Self { text: text.as_bytes(), at: 0, line: 1, line_start: 0 }
    }

    /// The collections up to the first quote or bracket that is not closed.
    fn collections(mut self) -> Vec<Collection> {
        let mut collections = Vec::new();
        // The column of the last key or `-`, to which the next value belongs.
        let mut parent = None;
        // The column of the current node, including its anchor and tag.
        let mut node = None;
        while let Some(byte) = self.peek() {
            let column = self.at - self.line_start;
            match byte {
                b'\n' => {
                    node = None;
                    self.advance();
                }
                b' ' | b'\t' => self.advance(),
                b'#' => self.skip_line(),
                _ if self.is_at_document_marker() => {
                    parent = None;
                    self.at += "---".len();
                }
                b'-' | b'?' | b':' if self.is_blank(1) => {
                    parent = node.take().or(Some(column));
                    self.advance();
                }
                b'|' | b'>' => self.skip_scalar_lines(parent),
                b'[' | b'{' => {
                    let first_line = self.line;
                    if self.skip_collection().is_none() {
                        break;
                    }
                    if let Some(parent) = parent.filter(|_| self.line > first_line) {
                        let last_line = self.line;
                        let indentation = parent + 1;
                        collections.push(Collection { first_line, last_line, indentation });
                    }
                }
                _ => {
                    node = node.or(Some(column));
                    match byte {
                        b'"' | b'\'' => self.skip_quoted(byte),
                        b'&' | b'!' | b'*' => self.skip_until(|it| it.is_blank(0)),
                        _ => self.skip_block_plain(parent),
                    }
                }
            }
        }
        collections
    }

    /// Skips a flow collection with all that it contains. `None` if its document ends first.
    fn skip_collection(&mut self) -> Option<()> {
        let mut depth = 0_usize;
        // After a quote or a bracket, as in JSON, a colon needs no space.
        let mut follows_json = false;
        loop {
            let byte = self.peek().filter(|_| !self.is_at_document_marker())?;
            match byte {
                b'[' | b'{' => {
                    depth += 1;
                    self.advance();
                }
                b']' | b'}' => {
                    depth -= 1;
                    self.advance();
                    if depth == 0 {
                        return Some(());
                    }
                }
                b' ' | b'\t' | b'\n' | b',' => self.advance(),
                b'?' | b':' if self.is_blank(1) || follows_json => self.advance(),
                b'#' => self.skip_line(),
                b'"' | b'\'' => self.skip_quoted(byte),
                b'&' | b'!' | b'*' => self.skip_until(|it| it.is_blank(0) || it.is_at_flow_mark()),
                _ => self.skip_until(|it| {
                    it.is_at_end_of_plain() || it.is_at_flow_mark() || it.is_at_document_marker()
                }),
            }
            if !b" \t\n#".contains(&byte) {
                follows_json = b"\"']}".contains(&byte);
            }
        }
    }

    /// Skips a quoted scalar. The escape `''` needs no care, because it looks like two adjacent scalars.
    fn skip_quoted(&mut self, quote: u8) {
        self.advance();
        while let Some(byte) = self.peek() {
            self.advance();
            if byte == quote {
                return;
            }
            if byte == b'\\' && quote == b'"' {
                self.advance();
            }
        }
    }

    /// Skips a key or a value without quotes, outside of flow collections.
    fn skip_block_plain(&mut self, parent: Option<usize>) {
        self.skip_until(|it| it.is_at_end_of_plain() || it.peek() == Some(b'\n'));
        if self.peek() != Some(b':') {
            self.skip_scalar_lines(parent);
        }
    }

    /// Skips the rest of the line, and the following lines that are empty or begin to the right of `parent`.
    fn skip_scalar_lines(&mut self, parent: Option<usize>) {
        self.skip_line();
        while self.peek().is_some() {
            let rest = &self.text[self.at + 1..];
            let spaces = rest.iter().take_while(|byte| **byte == b' ').count();
            if parent.is_some_and(|parent| spaces <= parent) && rest.get(spaces) != Some(&b'\n') {
                return;
            }
            self.advance();
            if self.is_at_document_marker() {
                return;
            }
            self.skip_line();
        }
    }

    /// Stops before the line break.
    fn skip_line(&mut self) {
        while self.peek().is_some_and(|byte| byte != b'\n') {
            self.advance();
        }
    }

    /// Skips at least one byte.
    fn skip_until(&mut self, is_end: impl Fn(&Self) -> bool) {
        self.advance();
        while self.peek().is_some() && !is_end(self) {
            self.advance();
        }
    }

    fn advance(&mut self) {
        if self.peek() == Some(b'\n') {
            self.line += 1;
            self.line_start = self.at + 1;
        }
        self.at += 1;
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    /// Whether there is white space, or the end of the text, `offset` bytes ahead.
    fn is_blank(&self, offset: usize) -> bool {
        matches!(self.text.get(self.at + offset), None | Some(b' ' | b'\t' | b'\n'))
    }

    fn is_at_flow_mark(&self) -> bool {
        matches!(self.peek(), Some(b'[' | b']' | b'{' | b'}' | b','))
    }

    /// Whether a comment or the colon of a key is next.
    fn is_at_end_of_plain(&self) -> bool {
        (self.peek() == Some(b':') && self.is_blank(1))
            || (self.is_blank(0) && self.text.get(self.at + 1) == Some(&b'#'))
    }

    fn is_at_document_marker(&self) -> bool {
        self.at == self.line_start
            && matches!(self.text.get(self.at..self.at + 3), Some(b"---" | b"..."))
            && self.is_blank(3)
    }
}
