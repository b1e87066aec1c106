//! A buffered socket.
//!
//! A client may send a long pipeline before it reads the first reply, so unread replies are buffered. If the buffer
//! exceeds a limit, the client's next command waits until the client has read some replies. An idle connection holds no
//! memory.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorate_base::limits;
use quorate_base::memory::{Charge, Consumer, SMALL_BYTES_MAX};
use quorate_base::shutdown::Shutdown;
use quorate_base::tls::{READ_BYTES, Socket};
use quorate_grpc::offload;
use quorate_member::time_slice;
use quorate_redis::reply::Reply;
use quorate_redis::resp::Version;
use quorate_redis::resp::pieces::Pieces;
use quorate_tasks::clock;
use tokio::io::AsyncWrite;

/// Once all replies are sent, an output buffer up to this size is kept for reuse. A larger one is freed.
const KEPT_BYTES: usize = 16 * 1024;
/// Replies up to this size are encoded on the worker thread, in at most a few milliseconds.
const INLINE_BYTES_MAX: usize = 1 << 20;
/// A client is disconnected if it reads nothing for this long. The timeout applies only while unread replies block the
/// client's next command or keep the connection from closing.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The bytes that this member's clients have sent and received.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    pub(super) received: AtomicU64,
    pub(super) sent: AtomicU64,
}

/// A client's socket with its input and output buffers.
pub struct Connection {
    socket: Socket,
    /// Received bytes that are not parsed yet.
    pub(super) input: BytesMut,
    /// Encoded replies. The first `sent` bytes have been sent.
    pub(super) output: Vec<u8>,
    sent: usize,
    /// Size of the pub/sub messages that were added to `output` since it was last empty.
    message_bytes: usize,
    /// No further command is executed while the unsent output exceeds this size.
    pub(super) output_bytes_max: usize,
    /// When the client last sent or read something.
    pub(super) last_active: Instant,
    shutdown: Shutdown,
    traffic: Arc<Traffic>,
    /// Accounts for the memory of both buffers. `input` counts as *held*, and a large `output` as *reserved*; see
    /// `quorate_base::memory` for these terms.
    memory: Charge,
}

impl Connection {
    /// Creates a connection. It starts with the output limit for unauthenticated clients.
    pub(super) fn new(
        socket: Socket,
        shutdown: Shutdown,
        traffic: Arc<Traffic>,
        memory: &Consumer,
    ) -> Connection {
        Connection {
            socket,
            input: BytesMut::new(),
            output: Vec::new(),
            sent: 0,
            message_bytes: 0,
            output_bytes_max: limits::REDIS_UNAUTHENTICATED_OUTPUT_BYTES_MAX,
            last_active: clock::now(),
            shutdown,
            traffic,
            memory: Charge::new(memory),
        }
    }

    /// The connection's handle in the member's memory accounting.
    pub(super) fn consumer(&self) -> &Consumer {
        self.memory.consumer()
    }

    /// Whether the client uses TLS.
    pub(super) fn is_secure(&self) -> bool {
        matches!(self.socket, Socket::Tls(_))
    }

    /// The address that the client has connected to, if it is known.
    pub(super) fn local_address(&self) -> Option<SocketAddr> {
        match &self.socket {
            Socket::Plain(stream) => stream.local_addr().ok(),
            Socket::Tls(_) => None,
        }
    }

    /// Updates the memory charge after `input` has changed.
    pub(super) fn charge_input(&mut self) {
        self.memory.hold(self.input.len());
    }

    /// The size of the replies that the client has not read, excluding the kernel's send buffer.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.output.len() - self.sent
    }

    /// Appends `replies` to the output. `memory` holds the memory that was reserved for them. Not cancel-safe.
    pub(super) async fn write(&mut self, version: Version, replies: Vec<Reply>, memory: Charge) {
        let bytes = replies.iter().map(Reply::bytes).sum();
        let mut output = std::mem::take(&mut self.output);
        let encode = move || {
            // Reserve once: growing in steps would copy a large reply several times.
            output.reserve(bytes);
            replies.iter().for_each(|reply| version.write(reply, &mut output));
            output
        };
        self.output = match bytes <= INLINE_BYTES_MAX {
            true => encode(),
            // Box this rarely used future, so that it does not enlarge the future of every call.
            false => Box::pin(offload(bytes, encode)).await,
        };
        self.memory.append(memory, self.output.len());
    }

    /// Sends replies as fast as the client reads them, without a copy of the whole. Not cancel-safe.
    pub(super) async fn send_pieces(&mut self, mut pieces: Pieces) -> io::Result<()> {
        while pieces.write(&mut self.output, SMALL_BYTES_MAX) {
            while !self.send_more(true).await? {}
            time_slice::yield_if_over().await;
        }
        Ok(())
    }

    /// Records that the output has a pub/sub message of `bytes`.
    pub(super) fn count_message(&mut self, bytes: usize) {
        self.message_bytes += bytes;
    }

    /// Waits for `future`, and sends pending replies meanwhile, because `future` may be waiting for the memory that
    /// those replies hold.
    pub(super) async fn send_during<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| {
            // Ignore an error here: the next attempt to send will report it again.
            drop(self.poll_send(context));
            future.as_mut().poll(context)
        })
        .await
    }

    /// An upper bound for the size of the pub/sub messages that the client has not read.
    pub(super) fn unsent_message_bytes(&self) -> usize {
        self.message_bytes.min(self.unsent_bytes())
    }

    /// Reads more input, while sending pending replies. Returns false at the end of the connection. Cancel-safe.
    ///
    /// Also returns false on shutdown. Closing the connection is then safe: the only command that can be in progress is
    /// a blocking one, such as BLPOP, that is still waiting.
    pub(super) async fn receive(&mut self) -> io::Result<bool> {
        poll_fn(|context| {
            // Do not wait for the send: the socket wakes this task when it becomes writable, and sending continues.
            let sent = self.poll_send(context)?;
            if self.shutdown.poll(context) {
                return sent.map(|()| Ok(false));
            }
            self.poll_receive(context)
        })
        .await
    }

    /// Whether the client has closed the connection. Does not wait. To find the EOF, it reads all pending input into
    /// the buffer. Returns false if too much input precedes the EOF.
    pub(super) async fn has_ended(&mut self) -> bool {
        const READ_AHEAD_BYTES: usize = 1 << 20;
        poll_fn(|context| {
            while self.input.len() < READ_AHEAD_BYTES {
                match self.poll_receive(context) {
                    Poll::Ready(Ok(true)) => {}
                    Poll::Ready(Ok(false) | Err(_)) => return Poll::Ready(true),
                    Poll::Pending => break,
                }
            }
            Poll::Ready(false)
        })
        .await
    }

    /// Sends all pending replies.
    pub(super) async fn send(&mut self) -> io::Result<()> {
        while !self.send_more(false).await? {}
        Ok(())
    }

    /// Sends as much output as the socket accepts without waiting.
    pub(super) async fn try_send(&mut self) -> io::Result<()> {
        poll_fn(|context| match self.poll_send(context) {
            Poll::Pending => Poll::Ready(Ok(())),
            sent => sent,
        })
        .await
    }

    /// Waits until the unsent replies are below their limit. Input is buffered meanwhile, because many clients read
    /// only once they have sent all their commands.
    pub(super) async fn wait_sent(&mut self) -> io::Result<()> {
        let bytes_max = self.output_bytes_max.min(self.consumer().buffered_bytes_max());
        while self.unsent_bytes() > bytes_max {
            self.send_more(true).await?;
        }
        Ok(())
    }

    /// Waits until the client has read more or, if `takes_input` is set, has sent more. Returns whether everything is
    /// sent.
    async fn send_more(&mut self, takes_input: bool) -> io::Result<bool> {
        let input_bytes_max = self.output_bytes_max.min(limits::REDIS_REQUEST_BYTES_MAX);
        let step = poll_fn(|context| {
            let unsent_bytes = self.unsent_bytes();
            if let Poll::Ready(sent) = self.poll_send(context) {
                return Poll::Ready(sent.map(|()| true));
            }
            if self.unsent_bytes() < unsent_bytes {
                return Poll::Ready(Ok(false));
            }
            if !takes_input || self.input.len() + READ_BYTES > input_bytes_max {
                return Poll::Pending;
            }
            // A client that has shut down its sending side may still read. If it is gone, sending fails.
            let is_open = ready!(self.poll_receive(context))?;
            if is_open { Poll::Ready(Ok(false)) } else { Poll::Pending }
        });
        let sent = tokio::time::timeout(STALL_TIMEOUT, step).await;
        sent.unwrap_or_else(|_| {
            self.output = Vec::new();
            self.sent = 0;
            self.memory.fill(0);
            Err(io::Error::other("the client does not read its replies"))
        })
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.output.len() {
            let socket = Pin::new(&mut self.socket);
            match socket.poll_write(context, &self.output[self.sent..])? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(count) => {
                    self.sent += count;
                    self.memory.consumer().sent(count);
                    self.traffic.sent.fetch_add(count as u64, Relaxed);
                    self.last_active = clock::now();
                }
                Poll::Pending => {
                    self.drop_sent();
                    return Poll::Pending;
                }
            }
        }
        self.sent = 0;
        self.message_bytes = 0;
        if self.output.capacity() > KEPT_BYTES {
            self.output = Vec::new();
        } else {
            self.output.clear();
        }
        self.memory.fill(0);
        Pin::new(&mut self.socket).poll_flush(context)
    }

    /// Frees the sent part of the output once that part is larger than the unsent part. This way, each byte is moved
    /// only once on average.
    fn drop_sent(&mut self) {
        if self.sent > self.output.len() / 2 {
            self.output = self.output.split_off(self.sent);
            self.sent = 0;
            self.memory.fill(self.output.len());
        }
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let before = self.input.len();
        let is_open = ready!(self.socket.poll_receive(context, &mut self.input))?;
        self.traffic.received.fetch_add((self.input.len() - before) as u64, Relaxed);
        self.last_active = clock::now();
        self.charge_input();
        // Limit the unparsed input, which accumulates only while a command is executing.
        if self.input.len() > limits::REDIS_REQUEST_BYTES_MAX {
            return Poll::Ready(Err(io::Error::other("the client has sent too many commands")));
        }
        Poll::Ready(Ok(is_open))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// A client and its connection.
    async fn pair() -> (TcpStream, Connection) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = Socket::Plain(listener.accept().await.unwrap().0);
        let shutdown = Shutdown::new(std::future::pending());
        (client, Connection::new(socket, shutdown, Arc::default(), &Consumer::unlimited()))
    }

    /// Regression: the output buffer kept everything that was sent, as long as any output was still pending.
    #[tokio::test]
    async fn sent_replies_are_freed_while_others_are_pending() {
        const REPLY_BYTES: usize = 1 << 20;
        let (mut client, mut connection) = pair().await;
        let reply = vec![7; REPLY_BYTES];
        let mut received = vec![0; REPLY_BYTES];
        let fill = 30;
        for number in 0..200 {
            connection.output.extend_from_slice(&reply);
            connection.try_send().await.unwrap();
            if number < fill {
                continue;
            }
            let send = async {
                loop {
                    connection.try_send().await.unwrap();
                    tokio::task::yield_now().await;
                }
            };
            tokio::select! {
                read = client.read_exact(&mut received) => assert_eq!(read.unwrap(), REPLY_BYTES),
                () = send => {}
            }
            assert!(received == reply && connection.unsent_bytes() > REPLY_BYTES);
            assert!(connection.output.len() <= 2 * fill * REPLY_BYTES, "after {number} replies");
        }
    }

    /// Regression: replies above the limit closed the connection, although the client was reading.
    #[tokio::test]
    async fn half_closed_client_gets_replies_above_the_limit() {
        let (mut client, mut connection) = pair().await;
        connection.output.extend_from_slice(&vec![7; 50 << 20]);
        let received = async {
            client.write_all(b"PING\r\n").await.unwrap();
            client.shutdown().await.unwrap();
            let mut received = vec![0; 50 << 20];
            client.read_exact(&mut received).await.unwrap();
        };
        let sent = async {
            connection.wait_sent().await.unwrap();
            assert!(connection.unsent_bytes() <= connection.output_bytes_max);
            connection.send().await.unwrap();
        };
        tokio::join!(sent, received);
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_reads_nothing_is_disconnected_after_a_time() {
        let (_client, mut connection) = pair().await;
        connection.output.extend_from_slice(&vec![7; 50 << 20]);
        let began = clock::now();
        assert!(connection.wait_sent().await.is_err() && clock::now() - began >= STALL_TIMEOUT);
        assert_eq!(connection.unsent_bytes(), 0);
    }

    #[tokio::test]
    async fn sends_last_reply_before_closing() {
        let (mut client, mut connection) = pair().await;
        connection.output.extend_from_slice(super::super::DENIED);
        connection.send().await.unwrap();
        drop(connection);
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, super::super::DENIED);
    }
}
