//! Redis's protocol: parses commands, and encodes replies in versions 2 and 3.

pub mod pieces;

use std::borrow::Cow;

use bytes::{Buf, Bytes, BytesMut};

use crate::number::{is_space, without_leading_space};
use crate::reply::{Error, Reply};

/// The maximum number of arguments of a command, as in Redis. [`Bounds::command_bytes`] limits their size.
const ARGUMENTS_MAX: i64 = i32::MAX as i64;
/// The maximum length of an argument, as in Redis. A longer argument closes the connection. An argument that is within
/// this limit but exceeds [`Bounds::bytes`] is skipped instead.
const ARGUMENT_BYTES_MAX: i64 = 512 * 1024 * 1024;
/// The memory overhead of an argument, in addition to its bytes.
const ARGUMENT_OVERHEAD_BYTES: usize = 32;

/// The size of a command, as limited by [`Bounds::command_bytes`]: the bytes of all arguments, plus 32 for each.
pub fn command_bytes(arguments: &[Bytes]) -> usize {
    arguments.iter().map(|argument| argument.len() + ARGUMENT_OVERHEAD_BYTES).sum()
}

/// The maximum length of an inline command and of an argument's header.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// Limits for the commands of a client.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// The number of arguments of a command.
    pub arguments: i64,
    /// The length of an argument in bytes.
    pub bytes: i64,
    /// The size of a command according to [`command_bytes`].
    pub command_bytes: usize,
}

impl Bounds {
    /// The limits for an unauthenticated client.
    pub const UNAUTHENTICATED: Bounds =
        Bounds { arguments: 10, bytes: 16 * 1024, command_bytes: 160 * 1024 };

    /// The limits for an authenticated client. An argument may be up to `bytes` long.
    pub const fn of(bytes: i64) -> Bounds {
        Bounds { arguments: ARGUMENTS_MAX, bytes, command_bytes: usize::MAX }
    }
}

/// A received command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Received {
    /// A command. The first argument is its name.
    Command(Vec<Bytes>),
    /// A command that exceeds a limit. It was skipped, and the connection can continue.
    TooLarge(Error),
}

/// Parses commands from incoming data incrementally.
#[derive(Debug, Default)]
pub struct Reader {
    /// The number of arguments of the current command that have yet to be parsed. Set when the command's header is
    /// parsed.
    missing: usize,
    /// The size of the arguments so far.
    bytes: usize,
    arguments: Vec<Bytes>,
    /// The length of the current argument, once it is known. While an argument is being skipped, this is the number of
    /// its bytes that have yet to be discarded.
    length: Option<usize>,
    /// Why the command is skipped.
    refusal: Option<Error>,
    /// The number of bytes of an incomplete line that were already searched for a line end. These bytes are not
    /// searched again, so a line that arrives in many small pieces is as cheap to parse as a line that arrives whole.
    searched: usize,
}

fn broken(what: &str) -> Error {
    Error(format!("ERR Protocol error: {what}").into())
}

impl Reader {
    /// Returns the next command if `buffer` contains all of it, or `None` if more data has to arrive.
    ///
    /// # Errors
    /// If the start of the next command cannot be determined. The connection has to be closed.
    pub fn next(
        &mut self,
        buffer: &mut BytesMut,
        bounds: Bounds,
    ) -> Result<Option<Received>, Error> {
        loop {
            if self.missing == 0 {
                match buffer.first() {
                    None => return Ok(None),
                    Some(b'*') => {
                        let Some(line) = self.line(buffer, "too big mbulk count string")? else {
                            return Ok(None);
                        };
                        let count = number(&line[1..], ARGUMENTS_MAX);
                        let count = count.ok_or_else(|| broken("invalid multibulk length"))?;
                        if count > bounds.arguments {
                            return Err(broken("unauthenticated multibulk length"));
                        }
                        self.missing = usize::try_from(count).unwrap_or(0);
                        // Cap the initial capacity, because a client can announce any number of arguments.
                        self.arguments = Vec::with_capacity(self.missing.min(64));
                        self.bytes = 0;
                        continue;
                    }
                    Some(_) => {
                        let Some(line) = self.line(buffer, "too big inline request")? else {
                            return Ok(None);
                        };
                        let words = words(&line);
                        let words = words.ok_or_else(|| broken("unbalanced quotes in request"))?;
                        if words.is_empty() {
                            continue;
                        }
                        return Ok(Some(Received::Command(words)));
                    }
                }
            }
            if !self.argument(buffer, bounds)? {
                return Ok(None);
            }
            if self.missing == 0 {
                let arguments = std::mem::take(&mut self.arguments);
                return Ok(Some(match self.refusal.take() {
                    Some(refusal) => Received::TooLarge(refusal),
                    None => Received::Command(arguments),
                }));
            }
        }
    }

    /// The memory used by the arguments that have already been parsed for an incomplete command.
    pub fn pending_bytes(&self) -> usize {
        if self.arguments.is_empty() { 0 } else { self.bytes - self.length.unwrap_or(0) }
    }

    /// Parses the next argument; returns false if more data has to arrive.
    fn argument(&mut self, buffer: &mut BytesMut, bounds: Bounds) -> Result<bool, Error> {
        let length = match self.length {
            Some(length) => length,
            None => {
                let Some(line) = self.line(buffer, "too big bulk count string")? else {
                    return Ok(false);
                };
                let Some(length) = line.strip_prefix(b"$") else {
                    let found = line.first().map_or(' ', |byte| char::from(*byte));
                    return Err(broken(&format!("expected '$', got '{found}'")));
                };
                let length = number(length, ARGUMENT_BYTES_MAX).filter(|length| *length >= 0);
                let length = length.ok_or_else(|| broken("invalid bulk length"))?;
                if length > bounds.bytes && bounds.bytes == Bounds::UNAUTHENTICATED.bytes {
                    return Err(broken("unauthenticated bulk length"));
                }
                let is_too_long = length > bounds.bytes;
                let length = usize::try_from(length).unwrap_or(usize::MAX);
                self.bytes = self.bytes.saturating_add(length + ARGUMENT_OVERHEAD_BYTES);
                if is_too_long || self.bytes > bounds.command_bytes {
                    self.refuse(is_too_long, bounds);
                }
                self.length = Some(length);
                length
            }
        };
        if self.refusal.is_some() {
            return Ok(self.pass_over(length, buffer));
        }
        if buffer.len() < length + 2 {
            // Reserve space for a large argument at once, instead of for each piece that arrives.
            buffer.reserve((length + 2 - buffer.len()).min(1024 * 1024));
            return Ok(false);
        }
        self.arguments.push(buffer.split_to(length).freeze());
        buffer.advance(2);
        self.length = None;
        self.missing -= 1;
        Ok(true)
    }

    /// Refuses the command: its arguments are discarded from now on.
    fn refuse(&mut self, is_too_long: bool, bounds: Bounds) {
        let text = match is_too_long {
            true => format!("an argument has at most {} bytes (proto-max-bulk-len)", bounds.bytes),
            false => format!("a command takes at most {} bytes", bounds.command_bytes),
        };
        self.refusal.get_or_insert_with(|| Error(format!("ERR {text}; send it in parts").into()));
        self.arguments = Vec::new();
    }

    /// Discards as much of an argument as has arrived. `left` is the number of bytes of the argument that remain to be
    /// discarded, without the line end. Returns false if more data has to arrive.
    fn pass_over(&mut self, left: usize, buffer: &mut BytesMut) -> bool {
        // Discard the line end only once both of its bytes have arrived. `self.length` counts only the argument's
        // bytes, so it cannot record that half of a line end is left.
        let there = left.min(buffer.len());
        buffer.advance(there);
        self.length = Some(left - there);
        if there < left || buffer.len() < 2 {
            return false;
        }
        buffer.advance(2);
        self.length = None;
        self.missing -= 1;
        true
    }

    /// Returns the next line without its line ending, or `None` if the line has not arrived completely.
    fn line(&mut self, buffer: &mut BytesMut, too_long: &str) -> Result<Option<BytesMut>, Error> {
        let searchable = &buffer[..buffer.len().min(LINE_BYTES_MAX)];
        let found = searchable[self.searched..].iter().position(|byte| *byte == b'\n');
        let Some(found) = found else {
            self.searched = searchable.len();
            return if buffer.len() >= LINE_BYTES_MAX { Err(broken(too_long)) } else { Ok(None) };
        };
        let end = std::mem::take(&mut self.searched) + found;
        let mut line = buffer.split_to(end + 1);
        line.truncate(end);
        if line.last() == Some(&b'\r') {
            line.truncate(end - 1);
        }
        Ok(Some(line))
    }
}

fn number(text: &[u8], max: i64) -> Option<i64> {
    crate::number::integer(text).ok().filter(|number| *number <= max)
}

/// Splits an inline command into its arguments, which are separated by whitespace as defined by C's `isspace`. Returns
/// `None` if a quote is not terminated. As in Redis, the line ends at the first NUL.
fn words(line: &[u8]) -> Option<Vec<Bytes>> {
    let end = line.iter().position(|byte| *byte == 0).unwrap_or(line.len());
    let mut words = Vec::new();
    let mut rest = without_leading_space(&line[..end]);
    while !rest.is_empty() {
        let (word, behind) = first_word(rest)?;
        words.push(word);
        rest = without_leading_space(behind);
    }
    Some(words)
}

/// Splits `text` into its first argument and the remaining text. `text` must not begin with a space. Always consumes at
/// least one byte.
fn first_word(text: &[u8]) -> Option<(Bytes, &[u8])> {
    let mut word = Vec::new();
    let mut quote = None;
    let mut rest = text;
    loop {
        rest = match (quote, rest) {
            (None, [] | [b' ' | b'\t' | b'\r' | b'\n', ..]) => return Some((word.into(), rest)),
            (None, [begin @ (b'"' | b'\''), rest @ ..]) => {
                quote = Some(*begin);
                rest
            }
            (Some(b'"'), [b'\\', b'x', high, low, rest @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                let digit = |byte: u8| char::from(byte).to_digit(16).unwrap_or(0) as u8;
                word.push(digit(*high) * 16 + digit(*low));
                rest
            }
            (Some(b'"'), [b'\\', escaped, rest @ ..]) => {
                word.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                });
                rest
            }
            (Some(b'\''), [b'\\', b'\'', rest @ ..]) => {
                word.push(b'\'');
                rest
            }
            (Some(end), [byte, rest @ ..]) if *byte == end => {
                // A quoted argument must be followed by whitespace.
                if rest.first().is_some_and(|byte| !is_space(*byte)) {
                    return None;
                }
                quote = None;
                rest
            }
            (Some(_), []) => return None,
            (_, [byte, rest @ ..]) => {
                word.push(*byte);
                rest
            }
        };
    }
}

/// A version of the protocol, which determines how replies are encoded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Version {
    /// Arrays, bytes and integers.
    #[default]
    Resp2,
    /// Also maps, sets, floating-point numbers and push messages.
    Resp3,
}

impl Version {
    /// Appends the encoded `reply` to `out`.
    pub fn write(self, reply: &Reply, out: &mut Vec<u8>) {
        let is_resp3 = self == Version::Resp3;
        match reply {
            Reply::Status(text) => line_of(out, b'+', &on_one_line(text.as_bytes())),
            Reply::RawStatus(text) => line_of(out, b'+', &on_one_line(text)),
            Reply::Error(Error(text)) => line_of(out, b'-', &on_one_line(text.as_bytes())),
            Reply::RawError(text) => line_of(out, b'-', &on_one_line(text)),
            Reply::Integer(number) => line_of(out, b':', number.to_string().as_bytes()),
            Reply::Bulk(data) => bulk(out, data),
            Reply::Chunks(chunks) => {
                head(out, b'$', chunks.iter().map(|data| data.len()).sum());
                chunks.iter().for_each(|data| out.extend_from_slice(data));
                out.extend_from_slice(b"\r\n");
            }
            Reply::Null if is_resp3 => out.extend_from_slice(b"_\r\n"),
            Reply::NullArray if is_resp3 => out.extend_from_slice(b"_\r\n"),
            Reply::Null => out.extend_from_slice(b"$-1\r\n"),
            Reply::NullArray => out.extend_from_slice(b"*-1\r\n"),
            Reply::Array(all)
            | Reply::Map(all)
            | Reply::Set(all)
            | Reply::Push(all)
            | Reply::Pairs(all)
            | Reply::Named(all) => match self.begin_elements(reply, out) {
                true => all.chunks(2).for_each(|pair| self.write_array(pair, out)),
                false => all.iter().for_each(|reply| self.write(reply, out)),
            },
            Reply::Double(text) if is_resp3 => line_of(out, b',', text.as_bytes()),
            Reply::Double(text) => bulk(out, text.as_bytes()),
            Reply::BigNumber(text) if is_resp3 => line_of(out, b'(', &on_one_line(text)),
            Reply::Verbatim(text) if is_resp3 => verbatim(out, *b"txt", text.as_bytes()),
            Reply::Verbatim(text) => bulk(out, text.as_bytes()),
            Reply::Formatted(format, text) if is_resp3 => verbatim(out, *format, text),
            Reply::BigNumber(text) | Reply::Formatted(_, text) => bulk(out, text),
            Reply::Boolean(flag) if is_resp3 => line_of(out, b'#', if *flag { b"t" } else { b"f" }),
            Reply::Boolean(flag) => line_of(out, b':', if *flag { b"1" } else { b"0" }),
            Reply::Traced(reply, _) => self.write(reply, out),
        }
    }

    /// If `reply` has elements, writes their header. Returns whether they follow as arrays of two.
    fn begin_elements(self, reply: &Reply, out: &mut Vec<u8>) -> bool {
        let (kind, count, is_paired) = match (reply, self == Version::Resp3) {
            (Reply::Map(all) | Reply::Named(all), true) => (b'%', all.len() / 2, false),
            (Reply::Set(all), true) => (b'~', all.len(), false),
            (Reply::Push(all), true) => (b'>', all.len(), false),
            (Reply::Pairs(all), true) | (Reply::Named(all), false) => (b'*', all.len() / 2, true),
            (
                Reply::Array(all)
                | Reply::Map(all)
                | Reply::Set(all)
                | Reply::Push(all)
                | Reply::Pairs(all),
                _,
            ) => (b'*', all.len(), false),
            _ => return false,
        };
        head(out, kind, count);
        is_paired
    }

    fn write_array(self, all: &[Reply], out: &mut Vec<u8>) {
        head(out, b'*', all.len());
        all.iter().for_each(|reply| self.write(reply, out));
    }
}

/// Replaces line ends, which a line of the protocol must not contain, by spaces.
pub(crate) fn on_one_line(text: &[u8]) -> Cow<'_, [u8]> {
    let mut line = Cow::Borrowed(text);
    memchr::memchr2_iter(b'\r', b'\n', text).for_each(|at| line.to_mut()[at] = b' ');
    line
}

fn line_of(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

fn head(out: &mut Vec<u8>, kind: u8, count: usize) {
    line_of(out, kind, count.to_string().as_bytes());
}

fn bulk(out: &mut Vec<u8>, data: &[u8]) {
    head(out, b'$', data.len());
    out.extend_from_slice(data);
    out.extend_from_slice(b"\r\n");
}

fn verbatim(out: &mut Vec<u8>, format: [u8; 3], text: &[u8]) {
    head(out, b'=', format.len() + 1 + text.len());
    out.extend_from_slice(&format);
    line_of(out, b':', text);
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Bounds = Bounds::of(1 << 29);

    fn read(text: &[u8], bounds: Bounds) -> Result<Vec<Vec<String>>, Error> {
        // Parse the input once as a whole, and once byte by byte.
        let mut whole = Vec::new();
        let mut pieces = Vec::new();
        let mut reader = Reader::default();
        let mut buffer = BytesMut::from(text);
        while let Some(command) = reader.next(&mut buffer, bounds)? {
            whole.push(command);
        }
        let mut reader = Reader::default();
        let mut buffer = BytesMut::new();
        for byte in text {
            buffer.extend_from_slice(&[*byte]);
            pieces.extend(reader.next(&mut buffer, bounds)?);
        }
        assert_eq!(whole, pieces);
        let shown = |received: Received| match received {
            Received::Command(words) => {
                words.into_iter().map(|word| word.escape_ascii().to_string()).collect()
            }
            Received::TooLarge(error) => vec![error.0.into_owned()],
        };
        Ok(whole.into_iter().map(shown).collect())
    }

    #[test]
    fn incomplete_lines_are_searched_once() {
        let mut reader = Reader::default();
        let mut buffer = BytesMut::new();
        for piece in [&b"*1"[..], b"\r", b"\n$4", b"\r\npi", b"ng", b"\r\nping a", b" b"] {
            buffer.extend_from_slice(piece);
            while reader.next(&mut buffer, ALL).unwrap().is_some() {}
            assert!([0, buffer.len()].contains(&reader.searched), "{piece:?}");
        }
        assert_eq!(reader.searched, b"ping a b".len());
    }

    #[test]
    fn commands_are_arrays_or_inline() {
        let text = b"*2\r\n$3\r\nget\r\n$1\r\nk\r\n\r\n*0\r\n*-10\r\nset k \"a b\\x41\\n\" 'c\\'d'\nPING\r\n*1\r\n$0\r\n\r\n";
        let read = read(text, ALL).unwrap();
        assert_eq!(
            read,
            [vec!["get", "k"], vec!["set", "k", "a bA\\n", "c\\'d"], vec!["PING"], vec![""]]
        );
    }

    /// Regression: a NUL produced an empty argument without being consumed, so the parser added empty arguments
    /// forever.
    #[test]
    fn inline_arguments_take_at_least_one_byte() {
        for byte in (0..=u8::MAX).filter(|byte| !is_space(*byte)) {
            for text in [vec![byte], vec![byte; 4], vec![byte, 0], vec![byte, b' ', byte]] {
                let rest = first_word(&text).map(|(_, rest)| rest.len());
                assert!(rest.is_none_or(|rest| rest < text.len()), "{text:?}");
            }
        }
        for byte in 0..=u8::MAX {
            let count = words(&[byte, byte, b' ', byte]).map_or(0, |words| words.len());
            assert!(count <= 2, "{byte}");
        }
    }

    #[test]
    fn inline_command_ends_at_a_nul() {
        let text = b"\0\n\0\0\0\r\nPING\r\nget a\0b c\r\n\x0bPING \x0c\r\n";
        assert_eq!(read(text, ALL).unwrap(), [vec!["PING"], vec!["get", "a"], vec!["PING"]]);
        assert_eq!(read(b"get \"a\0\"\r\n", ALL), Err(broken("unbalanced quotes in request")));
    }

    #[test]
    fn protocol_errors_end_the_connection() {
        for (text, what) in [
            (&b"*a\r\n"[..], "invalid multibulk length"),
            (b"*99999999999\r\n", "invalid multibulk length"),
            (b"*1\r\nfoo\r\n", "expected '$', got 'f'"),
            (b"*1\r\n$-1\r\n", "invalid bulk length"),
            (b"*1\r\n$999999999999\r\n", "invalid bulk length"),
            (b"set \"a\r\n", "unbalanced quotes in request"),
            (b"set \"a\"b\r\n", "unbalanced quotes in request"),
        ] {
            assert_eq!(read(text, ALL), Err(broken(what)));
        }
        assert_eq!(
            read(b"*11\r\n", Bounds::UNAUTHENTICATED),
            Err(broken("unauthenticated multibulk length"))
        );
        assert_eq!(
            read(b"*1\r\n$16385\r\n", Bounds::UNAUTHENTICATED),
            Err(broken("unauthenticated bulk length"))
        );
        assert_eq!(read(&[b'a'; LINE_BYTES_MAX], ALL), Err(broken("too big inline request")));
    }

    /// The connection must stay open: closing it while the client is still writing would hide the error from the
    /// client.
    #[test]
    fn oversized_command_is_skipped() {
        let bounds = Bounds { command_bytes: 200, ..Bounds::of(20) };
        let text = format!(
            "*3\r\n$3\r\nset\r\n$21\r\n{}\r\n$1\r\nv\r\n*1\r\n$4\r\nPING\r\n",
            "k".repeat(21)
        );
        let too_long =
            "ERR an argument has at most 20 bytes (proto-max-bulk-len); send it in parts";
        assert_eq!(read(text.as_bytes(), bounds).unwrap(), [[too_long], ["PING"]]);
        let many = format!("*9\r\n{}*1\r\n$4\r\nPING\r\n", "$0\r\n\r\n".repeat(9));
        let too_many = "ERR a command takes at most 200 bytes; send it in parts";
        assert_eq!(read(many.as_bytes(), bounds).unwrap(), [[too_many], ["PING"]]);
    }

    #[test]
    fn replies_depend_on_the_protocol_version() {
        let written = |reply: &Reply| {
            let both = [Version::Resp2, Version::Resp3].map(|version| {
                let mut out = Vec::new();
                version.write(reply, &mut out);
                out.escape_ascii().to_string().replace("\\r\\n", " ")
            });
            both.join("| ")
        };
        let pair = || vec![Reply::text("a"), Reply::Double("1.5".into())];
        for (reply, text) in [
            (Reply::OK, "+OK | +OK "),
            (Reply::Null, "$-1 | _ "),
            (Reply::NullArray, "*-1 | _ "),
            (Reply::Map(pair()), "*2 $1 a $3 1.5 | %1 $1 a ,1.5 "),
            (Reply::Pairs(pair()), "*2 $1 a $3 1.5 | *1 *2 $1 a ,1.5 "),
            (Reply::Named(pair()), "*1 *2 $1 a $3 1.5 | %1 $1 a ,1.5 "),
            (Reply::Set(vec![]), "*0 | ~0 "),
            (Reply::Verbatim("x".into()), "$1 x | =5 txt:x "),
            (Reply::Formatted(*b"mkd", b"x"[..].into()), "$1 x | =5 mkd:x "),
            (Reply::BigNumber(b"-12"[..].into()), "$3 -12 | (-12 "),
            (Reply::Boolean(true), ":1 | #t "),
            (Reply::Error(Error::new("ERR a\r\nb")), "-ERR a  b | -ERR a  b "),
            (Reply::Status("a\r\nb".into()), "+a  b | +a  b "),
            (Reply::RawStatus(b"\n\xff"[..].into()), "+ \\xff | + \\xff "),
            (Reply::BigNumber(b"1\n2"[..].into()), "$3 1\\n2 | (1 2 "),
        ] {
            assert_eq!(written(&reply), text);
        }
    }
}
