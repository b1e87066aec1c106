//! Verifies all values in the background, so that damage is found while other members still have the data.

use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::reader::Values;

/// The time from the end of one pass to the start of the next.
const PASS_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// A pass pauses for `PAUSE` after every `STEP_BYTES`, so 30 GiB take about two hours.
const STEP_BYTES: u64 = 1 << 20;
const PAUSE: Duration = Duration::from_millis(250);

/// The thread that verifies the values. It ends when this is dropped.
pub(crate) struct Scrubber(Option<(Sender<()>, JoinHandle<()>)>);

impl Scrubber {
    /// Starts the first pass after `delay`.
    pub(crate) fn start(values: Arc<Values>, mut delay: Duration) -> io::Result<Scrubber> {
        let (stop, stopped) = mpsc::channel();
        let scrub = move || {
            while sleep(&stopped, delay) && pass(&values, &stopped) {
                delay = PASS_INTERVAL;
            }
        };
        let thread = thread::Builder::new().name("storage-scrub".to_owned()).spawn(scrub)?;
        Ok(Scrubber(Some((stop, thread))))
    }
}

impl Drop for Scrubber {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            thread.join().ok();
        }
    }
}

/// Returns false as soon as the scrubber is stopped.
fn sleep(stopped: &Receiver<()>, time: Duration) -> bool {
    stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
}

/// Verifies the values that exist now. Returns false if the scrubber was stopped.
fn pass(values: &Values, stopped: &Receiver<()>) -> bool {
    // Stop at the id that is currently the last, because clients may write faster than a pass reads.
    let Some(end) = values.index.read().locations.keys().next_back().copied() else { return true };
    let mut ids = values.ids_from(Bound::Unbounded);
    let mut bytes = 0;
    while let Some(&last) = ids.last().filter(|_| ids[0] <= end) {
        for id in ids {
            let Some((handle, extent)) = values.locate(id) else { continue };
            // Ignore the error: `read_frame` has already recorded the damage.
            values.read_frame(&handle, id, extent).ok();
            bytes += u64::from(extent.len);
            if bytes >= STEP_BYTES {
                bytes = 0;
                if !sleep(stopped, PAUSE) {
                    return false;
                }
            }
        }
        ids = values.ids_from(Bound::Excluded(last));
    }
    true
}
