//! Stores long values outside sled, in value files.
//!
//! sled reads and rewrites a whole leaf to reach one pair, and its cost per reopen grows with the number of leaves. A
//! value in a file is read with one `pread`, and removing it only sets a bit.
//!
//! ```text
//! values/<name>          values in the order in which they were written, each with a checksum
//! values/<name>_table    the key and length of each; only the tables are read when the store is opened
//! values/<name>_suspect  exists after a value of the file was found damaged
//! !files <name>       →  the valid length of both files, and which values are dead          (catalog, in sled)
//! ```
//! The catalog changes atomically with everything else in a flush of sled. Files are synced before the flush that
//! records their new length, and are deleted only after the flush that drops them from the catalog.
//!
//! The space of dead values is reclaimed by moving the live values of a file to another one, a few MiB at a time. That
//! changes only the catalog and the index in memory, and none of the caller's pairs in sled.
//!
//! **Invariant:** bytes that the catalog covers never change, and a name is never used again. So two files of the same
//! name, on any members, are identical up to the length of the shorter one. That is what lets an interrupted copy
//! resume.
//!
//! - `format`: the names and the bytes of the files and of the catalog
//! - `reader`: the index of all values, and reads
//! - `file`: the writer's view of one file
//! - `writer`: appends, removes and moves values, and flushes
//! - `rewrite`: decides which file is rewritten next
//! - `scrub`: verifies all values in the background
//! - `export`, `import`: copy the files to another store

mod export;
mod file;
mod format;
mod import;
mod reader;
mod rewrite;
mod scrub;
mod writer;

pub(super) use export::ValueExport;
pub(super) use format::{END, FIRST, VALUE_OVERHEAD_BYTES, is_value_key};
pub(super) use import::ValueImport;
pub use import::{KeptFiles, kept_files};
pub use reader::DamagedValue;
pub(super) use reader::Values;
pub(super) use scrub::Scrubber;
pub(super) use writer::ValueWriter;
