//! The responses of a stream: a bounded buffer between the handler's task and the connection.
//!
//! Small messages are appended to one buffer. When the connection can send, the whole buffer becomes one HTTP/2 frame,
//! so a message costs little more than a copy of its bytes. The handler and the connection run on the same thread, so
//! the lock is never contended.
//!
//! **Invariant:** messages are sent whole and in order, followed by the status.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use http_body::Frame;
use parking_lot::Mutex;
use quorate_base::memory::{Charge, Consumer};
use quorate_base::metrics::{MethodNumber, Metrics};
use quorate_tasks::clock;

use super::prefix::{PREFIX_BYTES, plain_prefix};
use super::status::{Code, Status};
use super::{gzip, message, ok_trailers, status_headers};

/// Once the buffered small messages reach this size, they are queued as one chunk.
const CHUNK_BYTES: usize = 32 * 1024;

/// Shared bytes of at least this size are sent without a copy.
const COPIED_BYTES_MAX: usize = 8 * 1024;

/// The memory of an idle stream, with its task.
const STREAM_BYTES: usize = 4 * 1024;

/// Limits of a stream.
#[derive(Debug, Clone)]
pub struct StreamLimits {
    /// Largest request message.
    pub request_bytes_max: usize,
    /// Largest response message.
    pub response_bytes_max: usize,
    /// Approximate size of the buffered responses at which the handler has to wait.
    pub buffered_bytes_max: usize,
    /// The connection's memory account, which is charged for the buffers.
    pub memory: Consumer,
}

/// The handler's side of a stream. Dropping it ends the stream with [`Code::Cancelled`].
#[derive(Debug)]
pub struct ResponseSender {
    buffer: Arc<Mutex<Buffer>>,
    method: MethodNumber,
}

/// The connection's side of a stream.
#[derive(Debug)]
pub struct ResponseQueue {
    buffer: Arc<Mutex<Buffer>>,
}

/// The metrics of the stream's method.
pub struct MethodMetrics {
    /// The metrics of the member.
    pub metrics: Arc<Metrics>,
    /// The method whose counters are updated.
    pub method: MethodNumber,
}

impl std::fmt::Debug for MethodMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MethodMetrics").field("method", &self.method).finish_non_exhaustive()
    }
}

/// Responses that the connection has not taken yet.
#[derive(Debug)]
struct Buffer {
    /// Each chunk carries its own memory charge, because the connection may keep the chunk for a long time.
    chunks: VecDeque<Bytes>,
    /// Small messages that follow the chunks.
    tail: BytesMut,
    /// The charge for the stream itself and for `tail`.
    memory: Charge,
    bytes: usize,
    bytes_max: usize,
    /// Largest message that can be sent.
    message_bytes_max: usize,
    is_gzip: bool,
    status: Option<Status>,
    /// Whether the connection has taken the final status, or has dropped its side of the stream.
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
    meter: MethodMetrics,
    started_at: Instant,
}

/// The client has disconnected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disconnected;

/// Creates both sides of a stream.
pub(super) fn channel(
    limits: StreamLimits,
    is_gzip: bool,
    meter: MethodMetrics,
) -> (ResponseSender, ResponseQueue) {
    let method = meter.method;
    let buffer = Arc::new(Mutex::new(Buffer {
        chunks: VecDeque::new(),
        tail: BytesMut::new(),
        memory: Charge::holding(&limits.memory, STREAM_BYTES),
        bytes: 0,
        bytes_max: limits.buffered_bytes_max,
        message_bytes_max: limits.response_bytes_max,
        is_gzip,
        status: None,
        is_closed: false,
        reader: None,
        writer: None,
        meter,
        started_at: clock::now(),
    }));
    (ResponseSender { buffer: Arc::clone(&buffer), method }, ResponseQueue { buffer })
}

impl ResponseSender {
    /// The number of the stream's method in the metrics.
    pub fn method(&self) -> MethodNumber {
        self.method
    }

    /// Sends a message with its prefix, as returned by [`super::encode`]. Never waits: call [`ResponseSender::ready`]
    /// first.
    pub fn send(&self, frame: &Bytes) {
        let mut buffer = self.buffer.lock();
        let memory = Charge::new(buffer.memory.consumer());
        buffer.put_message(frame, memory);
    }

    /// Like [`ResponseSender::send`], but the caller has already reserved memory for the message, and passes that
    /// reservation as `memory`.
    pub fn send_reserved(&self, frame: &Bytes, memory: Charge) {
        self.buffer.lock().put_message(frame, memory);
    }

    /// Sends one message that consists of `head` and `parts`, and adds its prefix. Each part is a pair of byte slices.
    /// The first slice is always copied. If the second slice is large, it is shared instead of copied, and the charge
    /// for its memory is split evenly among `sharers` streams.
    ///
    /// Fails if the message is too large. The caller should then end the stream with that error.
    pub fn send_parts<'a>(
        &self,
        head: &[u8],
        parts: impl Iterator<Item = (&'a [u8], &'a Bytes)> + Clone,
        sharers: usize,
    ) -> Result<(), Status> {
        let part_bytes = |(copied, shared): (&[u8], &Bytes)| copied.len() + shared.len();
        let length = head.len() + parts.clone().map(part_bytes).sum::<usize>();
        let mut buffer = self.buffer.lock();
        message::check_stream_message_size(length, buffer.message_bytes_max)?;
        let prefix = plain_prefix(length);
        if buffer.is_gzip {
            let mut frame = Vec::with_capacity(PREFIX_BYTES + length);
            frame.extend_from_slice(&prefix);
            frame.extend_from_slice(head);
            for (copied, shared) in parts {
                frame.extend_from_slice(copied);
                frame.extend_from_slice(shared);
            }
            let frame = gzip::compress(&frame);
            buffer.put(&frame);
        } else {
            buffer.reserve(PREFIX_BYTES + length);
            buffer.put(&prefix);
            buffer.put(head);
            for (copied, shared) in parts {
                buffer.put(copied);
                buffer.put_shared(shared, sharers);
            }
        }
        buffer.sent();
        Ok(())
    }

    /// Whether the buffer has space for another message.
    pub fn is_ready(&self) -> bool {
        let buffer = self.buffer.lock();
        buffer.bytes < buffer.bytes_max
    }

    /// Waits until the buffer has space.
    pub async fn ready(&self) -> Result<(), Disconnected> {
        poll_fn(|context| {
            let mut buffer = self.buffer.lock();
            if buffer.is_closed {
                return Poll::Ready(Err(Disconnected));
            }
            if buffer.bytes < buffer.bytes_max {
                return Poll::Ready(Ok(()));
            }
            buffer.writer = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Like [`ResponseSender::ready`], but fails if the client frees no space within `timeout`. Use this for streams
    /// that hold resources while they wait.
    pub async fn ready_within(&self, timeout: Duration) -> Result<(), Status> {
        match tokio::time::timeout(timeout, self.ready()).await {
            Ok(ready) => ready.map_err(|Disconnected| Status::canceled()),
            Err(_) => Err(Status::new(Code::DeadlineExceeded, "the client has stopped reading")),
        }
    }

    /// Waits until the client disconnects. At most one task at a time may wait on this sender, whether for a disconnect
    /// or for buffer space.
    pub async fn disconnected(&self) {
        poll_fn(|context| {
            let mut buffer = self.buffer.lock();
            if buffer.is_closed {
                return Poll::Ready(());
            }
            buffer.writer = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Ends the stream with `status`, after all messages.
    pub fn finish(self, status: Status) {
        self.buffer.lock().end(status);
    }
}

impl Drop for ResponseSender {
    fn drop(&mut self) {
        let mut buffer = self.buffer.lock();
        if buffer.status.is_none() {
            buffer.end(Status::new(Code::Cancelled, "context canceled"));
        }
    }
}

impl Buffer {
    fn reserve(&mut self, bytes: usize) {
        if self.tail.capacity() == 0 {
            self.tail.reserve(bytes.clamp(512, CHUNK_BYTES));
        }
    }

    fn put(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
        self.tail.put_slice(bytes);
        if self.tail.len() >= CHUNK_BYTES {
            self.close_tail();
        }
    }

    fn put_message(&mut self, frame: &Bytes, memory: Charge) {
        let compressed = self.is_gzip.then(|| gzip::compress(frame));
        let frame = compressed.as_ref().unwrap_or(frame);
        if frame.len() < COPIED_BYTES_MAX {
            self.put(frame);
        } else {
            self.close_tail();
            self.bytes += frame.len();
            self.chunks.push_back(memory.attach(frame.clone()));
        }
        self.sent();
    }

    fn put_shared(&mut self, bytes: &Bytes, sharers: usize) {
        if bytes.len() < COPIED_BYTES_MAX {
            return self.put(bytes);
        }
        self.close_tail();
        self.bytes += bytes.len();
        let share = Charge::holding(self.memory.consumer(), bytes.len() / sharers);
        self.chunks.push_back(share.attach_shared(bytes.clone()));
    }

    /// Turns the buffered small messages into a chunk.
    fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            let chunk = std::mem::take(&mut self.tail).freeze();
            self.memory.hold(STREAM_BYTES);
            self.chunks.push_back(Charge::new(self.memory.consumer()).attach(chunk));
        }
    }

    /// Called after each complete message.
    fn sent(&mut self) {
        if self.is_closed {
            // Discard the buffered output, because it will never be sent.
            self.chunks.clear();
            self.tail.clear();
            self.bytes = 0;
            return;
        }
        self.memory.hold(STREAM_BYTES + self.tail.len());
        self.meter.metrics.message_sent(self.meter.method);
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    fn end(&mut self, status: Status) {
        if !self.is_closed {
            self.record_end(status.code);
        }
        self.status = Some(status);
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    /// Records the end of the call in metrics.
    fn record_end(&self, code: Code) {
        let MethodMetrics { metrics, method } = &self.meter;
        metrics.handled(*method, code as usize);
        metrics.took(
            *method,
            code == Code::Ok,
            clock::now().saturating_duration_since(self.started_at),
        );
    }

    fn take(&mut self) -> Option<Bytes> {
        if self.chunks.is_empty() {
            self.close_tail();
        }
        let chunk = self.chunks.pop_front()?;
        self.bytes -= chunk.len();
        self.meter.metrics.bytes_sent(chunk.len());
        // Wake the handler only when half of the buffer is free, so that it can send several messages per wakeup.
        if self.bytes <= self.bytes_max / 2
            && let Some(writer) = self.writer.take()
        {
            writer.wake();
        }
        Some(chunk)
    }
}

impl ResponseQueue {
    /// The next frame of the body. `None` after the trailers.
    pub(super) fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let mut buffer = self.buffer.lock();
        if let Some(chunk) = buffer.take() {
            return Poll::Ready(Some(Frame::data(chunk)));
        }
        if buffer.is_closed {
            return Poll::Ready(None);
        }
        let Some(status) = &buffer.status else {
            buffer.reader = Some(context.waker().clone());
            return Poll::Pending;
        };
        let trailers = if status.code == Code::Ok { ok_trailers() } else { status_headers(status) };
        buffer.is_closed = true;
        Poll::Ready(Some(Frame::trailers(trailers)))
    }
}

impl Drop for ResponseQueue {
    fn drop(&mut self) {
        let mut buffer = self.buffer.lock();
        if !buffer.is_closed && buffer.status.is_none() {
            buffer.record_end(Code::Cancelled);
        }
        buffer.is_closed = true;
        buffer.chunks = VecDeque::new();
        buffer.tail = BytesMut::new();
        if let Some(writer) = buffer.writer.take() {
            writer.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn pair(bytes_max: usize) -> (ResponseSender, ResponseQueue) {
        let meter = MethodMetrics { metrics: Arc::default(), method: MethodNumber::OTHER };
        let limits = StreamLimits {
            request_bytes_max: 0,
            response_bytes_max: 2 * COPIED_BYTES_MAX,
            buffered_bytes_max: bytes_max,
            memory: Consumer::unlimited(),
        };
        channel(limits, false, meter)
    }

    fn next(queue: &mut ResponseQueue) -> Poll<Option<Frame<Bytes>>> {
        queue.poll_frame(&mut Context::from_waker(Waker::noop()))
    }

    fn data(queue: &mut ResponseQueue) -> Bytes {
        match next(queue) {
            Poll::Ready(Some(frame)) => frame.into_data().expect("no trailers yet"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn small_messages_share_a_frame() {
        let (responses, mut queue) = pair(100);
        responses.send(&Bytes::from_static(b"\0\0\0\0\x01a"));
        responses.send_parts(b"b", [(&b"c"[..], &Bytes::from("d"))].into_iter(), 1).unwrap();
        assert_eq!(data(&mut queue), "\0\0\0\0\x01a\0\0\0\0\x03bcd");
        assert!(next(&mut queue).is_pending());
        responses.finish(Status::new(Code::Unavailable, "x"));
        match next(&mut queue) {
            Poll::Ready(Some(frame)) => {
                assert_eq!(frame.trailers_ref().unwrap()["grpc-status"], "14");
            }
            other => panic!("{other:?}"),
        }
        assert!(matches!(next(&mut queue), Poll::Ready(None)));
    }

    #[test]
    fn large_parts_are_shared() {
        let (responses, mut queue) = pair(100);
        let large = Bytes::from(vec![7; COPIED_BYTES_MAX]);
        let parts = [(&b"i"[..], &large), (&b"j"[..], &Bytes::from("t"))];
        responses.send_parts(b"h", parts.into_iter(), 1).unwrap();
        assert_eq!(data(&mut queue).len(), PREFIX_BYTES + 2);
        assert_eq!(data(&mut queue).as_ptr(), large.as_ptr());
        assert_eq!(data(&mut queue), "jt");
    }

    /// Regression: events of one revision with more than 4 GiB crashed the member.
    #[test]
    fn refuses_too_large_message() {
        let (responses, mut queue) = pair(100);
        let half = Bytes::from(vec![7; COPIED_BYTES_MAX]);
        let parts = [(&b""[..], &half), (&b""[..], &half)];
        let refused = responses.send_parts(b"h", parts.into_iter(), 1).unwrap_err();
        let text = "trying to send message larger than max (16385 vs. 16384)";
        assert_eq!(refused, Status::new(Code::ResourceExhausted, text));
        assert!(next(&mut queue).is_pending());
    }

    /// Regression: a client that was suspended while it received a snapshot blocked every compaction.
    #[tokio::test(start_paused = true)]
    async fn gives_up_client_that_stops_reading() {
        let (responses, mut queue) = pair(10);
        let timeout = Duration::from_secs(60);
        responses.send(&Bytes::from_static(&[0; 10]));
        let refused = responses.ready_within(timeout).await.unwrap_err();
        assert_eq!(refused.code, Code::DeadlineExceeded);
        data(&mut queue);
        assert_eq!(responses.ready_within(timeout).await, Ok(()));
    }

    #[test]
    fn is_ready_again_once_half_is_taken() {
        let (responses, mut queue) = pair(10);
        responses.send(&Bytes::from_static(&[0; 10]));
        assert!(!responses.is_ready());
        data(&mut queue);
        assert!(responses.is_ready());
        responses.send(&Bytes::from_static(&[0; 10]));
        drop(queue);
        let mut ready = Box::pin(responses.ready());
        let polled = ready.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(polled, Poll::Ready(Err(Disconnected)));
    }
}
