//! The sled database type, with the leaf size and the internal key that all stores use.

use ::sled::Db;

/// Entries per sled leaf, the unit that is read, compressed and written. Part of the disk format.
///
/// 128 performed best. With 64, reading a cold key takes 32 instead of 47 µs, but a write costs 25 % more CPU and a
/// scan 40 % more, and twice as many leaves take memory.
pub(super) const LEAF_FANOUT: usize = 128;

/// Key of the sequence number of the last commit, the first key in sled. Keys with the same first byte are internal and
/// hidden from callers.
pub(super) const SEQ_KEY: &[u8] = b"!seq";

/// The only type of sled database in use.
pub(crate) type Database = Db<LEAF_FANOUT>;
