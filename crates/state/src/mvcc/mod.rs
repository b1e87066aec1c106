//! Multi-version concurrency control: which keys exist at which revision, and where their pairs are.
//!
//! Every change writes a [`record::Record`] to the storage; records are ordered by revision. The [`index`] maps keys to
//! revisions. It is rebuilt from the records when the state is opened:
//!
//! ```text
//! put a=1       rev 2     index:  a → [2, 3 tombstone, 5]     b → [4]
//! delete a      rev 3
//! put b=1       rev 4     range at 2: a(2)     at 3: nothing
//! put a=2       rev 5     range at 4: b(4)     at 5: a(5), b(4)
//! ```
//!
//! - [`record`]: the encoding of a change.
//! - [`entry`]: a key with its versions.
//! - [`leaf`]: a leaf of the tree, which finds entries by a hash of their keys.
//! - [`tree`]: the B+-tree of entries, which counts live keys.
//! - [`creation_bounds`]: lets searches by create revision skip subtrees.
//! - [`index`]: the tree, the cache of pairs, and compaction.
//! - [`usage`]: the memory of the index.
//! - [`uncompacted`]: the memory of the history, by revision.
//! - [`loader`]: rebuilds the index.

pub(crate) mod creation_bounds;
pub(crate) mod entry;
pub(crate) mod index;
mod leaf;
pub(crate) mod loader;
pub(crate) mod record;
pub(crate) mod tree;
mod uncompacted;
pub(crate) mod usage;
