//! Deletes what a continuous backup does not need for the last `--retain`.
//!
//! Ages are never read off the time of day. On a single machine, the member, the uploader and the directory share one
//! clock, so comparing them would not reveal a jump. Instead, an age is a sum of intervals, each of which counts only as
//! far as the clocks agree on it, and at most as `--every`.
//!
//! **Invariant:** only the cluster's own bases make objects expire. A history that it continues keeps its last moment,
//! and any other history keeps everything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::super::args::UPLOAD_INTERVAL_MAX;
use super::super::catalog::{self, Base, CHAINS, Catalog, Owner, Point};
use super::super::history::Histories;
use super::super::labels::Id;
use super::super::owner::{self, Relation};
use super::super::store::{Store, blocking};
use crate::client::{Client, now};
use crate::error::Error;

/// A reading of this machine's monotonic clock and of the cluster's clock.
#[derive(Clone, Copy)]
struct Clocks {
    local: Instant,
    cluster_ms: u64,
}

impl Clocks {
    fn since(self, earlier: Clocks) -> Duration {
        (self.local - earlier.local).min(interval(earlier.cluster_ms, self.cluster_ms))
    }
}

fn interval(from_ms: u64, to_ms: u64) -> Duration {
    Duration::from_millis(to_ms.saturating_sub(from_ms))
}

/// The settings of the retention, and what this process has learnt about the backup.
#[derive(Default)]
pub(super) struct Retention {
    retain: Duration,
    every: Duration,
    /// When each base was first listed.
    seen: BTreeMap<String, Clocks>,
    /// The owner for which `is_own` holds.
    owner: Option<Owner>,
    /// The chains that the cluster could compare with its log, and the results.
    is_own: BTreeMap<String, bool>,
    /// The chains that the user has been warned of.
    reported: BTreeSet<String>,
}

impl Retention {
    pub(super) fn new(retain: Duration, every: Duration) -> Retention {
        Retention { retain, every, ..Retention::default() }
    }

    /// Prunes `current`, the chain that is being written, and the other chains of its history.
    pub(super) async fn prune(
        &mut self,
        client: &Client,
        store: &Store,
        current: &str,
    ) -> Result<(), Error> {
        let (listed, store) = (store.clone(), store.clone());
        let (mut catalog, stored_ms) = blocking(move || {
            let chains = listed.list(CHAINS)?;
            let names = chains.keys().cloned().chain(Catalog::list_rest(&listed)?.into_keys());
            Ok((
                Catalog::of(names),
                chains.into_iter().map(|(name, it)| (name, it.unix_ms)).collect(),
            ))
        })
        .await?;
        let inherited = expired_in_parents(&catalog, Owner::history_of(current));
        self.compare_chains(client, &catalog, current).await?;
        for chain in self.foreign_chains(&catalog, current) {
            catalog.forget(&chain);
            if self.reported.insert(chain.clone()) {
                eprintln!(
                    "Warning: --retain does not apply to the end of {}/{chain}, which is from before a restore, or \
                     from another cluster. Delete it once you no longer need it",
                    store.location
                );
            }
        }
        let cluster_ms =
            owner::read_log(client, None).await?.digest.unwrap_or_default().time_unix_ms;
        let cutoff = self.cutoff(&catalog, &stored_ms, Clocks { local: now(), cluster_ms });
        blocking(move || {
            if let Some(cutoff) = cutoff {
                store.delete([catalog.expired(cutoff), inherited].concat())?;
            }
            catalog.chains().for_each(|chain| store.remove_abandoned(chain));
            Ok(())
        })
        .await
    }

    /// Asks the cluster about the end of each other chain. The answers are kept for the time when its log is purged.
    async fn compare_chains(
        &mut self,
        client: &Client,
        catalog: &Catalog,
        current: &str,
    ) -> Result<(), Error> {
        let owner = Owner::of(current);
        let is_same = std::mem::replace(&mut self.owner, owner) == owner;
        self.is_own.retain(|chain, _| is_same && catalog.last_segment(chain).is_some());
        for chain in catalog.chains().filter(|chain| *chain != current) {
            if let Some(last) = catalog.last_segment(chain)
                && Owner::of(chain) == owner
            {
                let relation = Relation::of(client, last.cursor).await?;
                if relation != Relation::Earlier {
                    self.is_own.insert(chain.to_owned(), relation == Relation::Confirmed);
                }
            }
        }
        Ok(())
    }

    /// The chains that must be left alone. If the cluster cannot tell, its chains are those of the same owner that ended
    /// before `current` began.
    fn foreign_chains(&self, catalog: &Catalog, current: &str) -> Vec<String> {
        let precedes = |chain: &str| {
            let end_ms = catalog.last_segment(chain).map_or(0, |last| last.end.unix_ms);
            Owner::of(chain) == Owner::of(current)
                && catalog::chain_start_ms(current)
                    .is_some_and(|start_ms| end_ms / 1000 <= start_ms / 1000)
        };
        let is_own =
            |chain: &str| self.is_own.get(chain).copied().unwrap_or_else(|| precedes(chain));
        catalog
            .chains()
            .filter(|chain| *chain != current && !is_own(chain))
            .map(str::to_owned)
            .collect()
    }

    /// The newest base that is at least `--retain` old. `stored_ms` has the bucket's time of each object.
    fn cutoff(
        &mut self,
        catalog: &Catalog,
        stored_ms: &BTreeMap<String, u64>,
        now: Clocks,
    ) -> Option<Point> {
        self.seen.retain(|name, _| stored_ms.contains_key(name));
        let (mut age, mut next) = (Duration::ZERO, None::<&Base>);
        for base in catalog.bases().into_iter().rev() {
            if let Some(next) = next.replace(base) {
                let mut step =
                    interval(stored_ms[&base.name], stored_ms[&next.name]).min(self.every);
                // The times in the names stand still after the cluster's clock was set back.
                if base.at.unix_ms != next.at.unix_ms {
                    step = step.min(interval(base.at.unix_ms, next.at.unix_ms));
                }
                age += step;
            }
            // A base also ages while this process watches it. Otherwise a full bucket would stay full.
            age = age.max(now.since(*self.seen.entry(base.name.clone()).or_insert(now)));
            if age >= self.retain {
                return Some(base.at);
            }
        }
        None
    }
}

/// What expires in the histories that `own` continues, once `own` alone covers `--retain`: all but their last moments.
fn expired_in_parents(catalog: &Catalog, own: Id) -> Vec<String> {
    let histories = Histories::of(catalog);
    // A drill shares the ancestors of its original, which may still need them.
    if histories.heads(|_| true).len() > 1 {
        return Vec::new();
    }
    // Until then, the parent of a drill may only be between two segments.
    let own = histories
        .get(own)
        .filter(|own| interval(own.start_ms, own.end.unix_ms) > 2 * UPLOAD_INTERVAL_MAX);
    let parents = histories.0.iter().filter(|it| own.is_some_and(|own| own.continues(it)));
    parents.flat_map(|parent| catalog.only(|id| id == parent.id).expired(parent.end)).collect()
}

#[cfg(test)]
mod tests {
    use quorate_proto::quorate::operate::LogCursor;

    use super::super::super::catalog::{base_name, new_chain_name, segment_name};
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const STEADY: [u64; 6] = [100, 101, 102, 103, 104, 105];
    const AHEAD: [u64; 6] = [100, 101, 102, 103, 904, 905];

    fn three_hours() -> Retention {
        Retention::new(Duration::from_hours(3), Duration::from_hours(1))
    }

    /// The position of the oldest base that is needed, given the hours of the bases by the cluster and by the bucket.
    fn cutoff(
        retention: &mut Retention,
        named: [u64; 6],
        stored: [u64; 6],
        now: Clocks,
    ) -> Option<u64> {
        let base = |index: usize| {
            let at = Point { index: index as u64, revision: 1, unix_ms: named[index] * HOUR_MS };
            (base_name("continuous/0-a-0", at), stored[index] * HOUR_MS)
        };
        let stored_ms: BTreeMap<_, _> = (0..6).map(base).collect();
        let catalog = Catalog::of(stored_ms.keys().cloned());
        retention.cutoff(&catalog, &stored_ms, now).map(|at| at.index)
    }

    /// Regression: a member's clock that was days ahead for a moment made everything expire.
    #[test]
    fn clock_jumps_neither_shorten_the_retention_nor_stop_it() {
        for (what, named, stored, expected) in [
            ("no jump", STEADY, STEADY, Some(2)),
            ("the cluster is ahead", AHEAD, STEADY, Some(2)),
            ("the bucket is ahead", STEADY, AHEAD, Some(2)),
            ("all are ahead", AHEAD, AHEAD, Some(2)),
            ("the cluster was set back", [900; 6], STEADY, Some(2)),
            ("the bucket was set back", STEADY, [100, 101, 102, 103, 4, 5], Some(1)),
            ("the cluster keeps jumping", [0, 100, 200, 300, 400, 500], [100; 6], None),
        ] {
            for cluster_ms in [0, u64::MAX] {
                let now = Clocks { local: now(), cluster_ms };
                assert_eq!(cutoff(&mut three_hours(), named, stored, now), expected, "{what}");
            }
        }
    }

    #[test]
    fn a_silent_parent_keeps_only_its_last_moment() {
        use super::super::super::catalog::tests::names;
        let expired = |more: &str| {
            let facts = ["histories/b-born-0", "histories/b-parent-a-15000"].map(str::to_owned);
            let objects = names(&format!("a:b1 a:1-3 a:b5 a:3-9 b:b20 {more}"));
            expired_in_parents(&Catalog::of(objects.into_iter().chain(facts)), Id(0xb))
        };
        assert_eq!(expired("b:20-500"), names("a:b1 a:1-3"));
        assert_eq!(expired("b:20-30"), names(""));
        assert_eq!(expired("b:20-500 a:9-16"), names(""));
        assert_eq!(expired("b:20-500 c:b30"), names(""), "there is a separate history");
    }

    #[test]
    fn without_new_bases_the_old_ones_age_by_the_slower_clock() {
        let (mut retention, start) = (three_hours(), now());
        for (local, cluster, expected) in [(0, 0, 2), (0, 72, 2), (72, 1, 3), (72, 72, 5)] {
            let now = Clocks {
                local: start + Duration::from_hours(local),
                cluster_ms: cluster * HOUR_MS,
            };
            assert_eq!(cutoff(&mut retention, STEADY, STEADY, now), Some(expected));
        }
    }

    #[test]
    fn a_chain_is_pruned_only_if_it_is_confirmed_or_a_predecessor() {
        let own = Owner { incarnation: 1, branch: None };
        let current = new_chain_name(10_500, own);
        for (owner, end_ms, answer, is_pruned) in [
            (own, 10_499, None, true),
            (own, 10_499, Some(false), false),
            (own, 20_000, None, false),
            (own, 20_000, Some(true), true),
            (Owner { incarnation: 2, ..own }, 5000, None, false),
            (Owner { branch: Some(7), ..own }, 5000, None, false),
        ] {
            let (chain, end) =
                (new_chain_name(0, owner), Point { unix_ms: end_ms, ..Point::default() });
            let catalog = Catalog::of(vec![segment_name(&chain, 0, end, LogCursor::default())]);
            let mut retention = three_hours();
            retention.is_own.extend(answer.map(|answer| (chain, answer)));
            let foreign = retention.foreign_chains(&catalog, &current);
            assert_eq!(foreign.is_empty(), is_pruned, "{owner:?} {end_ms} {answer:?}");
        }
    }
}
