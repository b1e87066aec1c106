//! Health checks at `--listen-metrics-urls` while the member starts. A new member may wait for its cluster for hours,
//! and supervisors must not restart it meanwhile.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_base::memory::{ClientKind, Consumer};
use quorate_base::tls::DetachedSocket;
use quorate_tasks as tasks;
use tokio::runtime::Builder;
use tokio::sync::{Notify, mpsc, oneshot};

use super::accept::accept_all;
use super::handshake::TlsAcceptor;
use super::listen::Listener;
use super::{connection, early};
use crate::api::http as plain;
use crate::api::waiting::WaitingApi;

/// The time limit of a connection, which serves a single request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// How long accepted connections can still send their request after the member has started.
const LAST_REQUESTS_PAUSE: Duration = Duration::from_secs(1);

/// Responds on `listeners` until the returned sender is dropped.
pub(crate) fn serve(
    listeners: &[Listener],
    tls_acceptor: Option<&Arc<TlsAcceptor>>,
    api: &Arc<WaitingApi>,
) -> oneshot::Sender<()> {
    let (stop, stopped) = oneshot::channel();
    if let Err(error) = start(listeners, tls_acceptor.cloned(), Arc::clone(api), stopped) {
        tracing::error!(%error, "cannot respond to health checks before the member has started");
    }
    stop
}

/// Serves health checks on a separate thread, because loading a large store blocks the raft thread. Does nothing if
/// `listeners` is empty.
fn start(
    listeners: &[Listener],
    tls_acceptor: Option<Arc<TlsAcceptor>>,
    api: Arc<WaitingApi>,
    stopped: oneshot::Receiver<()>,
) -> io::Result<()> {
    let listeners = listeners.iter().map(Listener::try_clone).collect::<io::Result<Vec<_>>>()?;
    if listeners.is_empty() {
        return Ok(());
    }
    let runtime = Builder::new_current_thread().enable_all().build()?;
    tasks::spawn_thread("starting", move || {
        tasks::block_on(&runtime, async {
            let (sender, arrivals) = mpsc::unbounded_channel();
            let accept = |it| accept_all(it, tls_acceptor.clone(), sender.clone());
            let accepting = join_all(listeners.into_iter().map(accept));
            drop(sender);
            let accepting = async move {
                tokio::select! {
                    _ = accepting => {}
                    _ = stopped => {}
                }
                tokio::time::sleep(LAST_REQUESTS_PAUSE).await;
            };
            // Dropping the runtime closes the connections that are still open.
            tokio::select! {
                () = accepting => {}
                () = respond_all(arrivals, &api) => {}
            }
        });
    });
    Ok(())
}

async fn respond_all(
    mut arrivals: mpsc::UnboundedReceiver<(DetachedSocket, SocketAddr)>,
    api: &WaitingApi,
) {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some((arrival, from)) = arrivals.recv() => {
                let Some(memory) = Consumer::admit(&api.account, ClientKind::Metrics, from) else { continue };
                let waits_for = api.waiting.reason();
                let served = async move { early::until_evicted(&memory, respond(arrival, waits_for)).await };
                connections.push(tokio::time::timeout(CONNECTION_TIMEOUT, served));
            }
            Some(_) = connections.next() => {}
            else => return,
        }
    }
}

/// Serves one request. The next request needs a new connection, and by then the member may have started.
async fn respond(arrival: DetachedSocket, waits_for: Option<Arc<str>>) {
    let Ok(mut socket) = arrival.attach() else { return };
    if !connection::sends_in_time(&mut socket).await {
        return;
    }
    let responded = Arc::new(Notify::new());
    let sender = Arc::clone(&responded);
    let service = service_fn(move |request: Request<Incoming>| {
        let sender = Arc::clone(&sender);
        let waits_for = waits_for.clone();
        async move {
            let response = plain::starting(&request, waits_for.as_deref()).await;
            sender.notify_one();
            Ok::<_, Infallible>(response)
        }
    });
    let builder = early::builder();
    let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
    let ended = tokio::select! {
        biased;
        () = responded.notified() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
        ended = connection.as_mut() => ended,
    };
    if let Err(error) = ended {
        tracing::debug!(error, "a connection for a health check ended");
    }
}
