//! A buffered socket that receives frames.
//!
//! Reading never waits for writing: a client may send many requests before it reads the first reply. If too much input
//! or output is buffered, further requests stay in the socket.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use quorate_base::memory::{Charge, Consumer};
use quorate_base::shutdown::Shutdown;
use quorate_base::tls::Socket;
use quorate_zookeeper::frame_len;
use tokio::io::AsyncWrite;

/// Once all output is sent, an output buffer up to this size is kept for reuse. A larger one is freed.
const KEPT_BYTES: usize = 16 * 1024;

/// A client's socket with its input and output buffers.
pub struct Connection {
    socket: Socket,
    input: BytesMut,
    /// `jute.maxbuffer`.
    frame_bytes_max: usize,
    /// Encoded replies and events. The first `sent` bytes have been sent.
    pub(super) output: Vec<u8>,
    sent: usize,
    /// The number of pings that were answered out of order, but are still in the queue of requests.
    pub(super) pings_answered: usize,
    /// The client has disconnected. `input` still holds the data that it sent before disconnecting.
    has_ended: bool,
    /// Sending has failed. The client may have sent requests before it disconnected, so reading continues.
    cannot_send: bool,
    shutdown: Shutdown,
    /// Accounts for the connection's memory. `input` and `session_bytes` count as *held*, and a large `output` as
    /// *reserved*; see `quorate_base::memory` for these terms.
    memory: Charge,
    session_bytes: usize,
}

impl Connection {
    pub(super) fn new(
        socket: Socket,
        frame_bytes_max: usize,
        shutdown: Shutdown,
        memory: &Consumer,
    ) -> Connection {
        Connection {
            socket,
            input: BytesMut::new(),
            frame_bytes_max,
            output: Vec::new(),
            sent: 0,
            pings_answered: 0,
            has_ended: false,
            cannot_send: false,
            shutdown,
            memory: Charge::new(memory),
            session_bytes: 0,
        }
    }

    /// The connection's handle in the member's memory accounting.
    pub(super) fn consumer(&self) -> &Consumer {
        self.memory.consumer()
    }

    /// Updates the memory charge to the size of the buffers plus `session_bytes`.
    pub(super) fn charge(&mut self, session_bytes: usize) {
        self.session_bytes = session_bytes;
        self.memory.hold(self.input.len() + session_bytes);
        self.memory.fill(self.output.len());
    }

    /// Call this after appending a reply to `output`. Moves the memory that was reserved for the reply to the
    /// connection's charge.
    pub(super) fn appended(&mut self, reply: Charge) {
        self.memory.append(reply, self.output.len());
    }

    /// Whether the client uses TLS.
    pub(super) fn is_secure(&self) -> bool {
        matches!(self.socket, Socket::Tls(_))
    }

    /// The certificate that the client has presented, in DER.
    pub(super) fn certificate(&self) -> Option<&[u8]> {
        match &self.socket {
            Socket::Plain(_) => None,
            Socket::Tls(socket) => socket.certificate(),
        }
    }

    /// The first four bytes of unconsumed input.
    pub(super) fn head(&self) -> Option<[u8; 4]> {
        self.input.first_chunk().copied()
    }

    /// Takes the next complete frame, without its length prefix. If the frame is too long, returns its length as the
    /// error.
    pub(super) fn next_frame(&mut self) -> Result<Option<Bytes>, i32> {
        let Some(head) = self.head() else { return Ok(None) };
        let len = frame_len(head, self.frame_bytes_max).ok_or(i32::from_be_bytes(head))?;
        if self.input.len() < 4 + len {
            return Ok(None);
        }
        self.input.advance(4);
        let frame = self.input.split_to(len).freeze();
        if self.input.is_empty() {
            // Free the buffer, so that an idle connection holds no memory.
            self.input = BytesMut::new();
        }
        Ok(Some(frame))
    }

    /// The size of the unconsumed input.
    pub(super) fn buffered(&self) -> usize {
        self.input.len()
    }

    /// The complete frames in the unconsumed input, without their length prefixes.
    pub(super) fn buffered_frames(&self) -> impl Iterator<Item = &[u8]> {
        let mut input = &self.input[..];
        std::iter::from_fn(move || {
            let (head, rest) = input.split_first_chunk()?;
            let frame;
            (frame, input) = rest.split_at_checked(frame_len(*head, self.frame_bytes_max)?)?;
            Some(frame)
        })
    }

    /// The size of output that the client has not read yet.
    pub(super) fn unsent(&self) -> usize {
        self.output.len() - self.sent
    }

    /// Reads more input, while sending pending output. Returns false at the end of the connection. Cancel-safe.
    pub(super) async fn receive(&mut self) -> io::Result<bool> {
        poll_fn(|context| {
            // Do not wait for the send: the socket wakes this task when it becomes writable, and sending continues.
            let _sent = self.poll_send(context);
            self.poll_receive(context)
        })
        .await
    }

    /// Like [`Connection::receive`], but for use while a request is in progress. A disconnect is recorded but does not
    /// end the connection, because requests that the client has already sent must still be executed. ZooKeeper's C
    /// client depends on this: it asks to close its session, and disconnects without waiting for the reply.
    pub(super) async fn receive_ahead(&mut self) -> Infallible {
        while matches!(self.receive().await, Ok(true)) {}
        self.has_ended = true;
        std::future::pending().await
    }

    /// Like [`Connection::receive`], but for use while no request is in progress: the connection ends when the member
    /// stops.
    pub(super) async fn receive_next(&mut self) -> io::Result<bool> {
        if self.has_ended {
            return Ok(false);
        }
        poll_fn(|context| {
            let sent = self.poll_send(context);
            if self.shutdown.poll(context) {
                return sent.map(|()| Ok(false));
            }
            self.poll_receive(context)
        })
        .await
    }

    /// Waits until all pending output is sent, or until input arrives. Returns whether input has arrived.
    pub(super) async fn send_or_receive(&mut self) -> io::Result<bool> {
        poll_fn(|context| {
            if self.poll_send(context).is_ready() {
                return Poll::Ready(Ok(false));
            }
            if !self.has_ended && ready!(self.poll_receive(context))? {
                return Poll::Ready(Ok(true));
            }
            // The client has half-closed the connection, and may still read.
            self.has_ended = true;
            Poll::Pending
        })
        .await
    }

    /// Sends all pending output.
    pub(super) async fn send(&mut self) {
        poll_fn(|context| self.poll_send(context)).await
    }

    /// Sends pending output, or discards it if the client has disconnected.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if !self.cannot_send {
            let sent = self.poll_write(context);
            self.memory.fill(self.output.len());
            let sent = ready!(sent);
            self.cannot_send = sent.is_err();
        }
        if self.cannot_send {
            self.output = Vec::new();
            self.sent = 0;
            self.memory.fill(0);
        }
        Poll::Ready(())
    }

    /// Writes the output. Flushes even if there is no output, because TLS may still hold the end of the previous one.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.output.len() {
            let socket = Pin::new(&mut self.socket);
            match ready!(socket.poll_write(context, &self.output[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => {
                    self.sent += count;
                    self.memory.consumer().sent(count);
                }
            }
            // Free the sent part once it is larger than the unsent part. With a client that reads slowly, the buffer
            // may never drain completely.
            if self.sent > KEPT_BYTES.max(self.output.len() / 2) {
                self.output = self.output.split_off(self.sent);
                self.sent = 0;
            }
        }
        self.sent = 0;
        if self.output.capacity() > KEPT_BYTES {
            self.output = Vec::new();
        } else {
            self.output.clear();
        }
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.input.len() >= 4 + self.frame_bytes_max {
            // Stop reading while the buffer is full. That can happen only while a request is being executed; at other
            // times the caller drains the buffer.
            return Poll::Pending;
        }
        let received = self.socket.poll_receive(context, &mut self.input);
        self.memory.hold(self.input.len() + self.session_bytes);
        received
    }
}
