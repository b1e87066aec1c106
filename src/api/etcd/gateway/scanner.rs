//! Splits a body into JSON values.
//!
//! The body of a unary request has one value, and the body of a request stream has any number of values in sequence.
//! The scanner keeps its state between the parts of a body and examines each byte once, so a body that arrives in many
//! parts takes no extra work. The syntax and the error messages are those of Go's `encoding/json`, which etcd uses.

use bytes::{Bytes, BytesMut};

/// Maximum nesting depth, as in Go.
const DEPTH_MAX: usize = 10_000;

/// The JSON values of a body.
#[derive(Debug, Default)]
pub(super) struct Values {
    buffer: BytesMut,
    /// Number of bytes that the scanner has examined.
    seen: usize,
    scanner: Scanner,
}

impl Values {
    /// Appends a part of the body.
    pub(super) fn push(&mut self, data: &[u8]) {
        self.buffer.extend_from_slice(data);
    }

    /// Size of the incomplete value.
    pub(super) fn pending_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// The next complete value, if there is one.
    ///
    /// # Errors
    /// If the value is invalid. The error has the same text as in Go. No more values are returned after an error.
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, String> {
        while let Some(&byte) = self.buffer.get(self.seen) {
            match self.scanner.step(byte)? {
                Step::Inside => self.seen += 1,
                Step::Last => {
                    self.seen += 1;
                    return Ok(Some(self.take()));
                }
                Step::After => return Ok(Some(self.take())),
            }
            if self.scanner.state == State::InString {
                let rest = &self.buffer[self.seen..];
                let is_plain = |byte: &u8| !matches!(byte, b'"' | b'\\' | 0..b' ');
                self.seen += rest.iter().position(|byte| !is_plain(byte)).unwrap_or(rest.len());
            }
        }
        Ok(None)
    }

    /// The next value, once the body has ended. A number at the very end of the body then counts as complete, because
    /// no more digits can follow.
    ///
    /// # Errors
    /// As for [`Values::next`], or the body ends within a value.
    pub(super) fn last(&mut self) -> Result<Option<Bytes>, String> {
        if let Some(value) = self.next()? {
            return Ok(Some(value));
        }
        if self.buffer.iter().copied().all(is_space) {
            return Ok(None);
        }
        match self.scanner.step(b' ') {
            Ok(Step::After) => Ok(Some(self.take())),
            _ => Err("unexpected EOF".to_owned()),
        }
    }

    /// Removes the value that was examined, without leading whitespace.
    fn take(&mut self) -> Bytes {
        self.scanner = Scanner::default();
        let mut value = self.buffer.split_to(std::mem::take(&mut self.seen)).freeze();
        let begin = value.iter().position(|byte| !is_space(*byte)).unwrap_or(value.len());
        value.split_off(begin)
    }
}

/// Whether `byte` is whitespace in JSON.
pub(super) fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

/// The position of a byte relative to the current value.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Within the value or before it.
    Inside,
    /// The last byte of the value.
    Last,
    /// After the value.
    After,
}

/// The expected input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Value,
    ValueOrEnd,
    Key,
    KeyOrEnd,
    ValueEnd,
    InString,
    Escape,
    /// The remaining hexadecimal digits of `\u1234`.
    Hex(u8),
    /// A literal such as `true`, and how many of its letters have been read.
    Word(&'static str, usize),
    Minus,
    Zero,
    Digits,
    Dot,
    Fraction,
    Exponent,
    ExponentSign,
    ExponentDigits,
}

/// Where the scanner is in an enclosing object or array: at an object's key, at an object's value, or in an array.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Container {
    Key,
    Value,
    Array,
}

#[derive(Debug, Default)]
struct Scanner {
    state: State,
    containers: Vec<Container>,
}

impl Scanner {
    fn step(&mut self, byte: u8) -> Result<Step, String> {
        let next = match self.state {
            State::Value => return self.value(byte),
            State::ValueOrEnd if byte == b']' => return self.value_end(byte),
            State::ValueOrEnd => return self.value(byte),
            State::KeyOrEnd if byte == b'}' => {
                self.containers.pop();
                self.containers.push(Container::Value);
                return self.value_end(byte);
            }
            State::Key | State::KeyOrEnd => match byte {
                _ if is_space(byte) => self.state,
                b'"' => State::InString,
                _ => return Err(invalid(byte, "looking for beginning of object key string")),
            },
            State::ValueEnd => return self.value_end(byte),
            State::InString => match byte {
                b'"' => State::ValueEnd,
                b'\\' => State::Escape,
                0..b' ' => return Err(invalid(byte, "in string literal")),
                _ => State::InString,
            },
            State::Escape => match byte {
                b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' => State::InString,
                b'u' => State::Hex(4),
                _ => return Err(invalid(byte, "in string escape code")),
            },
            State::Hex(left) if byte.is_ascii_hexdigit() => match left {
                1 => State::InString,
                _ => State::Hex(left - 1),
            },
            State::Hex(_) => return Err(invalid(byte, "in \\u hexadecimal character escape")),
            State::Word(word, at) => {
                let expected = word.as_bytes()[at];
                if byte != expected {
                    let expected = char::from(expected);
                    let context = format!("in literal {word} (expecting '{expected}')");
                    return Err(invalid(byte, &context));
                }
                if at + 1 == word.len() { State::ValueEnd } else { State::Word(word, at + 1) }
            }
            _ => return self.number(byte),
        };
        self.state = next;
        Ok(Step::Inside)
    }

    fn value(&mut self, byte: u8) -> Result<Step, String> {
        self.state = match byte {
            _ if is_space(byte) => self.state,
            b'{' => self.open(byte, Container::Key, State::KeyOrEnd)?,
            b'[' => self.open(byte, Container::Array, State::ValueOrEnd)?,
            b'"' => State::InString,
            b'-' => State::Minus,
            b'0' => State::Zero,
            b'1'..=b'9' => State::Digits,
            b't' => State::Word("true", 1),
            b'f' => State::Word("false", 1),
            b'n' => State::Word("null", 1),
            _ => return Err(invalid(byte, "looking for beginning of value")),
        };
        Ok(Step::Inside)
    }

    fn open(&mut self, byte: u8, container: Container, state: State) -> Result<State, String> {
        self.containers.push(container);
        if self.containers.len() > DEPTH_MAX {
            return Err(invalid(byte, "exceeded max depth"));
        }
        Ok(state)
    }

    fn number(&mut self, byte: u8) -> Result<Step, String> {
        self.state = match (self.state, byte) {
            (State::Minus, b'0') => State::Zero,
            (State::Minus, b'1'..=b'9') | (State::Digits, b'0'..=b'9') => State::Digits,
            (State::Minus, _) => return Err(invalid(byte, "in numeric literal")),
            (State::Zero | State::Digits, b'.') => State::Dot,
            (State::Dot | State::Fraction, b'0'..=b'9') => State::Fraction,
            (State::Dot, _) => {
                return Err(invalid(byte, "after decimal point in numeric literal"));
            }
            (State::Zero | State::Digits | State::Fraction, b'e' | b'E') => State::Exponent,
            (State::Exponent, b'+' | b'-') => State::ExponentSign,
            (State::Exponent | State::ExponentSign | State::ExponentDigits, b'0'..=b'9') => {
                State::ExponentDigits
            }
            (State::Exponent | State::ExponentSign, _) => {
                return Err(invalid(byte, "in exponent of numeric literal"));
            }
            _ => return self.value_end(byte),
        };
        Ok(Step::Inside)
    }

    /// Handles the byte after a complete value.
    fn value_end(&mut self, byte: u8) -> Result<Step, String> {
        self.state = State::ValueEnd;
        let Some(container) = self.containers.last_mut() else { return Ok(Step::After) };
        match (*container, byte) {
            _ if is_space(byte) => {}
            (Container::Key, b':') => {
                *container = Container::Value;
                self.state = State::Value;
            }
            (Container::Value, b',') => {
                *container = Container::Key;
                self.state = State::Key;
            }
            (Container::Array, b',') => self.state = State::Value,
            (Container::Value, b'}') | (Container::Array, b']') => {
                self.containers.pop();
                return Ok(if self.containers.is_empty() { Step::Last } else { Step::Inside });
            }
            (Container::Key, _) => return Err(invalid(byte, "after object key")),
            (Container::Value, _) => return Err(invalid(byte, "after object key:value pair")),
            (Container::Array, _) => return Err(invalid(byte, "after array element")),
        }
        Ok(Step::Inside)
    }
}

/// Go's error text for an unexpected byte.
fn invalid(byte: u8, context: &str) -> String {
    let shown = match byte {
        b'\'' => "\\'".to_owned(),
        b'\\' => "\\\\".to_owned(),
        7 => "\\a".to_owned(),
        8 => "\\b".to_owned(),
        9 => "\\t".to_owned(),
        10 => "\\n".to_owned(),
        11 => "\\v".to_owned(),
        12 => "\\f".to_owned(),
        13 => "\\r".to_owned(),
        0..b' ' | 0x7f => format!("\\x{byte:02x}"),
        0x80..=0xa0 | 0xad => format!("\\u{byte:04x}"),
        _ => char::from(byte).to_string(),
    };
    format!("invalid character '{shown}' {context}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans `body` in parts of `piece` bytes. Returns all values and the final result.
    fn values(body: &[u8], piece: usize) -> (Vec<Bytes>, Result<(), String>) {
        let mut values = Values::default();
        let mut found = Vec::new();
        for data in body.chunks(piece) {
            values.push(data);
            loop {
                match values.next() {
                    Ok(Some(value)) => found.push(value),
                    Ok(None) => break,
                    Err(problem) => return (found, Err(problem)),
                }
            }
        }
        loop {
            match values.last() {
                Ok(Some(value)) => found.push(value),
                Ok(None) => return (found, Ok(())),
                Err(problem) => return (found, Err(problem)),
            }
        }
    }

    #[test]
    fn finds_values_across_parts() {
        let body = b" {\"a\":[1,{\"b\":\"}\\\"]\"}],\"c\":{}}\n[] [[]] {}\"x\"true -1.5e+3 0";
        let whole = ["{\"a\":[1,{\"b\":\"}\\\"]\"}],\"c\":{}}", "[]", "[[]]", "{}", "\"x\""];
        let whole: Vec<&str> = whole.into_iter().chain(["true", "-1.5e+3", "0"]).collect();
        for piece in 1..=body.len() {
            assert_eq!(
                values(body, piece),
                (whole.iter().map(|it| (*it).into()).collect(), Ok(()))
            );
        }
    }

    /// The texts were recorded from etcd 3.7.1.
    #[test]
    fn errors_are_those_of_go() {
        for (body, problem) in [
            ("abc", "invalid character 'a' looking for beginning of value"),
            ("{a", "invalid character 'a' looking for beginning of object key string"),
            ("{\"a\" 1", "invalid character '1' after object key"),
            ("{\"a\":1 2", "invalid character '2' after object key:value pair"),
            ("[1 2", "invalid character '2' after array element"),
            ("[1}", "invalid character '}' after array element"),
            ("{\"a\":1,}", "invalid character '}' looking for beginning of object key string"),
            ("nul'", "invalid character '\\'' in literal null (expecting 'l')"),
            ("\"\n", "invalid character '\\n' in string literal"),
            ("\"\\x", "invalid character 'x' in string escape code"),
            ("\"\\u00g", "invalid character 'g' in \\u hexadecimal character escape"),
            ("-x", "invalid character 'x' in numeric literal"),
            ("1.x", "invalid character 'x' after decimal point in numeric literal"),
            ("1ex", "invalid character 'x' in exponent of numeric literal"),
            ("\u{e9}", "invalid character '\u{c3}' looking for beginning of value"),
            ("{\"a\":", "unexpected EOF"),
            ("\"a", "unexpected EOF"),
        ] {
            assert_eq!(values(body.as_bytes(), 3), (Vec::new(), Err(problem.to_owned())), "{body}");
        }
        assert_eq!(values(b" \n\t\r ", 2), (Vec::new(), Ok(())));
    }

    #[test]
    fn limits_depth() {
        let deep = |depth: usize| values(&b"[".repeat(depth), usize::MAX).1.unwrap_err();
        assert_eq!(deep(DEPTH_MAX), "unexpected EOF");
        assert_eq!(deep(DEPTH_MAX + 1), "invalid character '[' exceeded max depth");
    }
}
