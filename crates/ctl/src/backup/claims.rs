//! Records whose the periodic snapshots are, and selects those that `--keep` deletes.
//!
//! A snapshot's name has only a time, which scripts rely on. So before a snapshot gets its name, an empty object claims
//! that name for a *series*, the snapshots of one cluster, and gives it a number in the series.
//!
//! The claim is an object of its own because `--keep` must know a snapshot's owner without a private key. A snapshot
//! without a claim is never deleted.
//!
//! **Invariant:** a snapshot is deleted only for later ones of its own series, and no clock decides which are later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_proto::etcdserverpb::StatusRequest;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Code;

use super::args::RunArgs;
use super::catalog::{Catalog, Snapshot};
use super::labels::{CLAIMS, Claim, Id};
use super::owner::Cluster;
use super::store::{Store, blocking};
use crate::client::Repeat;
use crate::error::Error;
use crate::keys::time::Time;
use crate::snapshot::download::Verified;
use crate::terminal::paint::counted;

/// Saving fails once this many names were taken.
const ATTEMPTS_MAX: usize = 30;

/// A claim without a snapshot is deleted after this many later claims. Until then, its upload may still be running.
const PENDING_MAX: u64 = 8;

impl Claim {
    /// Claims a name for a snapshot that was begun at `begun`.
    pub(super) async fn make(
        args: &RunArgs,
        store: &Store,
        snapshot: &Verified,
        begun: Time,
    ) -> Result<Claim, Error> {
        let mut claim = Claim::next_in_series(args, store, snapshot).await?;
        let mut time = begun;
        for _ in 0..ATTEMPTS_MAX {
            claim.unix_ms = time.unix_ms / 1000 * 1000;
            let store = store.clone();
            if blocking(move || claim.reserve(&store)).await? {
                return Ok(claim);
            }
            // Add jitter, because two processes that claim a name at once may both withdraw.
            tokio::time::sleep(Duration::from_millis(fastrand::u64(200..1000))).await;
            time = Time::now();
        }
        Err(Error::General(format!("{} already has a snapshot of {time}", store.location)))
    }

    /// Continues the cluster's series, or starts one.
    async fn next_in_series(
        args: &RunArgs,
        store: &Store,
        snapshot: &Verified,
    ) -> Result<Claim, Error> {
        use Code::{FailedPrecondition, PermissionDenied, Unimplemented};
        let listed = store.clone();
        let catalog = blocking(move || Catalog::read_newest(&listed)).await?;
        catalog.check_encryption(store)?;
        let status =
            snapshot.source.call(Repeat::Safe, &StatusRequest {}, |session, request| async move {
                MaintenanceClient::new(session.channel).status(request).await
            });
        let mut next = Claim {
            cluster_id: snapshot.cluster_id,
            revision: snapshot.status.store_revision.cast_unsigned(),
            saved_ms: Time::now().unix_ms,
            ..Claim::default()
        };
        let ends: BTreeMap<u64, &Claim> =
            catalog.claims.iter().map(|claim| (claim.series, claim)).collect();
        next.series = match Cluster::ask(&snapshot.source).await {
            // Without a log, only another cluster id or a higher revision identifies another cluster.
            Err(Error::Rpc(it))
                if matches!(it.code(), Unimplemented | FailedPrecondition | PermissionDenied) =>
            {
                let own = ends.values().filter(|end| {
                    end.history() == Id::UNOWNED
                        && end.cluster_id == next.cluster_id
                        && end.revision <= next.revision
                });
                let closest = own.max_by_key(|end| (end.revision, end.number));
                closest.map_or_else(|| fastrand::u32(..).into(), |end| end.series)
            }
            cluster => {
                let cluster = cluster?;
                (next.cursor, next.saved_ms) = (cluster.cursor, cluster.now.unix_ms);
                next.store_bytes = status.await?.db_size.cast_unsigned();
                next.written_ms =
                    cluster.written_ms(snapshot.status.store_revision).await.unwrap_or(0);
                cluster.claim_history(args, store, &catalog).await?.history().0.into()
            }
        };
        next.number = ends.get(&next.series).map_or(0, |end| end.number + 1);
        Ok(next)
    }

    /// Stores the claim, and withdraws it if the name is taken. Of two concurrent claims, at least one sees the other.
    fn reserve(&self, store: &Store) -> Result<bool, Error> {
        let rivals = || {
            Ok::<_, Error>(
                Claim::read_all(store)?.iter().filter(|it| it.unix_ms == self.unix_ms).count(),
            )
        };
        if rivals()? > 0
            || Catalog::read_snapshots(store)?.iter().any(|it| it.unix_ms == self.unix_ms)
        {
            return Ok(false);
        }
        store.create_empty(&self.name())?;
        let is_alone = rivals()? <= 1;
        if !is_alone {
            store.delete(vec![self.name()])?;
        }
        Ok(is_alone)
    }

    /// Deletes the earlier snapshots of the series, so that `keep` remain with this one.
    pub(super) fn delete_earlier(&self, store: &Store, keep: usize) -> Result<(), Error> {
        let snapshots = Catalog::read_snapshots(store)?;
        let (own, others): (Vec<_>, Vec<_>) =
            Claim::read_all(store)?.into_iter().partition(|it| it.series == self.series);
        let contested: BTreeSet<u64> = others.iter().map(|it| it.unix_ms).collect();
        let mut unclaimed: Vec<&Snapshot> = snapshots.iter().collect();
        let (mut kept, mut old_snapshots, mut old_claims) = (1, Vec::new(), Vec::new());
        for claim in own.iter().rev().filter(|it| !contested.contains(&it.unix_ms)) {
            let position = unclaimed.iter().rposition(|it| it.unix_ms == claim.unix_ms);
            match position.map(|position| unclaimed.remove(position)) {
                _ if claim.order() >= self.order() => {}
                Some(_) if kept < keep => kept += 1,
                None if self.number - claim.number < PENDING_MAX => {}
                snapshot => {
                    old_snapshots.extend(snapshot.map(|it| it.name.clone()));
                    old_claims.push(claim.name());
                }
            }
        }
        if let Some(last) = unclaimed.last().filter(|_| snapshots.len() > keep) {
            eprintln!(
                "Warning: --keep does not apply to {} of another cluster or an earlier release, up to {}/{}. Delete \
                 what you no longer need",
                counted(unclaimed.len(), "snapshot"),
                store.location,
                last.name
            );
        }
        // Delete the claims last, because a snapshot without one would stay forever.
        store.delete(old_snapshots)?;
        store.delete(old_claims)
    }

    /// All claims, with those of each series in order.
    fn read_all(store: &Store) -> Result<Vec<Claim>, Error> {
        Ok(Catalog::of(store.list(CLAIMS)?.into_keys()).claims)
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::snapshot_name;
    use super::super::store::tests::empty_store;
    use super::*;

    fn claim(series: u64, number: u64, second: u64) -> Claim {
        Claim { series, number, unix_ms: second * 1000, ..Claim::default() }
    }

    fn save(store: &Store, claim: Claim) -> Claim {
        assert!(claim.reserve(store).unwrap());
        store.create_empty(&snapshot_name(claim.unix_ms)).unwrap();
        claim
    }

    fn seconds(store: &Store) -> Vec<u64> {
        Catalog::read_snapshots(store).unwrap().iter().map(|it| it.unix_ms / 1000).collect()
    }

    /// Regression: snapshots were deleted in the order of their times, so those of a fast clock displaced newer ones.
    #[test]
    fn the_new_snapshot_and_the_newest_others_are_kept() {
        let (_dir, store) = empty_store();
        save(&store, claim(1, 0, 4_000_000_000));
        let previous = save(&store, claim(1, 1, 20));
        let saved = save(&store, claim(1, 2, 10));
        saved.delete_earlier(&store, 2).unwrap();
        assert_eq!(seconds(&store), [10, 20]);
        previous.delete_earlier(&store, 1).unwrap();
        assert_eq!(seconds(&store), [10, 20], "a slower process keeps the later snapshot");
        saved.delete_earlier(&store, 0).unwrap();
        assert_eq!(seconds(&store), [10]);
        assert_eq!(Claim::read_all(&store).unwrap(), [saved]);
    }

    #[test]
    fn snapshots_of_other_or_unknown_owners_are_neither_replaced_nor_deleted() {
        let (_dir, store) = empty_store();
        store.create_empty(&snapshot_name(1000)).unwrap();
        save(&store, claim(2, 0, 2));
        assert!(claim(2, 1, 3).reserve(&store).unwrap());
        for second in 1..=3 {
            assert!(!claim(1, 0, second).reserve(&store).unwrap());
        }
        // A process was killed before it could withdraw its claim.
        store.create_empty(&claim(1, 0, 2).name()).unwrap();
        save(&store, claim(1, 1, 4)).delete_earlier(&store, 1).unwrap();
        assert_eq!(seconds(&store), [1, 2, 4]);
    }

    #[test]
    fn failed_uploads_displace_no_snapshot_and_their_claims_expire() {
        let (_dir, store) = empty_store();
        save(&store, claim(1, 0, 0));
        for number in 1..12 {
            assert!(claim(1, number, number).reserve(&store).unwrap());
        }
        save(&store, claim(1, 12, 12)).delete_earlier(&store, 2).unwrap();
        assert_eq!(seconds(&store), [0, 12]);
        assert_eq!(Claim::read_all(&store).unwrap().len() as u64, 1 + PENDING_MAX);
    }
}
