//! The timeout for the headers of HTTP/1 requests.
//!
//! hyper has a single timeout for both idle connections and headers, and [`limits::HTTP_IDLE_TIMEOUT`] is long. Without
//! a shorter timeout, a client that sends only part of its first request would keep its connection for that long. Later
//! requests need no separate timeout, because their client could hold the connection just as long by staying idle.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;

/// The timeout for the headers of the first request, counted from its first byte. The value is nginx's; etcd allows
/// five minutes.
const FIRST_HEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// The timer of one HTTP/1 connection whose client has begun to send.
#[derive(Debug, Default)]
pub(super) struct HeaderTimer {
    has_waited: AtomicBool,
}

impl Timer for HeaderTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        TokioTimer::new().sleep(duration)
    }

    /// hyper calls this once for each request, before it reads the headers.
    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let is_first = !self.has_waited.swap(true, Relaxed);
        let deadline = if is_first { self.now() + FIRST_HEADER_TIMEOUT } else { deadline };
        TokioTimer::new().sleep_until(deadline)
    }

    fn now(&self) -> Instant {
        TokioTimer::new().now()
    }
}
