//! Connections with and without TLS.
//!
//! A TLS handshake takes up to a millisecond of CPU time, and a client may take ten seconds to complete it. So
//! handshakes run on dedicated threads, and the connection then moves to the worker thread that serves it. A
//! [`DetachedSocket`] is a connection that can move between threads; a [`Socket`] belongs to a single thread.

use std::cell::RefCell;
use std::io::{self, IoSlice, Read};
use std::net::TcpStream as StdStream;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use quorate_tls::CertificateInfo;
use quorate_tls::readable;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client};

/// Size of a read.
pub const READ_BYTES: usize = 64 * 1024;

thread_local! {
    /// The read buffer. All connections of a thread share it, so that an idle connection needs no buffer of its own.
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// A connection that belongs to the current thread's runtime.
pub enum Socket {
    /// Without TLS.
    Plain(TcpStream),
    /// With TLS.
    Tls(Box<dyn TlsConnection>),
}

/// A TLS connection, as client or server.
pub trait TlsConnection: AsyncRead + AsyncWrite + Send + Unpin {
    /// The certificate of the other side in DER.
    fn certificate(&self) -> Option<&[u8]>;
}

impl TlsConnection for TlsState {
    fn certificate(&self) -> Option<&[u8]> {
        leaf(self.stream.get_ref().1.peer_certificates())
    }
}

impl TlsConnection for client::TlsStream<TcpStream> {
    fn certificate(&self) -> Option<&[u8]> {
        leaf(self.get_ref().1.peer_certificates())
    }
}

fn leaf<'a>(certificates: Option<&'a [CertificateDer<'_>]>) -> Option<&'a [u8]> {
    certificates?.first().map(|certificate| &certificate[..])
}

/// A connection that can be moved to another thread.
pub struct DetachedSocket {
    stream: StdStream,
    tls: Option<Box<TlsState>>,
}

/// The state of a TLS connection.
struct TlsState {
    stream: TlsStream<MovableStream>,
    /// Data that has been read but not yet processed.
    buffered: Vec<u8>,
}

impl DetachedSocket {
    /// A connection without TLS.
    pub fn plain(stream: StdStream) -> DetachedSocket {
        DetachedSocket { stream, tls: None }
    }

    /// Performs the handshake on `stream`. Also returns the client's certificate, if it was required.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn secure(
        config: Arc<ServerConfig>,
        stream: TcpStream,
    ) -> io::Result<(Established, Option<CertificateInfo>)> {
        let tls = TlsAcceptor::from(config)
            .accept(MovableStream(Some(stream)))
            .await
            .map_err(readable)?;
        let shown = tls.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let holder = shown.and_then(|certificate| CertificateInfo::read(certificate));
        Ok((Established(tls), holder))
    }

    /// The first bytes that have arrived, about `bytes_max` at most. Does not wait, and later reads return them again.
    ///
    /// # Errors
    /// If the connection has failed, or the client is known to have closed it.
    pub fn peek(&mut self, bytes_max: usize) -> io::Result<Vec<u8>> {
        let arrived = |result: io::Result<usize>| match result {
            Ok(0) => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            result => result,
        };
        let mut bytes = vec![0; bytes_max];
        let Some(tls) = &mut self.tls else {
            let count = arrived(self.stream.peek(&mut bytes))?;
            bytes.truncate(count);
            return Ok(bytes);
        };
        let connection = tls.stream.get_mut().1;
        while tls.buffered.len() < bytes_max {
            let count = arrived(connection.reader().read(&mut bytes))?;
            tls.buffered.extend_from_slice(&bytes[..count]);
            if count == 0 && arrived(connection.read_tls(&mut self.stream))? == 0 {
                break;
            }
            connection.process_new_packets().map_err(io::Error::other)?;
        }
        Ok(tls.buffered.clone())
    }

    /// Registers the connection with the runtime of the current thread.
    ///
    /// # Errors
    /// If the operating system refuses it.
    pub fn attach(self) -> io::Result<Socket> {
        let stream = TcpStream::from_std(self.stream)?;
        Ok(match self.tls {
            None => Socket::Plain(stream),
            Some(mut tls) => {
                tls.stream.get_mut().0.0 = Some(stream);
                Socket::Tls(tls)
            }
        })
    }
}

/// A TLS connection after its handshake, from which nothing has been read.
pub struct Established(TlsStream<MovableStream>);

impl Established {
    /// Reads until the client has sent all of `preface`, or a byte that does not match it. Later reads return these
    /// bytes again.
    ///
    /// # Errors
    /// If the client closes the connection first.
    pub async fn wait_for_preface(self, preface: &[u8]) -> io::Result<DetachedSocket> {
        let Established(mut tls) = self;
        let mut buffered = vec![0; preface.len()];
        let mut count = 0;
        while count < buffered.len() && buffered[..count] == preface[..count] {
            match tls.read(&mut buffered[count..]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                more => count += more,
            }
        }
        buffered.truncate(count);
        let stream = tls.get_mut().0.0.take().ok_or(io::ErrorKind::NotConnected)?;
        Ok(DetachedSocket {
            stream: stream.into_std()?,
            tls: Some(Box::new(TlsState { stream: tls, buffered })),
        })
    }
}

/// Connects to a TLS server at `at`, which is `host:port`.
///
/// # Errors
/// If the handshake fails.
pub async fn connect(config: Arc<ClientConfig>, at: &str, stream: TcpStream) -> io::Result<Socket> {
    let tls =
        TlsConnector::from(config).connect(server_name(at)?, stream).await.map_err(readable)?;
    Ok(Socket::Tls(Box::new(tls)))
}

/// Like [`connect`], but does not offer HTTP/2, over which members serve no pages to each other.
///
/// # Errors
/// If the handshake fails.
pub async fn connect_http1(
    config: &ClientConfig,
    at: &str,
    stream: TcpStream,
) -> io::Result<Socket> {
    let mut config = config.clone();
    config.alpn_protocols.clear();
    connect(Arc::new(config), at, stream).await
}

/// The host of `host:port`, which must be in the server's certificate.
fn server_name(at: &str) -> io::Result<ServerName<'static>> {
    let host = at.rsplit_once(':').map_or(at, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned()).map_err(io::Error::other)
}

/// The TCP stream below a TLS stream; `None` while the connection moves between threads.
struct MovableStream(Option<TcpStream>);

impl MovableStream {
    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        self.0.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for MovableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for MovableStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(context)
    }
}

impl AsyncRead for TlsState {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.buffered.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let count = self.buffered.len().min(buffer.remaining());
        buffer.put_slice(&self.buffered[..count]);
        self.buffered = self.buffered.split_off(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TlsState {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Socket {
    /// Appends received bytes to `input`, at most [`READ_BYTES`] of them. Returns false at the end of the connection.
    pub fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        input: &mut BytesMut,
    ) -> Poll<io::Result<bool>> {
        READ_BUFFER.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            ready!(Pin::new(self).poll_read(context, &mut buffer))?;
            input.extend_from_slice(buffer.filled());
            Poll::Ready(Ok(!buffer.filled().is_empty()))
        })
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Socket::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Socket::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).poll_write_vectored(context, pieces),
            Socket::Tls(stream) => Pin::new(stream).poll_write_vectored(context, pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).poll_flush(context),
            Socket::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Socket::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
