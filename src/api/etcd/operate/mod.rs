//! Quorate's own services.
//!
//! - `history`, `retention`, `bulk`: changes and rollbacks, long history, and imports.
//! - `tables` (DynamoDB access keys and tables), `notices`, `rate_limits`, `continuous` (backups), `copy` (migrations),
//!   `membership` (`member apply`), `survivor` (`member continue-alone`): RPCs for `quoratectl`.

pub(super) mod bulk;
pub(super) mod continuous;
pub(super) mod copy;
pub(super) mod history;
pub(super) mod membership;
mod notices;
mod rate_limits;
pub(super) mod retention;
mod survivor;
pub(super) mod tables;

pub(crate) use survivor::{AloneRequest, AloneRequests};
