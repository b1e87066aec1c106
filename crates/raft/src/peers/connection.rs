//! Connections to other members: HTTP/2 over TCP, or the network of the simulation.

use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, MapErr};
use futures_util::{FutureExt, TryFutureExt};
use http::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use quorate_base::limits;
use quorate_base::tls::{self, Reloadable, Socket};
use quorate_dial::Destination;
use rustix::net::sockopt;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::channel::{Channel, ResponseFuture};
use tonic::transport::{self, Endpoint};

use super::coalesce::CoalescingStream;
use super::resolver::Resolver;
use super::timeouts::Timeouts;

/// The maximum amount of unsent data that the kernel buffers.
///
/// HTTP/2 pings are queued behind this data. With the kernel's default limit, sending a snapshot over a link slower
/// than 450 KiB/s would delay the pings beyond [`Timeouts::silence`], and the transfer would never
/// complete.
const UNSENT_BYTES_MAX: u32 = 80 * 1024;

/// Why there is no connection to a member.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The member is not in the membership.
    #[error("member {0:x} is not in the membership")]
    UnknownMember(u64),
    /// The peer URL is invalid.
    #[error("peer URL {url} of member {member:x}: {source}")]
    BadUrl {
        /// The member with this URL.
        member: u64,
        /// The URL.
        url: String,
        /// The reason.
        #[source]
        source: transport::Error,
    },
}

/// The error of a call; tonic converts it to a status.
pub type TransportError = Box<dyn Error + Send + Sync>;

/// Creates connections to other members.
pub trait Connector: Send + Sync + 'static {
    /// Creates a lazy connection to `member` at `url`: it is established by the first call.
    ///
    /// # Errors
    /// If the URL is invalid.
    fn connect(&self, member: u64, url: &str) -> Result<PeerConnection, PeerError>;

    /// Like [`Connector::connect`], but to `address` instead of the host of `url`. The certificate must still be valid
    /// for that host. `None` if the URL is invalid, or the network has no addresses.
    fn connect_at(&self, _member: u64, _url: &str, _address: IpAddr) -> Option<PeerConnection> {
        None
    }

    /// The time limits for these connections and their calls.
    fn timeouts(&self) -> Timeouts;

    /// Resolves the host of `url`, and returns one URL per address. Returns no URLs if the host cannot be resolved.
    fn resolve<'u>(&'u self, url: &'u str) -> BoxFuture<'u, Vec<String>> {
        Box::pin(async { vec![url.to_owned()] })
    }
}

/// A simulated connection.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request and returns the response.
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, TransportError>>;
}

/// A connection to another member, or to any other gRPC server.
#[derive(Clone)]
pub enum PeerConnection {
    /// HTTP/2 over TCP, optionally with TLS.
    Tcp(Channel),
    /// A simulated connection.
    Other(Arc<dyn Transport>),
}

impl Service<Request<Body>> for PeerConnection {
    type Response = Response<Body>;
    type Error = TransportError;
    type Future = Either<
        MapErr<ResponseFuture, fn(transport::Error) -> TransportError>,
        BoxFuture<'static, Result<Response<Body>, TransportError>>,
    >;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), TransportError>> {
        match self {
            PeerConnection::Tcp(channel) => {
                channel.poll_ready(context).map_err(TransportError::from)
            }
            PeerConnection::Other(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            PeerConnection::Tcp(channel) => {
                let error: fn(transport::Error) -> TransportError = TransportError::from;
                channel.call(request).map_err(error).left_future()
            }
            PeerConnection::Other(transport) => transport.call(request).right_future(),
        }
    }
}

/// Connects with HTTP/2 over TCP, and with TLS for `https` URLs.
#[derive(Clone, Default)]
pub struct TcpConnector {
    tls: Option<Arc<Reloadable<ClientConfig>>>,
    timeouts: Timeouts,
    resolver: Resolver,
}

impl TcpConnector {
    /// Creates a connector. Without `tls`, it cannot use `https` URLs.
    pub fn new(tls: Option<Arc<Reloadable<ClientConfig>>>, timeouts: Timeouts) -> TcpConnector {
        TcpConnector { tls, timeouts, resolver: Resolver::default() }
    }

    /// A lazy connection to `url`. If there is an `address`, the host of the URL is not resolved.
    fn channel(
        &self,
        member: u64,
        url: &str,
        address: Option<IpAddr>,
    ) -> Result<PeerConnection, PeerError> {
        let bad = |source| PeerError::BadUrl { member, url: url.to_owned(), source };
        // Give tonic an `http` URL: for `https`, it would perform the TLS handshake itself, or refuse the URL.
        let is_secure = url.starts_with("https://");
        let http_url = if is_secure { url.replacen("https", "http", 1) } else { url.to_owned() };
        let endpoint = Endpoint::from_shared(http_url).map_err(bad)?;
        let name = endpoint.uri().authority().map(ToString::to_string).unwrap_or_default();
        let dialer = Dialer {
            connector: self.clone(),
            destination: Destination::new(name),
            address: address.zip(endpoint.uri().port_u16()).map(SocketAddr::from),
            is_secure,
        };
        let channel = endpoint
            .http2_keep_alive_interval(limits::PEER_KEEPALIVE_INTERVAL)
            .keep_alive_timeout(self.timeouts.silence())
            .keep_alive_while_idle(true)
            .initial_stream_window_size(limits::PEER_STREAM_WINDOW_BYTES)
            .initial_connection_window_size(limits::PEER_CONNECTION_WINDOW_BYTES)
            .connect_with_connector_lazy(dialer);
        Ok(PeerConnection::Tcp(channel))
    }
}

impl Connector for TcpConnector {
    fn timeouts(&self) -> Timeouts {
        self.timeouts
    }

    fn connect(&self, member: u64, url: &str) -> Result<PeerConnection, PeerError> {
        self.channel(member, url, None)
    }

    fn connect_at(&self, member: u64, url: &str, address: IpAddr) -> Option<PeerConnection> {
        self.channel(member, url, Some(address)).ok()
    }

    fn resolve<'u>(&'u self, url: &'u str) -> BoxFuture<'u, Vec<String>> {
        Box::pin(async move {
            // Like etcd, do not resolve `localhost`.
            let Some((scheme, at)) = url.split_once("://").filter(|(scheme, at)| {
                !scheme.starts_with("unix") && !at.starts_with("localhost:")
            }) else {
                return vec![url.to_owned()];
            };
            let found = self.resolver.resolve(at).await.into_iter().flatten();
            found.map(|address| format!("{scheme}://{address}")).collect()
        })
    }
}

/// Opens TCP connections and performs the TLS handshake.
#[derive(Clone)]
struct Dialer {
    connector: TcpConnector,
    destination: Destination,
    /// Replaces the addresses of the destination.
    address: Option<SocketAddr>,
    is_secure: bool,
}

impl Dialer {
    async fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        match self.address {
            Some(address) => Ok(vec![address]),
            None => self.connector.resolver.resolve(self.destination.name()).await,
        }
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Socket> {
        let stream = TcpStream::connect(address).await?;
        reject_self_connection(&stream)?;
        stream.set_nodelay(true)?;
        quorate_os::limit_unsent_bytes(&stream, UNSENT_BYTES_MAX)?;
        if !self.is_secure {
            return Ok(Socket::Plain(stream));
        }
        let Some(tls) = &self.connector.tls else {
            return Err(io::Error::other("an https:// URL needs --peer-trusted-ca-file"));
        };
        tls::connect(tls.get(), self.destination.name(), stream).await
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<CoalescingStream<Socket>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _url: Uri) -> Self::Future {
        let dialer = self.clone();
        let dialed = async move {
            let limit = dialer.connector.timeouts.call();
            let connect = |address| dialer.connect(address);
            let socket = dialer.destination.dial_http2(limit, dialer.look_up(), connect).await?;
            Ok(TokioIo::new(CoalescingStream::new(socket)))
        };
        dialed.boxed()
    }
}

/// Refuses a TCP socket that is connected to itself.
///
/// When a socket connects to a local port on which no process listens, the kernel may choose that same port as the
/// source port. TCP treats this as a simultaneous open and connects the socket to itself. A normal close would leave
/// the port in `TIME_WAIT` for a minute, during which the member that needs the port could not bind it.
fn reject_self_connection(stream: &TcpStream) -> io::Result<()> {
    if stream.local_addr()? != stream.peer_addr()? {
        return Ok(());
    }
    sockopt::set_socket_linger(stream, Some(Duration::ZERO))?;
    Err(io::Error::from(io::ErrorKind::ConnectionRefused))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use tokio::net::TcpSocket;

    /// Regression: a killed member could not restart, because a peer's socket had connected to itself on the member's
    /// port.
    #[tokio::test]
    async fn self_connection_frees_port() {
        let itself = TcpSocket::new_v4().unwrap();
        itself.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let port = itself.local_addr().unwrap();
        let stream = itself.connect(port).await.expect("TCP allows it");
        let refused = reject_self_connection(&stream).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        drop(stream);
        let listener = TcpListener::bind(port).expect("the port is free again");
        let other = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        reject_self_connection(&other).expect("this is an ordinary connection");
    }
}
