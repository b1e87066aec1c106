//! All failpoints of the program, and the scenario that reaches each.
//!
//! A new failpoint must be added here: `process/durability/failpoints/mod.rs` compares this list with `src/`, and then
//! crashes a member at each one.

/// The scenario around the member that crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// A single member is started for the first time and written to.
    First,
    /// A single member is killed, restarted and written to.
    Again,
    /// As `Again`, with a torn write at the end of the log.
    TornLog,
    /// As `Again`, with unfinished files beside the log.
    Leftovers,
    /// As `Again`, but the member was killed while its storage was switching from one metadata log to the next.
    BetweenLogs,
    /// As `Again`, with a state that has been replaced but not removed.
    StaleState,
    /// A single member has many leases that are kept alive.
    Leases,
    /// A single member has a Redis client that increments a counter.
    Redis,
    /// One of three members lags behind and receives a snapshot.
    Receiver,
    /// A member sends a snapshot to a member that lags behind.
    Sender,
    /// A leader that holds unreplicated entries is partitioned, and returns after another member has become the leader.
    Deposed,
}

/// A failpoint in `src/`.
#[derive(Clone, Copy, Debug)]
pub struct Failpoint {
    /// The name in `fail_point!`.
    pub name: &'static str,
    /// The scenario that reaches it.
    pub scenario: Scenario,
    /// Maximum number of times that the member passes the failpoint before it crashes there.
    pub passes_max: u32,
    /// Other failpoints to enable, so that this failpoint is reached more often.
    pub with: &'static str,
}

/// Failpoints that are not ordinary crash points. Each either makes some event more frequent, or crashes the member
/// only when it handles a particular key. The test passes that key as the failpoint's argument.
pub const KNOBS: [&str; 9] = [
    "apply_put_of_key",
    "exchange_is_unknown",
    "fold_often",
    "pack_often",
    "reopen_is_due",
    "rows_are_small",
    "snapshot_as_files",
    "values_are_small",
    "zero_estimates",
];

/// Failpoints that make a member's `apply` differ from that of the others; `process/cluster/divergence/failpoints.rs`
/// enables each.
pub const BUGS: [&str; 2] = ["lease_lasts_longer", "misread_text"];

/// Failpoints of a takeover from etcd, in order; `process/operations/takeover.rs` crashes a member at each.
pub const TAKEOVER: [&str; 6] = [
    "switch_before_exchange",
    "switch_between_names",
    "switch_before_flush",
    "switch_after_exchange",
    "switch_between_log_files",
    "switch_before_keeping",
];

const REOPEN: &str = "reopen_is_due=return";
const PACK: &str = "pack_often=return";
const FOLD: &str = "fold_often=return";
const ROWS: &str = "rows_are_small=return";
const VALUES: &str = "values_are_small=return";

const fn at(name: &'static str, scenario: Scenario, passes_max: u32) -> Failpoint {
    Failpoint { name, scenario, passes_max, with: "" }
}

const fn often(with: &'static str, point: Failpoint) -> Failpoint {
    Failpoint { with, ..point }
}

/// All failpoints, grouped by subsystem.
pub const FAILPOINTS: &[Failpoint] = &[
    // The log: records.
    at("log_before_write", Scenario::First, 60),
    at("log_after_write", Scenario::First, 60),
    at("log_before_flush", Scenario::First, 60),
    at("log_after_flush", Scenario::First, 60),
    at("vote_before_flush", Scenario::Again, 0),
    at("vote_after_flush", Scenario::Again, 0),
    at("truncate_before_flush", Scenario::Deposed, 0),
    at("truncate_after_flush", Scenario::Deposed, 0),
    at("purge_before_submit", Scenario::Again, 2),
    at("purge_after_submit", Scenario::Again, 2),
    // The log: segments and spares.
    at("segment_before_header", Scenario::First, 3),
    at("segment_before_flush", Scenario::First, 3),
    at("segment_before_name", Scenario::First, 3),
    at("segment_after_name", Scenario::First, 3),
    at("segment_after_flush", Scenario::First, 3),
    at("newest_before_name", Scenario::First, 2),
    at("newest_after_name", Scenario::First, 2),
    at("newest_after_flush", Scenario::First, 2),
    at("spare_before_create", Scenario::First, 2),
    at("spare_after_create", Scenario::First, 2),
    at("spare_before_name", Scenario::First, 2),
    at("spare_after_name", Scenario::First, 2),
    at("log_before_dispose", Scenario::Again, 1),
    at("spare_before_reuse", Scenario::Again, 1),
    at("spare_after_reuse", Scenario::Again, 1),
    at("segment_before_removal", Scenario::Again, 0),
    at("segment_after_removal", Scenario::Again, 0),
    at("segment_after_disposal", Scenario::Again, 1),
    // The log: recovery.
    at("log_after_names", Scenario::Again, 0),
    at("leftover_before_removal", Scenario::Leftovers, 0),
    at("leftover_after_removal", Scenario::Leftovers, 0),
    at("cut_before_write", Scenario::TornLog, 0),
    at("cut_after_write", Scenario::TornLog, 0),
    at("cut_after_flush", Scenario::TornLog, 0),
    // The data directory.
    at("mkdir_before_flush", Scenario::First, 3),
    at("mkdir_after_flush", Scenario::First, 0),
    at("state_before_pointer", Scenario::First, 0),
    at("state_after_pointer", Scenario::First, 0),
    at("claim_before_identity", Scenario::First, 0),
    at("claim_after_identity", Scenario::First, 0),
    at("rise_before_identity", Scenario::First, 0),
    at("rise_after_identity", Scenario::First, 0),
    at("replace_after_create", Scenario::First, 1),
    at("replace_before_name", Scenario::First, 1),
    at("replace_after_name", Scenario::First, 1),
    at("stale_before_removal", Scenario::StaleState, 0),
    at("stale_after_removal", Scenario::StaleState, 0),
    // The storage.
    at("open_before_sync", Scenario::Again, 0),
    at("open_before_database", Scenario::First, 0),
    at("open_after_database", Scenario::First, 0),
    at("open_after_names", Scenario::First, 0),
    at("prepare_before_log", Scenario::BetweenLogs, 0),
    at("prepare_after_log", Scenario::BetweenLogs, 0),
    at("state_before_puts", Scenario::First, 20),
    at("state_after_puts", Scenario::First, 20),
    at("state_after_removal", Scenario::First, 60),
    at("state_before_flush", Scenario::First, 3),
    at("state_before_note", Scenario::First, 3),
    at("note_before_sync", Scenario::First, 3),
    at("note_before_name", Scenario::First, 3),
    at("note_after_name", Scenario::First, 3),
    at("state_after_note", Scenario::First, 3),
    often(REOPEN, at("reopen_before_close", Scenario::First, 3)),
    often(REOPEN, at("reopen_while_closed", Scenario::First, 3)),
    often(REOPEN, at("reopen_after_open", Scenario::First, 3)),
    often(PACK, at("pack_before_removal", Scenario::First, 3)),
    often(PACK, at("pack_before_puts", Scenario::First, 3)),
    often(PACK, at("pack_after_puts", Scenario::First, 3)),
    often(ROWS, at("rows_before_block", Scenario::Redis, 20)),
    often(ROWS, at("rows_before_exchange", Scenario::Redis, 1)),
    often(ROWS, at("rows_before_sync", Scenario::Redis, 2)),
    often(ROWS, at("rows_after_sync", Scenario::Redis, 2)),
    often(ROWS, at("rows_before_removal", Scenario::Redis, 2)),
    often(VALUES, at("values_after_create", Scenario::First, 5)),
    often(VALUES, at("values_before_write", Scenario::First, 10)),
    often(VALUES, at("values_before_sync", Scenario::First, 3)),
    often(VALUES, at("values_after_table", Scenario::First, 5)),
    often(VALUES, at("values_after_sync", Scenario::First, 3)),
    often(VALUES, at("values_after_move", Scenario::First, 1)),
    often(VALUES, at("values_before_removal", Scenario::First, 3)),
    // Checkpoints and compaction.
    at("checkpoint_before", Scenario::First, 3),
    at("checkpoint_after", Scenario::First, 3),
    at("compact_before_step", Scenario::First, 3),
    at("compact_after_step", Scenario::First, 3),
    at("compact_after_last_step", Scenario::First, 3),
    often(FOLD, at("fold_before_leases", Scenario::Leases, 1)),
    often(FOLD, at("fold_after_leases", Scenario::Leases, 1)),
    often(FOLD, at("fold_after_removal", Scenario::Leases, 0)),
    // Snapshots.
    at("snapshot_before_frame", Scenario::Sender, 0),
    at("stage_after_mkdir", Scenario::Receiver, 0),
    at("snapshot_after_begin", Scenario::Receiver, 0),
    at("snapshot_before_chunk", Scenario::Receiver, 0),
    at("snapshot_after_chunk", Scenario::Receiver, 0),
    at("snapshot_before_verify", Scenario::Receiver, 0),
    at("snapshot_before_flush", Scenario::Receiver, 0),
    at("snapshot_after_flush", Scenario::Receiver, 0),
    at("snapshot_before_flip", Scenario::Receiver, 0),
    at("flip_before_pointer", Scenario::Receiver, 0),
    at("flip_after_pointer", Scenario::Receiver, 0),
    at("snapshot_after_flip", Scenario::Receiver, 0),
    at("snapshot_after_install", Scenario::Receiver, 0),
];
