//! The payload format of DUMP and RESTORE. A payload consists of a value in the encoding of Redis's RDB files, the RDB
//! version, and a checksum.
//!
//! RESTORE reads all encodings of Redis 3 to 8.8 and of Valkey up to 9.1, except for modules and arrays. DUMP writes
//! the plain encodings, which Redis 5 and later can read. A dumped stream needs Redis 7, and a hash whose fields expire
//! needs Redis 7.4.
//!
//! - `decode`: splits values into the types of `part`. `read`: builds values from them. `file`: reads whole files.
//! - `write`: encodes values.
//! - `packed`: listpacks, ziplists and intsets, Redis's compact encodings of short collections. `compressed`: LZF.

mod compressed;
mod decode;
mod file;
mod packed;
mod part;
mod read;
mod write;

pub use decode::Sink;
pub use file::{FileReader, Key};
pub use part::{Consumer, Element, Group, Part, Pending};
pub(crate) use read::{Loaded, Unreadable, unpacked_bytes, value};
pub(crate) use write::dump;

pub use crate::keyspace::stream_id::Id;
use crate::rules::Rules;

/// The RDB version of Redis 7.4, and the newest that RESTORE accepts below feature level 4.
const VERSION_OF_7_4: u16 = 12;
/// The first of Valkey's own RDB versions. The types from 22 on differ between Valkey and Redis.
const VERSION_OF_VALKEY: u16 = 80;
/// The newest version that RESTORE accepts. It leaves room for future releases, which give a changed encoding a new type.
const VERSION_MAX: u16 = 89;

/// Types of encoded values.
mod kind {
    pub(super) const STRING: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const SORTED_TEXT: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const SORTED: u8 = 5;
    pub(super) const MODULE: u8 = 7;
    pub(super) const HASH_ZIPMAP: u8 = 9;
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
    /// A hash whose fields expire, in Valkey and in the release candidates of Redis 7.4.
    pub(super) const VALKEY_HASH: u8 = 22;
    pub(super) const EXPIRING_HASH: u8 = 24;
    pub(super) const EXPIRING_HASH_LISTPACK: u8 = 25;
    pub(super) const STREAM_4: u8 = 26;
    pub(super) const STREAM_5: u8 = 27;
    pub(super) const ARRAY: u8 = 28;

    pub(super) fn is_stream(kind: u8) -> bool {
        matches!(kind, STREAM | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5)
    }

    /// Whether Redis 7.4 never writes this type.
    pub(super) fn is_new(kind: u8) -> bool {
        matches!(kind, VALKEY_HASH | STREAM_4..)
    }

    /// Whether `kind` is one of these types in the RDB version `version`.
    pub(super) fn is_known(kind: u8, version: u16) -> bool {
        matches!(kind, STRING..=SORTED | MODULE | HASH_ZIPMAP..=VALKEY_HASH)
            || matches!(kind, EXPIRING_HASH..=ARRAY) && version < super::VERSION_OF_VALKEY
    }
}

/// A payload without its checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Payload<'a> {
    pub(crate) value: &'a [u8],
    version: u16,
}

/// Splits `payload`. Returns `None` if its version or its checksum is invalid.
pub(crate) fn checked(payload: &[u8], rules: Rules) -> Option<Payload<'_>> {
    let (summed, checksum) = payload.split_last_chunk()?;
    let (value, version) = summed.split_last_chunk()?;
    let version = u16::from_le_bytes(*version);
    let version_max = if rules >= Rules::Level4 { VERSION_MAX } else { VERSION_OF_7_4 };
    let is_sound = version <= version_max && u64::from_le_bytes(*checksum) == crc64(0, summed);
    is_sound.then_some(Payload { value, version })
}

/// The payload of an empty string that a server accepts only if it also accepts [new encodings](Key::has_new_encoding).
pub fn newest_payload() -> Vec<u8> {
    sealed(vec![kind::STRING, 0], VERSION_MAX)
}

/// Adds the version and the checksum.
fn sealed(mut value: Vec<u8>, version: u16) -> Vec<u8> {
    value.extend(version.to_le_bytes());
    let checksum = crc64(0, &value);
    value.extend(checksum.to_le_bytes());
    value
}

/// The CRC-64 lookup table for the polynomial that Redis uses, with reflected bits.
static CRC64_TABLE: [u64; 256] = {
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

/// Continues the checksum `sum`, which starts at 0.
fn crc64(sum: u64, bytes: &[u8]) -> u64 {
    let step = |sum: u64, byte: &u8| CRC64_TABLE[usize::from(sum as u8 ^ byte)] ^ sum >> 8;
    bytes.iter().fold(sum, step)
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
        assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }

    #[test]
    fn a_changed_byte_is_noticed() {
        let payload = sealed(b"\x00\x03abc".to_vec(), 9);
        assert_eq!(
            checked(&payload, Rules::Level4),
            Some(Payload { value: b"\x00\x03abc", version: 9 })
        );
        for at in 0..payload.len() {
            let mut changed = payload.clone();
            changed[at] ^= 4;
            assert_eq!(checked(&changed, Rules::Level4), None, "byte {at}");
        }
        assert_eq!(checked(&sealed(Vec::new(), VERSION_MAX + 1), Rules::Level4), None);
        assert_eq!(checked(b"short", Rules::Level4), None);
        assert_eq!(checked(&sealed(Vec::new(), 13), Rules::Level3), None);
    }
}
