//! What the feature levels below [`FLOOR`](crate::level::FLOOR) did differently, for replaying and importing their data.
//!
//! No cluster serves at these levels, but their entries still reach `apply`: from the tail of a log, through
//! replication to a new member, and from continuous backups. Members stop at different entries, so each entry must have
//! the effect that it had in its release, or the members would differ before the digest begins.
//!
//! Each predicate names an old behaviour, and is false wherever a cluster serves. A feature that came with a new
//! command or field needs none, because old entries lack it. The data models keep their own old rules.
//!
//! **Invariant:** what is here is frozen. Stored data depends on every answer, so none may change.

use quorate_redis::Rules;

use crate::level::{ClusterVersion, Level, V0_2, V0_3, V0_4, V0_5, V0_6, V0_7, V0_8};

/// The CORRUPT alarm refuses the command that expires Redis's keys.
pub(crate) fn refuses_redis_expiry_when_corrupt(level: Level) -> bool {
    level < V0_3
}

/// A lease with keys can be revoked with a token from before the last change of users and roles.
pub(crate) fn accepts_old_token_for_lease(level: Level) -> bool {
    level < V0_3
}

/// A range whose end equals its start is checked as an empty range, not as its start key.
pub(crate) fn checks_empty_range_literally(level: Level) -> bool {
    level < V0_3
}

/// Enabling authentication does not store the auth revision, so that earlier logins stay valid.
pub(crate) fn omits_auth_enabled_at(level: Level) -> bool {
    level < V0_3
}

/// Imported keys that name a missing lease are not attached to it when it is granted.
pub(crate) fn leaves_keys_unattached(level: Level) -> bool {
    level < V0_3
}

/// A deletion is committed in one batch, however large it is.
pub(crate) fn commits_deletions_whole(level: Level) -> bool {
    level < V0_3
}

/// The NOSPACE alarm refuses writes of znodes.
pub(crate) fn refuses_znodes_without_space(level: Level) -> bool {
    level < V0_4
}

/// Long values are stored in chunks, not in value files.
pub(crate) fn stores_values_in_chunks(level: Level) -> bool {
    level < V0_4
}

/// Any later write in its range outdates a rollback, even one to a key that the rollback leaves alone.
pub(crate) fn outdates_rollback_by_any_write(level: Level) -> bool {
    level < V0_5
}

/// A Txn that exceeds its limits is refused only once it has used them up, without a forecast.
pub(crate) fn skips_txn_forecast(level: Level) -> bool {
    level < V0_6
}

/// A new rule of retention does not store the current time if the history has no stamps.
pub(crate) fn omits_time_of_new_rule(level: Level) -> bool {
    level < V0_6
}

/// Leases expire while the CORRUPT alarm is active.
pub(crate) fn expires_leases_when_corrupt(level: Level) -> bool {
    level < V0_7
}

/// Watches cannot start from retained history, which keeps no tombstones for them.
pub(crate) fn lacks_retained_watches(level: Level) -> bool {
    level < V0_7
}

/// A rule of retention without a period is refused, and a new cluster gets none.
pub(crate) fn lacks_watch_rules(level: Level) -> bool {
    level < V0_8
}

/// A compaction leaves the spans of the purges that it has made obsolete.
pub(crate) fn keeps_obsolete_purges(level: Level) -> bool {
    level < V0_8
}

/// No digest is computed, and the stored position has none.
pub(crate) fn lacks_digest(level: Level) -> bool {
    level < V0_8
}

/// The rules by which Redis's commands are executed.
pub(crate) fn redis_rules(level: Level) -> Rules {
    match level {
        _ if level < V0_3 => Rules::Level1,
        _ if level < V0_4 => Rules::Level2,
        _ if level < V0_5 => Rules::Level3,
        _ if level < V0_6 => Rules::Level4,
        _ => Rules::Level5,
    }
}

impl ClusterVersion {
    /// The format of new log segments.
    pub fn log_format(&self) -> u32 {
        if self.level < V0_2 { 1 } else { 2 }
    }
}

/// The lowest level of imported data. An import gets the lowest level that supports all its data, so that members of
/// different releases make the same state of one file. The cluster rises from there before it serves.
pub const IMPORT_LEVEL_MIN: Level = V0_2;

/// The lowest level of an import with stamps.
pub(crate) const IMPORT_LEVEL_OF_STAMPS: Level = V0_4;

/// The lowest level of an import with rules of retention.
pub(crate) const IMPORT_LEVEL_OF_RULES: Level = V0_5;

/// The lowest level of an import whose retained history serves watches.
pub(crate) const IMPORT_LEVEL_OF_RETAINED_WATCHES: Level = V0_7;

/// The lowest level of an import that starts a copy.
pub(crate) const IMPORT_LEVEL_OF_COPY: Level = V0_7;

/// The lowest level of an import with a watch rule.
pub(crate) const IMPORT_LEVEL_OF_WATCH_RULES: Level = V0_8;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::level::{FLOOR, LATEST};

    #[test]
    fn each_old_behaviour_ends_at_its_level() {
        let ends_at = |end: u32, predicates: &[fn(Level) -> bool]| {
            assert!(Level(end) <= FLOOR);
            for (number, is_in_effect) in predicates.iter().enumerate() {
                let levels = (0..=LATEST.0).filter(|level| is_in_effect(Level(*level)));
                assert!(levels.eq(0..end), "predicate {number} of level {end}");
            }
        };
        ends_at(2, &[refuses_redis_expiry_when_corrupt, commits_deletions_whole]);
        ends_at(2, &[accepts_old_token_for_lease, checks_empty_range_literally]);
        ends_at(2, &[omits_auth_enabled_at, leaves_keys_unattached]);
        ends_at(3, &[refuses_znodes_without_space, stores_values_in_chunks]);
        ends_at(4, &[outdates_rollback_by_any_write]);
        ends_at(5, &[skips_txn_forecast, omits_time_of_new_rule]);
        ends_at(6, &[expires_leases_when_corrupt, lacks_retained_watches]);
        ends_at(7, &[lacks_watch_rules, keeps_obsolete_purges, lacks_digest]);
    }
}
