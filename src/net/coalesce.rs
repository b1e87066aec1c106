//! Coalesces the writes of a connection: everything written during one poll is sent with one system call.
//!
//! h2 writes each larger frame separately, so even a small value more than doubles the number of system calls per
//! response. A [`CorkedStream`] buffers frames until the connection has nothing more to write.
//!
//! ```text
//! poll the connection ── write ──▶ buffer ──┐
//!                     ── write ──▶ buffer ──┤ one write, before the task sleeps
//!                     ── flush ──▶  –       ▼
//! then                ──────────────────▶ socket
//! ```
//!
//! **Invariant:** when the task of a connection goes to sleep, either the socket has taken everything written so far,
//! or the task is registered to be woken when the socket is writable.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use quorate_base::memory::Consumer;
use quorate_member::time_slice;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::authority::AuthorityFilter;

/// The maximum size of responses that are sent together.
const COALESCED_BYTES_MAX: usize = 64 * 1024;

/// Buffers above this size are sent separately, because copying them would cost as much as sending them.
const COALESCED_COPY_BYTES_MAX: usize = 4 * 1024;

thread_local! {
    /// A per-thread buffer, which is lent to the connection that is being polled. Sharing it means that idle
    /// connections hold no memory.
    static SPARE_BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// A stream that buffers writes until [`CorkedStream::poll_with`] has polled its connection.
#[derive(Debug)]
pub(crate) struct CorkedStream<S>(Arc<Mutex<Inner<S>>>);

#[derive(Debug)]
struct Inner<S> {
    stream: S,
    filter: AuthorityFilter,
    buffer: Vec<u8>,
    /// Number of bytes of `buffer` that the stream has taken.
    sent: usize,
    /// The error of a failed write. It is returned by the connection's next flush.
    error: Option<io::Error>,
    /// Whether a flush writes to the stream at once; see [`CorkedStream::uncork`].
    is_uncorked: bool,
    /// The memory account of the connection, to which written bytes are reported.
    consumer: Option<Consumer>,
}

impl<S> Clone for CorkedStream<S> {
    fn clone(&self) -> Self {
        CorkedStream(Arc::clone(&self.0))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> CorkedStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        let inner = Inner {
            stream,
            filter: AuthorityFilter::default(),
            buffer: Vec::new(),
            sent: 0,
            error: None,
            is_uncorked: false,
            consumer: None,
        };
        CorkedStream(Arc::new(Mutex::new(inner)))
    }

    /// Reports all further writes to `consumer`, which tracks how fast its client reads.
    pub(crate) fn report_to(&self, consumer: Consumer) {
        self.0.lock().consumer = Some(consumer);
    }

    /// Makes every further flush write to the stream. Needed once the stream is used outside of
    /// [`CorkedStream::poll_with`]. The next user must begin with a flush, because the buffer may not be empty.
    pub(crate) fn uncork(&self) {
        self.0.lock().is_uncorked = true;
    }

    /// Sends the rest of the buffer, unless a clone is still in use. A socket wakes only one writer, so the user of
    /// that clone must flush instead.
    pub(crate) async fn finish(self) -> io::Result<()> {
        if Arc::strong_count(&self.0) > 1 {
            return Ok(());
        }
        poll_fn(|context| self.0.lock().poll_send(context)).await
    }

    /// Polls `connection`, which writes to this stream, then sends what it has written.
    pub(crate) fn poll_with<F: Future>(
        &self,
        connection: Pin<&mut F>,
        context: &mut Context<'_>,
    ) -> Poll<F::Output> {
        let polled = connection.poll(context);
        let mut inner = self.0.lock();
        // After a failed write, do not send again until the connection has received that error.
        if inner.error.is_none()
            && let Poll::Ready(Err(error)) = inner.poll_send(context)
        {
            inner.release_buffer();
            inner.error = Some(error);
            context.waker().wake_by_ref();
        }
        polled
    }
}

impl<S: AsyncWrite + Unpin> Inner<S> {
    /// Sends the buffer, then flushes the stream, because TLS has a buffer of its own.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.buffer.len() {
            let stream = Pin::new(&mut self.stream);
            match ready!(stream.poll_write(context, &self.buffer[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent += count,
            }
        }
        self.release_buffer();
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Gives the buffer back to the thread.
    fn release_buffer(&mut self) {
        self.sent = 0;
        if self.buffer.capacity() > 0 {
            self.buffer.clear();
            let buffer = std::mem::take(&mut self.buffer);
            SPARE_BUFFER.with_borrow_mut(|spare| *spare = buffer);
        }
    }

    fn append(&mut self, pieces: &[IoSlice<'_>]) {
        if self.buffer.capacity() == 0 {
            self.buffer = SPARE_BUFFER.with_borrow_mut(std::mem::take);
        }
        if self.sent > COALESCED_BYTES_MAX {
            // Drop the bytes that were sent. If the peer reads slowly, the buffer may never become empty.
            self.buffer.drain(..self.sent);
            self.sent = 0;
        }
        pieces.iter().for_each(|piece| self.buffer.extend_from_slice(piece));
    }

    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
        loop {
            let unsent = self.buffer.len() - self.sent;
            if bytes <= COALESCED_COPY_BYTES_MAX && unsent + bytes <= COALESCED_BYTES_MAX {
                self.append(pieces);
                return Poll::Ready(Ok(bytes));
            }
            if unsent == 0 {
                return Pin::new(&mut self.stream).poll_write_vectored(context, pieces);
            }
            let before = IoSlice::new(&self.buffer[self.sent..]);
            let all: Vec<IoSlice<'_>> =
                std::iter::once(before).chain(pieces.iter().copied()).collect();
            let sent = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, &all))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += sent.min(unsent);
            if sent > unsent {
                self.release_buffer();
                return Poll::Ready(Ok(sent - unsent));
            }
            if self.sent == self.buffer.len() {
                self.release_buffer();
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CorkedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // HTTP/2 keeps accepting calls for as long as it can read.
        if time_slice::is_over() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let Inner { stream, filter, .. } = &mut *self.0.lock();
        filter.poll_read(stream, context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CorkedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.lock();
        let count = ready!(inner.poll_write(context, pieces))?;
        if let Some(consumer) = &inner.consumer {
            consumer.sent(count);
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing while corked: [`CorkedStream::poll_with`] sends the buffer.
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        if let Some(error) = inner.error.take() {
            return Poll::Ready(Err(error));
        }
        if inner.is_uncorked { inner.poll_send(context) } else { Poll::Ready(Ok(())) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        ready!(inner.poll_send(context))?;
        Pin::new(&mut inner.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A stream that takes at most `bytes_max` bytes per write, and returns `Pending` for every `refuses_every`th
    /// write.
    #[derive(Debug, Default)]
    struct SlowStream {
        bytes_max: usize,
        refuses_every: usize,
        writes: usize,
        sent: Vec<u8>,
        is_broken: bool,
    }

    impl AsyncWrite for SlowStream {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            if self.is_broken {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            self.writes += 1;
            if self.refuses_every > 0 && self.writes.is_multiple_of(self.refuses_every) {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let count = bytes.len().min(self.bytes_max);
            self.sent.extend_from_slice(&bytes[..count]);
            Poll::Ready(Ok(count))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            context: &mut Context<'_>,
            pieces: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let all: Vec<u8> = pieces.iter().flat_map(|piece| piece.iter().copied()).collect();
            self.poll_write(context, &all)
        }

        fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncRead for SlowStream {
        fn poll_read(
            self: Pin<&mut Self>,
            _context: &mut Context<'_>,
            _buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    async fn driven<F: Future>(corked: &CorkedStream<SlowStream>, connection: F) -> F::Output {
        let mut connection = std::pin::pin!(connection);
        poll_fn(|context| corked.poll_with(connection.as_mut(), context)).await
    }

    /// Regression: each response with a value of 256 bytes took a system call of its own.
    #[tokio::test]
    async fn one_poll_is_one_write() {
        let mut corked =
            CorkedStream::new(SlowStream { bytes_max: usize::MAX, ..SlowStream::default() });
        let writer = corked.clone();
        driven(&writer, async {
            for _ in 0..20 {
                corked.write_all(&[7; 300]).await.unwrap();
                corked.flush().await.unwrap();
            }
            assert_eq!(corked.0.lock().stream.writes, 0, "sent too early");
        })
        .await;
        let inner = writer.0.lock();
        assert_eq!((inner.stream.writes, inner.stream.sent.len()), (1, 6000));
        assert_eq!(inner.buffer.capacity(), 0, "an idle connection holds memory");
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn sends_everything_in_order() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        for _ in 0..200 {
            let bytes_max = random.usize(1..200_000);
            let stream = SlowStream {
                bytes_max,
                refuses_every: random.usize(2..5),
                ..SlowStream::default()
            };
            let mut corked = CorkedStream::new(stream);
            let driver = corked.clone();
            let mut written = Vec::new();
            driven(&driver, async {
                for _ in 0..random.usize(1..30) {
                    let length = match random.u8(..4) {
                        0 => random.usize(1..100_000),
                        _ => random.usize(1..1000),
                    };
                    let mut piece = vec![0; length];
                    random.fill(&mut piece);
                    let (left, right) = piece.split_at(random.usize(..length));
                    let mut at = 0;
                    while at < length {
                        let pieces = [
                            IoSlice::new(&left[at.min(left.len())..]),
                            IoSlice::new(&right[at.saturating_sub(left.len())..]),
                        ];
                        at += corked.write_vectored(&pieces).await.unwrap();
                    }
                    written.extend(piece);
                    if random.bool() {
                        tokio::task::yield_now().await;
                    }
                }
                corked.shutdown().await.unwrap();
            })
            .await;
            assert!(driver.0.lock().stream.sent == written);
        }
    }

    /// Regression: if a client never read everything, bytes that were sent long ago stayed in memory.
    #[tokio::test]
    #[ignore = "slow"]
    async fn frees_sent_bytes() {
        let stream = SlowStream { bytes_max: 900, refuses_every: 2, ..SlowStream::default() };
        let mut corked = CorkedStream::new(stream);
        let driver = corked.clone();
        driven(&driver, async {
            corked.write_all(&[7; 30_000]).await.unwrap();
            for _ in 0..2000 {
                corked.write_all(&[7; 1000]).await.unwrap();
                tokio::task::yield_now().await;
                assert!(driver.0.lock().buffer.len() <= 3 * COALESCED_BYTES_MAX);
            }
        })
        .await;
    }

    /// Regression: the last response was lost if its connection ended without a shutdown.
    #[tokio::test]
    async fn last_user_sends_the_rest() {
        let (mut client, server) = tokio::io::duplex(1);
        let mut corked = CorkedStream::new(server);
        corked.write_all(b"response").await.unwrap();
        corked.clone().finish().await.unwrap();
        let mut received = Vec::new();
        tokio::try_join!(corked.finish(), client.read_to_end(&mut received)).unwrap();
        assert_eq!(received, b"response");
    }

    #[tokio::test]
    async fn reports_failed_write_on_next_flush() {
        let mut corked = CorkedStream::new(SlowStream { is_broken: true, ..SlowStream::default() });
        let writer = corked.clone();
        let mut context = Context::from_waker(Waker::noop());
        let mut connection = std::pin::pin!(async {
            corked.write_all(b"lost").await.unwrap();
            corked.flush().await.unwrap();
            tokio::task::yield_now().await;
            corked.flush().await
        });
        assert!(writer.poll_with(connection.as_mut(), &mut context).is_pending());
        let Poll::Ready(result) = writer.poll_with(connection.as_mut(), &mut context) else {
            panic!("the error was not reported");
        };
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
