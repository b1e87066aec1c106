//! Splits an expression into tokens, and describes syntax errors.

/// The kind of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// A name, a keyword or a function.
    Word,
    /// `#name`.
    NameRef,
    /// `:value`.
    ValueRef,
    /// Digits.
    Index,
    /// An operator or a bracket.
    Sign,
    /// A character that cannot start any token.
    Unknown,
    /// The end of the expression.
    End,
}

/// A part of an expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Token<'a> {
    pub(crate) kind: TokenKind,
    pub(crate) text: &'a str,
    start: usize,
}

/// The tokens of an expression, one after the other.
#[derive(Debug)]
pub(crate) struct Lexer<'a> {
    expression: &'a str,
    before: Option<Token<'a>>,
    next: Token<'a>,
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(expression: &'a str) -> Lexer<'a> {
        Lexer { expression, before: None, next: token_at(expression, 0) }
    }

    /// Returns the next token without consuming it.
    pub(crate) fn peek(&self) -> Token<'a> {
        self.next
    }

    /// Consumes the next token.
    pub(crate) fn take(&mut self) -> Token<'a> {
        let token = self.next;
        self.before = Some(token);
        self.next = token_at(self.expression, token.start + token.text.len());
        token
    }

    /// Consumes the next token if it is this sign.
    pub(crate) fn takes(&mut self, sign: &str) -> bool {
        let is_it = self.next.kind == TokenKind::Sign && self.next.text == sign;
        if is_it {
            self.take();
        }
        is_it
    }

    /// Consumes the next token if it is this keyword, in upper or lower case.
    pub(crate) fn takes_keyword(&mut self, keyword: &str) -> bool {
        let is_it = self.is_keyword(keyword);
        if is_it {
            self.take();
        }
        is_it
    }

    pub(crate) fn is_keyword(&self, keyword: &str) -> bool {
        self.next.kind == TokenKind::Word && self.next.text.eq_ignore_ascii_case(keyword)
    }

    /// Whether a function call comes next: a word and an opening parenthesis.
    pub(crate) fn is_call(&self) -> bool {
        let behind = token_at(self.expression, self.next.start + self.next.text.len());
        self.next.kind == TokenKind::Word && behind.text == "("
    }

    /// The error message for an unexpected next token. It quotes the neighbouring tokens, too.
    pub(crate) fn syntax_error(&self) -> String {
        let shown = if self.next.kind == TokenKind::End { "<EOF>" } else { self.next.text };
        let start = self.before.map_or(self.next.start, |token| token.start);
        let behind = token_at(self.expression, self.next.start + self.next.text.len());
        let near = self.expression[start..behind.start + behind.text.len()].trim_end();
        format!("Syntax error; token: \"{shown}\", near: \"{near}\"")
    }
}

fn token_at(expression: &str, from: usize) -> Token<'_> {
    let rest = expression[from..].trim_start_matches([' ', '\t', '\r', '\n']);
    let start = expression.len() - rest.len();
    let token = |kind, len| Token { kind, text: &rest[..len], start };
    let Some(first) = rest.chars().next() else { return token(TokenKind::End, 0) };
    let run = |from: usize, is_part: fn(char) -> bool| {
        from + rest[from..].find(|c| !is_part(c)).unwrap_or(rest.len() - from)
    };
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    match first {
        'a'..='z' | 'A'..='Z' => token(TokenKind::Word, run(1, is_word)),
        '0'..='9' => token(TokenKind::Index, run(1, |c| c.is_ascii_digit())),
        '#' | ':' => match run(1, is_word) {
            1 => token(TokenKind::Unknown, 1),
            end if first == '#' => token(TokenKind::NameRef, end),
            end => token(TokenKind::ValueRef, end),
        },
        '<' if rest.starts_with("<=") || rest.starts_with("<>") => token(TokenKind::Sign, 2),
        '>' if rest.starts_with(">=") => token(TokenKind::Sign, 2),
        '=' | '<' | '>' | '(' | ')' | '[' | ']' | ',' | '.' | '+' | '-' => {
            token(TokenKind::Sign, 1)
        }
        _ => token(TokenKind::Unknown, first.len_utf8()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_show_a_token_with_its_neighbours() {
        for (expression, taken, error) in [
            ("!!! INVALID !!!", 0, r#"token: "!", near: "!!""#),
            ("INVALID SYNTAX HERE", 0, r#"token: "INVALID", near: "INVALID SYNTAX""#),
            ("a = = b", 2, r#"token: "=", near: "= = b""#),
            ("attribute_exists(_x)", 2, r#"token: "_", near: "(_x""#),
            ("attribute_not_exists(", 2, r#"token: "<EOF>", near: "(""#),
            ("pk, _x", 2, r#"token: "_", near: ", _x""#),
            ("a é ", 1, r#"token: "é", near: "a é""#),
        ] {
            let mut lexer = Lexer::new(expression);
            for _ in 0..taken {
                lexer.take();
            }
            assert_eq!(lexer.syntax_error(), format!("Syntax error; {error}"));
        }
    }
}
