//! The payload format of DUMP and RESTORE. A payload consists of a value in the encoding of Redis's RDB files, the RDB
//! version, and a checksum.
//!
//! RESTORE reads all encodings that Redis 3 and later write, except for modules. DUMP writes the plain encodings, which
//! Redis 5 and later can read. A dumped stream needs Redis 7, and a hash whose fields expire needs Redis 7.4.
//!
//! - `read`: decodes values. `write`: encodes them.
//! - `packed`: listpacks, ziplists and intsets, Redis's compact encodings of short collections. `compressed`: LZF.

mod compressed;
mod packed;
mod read;
mod write;

pub(crate) use read::{Loaded, stored_bytes_max, unpacked_bytes, value};
pub(crate) use write::dump;

/// The newest RDB version that RESTORE accepts, which is the version of Redis 7.4. A later version may encode known
/// types differently.
const VERSION_MAX: u16 = 12;
/// The length of the version and the checksum, which follow the value.
const FOOTER_BYTES: usize = 10;

/// Types of encoded values.
mod kind {
    pub(super) const STRING: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const SORTED_TEXT: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const SORTED: u8 = 5;
    pub(super) const LIST_ZIPLIST: u8 = 10;
    pub(super) const SET_INTSET: u8 = 11;
    pub(super) const SORTED_ZIPLIST: u8 = 12;
    pub(super) const HASH_ZIPLIST: u8 = 13;
    pub(super) const QUICKLIST: u8 = 14;
    pub(super) const STREAM: u8 = 15;
    pub(super) const HASH_LISTPACK: u8 = 16;
    pub(super) const SORTED_LISTPACK: u8 = 17;
    pub(super) const QUICKLIST_2: u8 = 18;
    pub(super) const STREAM_2: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_3: u8 = 21;
    pub(super) const EXPIRING_HASH: u8 = 24;
    pub(super) const EXPIRING_HASH_LISTPACK: u8 = 25;
}

/// Whether `payload` contains a hash whose fields expire.
pub(crate) fn has_field_expiry(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(&(kind::EXPIRING_HASH | kind::EXPIRING_HASH_LISTPACK)))
}

/// Returns the value in `payload` without the trailing version and checksum, or `None` if the version or the checksum
/// is invalid.
pub(crate) fn checked(payload: &[u8]) -> Option<&[u8]> {
    let (value, footer) = payload.split_at_checked(payload.len().checked_sub(FOOTER_BYTES)?)?;
    let (version, checksum) = footer.split_first_chunk::<2>()?;
    let expected = crc64(payload.get(..value.len() + version.len())?);
    let is_sound =
        u16::from_le_bytes(*version) <= VERSION_MAX && checksum == expected.to_le_bytes();
    is_sound.then_some(value)
}

/// Adds the version and the checksum.
fn sealed(mut value: Vec<u8>, version: u16) -> Vec<u8> {
    value.extend(version.to_le_bytes());
    let checksum = crc64(&value);
    value.extend(checksum.to_le_bytes());
    value
}

/// The CRC-64 lookup table for the polynomial that Redis uses, with reflected bits.
const CRC64_TABLE: [u64; 256] = {
    const POLYNOMIAL: u64 = 0x95AC_9329_AC4B_C9B5;
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < table.len() {
        let mut remainder = byte as u64;
        let mut bit = 0;
        while bit < 8 {
            remainder = remainder >> 1 ^ if remainder & 1 == 1 { POLYNOMIAL } else { 0 };
            bit += 1;
        }
        table[byte] = remainder;
        byte += 1;
    }
    table
};

fn crc64(bytes: &[u8]) -> u64 {
    let step = |sum: u64, byte: &u8| CRC64_TABLE[usize::from(sum as u8 ^ byte)] ^ sum >> 8;
    bytes.iter().fold(0, step)
}

/// Removes the first `count` bytes.
fn take<'a>(from: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, rest) = from.split_at_checked(count)?;
    *from = rest;
    Some(taken)
}

fn take_array<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = from.split_first_chunk::<N>()?;
    *from = rest;
    Some(*taken)
}

fn take_byte(from: &mut &[u8]) -> Option<u8> {
    take_array::<1>(from).map(|[byte]| byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_that_of_redis() {
        assert_eq!(crc64(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }

    #[test]
    fn a_changed_byte_is_noticed() {
        let payload = sealed(b"\x00\x03abc".to_vec(), 9);
        assert_eq!(checked(&payload), Some(&b"\x00\x03abc"[..]));
        for at in 0..payload.len() {
            let mut changed = payload.clone();
            changed[at] ^= 4;
            assert_eq!(checked(&changed), None, "byte {at}");
        }
        assert_eq!(checked(&sealed(Vec::new(), VERSION_MAX + 1)), None);
        assert_eq!(checked(b"short"), None);
    }
}
