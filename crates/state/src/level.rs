//! Feature levels: which log entries, snapshots and files the members of a cluster understand.
//!
//! The state is a function of the log. If two releases interpreted an entry differently, the members would diverge
//! silently. So every change of meaning belongs to a *feature level*. Such a change can be a new command, a new field
//! that `apply` reads, a different result, or a different file format.
//!
//! Members serve at [`FLOOR`], the level of the previous release, or above. The leader raises the cluster's level beyond
//! it with a log entry, once **all** members support the next level. Until then, no member proposes, sends or writes
//! anything of that level, so each member can still go back to the previous release.
//!
//! Data of every lower level is still read and replayed, and its cluster then rises before it serves. Only `legacy.rs`
//! and the data models know what those levels did differently.
//!
//! **To add something:** if the newest row of [`LEVELS`] is released, add a row. Otherwise, extend the newest row. The
//! feature level of a new command goes into [`properties`](crate::properties).
//!
//! **To raise the floor:** a check that the new floor always passes is deleted, unless it changes how an old entry is
//! applied. Such a check becomes a new predicate in `legacy.rs`.
//!
//! **Invariant:** a cluster's level never decreases. A member that encounters an entry or a file of a higher level than
//! it supports stops with [`UnsupportedLevel`]; it never guesses, skips or refuses the entry.

use std::fmt;

/// A feature level, counted from 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(pub u32);

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The feature level of a cluster, and which incarnation of the cluster it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClusterVersion {
    /// The current feature level.
    pub level: Level,
    /// A random id, chosen when the cluster is formed or when it first rises above level 0. Until then the id is 0. It
    /// distinguishes clusters that were formed with the same flags and therefore have the same cluster id and member
    /// ids.
    pub incarnation: u64,
}

/// For each feature level, the release that introduced it and a summary.
pub const LEVELS: &[(&str, &str)] = &[
    ("0.1.0", "the first release"),
    (
        "0.2.0",
        "incarnation ids distinguish clusters that were formed with the same flags; segments of the log have a salt; \
         entries sent between members have a checksum; downgrades; alarms; membership changes; users and roles; \
         Redis's keys",
    ),
    ("0.3.0", "corrected results of commands, chiefly Redis's; bounded work for each log entry"),
    (
        "0.4.0",
        "limits that keep the clients of one API from harming the others; times and authors of revisions; \
         rollbacks; request ids",
    ),
    ("0.5.0", "retention of history; imports in one revision; owners of queue entries"),
    (
        "0.6.0",
        "a share for etcd's history; calibrated steps; tombstones in Redis's collections; guards of imports; \
         eviction of retained history by key",
    ),
    (
        "0.7.0",
        "watches start from retained history; copies of other clusters; no lease expires under the alarm CORRUPT",
    ),
    (
        "0.8.0",
        "members compare a digest of what they have applied; rules that only protect watches; a purge forgets the \
         names of deleted keys",
    ),
    (
        "0.9.0",
        "rules without values keep no names of deleted keys; a logout ends a token on all members; terms are \
         unique among copies, and members remember who led; a survivor skips revisions; messages of revisions; \
         the last success of each backup",
    ),
];

/// The latest feature level, which this release supports.
pub const LATEST: Level = Level(LEVELS.len() as u32 - 1);

/// The lowest level at which a cluster serves: that of the previous release. Lower levels are only read and replayed.
pub const FLOOR: Level = Level(7);

/// The feature level of release 0.2.0.
pub(crate) const V0_2: Level = Level(1);
/// The feature level of release 0.3.0.
pub(crate) const V0_3: Level = Level(2);
/// The feature level of release 0.4.0.
pub(crate) const V0_4: Level = Level(3);
/// The feature level of release 0.5.0.
pub(crate) const V0_5: Level = Level(4);
/// The feature level of release 0.6.0.
pub(crate) const V0_6: Level = Level(5);
/// The feature level of release 0.7.0.
pub(crate) const V0_7: Level = Level(6);
/// The feature level of release 0.8.0.
pub(crate) const V0_8: Level = Level(7);

/// The feature level of release 0.9.0. Wherever `apply` computes or stores something differently from release 0.8.0, it
/// checks this level.
pub const V0_9: Level = Level(8);

/// The release that introduced `level`; empty if this release does not know the level.
pub fn release_of(level: Level) -> &'static str {
    LEVELS.get(level.0 as usize).map_or("", |(release, _)| *release)
}

fn release_name(release: &str) -> String {
    if release.is_empty() {
        return "the release of the other members".to_owned();
    }
    format!("release {release}")
}

/// An entry, a file or a member has a higher feature level than this release supports.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} is of level {level}, but release {own} supports only levels up to {known}. \
     Install {release} or a later one",
    release = release_name(.release),
    own = env!("CARGO_PKG_VERSION")
)]
pub struct UnsupportedLevel {
    /// The entry, file or member.
    pub what: String,
    /// Its level.
    pub level: Level,
    /// The release that introduced the level; empty if unknown.
    pub release: String,
    /// The highest supported level.
    pub known: Level,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_level_belongs_to_this_release_or_an_earlier_one() {
        let numbers = |release: &str| -> Vec<u64> {
            release.split('.').map(|number| number.parse().unwrap()).collect()
        };
        let mut releases = LEVELS.iter().map(|(release, _)| numbers(release));
        assert!(releases.clone().is_sorted());
        assert!(releases.next_back().unwrap() <= numbers(env!("CARGO_PKG_VERSION")));
    }

    #[test]
    fn unsupported_level_names_both_releases() {
        let met = |release: &str| UnsupportedLevel {
            what: "log entry 7".to_owned(),
            level: Level(9),
            release: release.to_owned(),
            known: LATEST,
        };
        let text = met("9.0.0").to_string();
        assert!(
            text.contains("release 9.0.0") && text.contains(env!("CARGO_PKG_VERSION")),
            "{text}"
        );
        assert!(met("").to_string().contains("release of the other members"));
    }
}
