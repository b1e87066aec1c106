//! ContinueAlone: checks the caller without a leader, and passes the request on to `server/survivor.rs`.

use bytes::Bytes;
use quorate_grpc::{self as grpc, Call, Code, Status};
use quorate_member::audit::{Outcome, Record};
use quorate_member::{Client, Error};
use quorate_proto::quorate::command::Command;
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::operate::{ContinueAloneRequest, ContinueAloneResponse, Survivor};
use quorate_state::Access;
use tokio::sync::{mpsc, oneshot};

use crate::api::etcd::Api;

/// A call of a client that may make it.
pub(crate) struct AloneRequest {
    /// What the client has seen; `None` if it only asks.
    pub(crate) confirmed: Option<Survivor>,
    /// Closed once the call has ended.
    pub(crate) reply: oneshot::Sender<Result<ContinueAloneResponse, Status>>,
}

/// The way to the server.
#[derive(Clone)]
pub(crate) struct AloneRequests {
    pub(crate) sender: mpsc::Sender<AloneRequest>,
    /// Whether the member's clients need a certificate.
    pub(crate) needs_certificate: bool,
}

impl Api {
    /// Handles ContinueAlone.
    pub(in crate::api::etcd) async fn continue_alone(
        &self,
        call: &Call,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        let request: ContinueAloneRequest = grpc::decode(message)?;
        let server = self.alone_requests.as_deref().ok_or(Error::Stopped)?;
        if call.is_from_page {
            return Err(Status::new(Code::PermissionDenied, "web pages may not call this method"));
        }
        let is_root = call.credentials.common_name().is_some_and(|name| &**name == "root");
        let is_auth_enabled = self.member.access.is_auth_enabled();
        if !is_root {
            self.check_knows_caller(is_auth_enabled, server.needs_certificate).await?;
        }
        let client = match is_auth_enabled {
            true => self.log_in_as_root(call, &request).await?,
            false => self.client.clone(),
        };
        let recorder = request.confirmed.is_some().then(|| self.member.audit.recorder(&client));
        let (reply, response) = oneshot::channel();
        let sent = server.sender.send(AloneRequest { confirmed: request.confirmed, reply });
        sent.await.map_err(|_| Error::Stopped)?;
        let response = response.await.map_err(|_| Error::Stopped)?;
        if let Some(recorder) = recorder {
            let mut record = Record::new(quorate_state::Api::Etcd, "ContinueAlone");
            if let Err(status) = &response {
                record.outcome = Outcome::Failed(status.message.to_string());
            }
            recorder.record(&record);
        }
        Ok(grpc::encode(&response?))
    }

    async fn log_in_as_root(
        &self,
        call: &Call,
        request: &ContinueAloneRequest,
    ) -> Result<Client, Error> {
        let access = &self.member.access;
        let credentials = &call.credentials;
        let caller = match request.user.as_str() {
            "" => {
                access.caller(&self.client, credentials.token(), credentials.common_name()).await?
            }
            user => access.log_in_locally(&self.client, user, &request.password).await?,
        };
        let client = self.client.with_caller(caller);
        access.permits(&client, Access::Root).await?;
        Ok(client)
    }

    /// Fails if this member's own data cannot tell whether a caller without root's certificate may make the call.
    async fn check_knows_caller(
        &self,
        is_auth_enabled: bool,
        needs_certificate: bool,
    ) -> Result<(), Status> {
        let enables_auth = |command: &Command| match &command.body {
            Some(Body::Auth(auth)) => Some(matches!(auth.change, Some(Change::Enable(_)))),
            _ => None,
        };
        let auth_changes = self.member.node().log.find_unapplied(enables_auth).await;
        let matters = |enables: &bool| *enables || is_auth_enabled;
        let refusal = if needs_certificate && !is_auth_enabled {
            "this call needs the client certificate of root, and --client-cert-auth"
        } else if auth_changes.is_none_or(|changes| changes.iter().any(matters)) {
            "users or roles may have changed, so this member cannot check a login yet"
        } else {
            return Ok(());
        };
        let text = format!("{refusal}. Otherwise, start the member once with --force-new-cluster");
        Err(Status::new(Code::PermissionDenied, text))
    }
}
