//! Idempotent writes: a write with the metadata `quorate-request-id` takes effect only once, however often it is sent.

use bytes::Bytes;
use quorate_base::memory::Charge;
use quorate_grpc::{Code, Status};

use super::Api;
use super::methods::{Method, RequestId};

/// The maximum length of a request id.
const ID_BYTES_MAX: usize = 128;

impl Api {
    /// Handles a unary call with a request id.
    pub(super) async fn handle_once(
        &self,
        id: &[u8],
        method: Method,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        // These names are part of a hash that is stored in the log, so they must not change between releases.
        let name: &[u8] = match method.rules().request_id {
            RequestId::Ignored => return self.handle_unary(method, message, memory).await,
            RequestId::Put => b"Put",
            RequestId::DeleteRange => b"DeleteRange",
            RequestId::Txn => b"Txn",
            RequestId::LeaseGrant => b"LeaseGrant",
            RequestId::LeaseRevoke => b"LeaseRevoke",
            RequestId::Import => b"Import",
        };
        if !(1..=ID_BYTES_MAX).contains(&id.len()) {
            let text = format!("quorate-request-id must have 1 to {ID_BYTES_MAX} bytes");
            return Err(Status::new(Code::InvalidArgument, text));
        }
        let api =
            Api { client: self.client.with_request_id(id, &[name, &message]), ..self.clone() };
        api.handle_unary(method, message, memory).await
    }
}
