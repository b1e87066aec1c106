//! The etcd v3 API over gRPC, with etcd's codes and texts.
//!
//! `methods` lists the RPCs and their handlers. A handler decodes the request, validates it, calls [`Member`] and
//! encodes the response. Handlers keep no state between calls. Unknown methods result in grpc-go's `Unimplemented`.
//!
//! - `serve`: the steps that all calls share. `write_metadata`: request ids and messages. `long_lived`:
//!   credentials that change during a call. `restricted`: calls to a member that cannot become ready.
//! - `kv`, `watch`, `lease`, `auth`, `cluster`, `maintenance` with `downgrade`: the services of the same names.
//! - `coordination/`: locks and elections. `operate/`: Quorate's own services.
//! - `reflection`: gRPC reflection. `remedies`: the way out of refusals.
//! - `encode`: responses of KV, encoded without intermediate messages. `gateway`: JSON over HTTP.
//!
//! **Invariant:** this layer neither changes the state nor orders requests. A refused request has no effect.

use std::net::IpAddr;
use std::sync::Arc;

use quorate_base::memory::Consumer;
use quorate_base::metrics::Metrics;
use quorate_grpc::{Credentials, Deadlines};
use quorate_member::{Client, Member, Worker};

use crate::api::phase::Restriction;

mod auth;
mod cluster;
mod coordination;
mod downgrade;
mod encode;
pub(crate) mod gateway;
mod kv;
mod lease;
mod long_lived;
mod maintenance;
mod methods;
mod operate;
mod reflection;
mod remedies;
mod restricted;
mod serve;
mod watch;
mod write_metadata;

pub use methods::METHODS;
pub(crate) use operate::{AloneRequest, AloneRequests};
pub use remedies::REMEDIES;
pub(crate) use restricted::Gate;

/// The allowance for gRPC framing above `--max-request-bytes`, as in etcd.
const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// The etcd API on one worker thread.
#[derive(Clone)]
pub struct Api {
    member: Arc<Member>,
    client: Client,
    credentials: Credentials,
    metrics: Arc<Metrics>,
    deadlines: Arc<Deadlines>,
    message_bytes_max: usize,
    /// The memory account of the connection, to which its calls are charged.
    memory: Consumer,
    /// `None` if the member was ready when the connection was opened.
    gate: Option<Arc<Gate>>,
    /// `None` if no server can restart the member.
    alone_requests: Option<Arc<AloneRequests>>,
}

impl Api {
    /// Creates the API of `member` for the thread of `worker`.
    pub fn new(member: Arc<Member>, worker: Arc<Worker>, metrics: Arc<Metrics>) -> Self {
        let message_bytes_max = member.options().request_bytes_max + GRPC_OVERHEAD_BYTES;
        let client = Client::new(worker);
        let credentials = Credentials::default();
        let deadlines = Arc::default();
        let memory = Consumer::unlimited();
        Api {
            member,
            client,
            credentials,
            metrics,
            deadlines,
            message_bytes_max,
            memory,
            gate: None,
            alone_requests: None,
        }
    }

    /// Lets the API pass calls of ContinueAlone on to the server.
    pub(crate) fn set_alone_requests(&mut self, requests: AloneRequests) {
        self.alone_requests = Some(Arc::new(requests));
    }

    /// A copy of the API for a connection from `address`, which charges its calls to `memory`.
    pub(crate) fn for_connection(
        &self,
        address: IpAddr,
        memory: &Consumer,
        gate: Option<Arc<Gate>>,
    ) -> Api {
        let client = self.client.with_address(Some(address));
        Api { client, memory: memory.clone(), gate, ..self.clone() }
    }

    /// Why the connection serves only some calls; `None` if it serves all.
    pub(crate) fn restriction(&self) -> Option<&Restriction> {
        self.gate.as_deref().map(Gate::restriction)
    }

    /// The connection that the API belongs to.
    pub(crate) fn memory(&self) -> &Consumer {
        &self.memory
    }

    /// The worker thread that the API belongs to.
    pub fn worker(&self) -> &Arc<Worker> {
        self.client.worker()
    }

    fn response_bytes_max(&self) -> usize {
        self.member.options().response_bytes_max
    }
}
