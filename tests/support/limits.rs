//! Copies of the server's limits that process tests depend on. `tests/internals/interface.rs` checks that they are
//! current, and `crates/base/src/limits.rs` explains them.

use std::time::Duration;

pub const REQUEST_BYTES_MAX_DEFAULT: usize = 1_572_864;
pub const TXN_OPS_MAX_DEFAULT: usize = 128;
pub const LEVEL_RAISE_DELAY: Duration = Duration::from_secs(5);
pub const SNAPSHOT_FRAME_TIMEOUT: Duration = Duration::from_secs(20);
pub const CHECKPOINT_POLL: Duration = Duration::from_millis(500);
