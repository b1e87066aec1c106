//! Messages, which say why a write was made. The cluster stores them with the revisions.
//!
//! A message travels as metadata, which a server that does not know it would ignore. So each session first asks its
//! member whether the cluster stores messages.
//!
//! **Invariant:** a write with a message is sent only to a member that has confirmed that.

use std::time::Instant;

use futures_util::future::BoxFuture;
use quorate_proto::MESSAGE_BYTES_MAX;
use quorate_proto::quorate::operate::ListChangesRequest;
use quorate_proto::quorate::operate::history_client::HistoryClient;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};

use crate::client::{Client, Repeat};
use crate::clock::now;
use crate::error::Error;
use crate::transport::refusal::Refusal;
use crate::transport::session::Session;

impl Client {
    /// Returns a client that shares this one's connection, and whose writes are stored with `message`.
    /// [`Client::history`] shows it to all who may read a changed key. An empty message is none.
    ///
    /// Fails if the message has more than 256 bytes. Unless the cluster [stores messages](Client::stores_messages),
    /// all requests of the new client fail with [`Error::MessagesUnsupported`], and have no effect.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// client.with_message("Raise the limit for the sale")?.put("/app/limit", "500").await?;
    /// # Ok(()) }
    /// ```
    pub fn with_message(&self, message: &str) -> Result<Client, Error> {
        let size = message.len();
        if size > MESSAGE_BYTES_MAX {
            return Err(Error::Config(format!(
                "the message has {size} bytes, but may have at most {MESSAGE_BYTES_MAX}"
            )));
        }
        let message = (size > 0).then(|| Box::new(MetadataValue::from_bytes(message.as_bytes())));
        Ok(Client { message, ..self.clone() })
    }

    /// Whether the cluster stores messages. etcd does not, and neither does Quorate below feature level 8.
    pub async fn stores_messages(&self) -> Result<bool, Error> {
        self.ask_for_messages(now()).await
    }

    /// Asks the current member, and records a confirmation in its session. The timeout counts from `begun`.
    ///
    /// The type of the future is erased, because it runs within [`Client::call_since`], which it also calls.
    pub(crate) fn ask_for_messages(
        &self,
        begun: Instant,
    ) -> BoxFuture<'static, Result<bool, Error>> {
        let plain = Client { message: None, ..self.clone() };
        Box::pin(async move {
            plain.call_since(begun, Repeat::Safe, &ListChangesRequest::default(), ask).await
        })
    }
}

async fn ask(
    session: Session,
    request: Request<ListChangesRequest>,
) -> Result<Response<bool>, Status> {
    match HistoryClient::new(session.channel.clone()).list_with_messages(request).await {
        Ok(_) => {
            session.confirm_messages();
            Ok(Response::new(true))
        }
        // A learner refuses with `FailedPrecondition`, too, but another member can answer.
        Err(error) if Refusal::Learner.is(&error) => Err(error),
        Err(error) if matches!(error.code(), Code::Unimplemented | Code::FailedPrecondition) => {
            Ok(Response::new(false))
        }
        Err(error) => Err(error),
    }
}
