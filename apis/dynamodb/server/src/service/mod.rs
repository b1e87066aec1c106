//! DynamoDB on this member: requests, access keys, and table maintenance on the leader.
//!
//! This member's state may be a few milliseconds behind and lack a new table, item or permission. So before a request
//! is refused, the member catches up with a read barrier and checks again.
//!
//! - `access_keys`: the keys that sign requests.
//! - `upkeep`: removes expired items, and continues work that is too large for one log entry.
//! - `limits`: the limits for the memory of tables and the size of streams.
//! - `hooks`, `audit`, `metrics`: what the member calls; audit records; metrics.
//! - `local_state`: the state that is not replicated.
//! - `error`: the errors of requests.
//! - This file: executes requests.

mod access_keys;
mod audit;
mod error;
mod hooks;
mod limits;
mod local_state;
mod metrics;
mod upkeep;

pub use error::DynamoDbError;
pub use local_state::DynamoDbOptions;
pub use local_state::LocalDynamoDbState;
pub(crate) use metrics::DynamoDbRequests;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_base::memory::Charge;
use quorate_dynamodb::{
    Access, Call, Command, Envelope, Error as Refusal, ErrorKind, Outcome, Read, ReadChanges,
    Request, Responder, StatementBatch, Totals, Write,
};
use quorate_member::{Client, Error, Member, StorageError, run_blocking, run_blocking_with};
use quorate_proto::quorate::command::command::Body;
use quorate_raft::Node;
use quorate_state::{self as state, Response, State};
use quorate_tasks::clock;

/// A response is encoded on a blocking thread if that takes more than this many bytes of searching or writing. On the
/// worker thread, so much work would delay other clients for longer than a millisecond.
const BLOCKING_WORK_MIN: usize = 256 * 1024;

/// A response has at most this many bytes of items, however many bytes were scanned.
const ITEM_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The memory that is reserved for a page of a stream: about 1 MiB of records, and their JSON.
const CHANGES_BYTES: usize = 3 * 1024 * 1024;

/// A request that writes, and the client that sent it.
struct WriteCall<'a> {
    client: &'a Client,
    accesses: Vec<Access>,
    write: &'a Write,
    envelope: Envelope,
}

/// What the member does for DynamoDB clients, apart from speaking their protocol.
pub struct DynamoDbService {
    member: Arc<Member>,
    node: Arc<Node>,
    local: Arc<LocalDynamoDbState>,
}

impl DynamoDbService {
    /// The service of `member`.
    pub fn of(member: &Arc<Member>) -> Arc<DynamoDbService> {
        let node = Arc::clone(member.node());
        let local = member.front_end();
        Arc::new(DynamoDbService { member: Arc::clone(member), node, local })
    }

    /// The parts of a call that this member supplies: the time, and its settings.
    pub fn new_call(&self) -> Call<'static> {
        let is_encrypted_and_backed_up = self.local.options.is_encrypted_and_backed_up;
        Call { unix_ms: clock::unix_ms(), is_encrypted_and_backed_up, ..Call::default() }
    }

    /// The counters behind the metrics.
    pub fn counts(&self) -> &Arc<DynamoDbRequests> {
        &self.local.counts
    }

    /// Appends the metrics, if the API is enabled.
    pub fn render_metrics(&self, text: &mut String) {
        if self.counts().is_enabled.load(Relaxed) {
            self.counts().render(self.totals(), self.stream_bytes_max(), text);
        }
    }

    /// Executes a request with the permissions of `client`. Returns the response body, which is charged to `memory`.
    ///
    /// # Errors
    /// See [`DynamoDbError`].
    pub async fn call(
        &self,
        client: &Client,
        request: &Request,
        memory: &mut Charge,
    ) -> Result<Vec<u8>, DynamoDbError> {
        let accesses = request.accesses();
        match request {
            Request::Read(read) => self.read_items(client, &accesses, read, memory).await,
            Request::Changes(changes) => {
                self.read_changes(client, &accesses, changes, memory).await
            }
            Request::Write(write) => {
                let (responder, outcome) = self.write_tables(client, accesses, write).await?;
                Ok(responder.body(&outcome))
            }
            Request::Statements(batch) => Box::pin(self.write_statements(client, batch)).await,
        }
    }

    /// Executes a request that writes. Returns the result, and the responder that turns the result into the response.
    pub(super) async fn write_tables(
        &self,
        client: &Client,
        accesses: Vec<Access>,
        write: &Write,
    ) -> Result<(Responder, Outcome), DynamoDbError> {
        self.check_room(write)?;
        let call = WriteCall { client, accesses, write, envelope: self.envelope() };
        let (command, responder) = self.prepare(&call).await?;
        let outcome = match self.execute(&call, command).await {
            Err(DynamoDbError::Refused(refusal)) => return Err(write.refusal(*refusal).into()),
            result => result?,
        };
        Ok((responder, outcome))
    }

    /// Executes the PartiQL writes of a batch one after the other. Each write has its own permission check, log entry
    /// and audit record.
    async fn write_statements(
        &self,
        client: &Client,
        batch: &StatementBatch,
    ) -> Result<Vec<u8>, DynamoDbError> {
        let mut results: Vec<Result<Outcome, Refusal>> = Vec::new();
        for write in &batch.writes {
            match self.audited_statement(client, write).await {
                Ok(outcome) => results.push(Ok(outcome)),
                Err(DynamoDbError::Refused(refusal)) => results.push(Err(*refusal)),
                // The original error could tell the client that nothing was executed, which is no longer true.
                Err(DynamoDbError::Failed(error)) if results.iter().any(Result::is_ok) => {
                    let message = format!("{error}; some statements of the batch were executed");
                    return Err(Refusal::new(ErrorKind::InternalServer, message).into());
                }
                Err(error) => return Err(error),
            }
        }
        // Use a blocking thread: the response can contain 25 large items.
        let responder = batch.responder.clone();
        Ok(run_blocking(move || Ok::<_, Error>(responder.body(&results))).await?)
    }

    /// Statistics of the tables, updated several times per second.
    pub fn totals(&self) -> Totals {
        *self.local.totals.lock()
    }

    /// Reads the tables with `read`. A consistent read sees all previously acknowledged writes. An eventually
    /// consistent read is answered from this member's state, as long as there is a leader.
    async fn read_tables<T>(
        &self,
        client: &Client,
        accesses: &[Access],
        is_consistent: bool,
        read: impl Fn(&State) -> Result<T, Refusal>,
    ) -> Result<T, DynamoDbError> {
        let read = |state: &State| {
            state.permits_dynamodb(client.caller(), accesses)?;
            read(state)
        };
        if !is_consistent
            && self.node.has_leader()
            && let Ok(found) = read(&*self.member.reads.state().await)
        {
            return Ok(found);
        }
        self.member.reads.log_barrier(client.worker()).await?;
        Ok(read(&*self.member.reads.state().await)?)
    }

    /// Copies the items that a request reads, and encodes the response. The state is locked for a few milliseconds at a
    /// time.
    async fn read_items(
        &self,
        client: &Client,
        accesses: &[Access],
        read: &Read,
        memory: &mut Charge,
    ) -> Result<Vec<u8>, DynamoDbError> {
        let select = |state: &State| read.select(state.dynamodb());
        let mut page = self.read_tables(client, accesses, read.is_consistent(), select).await?;
        loop {
            // Reserve twice the size, because the items are first copied and then encoded as JSON.
            if !memory.try_reserve(2 * page.work().min(ITEM_BYTES_MAX)) {
                drop(page);
                memory.wait_for_retry().await.map_err(Error::from)?;
                page = self.read_tables(client, accesses, read.is_consistent(), select).await?;
            } else if page.is_complete() {
                break;
            } else {
                tokio::task::yield_now().await;
                read.select_more(self.member.reads.state().await.dynamodb(), &mut page)?;
            }
        }
        if page.work() < BLOCKING_WORK_MIN {
            return Ok(read.body(page)?);
        }
        let read = read.clone();
        Ok(run_blocking_with(memory, move |_| Ok(read.body(page))).await??)
    }

    /// Reads change records from a stream. The response may come from this member's state even if that state is stale,
    /// because clients poll streams anyway.
    async fn read_changes(
        &self,
        client: &Client,
        accesses: &[Access],
        changes: &ReadChanges,
        memory: &mut Charge,
    ) -> Result<Vec<u8>, DynamoDbError> {
        let select = |state: &State| {
            let page = changes.select(state.dynamodb())?;
            Ok::<_, Refusal>((page, Arc::clone(state.backend())))
        };
        let (page, backend) = self.read_tables(client, accesses, false, select).await?;
        if page.slots().next().is_none() {
            return Ok(page.body::<&[u8]>(&[])?);
        }
        memory.reserve(CHANGES_BYTES).await.map_err(Error::from)?;
        // Use a blocking thread: the records may have to be read from disk.
        let body = move || {
            let records = state::read_changes(&*backend, &page)?;
            Ok::<_, StorageError>(page.body(&records))
        };
        Ok(run_blocking(body).await??)
    }

    /// Creates the command for a request. The command refers to tables by id, not by name.
    async fn prepare(&self, call: &WriteCall<'_>) -> Result<(Command, Responder), DynamoDbError> {
        let prepare = |state: &State| call.write.prepare(state.dynamodb());
        let (command, responder) =
            self.read_tables(call.client, &call.accesses, false, prepare).await?;
        Ok((command.with_envelope(Some(call.envelope)), responder))
    }

    /// Executes the command of a request.
    async fn execute(
        &self,
        call: &WriteCall<'_>,
        mut command: Command,
    ) -> Result<Outcome, DynamoDbError> {
        loop {
            let refusal = match self.execute_once(call, &command).await {
                Err(DynamoDbError::Refused(it)) if it.kind == ErrorKind::ResourceNotFound => it,
                result => return result,
            };
            // The table name may refer to a newly created table by now. If so, retry the command on the new table.
            let (current, _) = self.prepare(call).await?;
            if current == command {
                return Err(DynamoDbError::Refused(refusal));
            }
            command = current;
        }
    }

    /// Executes a command. Writes no log entry if the state already shows the outcome: the command was executed before,
    /// or it would be refused. An example of the latter is an attempt to take a lock that is already held.
    async fn execute_once(
        &self,
        call: &WriteCall<'_>,
        command: &Command,
    ) -> Result<Outcome, DynamoDbError> {
        let client = call.client;
        let is_known = self.member.reads.state().await.dynamodb().preview(command).is_some();
        if is_known {
            self.member.reads.log_barrier(client.worker()).await?;
            let known = {
                let state = self.member.reads.state().await;
                // Check permissions again: the outcome may contain the item, and access may have been revoked.
                state.permits_dynamodb(client.caller(), &call.accesses)?;
                state.dynamodb().preview(command)
            };
            if let Some(outcome) = known {
                return Ok(outcome?);
            }
        }
        self.write(client, command).await
    }

    /// Executes a command through the log.
    async fn write(&self, client: &Client, command: &Command) -> Result<Outcome, DynamoDbError> {
        match self
            .member
            .writes
            .propose(client, Body::Dynamodb(command.encode().into()))
            .await?
            .outcome
        {
            Ok(Response::DynamoDb(outcome)) => outcome.map_err(DynamoDbError::Refused),
            Ok(other) => unreachable!("unexpected response to a DynamoDB command: {other:?}"),
            Err(refusal) => Err(DynamoDbError::Failed(refusal.into())),
        }
    }
}
