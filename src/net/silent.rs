//! Connections whose clients have not sent anything yet.
//!
//! As in etcd, such connections stay open for a long time. Load balancers and connection pools connect in advance, and
//! a request is lost if its connection is closed just as the request is sent. But any client can open many silent
//! connections, and each takes a file descriptor. So their number is limited. When the limit is reached, the oldest
//! connection is closed.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::sync::oneshot;

/// The maximum number of silent connections, which take a few kilobytes each.
const SILENT_MAX: u64 = 10_000;

/// The silent connections of the whole process. They are tracked together because the file descriptor limit is per
/// process. Peer connections count too, but hardly ever get closed as the oldest, because peers send immediately.
static SILENT: LazyLock<SilentConnections> = LazyLock::new(|| {
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    SilentConnections::new((descriptors / 4).clamp(1, SILENT_MAX) as usize)
});

struct SilentConnections {
    connections_max: usize,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    last_number: u64,
    /// Oldest first. A connection is closed when its sender is dropped.
    connections: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Waits for `begun`, which completes when the client sends its first bytes. Returns `None` if newer connections
/// displace this connection first. The caller must then close it.
pub(super) async fn wait<T>(begun: impl Future<Output = T>) -> Option<T> {
    SILENT.wait(begun).await
}

impl SilentConnections {
    fn new(connections_max: usize) -> SilentConnections {
        SilentConnections { connections_max, waiting: Mutex::default() }
    }

    async fn wait<T>(&self, begun: impl Future<Output = T>) -> Option<T> {
        let (sender, displaced) = oneshot::channel();
        let _slot = self.add(sender);
        tokio::select! {
            biased;
            begun = begun => Some(begun),
            _ = displaced => None,
        }
    }

    fn add(&self, sender: oneshot::Sender<()>) -> Slot<'_> {
        let mut waiting = self.waiting.lock();
        waiting.last_number += 1;
        let number = waiting.last_number;
        waiting.connections.insert(number, sender);
        if waiting.connections.len() > self.connections_max {
            waiting.connections.pop_first();
        }
        Slot { silent: self, number }
    }
}

/// The slot of a silent connection. Dropping it frees the slot.
struct Slot<'a> {
    silent: &'a SilentConnections,
    number: u64,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.silent.waiting.lock().connections.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    /// Regression: one client could keep all file descriptors for eleven minutes by connecting and sending nothing.
    #[tokio::test]
    async fn oldest_silent_connection_is_closed_for_a_new_one() {
        let silent = SilentConnections::new(2);
        let wait = || Box::pin(silent.wait(pending::<()>()));
        let mut first = wait();
        let mut second = wait();
        let mut third = wait();
        let mut fourth = wait();
        assert!(first.as_mut().now_or_never().is_none());
        assert_eq!(silent.wait(ready(5)).await, Some(5), "it is no longer silent");
        assert!(second.as_mut().now_or_never().is_none());
        assert!(first.as_mut().now_or_never().is_none(), "there is space for two");
        assert!(third.as_mut().now_or_never().is_none());
        assert_eq!(first.await, None);
        drop(second);
        assert!(fourth.as_mut().now_or_never().is_none());
        assert!(third.as_mut().now_or_never().is_none(), "the second has freed its slot");
        drop((third, fourth));
        assert!(silent.waiting.lock().connections.is_empty());
    }
}
