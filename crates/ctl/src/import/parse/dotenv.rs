//! `.env` files: lines of `NAME=value`.
//!
//! The format has no standard. This parser follows the rules that Docker Compose and the dotenv libraries have in
//! common. These tools disagree on how to expand `${NAME}`, so this parser leaves it unexpanded and adds a warning.

use super::entries::{Entries, Problem};

/// Adds all variables. The last definition of a name wins.
pub(super) fn parse(text: &str, entries: &mut Entries) -> Result<(), Problem> {
    let mut rest = text;
    let mut line = 1;
    while !rest.is_empty() {
        let (first, mut next) = split_line(rest);
        if !is_blank(first) {
            let Some((name, value)) = split_assignment(rest) else {
                return Err(Problem::new(line, "expected NAME=value"));
            };
            let is_literal = skip_spaces(value).starts_with('\'');
            let (value, after) = read_value(value)
                .map_err(|reason| Problem::new(line, format!("the value of {name} {reason}")))?;
            for pattern in ["${...}", "$(...)"] {
                if !is_literal && value.contains(&pattern[..2]) {
                    entries.warn(line, format!("{pattern} in the value of {name} is not expanded"));
                }
            }
            entries.replace(line, name, value.into())?;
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
    Some((name, skip_spaces(rest).strip_prefix('=')?)).filter(|_| !name.is_empty())
}

/// Parses the value at the start of `text`. Returns the value and the remaining lines.
fn read_value(text: &str) -> Result<(String, &str), &'static str> {
    let mut rest = skip_spaces(text);
    if !rest.starts_with(['"', '\'']) {
        let (line, rest) = split_line(text);
        // `#` starts a comment only after a space or a tab, so that `A=#fff` keeps its value.
        let end = [" #", "\t#"].iter().filter_map(|mark| line.find(mark)).min();
        let value = line[..end.unwrap_or(line.len())].trim_matches([' ', '\t']);
        return Ok((value.to_owned(), rest));
    }
    // Tools that quote for a shell write `it's` as `'it'\''s'` or `'it'"'"'s'`.
    let mut value = String::new();
    loop {
        rest = if let Some(rest) = rest.strip_prefix("\\'") {
            value.push('\'');
            rest
        } else if let Some(quote) = rest.chars().next().filter(|c| ['"', '\''].contains(c)) {
            read_quoted(&rest[1..], quote, &mut value).ok_or("has no closing quote")?
        } else if is_blank(rest) {
            return Ok((value, split_line(rest).1));
        } else {
            return Err("continues after its closing quote");
        };
    }
}

/// Appends the text before the closing `quote` to `value`, and returns the text after it.
fn read_quoted<'t>(text: &'t str, quote: char, value: &mut String) -> Option<&'t str> {
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            c if c == quote => return Some(chars.as_str()),
            '\\' if quote == '"' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                '\n' => {}
                c @ ('"' | '\\' | '$' | '`') => value.push(c),
                c => value.extend(['\\', c]),
            },
            // Treat `\'` as an escaped quote only if more text follows: python-dotenv writes `'it\'s'`, but in
            // `'C:\dir\'` the quote ends the value.
            '\\' if chars.as_str().strip_prefix('\'').is_some_and(|rest| !is_blank(rest)) => {
                value.extend(chars.next());
            }
            c => value.push(c),
        }
    }
}
