//! LZF, with which Redis compresses long strings.

use super::take_byte;

/// A step of decompression.
enum Step<'a> {
    Literal(&'a [u8]),
    /// Copies earlier bytes. The source may overlap the destination.
    Copy {
        distance: usize,
        count: usize,
    },
}

fn step<'a>(from: &mut &'a [u8]) -> Option<Step<'a>> {
    let control = usize::from(take_byte(from)?);
    if control < 32 {
        return super::take(from, control + 1).map(Step::Literal);
    }
    let mut count = (control >> 5) + 2;
    if count == 9 {
        count += usize::from(take_byte(from)?);
    }
    let distance = ((control & 31) << 8) + usize::from(take_byte(from)?) + 1;
    Some(Step::Copy { distance, count })
}

/// Decompresses `from` into `len` bytes. Returns `None`, without allocating, if the data is corrupt.
pub(super) fn unpacked(mut from: &[u8], len: usize) -> Option<Vec<u8>> {
    let (mut rest, mut actual_len) = (from, 0);
    while !rest.is_empty() && actual_len <= len {
        actual_len += match step(&mut rest)? {
            Step::Literal(bytes) => bytes.len(),
            Step::Copy { distance, count } => (distance <= actual_len).then_some(count)?,
        };
    }
    let mut out = (actual_len == len).then(|| Vec::with_capacity(len))?;
    while let Some(step) = step(&mut from) {
        match step {
            Step::Literal(bytes) => out.extend_from_slice(bytes),
            Step::Copy { distance, count } => {
                let (start, end) = (out.len() - distance, out.len() + count);
                while out.len() < end {
                    out.extend_from_within(start..out.len().min(start + end - out.len()));
                }
            }
        }
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_may_overlap() {
        assert_eq!(unpacked(b"\x00a\xe0\x02\x00", 12), Some(b"aaaaaaaaaaaa".to_vec()));
        assert_eq!(unpacked(b"\x00a\xe0\x02\x00", 11), None);
        assert_eq!(unpacked(b"\x00a", usize::MAX), None, "the length is only claimed");
        assert_eq!(unpacked(b"\x02abc\xe0\x02\x02", 14), Some(b"abcabcabcabcab".to_vec()));
        assert_eq!(unpacked(b"\x00a\x20\x01", 4), None, "it begins before the first byte");
    }
}
