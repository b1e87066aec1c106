//! LZF, with which Redis compresses long strings.

use super::take_byte;

/// Decompresses `from` into `len` bytes. Returns `None` if the data is corrupt.
pub(super) fn unpacked(mut from: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(len);
    while let Some(control) = take_byte(&mut from) {
        let control = usize::from(control);
        if control < 32 {
            out.extend_from_slice(super::take(&mut from, control + 1)?);
        } else {
            // A back-reference: copies earlier bytes. The source may overlap the destination.
            let mut count = (control >> 5) + 2;
            if count == 9 {
                count += usize::from(take_byte(&mut from)?);
            }
            let distance = ((control & 31) << 8) + usize::from(take_byte(&mut from)?) + 1;
            let start = out.len().checked_sub(distance)?;
            (start..start + count).for_each(|at| out.push(out[at]));
        }
        if out.len() > len {
            return None;
        }
    }
    (out.len() == len).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_may_overlap() {
        assert_eq!(unpacked(b"\x00a\xe0\x02\x00", 12), Some(b"aaaaaaaaaaaa".to_vec()));
        assert_eq!(unpacked(b"\x00a\xe0\x02\x00", 11), None);
        assert_eq!(unpacked(b"\x00a\x20\x01", 4), None, "it begins before the first byte");
    }
}
