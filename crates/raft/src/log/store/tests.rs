//! Runs openraft's conformance suite on the real and on the simulated disk. Further tests cover what the suite does
//! not: reopening, entries that are not cached, hooks and retention.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::EntryPayload;
use openraft::storage::{
    EntryResponder, RaftLogReader, RaftSnapshotBuilder, RaftStateMachine, Snapshot, SnapshotMeta,
};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::vote::leader_id_adv::LeaderId;
use quorate_base::limits::LOG_READ_BYTES_MAX;
use quorate_wal::sim::{Loss, SimDisk};
use quorate_wal::{FORMAT_MAX, Identity, Options};

use super::*;
use crate::log::PurgePoint;
use crate::types::ProposalBytes;

const IDENTITY: Identity = Identity { cluster_id: 0xc1, member_id: 0xa1 };

/// The simplest state machine that the suite accepts.
#[derive(Default)]
struct Machine {
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Arc<Mutex<Option<SnapshotMetaOf<TypeConfig>>>>,
}

struct Builder(SnapshotMetaOf<TypeConfig>, Arc<Mutex<Option<SnapshotMetaOf<TypeConfig>>>>);

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, ()>, io::Error> {
        *self.1.lock() = Some(self.0.clone());
        Ok(Snapshot { meta: self.0.clone(), snapshot: () })
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = ();
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta =
            SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        Builder(meta, Arc::clone(&self.snapshot))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        (): (),
    ) -> Result<(), io::Error> {
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        *self.snapshot.lock() = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, ()>>, io::Error> {
        Ok(self.snapshot.lock().clone().map(|meta| Snapshot { meta, snapshot: () }))
    }
}

fn small(mut options: Options, format: u32) -> Options {
    options.segment_bytes = 16 * 1024;
    options.format = format;
    options
}

/// Builds stores on the real disk, with the given log format.
struct OnRealDisk(u32);

impl StoreBuilder<TypeConfig, LogStore, Machine, tempfile::TempDir> for OnRealDisk {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, Machine), openraft::StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::at(dir.path(), IDENTITY).unwrap();
        Ok((dir, LogStore::open(small(options, self.0)).unwrap(), Machine::default()))
    }
}

/// Builds stores on a simulated disk, with the given log format.
struct OnSimDisk(u32);

impl StoreBuilder<TypeConfig, LogStore, Machine> for OnSimDisk {
    async fn build(&self) -> Result<((), LogStore, Machine), openraft::StorageError<TypeConfig>> {
        let options = Options::on(Arc::new(SimDisk::new()), IDENTITY);
        // Without a cache, every durable entry is read from the segments.
        let store = LogStore::open_with_cache(small(options, self.0), 0).unwrap();
        Ok(((), store, Machine::default()))
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn openraft_suite_on_real_disk() {
    for format in 1..=FORMAT_MAX {
        Suite::test_all(OnRealDisk(format)).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn openraft_suite_without_cache() {
    for format in 1..=FORMAT_MAX {
        Suite::test_all(OnSimDisk(format)).await.unwrap();
    }
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term: Term(term), node_id: 1 }, index)
}

fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let proposal = Bytes::from(vec![index as u8; bytes]);
    Entry { log_id: log_id(term, index), payload: EntryPayload::Normal(ProposalBytes(proposal)) }
}

async fn append(store: &mut LogStore, entries: Vec<Entry>) {
    let (sender, receiver) = TypeConfig::oneshot();
    store.append(entries, IOFlushed::signal(sender)).await.unwrap();
    receiver.await.unwrap().unwrap();
}

fn open(disk: &SimDisk, ring_bytes: usize) -> LogStore {
    let options = Options::on(Arc::new(disk.clone()), IDENTITY);
    LogStore::open_with_cache(small(options, 1), ring_bytes).unwrap()
}

/// Every read method returns uncached entries correctly: across many segments of all formats, after a truncation, and
/// after a restart.
#[tokio::test]
async fn uncached_entries_are_read_from_disk() {
    let disk = SimDisk::new();
    let mut store = open(&disk, 2000);
    let mut expected: Vec<Entry> = (0..300).map(|index| entry(1, index, 300)).collect();
    for chunk in expected.chunks(7) {
        append(&mut store, chunk.to_vec()).await;
    }
    store.truncate_after(Some(log_id(1, 149))).await.unwrap();
    expected.truncate(150);
    store.use_format(FORMAT_MAX);
    let rest: Vec<Entry> = (150..400).map(|index| entry(2, index, 300)).collect();
    append(&mut store, rest.clone()).await;
    expected.extend(rest);
    for _ in 0..2 {
        assert_eq!(store.try_get_log_entries(..).await.unwrap(), expected);
        assert_eq!(store.try_get_log_entries(140..=160).await.unwrap(), expected[140..=160]);
        let streamed: Vec<Entry> = store.clone().into_entries(10..390).try_collect().await.unwrap();
        assert_eq!(streamed, expected[10..390]);
        let buffered: Vec<Entry> =
            store.entries_stream(149..151).await.try_collect().await.unwrap();
        assert_eq!(buffered, [entry(1, 149, 0), entry(2, 150, 0)], "openraft gets no proposals");
        let keys = store.get_key_log_ids(log_id(1, 0)..=log_id(2, 399)).await.unwrap();
        assert_eq!(keys, [log_id(1, 149), log_id(2, 399)]);
        drop(store);
        store = open(&disk, 2000);
    }
}

/// Regression: every member kept 16 MiB of small entries that no follower needed.
#[tokio::test]
async fn cache_keeps_few_small_entries_and_more_bytes_of_large_ones() {
    for (bytes, count, cached) in [(10_000, 300, 90..110), (100_000, 50, 32..33)] {
        let mut store = open(&SimDisk::new(), 16 * 1024 * 1024);
        append(&mut store, (0..count).map(|index| entry(1, index, bytes)).collect()).await;
        let mut cache = store.inner.cache.lock();
        cache.evict(0);
        assert_eq!(cache.first_cached(), 0, "entries that are not durable stay");
        cache.evict(count);
        assert!(cached.contains(&(count - cache.first_cached())), "of {bytes} bytes");
    }
}

/// A limited read returns a prefix of about 1 MiB. It returns a single entry if that entry is larger, and nothing if
/// the first entry is missing.
#[tokio::test]
async fn limited_read_returns_a_prefix() {
    let mut store = open(&SimDisk::new(), 64 * 1024 * 1024);
    let large = LOG_READ_BYTES_MAX / 2;
    append(&mut store, (0..8).map(|index| entry(1, index, large)).collect()).await;
    append(&mut store, vec![entry(1, 8, 3 * LOG_READ_BYTES_MAX)]).await;
    for window in [usize::MAX, 0] {
        store.inner.cache.lock().set_bytes_max(window);
        store.inner.cache.lock().evict(9);
        assert_eq!(store.limited_get_log_entries(0, 9).await.unwrap().len(), 2);
        assert_eq!(store.limited_get_log_entries(8, 9).await.unwrap().len(), 1);
        assert_eq!(store.limited_get_log_entries(3, 3).await.unwrap().len(), 0);
    }
    store.purge(log_id(1, 3)).await.unwrap();
    assert_eq!(store.limited_get_log_entries(3, 6).await.unwrap().len(), 0);
    assert_eq!(store.limited_get_log_entries(4, 6).await.unwrap().len(), 2);
}

/// The vote is durable when `save_vote` returns, and so is a committed log id that was saved before it.
#[tokio::test]
async fn vote_and_bounds_survive_power_loss() {
    let disk = SimDisk::new();
    let mut store = open(&disk, 0);
    append(&mut store, (0..200).map(|index| entry(0, index, 300)).collect()).await;
    store.purge(log_id(0, 120)).await.unwrap();
    store.save_committed(Some(log_id(0, 150))).await.unwrap();
    let vote = Vote { leader_id: LeaderId { term: Term(0), node_id: 0 }, committed: true };
    store.save_vote(&vote).await.unwrap();
    store.save_committed(Some(log_id(0, 160))).await.unwrap();
    let disk = disk.after_crash(Loss::Everything, &mut fastrand::Rng::with_seed(1));
    let mut store = open(&disk, 0);
    assert_eq!(store.read_vote().await.unwrap(), Some(vote));
    assert_eq!(store.read_committed().await.unwrap(), Some(log_id(0, 150)));
    let state = store.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(log_id(0, 120)));
    assert_eq!(state.last_log_id, Some(log_id(0, 199)));
    assert_eq!(store.first_index(), Some(121));
    assert_eq!(store.durable_index(), Some(199));
}

/// The hook is called with a new membership before `append` returns, and with the previous membership after a
/// truncation.
#[tokio::test]
async fn membership_hook_follows_the_log() {
    let mut store = open(&SimDisk::new(), 0);
    let reported = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&reported);
    store.set_membership_hook(Box::new(move |stored| {
        sink.lock().push(stored.log_id().map(|log_id| log_id.index));
    }));
    let membership = |index| {
        let nodes = std::collections::BTreeMap::from([(1, Default::default())]);
        let membership = codec::MembershipConfig::new(vec![[1].into()], nodes).unwrap();
        Entry { log_id: log_id(1, index), payload: EntryPayload::Membership(membership) }
    };
    append(&mut store, vec![membership(0), entry(1, 1, 10), membership(2)]).await;
    store.truncate_after(Some(log_id(1, 1))).await.unwrap();
    store.truncate_after(None).await.unwrap();
    assert_eq!(*reported.lock(), [Some(0), Some(2), Some(0), None]);
}

/// Regression: the membership of a snapshot was never in the log, so a truncation reverted to an older membership.
#[tokio::test]
async fn truncation_keeps_snapshot_membership() {
    let disk = SimDisk::new();
    let mut store = open(&disk, 0);
    let reported = Arc::new(Mutex::new(None));
    let sink = Arc::clone(&reported);
    store.set_membership_hook(Box::new(move |stored| {
        *sink.lock() = stored.log_id().map(|log_id| log_id.index);
    }));
    let of = |member: u64| {
        let nodes = std::collections::BTreeMap::from([(member, Default::default())]);
        codec::MembershipConfig::new(vec![[member].into()], nodes).unwrap()
    };
    let old = EntryPayload::Membership(of(1));
    append(&mut store, vec![entry(1, 0, 10), Entry { log_id: log_id(1, 1), payload: old }]).await;
    let new = StoredMembership::new(Some(log_id(1, 90)), of(2));
    store.adopt_state(&new, Lineage::of(Some(log_id(1, 100))));
    store.purge(log_id(1, 100)).await.unwrap();
    append(&mut store, vec![entry(1, 101, 10), entry(1, 102, 10)]).await;
    store.truncate_after(Some(log_id(1, 101))).await.unwrap();
    assert_eq!((*reported.lock(), store.membership()), (Some(90), Some(new.clone())));
    drop(store);
    // The membership comes from the state, not from the log.
    let store = open(&disk, 0);
    store.adopt_state(&new, Lineage::of(Some(log_id(1, 100))));
    assert_eq!(store.membership(), Some(new));
}

/// Where `store` finds a fork from a member that has `committed` that entry.
fn fork_index(store: &LogStore, committed: LogId) -> Option<u64> {
    let claim = Claim { committed: Some(committed), ..Claim::default() };
    Some(store.contradiction(&claim, [].into_iter())?.index)
}

#[tokio::test]
async fn lineage_outlives_purges_restarts_and_snapshots() {
    let nodes = std::collections::BTreeMap::from([(1, Default::default())]);
    let membership = codec::MembershipConfig::new(vec![[1].into()], nodes).unwrap();
    let membership = StoredMembership::new(None, membership);
    let starts = vec![log_id(1, 0), log_id(3, 5)];
    let disk = SimDisk::new();
    let mut store = open(&disk, 0);
    append(&mut store, (0..10).map(|index| entry(1 + index / 5 * 2, index, 10)).collect()).await;
    store.save_committed(Some(log_id(3, 8))).await.unwrap();
    store.purge(log_id(3, 7)).await.unwrap();
    assert_eq!([1, 2].map(|term| fork_index(&store, log_id(term, 4))), [None, Some(4)]);
    store.flush().await.unwrap();
    drop(store);

    let mut store = open(&disk, 0);
    store.adopt_state(&membership, Lineage::new(starts.clone(), 8).unwrap());
    assert_eq!(store.claim().lineage, Lineage::new(starts.clone(), 9).unwrap());

    // The snapshot has another entry 9 than the log, which is purged only after the installation.
    let installed = Lineage::new([starts, vec![log_id(4, 9)]].concat(), 20).unwrap();
    store.adopt_state(&membership, installed.clone());
    assert_eq!([4, 3].map(|term| fork_index(&store, log_id(term, 9))), [None, Some(9)]);
    store.purge(log_id(4, 20)).await.unwrap();
    assert_eq!(store.claim().lineage, installed);
    assert_eq!(store.id_at(6), Some(log_id(3, 6)));
}

/// Regression: a leader whose disk was restored from an old copy overwrote newer data with its snapshot. Its commit
/// index also stayed in effect after that leader had stopped.
#[tokio::test]
async fn leader_without_committed_entries_is_noticed() {
    let mut store = open(&SimDisk::new(), 1 << 20);
    append(&mut store, (0..10).map(|index| entry(1, index, 10)).collect()).await;
    let membership = |term, index| {
        let nodes = std::collections::BTreeMap::from([(1, Default::default())]);
        let membership = codec::MembershipConfig::new(vec![[1].into()], nodes).unwrap();
        StoredMembership::new(Some(log_id(term, index)), membership)
    };
    store.adopt_state(&membership(1, 5), Lineage::of(Some(log_id(1, 8))));
    assert_eq!(store.committed(), Some(log_id(1, 8)), "the state contains entry 8");
    assert_eq!(fork_index(&store, log_id(2, 7)), Some(7));
    assert_eq!(fork_index(&store, log_id(1, 4)), None);
    let has_committed = |prev, last: Option<LogId>| {
        store.is_committed_at_leader(&AppendEntriesRequest {
            vote: Vote { leader_id: LeaderId { term: Term(2), node_id: 2 }, committed: true },
            prev_log_id: prev,
            entries: last
                .map(|last| entry(last.leader_id.term.0, last.index, 10))
                .into_iter()
                .collect(),
            leader_commit: Some(log_id(2, 100)),
        })
    };
    assert!(!has_committed(Some(log_id(2, 100)), None), "this log does not contain entry 100");
    assert!(!has_committed(Some(log_id(1, 3)), None));
    assert!(!has_committed(Some(log_id(2, 9)), Some(log_id(2, 10))));
    assert!(has_committed(Some(log_id(1, 9)), None));
    assert!(has_committed(Some(log_id(1, 7)), Some(log_id(1, 8))));
}

/// Regression: a sole voter had added a learner right before it was killed. Its log did not yet record that change as
/// committed. Restarted from a copy of that disk, the member failed to detect that the disk was old, and served stale
/// data. An old copy without any committed entry also went undetected: the member followed the cluster, but had
/// forgotten which entries it had acknowledged.
#[tokio::test]
async fn sole_voter_may_have_uncommitted_learners() {
    let membership = |index, voters: &[u64], members: &[u64]| {
        let nodes = members.iter().map(|id| (*id, Default::default()));
        let nodes = nodes.collect::<std::collections::BTreeMap<_, _>>();
        let voters = vec![voters.iter().copied().collect()];
        let payload =
            EntryPayload::Membership(codec::MembershipConfig::new(voters, nodes).unwrap());
        Entry { log_id: log_id(1, index), payload }
    };
    let mut store = open(&SimDisk::new(), 1 << 20);
    append(&mut store, vec![membership(0, &[1], &[1])]).await;
    assert!(
        store.is_sole_voter(1) && !store.is_sole_voter(2),
        "it needs no other member to commit"
    );
    store.save_committed(Some(log_id(1, 0))).await.unwrap();
    assert!(store.is_sole_voter(1));
    append(&mut store, vec![membership(1, &[1], &[1, 2])]).await;
    assert!(store.is_sole_voter(1));
    append(&mut store, vec![membership(2, &[1, 2], &[1, 2]), membership(3, &[1], &[1])]).await;
    assert!(!store.is_sole_voter(1), "member 2 may vote until entry 3 is committed");
    store.save_committed(Some(log_id(1, 3))).await.unwrap();
    assert!(store.is_sole_voter(1));
}

/// A log stays marked as stale until the cluster is forced to continue with it alone.
#[tokio::test]
async fn stale_mark_survives_restart() {
    let disk = SimDisk::new();
    let mut store = open(&disk, 0);
    let vote = Vote { leader_id: LeaderId { term: Term(3), node_id: 1 }, committed: true };
    store.save_vote(&vote).await.unwrap();
    assert!(!store.is_stale());
    store.mark_stale().await.unwrap();
    drop(store);
    let mut store = open(&disk, 0);
    assert!(store.is_stale() && !store.is_forced_new_cluster());
    assert_eq!(store.saved_vote(), Some(vote));
    store.set_forced_new_cluster();
    store.save_vote(&vote).await.unwrap();
    drop(store);
    let store = open(&disk, 0);
    assert!(!store.is_stale() && store.is_forced_new_cluster());
}

#[tokio::test]
async fn force_flag_is_kept_with_later_votes() {
    let disk = SimDisk::new();
    let mut store = open(&disk, 0);
    let vote = Vote { leader_id: LeaderId { term: Term(3), node_id: 1 }, committed: true };
    store.record_force_flag(true).await.unwrap();
    store.save_vote(&vote).await.unwrap();
    drop(store);
    let store = open(&disk, 0);
    assert!(store.had_force_flag());
    store.record_force_flag(false).await.unwrap();
    drop(store);
    let store = open(&disk, 0);
    assert!(!store.had_force_flag());
    assert_eq!(store.saved_vote(), Some(vote));
}

#[test]
fn follower_behind_purge_point_needs_snapshot() {
    let purge_point = PurgePoint::default();
    assert!(!purge_point.needs_snapshot(0));
    purge_point.raise(7);
    assert!(purge_point.needs_snapshot(6) && !purge_point.needs_snapshot(7));
}

/// The purge index respects the limits for entries and bytes.
#[tokio::test]
async fn purge_index_keeps_entries_and_bytes() {
    let mut store = open(&SimDisk::new(), 0);
    assert_eq!(store.purge_index_keeping(0, 0), None);
    append(&mut store, (0..1000).map(|index| entry(1, index, 1000)).collect()).await;
    assert_eq!(store.purge_index_keeping(1000, u64::MAX), None);
    assert_eq!(store.purge_index_keeping(10, u64::MAX), Some(989));
    assert_eq!(store.purge_index_keeping(0, u64::MAX), Some(999));
    let before = store.retained_bytes();
    let index = store.purge_index_keeping(1000, 500_000).unwrap();
    // Record headers count as well. They take up a quarter of these small segments.
    assert!((600..700).contains(&index), "{index}");
    store.purge(log_id(1, index)).await.unwrap();
    store.flush().await.unwrap();
    assert!(store.retained_bytes() <= 500_000 && before > 1_000_000);
    assert_eq!(store.purge_index_keeping(1000, 500_000), None);
}

/// The durable index does not cover entries that are only queued.
#[tokio::test]
async fn durable_index_follows_the_flush() {
    let mut store = open(&SimDisk::new(), 0);
    assert_eq!(store.durable_index(), None);
    let (sender, receiver) = TypeConfig::oneshot();
    store.append(vec![entry(1, 0, 10), entry(1, 1, 10)], IOFlushed::signal(sender)).await.unwrap();
    store.wait_durable(1).await.unwrap();
    receiver.await.unwrap().unwrap();
    assert_eq!(store.durable_index(), Some(1));
    store.truncate_after(Some(log_id(1, 0))).await.unwrap();
    assert_eq!(store.durable_index(), Some(0));
}

/// After a failed flush, all pending and later operations fail.
#[tokio::test]
async fn failed_flush_ends_the_log() {
    let disk = SimDisk::new();
    let mut store = open(&disk, 0);
    append(&mut store, vec![entry(1, 0, 10)]).await;
    let mut last = 0;
    loop {
        last += 1;
        disk.fail_flush_at(disk.operations() + 1);
        let (sender, receiver) = TypeConfig::oneshot();
        store.append(vec![entry(1, last, 10)], IOFlushed::signal(sender)).await.unwrap();
        // Another thread flushes spare segments. The injected failure may hit that thread's flush instead.
        if receiver.await.unwrap().is_err() {
            break;
        }
    }
    assert!(store.save_vote(&Vote::default_for_test()).await.is_err());
    assert!(store.wait_durable(last).await.is_err());
    assert!(store.failed().is_some());
    assert_eq!(store.durable_index(), Some(last - 1));
}

trait DefaultForTest {
    fn default_for_test() -> Self;
}

impl DefaultForTest for Vote {
    fn default_for_test() -> Self {
        Self { leader_id: LeaderId { term: Term(1), node_id: 1 }, committed: false }
    }
}

#[derive(Default)]
struct Flushes(std::sync::atomic::AtomicU64);

impl wal::WalObserver for Flushes {
    fn flushed(&self, _: wal::FlushStats) {
        self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    }
}

/// `cargo test --release log_benchmark -- --ignored --nocapture`: producers append entries of 300 bytes and wait for
/// each flush, on the disk with `TMPDIR`.
#[tokio::test]
#[ignore = "a measurement, not a test"]
#[expect(clippy::print_stdout, clippy::disallowed_methods, reason = "a measurement")]
async fn manual_log_benchmark() {
    for (producers, together) in [(1, 1), (64, 1), (8, 64)] {
        let dir = tempfile::tempdir().unwrap();
        let flushes = Arc::new(Flushes::default());
        let mut options = Options::at(dir.path(), IDENTITY).unwrap();
        options.observer = Arc::clone(&flushes) as Arc<dyn wal::WalObserver>;
        let store = LogStore::open(options).unwrap();
        let entries = if producers == 1 { 10_000 } else { 400_000 };
        let next = Arc::new(tokio::sync::Mutex::new((store, 0)));
        let started = std::time::Instant::now();
        let cpu_started = cpu_seconds();
        let produce = |_| {
            let next = Arc::clone(&next);
            async move {
                loop {
                    let (sender, receiver) = TypeConfig::oneshot();
                    {
                        let mut next = next.lock().await;
                        let first = next.1;
                        let end = next.1 + together;
                        if first >= entries {
                            return;
                        }
                        next.1 = end;
                        let batch = (first..end).map(|index| entry(1, index, 300));
                        next.0.append(batch, IOFlushed::signal(sender)).await.unwrap();
                    }
                    receiver.await.unwrap().unwrap();
                }
            }
        };
        let all = stream::iter((0..producers).map(produce));
        all.buffer_unordered(producers).collect::<Vec<()>>().await;
        println!(
            "{producers} producers of {together}: {:.0} entries a second, {:.2} us CPU each (all \
             threads), {} flushes",
            entries as f64 / started.elapsed().as_secs_f64(),
            (cpu_seconds() - cpu_started) * 1e6 / entries as f64,
            flushes.0.load(std::sync::atomic::Ordering::Relaxed),
        );
    }
}

/// User and system time of this process, with a resolution of 10 ms.
fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    (fields[11].parse::<f64>().unwrap() + fields[12].parse::<f64>().unwrap()) / 100.0
}
