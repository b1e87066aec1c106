//! How a follower receives entries, and when it knows that they are committed.
//!
//! - `appends`: serves a leader's stream of log entries
//! - `early_commit`: lets a follower commit an entry one round trip before it would hear so
//! - `deferred`: sends responses that no member waits for together with later ones

pub(super) mod appends;
pub(super) mod deferred;
pub(super) mod early_commit;
