//! The history of keys for clients: lists of changes, the revision at a time, and rollbacks.
//!
//! Lists of changes and rollback plans are computed on a blocking thread, which releases the state's lock after every
//! few thousand keys. The computation restarts if a snapshot replaces the state, or if it had to wait for memory.
//!
//! `retention` manages the history that outlives compactions.

pub(super) mod retention;

use std::sync::Arc;

use quorate_base::memory::Charge;
use quorate_proto::quorate::command::Rollback;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::operate::{
    ListChangesRequest, ListWithMessagesResponse, RollbackRequest, RollbackResponse,
};
use quorate_raft::Node;
use quorate_state::level::V0_9;
use quorate_state::{
    Access, Caller, ChangeList, KeyRange, ROLLBACK_BYTES_MAX, RequestError, Response, RollbackPlan,
    State,
};

use super::{Client, Error, Reads, Writes, run_blocking_with};

/// The memory that a response needs, as a multiple of the size of its key-value pairs. Each pair is read, decoded, and
/// copied into the message.
const RESPONSE_COPIES: usize = 3;

/// The result of an attempt on a blocking thread.
enum Attempt<T> {
    Done(T),
    StateReplaced,
    NoMemory,
}

/// What a rollback would do.
struct Preview {
    /// The response to a dry run.
    response: RollbackResponse,
    bytes: u64,
    is_outdated: bool,
}

fn check(state: &State, caller: &Caller, access: Access<'_>) -> Result<(), RequestError> {
    Ok(state.permits(caller, access)?)
}

/// Lists, retains and rolls back the changes of keys.
pub struct KeyHistory {
    pub(super) node: Arc<Node>,
    pub(super) reads: Arc<Reads>,
    pub(super) writes: Arc<Writes>,
}

impl KeyHistory {
    /// Lists changes, with linearizable consistency. The memory for the response is reserved in `memory`.
    ///
    /// # Errors
    /// If the client may not read the range; see also [`Reads::barrier`](crate::Reads::barrier).
    pub async fn list_changes(
        self: &Arc<Self>,
        client: &Client,
        request: ListChangesRequest,
        memory: &mut Charge,
    ) -> Result<ListWithMessagesResponse, Error> {
        if request.key.is_empty() {
            return Err(RequestError::EmptyKey.into());
        }
        self.reads.barrier(client.worker()).await?;
        let caller = client.caller().clone();
        self.until_done(memory, move |member, memory| {
            member.list_blocking(&caller, &request, memory)
        })
        .await
    }

    fn list_blocking(
        &self,
        caller: &Caller,
        request: &ListChangesRequest,
        memory: &mut Charge,
    ) -> Result<Attempt<ListWithMessagesResponse>, Error> {
        let (mut list, revision, backend) = {
            let state = self.reads.blocking_state();
            check(&state, caller, Access::Read(KeyRange::new(&request.key, &request.range_end)))?;
            (ChangeList::new(&state, request), state.revision(), Arc::clone(state.backend()))
        };
        loop {
            let state = self.reads.blocking_state();
            if !list.belongs_to(&state) {
                return Ok(Attempt::StateReplaced);
            }
            if list.step(&state) {
                break;
            }
        }
        if !memory.try_reserve(RESPONSE_COPIES * list.bytes()) {
            return Ok(Attempt::NoMemory);
        }
        let header = Some(self.reads.header(revision));
        Ok(Attempt::Done(ListWithMessagesResponse { header, ..list.finish(&*backend)? }))
    }

    /// Whether the cluster's feature level lets it store messages with revisions.
    ///
    /// # Errors
    /// See [`Reads::barrier`](crate::Reads::barrier).
    pub async fn stores_messages(&self, client: &Client) -> Result<bool, Error> {
        if self.node.level() < V0_9 {
            // This member may not have applied the entry that raises the level.
            self.reads.barrier(client.worker()).await?;
        }
        Ok(self.node.level() >= V0_9)
    }

    /// The last revision that was written at or before `unix_ms`.
    ///
    /// # Errors
    /// If that revision is unknown; see also [`Reads::barrier`](crate::Reads::barrier).
    pub async fn revision_at(&self, client: &Client, unix_ms: u64) -> Result<i64, Error> {
        self.reads.barrier(client.worker()).await?;
        Ok(self.reads.state().await.revision_at(unix_ms)?)
    }

    /// Executes a rollback, or lists its changes for a dry run. With `skips_purged`, keys whose earlier state was
    /// purged are left alone.
    ///
    /// # Errors
    /// If the rollback is refused; see also [`Writes::propose`](crate::Writes::propose).
    pub async fn rollback(
        self: &Arc<Self>,
        client: &Client,
        request: RollbackRequest,
        skips_purged: bool,
        memory: &mut Charge,
    ) -> Result<RollbackResponse, Error> {
        let RollbackRequest { key, range_end, revision, mut seen_revision, dry_run } = request;
        self.reads.barrier(client.worker()).await?;
        if seen_revision == 0 {
            seen_revision = self.reads.state().await.revision();
        }
        let command = Rollback {
            key,
            range_end,
            revision,
            seen_revision,
            bytes_max: ROLLBACK_BYTES_MAX,
            skips_purged,
        };
        let caller = client.caller().clone();
        let planned = command.clone();
        let preview = move |history: &KeyHistory, memory: &mut Charge| {
            history.preview(&caller, &planned, memory)
        };
        // Do a local dry run first, so that a rollback that changes no keys is never proposed to the other members.
        let Preview { response, bytes: bytes_max, is_outdated } =
            self.until_done(memory, preview).await?;
        if is_outdated && !dry_run {
            return Err(RequestError::RollbackOutdated.into());
        }
        if dry_run || response.changed == 0 {
            return Ok(response);
        }
        drop(response);
        let applied =
            self.writes.propose(client, Body::Rollback(Rollback { bytes_max, ..command })).await?;
        let Response::Rollback(result) = applied.outcome? else { unreachable!("it is a rollback") };
        Ok(RollbackResponse {
            header: Some(self.reads.header(applied.revision)),
            changed: result.changed as i64,
            leased_keys: result.leased_keys,
            changes: Vec::new(),
        })
    }

    /// The complete plan of a rollback; `None` if a snapshot has replaced the state.
    fn plan_rollback(
        &self,
        caller: &Caller,
        command: &Rollback,
    ) -> Result<Option<RollbackPlan>, Error> {
        let mut plan = {
            let state = self.reads.blocking_state();
            check(&state, caller, Access::Read(KeyRange::new(&command.key, &command.range_end)))?;
            RollbackPlan::new(&state, command)?
        };
        loop {
            let state = self.reads.blocking_state();
            if !plan.belongs_to(&state) {
                return Ok(None);
            }
            if plan.step(&state)? {
                return Ok(Some(plan));
            }
        }
    }

    /// Finds out what a rollback would do, and checks the permissions for it.
    fn preview(
        &self,
        caller: &Caller,
        command: &Rollback,
        memory: &mut Charge,
    ) -> Result<Attempt<Preview>, Error> {
        let backend = Arc::clone(self.reads.blocking_state().backend());
        let plan = self.plan_rollback(caller, command)?;
        let Some(plan) =
            plan.filter(|_| Arc::ptr_eq(&backend, self.reads.blocking_state().backend()))
        else {
            return Ok(Attempt::StateReplaced);
        };
        if !memory.try_reserve(RESPONSE_COPIES * plan.bytes() as usize) {
            return Ok(Attempt::NoMemory);
        }
        let difference = plan.difference(&*backend)?;
        difference
            .accesses()
            .try_for_each(|access| check(&self.reads.blocking_state(), caller, access))?;
        let response = RollbackResponse {
            header: Some(self.reads.header(command.seen_revision)),
            changed: difference.changes.len() as i64,
            leased_keys: difference.leased_keys,
            changes: difference.changes,
        };
        Ok(Attempt::Done(Preview {
            response,
            bytes: plan.bytes(),
            is_outdated: plan.is_outdated(),
        }))
    }

    /// Repeats `attempt` on a blocking thread until it is done.
    async fn until_done<T: Send + 'static>(
        self: &Arc<Self>,
        memory: &mut Charge,
        attempt: impl Fn(&KeyHistory, &mut Charge) -> Result<Attempt<T>, Error> + Clone + Send + 'static,
    ) -> Result<T, Error> {
        loop {
            let history = Arc::clone(self);
            let attempt = attempt.clone();
            match run_blocking_with(memory, move |memory| attempt(&history, memory)).await? {
                Attempt::Done(result) => return Ok(result),
                Attempt::StateReplaced => {}
                Attempt::NoMemory => memory.wait_for_retry().await?,
            }
        }
    }
}
