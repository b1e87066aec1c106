//! Every thread and task is spawned through this crate, so that a panic in any of them terminates the process.
//!
//! A member that has lost a background task could return wrong results or hang. Exiting is safer: the other members
//! keep serving, and the supervisor restarts this member.
//!
//! The simulation runs several members in one process. Everything spawned inside a [`Scope`] belongs to that scope.
//! Within a scope, blocking work and dedicated threads run as tasks, and a failure that would terminate the process
//! kills only the scope.

use std::any::Any;
use std::future::Future;
use std::marker::PhantomData;
use std::panic::{self, AssertUnwindSafe};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinError, JoinHandle};

pub mod clock;
mod scope;
pub mod watch;

pub use scope::{Environment, Scope};

/// Spawns `future` on the current runtime; a panic in it terminates the process.
pub fn spawn<F>(name: &'static str, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    spawn_boxed(name, Box::pin(future))
}

/// Like `spawn`, but takes a boxed future, so that tokio's task code is compiled once per output type instead of once
/// per future type.
fn spawn_boxed<T: Send + 'static>(
    name: &'static str,
    future: BoxFuture<'static, T>,
) -> JoinHandle<T> {
    match Scope::current() {
        Some(scope) => scope.spawn_boxed(name, future),
        None => spawn_here(guarded(name, future)),
    }
}

/// Runs `work`, which may block, on tokio's blocking threads.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    // Erase the types of the closure and of its output, so that tokio's task code is compiled only once.
    let task = spawn_blocking_boxed(Box::new(move || Box::new(work())));
    Blocking { task, output: PhantomData }
}

type AnyOutput = Box<dyn Any + Send>;

/// The output of [`spawn_blocking`]. As with a [`JoinHandle`], the work continues if this is dropped.
#[derive(Debug)]
pub struct Blocking<T> {
    task: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.task.poll_unpin(context);
        polled.map_ok(|output| *output.downcast().expect("the work returns this type"))
    }
}

fn spawn_blocking_boxed(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    match Scope::current() {
        Some(scope) => scope.spawn_blocking(work),
        #[expect(clippy::disallowed_methods, reason = "the only place that spawns blocking work")]
        None => tokio::task::spawn_blocking(work),
    }
}

/// Runs `future` on a dedicated thread, where it may block; a panic in it terminates the process.
///
/// # Panics
/// If the operating system cannot create a thread.
pub fn spawn_dedicated(name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
    let future: BoxFuture<'static, ()> = Box::pin(future);
    if let Some(scope) = Scope::current() {
        drop(scope.spawn_boxed(name, future));
        return;
    }
    let runtime = Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime without IO needs no system resources");
    drop(spawn_thread(name, move || block_on(&runtime, future)));
}

/// Runs `future` on `runtime` until it completes.
///
/// This erases the future's type. The compiler copies an async body, with all that it awaits, into every codegen unit
/// that polls it, and [`Runtime::block_on`] polls in several.
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    let future: LocalBoxFuture<'_, T> = Box::pin(future);
    runtime.block_on(future)
}

/// Sleeps with microsecond precision. It blocks the thread, so use it only in futures that run with
/// [`spawn_dedicated`].
pub async fn sleep_blocking(pause: Duration) {
    if Scope::current().is_some() {
        tokio::time::sleep(pause).await;
    } else {
        thread::sleep(pause);
    }
}

/// Runs `work` on a new thread; a panic in it terminates the process.
///
/// # Panics
/// If the operating system cannot create a thread.
pub fn spawn_thread<T: Send + 'static>(
    name: impl Into<String>,
    work: impl FnOnce() -> T + Send + 'static,
) -> thread::JoinHandle<T> {
    let name = name.into();
    let reason = name.clone();
    thread::Builder::new()
        .name(name)
        .spawn(move || match panic::catch_unwind(AssertUnwindSafe(work)) {
            Ok(output) => output,
            Err(_) => stop(&reason),
        })
        .expect("the system can create a thread")
}

#[expect(clippy::disallowed_methods, reason = "the only place that spawns tasks")]
fn spawn_here<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(future)
}

/// Wraps `future` so that a panic in it terminates the process. This is not an `async fn`, which would store `future`
/// twice. The size matters because there is a task for every connection.
fn guarded<F: Future>(name: &'static str, future: F) -> impl Future<Output = F::Output> {
    AssertUnwindSafe(future).catch_unwind().then(async move |ended| match ended {
        Ok(output) => output,
        Err(panic) => match Scope::current() {
            Some(scope) => {
                scope.exit(&format!("task {name} panicked: {}", panic_message(&*panic)));
                std::future::pending().await
            }
            None => stop(name),
        },
    })
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// Exits the process after a panic. The panic hook has already printed the panic itself.
fn stop(name: &str) -> ! {
    tracing::error!(task = name, "a task panicked; the member stops");
    std::process::exit(EXIT_PANIC)
}

/// Exit code after a failure of the local storage.
pub const EXIT_STORAGE_FAILED: i32 = 3;

/// Exit code after a panic, the same as the Rust runtime's.
const EXIT_PANIC: i32 = 101;
