//! The names of a store's files and directories.
//!
//! ```text
//! CHECKPOINT                  see `manifest`
//! rows/<number>               see `segments`
//! sled/durability_cookie      sled's settings
//! sled/metadata/              the slot of each leaf: a snapshot, and the logs after it
//! sled/slabs/<slot size>      see `slots`
//! values/<name>               see `values`
//! ```

pub(super) const MANIFEST: &str = "CHECKPOINT";
pub(super) const SEGMENTS: &str = "rows";
pub(super) const VALUES: &str = "values";
pub(super) const DATABASE: &str = "sled";

// The following names are relative to the directory `DATABASE`.
pub(super) const SETTINGS: &str = "durability_cookie";
pub(super) const METADATA: &str = "metadata";
pub(super) const SLABS_DIR: &str = "slabs";
