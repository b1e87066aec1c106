//! A watched value like tokio's `watch`, except that receivers are woken in the order in which they started to wait.
//!
//! To reduce contention, tokio distributes its waiters randomly over several lists. Replaying a simulation requires a
//! deterministic order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

/// A read guard of the value; it blocks senders while it is held.
pub type Ref<'a, T> = RwLockReadGuard<'a, T>;

/// The value cannot change any more because all senders were dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("all senders of the watched value were dropped")]
pub struct Closed;

#[derive(Debug)]
struct Shared<T> {
    value: RwLock<T>,
    /// Incremented by each change that receivers are notified of. The increment happens while the value is locked.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    changed: Notify,
}

/// Changes the value.
#[derive(Debug)]
pub struct Sender<T> {
    shared: Arc<Shared<T>>,
}

/// Reads the value and waits for changes.
#[derive(Debug)]
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// Creates a sender and a receiver that has seen `value`.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Sender<T> {
    /// Creates a sender without receivers.
    pub fn new(value: T) -> Self {
        let shared = Shared {
            value: RwLock::new(value),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed: Notify::new(),
        };
        Sender { shared: Arc::new(shared) }
    }

    /// Creates a receiver that has seen the current value.
    pub fn subscribe(&self) -> Receiver<T> {
        self.shared.receivers.fetch_add(1, Ordering::Relaxed);
        let seen = self.shared.version.load(Ordering::Acquire);
        Receiver { shared: Arc::clone(&self.shared), seen }
    }

    /// The current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.shared.value.read()
    }

    /// Whether any receivers exist.
    pub fn has_receivers(&self) -> bool {
        self.shared.receivers.load(Ordering::Relaxed) > 0
    }

    /// Replaces the value and returns the previous one.
    pub fn send_replace(&self, value: T) -> T {
        let mut before = None;
        self.send_modify(|now| before = Some(std::mem::replace(now, value)));
        before.expect("the closure ran")
    }

    /// Changes the value and notifies all receivers.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// Changes the value; receivers are notified if `modify` returns true.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = {
            let mut value = self.shared.value.write();
            let is_modified = modify(&mut value);
            if is_modified {
                self.shared.version.fetch_add(1, Ordering::Release);
            }
            is_modified
        };
        if is_modified {
            self.shared.changed.notify_waiters();
        }
        is_modified
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.shared.senders.fetch_add(1, Ordering::Relaxed);
        Sender { shared: Arc::clone(&self.shared) }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.shared.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.shared.changed.notify_waiters();
        }
    }
}

impl<T> Receiver<T> {
    /// Returns the current value without marking it as seen.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.shared.value.read()
    }

    /// Returns the current value and marks it as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.version.load(Ordering::Acquire);
        value
    }

    /// Whether the value has changed since it was last seen.
    pub fn has_changed(&self) -> bool {
        self.shared.version.load(Ordering::Acquire) != self.seen
    }

    /// Waits for an unseen change and marks it as seen. Cancel-safe.
    ///
    /// # Errors
    /// [`Closed`] if all senders were dropped and there is no unseen change.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        self.shared.changed(&mut self.seen).await
    }

    /// Waits until the value matches `is_wanted`, marks it as seen and returns it.
    ///
    /// # Errors
    /// [`Closed`] if all senders were dropped and the value does not match.
    pub async fn wait_for(
        &mut self,
        mut is_wanted: impl FnMut(&T) -> bool,
    ) -> Result<Ref<'_, T>, Closed> {
        let Receiver { shared, seen } = self;
        loop {
            {
                let value = shared.value.read();
                *seen = shared.version.load(Ordering::Acquire);
                if is_wanted(&value) {
                    return Ok(value);
                }
            }
            shared.changed(seen).await?;
        }
    }
}

impl<T> Shared<T> {
    async fn changed(&self, seen: &mut u64) -> Result<(), Closed> {
        loop {
            let changed = self.changed.notified();
            // Check for closing before reading the version. The last sender may change the value just before it is
            // dropped, and the opposite order could miss that change.
            let is_closed = self.senders.load(Ordering::Acquire) == 0;
            let version = self.version.load(Ordering::Acquire);
            if version != *seen {
                *seen = version;
                return Ok(());
            }
            if is_closed {
                return Err(Closed);
            }
            changed.await;
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.receivers.fetch_add(1, Ordering::Relaxed);
        Receiver { shared: Arc::clone(&self.shared), seen: self.seen }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn receivers_see_changes_and_the_drop_of_the_sender() {
        let (sender, mut receiver) = channel(1);
        assert!(receiver.changed().now_or_never().is_none());
        assert_eq!(sender.send_replace(2), 1);
        assert!(receiver.has_changed());
        assert_eq!(receiver.changed().now_or_never(), Some(Ok(())));
        assert!(!sender.send_if_modified(|_| false));
        assert!(!receiver.has_changed());
        sender.send_modify(|value| *value += 1);
        assert_eq!(*receiver.borrow(), 3);
        assert!(receiver.has_changed(), "`borrow` does not mark the value as seen");
        assert_eq!(*receiver.borrow_and_update(), 3);
        let mut late = sender.subscribe();
        let waiting = async { *late.wait_for(|value| *value == 9).await.unwrap() };
        let (waited, ()) = tokio::join!(biased; waiting, async {
            sender.send_replace(5);
            sender.send_replace(9);
        });
        assert_eq!(waited, 9);
        drop(sender);
        assert_eq!(receiver.changed().await, Ok(()), "the last change is reported before the end");
        assert_eq!(receiver.changed().await, Err(Closed));
    }

    #[tokio::test]
    async fn receivers_are_woken_in_order() {
        let sender = Sender::new(0);
        let woken = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let waiting = (0..20).map(|number| {
            let mut receiver = sender.subscribe();
            let woken = Arc::clone(&woken);
            crate::spawn("waits", async move {
                receiver.changed().await.unwrap();
                woken.lock().push(number);
            })
        });
        let waiting: Vec<_> = waiting.collect();
        tokio::task::yield_now().await;
        sender.send_replace(1);
        futures_util::future::join_all(waiting).await;
        assert_eq!(*woken.lock(), (0..20).collect::<Vec<_>>());
    }
}
