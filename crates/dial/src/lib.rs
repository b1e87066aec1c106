//! Connects to the first address of a name that responds. Members and the client library both dial this way.
//!
//! A firewall may silently drop one address family, and a name may stand for several machines of which one hangs. So the
//! attempts overlap, as in RFC 8305: each gets a head start, and the first that succeeds is used.
//!
//! **Invariant:** every address is tried within the first half of the time limit.
//!
//! [`hosts`] parses the lists of hosts that members and `quoratectl` connect to.

pub mod hosts;

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::try_join;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::sleep;

/// How long an attempt runs before the next one begins, unless it fails sooner.
const HEAD_START_MAX: Duration = Duration::from_millis(250);

/// What an HTTP/2 client sends first: the preface, and an empty SETTINGS frame.
const HTTP2_GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A host and a port to connect to. Clones take turns at which address comes first.
#[derive(Clone, Debug)]
pub struct Destination {
    name: String,
    dials: Arc<AtomicUsize>,
}

/// An address, and its error. `None` means that it has not responded.
type Attempt = (SocketAddr, Option<io::Error>);

impl Destination {
    /// Creates a destination with the name `HOST:PORT`.
    pub fn new(name: String) -> Destination {
        Destination { name, dials: Arc::default() }
    }

    /// `HOST:PORT`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Waits for the `lookup` of the name, and returns the first connection that `connect` opens to one of its
    /// addresses. `connect` should include any TLS handshake, so that a server with another certificate does not win.
    ///
    /// # Errors
    /// If the lookup fails, all addresses fail, or `limit` passes. The error names the addresses.
    pub async fn dial<T, F: Future<Output = io::Result<T>>>(
        &self,
        limit: Duration,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
        connect: impl Fn(SocketAddr) -> F,
    ) -> io::Result<T> {
        self.race(limit, lookup, |address, _| connect(address)).await
    }

    /// Like [`Destination::dial`], but among several addresses, only one whose server responds to HTTP/2 can win. A server
    /// may hang, or refuse the caller's address or certificate after the caller's part of the handshake is complete.
    ///
    /// # Errors
    /// As for [`Destination::dial`].
    pub async fn dial_http2<
        T: AsyncRead + AsyncWrite + Unpin,
        F: Future<Output = io::Result<T>>,
    >(
        &self,
        limit: Duration,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
        connect: impl Fn(SocketAddr) -> F,
    ) -> io::Result<T> {
        let attempt = |address, has_choice: bool| {
            // The probe has a connection of its own, because the caller's library needs an unused one.
            let probe = has_choice.then(|| connect(address));
            let connecting = connect(address);
            async move {
                let Some(probe) = probe else { return connecting.await };
                let (connection, ()) = try_join(connecting, greet(probe)).await?;
                Ok(connection)
            }
        };
        self.race(limit, lookup, attempt).await
    }

    /// Returns the first success of `attempt`, which gets an address, and whether the name has others.
    async fn race<T, F: Future<Output = io::Result<T>>>(
        &self,
        limit: Duration,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
        attempt: impl Fn(SocketAddr, bool) -> F,
    ) -> io::Result<T> {
        let mut deadline = pin!(sleep(limit));
        let mut addresses = tokio::select! {
            biased;
            addresses = lookup => addresses?,
            () = &mut deadline => return Err(self.unresolved(io::ErrorKind::TimedOut, "was not resolved in time")),
        };
        if addresses.is_empty() {
            return Err(self.unresolved(io::ErrorKind::NotFound, "has no address"));
        }
        // Begin with another address each time, because a process that hangs still accepts connections.
        let first = self.dials.fetch_add(1, Ordering::Relaxed) % addresses.len();
        addresses.rotate_left(first);
        let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
        let head_start = (limit / 2 / count).min(HEAD_START_MAX);

        let mut attempts: Vec<Attempt> = Vec::new();
        let mut pending = FuturesUnordered::new();
        loop {
            let index = attempts.len();
            if let Some(&address) = addresses.get(index) {
                attempts.push((address, None));
                let connecting = attempt(address, count > 1);
                pending.push(async move { (index, connecting.await) });
            }
            tokio::select! {
                biased;
                ended = pending.next() => match ended {
                    Some((_, Ok(connection))) => return Ok(connection),
                    Some((index, Err(error))) => attempts[index].1 = Some(error),
                    None => return Err(self.failure(attempts)),
                },
                () = sleep(head_start), if attempts.len() < addresses.len() => {}
                () = &mut deadline => return Err(self.failure(attempts)),
            }
        }
    }

    fn unresolved(&self, kind: io::ErrorKind, what: &str) -> io::Error {
        io::Error::new(kind, format!("the name in {} {what}", self.name))
    }

    /// Combines the errors of all `attempts`. The most telling one comes last, and determines the kind.
    fn failure(&self, attempts: Vec<Attempt>) -> io::Error {
        let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "connecting timed out");
        let mut errors: Vec<(SocketAddr, io::Error)> = attempts
            .into_iter()
            .map(|(address, error)| (address, error.unwrap_or_else(timed_out)))
            .collect();
        // The order does not depend on which address came first, so that the same failure has the same text.
        errors.sort_by_key(|(address, error)| (weight(error), *address));
        let (address, last) = errors.pop().expect("an address was tried");
        // The caller knows the address if the name is one.
        if self.name.parse() == Ok(address) {
            return last;
        }
        let others: Vec<String> =
            errors.iter().map(|(address, error)| format!("{address}: {error}; ")).collect();
        io::Error::new(last.kind(), format!("{}{address}: {last}", others.concat()))
    }
}

/// Waits until the server of the connection responds to the beginning of HTTP/2.
async fn greet<T: AsyncRead + AsyncWrite + Unpin>(
    connecting: impl Future<Output = io::Result<T>>,
) -> io::Result<()> {
    let mut connection = connecting.await?;
    connection.write_all(HTTP2_GREETING).await?;
    connection.flush().await?;
    connection.read_u8().await.map(drop).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            io::Error::new(error.kind(), "the server closed the connection")
        }
        _ => error,
    })
}

/// How much `error` tells about the server. A handshake that failed tells most, and a missing route least.
fn weight(error: &io::Error) -> u8 {
    match error.kind() {
        io::ErrorKind::InvalidData => 3,
        io::ErrorKind::TimedOut => 2,
        io::ErrorKind::ConnectionRefused => 1,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::{pending, ready};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);
    const SILENT: u16 = 1;
    const REFUSES: u16 = 2;
    const WORKS: u16 = 3;

    /// Dials addresses whose ports say how they behave. Returns the last byte of the address that was connected.
    async fn dial(destination: &Destination, ports: &[u16]) -> Result<u8, String> {
        let numbered = ports.iter().zip(1..);
        let addresses = numbered.map(|(port, host)| SocketAddr::from(([10, 0, 0, host], *port)));
        let connect = async |address: SocketAddr| match address {
            _ if address.port() == SILENT => pending().await,
            SocketAddr::V4(address) if address.port() == WORKS => Ok(address.ip().octets()[3]),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        };
        let dialed = destination.dial(LIMIT, ready(Ok(addresses.collect())), connect).await;
        dialed.map_err(|error| error.to_string())
    }

    fn named() -> Destination {
        Destination::new("name:2380".to_owned())
    }

    #[tokio::test(start_paused = true)]
    async fn silent_addresses_do_not_use_up_the_time() {
        assert_eq!(dial(&named(), &[SILENT, WORKS]).await, Ok(2));
        let mut many = [SILENT; 20];
        many[19] = WORKS;
        assert_eq!(dial(&named(), &many).await, Ok(20));
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_cost_no_time() {
        let destination = named();
        let at_once = |ports| tokio::time::timeout(Duration::ZERO, dial(&destination, ports));
        assert_eq!(at_once(&[REFUSES, WORKS]).await, Ok(Ok(2)));
        assert!(at_once(&[REFUSES, REFUSES]).await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn each_dial_begins_with_another_address() {
        let destination = named();
        for expected in [1, 2, 1] {
            assert_eq!(dial(&destination.clone(), &[WORKS, WORKS]).await, Ok(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn address_that_accepts_and_then_fails_does_not_win() {
        for first in [SILENT, REFUSES] {
            let servers = RefCell::new(Vec::new());
            let addresses = [first, WORKS].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
            let connect = async |address: SocketAddr| {
                let (client, mut server) = tokio::io::duplex(64);
                match address.port() {
                    REFUSES => server.shutdown().await?,
                    WORKS => server.write_u16(WORKS).await?,
                    _ => {}
                }
                servers.borrow_mut().push(server);
                Ok(client)
            };
            let dialed = named().dial_http2(LIMIT, ready(Ok(addresses.into())), connect).await;
            let mut connection = dialed.unwrap();
            let read = tokio::time::timeout(LIMIT, connection.read_u16()).await;
            assert_eq!(read.unwrap().unwrap(), WORKS);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn error_names_every_address() {
        let text = "10.0.0.2:2: connection refused; 10.0.0.1:1: connecting timed out";
        assert_eq!(dial(&named(), &[SILENT, REFUSES]).await.unwrap_err(), text);
        let literal = Destination::new("10.0.0.1:2".to_owned());
        assert_eq!(dial(&literal, &[REFUSES]).await.unwrap_err(), "connection refused");
        assert_eq!(dial(&named(), &[]).await.unwrap_err(), "the name in name:2380 has no address");
    }

    #[tokio::test(start_paused = true)]
    async fn limit_includes_the_lookup() {
        let error = named().dial(LIMIT, pending(), |_| ready(Ok(()))).await.unwrap_err();
        assert_eq!(error.to_string(), "the name in name:2380 was not resolved in time");
    }
}
