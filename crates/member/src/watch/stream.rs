//! A client's watch stream: watchers that share a queue.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_base::memory::Charge;

use super::delivery::Delivery;
use super::group::Keys;
use super::hub::Hub;
use super::request::{CreateError, Created, Revisions, WatchRequest};
use super::watcher::StreamSlot;

/// A stream of deliveries to any number of watchers. Dropping the stream cancels all its watchers.
///
/// It must be used on the worker thread of its hub.
#[derive(Debug)]
pub struct WatchStream {
    hub: Arc<Hub>,
    at: StreamSlot,
}

impl WatchStream {
    /// Opens a stream on `hub`. Its watchers become unsynced when the queue reaches about `bytes_max`.
    pub fn open(hub: &Arc<Hub>, bytes_max: usize) -> WatchStream {
        let at = hub.with(|inner| inner.open_stream(bytes_max));
        WatchStream { hub: Arc::clone(hub), at }
    }

    /// Creates a watcher; `now` has the current revisions of the state.
    ///
    /// # Errors
    /// See [`CreateError`]. The stream is unchanged after an error.
    pub fn create(&self, request: WatchRequest, now: Revisions) -> Result<Created, CreateError> {
        self.hub.with(|inner| inner.create(self.at, request, now))
    }

    /// Cancels the watcher `id`, which then gets no further deliveries. Returns false if the watcher does not exist.
    pub fn cancel(&self, id: i64) -> bool {
        self.hub.with(|inner| inner.cancel(self.at, id))
    }

    /// The ids and keys of all watchers on this stream.
    pub fn watched(&self) -> Vec<(i64, Keys)> {
        self.hub.with(|inner| {
            let watchers = inner.registry.stream(self.at).ids.iter();
            watchers.map(|(id, slot)| (*id, inner.registry.watcher(*slot).keys.clone())).collect()
        })
    }

    /// Requests one [`Delivery::Progress`] for the whole stream, sent once all its watchers have received everything up
    /// to `revision`. The request is dropped if the stream has no watchers, or if one of them starts at a later
    /// revision.
    pub fn request_progress(&self, revision: i64) {
        self.hub.with(|inner| inner.registry.request_progress(self.at, revision));
    }

    /// Sends progress to the watchers that requested it and received no event since the last tick.
    pub fn tick(&self) {
        self.hub.with(|inner| inner.registry.tick(self.at));
    }

    /// The approximate memory of the watchers and their queue.
    pub fn memory_bytes(&self) -> usize {
        self.hub.with(|inner| inner.registry.memory_bytes(self.at))
    }

    /// Keeps `memory` equal to [`WatchStream::memory_bytes`] while the caller is not reading deliveries. Never
    /// completes.
    pub async fn charge_while_paused(&self, memory: &mut Charge) -> Infallible {
        poll_fn(|context| {
            self.hub.with(|inner| inner.registry.set_waker(self.at, context.waker()));
            memory.hold(self.memory_bytes());
            Poll::Pending
        })
        .await
    }

    /// Waits for the next delivery. Cancel-safe.
    pub async fn next(&self) -> Delivery {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// The next delivery, if one is queued.
    pub fn try_next(&self) -> Option<Delivery> {
        self.hub.with(|inner| inner.pop(self.at))
    }

    fn poll_next(&self, context: &mut Context<'_>) -> Poll<Delivery> {
        self.hub.with(|inner| match inner.pop(self.at) {
            Some(delivery) => Poll::Ready(delivery),
            None => {
                inner.registry.set_waker(self.at, context.waker());
                Poll::Pending
            }
        })
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.hub.with(|inner| inner.close_stream(self.at));
    }
}
