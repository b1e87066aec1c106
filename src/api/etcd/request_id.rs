//! Calls with the metadata `quorate-request-id`, whose writes take effect once however often they are sent.

use bytes::Bytes;

use super::Api;
use super::grpc::{Code, Status};
use super::methods::Method;
use crate::memory::Charge;

/// The maximum length of a request id.
const ID_BYTES_MAX: usize = 128;

impl Api {
    /// Handles a unary call with a request id. All methods but the five writes ignore the id, so that a client can add
    /// one to every call.
    pub(super) async fn handle_once(
        &self,
        id: &[u8],
        method: Method,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        // These names are hashed into the log, so they must not change between releases.
        let name: &[u8] = match method {
            Method::Put => b"Put",
            Method::DeleteRange => b"DeleteRange",
            Method::Txn => b"Txn",
            Method::LeaseGrant => b"LeaseGrant",
            Method::LeaseRevoke => b"LeaseRevoke",
            _ => return self.handle_unary(method, message, memory).await,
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
