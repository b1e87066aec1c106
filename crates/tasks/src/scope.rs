//! A scope groups tasks that run, pause and end together, like the tasks of one process.
//!
//! The simulation runs each member in its own scope. A task belongs to the scope in which it was spawned. While a task
//! is polled or dropped, its scope is the thread's current scope, so everything that the task spawns belongs to the
//! same scope. Real members run without a scope. For them, the only overhead is one read of a thread-local variable.
//!
//! **Invariant:** after [`Scope::kill`] no task of the scope is polled again, and none can start.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinHandle};

use super::{guarded, spawn_here};

thread_local! {
    static CURRENT: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

/// The simulated machine that a scope runs on.
pub trait Environment: Send + Sync + 'static {
    /// The scope's name in logs.
    fn name(&self) -> &str;
    /// The machine's wall clock, in milliseconds since the Unix epoch.
    fn unix_ms(&self) -> u64;
    /// How long the machine has been suspended so far; its monotonic clock is behind by that time.
    fn suspended(&self) -> Duration;
    /// How long the next piece of blocking work takes.
    fn blocking_time(&self) -> Duration;
    /// Called when a real member would have exited. The scope has already been killed.
    fn exited(&self, reason: &str);
}

/// Tasks that run, pause and end together.
#[derive(Clone)]
pub struct Scope {
    inner: Arc<Inner>,
}

struct Inner {
    environment: Arc<dyn Environment>,
    tasks: Mutex<Tasks>,
}

#[derive(Default)]
struct Tasks {
    running: BTreeMap<u64, AbortHandle>,
    last: u64,
    is_dead: bool,
    is_paused: bool,
    /// Tasks that were woken while the scope was paused.
    woken: Vec<Waker>,
}

impl Scope {
    /// Creates a scope without tasks.
    pub fn new(environment: Arc<dyn Environment>) -> Scope {
        Scope { inner: Arc::new(Inner { environment, tasks: Mutex::default() }) }
    }

    /// The scope's name in logs.
    pub fn name(&self) -> &str {
        self.inner.environment.name()
    }

    /// The scope of the task that is running on this thread.
    pub fn current() -> Option<Scope> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Runs `work` with this scope as the current one.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        struct Leave(Option<Scope>);
        impl Drop for Leave {
            fn drop(&mut self) {
                CURRENT.replace(self.0.take());
            }
        }
        let _leave = Leave(CURRENT.replace(Some(self.clone())));
        work()
    }

    /// Spawns `future` in the scope; a panic in it kills the scope.
    pub fn spawn<F>(&self, name: &'static str, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_boxed(name, Box::pin(future))
    }

    pub(super) fn spawn_boxed<T: Send + 'static>(
        &self,
        name: &'static str,
        future: Boxed<T>,
    ) -> JoinHandle<T> {
        let id = {
            let mut tasks = self.inner.tasks.lock();
            tasks.last += 1;
            tasks.last
        };
        let future: Boxed<T> = Box::pin(guarded(name, future));
        let handle = spawn_here(Scoped { future: Some(future), scope: self.clone(), id });
        let mut tasks = self.inner.tasks.lock();
        if tasks.is_dead {
            handle.abort();
        }
        tasks.running.insert(id, handle.abort_handle());
        handle
    }

    /// Runs `work` as a task, after a delay of [`Environment::blocking_time`].
    pub(super) fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let time = self.inner.environment.blocking_time();
        self.spawn("blocking", async move {
            if time.is_zero() {
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(time).await;
            }
            work()
        })
    }

    /// The scope's wall clock, in milliseconds since the Unix epoch.
    pub fn unix_ms(&self) -> u64 {
        self.inner.environment.unix_ms()
    }

    /// How long the scope's machine has been suspended so far.
    pub fn suspended(&self) -> Duration {
        self.inner.environment.suspended()
    }

    /// Simulates a process exit: kills the scope and reports `reason`.
    pub fn exit(&self, reason: &str) {
        if self.kill() {
            self.inner.environment.exited(reason);
        }
    }

    /// Aborts all tasks. Returns false if the scope was already dead.
    pub fn kill(&self) -> bool {
        let mut tasks = self.inner.tasks.lock();
        tasks.running.values().for_each(AbortHandle::abort);
        !std::mem::replace(&mut tasks.is_dead, true)
    }

    /// Waits until all tasks have ended and their data is dropped.
    pub async fn gone(&self) {
        while !self.inner.tasks.lock().running.is_empty() {
            tokio::task::yield_now().await;
        }
    }

    /// Whether the scope was killed or has exited.
    pub fn is_dead(&self) -> bool {
        self.inner.tasks.lock().is_dead
    }

    /// Pauses or resumes all tasks; time continues meanwhile.
    pub fn pause(&self, is_paused: bool) {
        let mut tasks = self.inner.tasks.lock();
        tasks.is_paused = is_paused;
        let woken = if is_paused { Vec::new() } else { std::mem::take(&mut tasks.woken) };
        drop(tasks);
        woken.into_iter().for_each(Waker::wake);
    }

    /// Whether a task may be polled now. While the scope is paused, the task is queued to be woken on resume.
    fn may_run(&self, context: &Context<'_>) -> bool {
        let mut tasks = self.inner.tasks.lock();
        if tasks.is_paused {
            tasks.woken.push(context.waker().clone());
        }
        !tasks.is_paused && !tasks.is_dead
    }
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scope").finish_non_exhaustive()
    }
}

/// Boxed, so that tokio's generic task code is compiled once per output type and not once per future.
type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A task of a scope.
struct Scoped<T> {
    /// `None` only while the task is being dropped.
    future: Option<Boxed<T>>,
    scope: Scope,
    id: u64,
}

impl<T> Future for Scoped<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let scope = self.scope.clone();
        match &mut self.future {
            Some(future) if scope.may_run(context) => scope.enter(|| future.as_mut().poll(context)),
            _ => Poll::Pending,
        }
    }
}

impl<T> Drop for Scoped<T> {
    fn drop(&mut self) {
        let future = self.future.take();
        self.scope.enter(|| drop(future));
        self.scope.inner.tasks.lock().running.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate as tasks;

    #[derive(Default)]
    struct TestEnvironment(Mutex<Vec<String>>);

    impl Environment for TestEnvironment {
        fn name(&self) -> &str {
            "a"
        }

        fn unix_ms(&self) -> u64 {
            7
        }

        fn suspended(&self) -> Duration {
            Duration::ZERO
        }

        fn blocking_time(&self) -> Duration {
            Duration::from_millis(3)
        }

        fn exited(&self, reason: &str) {
            self.0.lock().push(reason.to_owned());
        }
    }

    fn counting(ticks: &Arc<AtomicU64>) -> impl Future<Output = ()> + Send + use<> {
        let ticks = Arc::clone(ticks);
        async move {
            loop {
                tokio::time::sleep(Duration::from_millis(10)).await;
                ticks.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn killing_a_scope_ends_its_nested_tasks() {
        let scope = Scope::new(Arc::new(TestEnvironment::default()));
        let ticks = Arc::new(AtomicU64::new(0));
        let counter = counting(&ticks);
        scope.enter(|| tasks::spawn("outer", async move { tasks::spawn("inner", counter).await }));
        tokio::time::sleep(Duration::from_millis(55)).await;
        assert_eq!(ticks.load(Ordering::Relaxed), 5);
        scope.pause(true);
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(ticks.load(Ordering::Relaxed), 5, "a paused task does not run");
        scope.pause(false);
        tokio::time::sleep(Duration::from_millis(15)).await;
        assert_eq!(ticks.load(Ordering::Relaxed), 7);
        assert!(scope.kill());
        scope.gone().await;
        drop(scope.enter(|| tasks::spawn("late", counting(&ticks))));
        scope.gone().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(ticks.load(Ordering::Relaxed), 7, "nothing runs in a killed scope");
    }

    #[tokio::test(start_paused = true)]
    async fn panic_ends_only_the_scope() {
        let environment = Arc::new(TestEnvironment::default());
        let scope = Scope::new(Arc::clone(&environment) as _);
        let blocked = scope.enter(|| tasks::spawn_blocking(|| 5));
        assert_eq!(blocked.await.unwrap(), 5);
        scope.enter(|| tasks::spawn_dedicated("bad", async { panic!("of {}", "course") }));
        scope.gone().await;
        assert_eq!(*environment.0.lock(), ["task bad panicked: of course"]);
        assert!(scope.is_dead());
    }
}
