//! Listpacks, ziplists and intsets. These encodings store all elements of a short collection in one block of memory.

use std::borrow::Cow;

use super::part::Element;
use super::{take, take_array, take_byte};
use crate::rules::Rules;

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

/// The elements of a block that have not been read yet.
#[derive(Clone)]
pub(super) struct Elements<'a> {
    rest: &'a [u8],
    read: fn(&mut &'a [u8]) -> Option<Element<'a>>,
}

impl<'a> Elements<'a> {
    pub(super) fn listpack(from: &'a [u8], rules: Rules) -> Option<Self> {
        let read = if rules >= Rules::Level4 {
            listpack_element::<true>
        } else {
            listpack_element::<false>
        };
        Some(Elements { rest: body(from, 6)?, read })
    }

    /// Ziplists are the predecessor of listpacks.
    pub(super) fn ziplist(from: &'a [u8]) -> Option<Self> {
        Some(Elements { rest: body(from, 10)?, read: ziplist_element })
    }

    pub(super) fn intset(mut rest: &'a [u8]) -> Option<Self> {
        let width = u32::from_le_bytes(take_array(&mut rest)?) as usize;
        let count = u32::from_le_bytes(take_array(&mut rest)?) as usize;
        let read: fn(&mut &'a [u8]) -> Option<Element<'a>> = match width {
            2 => |from| Some(number(signed::<2>(from)?)),
            4 => |from| Some(number(signed::<4>(from)?)),
            8 => |from| Some(number(signed::<8>(from)?)),
            _ => return None,
        };
        (rest.len() == count.checked_mul(width)?).then_some(Elements { rest, read })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next element; `None` if it is missing or damaged.
    pub(super) fn take(&mut self) -> Option<Element<'a>> {
        (self.read)(&mut self.rest)
    }

    /// Returns `None` if any element is damaged.
    pub(super) fn check(mut self) -> Option<()> {
        while !self.is_empty() {
            self.take()?;
        }
        Some(())
    }
}

/// A listpack or ziplist without its end and its header, which begins with the total length.
fn body(block: &[u8], header_bytes: usize) -> Option<&[u8]> {
    (u32::from_le_bytes(*block.first_chunk()?) as usize == block.len()).then_some(())?;
    block.get(header_bytes..)?.strip_suffix(&[END])
}

fn listpack_element<'a, const IS_LEVEL_4: bool>(from: &mut &'a [u8]) -> Option<Element<'a>> {
    let before = from.len();
    let first = take_byte(from)?;
    let low = |bits: u8| usize::from(first & ((1 << bits) - 1));
    let element = match first {
        0..=0x7F => number(i64::from(first)),
        0x80..=0xBF => take(from, low(6))?.into(),
        0xC0..=0xDF => {
            // A signed 13-bit integer.
            let value = (low(5) as i64) << 8 | i64::from(take_byte(from)?);
            number(if value >= 1 << 12 { value - (1 << 13) } else { value })
        }
        0xE0..=0xEF => {
            let len = low(4) << 8 | usize::from(take_byte(from)?);
            take(from, len)?.into()
        }
        0xF0 => {
            let len = u32::from_le_bytes(take_array(from)?);
            take(from, len as usize)?.into()
        }
        0xF1 => number(signed::<2>(from)?),
        0xF2 => number(signed::<3>(from)?),
        0xF3 => number(signed::<4>(from)?),
        0xF4 => number(signed::<8>(from)?),
        _ => return None,
    };
    let len = before - from.len();
    // Older servers write these lengths with a leading zero, which current ones omit.
    let is_shorter = IS_LEVEL_4 && matches!(len, 16_383 | 2_097_151) && from.first() != Some(&0);
    take(from, back_length_bytes(len) - usize::from(is_shorter))?;
    Some(element)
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

fn ziplist_element<'a>(from: &mut &'a [u8]) -> Option<Element<'a>> {
    match take_byte(from)? {
        END => return None,
        // The length of the previous element is either this byte or, after 0xFE, the next four bytes.
        0xFE => drop(take_array::<4>(from)?),
        _ => {}
    }
    let first = take_byte(from)?;
    let low = usize::from(first & 0x3F);
    Some(match first {
        0..=0x3F => take(from, low)?.into(),
        0x40..=0x7F => {
            let len = low << 8 | usize::from(take_byte(from)?);
            take(from, len)?.into()
        }
        0x80 => {
            let len = u32::from_be_bytes(take_array(from)?);
            take(from, len as usize)?.into()
        }
        0xC0 => number(signed::<2>(from)?),
        0xD0 => number(signed::<4>(from)?),
        0xE0 => number(signed::<8>(from)?),
        0xF0 => number(signed::<3>(from)?),
        0xFE => number(signed::<1>(from)?),
        0xF1..=0xFD => number(i64::from(first & 0x0F) - 1),
        _ => return None,
    })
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

    fn all(elements: Option<Elements<'_>>) -> Option<Vec<Element<'_>>> {
        let mut elements = elements?;
        std::iter::from_fn(|| (!elements.is_empty()).then(|| elements.take())).collect()
    }

    #[test]
    fn a_listpack_has_what_was_put_in() {
        let texts = [0, 1, 63, 64, 125, 126, 4095, 4096, 16_378, 20_000].map(|len| vec![b'x'; len]);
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
        assert_eq!(all(Elements::listpack(&bytes, Rules::Level4)), Some(expected));
        for len in 0..bytes.len() {
            assert_eq!(all(Elements::listpack(&bytes[..len], Rules::Level4)), None);
        }
    }

    #[test]
    fn a_length_without_its_leading_zero_needs_level_4() {
        let text = [b'x'; 16_378];
        let pack = [&b"\x08\x40\0\0\x01\0\xf0\xfa\x3f\0\0"[..], &text, b"\x7f\xff\xff"].concat();
        assert_eq!(all(Elements::listpack(&pack, Rules::Level4)), Some(vec![text[..].into()]));
        assert_eq!(all(Elements::listpack(&pack, Rules::Level3)), None);
    }

    #[test]
    fn a_ziplist_is_read() {
        // The example in Redis's ziplist.c: "2", "5" and "Hello World".
        let list = b"\x1c\0\0\0\x0e\0\0\0\x03\0\x00\xf3\x02\xf6\x02\x0bHello World\xff";
        let expected: [&[u8]; 3] = [b"2", b"5", b"Hello World"];
        let found = all(Elements::ziplist(list)).unwrap();
        assert_eq!(found.iter().map(|it| &**it).collect::<Vec<_>>(), expected);
        assert_eq!(all(Elements::ziplist(&list[..27])), None);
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
        assert_eq!(
            texts(all(Elements::listpack(&pack, Rules::Level4))),
            ["-1", "-32768", "8388607", "7"]
        );
        let set = b"\x02\0\0\0\x02\0\0\0\xfe\xff\x05\x00";
        assert_eq!(texts(all(Elements::intset(set))), ["-2", "5"]);
        assert_eq!(all(Elements::intset(&set[..11])), None);
    }
}
