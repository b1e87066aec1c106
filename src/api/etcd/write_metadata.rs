//! The metadata of writes.
//!
//! - With `quorate-request-id`, a write takes effect only once, however often it is sent.
//! - `quorate-message` is stored with the write's revision. gRPC libraries send only ASCII under such a name, so other
//!   text comes as `quorate-message-bin`.
//!
//! Methods to which they do not apply ignore them, so that a client can add them to every call.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use quorate_base::memory::Charge;
use quorate_grpc::{Code, Status, WriteMetadata};
use quorate_member::Client;
use quorate_proto::MESSAGE_BYTES_MAX;

use super::Api;
use super::methods::{Method, RequestId};

/// The maximum length of a request id.
const ID_BYTES_MAX: usize = 128;

impl Api {
    /// Handles a unary call with `metadata`.
    pub(super) async fn handle_with(
        &self,
        metadata: &WriteMetadata,
        method: Method,
        request: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let message = if method.takes_message() { message_in(metadata)? } else { String::new() };
        let identified = match &metadata.request_id {
            Some(id) => self.identified(id.as_bytes(), method, &request, &message)?,
            None => None,
        };
        if identified.is_none() && message.is_empty() {
            return self.handle_unary(method, request, memory).await;
        }
        let mut client = identified.unwrap_or_else(|| self.client.clone());
        if !message.is_empty() {
            self.check_stores_messages().await?;
            client = client.with_message(message);
        }
        let api = Api { client, ..self.clone() };
        api.handle_unary(method, request, memory).await
    }

    /// The client for a request with `id`; `None` if `method` ignores ids.
    fn identified(
        &self,
        id: &[u8],
        method: Method,
        request: &[u8],
        message: &str,
    ) -> Result<Option<Client>, Status> {
        // These names are part of a hash that is stored in the log, so they must not change between releases.
        let name: &[u8] = match method.rules().request_id {
            RequestId::Ignored => return Ok(None),
            RequestId::Put => b"Put",
            RequestId::DeleteRange => b"DeleteRange",
            RequestId::Txn => b"Txn",
            RequestId::LeaseGrant => b"LeaseGrant",
            RequestId::LeaseRevoke => b"LeaseRevoke",
            RequestId::Import => b"Import",
        };
        if !(1..=ID_BYTES_MAX).contains(&id.len()) {
            return Err(invalid(format!("quorate-request-id must have 1 to {ID_BYTES_MAX} bytes")));
        }
        // A repetition with another message is another request, because that message would not be stored.
        let content: &[&[u8]] = if message.is_empty() {
            &[name, request]
        } else {
            &[name, request, message.as_bytes()]
        };
        Ok(Some(self.client.with_request_id(id, content)))
    }

    /// Fails unless the cluster stores messages.
    pub(super) async fn check_stores_messages(&self) -> Result<(), Status> {
        if self.member.history.stores_messages(&self.client).await? {
            return Ok(());
        }
        let text = "the cluster stores messages only from feature level 8 on; finish its upgrade, or omit the message";
        Err(Status::new(Code::FailedPrecondition, text))
    }
}

/// The message in `metadata`; empty if there is none.
fn message_in(metadata: &WriteMetadata) -> Result<String, Status> {
    let bytes = match (&metadata.message, &metadata.message_base64) {
        (None, None) => return Ok(String::new()),
        (Some(text), None) => text.as_bytes().to_vec(),
        // In gRPC, the padding is optional.
        (None, Some(encoded)) => (encoded.to_str().ok())
            .and_then(|encoded| STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).ok())
            .ok_or_else(|| invalid("quorate-message-bin is not base64".to_owned()))?,
        (Some(_), Some(_)) => {
            let text = "send either quorate-message or quorate-message-bin, not both";
            return Err(invalid(text.to_owned()));
        }
    };
    let size = bytes.len();
    if size > MESSAGE_BYTES_MAX {
        let text =
            format!("the message has {size} bytes, but may have at most {MESSAGE_BYTES_MAX}");
        return Err(invalid(text));
    }
    String::from_utf8(bytes).map_err(|_| invalid("the message is not UTF-8".to_owned()))
}

fn invalid(text: String) -> Status {
    Status::new(Code::InvalidArgument, text)
}
