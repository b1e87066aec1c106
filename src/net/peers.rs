//! The peer ports: RPCs of other members, and a few pages.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ::http::{Request, Version};
use futures_util::{FutureExt, TryFutureExt};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use quorate_base::config::Url;
use quorate_base::limits;
use quorate_base::tls::{DetachedSocket, MemberHosts, Socket};
use quorate_member::{CANDIDACY_PATH, Member, PEER_PORT_PATH};
use quorate_proto::quorate::peer::peer_server::PeerServer;
use quorate_raft::peers::{CoalescingStream, Peers, ReturnAddress};
use quorate_raft::{MeteredService, PeerService, Timeouts, request_peer_urls};
use quorate_tasks as tasks;
use tokio::sync::{mpsc, watch};

use super::accept::accept_all;
use super::connection;
use super::handshake::TlsAcceptor;
use super::header_timer::HeaderTimer;
use super::listen::Listener;
use crate::api::http as plain;
use crate::api::http::console::report;

/// The maximum size of the HTTP/2 frames that other members send. Each frame takes a system call, so the default of
/// 16 KiB is too small for snapshots and large entries. A larger frame would delay pings on a slow link.
const FRAME_BYTES_MAX: u32 = 64 * 1024;

/// The pause between two requests for the members, which any client's certificate can cause.
const MEMBERS_REQUEST_PAUSE: Duration = Duration::from_secs(1);

/// The member, set once it has started.
pub(crate) type MemberCell = Arc<OnceLock<Arc<Member>>>;

/// What answers the RPCs. A member without data replaces it once it knows its ids.
struct Rpcs {
    service: MeteredService<PeerServer<PeerService>>,
    peers: Arc<Peers>,
}

/// Returns the function that sets the service for RPCs. Its first call opens the peer ports, and the later ones also
/// apply to the connections that are open.
pub(crate) fn server(
    mut listeners: Vec<Listener>,
    tls_acceptor: Option<Arc<TlsAcceptor>>,
    hosts: Arc<MemberHosts>,
    cell: MemberCell,
) -> impl FnMut(&Arc<PeerService>, &Arc<Peers>) {
    let mut current: Option<watch::Sender<Rpcs>> = None;
    move |service, peers| {
        let service = PeerServer::from_arc(Arc::clone(service))
            .max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::PEER_MESSAGE_BYTES_MAX);
        let service = MeteredService::new(service, Arc::clone(peers));
        let rpcs = Rpcs { service, peers: Arc::clone(peers) };
        if let Some(current) = &current {
            current.send_replace(rpcs);
            return;
        }
        let rpcs = current.insert(watch::Sender::new(rpcs)).subscribe();
        follow_members(&hosts, rpcs.clone());
        serve(std::mem::take(&mut listeners), tls_acceptor.as_ref(), rpcs, &cell);
    }
}

/// Serves the peer ports on the current runtime, which runs on the raft thread: RPCs of other members, the pages
/// of `api::http::peers`, and the report for the consoles of other members.
fn serve(
    listeners: Vec<Listener>,
    tls_acceptor: Option<&Arc<TlsAcceptor>>,
    rpcs: watch::Receiver<Rpcs>,
    cell: &MemberCell,
) {
    let (sender, mut arrivals) = mpsc::unbounded_channel::<(DetachedSocket, SocketAddr)>();
    for listener in listeners {
        if let Err(error) = listener.listen() {
            tracing::error!(%error, "other members cannot connect");
        }
        let tls_acceptor = tls_acceptor.cloned();
        let sender = sender.clone();
        tasks::spawn("peer-accept", accept_all(listener, tls_acceptor, sender));
    }
    let cell = Arc::clone(cell);
    let timeouts = rpcs.borrow().peers.timeouts();
    tasks::spawn("peer-arrival", async move {
        while let Some((arrival, from)) = arrivals.recv().await {
            if let Ok(socket) = arrival.attach() {
                let connection = serve_peer(
                    socket,
                    ReturnAddress(from.ip()),
                    rpcs.clone(),
                    Arc::clone(&cell),
                    timeouts,
                );
                tasks::spawn("peer-connection", connection);
            }
        }
    });
}

/// Keeps the `hosts` by which the peer ports recognise members up to date.
fn follow_members(hosts: &Arc<MemberHosts>, rpcs: watch::Receiver<Rpcs>) {
    let known = rpcs.clone();
    hosts.follow(move || Url::hosts_of(&known.borrow().peers.all_urls()));
    let hosts = Arc::clone(hosts);
    tasks::spawn("member-hosts", async move {
        loop {
            hosts.wait_unknown_host().await;
            let peers = Arc::clone(&rpcs.borrow().peers);
            hosts.set_reported(Url::hosts_of(&request_peer_urls(&peers).await));
            tokio::time::sleep(MEMBERS_REQUEST_PAUSE).await;
        }
    });
}

async fn serve_peer(
    mut socket: Socket,
    address: ReturnAddress,
    rpcs: watch::Receiver<Rpcs>,
    cell: MemberCell,
    timeouts: Timeouts,
) {
    if !connection::sends_in_time(&mut socket).await {
        return;
    }
    let service = service_fn(move |mut request: Request<Incoming>| {
        if let Some(refusal) = plain::access::refuse_at_peer_port(&request) {
            return std::future::ready(Ok(refusal.map(Either::Right)))
                .right_future()
                .right_future();
        }
        // Members use HTTP/2. Browsers do so only with TLS, where a page cannot pose as the member's own.
        let is_http_2 = request.version() == Version::HTTP_2;
        if is_http_2 && report::serves(request.uri().path()) {
            let cell = Arc::clone(&cell);
            let report = async move {
                Ok(report::handle(cell.get(), request.into_parts().0).await.map(Either::Right))
            };
            return report.boxed().left_future().right_future();
        }
        if request.uri().path() == CANDIDACY_PATH {
            let member = cell.get().cloned();
            let headers = request.into_parts().0.headers;
            let page = async move {
                Ok(plain::peers::candidacy(member.as_deref(), headers).await.map(Either::Right))
            };
            return page.boxed().left_future().right_future();
        }
        if is_http_2 && request.uri().path() != PEER_PORT_PATH {
            request.extensions_mut().insert(address);
            let response = TowerToHyperService::new(rpcs.borrow().service.clone()).call(request);
            return response.map_ok(|response| response.map(Either::Left)).left_future();
        }
        let page = plain::peers::handle(cell.get().map(|member| &**member), &request);
        std::future::ready(Ok(page.map(Either::Right))).right_future().right_future()
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(HeaderTimer::default()).header_read_timeout(limits::HTTP_IDLE_TIMEOUT);
    // Responses are flushed one poll later, so they must survive the end of the request stream.
    builder.http1().half_close(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_frame_size(FRAME_BYTES_MAX)
        .initial_stream_window_size(limits::PEER_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::PEER_CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(limits::PEER_KEEPALIVE_INTERVAL)
        .keep_alive_timeout(timeouts.silence());
    let socket = TokioIo::new(CoalescingStream::new(socket));
    if let Err(error) = builder.serve_connection(socket, service).await {
        tracing::debug!(error, "a peer connection ended");
    }
}
