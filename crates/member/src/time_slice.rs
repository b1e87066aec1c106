//! Gives each client connection a time slice on its worker thread, whatever its API.
//!
//! All tasks of a connection are [`Sliced`]. Once they have run for `SLICE` together, they wait until the thread has
//! polled its sockets and run its other tasks. A task cannot be interrupted, so a loop over requests that never wait
//! must call [`yield_if_over`].

use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::{self as tasks, clock};

use crate::leases::rhythm::Rhythm;

/// How long a connection may run in each round of its thread.
const SLICE: Duration = Duration::from_millis(2);

/// A connection that overruns its slice sits out at most this many rounds.
const ROUNDS_MAX: u32 = 16;

/// A connection regains one part in this many of its idle time, so that a light one never has to wait.
const IDLE_DIVISOR: u32 = 16;

/// The number of a connection's waiting tasks that are woken in one round.
const WOKEN_MAX: usize = 128;

thread_local! {
    /// The connection whose task is being polled, and when that poll began.
    static CURRENT: RefCell<Option<(Arc<Connection>, Instant)>> = const { RefCell::new(None) };
}

/// What the tasks and the queued writes of a client connection share.
pub(super) struct Connection {
    /// Unique in this process, and never 0.
    pub(super) id: u64,
    /// How many more of its expensive commands must turn out fast before the next one is expected to be.
    pub(super) probation: AtomicU8,
    /// Held by the first of its writes that wait for memory.
    pub(super) memory_turn: tokio::sync::Mutex<()>,
    pub(super) keep_alives: Mutex<Rhythm>,
    slice: Mutex<Slice>,
}

#[derive(Default)]
struct Slice {
    used: Duration,
    ran_until: Option<Instant>,
    waiting: VecDeque<Waker>,
    /// The number of tasks at the front of `waiting` that were woken in vain in this round.
    requeued: usize,
}

impl Connection {
    pub(super) fn new() -> Arc<Connection> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let id = NEXT_ID.fetch_add(1, Relaxed);
        Arc::new(Connection {
            id,
            probation: AtomicU8::new(1),
            memory_turn: tokio::sync::Mutex::new(()),
            keep_alives: Mutex::default(),
            slice: Mutex::default(),
        })
    }

    /// The connection of the running task; `None` in background tasks.
    pub(super) fn current() -> Option<Arc<Connection>> {
        CURRENT.with_borrow(|current| Some(Arc::clone(&current.as_ref()?.0)))
    }

    /// Queues `task` for a later round if the slice is used up. A task that `has_waited` keeps its place.
    fn defers(self: &Arc<Self>, task: &Waker, has_waited: bool) -> bool {
        let mut slice = self.slice.lock();
        if slice.used < SLICE {
            return false;
        }
        if slice.waiting.is_empty() {
            tasks::spawn("time-slice", Arc::clone(self).resume());
        }
        let place = if has_waited { slice.requeued } else { slice.waiting.len() };
        slice.requeued += usize::from(has_waited);
        slice.waiting.insert(place, task.clone());
        true
    }

    /// Grants one slice per round until no task waits.
    async fn resume(self: Arc<Self>) {
        loop {
            tokio::task::yield_now().await;
            let mut slice = self.slice.lock();
            slice.used = slice.used.saturating_sub(SLICE);
            if slice.used < SLICE {
                let count = slice.waiting.len().min(WOKEN_MAX);
                slice.waiting.drain(..count).for_each(Waker::wake);
                slice.requeued = 0;
            }
            if slice.waiting.is_empty() {
                slice.waiting.shrink_to_fit();
                return;
            }
        }
    }

    fn charge(&self, began: Instant, ended: Instant) {
        let mut slice = self.slice.lock();
        let idle = began - slice.ran_until.replace(ended).unwrap_or(began);
        let used = slice.used.saturating_sub(idle / IDLE_DIVISOR) + (ended - began);
        slice.used = used.min(SLICE * ROUNDS_MAX);
    }
}

/// A task of a client connection.
pub struct Sliced<F> {
    future: Pin<Box<F>>,
    connection: Option<Arc<Connection>>,
    is_waiting: bool,
}

impl<F> Sliced<F> {
    /// The first task of a new connection.
    pub fn first(future: F) -> Self {
        Sliced { connection: Some(Connection::new()), ..Sliced::new(future) }
    }

    /// Another task of the running task's connection.
    pub fn new(future: F) -> Self {
        Sliced { future: Box::pin(future), connection: Connection::current(), is_waiting: false }
    }
}

impl<F: Future> Future for Sliced<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Sliced { future, connection, is_waiting } = self.get_mut();
        let Some(connection) = connection else { return future.as_mut().poll(context) };
        *is_waiting = connection.defers(context.waker(), *is_waiting);
        if *is_waiting {
            return Poll::Pending;
        }
        let began = clock::now();
        CURRENT.set(Some((Arc::clone(connection), began)));
        let polled = future.as_mut().poll(context);
        CURRENT.set(None);
        connection.charge(began, clock::now());
        polled
    }
}

/// Spawns another task of the running task's connection.
pub fn spawn<T: Send + 'static>(
    name: &'static str,
    future: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    tasks::spawn(name, Sliced::new(future))
}

/// Whether the running task belongs to a connection, and has run for a whole slice without waiting.
pub fn is_over() -> bool {
    CURRENT.with_borrow(|it| it.as_ref().is_some_and(|(_, began)| clock::now() - *began >= SLICE))
}

/// Lets other connections run if the slice [is over](is_over).
pub async fn yield_if_over() {
    if is_over() {
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn burst_of_calls_runs_in_order_and_lets_another_connection_pass() {
        let order = Arc::new(Mutex::new(Vec::new()));
        let call = |number| {
            let order = Arc::clone(&order);
            async move {
                while !is_over() {}
                order.lock().push(number);
            }
        };
        let last = WOKEN_MAX + 10;
        Sliced::first(async {
            let mut calls: Vec<_> = (1..=last).map(|number| spawn("call", call(number))).collect();
            calls.push(tasks::spawn("other", Sliced::first(call(0))));
            join_all(calls).await
        })
        .await;
        let mut order = order.lock();
        assert!(order[..2].contains(&0), "{order:?}");
        order.retain(|number| *number != 0);
        assert!(order.iter().copied().eq(1..=last), "{order:?}");
    }
}
