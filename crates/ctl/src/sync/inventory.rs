//! What the files do not show about the keys: their leases, their version and their cluster.

use std::collections::HashMap;

use quorate_client::rollout::Version;

use super::files::Files;
use super::source::{Keys, Update};

/// All keys with the prefix, including those that cannot be files.
#[derive(Default)]
pub(super) struct Inventory {
    leases: HashMap<Vec<u8>, i64>,
    /// See [`Version::revision`].
    changed_at: i64,
    pub(super) incarnation: Option<u64>,
}

impl Inventory {
    pub(super) fn apply(&mut self, update: &Update) {
        match &update.keys {
            Keys::All { keys, incarnation } => {
                self.leases = keys.values().map(|kv| (kv.key.to_vec(), kv.lease)).collect();
                self.changed_at = keys.values().map(|kv| kv.mod_revision).max().unwrap_or(0);
                self.incarnation = *incarnation;
            }
            Keys::Changed(changes) => {
                self.changed_at = update.label.revision;
                for (key, kv) in changes {
                    match kv {
                        Some(kv) => self.leases.insert(key.to_vec(), kv.lease),
                        None => self.leases.remove(&key[..]),
                    };
                }
            }
        }
    }

    pub(super) fn version(&self) -> Version {
        Version { revision: self.changed_at, keys: self.leases.len() as u64 }
    }

    /// Whether a key without a lease has a valid path in `files`.
    pub(super) fn has_settings(&self, files: &Files) -> bool {
        self.leases.iter().any(|(key, lease)| *lease == 0 && files.accepts(key))
    }
}
