//! Polls for conditions that have no notification. `what` completes the sentence "timed out waiting until".

use std::time::{Duration, Instant};

use quorate_tasks::clock;

/// The time limit of a wait, which suffices on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Calls `look` until it returns a value.
pub async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let began = clock::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        tokio::time::sleep(next_pause(what, began)).await;
    }
}

/// Calls `is_met` until it returns true.
pub async fn until_true(what: &str, mut is_met: impl AsyncFnMut() -> bool) {
    until(what, async || is_met().await.then_some(())).await;
}

/// As [`until`], but blocks the thread.
pub fn block_until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let began = clock::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        std::thread::sleep(next_pause(what, began));
    }
}

/// The pause before the next attempt, or a panic after [`TIMEOUT`]. It grows with the wait, so that a quick change is
/// noticed at once and a slow one takes little CPU.
fn next_pause(what: &str, began: Instant) -> Duration {
    let waited = clock::now() - began;
    assert!(waited < TIMEOUT, "timed out waiting until {what}");
    (waited / 50).clamp(Duration::from_millis(1), Duration::from_millis(50))
}
