//! Stores the pairs with append-only keys outside sled, in key order, in files called segments.
//!
//! For each inserted or removed pair, sled looks up a leaf, and the next flush rewrites all of these leaves. That is
//! too expensive for short-lived pairs. With segments, inserting a pair appends it to a file, and removing it only sets
//! a tombstone.
//!
//! ```text
//! rows/<number>      blocks of pairs, each with a checksum; only the last file grows       (segment)
//! rows/<number>.tmp  a segment before its first flush; deleted at startup, before sled needs any disk space
//! !rows <number>  →  the valid length of the file, and which of its pairs are removed      (catalog, in sled)
//! ```
//! The catalog is in sled, so it changes atomically with everything else in a flush. A segment's file is synced before
//! the flush that adds the segment to the catalog. The file is deleted only after the flush that removes the segment
//! from the catalog.
//!
//! All keys in a segment have the same first byte.
//!
//! The space of removed pairs is reclaimed by copying the live pairs to a new file; `merge` decides when.
//!
//! The files may take twice the size of their content. Long records are split into pieces of 512 bytes, because free
//! space is estimated from the number of removed pairs. Each removed piece adds 16 bytes to a catalog entry that every
//! flush rewrites.

mod catalog;
mod changes;
mod id;
mod merge;
mod reader;
mod segment;
mod writer;

pub(super) use changes::GroupChanges;
pub(super) use id::{END, FIRST, is_append_only, may_contain};
pub(super) use merge::Urgency;
pub(super) use reader::{Segments, Visit, log_damage};
pub(super) use segment::TOMBSTONE_BYTES;
pub(super) use writer::{SegmentWriter, remove_unfinished};
