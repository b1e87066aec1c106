//! Reads keys for all APIs. Values in memory are read immediately, and values on disk are read on a blocking thread.
//!
//! A read has two phases ([`quorate_state::range`]). First it is planned in bounded steps while the state is locked.
//! Then it fetches the values without the lock, so that a slow disk does not delay applying entries. If a snapshot
//! replaces the state meanwhile, the read starts again.
//!
//! A read reserves memory as its response grows. If a reservation fails, the read drops what it has collected, waits
//! for memory, and starts again. Reads that waited with half a response could deadlock.

use std::sync::Arc;

use quorate_base::memory::Charge;
use quorate_proto::etcdserverpb::{RangeRequest, TxnRequest};
use quorate_state::{
    Access, FetchedPair, KeyRange, OpResult, RangePlan, RangeResult, RequestError, SizeLimit,
    State, TxnOpResult, TxnPlan, TxnRead, TxnResult, txn,
};
use quorate_storage::Backend;
use quorate_tasks as tasks;

use crate::{Client, Error, Reads};

/// The memory that a response needs, as a multiple of the size of its key-value pairs. The pairs may exist twice:
/// they are copied to insert those from disk, into the value cache, or into the message.
const RESPONSE_COPIES: usize = 2;

/// Why a read has to start again.
enum Retry {
    /// A snapshot has replaced the state that the plan refers to.
    Replaced,
    /// The memory for the response could not be reserved.
    NoMemory,
}

impl Retry {
    async fn wait(self, memory: &mut Charge) -> Result<(), Error> {
        match self {
            Retry::Replaced => Ok(()),
            // Boxed to keep the future small.
            Retry::NoMemory => Ok(Box::pin(memory.wait_for_retry()).await?),
        }
    }
}

/// Reserves the memory for a response whose pairs take `bytes`.
fn reserve(memory: &mut Charge, bytes: usize) -> Result<(), Retry> {
    if memory.try_reserve(RESPONSE_COPIES * bytes) { Ok(()) } else { Err(Retry::NoMemory) }
}

/// The part of a range response that is in memory.
enum InMemory {
    /// The complete response.
    Complete(RangeResult),
    /// Positions of the remaining values on disk.
    Partial(Box<RangePlan>),
}

impl Reads {
    /// Executes `request` and returns the result with its revision. The read is linearizable unless
    /// `request.serializable` is set. The memory for the response is reserved in `memory`.
    ///
    /// # Errors
    /// If the request is refused, or a linearizable read cannot get a read index.
    pub async fn range(
        self: &Arc<Self>,
        client: &Client,
        request: &RangeRequest,
        limit: SizeLimit,
        memory: &mut Charge,
    ) -> Result<(RangeResult, i64), Error> {
        if !request.serializable {
            self.barrier(client.worker()).await?;
        }
        self.range_local(client, request, limit, memory).await
    }

    /// Like [`Reads::range`], always serializable.
    ///
    /// # Errors
    /// If the request is refused.
    pub async fn range_local(
        self: &Arc<Self>,
        client: &Client,
        request: &RangeRequest,
        limit: SizeLimit,
        memory: &mut Charge,
    ) -> Result<(RangeResult, i64), Error> {
        loop {
            let (found, revision) = range_in_memory(&*self.state().await, client, request, limit)?;
            let answer = match found {
                InMemory::Complete(answer) => reserve(memory, answer.kvs.len()).map(|()| answer),
                // Boxed to keep the future small: few reads need the disk.
                InMemory::Partial(plan) => Box::pin(self.finish(*plan, 0, memory)).await?,
            };
            let retry = match answer {
                Ok(answer) => return Ok((answer, revision)),
                Err(retry) => retry,
            };
            retry.wait(memory).await?;
        }
    }

    /// Like [`Reads::range`], but leaves out the keys with a lease, and also reads retained history.
    ///
    /// # Errors
    /// See [`Reads::range`].
    pub async fn retained_range(
        self: &Arc<Self>,
        client: &Client,
        request: &RangeRequest,
        limit: SizeLimit,
        memory: &mut Charge,
    ) -> Result<(RangeResult, i64), Error> {
        if !request.serializable {
            self.barrier(client.worker()).await?;
        }
        loop {
            let (plan, revision) = {
                let state = self.state().await;
                let keys = KeyRange::new(&request.key, &request.range_end);
                state.permits(client.caller(), Access::Read(keys)).map_err(RequestError::from)?;
                (state.retained_range(request, limit)?, state.revision())
            };
            match self.finish(plan, 0, memory).await? {
                Ok(answer) => return Ok((answer, revision)),
                Err(retry) => retry.wait(memory).await?,
            }
        }
    }

    /// Finds the key in `keys` with the lowest create revision. Returns the result of a Range for that key, and the
    /// revision of the read. Returns `None` if there are no keys.
    ///
    /// # Errors
    /// If the client lacks the permission, or the storage fails.
    pub async fn oldest(
        self: &Arc<Self>,
        client: &Client,
        keys: KeyRange<'_>,
        memory: &mut Charge,
    ) -> Result<(Option<RangeResult>, i64), Error> {
        loop {
            let (plan, revision) = {
                let state = self.state().await;
                state.permits(client.caller(), Access::Read(keys)).map_err(RequestError::from)?;
                let revision = state.revision();
                let Some(oldest) = state.first_created(keys) else { return Ok((None, revision)) };
                let request = RangeRequest { key: oldest.key.into(), ..RangeRequest::default() };
                (state.range(&request)?, revision)
            };
            match self.finish(plan, 0, memory).await? {
                Ok(answer) => return Ok((Some(answer), revision)),
                Err(retry) => retry.wait(memory).await?,
            }
        }
    }

    /// Executes a read-only Txn and returns the result with its revision.
    ///
    /// # Errors
    /// See [`Reads::range`].
    pub async fn read_txn(
        self: &Arc<Self>,
        client: &Client,
        request: &TxnRequest,
        bytes_max: usize,
        memory: &mut Charge,
    ) -> Result<(TxnResult, i64), Error> {
        if !txn::is_serializable(request) {
            self.barrier(client.worker()).await?;
        }
        loop {
            let (read, planned, backend) = {
                let state = self.state().await;
                let access = Access::Txn(request);
                state.permits(client.caller(), access).map_err(RequestError::from)?;
                let mut read = state.begin_txn(request)?;
                let planned = state.plan_txn(&mut read, request, bytes_max)?;
                (read, planned, Arc::clone(state.backend()))
            };
            let plan = match planned {
                Some(plan) => Ok(plan),
                // Free the partial plan before waiting for memory.
                None if reserve(memory, read.memory_bytes()).is_err() => {
                    drop(read);
                    Err(Retry::NoMemory)
                }
                // Planning needs more steps or the disk, so continue on a blocking thread.
                None => {
                    let reads = Arc::clone(self);
                    let request = request.clone();
                    let plan = move |memory: &mut Charge| {
                        reads.plan_txn_blocking(read, &request, bytes_max, (&*backend, memory))
                    };
                    run_blocking_with(memory, plan).await?
                }
            };
            let answer = match plan {
                Ok(plan) => {
                    let revision = plan.revision;
                    self.finish_txn(plan, bytes_max, memory).await?.map(|it| (it, revision))
                }
                Err(retry) => Err(retry),
            };
            match answer {
                Ok(answer) => return Ok(answer),
                Err(retry) => retry.wait(memory).await?,
            }
        }
    }

    /// Completes the plan of a Txn that covers many keys or compares values on disk.
    fn plan_txn_blocking(
        &self,
        mut read: TxnRead,
        request: &TxnRequest,
        bytes_max: usize,
        (backend, memory): (&dyn Backend, &mut Charge),
    ) -> Result<Result<TxnPlan, Retry>, Error> {
        loop {
            if let Err(retry) = reserve(memory, read.memory_bytes()) {
                return Ok(Err(retry));
            }
            self.cache_pairs(read.test_unread(backend, request)?);
            let state = self.blocking_state();
            if !state.owns_txn(&read) {
                return Ok(Err(Retry::Replaced));
            }
            if let Some(plan) = state.plan_txn(&mut read, request, bytes_max)? {
                return Ok(Ok(plan));
            }
        }
    }

    /// Reads the ranges of `plan`, which share the size limit of one response.
    async fn finish_txn(
        self: &Arc<Self>,
        plan: TxnPlan,
        mut limit: usize,
        memory: &mut Charge,
    ) -> Result<Result<TxnResult, Retry>, Error> {
        let mut operations = Vec::with_capacity(plan.ranges.len());
        let mut other_bytes: usize = plan.ranges.iter().map(RangePlan::memory_bytes).sum();
        for mut range in plan.ranges {
            other_bytes -= range.memory_bytes();
            range.limit_bytes(limit);
            let read = match self.finish(range, other_bytes, memory).await? {
                Ok(read) => read,
                Err(retry) => return Ok(Err(retry)),
            };
            other_bytes += read.kvs.len();
            // Once a range has exceeded the limit, nothing is left for the later ones.
            limit = if read.omitted_bytes > 0 { 0 } else { limit - read.kvs.len() };
            let answer = OpResult::Range(read);
            operations.push(TxnOpResult { revision: plan.revision, result: answer });
        }
        Ok(Ok(TxnResult { succeeded: plan.succeeded, operations }))
    }

    /// The result of `plan`. `other_bytes` is the size of the other ranges of the response.
    async fn finish(
        self: &Arc<Self>,
        plan: RangePlan,
        other_bytes: usize,
        memory: &mut Charge,
    ) -> Result<Result<RangeResult, Retry>, Error> {
        if let Err(retry) = reserve(memory, other_bytes + plan.memory_bytes()) {
            return Ok(Err(retry));
        }
        if plan.is_cached() {
            return Ok(Ok(plan.finish(&*self.node.state.backend())?));
        }
        let reads = Arc::clone(self);
        let finish = move |memory: &mut Charge| reads.finish_blocking(plan, other_bytes, memory);
        run_blocking_with(memory, finish).await
    }

    /// Completes a plan that covers many keys or needs values from disk.
    fn finish_blocking(
        &self,
        mut plan: RangePlan,
        other_bytes: usize,
        memory: &mut Charge,
    ) -> Result<Result<RangeResult, Retry>, Error> {
        let backend = loop {
            if let Err(retry) = reserve(memory, other_bytes + plan.memory_bytes()) {
                return Ok(Err(retry));
            }
            let state = self.blocking_state();
            if !state.owns_plan(&plan) {
                return Ok(Err(Retry::Replaced));
            }
            if plan.is_complete() {
                break Arc::clone(state.backend());
            }
            state.continue_plan(&mut plan);
        };
        let (answer, read) = plan.finish_with_fetched(&*backend)?;
        self.cache_pairs(read);
        Ok(Ok(answer))
    }

    /// Adds pairs that were read from disk to the value cache.
    fn cache_pairs(&self, pairs: Vec<FetchedPair>) {
        if !pairs.is_empty() {
            self.node.state.write().cache_pairs(pairs);
        }
    }
}

/// Answers `request` from memory, or finds the positions of the values on disk. Also returns the state's revision.
fn range_in_memory(
    state: &State,
    client: &Client,
    request: &RangeRequest,
    limit: SizeLimit,
) -> Result<(InMemory, i64), Error> {
    let keys = KeyRange::new(&request.key, &request.range_end);
    state.permits(client.caller(), Access::Read(keys)).map_err(RequestError::from)?;
    let plan = state.range_within(request, limit)?;
    let found = if plan.is_cached() {
        InMemory::Complete(plan.finish(&**state.backend())?)
    } else {
        InMemory::Partial(Box::new(plan))
    };
    Ok((found, state.revision()))
}

/// Like [`run_blocking`], for work whose allocations are charged to `memory`. The memory stays charged until the work
/// finishes, even if the caller is canceled.
pub async fn run_blocking_with<T: Send + 'static>(
    memory: &mut Charge,
    work: impl FnOnce(&mut Charge) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let mut moved = memory.take();
    let (result, moved) = run_blocking(move || work(&mut moved).map(|it| (it, moved))).await?;
    *memory = moved;
    Ok(result)
}

/// Runs `work`, which may block on the disk, on a blocking thread.
pub async fn run_blocking<T: Send + 'static, E: Into<Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, Error> {
    // The task can only fail when the member is stopping: a panic exits the process.
    tasks::spawn_blocking(work).await.map_err(|_| Error::Stopped)?.map_err(Into::into)
}
