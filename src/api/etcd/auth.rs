//! The Auth service: users, roles, and whether authentication is enabled.
//!
//! Permissions are checked by the state; see [`quorate_state::auth`].

use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use quorate_base::memory::Charge;
use quorate_grpc::{self as grpc, Call, Code, ReceivedMessage, RequestBody, Status};
use quorate_member::{AuthStatus, Client, Error};
use quorate_proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthStatusRequest, AuthStatusResponse, AuthUserGetRequest, AuthUserGetResponse,
    AuthUserListRequest, AuthUserListResponse, AuthenticateRequest, AuthenticateResponse,
    ResponseHeader,
};
use quorate_proto::quorate::command::auth_change::Change;
use quorate_state::{Access, Auth, AuthError, Caller, bulk};
use quorate_tasks::clock;

use super::methods::{AuthLevel, Method, RequestSize};
use super::{Api, encode};

/// The maximum size of a request from a client without a valid login. Only RPCs that require a login can have larger
/// requests.
const UNAUTHENTICATED_BYTES_MAX: usize = 64 * 1024;

/// The timeout for receiving a request without a valid login. As in etcd, there is no time limit for other requests.
const UNAUTHENTICATED_TIMEOUT: Duration = Duration::from_secs(10);

/// The check of a token that takes longer than this is waiting for a leader.
const LOCAL_CHECK_TIMEOUT: Duration = Duration::from_millis(50);

/// The maximum size of a client's requests.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestLimit {
    pub(super) bytes_max: usize,
    needs_login: bool,
}

impl RequestLimit {
    /// Maps `status`, a failure to receive a request, to the error for the client. If the client needs a login,
    /// `ResourceExhausted` is reported as an authentication error.
    pub(super) fn refusal(self, status: Status) -> Status {
        if self.needs_login && status.code == Code::ResourceExhausted {
            return Error::Request(AuthError::UserEmpty.into()).into();
        }
        status
    }
}

impl Api {
    /// Authenticates the client of `call` and checks that it can call `method`. Returns the API for that client.
    pub(super) async fn authenticated(&self, call: &Call, method: Method) -> Result<Api, Status> {
        let api = Api { credentials: call.credentials.clone(), ..self.clone() };
        if method.rules().auth_level == AuthLevel::Public {
            return Ok(api);
        }
        if method.is_bidi() {
            // On a bidirectional stream, each request is authenticated separately. The identity that opened the stream
            // determines only the request size limit.
            let client = api.current_client().await.unwrap_or(api.client.clone());
            return Ok(Api { client, ..api });
        }
        let client = match &self.gate {
            None => api.current_client().await?,
            // A token that this member cannot verify may be newer than its state, and valid on the others.
            Some(gate) => {
                let client = tokio::time::timeout(LOCAL_CHECK_TIMEOUT, api.current_client()).await;
                client.ok().and_then(Result::ok).ok_or_else(|| gate.refuse(call, method))?
            }
        };
        let api = Api { client, ..api };
        api.check_permission(method).await?;
        Ok(api)
    }

    /// Whether the client has no valid login, although authentication is enabled.
    pub(super) fn needs_login(&self) -> bool {
        matches!(self.client.caller(), Caller::Anonymous) && self.member.access.is_auth_enabled()
    }

    /// The maximum size of this client's requests.
    pub(super) fn request_limit(&self) -> RequestLimit {
        let bytes_max = self.message_bytes_max;
        let needs_login = self.needs_login();
        let bytes_max =
            if needs_login { bytes_max.min(UNAUTHENTICATED_BYTES_MAX) } else { bytes_max };
        RequestLimit { bytes_max, needs_login }
    }

    /// Receives the request of a client that [needs a login](Api::needs_login).
    pub(super) async fn receive_unauthenticated<B: RequestBody>(
        &self,
        call: &Call,
        body: B,
        memory: &mut Charge,
    ) -> Result<ReceivedMessage, Status> {
        let limit = self.request_limit();
        let received = call.receive(body, limit.bytes_max, memory);
        let received = tokio::time::timeout(UNAUTHENTICATED_TIMEOUT, received).await;
        let received = received.unwrap_or_else(|_| Err(Status::deadline_exceeded()));
        received.map_err(|status| limit.refusal(status))
    }

    /// Authenticates a call of the JSON gateway. Like a gRPC call, it is authenticated before its body is received.
    /// Returns the size limit for the call's messages.
    pub(super) async fn admit(&self, head: &Parts) -> Result<RequestLimit, Status> {
        let Some(method) = Method::find(head.uri.path()) else { return Ok(self.request_limit()) };
        let limit = |api: &Api| match method.rules().size {
            // The gateway allows four times the limit, but an import in JSON is at most a third larger than its size.
            RequestSize::Import => {
                RequestLimit { bytes_max: bulk::BYTES_MAX as usize / 3, needs_login: false }
            }
            RequestSize::Usual | RequestSize::Tables => api.request_limit(),
        };
        if !self.member.access.is_auth_enabled() {
            return Ok(limit(self));
        }
        let api = self.authenticated(&Call::read(head, clock::now)?, method).await?;
        Ok(limit(&api))
    }

    /// Checks the permissions that do not depend on the request.
    pub(super) async fn check_permission(&self, method: Method) -> Result<(), Status> {
        let access = match method.rules().auth_level {
            AuthLevel::Public | AuthLevel::PerRequest => return Ok(()),
            AuthLevel::User => Access::Any,
            AuthLevel::Root => Access::Root,
        };
        Ok(self.member.access.permits(&self.client, access).await?)
    }

    /// Authenticates the client by its token or certificate, against the current users.
    pub(super) async fn current_client(&self) -> Result<Client, Status> {
        let token = self.credentials.token();
        let common_name = self.credentials.common_name();
        let caller = self.member.access.caller(&self.client, token, common_name).await?;
        Ok(self.client.with_caller(caller))
    }

    /// Authenticate: returns a token for a valid password.
    pub(super) async fn authenticate(&self, message: Bytes) -> Result<Bytes, Status> {
        let AuthenticateRequest { name, password } = grpc::decode(message)?;
        let access = &self.member.access;
        let token = match &self.gate {
            None => access.authenticate(&self.client, &name, &password).await?,
            Some(gate) => {
                let login = access.authenticate_locally(&self.client, &name, &password).await;
                login.map_err(|error| gate.refuse_login(&error))?
            }
        };
        let header = Some(self.member.reads.latest_header());
        Ok(grpc::encode(&AuthenticateResponse { header, token }))
    }

    /// Whether authentication is enabled. Needs no permission.
    pub(super) async fn auth_status(&self, message: Bytes) -> Result<Bytes, Status> {
        let _: AuthStatusRequest = grpc::decode(message)?;
        self.member.reads.log_barrier(self.client.worker()).await?;
        let AuthStatus { is_enabled: enabled, auth_revision, revision } =
            self.member.access.auth_status();
        let header = Some(self.member.reads.header(revision));
        Ok(grpc::encode(&AuthStatusResponse { header, enabled, auth_revision }))
    }

    /// Changes users, roles or whether authentication is enabled.
    pub(super) async fn change_auth(
        &self,
        method: Method,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        let change = match method {
            Method::AuthEnable => {
                let request = grpc::decode(message)?;
                self.check_peer_ports().await?;
                Change::Enable(request)
            }
            Method::AuthDisable => Change::Disable(grpc::decode(message)?),
            Method::UserAdd => Change::UserAdd(grpc::decode(message)?),
            Method::UserDelete => Change::UserDelete(grpc::decode(message)?),
            Method::UserChangePassword => Change::UserChangePassword(grpc::decode(message)?),
            Method::UserGrantRole => Change::UserGrantRole(grpc::decode(message)?),
            Method::UserRevokeRole => Change::UserRevokeRole(grpc::decode(message)?),
            Method::RoleAdd => Change::RoleAdd(grpc::decode(message)?),
            Method::RoleDelete => Change::RoleDelete(grpc::decode(message)?),
            Method::RoleGrantPermission => Change::RoleGrantPermission(grpc::decode(message)?),
            Method::RoleRevokePermission => Change::RoleRevokePermission(grpc::decode(message)?),
            _ => unreachable!("{method:?} changes no user or role"),
        };
        let applied = self.member.access.change_auth(&self.client, change).await?;
        let response = applied.outcome?;
        let header = self.member.reads.header(applied.revision);
        encode::response(&header, &response, self.response_bytes_max())
    }

    /// Refuses to enable authentication while a peer port would be a way around it.
    async fn check_peer_ports(&self) -> Result<(), Status> {
        if self.member.access.is_auth_enabled() {
            return Ok(());
        }
        // Boxed to keep the future of every call small.
        let open = Box::pin(self.member.cluster.with_open_peer_port()).await;
        if open.is_empty() {
            return Ok(());
        }
        let text = format!(
            "authentication was not enabled: the peer port of {} checks no certificates, so every host that reaches it \
             could read and change all data without a login. Give the members certificates, as with --quorate-tls-dir. \
             If only members can reach that port, restart them with --quorate-trusted-network \
             (ETCD_QUORATE_TRUSTED_NETWORK=true)",
            open.join(", ")
        );
        tracing::warn!("{text}");
        Err(Status::new(Code::FailedPrecondition, text))
    }

    pub(super) async fn user_get(&self, message: Bytes) -> Result<Bytes, Status> {
        let AuthUserGetRequest { name } = grpc::decode(message)?;
        let read = |auth: &Auth| auth.roles_of(&name);
        let (roles, header) = self.read_auth(Access::SeeUser(&name), read).await?;
        Ok(grpc::encode(&AuthUserGetResponse { header, roles }))
    }

    pub(super) async fn user_list(&self, message: Bytes) -> Result<Bytes, Status> {
        let _: AuthUserListRequest = grpc::decode(message)?;
        let read = |auth: &Auth| Ok(auth.user_names());
        let (users, header) = self.read_auth(Access::Root, read).await?;
        Ok(grpc::encode(&AuthUserListResponse { header, users }))
    }

    pub(super) async fn role_get(&self, message: Bytes) -> Result<Bytes, Status> {
        let AuthRoleGetRequest { role } = grpc::decode(message)?;
        let read = |auth: &Auth| auth.permissions_of(&role);
        let (perm, header) = self.read_auth(Access::SeeRole(&role), read).await?;
        Ok(grpc::encode(&AuthRoleGetResponse { header, perm }))
    }

    pub(super) async fn role_list(&self, message: Bytes) -> Result<Bytes, Status> {
        let _: AuthRoleListRequest = grpc::decode(message)?;
        let read = |auth: &Auth| Ok(auth.role_names());
        let (roles, header) = self.read_auth(Access::Root, read).await?;
        Ok(grpc::encode(&AuthRoleListResponse { header, roles }))
    }

    async fn read_auth<T>(
        &self,
        access: Access<'_>,
        read: impl FnOnce(&Auth) -> Result<T, AuthError>,
    ) -> Result<(T, Option<ResponseHeader>), Status> {
        let (found, revision) = self.member.access.read_auth(&self.client, access, read).await?;
        Ok((found, Some(self.member.reads.header(revision))))
    }
}
