//! The client ports of a member that waits for a cluster, which can take hours.
//!
//! Operators must learn why it waits. But the gRPC project's libraries, and with them etcd's clients, send calls to every
//! endpoint that completes HTTP/2's handshake, and do not repeat a refused write. They send nothing before the server's
//! SETTINGS frame, whereas `quoratectl`, curl and probes send their request at once. So the member responds only on
//! connections that already have a request. It holds the others, as its listen queue would, and hands them to the worker
//! threads once it serves clients.
//!
//! A member that starts without having to wait accepts nothing here.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_base::memory::{Charge, ClientKind, Consumer};
use quorate_tasks::{self as tasks, clock};
use tokio::runtime::Builder;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::accept::{Connection, Dispatcher, accept_clients};
use super::early;
use super::handshake::{PREFACE, TlsAcceptor};
use super::listen::{Listener, Listeners, Protocol};
use crate::api::http::Port;
use crate::api::waiting::{REQUEST_BYTES_MAX, WaitingApi};

/// A client that has sent no request within this time is taken to wait for the server.
const REQUEST_WAIT: Duration = Duration::from_secs(5);

/// The longest pause between two looks at what a client has sent.
const PEEK_PAUSE_MAX: Duration = Duration::from_millis(200);

/// HTTP/2 clients send less than this before their first request.
const PEEK_BYTES: usize = 1024;

/// A connection is closed after this time, because its client may be gone. gRPC libraries give up after 20 seconds.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(120);

/// How long the calls of a connection may take to end once the member no longer waits.
const LAST_CALLS_TIMEOUT: Duration = Duration::from_secs(2);

/// The most memory that a request in progress can take.
const CALL_BYTES: usize = REQUEST_BYTES_MAX + early::HEADER_LIST_BYTES_MAX as usize;

/// The dispatcher, once the member serves clients.
type Successor = watch::Receiver<Option<Arc<Dispatcher>>>;

/// Responds on the client ports while the member waits. Dropping it closes the connections that it holds.
pub(crate) struct WaitingPorts {
    successor: watch::Sender<Option<Arc<Dispatcher>>>,
}

impl WaitingPorts {
    /// Starts a thread for the ports, because opening or importing data blocks the raft thread.
    pub(crate) fn serve(
        listeners: &Listeners,
        tls_acceptor: Option<Arc<TlsAcceptor>>,
        api: Arc<WaitingApi>,
    ) -> io::Result<WaitingPorts> {
        let mut ports = Vec::new();
        for (port, listeners) in
            [(listeners.client_port(), &listeners.clients), (Port::Http, &listeners.http)]
        {
            for listener in listeners {
                ports.push((listener.try_clone()?, Protocol::Http(port)));
            }
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (sender, successor) = watch::channel(None);
        tasks::spawn_thread("waiting", move || {
            tasks::block_on(&runtime, serve_ports(ports, tls_acceptor, &api, &successor));
        });
        Ok(WaitingPorts { successor: sender })
    }

    /// Stops accepting connections, and passes those that are held to `dispatcher`.
    pub(crate) fn hand_over(&self, dispatcher: &Arc<Dispatcher>) {
        self.successor.send_replace(Some(Arc::clone(dispatcher)));
    }
}

/// Waits for the dispatcher; `None` if the member stops first.
async fn dispatcher_of(successor: &Successor) -> Option<Arc<Dispatcher>> {
    successor.clone().wait_for(Option::is_some).await.ok()?.clone()
}

/// Returns once the ports are handed over, and no connection is left.
async fn serve_ports(
    ports: Vec<(Listener, Protocol)>,
    tls_acceptor: Option<Arc<TlsAcceptor>>,
    api: &Arc<WaitingApi>,
    successor: &Successor,
) {
    let (sender, mut arrivals) = mpsc::unbounded_channel();
    let accepting = async move {
        api.waiting.until(true).await;
        let accept = |(listener, protocol)| {
            accept_clients(listener, protocol, tls_acceptor.clone(), sender.clone())
        };
        join_all(ports.into_iter().map(accept)).await;
    };
    let accepting = async {
        tokio::select! {
            biased;
            _ = dispatcher_of(successor) => {}
            () = accepting => {}
        }
    };
    let serving = async {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(connection) = arrivals.recv() => {
                    connections.push(timeout(CONNECTION_TIMEOUT, serve(connection, api, successor)));
                }
                Some(_) = connections.next() => {}
                else => return,
            }
        }
    };
    tokio::join!(accepting, serving);
}

/// Responds on `connection`, or holds it for the worker threads.
async fn serve(mut connection: Connection, api: &Arc<WaitingApi>, successor: &Successor) {
    let Some(memory) = Consumer::admit(&api.account, ClientKind::Etcd, connection.from) else {
        return;
    };
    let answerable = async {
        if !sends_request(&mut connection).await? {
            std::future::pending::<()>().await;
        }
        api.waiting.until(true).await;
        io::Result::Ok(())
    };
    tokio::select! {
        biased;
        dispatcher = dispatcher_of(successor) => {
            if let Some(dispatcher) = dispatcher {
                dispatcher.dispatch(usize::from(connection.from.port()), connection);
            }
        }
        answerable = answerable => {
            if answerable.is_ok() {
                early::until_evicted(&memory, respond(connection, api, &memory)).await;
            }
        }
    }
}

/// Whether the client sends a request without waiting for the server. Consumes nothing.
async fn sends_request(connection: &mut Connection) -> io::Result<bool> {
    let begun = clock::now();
    loop {
        if has_request(&connection.arrival.peek(PEEK_BYTES)?) {
            return Ok(true);
        }
        let waited = clock::now().saturating_duration_since(begun);
        if waited > REQUEST_WAIT {
            return Ok(false);
        }
        // Poll, because bytes that are not consumed keep the socket readable.
        sleep(waited.clamp(Duration::from_millis(1), PEEK_PAUSE_MAX)).await;
    }
}

/// Whether the first `bytes` of a connection are HTTP/1, or reach a HEADERS frame of HTTP/2.
fn has_request(bytes: &[u8]) -> bool {
    const FRAME_HEADER_BYTES: usize = 9;
    const HEADERS: u8 = 1;
    let Some(mut frames) = bytes.strip_prefix(PREFACE) else { return !PREFACE.starts_with(bytes) };
    while let [high, middle, low, kind, ..] = *frames {
        if kind == HEADERS {
            return true;
        }
        let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        frames = frames.get(FRAME_HEADER_BYTES + length..).unwrap_or_default();
    }
    false
}

/// Serves requests until the member no longer waits.
async fn respond(connection: Connection, api: &Arc<WaitingApi>, memory: &Consumer) {
    let Connection { arrival, user, .. } = connection;
    let Ok(socket) = arrival.attach() else { return };
    let service = service_fn(|request| {
        let api = Arc::clone(api);
        let user = user.clone();
        let mut charge = Charge::new(memory);
        // Decide before the call's task runs, because requests can arrive faster than those tasks get their turn.
        let request = charge.try_hold_more(CALL_BYTES).then_some(request);
        async move {
            let _charge = charge;
            let request = request.ok_or_else(|| io::Error::from(io::ErrorKind::OutOfMemory))?;
            io::Result::Ok(api.handle(request, user).await)
        }
    });
    let mut builder = early::builder();
    // Pings end the calls of a client whose machine has gone, and with them any permission to form a cluster.
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(REQUEST_WAIT)
        .keep_alive_timeout(REQUEST_WAIT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
    // The result does not matter: it concerns only this client.
    tokio::select! {
        _ = connection.as_mut() => {}
        () = api.waiting.until(false) => {
            connection.as_mut().graceful_shutdown();
            drop(timeout(LAST_CALLS_TIMEOUT, connection).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_do_not_wait_for_the_server_have_a_request() {
        let settings = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 1, 0, 1, 0, 1];
        let headers = [0, 0, 50, 1, 4];
        let waits = [&PREFACE[..], &settings].concat();
        for length in 0..=waits.len() {
            assert!(!has_request(&waits[..length]), "{length}");
        }
        assert!(has_request(&[&waits[..], &headers].concat()));
        assert!(has_request(b"GET /readyz"));
    }
}
