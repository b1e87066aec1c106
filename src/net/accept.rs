//! Accepts connections, and assigns client connections to the worker threads round-robin. Connections with TLS pass
//! through [`super::handshake`] first.
//!
//! Connections leave a sixteenth of the process's file descriptors for its files: from 256 to 1,024, but at most a
//! quarter.

use std::io::Write;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate_base::tls::DetachedSocket;
use quorate_grpc::CommonName;
use quorate_redis_server as redis;
use quorate_tasks as tasks;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::handshake::TlsAcceptor;
use super::listen::{Listener, Protocol};

/// The number of file descriptors that client connections must leave free. At most a quarter of the process's limit is
/// reserved.
const DESCRIPTORS_RESERVED: u64 = 256;

/// If the process's limit is high, clients leave a sixteenth of it free, up to this number. A large store needs several
/// hundred descriptors for its value files.
const DESCRIPTORS_RESERVED_MAX: u64 = 1024;

/// `TCP_NOTSENT_LOWAT`: the maximum number of unsent bytes that the kernel buffers for a client that does not read. By
/// default the kernel buffers up to 4 MiB, and that memory counts towards the limit of a container.
const UNSENT_BYTES_MAX: u32 = 256 * 1024;

/// An accepted client connection on its way to a worker thread.
pub(crate) struct Connection {
    pub(crate) arrival: DetachedSocket,
    pub(crate) protocol: Protocol,
    pub(crate) from: SocketAddr,
    /// The user named by the client's certificate, if one is required.
    pub(crate) user: Option<CommonName>,
}

/// The number of file descriptors that the process may have.
fn process_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The lowest of `limit` file descriptors that client connections may not use.
fn client_limit(limit: u64) -> u64 {
    let reserved = (limit / 16).clamp(DESCRIPTORS_RESERVED, DESCRIPTORS_RESERVED_MAX);
    limit - reserved.min(limit / 4)
}

/// The lowest of `limit` file descriptors that peer connections may not use. They leave at most half as many free as
/// clients do, so that peers can still connect when clients have used up their descriptors.
fn peer_limit(limit: u64) -> u64 {
    limit - DESCRIPTORS_RESERVED.min(limit / 4) / 2
}

/// Accepts client connections and assigns them to the worker threads round-robin.
///
/// The last file descriptors are reserved for files. If the process ran out of descriptors, the storage or the log
/// would fail and stop the member.
pub(crate) struct Dispatcher {
    tls_acceptor: Option<Arc<TlsAcceptor>>,
    workers: Vec<mpsc::UnboundedSender<Connection>>,
    /// A connection with this file descriptor or a higher one is closed. The system always assigns the lowest free
    /// descriptor, so this limits the number of open connections.
    descriptor_limit: u64,
    is_full: AtomicBool,
}

impl Dispatcher {
    /// `tls_acceptor` is `None` if no port uses TLS.
    pub(crate) fn new(tls_acceptor: Option<Arc<TlsAcceptor>>) -> Self {
        Dispatcher {
            tls_acceptor,
            workers: Vec::new(),
            descriptor_limit: client_limit(process_limit()),
            is_full: AtomicBool::new(false),
        }
    }

    /// The number of file descriptors that client connections and files can use.
    pub(crate) fn descriptor_limit(&self) -> u64 {
        self.descriptor_limit
    }

    /// Adds a worker thread. It receives its connections from the returned channel.
    pub(crate) fn add_worker(&mut self) -> mpsc::UnboundedReceiver<Connection> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.workers.push(sender);
        receiver
    }

    /// Starts to accept connections on `listeners`. Aborting one of the returned tasks closes its port.
    pub(crate) fn accept(
        self: &Arc<Self>,
        listeners: Vec<Listener>,
        protocol: Protocol,
    ) -> Vec<JoinHandle<()>> {
        let spawn =
            |listener| tasks::spawn("accept", Arc::clone(self).accept_on(listener, protocol));
        listeners.into_iter().map(spawn).collect()
    }

    async fn accept_on(self: Arc<Self>, listener: Listener, protocol: Protocol) {
        let Listener { bound, policy, .. } = listener;
        let acceptor = match bound.into_acceptor() {
            Ok(acceptor) => acceptor,
            Err(error) => return tracing::error!(%error, "cannot accept connections"),
        };
        for turn in 0usize.. {
            let (stream, from) = acceptor.next().await;
            if self.is_stopped() {
                // Closes the port, so that clients are refused and try another member.
                return;
            }
            if !self.has_capacity(&stream) {
                if policy.is_none() && matches!(protocol, Protocol::Redis(_)) {
                    send_refusal(stream);
                }
                continue;
            }
            // Fails for Unix sockets, whose buffers are small anyway.
            drop(quorate_os::limit_unsent_bytes(&stream, UNSENT_BYTES_MAX));
            if let (Some(policy), Some(tls_acceptor)) = (&policy, &self.tls_acceptor) {
                let dispatcher = Arc::clone(&self);
                let on_accept = move |arrival, user| {
                    dispatcher.dispatch(turn, Connection { arrival, protocol, from, user });
                };
                tls_acceptor.accept(stream, from, policy, Box::new(on_accept));
            } else if let Ok(stream) = stream.into_std() {
                let arrival = DetachedSocket::plain(stream);
                self.dispatch(turn, Connection { arrival, protocol, from, user: None });
            }
        }
    }

    /// Whether the worker threads no longer take connections, because the member is stopping.
    fn is_stopped(&self) -> bool {
        self.workers.iter().all(mpsc::UnboundedSender::is_closed)
    }

    /// Whether the connection can be served without using a reserved file descriptor.
    fn has_capacity(&self, stream: &TcpStream) -> bool {
        let is_full = stream.as_raw_fd() as u64 >= self.descriptor_limit;
        if is_full != self.is_full.swap(is_full, Relaxed) && is_full {
            let limit = self.descriptor_limit;
            tracing::warn!(limit, "connections are refused: too many open files; raise ulimit -n");
        }
        !is_full
    }

    pub(super) fn dispatch(&self, turn: usize, connection: Connection) {
        // Fails only while the member is stopping. The connection is then closed.
        drop(self.workers[turn % self.workers.len()].send(connection));
    }
}

/// Tells a Redis client why its connection is closed.
fn send_refusal(stream: TcpStream) {
    if let Ok(mut stream) = stream.into_std() {
        // Does not block, because the send buffer of a new connection is empty. Fails if the client has disconnected.
        drop(stream.write(redis::TOO_MANY_CLIENTS));
    }
}

/// Accepts connections that are not served by a worker thread, and sends each with its source. Returns only if the
/// listener cannot be used at all.
pub(super) async fn accept_all(
    listener: Listener,
    tls_acceptor: Option<Arc<TlsAcceptor>>,
    arrivals: mpsc::UnboundedSender<(DetachedSocket, SocketAddr)>,
) {
    // Sending fails only if the connections are no longer served.
    let on_accept = move |arrival, from, _user| drop(arrivals.send((arrival, from)));
    accept_below(peer_limit(process_limit()), listener, tls_acceptor, on_accept).await;
}

/// Like [`accept_all`], for the connections of clients while there are no worker threads.
pub(super) async fn accept_clients(
    listener: Listener,
    protocol: Protocol,
    tls_acceptor: Option<Arc<TlsAcceptor>>,
    connections: mpsc::UnboundedSender<Connection>,
) {
    let on_accept = move |arrival, from, user| {
        drop(connections.send(Connection { arrival, protocol, from, user }))
    };
    accept_below(client_limit(process_limit()), listener, tls_acceptor, on_accept).await;
}

/// Accepts connections whose file descriptors are below `descriptor_limit`, and closes the others.
async fn accept_below(
    descriptor_limit: u64,
    listener: Listener,
    tls_acceptor: Option<Arc<TlsAcceptor>>,
    on_accept: impl Fn(DetachedSocket, SocketAddr, Option<CommonName>) + Clone + Send + 'static,
) {
    let Listener { bound, policy, .. } = listener;
    let acceptor = match bound.into_acceptor() {
        Ok(acceptor) => acceptor,
        Err(error) => return tracing::error!(%error, "cannot accept connections"),
    };
    loop {
        let (stream, from) = acceptor.next().await;
        if stream.as_raw_fd() as u64 >= descriptor_limit {
            continue;
        }
        if let (Some(policy), Some(tls_acceptor)) = (&policy, &tls_acceptor) {
            let on_accept = on_accept.clone();
            tls_acceptor.accept(
                stream,
                from,
                policy,
                Box::new(move |arrival, user| on_accept(arrival, from, user)),
            );
        } else if let Ok(stream) = stream.into_std() {
            on_accept(DetachedSocket::plain(stream), from, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_descriptors_to_peers_at_any_limit() {
        for (limit, expected) in [(512, (384, 448)), (1024, (768, 896)), (65_536, (64_512, 65_408))]
        {
            assert_eq!((client_limit(limit), peer_limit(limit)), expected);
        }
    }
}
