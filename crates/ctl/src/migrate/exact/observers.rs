//! Finds out whether the members of the source are stopped. A fenced member still serves reads and renews leases.
//!
//! A member is stopped if its own URLs refuse connections. But etcd's graceful stop closes the port for clients first,
//! and serves their open streams for seconds more. So a stream is held to each member, and its peer URLs are checked, too.
//!
//! Each member is observed at its own pace, from before the fence on. So the timeouts of a dead machine do not add to the
//! time for which clients wait.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, stream};
use quorate_client::ClusterId;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::{MemberListRequest, WatchRequest};
use quorate_proto::quorate::operate::SourceMember;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::cluster::RETRY_PAUSE;
use super::members::{PROBE_TIMEOUT, Port, probe_all};
use super::sides::Sides;
use crate::client::{Client, now};
use crate::flags::GlobalFlags;

/// The pause between two checks of a member, of the source, or of their results.
pub(super) const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// What was last seen of a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    /// It responds. No confirmation outweighs that.
    Running,
    /// It refuses new connections, but still serves an earlier one.
    Stopping,
    /// Its own URLs accept connections, but nothing responds. It may be frozen or starting, or lack a majority.
    Listening,
    /// There is no evidence either way.
    Silent,
    Stopped,
}

impl Presence {
    /// Whether only the operator can tell that the member has stopped.
    pub(super) fn is_unclear(self) -> bool {
        matches!(self, Presence::Listening | Presence::Silent)
    }
}

/// Who responds at a URL.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Responder {
    None,
    /// Another cluster, such as the copy, or a proxy without a backend.
    Other,
    Source,
}

/// Observes one member of the source.
pub(super) struct Observer {
    pub(super) member: SourceMember,
    source_id: u64,
    /// Has no login, because that would need a majority. `None` if the member has no usable client URL.
    client: Option<Client>,
    is_held: Cell<bool>,
    /// `None` until the first check has ended.
    presence: Cell<Option<Presence>>,
}

impl Observer {
    fn new(sides: &Sides, member: SourceMember) -> Observer {
        let endpoints = member.client_urls.clone();
        let anonymous =
            GlobalFlags { endpoints, user: String::new(), ..sides.source.flags.clone() };
        Observer {
            member,
            source_id: sides.source_cluster_id(),
            client: Client::for_repair(&anonymous).ok(),
            is_held: Cell::new(false),
            presence: Cell::new(None),
        }
    }

    /// The result of the latest check.
    pub(super) fn presence(&self) -> Presence {
        self.presence.get().expect("`Observers::during` waits for the first check")
    }

    async fn keep_checking(&self) -> Infallible {
        loop {
            self.presence.set(Some(self.check().await));
            sleep(CHECK_PAUSE).await;
        }
    }

    async fn check(&self) -> Presence {
        let SourceMember { client_urls, peer_urls, needs_confirmation, .. } = &self.member;
        let asked = join_all((0..client_urls.len()).map(|number| self.responder_at(number))).await;
        let responder = asked.into_iter().max().unwrap_or(Responder::None);
        if responder == Responder::Source {
            return Presence::Running;
        }
        let (clients, peers) = tokio::join!(probe_all(client_urls), probe_all(peer_urls));
        let all_refuse = |ports: &[Port]| ports.iter().all(|port| *port == Port::Refuses);
        if all_refuse(&clients) && self.is_held.get() {
            return Presence::Stopping;
        }
        let ports = [clients, peers].concat();
        match responder {
            _ if *needs_confirmation => Presence::Silent,
            _ if all_refuse(&ports) => Presence::Stopped,
            Responder::None if ports.contains(&Port::Accepts) => Presence::Listening,
            _ => Presence::Silent,
        }
    }

    /// Who responds at the client URL `number`.
    async fn responder_at(&self, number: usize) -> Responder {
        let Some(client) = &self.client else { return Responder::None };
        let began = now();
        let endpoint = &self.member.client_urls[number];
        // The client would keep trying to connect.
        let failed = async {
            while client.failures_since(began).iter().all(|it| it.endpoint != *endpoint) {
                sleep(RETRY_PAUSE / 5).await;
            }
        };
        let asked = async {
            let session = tokio::select! {
                Ok(session) = client.session_at(number) => session,
                () = failed => return Responder::None,
            };
            let request = session.request(MemberListRequest { linearizable: false });
            let listed = ClusterClient::new(session.channel).member_list(request).await;
            match (ClusterId::from_member_list(&listed), listed) {
                (Some(cluster), _) if cluster.id != self.source_id => Responder::Other,
                (None, Err(status)) => responder_of(&status),
                _ => Responder::Source,
            }
        };
        timeout(PROBE_TIMEOUT, asked).await.unwrap_or(Responder::None)
    }

    /// Keeps a stream open to the member for as long as it serves one.
    async fn hold_stream(&self) -> Infallible {
        let Some(client) = &self.client else { std::future::pending().await };
        loop {
            if let Ok(session) = client.session_at(0).await {
                self.is_held.set(true);
                let request = session.request(stream::pending::<WatchRequest>());
                // No watch is created, so nothing arrives but the end.
                if let Ok(opened) = WatchClient::new(session.channel).watch(request).await {
                    drop(opened.into_inner().message().await);
                }
                self.is_held.set(false);
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Who has sent an error that names no cluster. A refusal for lack of a login is a response of the source, too.
fn responder_of(status: &Status) -> Responder {
    if std::error::Error::source(status).is_some() {
        return Responder::None;
    }
    let is_proxy =
        status.code() == Code::Unavailable && !status.message().starts_with("etcdserver: ");
    if is_proxy { Responder::Other } else { Responder::Source }
}

/// Observes the whole source while [`Observers::during`] runs.
pub(super) struct Observers {
    pub(super) members: Vec<Observer>,
    /// One for each endpoint in `--from`, which may be the only way to a member.
    endpoints: Vec<Observer>,
}

impl Observers {
    pub(super) fn new(sides: &Sides, members: &[SourceMember]) -> Observers {
        let of_endpoint = |url: &String| {
            let client_urls = vec![url.clone()];
            Observer::new(
                sides,
                SourceMember { client_urls, needs_confirmation: true, ..SourceMember::default() },
            )
        };
        Observers {
            members: members.iter().map(|member| Observer::new(sides, member.clone())).collect(),
            endpoints: sides.source.flags.endpoints.iter().map(of_endpoint).collect(),
        }
    }

    /// Starts `work` once every member has been checked, and observes the source until it has finished.
    pub(super) async fn during<R>(&self, work: impl Future<Output = R>) -> R {
        let all = || self.members.iter().chain(&self.endpoints);
        let checks = all().map(|observer| observer.keep_checking().boxed_local());
        let streams = self.members.iter().map(|observer| observer.hold_stream().boxed_local());
        let work = async {
            until(|| all().all(|observer| observer.presence.get().is_some())).await;
            let lacks_stream =
                |it: &Observer| it.presence() == Presence::Running && !it.is_held.get();
            timeout(PROBE_TIMEOUT, until(|| !self.members.iter().any(lacks_stream))).await.ok();
            work.await
        };
        tokio::select! {
            biased;
            _ = join_all(checks.chain(streams)) => unreachable!("--from has an endpoint, whose checks never end"),
            result = work => result,
        }
    }

    /// Whether the source responds at an endpoint in `--from`.
    pub(super) fn responds_at_from(&self) -> bool {
        self.endpoints.iter().any(|observer| observer.presence() == Presence::Running)
    }
}

/// Polls until `is_met`.
pub(super) async fn until(is_met: impl Fn() -> bool) {
    while !is_met() {
        sleep(CHECK_PAUSE / 5).await;
    }
}
