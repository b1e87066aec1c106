//! Listpacks, ziplists and intsets. These encodings store all elements of a short collection in one block of memory.

use std::borrow::Cow;

use super::{take, take_array, take_byte};

/// An element of a collection. Integers are converted to decimal text, which is how clients see them.
pub(super) type Element<'a> = Cow<'a, [u8]>;

/// Ends listpacks and ziplists.
const END: u8 = 0xFF;

fn number(value: i64) -> Element<'static> {
    Cow::Owned(value.to_string().into_bytes())
}

/// A little-endian number of `N` bytes.
fn signed<const N: usize>(from: &mut &[u8]) -> Option<i64> {
    let bytes = take_array::<N>(from)?;
    let is_negative = bytes.last()? & 0x80 != 0;
    let mut wide = [if is_negative { 0xFF } else { 0 }; 8];
    wide[..N].copy_from_slice(&bytes);
    Some(i64::from_le_bytes(wide))
}

/// The elements of a listpack.
pub(super) fn listpack(mut from: &[u8]) -> Option<Vec<Element<'_>>> {
    let total = take_array::<4>(&mut from)?;
    let _count = take_array::<2>(&mut from)?;
    (u32::from_le_bytes(total) as usize == from.len() + 6).then_some(())?;
    let mut elements = Vec::new();
    loop {
        let before = from.len();
        let first = take_byte(&mut from)?;
        let low = |bits: u8| usize::from(first & ((1 << bits) - 1));
        let element = match first {
            END => return from.is_empty().then_some(elements),
            0..=0x7F => number(i64::from(first)),
            0x80..=0xBF => take(&mut from, low(6))?.into(),
            0xC0..=0xDF => {
                // A signed 13-bit integer.
                let value = (low(5) as i64) << 8 | i64::from(take_byte(&mut from)?);
                number(if value >= 1 << 12 { value - (1 << 13) } else { value })
            }
            0xE0..=0xEF => {
                let len = low(4) << 8 | usize::from(take_byte(&mut from)?);
                take(&mut from, len)?.into()
            }
            0xF0 => {
                let len = u32::from_le_bytes(take_array(&mut from)?);
                take(&mut from, len as usize)?.into()
            }
            0xF1 => number(signed::<2>(&mut from)?),
            0xF2 => number(signed::<3>(&mut from)?),
            0xF3 => number(signed::<4>(&mut from)?),
            0xF4 => number(signed::<8>(&mut from)?),
            _ => return None,
        };
        elements.push(element);
        let len = before - from.len();
        take(&mut from, back_length_bytes(len))?;
    }
}

/// The size of the length field that follows an element of `len` bytes. Redis uses that field to traverse a listpack
/// backwards.
fn back_length_bytes(len: usize) -> usize {
    match len {
        0..=127 => 1,
        128..16_383 => 2,
        16_383..2_097_151 => 3,
        2_097_151..268_435_455 => 4,
        _ => 5,
    }
}

/// The elements of a ziplist, the predecessor of listpacks.
pub(super) fn ziplist(mut from: &[u8]) -> Option<Vec<Element<'_>>> {
    let total = take_array::<4>(&mut from)?;
    let _tail = take_array::<4>(&mut from)?;
    let _count = take_array::<2>(&mut from)?;
    (u32::from_le_bytes(total) as usize == from.len() + 10).then_some(())?;
    let mut elements = Vec::new();
    loop {
        match take_byte(&mut from)? {
            END => return from.is_empty().then_some(elements),
            // The length of the previous element is either this byte or, after 0xFE, the next four bytes.
            0xFE => drop(take_array::<4>(&mut from)?),
            _ => {}
        }
        let first = take_byte(&mut from)?;
        let low = usize::from(first & 0x3F);
        elements.push(match first {
            0..=0x3F => take(&mut from, low)?.into(),
            0x40..=0x7F => {
                let len = low << 8 | usize::from(take_byte(&mut from)?);
                take(&mut from, len)?.into()
            }
            0x80 => {
                let len = u32::from_be_bytes(take_array(&mut from)?);
                take(&mut from, len as usize)?.into()
            }
            0xC0 => number(signed::<2>(&mut from)?),
            0xD0 => number(signed::<4>(&mut from)?),
            0xE0 => number(signed::<8>(&mut from)?),
            0xF0 => number(signed::<3>(&mut from)?),
            0xFE => number(signed::<1>(&mut from)?),
            0xF1..=0xFD => number(i64::from(first & 0x0F) - 1),
            _ => return None,
        });
    }
}

/// The members of a set of integers.
pub(super) fn intset(mut from: &[u8]) -> Option<Vec<Element<'_>>> {
    let width = u32::from_le_bytes(take_array(&mut from)?);
    let count = u32::from_le_bytes(take_array(&mut from)?) as usize;
    (from.len() == count.checked_mul(width as usize)?).then_some(())?;
    let next = || {
        Some(number(match width {
            2 => signed::<2>(&mut from)?,
            4 => signed::<4>(&mut from)?,
            8 => signed::<8>(&mut from)?,
            _ => return None,
        }))
    };
    std::iter::repeat_with(next).take(count).collect()
}

/// Builds a listpack.
pub(super) struct Listpack {
    out: Vec<u8>,
    count: u16,
}

impl Listpack {
    pub(super) fn new() -> Listpack {
        Listpack { out: vec![0; 6], count: 0 }
    }

    pub(super) fn number(&mut self, value: u64) {
        let before = self.out.len();
        match value {
            0..=127 => self.out.push(value as u8),
            _ => {
                self.out.push(0xF4);
                self.out.extend(value.to_le_bytes());
            }
        }
        self.end(before);
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        let before = self.out.len();
        match text.len() {
            len @ 0..64 => self.out.push(0x80 | len as u8),
            len @ 64..4096 => self.out.extend([0xE0 | (len >> 8) as u8, len as u8]),
            len => {
                self.out.push(0xF0);
                self.out.extend((len as u32).to_le_bytes());
            }
        }
        self.out.extend_from_slice(text);
        self.end(before);
    }

    /// Writes the length of the element that begins at `start`: seven bits per byte, the highest ones first. All bytes
    /// except the first have their top bit set.
    fn end(&mut self, start: usize) {
        let len = self.out.len() - start;
        for place in (0..back_length_bytes(len)).rev() {
            let more = if place + 1 == back_length_bytes(len) { 0 } else { 0x80 };
            self.out.push((len >> (7 * place)) as u8 & 0x7F | more);
        }
        // Saturate: a count of `u16::MAX` tells readers to traverse the listpack to count its elements.
        self.count = self.count.saturating_add(1);
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.out.push(END);
        let total = self.out.len() as u32;
        self.out[..4].copy_from_slice(&total.to_le_bytes());
        self.out[4..6].copy_from_slice(&self.count.to_le_bytes());
        self.out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listpack_has_what_was_put_in() {
        let texts = [0, 1, 63, 64, 125, 126, 4095, 4096, 16_380, 20_000].map(|len| vec![b'x'; len]);
        let numbers = [0, 127, 128, i64::MAX as u64];
        let mut pack = Listpack::new();
        texts.iter().for_each(|text| pack.text(text));
        numbers.iter().for_each(|value| pack.number(*value));
        let bytes = pack.finish();
        let expected: Vec<Element<'_>> = texts
            .iter()
            .map(|text| text.into())
            .chain(numbers.iter().map(|value| number(value.cast_signed())))
            .collect();
        assert_eq!(listpack(&bytes), Some(expected));
        for len in 0..bytes.len() {
            assert_eq!(listpack(&bytes[..len]), None);
        }
    }

    #[test]
    fn a_ziplist_is_read() {
        // The example in Redis's ziplist.c: "2", "5" and "Hello World".
        let list = b"\x1c\0\0\0\x0e\0\0\0\x03\0\x00\xf3\x02\xf6\x02\x0bHello World\xff";
        let expected: [&[u8]; 3] = [b"2", b"5", b"Hello World"];
        let found = ziplist(list).unwrap();
        assert_eq!(found.iter().map(|it| &**it).collect::<Vec<_>>(), expected);
        assert_eq!(ziplist(&list[..27]), None);
    }

    #[test]
    fn numbers_have_a_sign() {
        let texts = |elements: Option<Vec<Element<'_>>>| {
            let elements = elements.unwrap();
            elements.iter().map(|it| String::from_utf8(it.to_vec()).unwrap()).collect::<Vec<_>>()
        };
        let pack = b"\x14\0\0\0\x04\0\xdf\xff\x02\xf1\x00\x80\x03\xf2\xff\xff\x7f\x04\x07\x01\xff";
        let mut pack = pack.to_vec();
        pack[0] = pack.len() as u8;
        assert_eq!(texts(listpack(&pack)), ["-1", "-32768", "8388607", "7"]);
        let set = b"\x02\0\0\0\x02\0\0\0\xfe\xff\x05\x00";
        assert_eq!(texts(intset(set)), ["-2", "5"]);
        assert_eq!(intset(&set[..11]), None);
    }
}
