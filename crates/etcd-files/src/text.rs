//! Decodes the text that people write, for both programs. It is UTF-8, unless a byte-order mark selects UTF-16, as
//! PowerShell's `>` and Notepad's "Unicode" write it.
//!
//! Invalid text is refused with its line, because guessing the encoding could store wrong data. So is a NUL character:
//! UTF-32, and UTF-16 without a mark, would otherwise be read as valid text with NULs between the letters.

use std::io::{self, BufRead};
use std::path::Path;
use std::str::FromStr;

use encoding_rs::{Decoder, DecoderResult};

/// The encoding of text that has no byte-order mark. The default is UTF-8.
#[derive(Debug, Clone, Copy)]
pub struct Encoding(&'static encoding_rs::Encoding);

impl Default for Encoding {
    fn default() -> Self {
        Encoding(encoding_rs::UTF_8)
    }
}

impl FromStr for Encoding {
    type Err = &'static str;

    /// Accepts the labels of the WHATWG Encoding Standard, except for those that it cannot decode.
    fn from_str(label: &str) -> Result<Self, Self::Err> {
        let encoding = encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        encoding.map(Encoding).ok_or(
            "unsupported encoding; use a label such as windows-1252, iso-8859-2, shift_jis, gbk or utf-16le",
        )
    }
}

/// Reads text line by line, and never beyond the line, so that interactive input works.
#[derive(Debug)]
pub struct Lines<R> {
    input: R,
    decoder: Decoder,
    /// The number of the last line that was requested.
    number: usize,
    is_at_end: bool,
}

impl<R: BufRead> Lines<R> {
    /// Starts with the first line of `input`.
    pub fn new(input: R) -> Self {
        Self::with_encoding(input, Encoding::default())
    }

    fn with_encoding(input: R, encoding: Encoding) -> Self {
        Lines { input, decoder: encoding.0.new_decoder(), number: 0, is_at_end: false }
    }

    /// The next line including its `\n`; `None` at the end of the input. The last line may lack the `\n`.
    ///
    /// # Errors
    /// If the input cannot be read, or with [`io::ErrorKind::InvalidData`] if it cannot be decoded.
    pub fn next_line(&mut self) -> io::Result<Option<String>> {
        self.number += 1;
        let mut line = String::new();
        // In UTF-16LE, a line ends one byte after the byte 0x0A.
        let mut follows_line_feed = false;
        while !self.is_at_end && !line.ends_with('\n') {
            let available = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                result => result?,
            };
            let end = available.iter().position(|byte| follows_line_feed || *byte == b'\n');
            let bytes = end.map_or(available, |end| &available[..=end]);
            follows_line_feed = bytes.ends_with(b"\n");
            self.is_at_end = bytes.is_empty();
            let capacity = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
            let mut text = String::with_capacity(capacity.expect("the bytes fit into memory"));
            let (result, consumed) =
                self.decoder.decode_to_string_without_replacement(bytes, &mut text, self.is_at_end);
            self.input.consume(consumed);
            if text.contains('\0') {
                let reason =
                    "has a NUL character, as in UTF-32, or in UTF-16 without a byte-order mark";
                return Err(self.refusal(reason));
            }
            if let DecoderResult::Malformed(..) = result {
                return Err(self.refusal(&format!("is not {}", self.decoder.encoding().name())));
            }
            line += &text;
        }
        Ok(Some(line).filter(|line| !line.is_empty()))
    }

    fn refusal(&self, reason: &str) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("line {} {reason}", self.number))
    }
}

/// Decodes a whole file.
///
/// # Errors
/// As for [`Lines::next_line`].
pub fn read(file: &[u8]) -> io::Result<String> {
    read_as(file, Encoding::default())
}

/// Reads and decodes the file at `path`.
///
/// # Errors
/// As for [`Lines::next_line`].
pub fn read_file(path: &Path) -> io::Result<String> {
    read(&std::fs::read(path)?)
}

/// Decodes all of `input`. A byte-order mark takes precedence over `encoding`, as in browsers.
///
/// # Errors
/// As for [`Lines::next_line`].
pub fn read_as(input: impl BufRead, encoding: Encoding) -> io::Result<String> {
    let mut lines = Lines::with_encoding(input, encoding);
    std::iter::from_fn(|| lines.next_line().transpose()).collect()
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    /// `text` in the encodings that have a byte-order mark.
    fn marked(text: &str) -> [Vec<u8>; 3] {
        let text = format!("\u{feff}{text}");
        [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes()]
    }

    #[test]
    fn lines_are_the_same_in_all_encodings_and_pieces() {
        // In UTF-16, each of the first three characters contains a byte that equals a line feed.
        for text in ["\u{a0a}\u{10a}\u{a41}\r\nname: grün 🦀\n\nend", "a\n", "\n", ""] {
            for file in marked(text).into_iter().chain([text.into()]) {
                assert_eq!(read(&file).unwrap(), text);
                for capacity in [1, 2, 3, 100] {
                    let mut lines = Lines::new(BufReader::with_capacity(capacity, &file[..]));
                    for expected in text.split_inclusive('\n').map(Some).chain([None, None]) {
                        assert_eq!(lines.next_line().unwrap().as_deref(), expected);
                    }
                }
            }
        }
    }

    #[test]
    fn nothing_is_read_beyond_the_line() {
        for (line, file) in marked("a\n").into_iter().zip(marked("a\nb\n")) {
            let mut rest = &file[..];
            assert_eq!(Lines::new(&mut rest).next_line().unwrap().unwrap(), "a\n");
            assert_eq!(rest, &file[line.len()..]);
        }
    }

    #[test]
    fn invalid_text_is_refused_with_its_line() {
        let refusal = |bytes: &[u8]| read(bytes).unwrap_err().to_string();
        assert_eq!(refusal(b"a\nGr\xfc\xdfe\n"), "line 2 is not UTF-8");
        assert_eq!(refusal(b"a\n\xc3\nb"), "line 2 is not UTF-8");
        assert_eq!(refusal(b"\xef\xbb"), "line 1 is not UTF-8");
        assert_eq!(refusal(b"\xff\xfea\0\n\0b"), "line 2 is not UTF-16LE");
        assert_eq!(refusal(b"\xfe\xff\xd8\x3c\0\n"), "line 1 is not UTF-16BE");
        for file in [&b"a\0\n\0"[..], b"\0a\0\n", b"\xff\xfe\0\0a\0\0\0", b"\0\0\xfe\xff\0\0\0a"] {
            assert!(refusal(file).starts_with("line 1 has a NUL"), "{file:?}");
        }
        assert!(Lines::new(BufReader::new(io::repeat(0))).next_line().is_err());
    }

    #[test]
    fn label_selects_the_encoding_of_text_without_a_mark() {
        let decoded = |bytes: &[u8], label: &str| read_as(bytes, label.parse().unwrap());
        assert_eq!(decoded(b"\xfc \x80", "Latin1").unwrap(), "ü €");
        assert_eq!(decoded(b"\x95\x5c\n", "shift_jis").unwrap(), "表\n");
        assert_eq!(decoded(b"\0a\0\n\0b", "utf-16be").unwrap(), "a\nb");
        let error = decoded(b"a\n\x95", "sjis").unwrap_err();
        assert_eq!(error.to_string(), "line 2 is not Shift_JIS");
        for file in marked("ü") {
            assert_eq!(decoded(&file, "koi8-r").unwrap(), "ü");
        }
        for label in ["", "utf-32", "replacement", "iso-2022-kr"] {
            assert!(label.parse::<Encoding>().is_err(), "{label}");
        }
    }
}
