//! How entries reach the members, and when they count as committed or lost.
//!
//! - `appends`: serves a leader's stream of log entries
//! - `early_commit`: lets a follower commit an entry one round trip before it would hear so
//! - `deferred`: sends responses that no member waits for together with later ones
//! - `lost_writes`: when a write of unknown outcome is certainly lost
//! - `offload`: encodes and decodes large groups on another thread
//! - `committed`: reads committed entries for continuous backups
//! - `sole_member`: when a member may read its state without a read round

pub(super) mod appends;
pub(super) mod committed;
pub(super) mod deferred;
pub(super) mod early_commit;
pub(super) mod lost_writes;
pub(crate) mod offload;
pub(super) mod sole_member;
