//! Pins: revisions that a reader still needs.
//!
//! A long read works in steps and releases the state's lock between them. Its pin delays the physical deletion of the
//! records that it has yet to read. A pin does not delay the compaction itself: other reads below the compact revision
//! are refused immediately.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

/// Called when more records may be deleted.
pub(crate) type Wake = Box<dyn FnOnce() + Send>;

/// The pins of one state.
#[derive(Clone, Default)]
pub(crate) struct Pins {
    pinned: Arc<Mutex<Pinned>>,
}

#[derive(Default)]
struct Pinned {
    /// The number of pins for each revision.
    counts: BTreeMap<i64, usize>,
    wake: Option<Wake>,
}

impl Pins {
    /// Keeps everything readable at revision `main` and later until the pin is dropped.
    ///
    /// The caller must ensure that the state does not change during the call.
    pub(crate) fn pin(&self, main: i64) -> Pin {
        *self.pinned.lock().counts.entry(main).or_default() += 1;
        Pin { pins: self.clone(), main }
    }

    /// The lowest pinned revision.
    pub(crate) fn lowest(&self) -> Option<i64> {
        self.pinned.lock().counts.keys().next().copied()
    }

    /// Calls `wake` once, as soon as the lowest pinned revision rises. If nothing is pinned, calls it immediately.
    pub(crate) fn on_raised(&self, wake: Wake) {
        let mut pinned = self.pinned.lock();
        if pinned.counts.is_empty() {
            drop(pinned);
            return wake();
        }
        pinned.wake = Some(wake);
    }
}

impl fmt::Debug for Pins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pins").field(&self.pinned.lock().counts).finish()
    }
}

/// A guard that keeps a revision and all later revisions readable until the guard is dropped.
#[derive(Debug)]
pub struct Pin {
    pins: Pins,
    main: i64,
}

impl Pin {
    /// The pinned revision.
    pub(crate) fn revision(&self) -> i64 {
        self.main
    }

    /// Whether this is a pin of `pins`.
    pub(crate) fn belongs_to(&self, pins: &Pins) -> bool {
        Arc::ptr_eq(&self.pins.pinned, &pins.pinned)
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut pinned = self.pins.pinned.lock();
        let lowest = pinned.counts.keys().next().copied();
        let count = pinned.counts.get_mut(&self.main);
        let count = count.expect("a pin is counted until it is dropped");
        *count -= 1;
        if *count > 0 {
            return;
        }
        pinned.counts.remove(&self.main);
        if lowest == Some(self.main)
            && let Some(wake) = pinned.wake.take()
        {
            drop(pinned);
            wake();
        }
    }
}
