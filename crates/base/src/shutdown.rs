//! Notifies connections that do not use HTTP when the member stops.

use std::task::Context;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use tokio::sync::watch;

/// Notifies one connection that the member is stopping.
///
/// At shutdown, the server waits until all receivers of a watch channel are dropped. The future that is passed to `new`
/// returns one such receiver. `Shutdown` holds that receiver for as long as the connection lives, so that the server
/// waits for the connection.
pub struct Shutdown(MaybeDone<BoxFuture<'static, watch::Receiver<bool>>>);

impl Shutdown {
    /// `stopped` completes when the member stops.
    pub fn new(stopped: impl Future<Output = watch::Receiver<bool>> + Send + 'static) -> Shutdown {
        Shutdown(maybe_done(stopped.boxed()))
    }

    /// Whether the member is stopping. If not, the current task will be woken when the member starts to stop.
    pub fn poll(&mut self, context: &mut Context<'_>) -> bool {
        self.0.poll_unpin(context).is_ready()
    }
}
