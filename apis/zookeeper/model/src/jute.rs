//! jute, ZooKeeper's serialization format. Numbers are big-endian. Text and bytes are prefixed with their length, and
//! lists with their number of items.
//!
//! Commands in the log use jute as well, so only one decoder has to be trusted. The decoder reads any input without
//! panicking, and allocates no more than a small multiple of the input's length.

/// A type with an encoding in jute.
pub(crate) trait Jute<'a>: Sized {
    /// Reads a value from the front of `from`; `None` if it is malformed.
    fn read(from: &mut &'a [u8]) -> Option<Self>;

    /// Appends the value.
    fn put(&self, out: &mut Vec<u8>);
}

impl Jute<'_> for u8 {
    fn read(from: &mut &[u8]) -> Option<Self> {
        let (&byte, rest) = from.split_first()?;
        *from = rest;
        Some(byte)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }
}

impl Jute<'_> for bool {
    fn read(from: &mut &[u8]) -> Option<Self> {
        u8::read(from).map(|byte| byte != 0)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
}

impl Jute<'_> for i32 {
    fn read(from: &mut &[u8]) -> Option<Self> {
        let (bytes, rest) = from.split_first_chunk()?;
        *from = rest;
        Some(i32::from_be_bytes(*bytes))
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_be_bytes());
    }
}

impl Jute<'_> for i64 {
    fn read(from: &mut &[u8]) -> Option<Self> {
        let (bytes, rest) = from.split_first_chunk()?;
        *from = rest;
        Some(i64::from_be_bytes(*bytes))
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_be_bytes());
    }
}

/// A length or count as it is encoded.
pub(crate) fn length(len: usize) -> i32 {
    i32::try_from(len).expect("requests and listings are shorter than 2 GiB")
}

/// A byte buffer. `None` is null, which differs from an empty buffer.
impl<'a> Jute<'a> for Option<&'a [u8]> {
    fn read(from: &mut &'a [u8]) -> Option<Self> {
        let len = i32::read(from)?;
        if len == -1 {
            return Some(None);
        }
        let (bytes, rest) = from.split_at_checked(usize::try_from(len).ok()?)?;
        *from = rest;
        Some(Some(bytes))
    }

    fn put(&self, out: &mut Vec<u8>) {
        let Some(bytes) = self else { return (-1).put(out) };
        length(bytes.len()).put(out);
        out.extend_from_slice(bytes);
    }
}

/// Text. Null is read as empty text. Malformed text is read as a single replacement character, so that it is never a
/// valid path.
impl<'a> Jute<'a> for &'a str {
    fn read(from: &mut &'a [u8]) -> Option<Self> {
        let bytes = Option::<&[u8]>::read(from)?.unwrap_or_default();
        Some(std::str::from_utf8(bytes).unwrap_or("\u{fffd}"))
    }

    fn put(&self, out: &mut Vec<u8>) {
        Some(self.as_bytes()).put(out);
    }
}

impl Jute<'_> for String {
    fn read(from: &mut &[u8]) -> Option<Self> {
        <&str>::read(from).map(str::to_owned)
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.as_str().put(out);
    }
}

/// A list. Null is read as an empty one.
impl<'a, T: Jute<'a>> Jute<'a> for Vec<T> {
    fn read(from: &mut &'a [u8]) -> Option<Self> {
        let count = usize::try_from(i32::read(from)?).unwrap_or(0);
        // Cap the capacity, because the count is untrusted. Every item takes at least four bytes.
        let mut items = Vec::with_capacity(count.min(from.len() / 4));
        for _ in 0..count {
            items.push(T::read(from)?);
        }
        Some(items)
    }

    fn put(&self, out: &mut Vec<u8>) {
        length(self.len()).put(out);
        self.iter().for_each(|item| item.put(out));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes<'a>(value: &impl Jute<'a>) -> Vec<u8> {
        let mut out = Vec::new();
        value.put(&mut out);
        out
    }

    #[test]
    fn null_and_empty_data_are_different() {
        assert_eq!(bytes(&None::<&[u8]>), [255; 4]);
        assert_eq!(bytes(&Some(&b""[..])), [0; 4]);
        assert_eq!(Option::<&[u8]>::read(&mut &[255; 4][..]), Some(None));
        assert_eq!(Option::<&[u8]>::read(&mut &[0; 4][..]), Some(Some(&b""[..])));
    }

    #[test]
    fn claims_that_the_input_does_not_keep_are_refused() {
        assert_eq!(Option::<&[u8]>::read(&mut &[0, 0, 0, 9, 1][..]), None);
        assert_eq!(Option::<&[u8]>::read(&mut &[0x80, 0, 0, 0, 1][..]), None);
        assert_eq!(Vec::<&str>::read(&mut &[0x7f, 255, 255, 255, 0, 0, 0, 0][..]), None);
        assert_eq!(Vec::<i64>::read(&mut &[255, 0, 0, 0][..]), Some(Vec::new()));
        assert_eq!(<&str>::read(&mut &[0, 0, 0, 1, 0xff][..]), Some("\u{fffd}"));
    }
}
