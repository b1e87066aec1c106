//! Wakes a worker of the log, which is a thread or, in simulations, a task.

use parking_lot::{Condvar, MutexGuard};
use tokio::sync::Notify;

/// A condition variable for threads, or a [`Notify`] for a task.
#[derive(Default)]
pub(super) struct WorkerSignal {
    condvar: Condvar,
    /// Set if the worker is a task.
    task: Option<Notify>,
}

impl WorkerSignal {
    pub(super) fn new(for_a_task: bool) -> Self {
        Self { condvar: Condvar::new(), task: for_a_task.then(Notify::new) }
    }

    /// Wakes the worker.
    pub(super) fn notify(&self) {
        match &self.task {
            Some(task) => task.notify_one(),
            None => {
                self.condvar.notify_all();
            }
        }
    }

    /// The condition variable, for threads that wait with a timeout.
    pub(super) fn condvar(&self) -> &Condvar {
        &self.condvar
    }

    /// Blocks the thread until it is notified.
    pub(super) fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        self.condvar.wait(guard);
    }

    /// Waits in a task. Returns immediately if a notification is already pending.
    pub(super) async fn notified(&self) {
        match &self.task {
            Some(task) => task.notified().await,
            None => std::future::pending().await,
        }
    }
}
