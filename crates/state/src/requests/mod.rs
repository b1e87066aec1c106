//! Idempotent writes: a write with a request id takes effect only once, however often it is retried.
//!
//! Every member keeps the response of such a write for [`REQUEST_ID_SECONDS`] on the cluster's clock. A retry goes
//! through the log like any other command. `apply` checks the permissions of the retry, and then returns the kept
//! response. Refusals are not kept, because a refused command changes nothing.
//!
//! - `table`: the kept requests, in memory and in the storage. `response`: the encoding of a response.
//!
//! **Invariant:** an id is never forgotten early. If there is no room, a request with a new id is either refused, or
//! its id is kept without the response.

mod response;
mod table;
#[cfg(test)]
mod tests;

use quorate_data_model::{Cost, Priority, RequestId};
use quorate_proto::quorate::command::Command;
use quorate_storage::StorageError;

use crate::digest::Subject;
use crate::kv::write::{Changes, KEPT_RESPONSE_BYTES_MAX, PendingWrites};
use crate::response::Response;
use crate::{RequestError, State, command};
pub(crate) use table::Requests;

/// For how long a request id is recognized.
pub const REQUEST_ID_SECONDS: u32 = 180;

/// What identifies a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RequestKey {
    /// The hash of the user and of the request id that the client has chosen.
    id: RequestId,
    /// The hash of the method and the message.
    content: [u8; 16],
    /// A short hash of the user. If the hashes of two users collide, the only effect is that these users share one
    /// quota.
    user: [u8; 4],
}

impl RequestKey {
    /// The key of `command`, if it has a request id.
    pub(crate) fn of(command: &Command) -> Option<RequestKey> {
        let (id, content) = command.request.split_first_chunk()?;
        let user = crc32c::crc32c(command.user.as_bytes()).to_be_bytes();
        Some(RequestKey { id: *id, content: content.try_into().ok()?, user })
    }
}

impl State {
    /// Authorizes and executes `command`, unless it is a retry of a request that was already executed.
    pub(crate) fn execute_once(
        &mut self,
        key: RequestKey,
        command: &Command,
        pending: &mut PendingWrites,
        changes: &mut Changes,
    ) -> Result<Result<Response, RequestError>, StorageError> {
        if let Some(outcome) = self.outcome_without_execution(key, command).transpose() {
            return Ok(outcome);
        }
        pending.kept_bytes = Some(0);
        let outcome = command::execute(self, command, pending, changes)?;
        let is_whole = pending.kept_bytes.take().is_some_and(|it| it <= KEPT_RESPONSE_BYTES_MAX);
        if let Ok(response) = &outcome {
            let encoded = is_whole.then(|| response::encode(self.revision, Some(response)));
            let encoded = encoded.filter(|it| self.requests.has_room_for_response(key, it.len()));
            let encoded = encoded.filter(|it| self.charge_response(Requests::bytes_for(it)));
            let encoded = encoded.unwrap_or_else(|| response::encode(self.revision, None));
            let index = self.applied.expect("an entry is being applied").index;
            pending.digest.add(Subject::KeptResponse, &encoded);
            self.requests.add(key, &encoded, index, self.time_unix_ms);
        }
        Ok(outcome)
    }

    /// Returns the outcome of `command` if it must not be executed: either a refusal, or the kept response of the
    /// original request. Returns `None` if the command has to be executed.
    fn outcome_without_execution(
        &self,
        key: RequestKey,
        command: &Command,
    ) -> Result<Option<Response>, RequestError> {
        let Some(body) = &command.body else { return Ok(None) };
        self.check_permission(command, body)?;
        if let Some((first, encoded)) = self.requests.get(key, self.time_unix_ms) {
            if first.content != key.content {
                return Err(RequestError::RequestIdReused);
            }
            return Ok(Some(Response::Repeated(Box::new(response::decode(encoded)))));
        }
        self.check_copy(command, body)?;
        self.check_alarms(body)?;
        let fits = self.requests.has_room(key) && self.may_keep(Requests::bytes_for(&[]));
        if fits { Ok(None) } else { Err(RequestError::TooManyRequestIds) }
    }

    /// Whether the kept requests may grow by `bytes`.
    fn may_keep(&self, bytes: u64) -> bool {
        self.check_share_of(Priority::Low, bytes, self.requests.memory_bytes()).is_ok()
    }

    /// Charges a kept response, and returns whether it fits.
    fn charge_response(&mut self, bytes: u64) -> bool {
        bytes == Requests::bytes_for(&[])
            || self.may_keep(bytes) && self.meter.charge(Cost::records(bytes)).is_ok()
    }
}
