//! `.env` files: lines of `NAME=value`.
//!
//! The format has no standard. This parser follows the rules that Docker Compose and the dotenv libraries have in
//! common, and reads backticks as quotes, as Node.js does. A value that these tools read differently causes a doubt.

use super::entries::{Entries, Problem};

const QUOTES: [char; 3] = ['"', '\'', '`'];

const EXPANSION: &str = "has a $ that some tools expand; put the text between single quotes";
const COMMAND: &str = "has backticks, which a shell executes; put the text between single quotes";
const PATH: &str = "resembles a path of Windows, but has escapes; put it between single quotes";

/// The value of a variable.
#[derive(Default)]
struct Value {
    text: String,
    /// Why other tools read another text.
    doubt: Option<&'static str>,
}

/// Adds all variables. The last definition of a name wins.
pub(super) fn parse(text: &str, entries: &mut Entries) -> Result<(), Problem> {
    let mut rest = text;
    let mut line = 1;
    while !rest.is_empty() {
        let (first, mut next) = split_line(rest);
        if !is_blank(first) {
            let Some((name, value)) = split_assignment(rest) else {
                return Err(Problem::syntax(line, "expected NAME=value"));
            };
            let is_command =
                skip_spaces(first).starts_with("export ") && skip_spaces(value).starts_with('`');
            let (value, after) = read_value(value)
                .map_err(|reason| Problem::syntax(line, format!("the value of {name} {reason}")))?;
            if let Some(doubt) = value.doubt.or(is_command.then_some(COMMAND)) {
                entries.doubt(line, doubt, || format!("the value of {name} {doubt}"));
            }
            entries.replace(line, name, value.text.into())?;
            next = after;
        }
        line += rest[..rest.len() - next.len()].matches('\n').count();
        rest = next;
    }
    Ok(())
}

/// The first line, and the text after it.
fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn skip_spaces(text: &str) -> &str {
    text.trim_start_matches([' ', '\t'])
}

/// Whether the first line is empty or a comment.
fn is_blank(text: &str) -> bool {
    skip_spaces(text).chars().next().is_none_or(|first| first == '#' || first == '\n')
}

/// The name, and the text after `=`.
pub(super) fn split_assignment(text: &str) -> Option<(&str, &str)> {
    let text = skip_spaces(text);
    let exported = text.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let text = exported.map(skip_spaces).filter(|rest| !rest.starts_with('=')).unwrap_or(text);
    let (name, rest) =
        text.split_at(text.find(|c: char| !c.is_alphanumeric() && !"_.-/".contains(c))?);
    let value = skip_spaces(rest).strip_prefix('=')?;
    (!name.is_empty()).then_some((name, value))
}

/// Whether `text`, which follows a `$`, is a variable or a command for Compose or a shell.
fn is_expanded(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || "_{($".contains(c))
}

/// Parses the value at the start of `text`. Returns the value and the remaining lines.
fn read_value(text: &str) -> Result<(Value, &str), &'static str> {
    let mut rest = skip_spaces(text);
    if !rest.starts_with(QUOTES) {
        let (line, rest) = split_line(text);
        // `#` starts a comment only after a space or a tab, as in Compose, Python and shells. Passwords and URLs have it.
        let end = [" #", "\t#"].iter().filter_map(|mark| line.find(mark)).min();
        let text = line[..end.unwrap_or(line.len())].trim_matches([' ', '\t']);
        let expands = text.match_indices('$').any(|(at, _)| is_expanded(&text[at + 1..]));
        let doubt = expands.then_some(EXPANSION);
        return Ok((Value { text: text.to_owned(), doubt }, rest));
    }
    // Tools that quote for a shell write `it's` as `'it'\''s'` or `'it'"'"'s'`.
    let mut value = Value::default();
    loop {
        rest = if let Some(rest) = rest.strip_prefix("\\'") {
            value.text.push('\'');
            rest
        } else if let Some(quote) = rest.chars().next().filter(|c| QUOTES.contains(c)) {
            read_quoted(&rest[1..], quote, &mut value).ok_or("has no closing quote")?
        } else if is_blank(rest) {
            return Ok((value, split_line(rest).1));
        } else {
            return Err("continues after its closing quote");
        };
    }
}

/// Appends the text before the closing `quote` to `value`, and returns the text after it.
fn read_quoted<'t>(text: &'t str, quote: char, value: &mut Value) -> Option<&'t str> {
    let mut has_escape = false;
    // A drive, as in `C:\temp`, or a backslash that escapes nothing.
    let mut resembles_path = matches!(text.as_bytes(), [_, b':', b'\\', b'a'..=b'z', ..]);
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            c if c == quote => break,
            '\\' if quote == '"' => {
                let escaped = chars.next()?;
                has_escape |= "nrt\\".contains(escaped);
                match escaped {
                    'n' => value.text.push('\n'),
                    'r' => value.text.push('\r'),
                    't' => value.text.push('\t'),
                    '\n' => {}
                    '"' | '\\' | '$' | '`' => value.text.push(escaped),
                    _ => {
                        resembles_path = true;
                        value.text.extend(['\\', escaped]);
                    }
                }
            }
            // Treat `\'` as an escaped quote only if more text follows: python-dotenv writes `'it\'s'`, but in
            // `'C:\dir\'` the quote ends the value.
            '\\' if chars.as_str().strip_prefix(quote).is_some_and(|rest| !is_blank(rest)) => {
                value.text.extend(chars.next());
            }
            c => {
                if c == '$' && quote == '"' && is_expanded(chars.as_str()) {
                    value.doubt = Some(EXPANSION);
                }
                value.text.push(c);
            }
        }
    }
    if has_escape && resembles_path {
        value.doubt = Some(PATH);
    }
    Some(chars.as_str())
}
