//! The workload's connections to real members. Each client has one connection, and replaces it after a timeout.
//!
//! A call is sent once. It is `Refused` only if the member refused it, and `Unsent` if the connection was never
//! established. After every other failure the outcome is `Unknown`.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::time::{Duration, Instant};

use futures_util::stream;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use quorate_tasks::clock;
use tonic::transport::{Channel, Endpoint};
use tonic::{ConnectError, Response, Status};

use crate::client;
use crate::history::{Op, Outcome, Reply};
use crate::watch::Watch;
use crate::workload::{ClusterClient, WatchStream};

/// The error of a call that was never sent.
const NO_CONNECTION: &str = "no connection";

/// Timeout of a client's call.
const DEADLINE: Duration = Duration::from_secs(1);

/// The interval of TCP keep-alive probes on a watch stream. Unanswered probes close the stream. A process that was
/// killed while its network link was down cannot close the connection itself.
const PROBE_EVERY: Duration = Duration::from_secs(1);
const PROBES: u32 = 4;

/// A client connection to the members at some endpoints.
#[derive(Debug)]
pub struct RealClient {
    endpoints: Vec<String>,
    start: Instant,
    at: Cell<usize>,
    /// The connection to the current member.
    channel: RefCell<Channel>,
}

impl RealClient {
    /// A client that starts at member `at` modulo the number of members. Times are relative to `start`.
    pub fn new(endpoints: &[String], at: usize, start: Instant) -> RealClient {
        let at = at % endpoints.len();
        let channel = RefCell::new(client::channel(&endpoints[at], DEADLINE));
        RealClient { endpoints: endpoints.to_vec(), start, at: Cell::new(at), channel }
    }

    fn connect_to(&self, at: usize) {
        self.at.set(at % self.endpoints.len());
        self.channel.replace(client::channel(&self.endpoints[self.at.get()], DEADLINE));
    }

    async fn send(channel: Channel, op: Op) -> Result<Reply, Status> {
        let mut kv = client::kv(channel.clone());
        let mut lease = LeaseClient::new(channel);
        Ok(match op {
            Op::Range(request) => Reply::Range(kv.range(request).await?.into_inner()),
            Op::Put(request) => Reply::Put(kv.put(request).await?.into_inner()),
            Op::Delete(request) => Reply::Delete(kv.delete_range(request).await?.into_inner()),
            Op::Txn(request) => Reply::Txn(kv.txn(request).await?.into_inner()),
            Op::Compact(request) => Reply::Compact(kv.compact(request).await?.into_inner()),
            Op::Grant(request) => Reply::Grant(lease.lease_grant(request).await?.into_inner()),
            Op::Revoke(request) => Reply::Revoke(lease.lease_revoke(request).await?.into_inner()),
            Op::TimeToLive(request) => {
                Reply::TimeToLive(lease.lease_time_to_live(request).await?.into_inner())
            }
            Op::KeepAlive(request) => {
                let requests = stream::iter([request]);
                let mut answers =
                    lease.lease_keep_alive(requests).await.map(Response::into_inner)?;
                let answer = answers.message().await?;
                Reply::KeepAlive(answer.ok_or_else(|| Status::unavailable("the stream ended"))?)
            }
        })
    }
}

impl ClusterClient for RealClient {
    type Watch = RealWatch;

    fn now(&self) -> Duration {
        clock::now() - self.start
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    async fn call(&self, op: Op) -> Outcome {
        let channel = self.channel.borrow().clone();
        // The connection's deadline applies only until the response headers arrive. This timeout covers the whole call.
        match tokio::time::timeout(DEADLINE * 2, RealClient::send(channel, op)).await {
            Ok(Ok(reply)) => Outcome::Ok(reply),
            Ok(Err(status)) if was_never_sent(&status) => Outcome::Unsent(NO_CONNECTION.to_owned()),
            Ok(Err(status)) => {
                let outcome = Outcome::failed(status.code(), status.message());
                if let Outcome::Unknown(_) = outcome {
                    // Reconnects, because the connection may be waiting for a TCP retransmission that comes only much
                    // later.
                    self.connect_to(self.at.get());
                }
                outcome
            }
            Err(_) => {
                self.connect_to(self.at.get());
                Outcome::Unknown("no answer in time".to_owned())
            }
        }
    }

    fn watch(&self, request: WatchCreateRequest) -> RealWatch {
        let endpoint = Endpoint::from_shared(self.endpoints[self.at.get()].clone());
        let endpoint = endpoint.expect("a client URL is a URL").connect_timeout(DEADLINE);
        let endpoint = endpoint.tcp_keepalive(Some(PROBE_EVERY));
        let endpoint = endpoint.tcp_keepalive_interval(Some(PROBE_EVERY));
        let endpoint = endpoint.tcp_keepalive_retries(Some(PROBES));
        let watch = Watch::open_on(endpoint.tcp_nodelay(true).connect_lazy(), false);
        watch.create(request);
        RealWatch { watch: Some(watch) }
    }

    fn switch_member(&self) {
        self.connect_to(self.at.get() + 1);
    }
}

/// Whether the request of a failed call certainly reached no member.
fn was_never_sent(status: &Status) -> bool {
    let mut cause: Option<&dyn Error> = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// A watch stream to one member.
pub struct RealWatch {
    /// `None` once it has ended.
    watch: Option<Watch>,
}

impl WatchStream for RealWatch {
    async fn next(&mut self) -> Option<WatchResponse> {
        let response = self.watch.as_mut()?.try_next().await.ok();
        if response.is_none() {
            self.watch = None;
        }
        response
    }

    fn request_progress(&mut self) {
        if let Some(watch) = &self.watch {
            watch.request_progress();
        }
    }
}
