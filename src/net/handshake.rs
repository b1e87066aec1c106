//! TLS handshakes, on threads of their own.
//!
//! The signature in a handshake takes up to a millisecond of CPU time, and any client can start as many handshakes as
//! it likes. Handshakes therefore never run on worker threads. A connection moves to its worker once the client is
//! authenticated and has sent its first bytes.
//!
//! ```text
//! accept ── plaintext port ─────────────────────────▶ worker thread
//!       └── TLS port ──▶ TlsAcceptor: handshake ────▶ worker thread, or the raft thread
//! ```

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_base::limits;
use quorate_base::metrics::Metrics;
use quorate_base::tls::{self, DetachedSocket, Reloadable};
use quorate_grpc::CommonName;
use quorate_tasks::{self as tasks, clock};
use rustls::{PeerMisbehaved, ServerConfig};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::silent;

/// The timeout for TLS handshakes, as in etcd.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Each thread logs at most one warning per reason and host in this interval.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of warnings per thread in that interval.
const REJECTIONS_MAX: usize = 100;

/// The connection preface of HTTP/2 clients (RFC 9113, 3.4).
pub(crate) const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// What a TLS port requires of a connection.
#[derive(Clone)]
pub(crate) struct ListenerPolicy {
    pub(crate) tls_config: Arc<Reloadable<ServerConfig>>,
    /// The first bytes that HTTP/2 clients send. A connection is handed over once its client has sent the whole
    /// preface, or bytes that differ from it. If this field is empty, the connection is handed over right after the
    /// handshake, and its API decides how long clients may be silent.
    pub(crate) preface: &'static [u8],
    /// Whether connections without TLS are accepted too.
    pub(crate) allows_plaintext: bool,
    /// Whether the client's address has to match its certificate.
    pub(crate) verify_client_san: bool,
    /// Whether the certificate's common name is the name of the client's user.
    pub(crate) has_user_names: bool,
    /// Whether the port is for clients, whose certificates the member watches. Other members watch their own.
    pub(crate) is_for_clients: bool,
    /// The log message for a failed handshake.
    pub(crate) rejection_message: &'static str,
    /// Bounds the handshakes in progress. Clients and peers have separate limits, so that clients cannot lock out
    /// members.
    pub(crate) handshakes: Arc<Semaphore>,
}

/// Called with an accepted connection and the user that its certificate names.
pub(crate) type OnAccept = Box<dyn FnOnce(DetachedSocket, Option<CommonName>) + Send>;

struct PendingHandshake {
    stream: std::net::TcpStream,
    from: SocketAddr,
    policy: ListenerPolicy,
    on_accept: OnAccept,
}

/// The threads that perform TLS handshakes.
pub(crate) struct TlsAcceptor {
    threads: Vec<mpsc::UnboundedSender<PendingHandshake>>,
}

impl TlsAcceptor {
    /// Starts one thread for each of `runtimes`.
    pub(crate) fn start(runtimes: Vec<Runtime>, metrics: &Arc<Metrics>) -> TlsAcceptor {
        let start = |(number, runtime): (usize, Runtime)| {
            let (sender, pending) = mpsc::unbounded_channel();
            let metrics = Arc::clone(metrics);
            tasks::spawn_thread(format!("tls-{number}"), move || {
                tasks::block_on(&runtime, accept_all(pending, metrics));
            });
            sender
        };
        TlsAcceptor { threads: runtimes.into_iter().enumerate().map(start).collect() }
    }

    /// Queues the handshake on `stream`. `on_accept` is called only if it succeeds.
    pub(crate) fn accept(
        &self,
        stream: TcpStream,
        from: SocketAddr,
        policy: &ListenerPolicy,
        on_accept: OnAccept,
    ) {
        let Ok(stream) = stream.into_std() else { return };
        let thread = &self.threads[usize::from(from.port()) % self.threads.len()];
        // Cannot fail: the threads run until the process exits.
        drop(thread.send(PendingHandshake { stream, from, policy: policy.clone(), on_accept }));
    }
}

async fn accept_all(mut pending: mpsc::UnboundedReceiver<PendingHandshake>, metrics: Arc<Metrics>) {
    let rejections = Arc::<Rejections>::default();
    while let Some(handshake) = pending.recv().await {
        let Ok(permit) = Arc::clone(&handshake.policy.handshakes).try_acquire_owned() else {
            metrics.certificates.add_handshake_failure();
            continue;
        };
        let metrics = Arc::clone(&metrics);
        let rejections = Arc::clone(&rejections);
        tasks::spawn("handshake", async move {
            let PendingHandshake { stream, from, policy, on_accept } = handshake;
            match accept(stream, from, &policy, permit, &metrics).await {
                Ok((arrival, user)) => on_accept(arrival, user),
                Err(error) => {
                    metrics.certificates.add_handshake_failure();
                    rejections.log(policy.rejection_message, from, &error);
                }
            }
        });
    }
}

/// The failed handshakes that were logged recently. A client or member with a wrong certificate can retry many times a
/// second.
#[derive(Default)]
struct Rejections {
    logged: Mutex<BTreeMap<(IpAddr, String), Instant>>,
}

impl Rejections {
    /// Logs a failed handshake. As in etcd, port scans and health checks that only open the port cause no warning.
    fn log(&self, message: &'static str, from: SocketAddr, error: &io::Error) {
        let is_scan =
            matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset);
        if is_scan || !self.is_due(from.ip(), error.to_string(), clock::now()) {
            tracing::debug!("remote-addr" = %from, %error, "{message}");
        } else {
            tracing::warn!("remote-addr" = %from, %error, "{message}");
        }
    }

    /// Whether to log this reason as a warning instead of at the level `debug`.
    fn is_due(&self, from: IpAddr, reason: String, now: Instant) -> bool {
        let mut logged = self.logged.lock();
        logged.retain(|_, at| now.saturating_duration_since(*at) < REJECTION_LOG_INTERVAL);
        if logged.len() >= REJECTIONS_MAX || logged.contains_key(&(from, reason.clone())) {
            return false;
        }
        logged.insert((from, reason), now);
        true
    }
}

/// Performs the handshake and waits for the client's first bytes.
async fn accept(
    stream: std::net::TcpStream,
    from: SocketAddr,
    policy: &ListenerPolicy,
    mut permit: OwnedSemaphorePermit,
    metrics: &Metrics,
) -> io::Result<(DetachedSocket, Option<CommonName>)> {
    let stream = TcpStream::from_std(stream)?;
    if policy.allows_plaintext {
        // Release the permit while waiting: a plaintext client may be silent for longer than a handshake takes.
        drop(permit);
        let begun = silent::wait(starts_with_tls(&stream)).await;
        if !begun.ok_or(io::ErrorKind::UnexpectedEof)?? {
            return Ok((DetachedSocket::plain(stream.into_std()?), None));
        }
        permit = Arc::clone(&policy.handshakes).try_acquire_owned().map_err(io::Error::other)?;
    }
    let handshake = tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, async {
        let secured = DetachedSocket::secure(policy.tls_config.get(), stream).await;
        let (established, holder) = secured.map_err(explain_server_name)?;
        if let Some(holder) = holder.as_ref().filter(|_| policy.verify_client_san) {
            tls::verify_address(holder, from.ip()).await.map_err(io::Error::other)?;
        }
        io::Result::Ok((established, holder))
    });
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out");
    let (established, holder) = handshake.await.map_err(late)??;
    // Release the permit: from here on, an idle client costs only a file descriptor.
    drop(permit);
    let holder = holder.filter(|_| policy.is_for_clients);
    let name = holder.map(|holder| metrics.certificates.add_client(&holder));
    let begun = established.wait_for_preface(policy.preface);
    let begun = silent::wait(tokio::time::timeout(limits::HTTP_IDLE_TIMEOUT, begun)).await;
    let Some(Ok(begun)) = begun else { return Err(io::ErrorKind::UnexpectedEof.into()) };
    let user = name.filter(|name| policy.has_user_names && !name.is_empty()).map(CommonName);
    Ok((begun?, user))
}

/// Gives the cause and the remedy if rustls has refused the server name. Go accepts any, but rustls has no such option.
fn explain_server_name(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    if cause != Some(&PeerMisbehaved::ServerNameMustContainOneHostName.into()) {
        return error;
    }
    let text = "the server name (SNI) that the client has sent is not a host name. If it has a port, as in gRPC's \
                ssl_target_name_override=HOST:2379, remove that";
    io::Error::new(error.kind(), text)
}

/// Whether the client starts a TLS handshake, judging by its first byte. No other protocol served here starts with that
/// byte. A client that is silent for `TLS_HANDSHAKE_TIMEOUT` is treated as a plaintext client.
async fn starts_with_tls(stream: &TcpStream) -> io::Result<bool> {
    const HANDSHAKE: u8 = 0x16;
    let mut first = [0];
    let peeked = tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, stream.peek(&mut first));
    match peeked.await {
        Ok(Ok(1)) => Ok(first[0] == HANDSHAKE),
        Ok(Ok(_)) => Err(io::ErrorKind::UnexpectedEof.into()),
        Ok(Err(error)) => Err(error),
        Err(_) => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::config::Config;
    use quorate_base::tls::Tls;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::sync::mpsc::UnboundedSender;

    use super::*;
    use crate::server::single_threaded;

    #[test]
    fn repeated_rejections_are_logged_at_a_limited_rate() {
        let rejections = Rejections::default();
        let now = clock::now();
        let is_due = |host: u8, reason: &str, seconds| {
            let at = now + Duration::from_secs(seconds);
            rejections.is_due([10, 0, 0, host].into(), reason.to_owned(), at)
        };
        assert!(is_due(1, "expired", 0) && is_due(2, "expired", 0) && is_due(1, "unknown", 0));
        assert!(!is_due(1, "expired", 9));
        assert!(is_due(1, "expired", 11));
        assert_eq!((0..200).filter(|host| is_due(*host, "scan", 12)).count(), REJECTIONS_MAX - 1);
    }

    /// Connects to a port with `policy`. Sends to `accepted` once the handshake has succeeded.
    async fn connect(
        acceptor: &TlsAcceptor,
        policy: &ListenerPolicy,
        accepted: &UnboundedSender<()>,
    ) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, from) = listener.accept().await.unwrap();
        let accepted = accepted.clone();
        let on_accept = move |_, _| accepted.send(()).expect("the test is running");
        acceptor.accept(stream, from, policy, Box::new(on_accept));
        client
    }

    async fn is_closed(mut stream: TcpStream) -> bool {
        !matches!(stream.read(&mut [0]).await, Ok(1..))
    }

    #[tokio::test]
    async fn handshakes_of_clients_and_peers_have_separate_limits() {
        let directory = tempfile::tempdir().unwrap();
        let data = format!("--data-dir={}", directory.path().display());
        let flags = ["--auto-tls", "--peer-auto-tls", &data].map(str::to_owned);
        let config = Config::from_env(flags, [("", ""); 0], |_| unreachable!("no --config-file"));
        let metrics = Arc::new(Metrics::default());
        let tls = Tls::open(&config.unwrap().config, &metrics).unwrap();
        let policy = |tls_config: &Option<Arc<Reloadable<ServerConfig>>>| ListenerPolicy {
            tls_config: Arc::clone(tls_config.as_ref().unwrap()),
            preface: PREFACE,
            allows_plaintext: false,
            verify_client_san: false,
            has_user_names: false,
            is_for_clients: true,
            rejection_message: "rejected",
            handshakes: Arc::new(Semaphore::new(1)),
        };
        let clients = policy(&tls.clients);
        let peers = policy(&tls.peers);
        let acceptor = TlsAcceptor::start(vec![single_threaded().unwrap()], &metrics);
        let (accepted, mut accepts) = mpsc::unbounded_channel();

        let silent = connect(&acceptor, &clients, &accepted).await;
        let second = connect(&acceptor, &clients, &accepted).await;
        assert!(is_closed(second).await, "the limit of clients is 1");

        let calls = tls.calls.as_ref().unwrap().get();
        let handshake = async |stream| {
            let mut socket = tls::connect(Arc::clone(&calls), "127.0.0.1:1", stream).await?;
            socket.write_all(PREFACE).await?;
            io::Result::Ok(socket)
        };
        let _peer = handshake(connect(&acceptor, &peers, &accepted).await).await.unwrap();
        accepts.recv().await.expect("peers have a limit of their own");

        drop(silent);
        // Retry, because the acceptor may free a permit a moment later.
        let repeat = async |policy: &ListenerPolicy| loop {
            if let Ok(client) = handshake(connect(&acceptor, policy, &accepted).await).await {
                break client;
            }
        };
        let _client = repeat(&clients).await;
        accepts.recv().await.expect("a closed connection frees its permit");

        // Regression: silent Redis and ZooKeeper clients were disconnected after eleven minutes.
        let other = ListenerPolicy { preface: b"", ..peers };
        let stream = connect(&acceptor, &other, &accepted).await;
        let _silent = tls::connect(Arc::clone(&calls), "127.0.0.1:1", stream).await.unwrap();
        accepts.recv().await.expect("a silent client is left to its protocol");

        // Regression: idle clients of a port that accepts both TLS and plaintext held the permits for eleven minutes.
        let mixed = ListenerPolicy { allows_plaintext: true, ..clients };
        let _idle = connect(&acceptor, &mixed, &accepted).await;
        let _client = repeat(&mixed).await;
        accepts.recv().await.expect("an idle connection needs no permit");
    }
}
