//! Coalesces the small writes of a connection.
//!
//! The HTTP/2 library writes the headers, the message and the end of a call separately, each in its own poll. Without
//! coalescing, a call would cost three system calls and wake the other member three times.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The maximum total size of the small writes that are coalesced into one.
const PEER_COALESCED_BYTES_MAX: usize = 16 * 1024;

/// A stream that buffers small writes. It sends them as soon as one poll of the connection adds no new data.
#[derive(Debug)]
pub struct CoalescingStream<S> {
    stream: S,
    held: Vec<u8>,
    /// How much of `held` was written to the stream.
    taken: usize,
    /// Whether something was written since the last flush request.
    has_grown: bool,
}

impl<S> CoalescingStream<S> {
    /// Wraps `stream`.
    pub fn new(stream: S) -> Self {
        CoalescingStream { stream, held: Vec::new(), taken: 0, has_grown: false }
    }
}

impl<S: AsyncWrite + Unpin> CoalescingStream<S> {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.taken < self.held.len() {
            let stream = Pin::new(&mut self.stream);
            match ready!(stream.poll_write(context, &self.held[self.taken..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.taken += count,
            }
        }
        self.held.clear();
        self.taken = 0;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
        // A write that does not fit bypasses the buffer. The buffered bytes must go first.
        if self.held.len() + bytes > PEER_COALESCED_BYTES_MAX {
            ready!(self.poll_send(context))?;
            return Pin::new(&mut self.stream).poll_write_vectored(context, pieces);
        }
        pieces.iter().for_each(|piece| self.held.extend_from_slice(piece));
        self.has_grown = true;
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.has_grown) {
            // Yield before flushing, because other tasks that are ready may write more.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    /// Counts the writes that it receives.
    #[derive(Debug, Default)]
    struct Counting {
        writes: usize,
        taken: Vec<u8>,
    }

    impl AsyncWrite for Counting {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.writes += 1;
            self.taken.extend_from_slice(bytes);
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Regression: each call to another member took three writes.
    #[test]
    fn consecutive_polls_make_one_write() {
        let mut stream = CoalescingStream::new(Counting::default());
        let mut context = Context::from_waker(Waker::noop());
        for part in [b"headers", b"message"] {
            let written = Pin::new(&mut stream).poll_write(&mut context, part);
            assert!(matches!(written, Poll::Ready(Ok(7))));
            assert!(Pin::new(&mut stream).poll_flush(&mut context).is_pending());
        }
        assert_eq!(stream.stream.writes, 0, "nothing is written before the polls end");
        assert!(Pin::new(&mut stream).poll_flush(&mut context).is_ready());
        assert_eq!((stream.stream.writes, &stream.stream.taken[..]), (1, &b"headersmessage"[..]));
    }

    #[tokio::test]
    async fn random_writes_arrive_in_order() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        for _ in 0..50 {
            let (near, mut far) = duplex(random.usize(1..100_000));
            let mut stream = CoalescingStream::new(near);
            let lengths = (0..random.usize(1..30)).map(|_| match random.u8(..4) {
                0 => random.usize(1..100_000),
                _ => random.usize(1..1000),
            });
            let lengths: Vec<usize> = lengths.collect();
            let written: Vec<u8> = (0..lengths.iter().sum()).map(|_| random.u8(..)).collect();
            let write = async {
                let mut rest = &written[..];
                for length in lengths {
                    let piece;
                    (piece, rest) = rest.split_at(length);
                    stream.write_all(piece).await.unwrap();
                    if random.bool() {
                        stream.flush().await.unwrap();
                    }
                }
                stream.shutdown().await.unwrap();
            };
            let mut read = Vec::new();
            let ((), count) = tokio::join!(write, far.read_to_end(&mut read));
            count.unwrap();
            assert!(read == written);
        }
    }
}
