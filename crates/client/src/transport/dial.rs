//! Connections to one endpoint: over TCP or a unix socket, with or without TLS.
//!
//! | endpoint | TLS |
//! |---|---|
//! | `https://HOST:PORT`, `unixs://PATH` | always |
//! | `http://HOST:PORT` | never |
//! | `HOST:PORT`, `unix://PATH` | if TLS is configured |

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use http::uri::Authority;
use hyper_util::rt::TokioIo;
use quorate_dial::Destination;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tonic::codegen::Service;
use tonic::transport::Endpoint;

use crate::error::Error;
use crate::transport::tls::Reloading;

/// Whether an endpoint uses TLS, according to its scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// With TLS.
    Always,
    /// Without TLS, even if it is configured.
    Never,
    /// With TLS if it is configured.
    IfConfigured,
}

/// The address of a socket.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SocketAddress {
    Tcp { host: String, port: u16 },
    Unix(String),
}

/// A parsed endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    socket: SocketAddress,
    /// Whether connections use TLS.
    pub tls_mode: TlsMode,
    /// The name that the server's certificate must contain.
    pub name: String,
}

impl Address {
    /// Parses `HOST:PORT`, or a URL of the schemes `http`, `https`, `unix` and `unixs`.
    pub fn parse(text: &str) -> Result<Address, Error> {
        let invalid = |reason: &str| {
            Err(Error::Config(format!("invalid endpoint {text:?}: {reason}, want host:port")))
        };
        for (scheme, tls_mode) in [("unix:", TlsMode::IfConfigured), ("unixs:", TlsMode::Always)] {
            let Some(path) = text.strip_prefix(scheme) else { continue };
            let path = path.strip_prefix("//").unwrap_or(path);
            // As in etcd, the name in the certificate must match the last component of the path, up to any colon.
            let name = path.rsplit('/').next().unwrap_or_default();
            let name = name.split(':').next().unwrap_or_default().to_owned();
            return Ok(Address { socket: SocketAddress::Unix(path.to_owned()), tls_mode, name });
        }
        let scheme = text.split_once("://").map(|(scheme, rest)| (scheme.to_lowercase(), rest));
        let (tls_mode, rest) = match &scheme {
            Some((scheme, rest)) if scheme == "http" => (TlsMode::Never, *rest),
            Some((scheme, rest)) if scheme == "https" => (TlsMode::Always, *rest),
            Some((scheme, _)) => {
                return invalid(&format!("the scheme {scheme:?} is not supported"));
            }
            None => (TlsMode::IfConfigured, text),
        };
        let authority = if tls_mode == TlsMode::IfConfigured {
            rest
        } else {
            let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
            // As in etcdctl, a user in the URL is ignored.
            authority.rsplit_once('@').map_or(authority, |(_, host)| host)
        };
        let Some((host, port)) = authority.rsplit_once(':') else {
            return invalid("the port is missing");
        };
        let Ok(port) = port.parse() else { return invalid("the port is missing") };
        if authority.parse::<Authority>().is_err() {
            return invalid("the host is malformed");
        }
        // As in Go, an empty host means this machine.
        let host = if host.is_empty() { "localhost" } else { host };
        let name = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Ok(Address { socket: SocketAddress::Tcp { host: name.clone(), port }, tls_mode, name })
    }

    /// The `:authority` of HTTP requests.
    pub fn authority(&self) -> String {
        match &self.socket {
            SocketAddress::Tcp { host, port } if host.contains(':') => format!("[{host}]:{port}"),
            SocketAddress::Tcp { host, port } => format!("{host}:{port}"),
            SocketAddress::Unix(_) => "localhost".to_owned(),
        }
    }
}

/// Opens connections to one endpoint.
#[derive(Clone, Debug)]
pub struct Dialer {
    address: Address,
    tls: Option<(Arc<Reloading>, ServerName<'static>)>,
    destination: Destination,
    /// How long connecting may take.
    limit: Duration,
}

/// A socket, with or without TLS.
pub type Socket = Box<dyn Transport>;

/// A byte stream in both directions.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

impl Dialer {
    /// Creates a dialer for `address`. The dialer uses TLS if `settings` is `Some`.
    pub fn new(address: Address, settings: Option<Arc<ClientConfig>>) -> Result<Self, Error> {
        Self::reloading(address, settings.map(Reloading::fixed))
    }

    pub(crate) fn reloading(
        address: Address,
        settings: Option<Arc<Reloading>>,
    ) -> Result<Self, Error> {
        let name = |address: &Address| {
            // Strip the trailing dot: names in SRV records have one, but names in certificates do not.
            let name = address.name.trim_end_matches('.').to_owned();
            ServerName::try_from(name).map_err(|_| {
                let text = format!("{:?} is not a valid server name for TLS", address.name);
                Error::Config(text)
            })
        };
        let tls = match settings {
            Some(settings) => Some((settings, name(&address)?)),
            None => None,
        };
        let destination = Destination::new(address.authority());
        Ok(Self { address, tls, destination, limit: Duration::MAX })
    }

    /// Lets connecting fail after `limit`.
    pub(crate) fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Creates tonic's `Endpoint`. tonic opens its connections through this dialer.
    pub(crate) fn endpoint(&self) -> Result<Endpoint, Error> {
        let authority = self.address.authority();
        let invalid = |error: &dyn std::fmt::Display| {
            Error::Config(format!("invalid endpoint {authority:?}: {error}"))
        };
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let origin: Uri =
            format!("{scheme}://{authority}").parse().map_err(|error| invalid(&error))?;
        // Always use `http`: with `https`, tonic would require its own TLS settings.
        let endpoint = Endpoint::from_shared(format!("http://{authority}"));
        Ok(endpoint.map_err(|error| invalid(&error))?.origin(origin))
    }

    /// Connects. With TLS, `protocol` is offered through ALPN.
    pub async fn connect(&self, protocol: Option<&[u8]>) -> io::Result<Socket> {
        match &self.address.socket {
            SocketAddress::Tcp { host, port } => {
                let lookup = async { Ok(lookup_host((host.as_str(), *port)).await?.collect()) };
                let connect = |address| async move {
                    let socket = TcpStream::connect(address).await?;
                    socket.set_nodelay(true)?;
                    self.secure(Box::new(socket), protocol).await
                };
                self.destination.dial(self.limit, lookup, connect).await
            }
            #[cfg(unix)]
            SocketAddress::Unix(path) => {
                let socket = tokio::net::UnixStream::connect(path).await?;
                tokio::time::timeout(self.limit, self.secure(Box::new(socket), protocol)).await?
            }
            #[cfg(not(unix))]
            SocketAddress::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Performs the TLS handshake on `socket`, if this dialer uses TLS.
    async fn secure(&self, socket: Socket, protocol: Option<&[u8]>) -> io::Result<Socket> {
        let Some((settings, name)) = &self.tls else { return Ok(socket) };
        let mut settings = settings.current();
        settings.alpn_protocols = protocol.iter().map(|protocol| protocol.to_vec()).collect();
        let connector = TlsConnector::from(Arc::new(settings));
        let connected = connector.connect(name.clone(), socket).await;
        Ok(Box::new(connected.map_err(quorate_tls::readable)?))
    }

    /// The address to which the dialer connects.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Whether connections use TLS.
    pub fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Socket>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move { dialer.connect(Some(b"h2")).await.map(TokioIo::new) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_can_have_a_scheme() {
        for (text, authority, tls_mode, name) in [
            ("127.0.0.1:2379", "127.0.0.1:2379", TlsMode::IfConfigured, "127.0.0.1"),
            ("http://localhost:1", "localhost:1", TlsMode::Never, "localhost"),
            ("https://localhost:1/", "localhost:1", TlsMode::Always, "localhost"),
            ("HTTP://localhost:1", "localhost:1", TlsMode::Never, "localhost"),
            ("Https://user:p%40ss@localhost:1/x", "localhost:1", TlsMode::Always, "localhost"),
            ("http://u@[::1]:1?x", "[::1]:1", TlsMode::Never, "::1"),
            ("[::1]:2379", "[::1]:2379", TlsMode::IfConfigured, "::1"),
            (":2379", "localhost:2379", TlsMode::IfConfigured, "localhost"),
            ("unix:///run/etcd.sock", "localhost", TlsMode::IfConfigured, "etcd.sock"),
            ("unixs://localhost:7", "localhost", TlsMode::Always, "localhost"),
        ] {
            let address = Address::parse(text).unwrap();
            assert_eq!(address.authority(), authority, "{text}");
            assert_eq!((address.tls_mode, &address.name[..]), (tls_mode, name), "{text}");
        }
        for bad in ["localhost", "foo bar:1", "ftp://h:1", "h:port", "h:70000", "", "h/x:1"] {
            assert!(Address::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_unix_socket_is_a_path() {
        for (text, path) in [
            ("unix:///run/s", "/run/s"),
            ("unix://s", "s"),
            ("unix:s", "s"),
            ("unixs:///run/s", "/run/s"),
        ] {
            assert_eq!(
                Address::parse(text).unwrap().socket,
                SocketAddress::Unix(path.to_owned()),
                "{text}"
            );
        }
    }
}
