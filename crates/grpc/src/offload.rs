//! Runs the conversion of a large request or response on another thread, so that other clients do not wait for it.

use std::sync::Arc;

use quorate_tasks as tasks;
use tokio::sync::Semaphore;

/// Inputs up to this size are converted on the worker thread, in at most a few milliseconds.
const INLINE_BYTES_MAX: usize = 64 * 1024;

/// The maximum number of concurrent conversions per worker thread. Further conversions wait, because each conversion
/// occupies a core and needs several times as much memory as its input.
const CONVERSIONS_MAX: usize = 2;

thread_local! {
    static CONVERSIONS: Arc<Semaphore> = Arc::new(Semaphore::new(CONVERSIONS_MAX));
}

/// Runs `work`, which converts `bytes` bytes.
pub async fn offload<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if is_inline(bytes) {
        return work();
    }
    let permit = CONVERSIONS.with(Arc::clone).acquire_owned().await;
    let converted = tasks::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    converted.await.expect("a panic ends the process")
}

/// Whether [`offload`] converts `bytes` bytes on the current thread.
pub fn is_inline(bytes: usize) -> bool {
    bytes <= INLINE_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// Regression: a DynamoDB request of 16 MiB was parsed on the worker thread, for up to 0.8 s.
    #[tokio::test]
    async fn only_large_conversions_leave_the_thread() {
        let id = || thread::current().id();
        assert_eq!(offload(INLINE_BYTES_MAX, id).await, id());
        assert_ne!(offload(INLINE_BYTES_MAX + 1, id).await, id());
    }
}
