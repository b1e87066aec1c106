//! Keeps the keys of rollouts out of the commands for settings.
//!
//! Reports and turns describe running machines, like keys with a lease. An old copy of them would list machines that
//! have left, and could block or free a turn.

use quorate_client::rollout::REPORTS_PREFIX;

/// Whether a command for the keys with `prefix` skips `key`. It includes reports only if `prefix` names them.
pub(crate) fn is_skipped(prefix: &[u8], key: &[u8]) -> bool {
    key.starts_with(REPORTS_PREFIX) && prefix.len() < REPORTS_PREFIX.len() - ":".len()
}
