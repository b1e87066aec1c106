//! What `sync` remembers about the published files beyond their label, also across a restart.
//!
//! It decides whether a prefix without settings may replace the files. A *setting* is a key without a lease. Leased keys
//! do not count, because running services write theirs again into a cluster that has lost its data.

use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};

use super::disk::fsync;
use crate::error::at;

/// The name in the hidden directory.
const FILE: &str = "provenance";

/// The default stands for a directory without the file.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Provenance {
    /// The incarnation of the cluster that the files come from, if it has one.
    pub(super) incarnation: Option<u64>,
    /// Whether no file is a setting, as in a registry of services. Leased keys may then replace the files.
    pub(super) lacks_settings: bool,
    /// Whether the cluster was seen with another history. A compaction can remove the evidence of that.
    pub(super) is_orphaned: bool,
}

impl Provenance {
    pub(super) fn read(store: &Path) -> Provenance {
        let stored = fs::read(store.join(FILE)).unwrap_or_default();
        let value: Value = serde_json::from_slice(&stored).unwrap_or_default();
        Provenance {
            incarnation: value["incarnation"].as_u64(),
            lacks_settings: value["lacks_settings"] == true,
            is_orphaned: value["is_orphaned"] == true,
        }
    }

    /// Replaces the stored provenance atomically, unless it is equal.
    pub(super) fn set(&mut self, new: Provenance, store: &Path) -> io::Result<()> {
        if std::mem::replace(self, new) == new && store.join(FILE).exists() {
            return Ok(());
        }
        let value = json!({
            "incarnation": new.incarnation,
            "lacks_settings": new.lacks_settings,
            "is_orphaned": new.is_orphaned,
        });
        let part = store.join(FILE).with_extension("part");
        fs::write(&part, value.to_string()).map_err(at(&part))?;
        fsync(&part)?;
        fs::rename(&part, store.join(FILE)).map_err(at(&part))?;
        fsync(store)
    }
}
