//! Read rounds: make linearizable reads wait until this member's state is current.
//!
//! A round asks the leader for its commit index as of some moment after the round began (Raft dissertation, section
//! 6.4). Once this member has applied that index, its state is current for all reads that arrived before the round
//! began.
//!
//! Reads that arrive while no round may begin share the next one; see `pipeline`. A round serves the reads of all
//! worker threads, so a thousand reads cost as much as one.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use quorate_raft::Node;
use quorate_tasks::{self as tasks, clock};
use tokio::sync::{Notify, oneshot};

use crate::OperationCounts;
use crate::error::{Error, ReadIndexError};
use crate::pipeline::{Pacer, Slot};
use crate::worker::{ReadResult, ReadSender, Worker, WorkerMessage};

/// The delay before a failed request for a read index is repeated.
const READ_RETRY: Duration = Duration::from_millis(50);

/// If a request for a read index has no response after this time, it is repeated even though it may still succeed. etcd
/// does the same.
const READ_ATTEMPT_INTERVAL: Duration = Duration::from_millis(500);

/// Reads that wait for the next round.
pub(crate) struct ReadRounds {
    workers: Vec<Arc<Worker>>,
    /// The waiting reads, indexed by worker thread.
    waiting: Vec<Mutex<Vec<ReadSender>>>,
    /// Requests of other members, which only need the index.
    peers: Mutex<Vec<oneshot::Sender<u64>>>,
    queued: Notify,
    counts: Arc<OperationCounts>,
}

/// The reads of one round.
#[derive(Default)]
struct Round {
    /// By worker thread.
    reads: Vec<Vec<ReadSender>>,
    peers: Vec<oneshot::Sender<u64>>,
}

/// Why a request for a read index is repeated.
enum Retry {
    Failed,
    /// The request is slow, or the leader has changed.
    Unanswered,
}

impl ReadRounds {
    pub(crate) fn new(workers: Vec<Arc<Worker>>, counts: Arc<OperationCounts>) -> Arc<ReadRounds> {
        let waiting = workers.iter().map(|_| Mutex::default()).collect();
        Arc::new(ReadRounds {
            workers,
            waiting,
            peers: Mutex::default(),
            queued: Notify::new(),
            counts,
        })
    }

    /// Waits until this member's state is current, for a read of worker thread `worker`.
    pub(crate) async fn wait_current(&self, node: &Node, worker: usize) -> Result<(), Error> {
        if node.can_read_locally() {
            return Ok(());
        }
        let result = match self.add_read(worker).await {
            Ok(result) => result.map_err(Error::from),
            Err(_) => Err(Error::Stopped),
        };
        if result.is_err() {
            self.counts.read_indexes_failed.fetch_add(1, Relaxed);
        }
        result
    }

    /// Adds a read of worker thread `worker` to the next round.
    pub(crate) fn add_read(&self, worker: usize) -> oneshot::Receiver<ReadResult> {
        self.add(&self.waiting[worker])
    }

    /// Adds a request of another member to the next round.
    pub(crate) fn add_peer(&self) -> oneshot::Receiver<u64> {
        self.add(&self.peers)
    }

    fn add<T>(&self, waiting: &Mutex<Vec<oneshot::Sender<T>>>) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        let is_first = {
            let mut waiting = waiting.lock();
            waiting.push(sender);
            waiting.len() == 1
        };
        // A round takes all waiting reads, so only the first read has to wake the task.
        if is_first {
            self.queued.notify_one();
        }
        receiver
    }

    /// Takes all waiting reads; `None` if there are none.
    fn take_round(&self) -> Option<Round> {
        let reads: Vec<_> =
            self.waiting.iter().map(|reads| mem::take(&mut *reads.lock())).collect();
        let peers = mem::take(&mut *self.peers.lock());
        let is_empty = peers.is_empty() && reads.iter().all(Vec::is_empty);
        (!is_empty).then_some(Round { reads, peers })
    }

    /// Runs rounds forever. Reads fail if their round takes longer than `timeout`.
    pub(crate) async fn run(self: Arc<Self>, node: Arc<Node>, timeout: Duration) {
        let mut pacer = Pacer::default();
        loop {
            self.queued.notified().await;
            pacer.ready(&node).await;
            let Some(round) = self.take_round() else { continue };
            let deadline = clock::now() + timeout;
            let reads: usize = round.reads.iter().map(Vec::len).sum();
            self.counts.read_rounds.fetch_add(1, Relaxed);
            self.counts.reads_in_rounds.fetch_add(reads as u64, Relaxed);
            let rounds = Arc::clone(&self);
            let node = Arc::clone(&node);
            let slot = pacer.begin();
            tasks::spawn("read-round", async move {
                let result = rounds.run_round(&node, slot, round.peers, deadline).await;
                rounds.notify(round.reads, result);
            });
        }
    }

    /// Gets a read index, sends it to `peers`, and waits until it is applied here.
    async fn run_round(
        &self,
        node: &Node,
        slot: Slot,
        peers: Vec<oneshot::Sender<u64>>,
        deadline: Instant,
    ) -> ReadResult {
        let mut leader = node.leader_term();
        // As in etcd, reads also time out if there is no leader. Clients can fail faster by setting the `hasleader`
        // metadata key.
        let mut index = self.request_index(node, deadline).await.ok_or(ReadIndexError::Timeout)?;
        // The next round may begin while this one waits for entries to be applied.
        drop(slot);
        for peer in peers {
            // The receiver is gone if the other member gave up.
            peer.send(index).ok();
        }
        while node.applied_index() < index {
            let mut applied = node.watch_applied();
            let mut leadership = node.watch_leadership();
            if node.leader_term() != leader {
                // The index may name an entry that the new leader lacks, and its log may never get that long.
                leader = node.leader_term();
                index = index
                    .min(self.request_index(node, deadline).await.ok_or(ReadIndexError::Timeout)?);
                continue;
            }
            tokio::select! {
                biased;
                reached = applied.wait_for(|at| *at >= index) => drop(reached.map_err(|_| ReadIndexError::Stopped)?),
                _ = leadership.changed() => {}
                () = tokio::time::sleep_until(deadline.into()) => return Err(ReadIndexError::TimeoutApplied),
            }
        }
        Ok(())
    }

    /// Requests a read index from the leader, retrying until `deadline`. Unlike writes, these requests are always safe
    /// to repeat. If a request is slow, further requests are sent in parallel, and the first index to arrive is used.
    async fn request_index(&self, node: &Node, deadline: Instant) -> Option<u64> {
        let attempt_timeout = deadline.saturating_duration_since(clock::now()) / 3;
        let mut earlier = FuturesUnordered::new();
        while clock::now() < deadline {
            let left = deadline.saturating_duration_since(clock::now());
            let mut attempt = Box::pin(async {
                // The outer timeout is necessary because raft does not respond at all while it waits for the disk.
                let index = node.read_index(attempt_timeout);
                tokio::time::timeout(attempt_timeout, index).await.ok().flatten()
            });
            let retry = tokio::select! {
                biased;
                index = first_of(&mut earlier) => return Some(index),
                index = &mut attempt => match index {
                    Some(index) => return Some(index),
                    None => Retry::Failed,
                },
                // Stop waiting and start the next attempt, which may reach another leader.
                () = node.wait_leader_change(left.min(READ_ATTEMPT_INTERVAL)) => Retry::Unanswered,
            };
            self.counts.slow_read_rounds.fetch_add(1, Relaxed);
            match retry {
                // Keep the attempt, because it may still succeed.
                Retry::Unanswered => earlier.push(attempt),
                // Wait, or an immediate error would make this a busy loop.
                Retry::Failed => {
                    node.wait_leader_change(READ_RETRY).await;
                }
            }
        }
        None
    }

    /// Notifies all reads of a round, with one message per worker thread.
    fn notify(&self, reads: Vec<Vec<ReadSender>>, result: ReadResult) {
        for (worker, reads) in self.workers.iter().zip(reads) {
            if !reads.is_empty() {
                worker.send(WorkerMessage::Reads(reads, result));
            }
        }
    }
}

/// Returns the first index that any of `attempts` yields. Waits forever if they all fail.
async fn first_of(attempts: &mut (impl Stream<Item = Option<u64>> + Unpin)) -> u64 {
    while let Some(index) = attempts.next().await {
        if let Some(index) = index {
            return index;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::watch::{Feed, Hub};

    #[test]
    fn round_serves_only_reads_that_arrived_before_it() {
        let feed = Feed::new(2, 1, 0);
        let (workers, _messages): (Vec<_>, Vec<_>) =
            (0..2).map(|number| Worker::new(number, Hub::new(&feed, number))).unzip();
        let reads = ReadRounds::new(workers, Arc::default());
        assert!(reads.queued.notified().now_or_never().is_none());
        let mut first = reads.add_read(0);
        let mut second = reads.add_read(1);
        assert!(reads.queued.notified().now_or_never().is_some(), "the first read wakes the task");
        let round = reads.take_round().expect("two reads wait");
        assert_eq!(round.reads.iter().map(Vec::len).collect::<Vec<_>>(), [1, 1]);

        let mut late = reads.add_read(1);
        let mut peer = reads.add_peer();
        for read in round.reads.into_iter().flatten() {
            read.send(Ok(())).expect("the read is waiting");
        }
        assert_eq!((first.try_recv(), second.try_recv()), (Ok(Ok(())), Ok(Ok(()))));
        assert!(late.try_recv().is_err(), "a round only serves reads that arrived before it began");

        assert!(
            reads.queued.notified().now_or_never().is_some(),
            "the late reads need another round"
        );
        let next = reads.take_round().expect("a read and a peer wait");
        assert_eq!((next.reads[1].len(), next.peers.len()), (1, 1));
        assert!(peer.try_recv().is_err());
        assert!(reads.take_round().is_none());
    }
}
