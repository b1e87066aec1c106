//! The encoding of commands and records: varints with 7 bits per byte, and byte strings prefixed with their length.
//!
//! [`Reader`] returns `None` for damaged input, and never panics.

pub(crate) use quorate_data_model::varint::{number_len, put_bytes, put_number};
use quorate_data_model::varint::{take_bytes, take_number};

/// Appends a list: its length, then each member as `put` writes it.
pub(crate) fn put_list<T>(out: &mut Vec<u8>, list: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    put_number(out, list.len() as u64);
    list.iter().for_each(|member| put(out, member));
}

/// Appends whether there is a value, then the value.
pub(crate) fn put_option<T>(out: &mut Vec<u8>, value: Option<&T>, put: impl Fn(&mut Vec<u8>, &T)) {
    out.push(value.is_some().into());
    if let Some(value) = value {
        put(out, value);
    }
}

/// Reads what [`put_option`] writes.
pub(crate) fn read_option<'a, T>(
    reader: &mut Reader<'a>,
    read: impl FnOnce(&mut Reader<'a>) -> Option<T>,
) -> Option<Option<T>> {
    if reader.flag()? { read(reader).map(Some) } else { Some(None) }
}

/// Reads what the functions above write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    /// The bytes that have not been read yet.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn byte(&mut self) -> Option<u8> {
        let (&byte, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(byte)
    }

    /// The next `count` bytes.
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(taken)
    }

    pub(crate) fn number(&mut self) -> Option<u64> {
        take_number(&mut self.rest)
    }

    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        take_bytes(&mut self.rest)
    }

    pub(crate) fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    pub(crate) fn flag(&mut self) -> Option<bool> {
        match self.byte()? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }

    /// Reads a list, each member with `read`. A length greater than the number of remaining bytes is refused before
    /// anything is allocated.
    pub(crate) fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Reader<'a>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let len = usize::try_from(self.number()?).ok()?;
        if len > self.rest.len() {
            return None;
        }
        (0..len).map(|_| read(self)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_lists_are_read_as_written() {
        let mut out = Vec::new();
        let numbers = [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX];
        put_list(&mut out, &numbers, |out, number| put_number(out, *number));
        put_bytes(&mut out, b"end");
        let mut reader = Reader::new(&out);
        assert_eq!(reader.list(Reader::number).as_deref(), Some(&numbers[..]));
        assert_eq!(reader.text(), Some("end"));
        assert!(reader.is_empty());
        for number in numbers {
            let mut out = Vec::new();
            put_number(&mut out, number);
            assert_eq!(out.len(), number_len(number));
        }
    }

    #[test]
    fn damaged_input_is_refused() {
        assert_eq!(Reader::new(&[0x80]).number(), None);
        assert_eq!(Reader::new(&[0xFF; 10]).number(), None);
        assert_eq!(Reader::new(&[5, 1]).bytes(), None);
        assert_eq!(Reader::new(&[1, 0xFF]).text(), None);
        assert_eq!(Reader::new(&[2]).flag(), None);
        // A length of 2^62 members.
        let mut reader = Reader::new(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x40]);
        assert_eq!(reader.list(Reader::byte), None);
    }
}
