//! Deadlines of calls (`grpc-timeout`).
//!
//! Most calls complete long before their deadline, so a deadline must cost next to nothing. Calls do not create runtime
//! timers of their own, because each timer could require a system call to wake the thread. Instead, one task per worker
//! thread sleeps until the earliest registered deadline. A call that completes at its first poll never registers its
//! deadline. When a registered call completes, the task's timer is not reset.
//!
//! When a deadline expires, grpc-go resets the stream. This server ends the call with a status instead. Every client
//! then reports `DeadlineExceeded`, even a client that does not track the deadline itself.
//!
//! **Invariant:** a handler whose deadline has passed is dropped. The effect is the same as if the client had
//! disconnected.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Instant;

use parking_lot::Mutex;
use quorate_tasks::{self as tasks, clock};
use tokio::sync::Notify;

use super::status::Status;

/// The deadlines of a worker thread's calls.
#[derive(Debug, Default)]
pub struct Deadlines {
    registered: Mutex<Registered>,
    /// Notified if a new deadline is earlier than `wakes_at`.
    rescheduled: Notify,
}

#[derive(Debug, Default)]
struct Registered {
    /// The wakers of the pending calls, keyed by deadline and a unique number.
    wakers: BTreeMap<(Instant, u64), Waker>,
    last_id: u64,
    /// The time at which the task wakes; `None` if it is not running.
    wakes_at: Option<Instant>,
}

/// The deadline has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadlineExceeded;

impl From<DeadlineExceeded> for Status {
    fn from(_: DeadlineExceeded) -> Self {
        Status::deadline_exceeded()
    }
}

impl Deadlines {
    /// Waits for `future`, but at most until `deadline`. After an error, the caller has to drop the future.
    pub async fn run_until<T>(
        self: &Arc<Self>,
        deadline: Option<Instant>,
        mut future: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, DeadlineExceeded> {
        let Some(deadline) = deadline else { return Ok(future.await) };
        let mut registration: Option<Registration> = None;
        std::future::poll_fn(|context| {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready(Ok(output));
            }
            if clock::now() >= deadline {
                return Poll::Ready(Err(DeadlineExceeded));
            }
            let waker = context.waker();
            if !registration
                .as_ref()
                .is_some_and(|registration| registration.waker.will_wake(waker))
            {
                registration = Some(self.register(deadline, waker.clone()));
            }
            Poll::Pending
        })
        .await
    }

    /// Waits until `deadline`, or forever if it is `None`.
    pub async fn sleep_until(self: &Arc<Self>, deadline: Option<Instant>) {
        let never = std::pin::pin!(std::future::pending::<()>());
        // The result is always `DeadlineExceeded`.
        self.run_until(deadline, never).await.ok();
    }

    fn register(self: &Arc<Self>, deadline: Instant, waker: Waker) -> Registration {
        let mut registered = self.registered.lock();
        registered.last_id += 1;
        let key = (deadline, registered.last_id);
        registered.wakers.insert(key, waker.clone());
        match registered.wakes_at {
            None => {
                registered.wakes_at = Some(deadline);
                tasks::spawn("deadlines", Arc::clone(self).run());
            }
            Some(wakes_at) if deadline < wakes_at => self.rescheduled.notify_one(),
            Some(_) => {}
        }
        drop(registered);
        Registration { deadlines: Arc::clone(self), key, waker }
    }

    /// Wakes each call at its deadline. Returns once no call is registered.
    async fn run(self: Arc<Self>) {
        while let Some(next) = self.wake_expired(clock::now()) {
            tokio::select! {
                () = tokio::time::sleep_until(next.into()) => {}
                () = self.rescheduled.notified() => {}
            }
        }
    }

    /// Wakes the calls whose deadline has passed. Returns the next deadline.
    fn wake_expired(&self, now: Instant) -> Option<Instant> {
        let mut registered = self.registered.lock();
        while let Some(first) = registered.wakers.first_entry()
            && first.key().0 <= now
        {
            first.remove().wake();
        }
        registered.wakes_at = registered.wakers.first_key_value().map(|(key, _)| key.0);
        registered.wakes_at
    }
}

/// A registered deadline, removed on drop.
struct Registration {
    deadlines: Arc<Deadlines>,
    key: (Instant, u64),
    waker: Waker,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let waker = self.deadlines.registered.lock().wakers.remove(&self.key);
        // Drop the waker only after the lock is released. Dropping a waker can drop another call, whose registration
        // takes the same lock when it is dropped.
        drop(waker);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ends_only_late_calls() {
        let deadlines = Arc::new(Deadlines::default());
        let start = clock::now();
        let after = |seconds| Some(start + Duration::from_secs(seconds));
        let slow = pin!(sleep(Duration::from_secs(9)));
        let quick = pin!(std::future::ready(1));
        assert_eq!(
            deadlines.run_until(Some(start), quick).await,
            Ok(1),
            "a ready result is returned after the deadline, too"
        );
        assert!(deadlines.registered.lock().wakes_at.is_none(), "no timer is needed");

        let sooner = async {
            deadlines.sleep_until(after(2)).await;
            assert_eq!(clock::now() - start, Duration::from_secs(2));
        };
        let (deadline_exceeded, ()) = tokio::join!(deadlines.run_until(after(5), slow), sooner);
        assert_eq!(
            (deadline_exceeded, clock::now() - start),
            (Err(DeadlineExceeded), Duration::from_secs(5))
        );

        let slow = pin!(sleep(Duration::from_secs(1)));
        assert_eq!(deadlines.run_until(after(u64::from(u32::MAX)), slow).await, Ok(()));
        assert!(deadlines.registered.lock().wakers.is_empty());
    }
}
