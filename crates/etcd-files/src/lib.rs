//! etcd's file formats: databases, snapshots and logs ([`log`]). Also decodes text files in various encodings
//! ([`text`]).
//!
//! A database (bbolt) consists of buckets of ordered key-value pairs, stored in pages. A snapshot is a database
//! followed by a checksum.
//!
//! ```text
//! page 0, 1    two meta pages, of which the newer one is used: page size, root page, number of pages, checksum
//! other pages  leaves with pairs, and branches above them, for each bucket and for the list of buckets
//! ```
//! [`mod@write`] writes such a file sequentially; [`read`] reads one that may be damaged or malicious.
//! [`packed`] compresses temporary copies.
//!
//! etcd's files have no list of free pages. So the pages in use can only be determined by following all references from
//! the root.

pub mod log;
pub mod packed;
pub mod read;
pub mod text;
pub mod write;

const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
/// The size of a meta page after its header, without the checksum.
const META_BYTES: usize = 56;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
/// The flag of a pair whose value is a bucket.
const IS_BUCKET: u32 = 1;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// The checksum of a meta page: 64-bit FNV-1a.
fn checksum(meta: &[u8]) -> u64 {
    meta.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}
