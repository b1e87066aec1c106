//! Splits a statement into tokens, and skips white space and comments.

use crate::error::Error;

/// The operators and brackets. A sign comes before the shorter signs that it begins with.
const SIGNS: [&str; 23] = [
    "<<", ">>", "<=", ">=", "<>", "!=", "<", ">", "=", "(", ")", "[", "]", "{", "}", ",", ".", ":",
    ";", "+", "-", "*", "?",
];

/// A part of a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// A keyword, a function, or a name without quotes.
    Word(&'a str),
    /// A name in double quotes.
    Name(String),
    /// A string in single quotes.
    Text(String),
    /// A number without its sign.
    Number(&'a str),
    /// An operator or a bracket.
    Sign(&'static str),
}

/// The error for a statement that cannot be parsed.
pub(super) fn malformed(detail: &str) -> Error {
    Error::validation(format!("Statement wasn't well formed, can't be processed: {detail}"))
}

/// Returns all tokens of `statement`.
///
/// # Errors
/// When a character cannot begin a token, or a quote or comment is not closed. AWS gives no details in these cases.
pub(super) fn tokens(statement: &str) -> Result<Vec<Token<'_>>, Error> {
    let mut tokens = Vec::new();
    let mut rest = statement.trim_start();
    while !rest.is_empty() {
        if let Some(comment) = rest.strip_prefix("--") {
            rest = comment.split_once('\n').map_or("", |(_, after)| after);
        } else if let Some(comment) = rest.strip_prefix("/*") {
            rest = comment.split_once("*/").ok_or_else(|| malformed(""))?.1;
        } else {
            let (token, after) = token(rest).ok_or_else(|| malformed(""))?;
            tokens.push(token);
            rest = after;
        }
        rest = rest.trim_start();
    }
    Ok(tokens)
}

/// The first token of `text`, and the text after the token.
fn token(text: &str) -> Option<(Token<'_>, &str)> {
    match text.as_bytes() {
        [b'"', ..] => quoted(text, '"').map(|(name, rest)| (Token::Name(name), rest)),
        [b'\'', ..] => quoted(text, '\'').map(|(text, rest)| (Token::Text(text), rest)),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let rest = after_number(text);
            Some((Token::Number(&text[..text.len() - rest.len()]), rest))
        }
        [b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'$', ..] => {
            let rest = text
                .trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_' || c == '$');
            Some((Token::Word(&text[..text.len() - rest.len()]), rest))
        }
        _ => SIGNS.into_iter().find_map(|sign| Some((Token::Sign(sign), text.strip_prefix(sign)?))),
    }
}

/// Reads the quoted text at the start of `rest`, in which a doubled quote stands for one quote.
fn quoted(mut rest: &str, quote: char) -> Option<(String, &str)> {
    let mut content = String::new();
    loop {
        let (part, after) = rest[1..].split_once(quote)?;
        content.push_str(part);
        if !after.starts_with(quote) {
            return Some((content, after));
        }
        content.push(quote);
        rest = after;
    }
}

/// The text after the number at the start of `text`.
fn after_number(text: &str) -> &str {
    let is_digit = |c: char| c.is_ascii_digit();
    let rest = text.trim_start_matches(is_digit);
    let rest = rest.strip_prefix('.').unwrap_or(rest).trim_start_matches(is_digit);
    let exponent =
        rest.strip_prefix(['e', 'E']).map(|it| it.strip_prefix(['+', '-']).unwrap_or(it));
    exponent
        .filter(|it| it.starts_with(is_digit))
        .map_or(rest, |it| it.trim_start_matches(is_digit))
}
