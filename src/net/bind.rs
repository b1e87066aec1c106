//! Binds TCP ports and Unix sockets, with the socket options that flags ask for.

use std::fs;
use std::io;
use std::net::{
    IpAddr, Ipv4Addr, SocketAddr, TcpListener as StdTcpListener, TcpStream as StdTcpStream,
};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener as StdUnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{Shutdown, SocketAddrUnix, sockopt};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream, UnixListener};

/// The idle time before a TCP keepalive probe, and the interval of probes, as in etcd.
const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

/// Length of the accept queue, capped by `net.core.somaxconn`. The standard library's length of 128 is too short if
/// many clients connect at once, for example after a restart. If the queue overflows, some clients consider their
/// connection established although the server does not, and time out after a minute.
const BACKLOG: i32 = 4096;

/// The delay after a failed accept.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Address reported for clients that connect through a Unix socket.
const UNIX_CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A bound port or Unix socket that belongs to no runtime yet.
#[derive(Debug)]
pub(crate) enum Bound {
    Tcp(StdTcpListener),
    Unix(Arc<SocketFile>, StdUnixListener),
}

/// Removes the file of a Unix socket on drop. This must happen before the listener closes: afterwards, the file could
/// already belong to another listener.
#[derive(Debug)]
pub(crate) struct SocketFile(PathBuf);

/// A listening port or Unix socket, registered with the runtime that accepts its connections.
pub(crate) enum Acceptor {
    Tcp(TcpListener),
    Unix { _file: Arc<SocketFile>, listener: UnixListener },
}

impl Bound {
    /// The local address; `None` for a Unix socket.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        match self {
            Bound::Tcp(listener) => listener.local_addr().ok(),
            Bound::Unix(..) => None,
        }
    }

    /// Lets clients connect.
    pub(crate) fn listen(&self) -> io::Result<()> {
        match self {
            Bound::Tcp(listener) => {
                // Set SO_REUSEADDR, because connections of an earlier process may still be in TIME_WAIT.
                sockopt::set_socket_reuseaddr(listener, true)?;
                rustix::net::listen(listener, BACKLOG)?;
            }
            Bound::Unix(_, listener) => rustix::net::listen(listener, BACKLOG)?,
        }
        Ok(())
    }

    /// Refuses connections until [`Bound::listen`] is called, but keeps the port. SO_REUSEADDR is turned off, so that
    /// no other process can bind the port. Unix sockets keep listening. If one refused connections, another process
    /// would consider it abandoned and replace its file. Fails on macOS, where the port keeps listening.
    pub(crate) fn pause(&self) -> io::Result<()> {
        if let Bound::Tcp(listener) = self {
            sockopt::set_socket_reuseaddr(listener, false)?;
            rustix::net::shutdown(listener, Shutdown::Read)?;
        }
        Ok(())
    }

    /// Another handle of the same socket, for another runtime.
    pub(crate) fn try_clone(&self) -> io::Result<Bound> {
        Ok(match self {
            Bound::Tcp(listener) => Bound::Tcp(listener.try_clone()?),
            Bound::Unix(file, listener) => Bound::Unix(Arc::clone(file), listener.try_clone()?),
        })
    }

    /// Registers the socket with the current runtime.
    pub(crate) fn into_acceptor(self) -> io::Result<Acceptor> {
        Ok(match self {
            Bound::Tcp(listener) => {
                listener.set_nonblocking(true)?;
                Acceptor::Tcp(TcpListener::from_std(listener)?)
            }
            Bound::Unix(file, listener) => {
                listener.set_nonblocking(true)?;
                Acceptor::Unix { _file: file, listener: UnixListener::from_std(listener)? }
            }
        })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Ignore errors: a leftover file is removed at the next start.
        drop(fs::remove_file(&self.0));
    }
}

impl Acceptor {
    /// Waits for the next connection. Returns it with the client's address.
    ///
    /// Retries after a failure, and logs only the first of consecutive failures. The most likely cause is that the
    /// process has no file descriptors left, which does not affect open connections.
    pub(crate) async fn next(&self) -> (TcpStream, SocketAddr) {
        let mut is_logged = false;
        loop {
            match self.accept().await {
                Ok(accepted) => return accepted,
                Err(error) if !is_logged => {
                    tracing::warn!(%error, "cannot accept connections for now");
                    is_logged = true;
                }
                Err(_) => {}
            }
            tokio::time::sleep(ACCEPT_RETRY).await;
        }
    }

    /// Accepts one connection. A Unix socket connection is also returned as a `TcpStream`, so that there is one type
    /// for both. This works because reads, writes and peeks use the same system calls.
    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Acceptor::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                if let Err(error) = set_options(&stream) {
                    tracing::debug!(%error, "cannot set socket options");
                }
                Ok((stream, from))
            }
            Acceptor::Unix { listener, .. } => {
                let (stream, _) = listener.accept().await?;
                let stream = StdTcpStream::from(OwnedFd::from(stream.into_std()?));
                Ok((TcpStream::from_std(stream)?, UNIX_CLIENT))
            }
        }
    }
}

/// Disables Nagle's algorithm and enables TCP keepalive.
fn set_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, TCP_KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(stream, TCP_KEEPALIVE)?;
    Ok(())
}

/// Binds the first of `addresses` that is free. With `reuses_port` (SO_REUSEPORT), other processes that set it too can
/// listen on the same port, and the system distributes connections among them.
pub(crate) fn bind_tcp(addresses: &[SocketAddr], reuses_port: bool) -> io::Result<Bound> {
    let mut result = Err(io::ErrorKind::InvalidInput.into());
    for address in addresses {
        result = bind_address(address, reuses_port);
        if result.is_ok() {
            break;
        }
    }
    result.map(Bound::Tcp)
}

fn bind_address(address: &SocketAddr, reuses_port: bool) -> io::Result<StdTcpListener> {
    let socket = Socket::new(Domain::for_address(*address), Type::STREAM, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    if reuses_port {
        sockopt::set_socket_reuseport(&socket, true)?;
    }
    if address.is_ipv6() {
        // As in Go: `[::]` accepts IPv4 too, regardless of `net.ipv6.bindv6only`.
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    rustix::net::bind(&socket, address)?;
    Ok(StdTcpListener::from(socket))
}

/// Binds a Unix socket at `path`. Replaces a socket left behind by a process that has exited, but never any other file.
/// The file gets the permissions `mode` before any client can connect.
pub(crate) fn bind_unix(path: &Path, mode: Option<u32>) -> io::Result<Bound> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    // Remove the socket only on ECONNREFUSED: other errors, such as EACCES, do not prove that the process has exited.
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    if is_socket && UnixStream::connect(path).is_err_and(is_refused) {
        fs::remove_file(path)?;
    }
    // Fails if the file still exists.
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    let file = Arc::new(SocketFile(path.to_owned()));
    if let Some(mode) = mode {
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    }
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(Bound::Unix(file, StdUnixListener::from(socket)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::*;

    #[test]
    fn port_is_shared_only_if_all_set_reuse_port() {
        let free = [SocketAddr::from(([127, 0, 0, 1], 0))];
        let first = bind_tcp(&free, true).unwrap();
        first.listen().unwrap();
        let taken = [first.address().unwrap()];
        assert_eq!(bind_tcp(&taken, true).unwrap().address().unwrap(), taken[0]);
        assert_eq!(bind_tcp(&taken, false).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    /// Regression: `0.0.0.0` is bound as `[::]`, which refused all IPv4 clients with `net.ipv6.bindv6only=1`.
    #[test]
    fn ipv6_wildcard_accepts_ipv4() {
        let Ok(Bound::Tcp(listener)) = bind_tcp(&["[::]:0".parse().unwrap()], false) else {
            return eprintln!("this machine has no IPv6");
        };
        assert!(!sockopt::ipv6_v6only(&listener).unwrap());
    }

    #[test]
    fn replaces_only_unused_unix_sockets() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("member.sock");
        let first = bind_unix(&path, None).unwrap();
        assert_eq!(bind_unix(&path, None).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(first);
        assert!(!path.exists(), "the file is removed with its listener");
        drop(StdUnixListener::bind(&path).unwrap());
        assert!(path.exists(), "as after a crash");
        drop(bind_unix(&path, None).unwrap());
        // Connecting to a socket of another type fails even though the socket is in use.
        let datagrams = UnixDatagram::bind(&path).unwrap();
        assert_eq!(bind_unix(&path, None).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        assert!(path.exists(), "its file remains");
        drop(datagrams);
        fs::remove_file(&path).unwrap();
        fs::write(&path, "precious").unwrap();
        bind_unix(&path, None).unwrap_err();
        assert_eq!(fs::read_to_string(&path).unwrap(), "precious");
    }
}
