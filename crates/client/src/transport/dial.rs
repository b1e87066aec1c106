//! Connections to one endpoint: over TCP or a unix socket, with or without TLS.
//!
//! | endpoint | TLS |
//! |---|---|
//! | `https://HOST:PORT`, `unixs://PATH` | always |
//! | `http://HOST:PORT` | never |
//! | `HOST:PORT`, `unix://PATH` | depends on the flags |

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use http::uri::Authority;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tonic::codegen::Service;
use tonic::transport::Endpoint;

use crate::error::Error;

/// Maximum size of an HTTP response in bytes; the rest is cut off.
const PAGE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Whether the scheme of an endpoint decides on TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsMode {
    /// With TLS.
    Always,
    /// Without TLS, whatever the flags say.
    Never,
    /// The flags decide.
    FromFlags,
}

/// The address of a socket.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SocketAddress {
    Tcp { host: String, port: u16 },
    Unix(String),
}

/// A parsed endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    socket: SocketAddress,
    /// Whether connections use TLS.
    pub(crate) tls_mode: TlsMode,
    /// The name that the server's certificate must contain.
    pub(crate) name: String,
}

impl Address {
    /// Parses `HOST:PORT`, or a URL of the schemes `http`, `https`, `unix` and `unixs`.
    pub(crate) fn parse(text: &str) -> Result<Address, Error> {
        let invalid = |reason: &str| {
            Err(Error::BadArgs(format!("invalid endpoint {text:?}: {reason}, want host:port")))
        };
        for (scheme, tls_mode) in [("unix:", TlsMode::FromFlags), ("unixs:", TlsMode::Always)] {
            let Some(path) = text.strip_prefix(scheme) else { continue };
            let path = path.strip_prefix("//").unwrap_or(path);
            // As in etcd, the certificate must be for the last part of the path, up to a colon.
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
            None => (TlsMode::FromFlags, text),
        };
        let authority = if tls_mode == TlsMode::FromFlags {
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
    fn authority(&self) -> String {
        match &self.socket {
            SocketAddress::Tcp { host, port } if host.contains(':') => format!("[{host}]:{port}"),
            SocketAddress::Tcp { host, port } => format!("{host}:{port}"),
            SocketAddress::Unix(_) => "localhost".to_owned(),
        }
    }
}

/// Opens connections to one endpoint.
#[derive(Clone)]
pub(crate) struct Dialer {
    address: Address,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
}

/// A socket, with or without TLS.
pub(crate) type Socket = Box<dyn Transport>;

/// A byte stream in both directions.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

impl Dialer {
    /// Creates a dialer for `address`. It uses TLS if there are `settings`.
    pub(crate) fn new(
        address: Address,
        settings: Option<Arc<ClientConfig>>,
    ) -> Result<Self, Error> {
        let name = |address: &Address| {
            // Strip the trailing dot, which names have in SRV records but not in certificates.
            let name = address.name.trim_end_matches('.').to_owned();
            ServerName::try_from(name).map_err(|_| {
                let text = format!("{:?} is not a valid server name for TLS", address.name);
                Error::BadArgs(text)
            })
        };
        let tls = match settings {
            Some(settings) => Some((settings, name(&address)?)),
            None => None,
        };
        Ok(Self { address, tls })
    }

    /// The endpoint for tonic, which uses our connections.
    pub(crate) fn endpoint(&self) -> Result<Endpoint, Error> {
        let authority = self.address.authority();
        let invalid = |error: &dyn std::fmt::Display| {
            Error::BadArgs(format!("invalid endpoint {authority:?}: {error}"))
        };
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let origin: Uri =
            format!("{scheme}://{authority}").parse().map_err(|error| invalid(&error))?;
        // Always use `http`: with `https`, tonic would require its own TLS settings.
        let endpoint = Endpoint::from_shared(format!("http://{authority}"));
        Ok(endpoint.map_err(|error| invalid(&error))?.origin(origin))
    }

    /// Connects. With TLS, `protocol` is offered through ALPN.
    pub(crate) async fn connect(&self, protocol: Option<&[u8]>) -> io::Result<Socket> {
        let socket: Socket = match &self.address.socket {
            SocketAddress::Tcp { host, port } => {
                let socket = TcpStream::connect((host.as_str(), *port)).await?;
                socket.set_nodelay(true)?;
                Box::new(socket)
            }
            SocketAddress::Unix(path) => Box::new(UnixStream::connect(path).await?),
        };
        let Some((settings, name)) = &self.tls else { return Ok(socket) };
        let mut settings = ClientConfig::clone(settings);
        settings.alpn_protocols = protocol.iter().map(|protocol| protocol.to_vec()).collect();
        let connector = TlsConnector::from(Arc::new(settings));
        let connected = connector.connect(name.clone(), socket).await;
        Ok(Box::new(connected.map_err(quorate_tls::readable)?))
    }

    /// Whether connections use TLS.
    pub(crate) fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Reads a page such as `/metrics`. The caller sets the deadline.
    pub(crate) async fn page(&self, path: &str) -> io::Result<String> {
        let mut socket = self.connect(Some(b"http/1.1")).await?;
        // Use HTTP/1.0, whose responses are never chunked and end with the connection.
        let host = self.address.authority();
        let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        let read = (&mut socket).take(PAGE_BYTES_MAX).read_to_end(&mut answer).await;
        // Some servers close TLS connections without `close_notify`, which is fine after a complete response.
        if let Err(error) = read
            && error.kind() != io::ErrorKind::UnexpectedEof
        {
            return Err(error);
        }
        let answer = String::from_utf8(answer).map_err(io::Error::other)?;
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
        let status = head.lines().next().unwrap_or_default();
        match status.split(' ').nth(1) {
            Some("200") => Ok(body.to_owned()),
            _ => Err(io::Error::other(format!("{path} returned {status:?}"))),
        }
    }
}

/// Percent-decodes the user or password of a URL; `None` if an escape or the resulting UTF-8 is invalid.
pub(crate) fn percent_decoded(text: &str) -> Option<String> {
    // Validate the escapes first: `percent_decode_str` passes malformed ones through.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return None;
    }
    Some(percent_encoding::percent_decode_str(text).decode_utf8().ok()?.into_owned())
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
            ("127.0.0.1:2379", "127.0.0.1:2379", TlsMode::FromFlags, "127.0.0.1"),
            ("http://localhost:1", "localhost:1", TlsMode::Never, "localhost"),
            ("https://localhost:1/", "localhost:1", TlsMode::Always, "localhost"),
            ("HTTP://localhost:1", "localhost:1", TlsMode::Never, "localhost"),
            ("Https://user:p%40ss@localhost:1/x", "localhost:1", TlsMode::Always, "localhost"),
            ("http://u@[::1]:1?x", "[::1]:1", TlsMode::Never, "::1"),
            ("[::1]:2379", "[::1]:2379", TlsMode::FromFlags, "::1"),
            (":2379", "localhost:2379", TlsMode::FromFlags, "localhost"),
            ("unix:///run/etcd.sock", "localhost", TlsMode::FromFlags, "etcd.sock"),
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
    fn only_two_hexadecimal_digits_are_decoded() {
        assert_eq!(percent_decoded("p%40%2f%2F+").as_deref(), Some("p@//+"));
        for bad in ["%+1", "%-1", "% 1", "%4", "%", "%g0", "%ff"] {
            assert_eq!(percent_decoded(bad), None, "{bad}");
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
