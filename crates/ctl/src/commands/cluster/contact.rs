//! Calls to one particular member, which may be waiting for a cluster, or down. `member init`, `member apply` and `top` use
//! them.

use std::cell::RefCell;
use std::time::Duration;

use quorate_base::config::CLIENT_PORT;
use quorate_client::raw::Address;
use quorate_dial::hosts;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::quorate::operate::membership_client::MembershipClient;
use quorate_proto::quorate::operate::{DescribeRequest, WaitingMember};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::client::{Client, Session, now};
use crate::error::Error;
use crate::flags::GlobalFlags;

/// What is at an endpoint.
#[derive(Debug, Clone)]
pub(super) enum Found {
    /// A member that belongs to no cluster yet.
    Waiting(WaitingMember),
    /// A member of a cluster, with or without a leader.
    Running,
    /// Nothing that responds. Contains the reason.
    Silent(String),
}

/// One endpoint.
pub(super) struct Contact {
    pub(super) endpoint: String,
    /// A waiting member has no users, so it cannot log anyone in.
    anonymous: Link,
    with_login: Link,
    /// The time limit of a question.
    pub(super) patience: Duration,
}

/// A client, and its connection while that works.
struct Link {
    client: Client,
    session: RefCell<Option<Session>>,
}

impl Link {
    fn new(flags: &GlobalFlags) -> Result<Link, Error> {
        Ok(Link { client: Client::for_repair(flags)?, session: RefCell::default() })
    }

    /// Makes one attempt within `limit`.
    async fn call<Q, R>(
        &self,
        limit: Duration,
        message: Q,
        send: impl AsyncFnOnce(MembershipClient<Channel>, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Error> {
        let begun = now();
        let attempt = async {
            let session = match self.session.take() {
                Some(session) => session,
                None => self.client.session_at(0).await?,
            };
            let response =
                send(MembershipClient::new(session.channel.clone()), session.request(message))
                    .await?;
            self.session.replace(Some(session));
            Ok(response.into_inner())
        };
        timeout(limit, Box::pin(attempt)).await.unwrap_or_else(|_| {
            let failure = self.client.failures_since(begun).pop();
            Err(failure.map_or(Error::Deadline, |failure| Error::General(failure.reason)))
        })
    }
}

impl Contact {
    /// The member at `endpoint`. `flags` must have the password, if one is needed.
    pub(super) fn new(endpoint: &str, flags: &GlobalFlags) -> Result<Contact, Error> {
        let flags = GlobalFlags { endpoints: vec![endpoint.to_owned()], ..flags.clone() };
        let anonymous =
            GlobalFlags { user: String::new(), auth_jwt_token: String::new(), ..flags.clone() };
        Ok(Contact {
            endpoint: endpoint.to_owned(),
            anonymous: Link::new(&anonymous)?,
            with_login: Link::new(&flags)?,
            patience: flags.dial_timeout,
        })
    }

    /// Calls a member that belongs to a cluster.
    pub(super) async fn call<Q, R>(
        &self,
        limit: Duration,
        message: Q,
        send: impl AsyncFnOnce(MembershipClient<Channel>, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Error> {
        self.with_login.call(limit, message, send).await
    }

    /// Calls a waiting member.
    pub(super) async fn call_waiting<Q, R>(
        &self,
        limit: Duration,
        message: Q,
        send: impl AsyncFnOnce(MembershipClient<Channel>, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Error> {
        self.anonymous.call(limit, message, send).await
    }

    /// Asks what is at the endpoint.
    pub(super) async fn describe(&self) -> Found {
        let send =
            async |mut client: MembershipClient<Channel>, request| client.describe(request).await;
        match self.call_waiting(self.patience, DescribeRequest {}, send).await {
            Ok(response) => response.waiting.map_or(Found::Running, Found::Waiting),
            // etcd lacks the call.
            Err(Error::Rpc(status)) if status.code() == Code::Unimplemented => Found::Running,
            Err(error) => Found::Silent(error.to_string()),
        }
    }
}

/// The entry of a waiting member in its own list.
pub(super) fn own_entry(waiting: &WaitingMember) -> Member {
    waiting
        .members
        .iter()
        .find(|member| member.id == waiting.member_id)
        .cloned()
        .unwrap_or_default()
}

/// The host of a URL or an endpoint.
pub(super) fn host_of(url: &str) -> String {
    Address::parse(url).map(|address| address.name).unwrap_or_default()
}

/// The endpoint of `host`. All members are assumed to have the scheme and the port of the first of `--endpoints`.
pub(super) fn endpoint_of(host: &str, flags: &GlobalFlags) -> String {
    let model = flags.endpoints.first().map_or("", String::as_str);
    let scheme = ["http://", "https://"].into_iter().find(|scheme| model.starts_with(scheme));
    let authority = Address::parse(model).map(|address| address.authority()).unwrap_or_default();
    let port = authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    format!("{}{}", scheme.unwrap_or_default(), hosts::with_port(host, port.unwrap_or(CLIENT_PORT)))
}
