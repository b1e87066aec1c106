//! The bounds of connections that are served before the worker threads exist, by `starting` and `waiting`.
//!
//! Their buffers are small, and are charged at their largest size. As on a serving member, the connections that take the
//! most are closed when the memory for clients is used up.

use hyper_util::rt::TokioExecutor;
use hyper_util::server::conn::auto;
use quorate_base::memory::{Charge, Consumer};

/// The maximum size of a request's head in HTTP/1, and of the unread bodies of a connection in HTTP/2.
const BUFFER_BYTES_MAX: u32 = 64 * 1024;

/// The maximum size of a request's headers in HTTP/2.
pub(super) const HEADER_LIST_BYTES_MAX: u32 = 16 * 1024;

/// Further calls wait at the client. This bounds the responses that a client leaves unread.
const STREAMS_MAX: u32 = 32;

/// A server for one request in HTTP/1, or a few calls at once in HTTP/2.
pub(super) fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .keep_alive(false)
        .header_read_timeout(None)
        .max_buf_size(BUFFER_BYTES_MAX as usize);
    builder
        .http2()
        .initial_connection_window_size(BUFFER_BYTES_MAX)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX);
    builder
}

/// Runs `connection`, which uses [`builder`], until it ends or `memory` is evicted.
pub(super) async fn until_evicted(memory: &Consumer, connection: impl Future<Output = ()>) {
    // As much again is for the responses and the state of the protocol.
    let _buffers = Charge::holding(memory, 2 * BUFFER_BYTES_MAX as usize);
    tokio::select! {
        biased;
        () = memory.evicted() => {}
        () = connection => {}
    }
}
