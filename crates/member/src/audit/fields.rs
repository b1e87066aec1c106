//! JSON encoding for strings that clients control. The output has a bounded size, stays on one line, and is safe to
//! print on a terminal.

use std::fmt::{Display, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Longer keys and names are cut off.
const TEXT_BYTES_MAX: usize = 512;

/// A list ends after this many elements, or once its JSON has this size. Further elements are only counted.
const LIST_LEN_MAX: usize = 128;
const LIST_BYTES_MAX: usize = 64 * 1024;

/// Members of a JSON object, each as `,"name":value`.
#[derive(Debug, Clone, Default)]
pub struct Fields(String);

/// Elements of a JSON array, each with a leading comma.
#[derive(Debug, Clone, Default)]
pub struct List {
    json: String,
    len: usize,
    omitted: usize,
}

impl Fields {
    /// Adds a string field. If the bytes are not UTF-8, the field `NAME_base64` is added instead. If the string is
    /// truncated, the field `NAME_bytes` gives its full length.
    pub fn text(&mut self, name: &str, bytes: impl AsRef<[u8]>) -> &mut Self {
        let bytes = bytes.as_ref();
        match str::from_utf8(bytes) {
            Ok(text) => {
                self.plain(name, "");
                push_string(&mut self.0, text);
            }
            Err(_) => {
                let encoded = STANDARD.encode(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]);
                self.plain(&format!("{name}_base64"), format_args!("\"{encoded}\""));
            }
        }
        if bytes.len() > TEXT_BYTES_MAX {
            self.plain(&format!("{name}_bytes"), bytes.len());
        }
        self
    }

    /// Adds an id as a hexadecimal string, as etcd prints it. A number would not do, because many JSON parsers round
    /// 64-bit numbers.
    pub fn id(&mut self, name: &str, id: u64) -> &mut Self {
        self.plain(name, format_args!("\"{id:x}\""))
    }

    /// Adds a value whose `Display` output is already valid JSON, such as a number.
    pub fn plain(&mut self, name: &str, value: impl Display) -> &mut Self {
        write!(self.0, ",\"{name}\":{value}").expect("writing to a String cannot fail");
        self
    }

    /// Adds an array, and `NAME_omitted` if it is incomplete.
    pub(crate) fn list(&mut self, name: &str, list: &List) -> &mut Self {
        self.plain(name, format_args!("[{}]", list.json.trim_start_matches(',')));
        if list.omitted > 0 {
            self.plain(&format!("{name}_omitted"), list.omitted);
        }
        self
    }

    /// Adds an array of strings.
    pub(crate) fn texts(&mut self, name: &str, texts: &[String]) -> &mut Self {
        let mut list = List::default();
        for text in texts {
            list.push(|json| push_string(json, text));
        }
        self.list(name, &list)
    }

    pub(crate) fn extend(&mut self, other: &Fields) -> &mut Self {
        self.0.push_str(&other.0);
        self
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl List {
    /// Adds an object, and calls `fill` to add its fields.
    pub fn object(&mut self, fill: impl FnOnce(&mut Fields) -> &mut Fields) {
        self.push(|json| {
            let mut fields = Fields::default();
            json.extend(["{", fill(&mut fields).0.trim_start_matches(','), "}"]);
        });
    }

    fn push(&mut self, write: impl FnOnce(&mut String)) {
        if self.len == LIST_LEN_MAX || self.json.len() >= LIST_BYTES_MAX {
            self.omitted += 1;
            return;
        }
        self.len += 1;
        self.json.push(',');
        write(&mut self.json);
    }
}

/// Appends the start of `text` as a JSON string. Escapes more than JSON requires: also every character that some
/// program treats as a line break, or that changes how a terminal shows the line.
fn push_string(json: &mut String, text: &str) {
    json.push('"');
    for character in text[..text.floor_char_boundary(TEXT_BYTES_MAX)].chars() {
        match character {
            '"' | '\\' => json.extend(['\\', character]),
            '\0'..='\x1f'
            | '\x7f'..='\u{9f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' => {
                write!(json, "\\u{:04x}", u32::from(character))
                    .expect("writing to a String cannot fail");
            }
            _ => json.push(character),
        }
    }
    json.push('"');
}
