//! Decodes text files written by editors and shells. UTF-8 is accepted with or without a byte-order mark. UTF-16 is
//! accepted with a byte-order mark, as written by PowerShell's `>` and Notepad's "Unicode".
//!
//! Any other encoding is reported as an error with a line number, because guessing the encoding could store wrong data.

use std::io::{self, BufRead, Read};

/// Reads text line by line, so that interactive input works.
#[derive(Debug)]
pub struct Lines<R> {
    input: R,
    encoding: Encoding,
    /// The number of lines read so far.
    count: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16Little,
    Utf16Big,
}

/// The byte-order marks.
const MARKS: [(&[u8], Encoding); 3] = [
    (b"\xef\xbb\xbf", Encoding::Utf8),
    (b"\xff\xfe", Encoding::Utf16Little),
    (b"\xfe\xff", Encoding::Utf16Big),
];

impl<R: BufRead> Lines<R> {
    /// Starts with the first line of `input`.
    pub fn new(input: R) -> Self {
        Lines { input, encoding: Encoding::Utf8, count: 0 }
    }

    /// The next line including its `\n`; `None` at the end of the input. The last line may lack the `\n`.
    ///
    /// # Errors
    /// If the input cannot be read or decoded.
    pub fn next_line(&mut self) -> io::Result<Option<String>> {
        let mut line = Vec::new();
        while self.input.read_until(b'\n', &mut line)? > 0 {
            if self.count == 0
                && self.encoding == Encoding::Utf8
                && let Some((mark, encoding)) = MARKS.iter().find(|it| line.starts_with(it.0))
            {
                self.encoding = *encoding;
                line.drain(..mark.len());
            }
            if self.encoding == Encoding::Utf16Little && line.len() % 2 == 1 {
                // The line was cut after a byte that equals `\n`, but in UTF-16LE that is only the first half of a
                // character. Read the second half.
                self.input.by_ref().take(1).read_to_end(&mut line)?;
            }
            let is_whole = match self.encoding {
                Encoding::Utf8 => true,
                Encoding::Utf16Little => line.ends_with(b"\n\0"),
                Encoding::Utf16Big => line.len() % 2 == 0 && line.ends_with(b"\0\n"),
            };
            if is_whole {
                break;
            }
        }
        if line.is_empty() {
            return Ok(None);
        }
        self.count += 1;
        self.decode(line).map(Some)
    }

    fn decode(&self, line: Vec<u8>) -> io::Result<String> {
        let units = |unit: fn([u8; 2]) -> u16| {
            let (pairs, rest) = line.as_chunks();
            let text =
                String::from_utf16(&pairs.iter().map(|pair| unit(*pair)).collect::<Vec<_>>());
            text.ok().filter(|_| rest.is_empty())
        };
        let (text, name) = match self.encoding {
            Encoding::Utf16Little => (units(u16::from_le_bytes), "UTF-16"),
            Encoding::Utf16Big => (units(u16::from_be_bytes), "UTF-16"),
            Encoding::Utf8 => (String::from_utf8(line).ok(), "UTF-8"),
        };
        let refused = || io::Error::other(format!("line {} is not {name}", self.count));
        text.ok_or_else(refused)
    }
}

/// Decodes a whole file.
///
/// # Errors
/// If it cannot be decoded.
pub fn read(file: &[u8]) -> io::Result<String> {
    let mut lines = Lines::new(file);
    let mut text = String::new();
    while let Some(line) = lines.next_line()? {
        text += &line;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, mark: &[u8], bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        [mark, &text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>()].concat()
    }

    #[test]
    fn all_encodings_are_decoded() {
        // In UTF-16, each of the first three characters contains a byte that equals a line feed.
        for text in ["\u{a0a}\u{10a}\u{a41}\r\nname: grün 🦀\n\nend", "a\n", "\n", ""] {
            assert_eq!(read(text.as_bytes()).unwrap(), text);
            assert_eq!(read(&[&b"\xef\xbb\xbf"[..], text.as_bytes()].concat()).unwrap(), text);
            assert_eq!(read(&utf16(text, b"\xff\xfe", u16::to_le_bytes)).unwrap(), text);
            assert_eq!(read(&utf16(text, b"\xfe\xff", u16::to_be_bytes)).unwrap(), text);
        }
    }

    #[test]
    fn invalid_text_is_refused_with_its_line() {
        let refusal = |bytes: &[u8]| read(bytes).unwrap_err().to_string();
        assert_eq!(refusal(b"a\nGr\xfc\xdfe\n"), "line 2 is not UTF-8");
        assert_eq!(refusal(b"\xff\xfea\0\n\0b"), "line 2 is not UTF-16");
    }
}
