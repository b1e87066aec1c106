//! Measures the time and the memory of the running command, and stops the command at its limits.
//!
//! The collections report their work here, so no command has to predict it. Once a limit is exceeded, the meter is
//! *spent* until the command ends: iterators end, lookups find nothing, and insertions and removals do nothing. The
//! command then soon returns a meaningless result. The caller of [`run`] discards it, and undoes the changes.
//!
//! The meter belongs to the thread, so that collections need no reference to it. Outside of [`run`], nothing is counted
//! or stopped. That covers expiry, eviction, undoing, loading, and entries without limits.
//!
//! **Invariant:** amounts depend only on the command and on what the records contain. Times are nominal nanoseconds of
//! a slow machine. They decide which commands are refused, so changing one needs a new feature level.
//! `benches/steps` compares them with the real times.

use std::cell::Cell;

use crate::Rules;

/// The command has exceeded a limit.
pub(crate) struct Spent;

/// The memory of an element in a reply or in a temporary array, with the array's spare capacity.
pub(crate) const ELEMENT_BYTES: usize = 48;

/// What a command has used, or may use.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reading {
    pub(crate) nanos: u64,
    /// All memory that it allocates.
    pub(crate) bytes: u64,
}

/// The prices that depend on the keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prices {
    /// [`charge_extra`] and [`charge_accesses`] count nothing.
    Level4,
    Level5 {
        /// The time to read memory at a random address.
        access_nanos: usize,
    },
}

impl Prices {
    /// The prices for keys that take `memory_bytes`. The larger they are, the more accesses miss the CPU's caches.
    pub(crate) fn of(rules: Rules, memory_bytes: u64) -> Prices {
        let access_nanos = (20 + (memory_bytes >> 18)).min(140) as usize;
        if rules >= Rules::Level5 { Prices::Level5 { access_nanos } } else { Prices::Level4 }
    }
}

struct CommandMeter {
    /// `None` outside of [`run`].
    limit: Cell<Option<Reading>>,
    used: Cell<Reading>,
    kept_bytes: Cell<u64>,
    prices: Cell<Prices>,
}

thread_local! {
    static METER: CommandMeter = const {
        CommandMeter {
            limit: Cell::new(None),
            used: Cell::new(Reading { nanos: 0, bytes: 0 }),
            kept_bytes: Cell::new(0),
prices: Cell::new(Prices::Level4),
        }
    };
}

/// The outcome of [`run`].
pub(crate) struct Measured<T> {
    /// Meaningless if `used` exceeds the limit.
    pub(crate) result: T,
    pub(crate) used: Reading,
    /// The part of the memory that was reported with [`keep`].
    pub(crate) kept_bytes: u64,
}

/// Runs `command` within `limit`. Calls must not be nested.
pub(crate) fn run<T>(prices: Prices, limit: Reading, command: impl FnOnce() -> T) -> Measured<T> {
    METER.with(|meter| {
        let outer = meter.limit.replace(Some(limit));
        debug_assert!(outer.is_none(), "a script is not metered, only its commands are");
        meter.prices.set(prices);
        let result = command();
        meter.limit.set(None);
        Measured { result, used: meter.used.take(), kept_bytes: meter.kept_bytes.take() }
    })
}

/// Counts time and memory that are about to be used. Returns false if the meter is spent.
#[inline]
pub(crate) fn charge(nanos: usize, bytes: usize) -> bool {
    METER.with(|meter| {
        let Some(limit) = meter.limit.get() else { return true };
        let mut used = meter.used.get();
        let is_within = |used: Reading| used.nanos <= limit.nanos && used.bytes <= limit.bytes;
        if is_within(used) {
            used.nanos = used.nanos.saturating_add(nanos as u64);
            used.bytes = used.bytes.saturating_add(bytes as u64);
            meter.used.set(used);
        }
        is_within(used)
    })
}

/// From feature level 5 on: counts time that earlier levels count too low. The next charge notices a spent meter.
#[inline]
pub(crate) fn charge_extra(nanos: usize) {
    if METER.with(|meter| meter.prices.get()) != Prices::Level4 {
        charge(nanos, 0);
    }
}

/// Like [`charge_extra`], for `count` accesses to scattered memory, including those that undoing would need.
#[inline]
pub(crate) fn charge_accesses(count: usize) {
    if let Prices::Level5 { access_nanos } = METER.with(|meter| meter.prices.get()) {
        charge(count * access_nanos, 0);
    }
}

/// Like [`charge`], for a caller that can return early.
pub(crate) fn require(nanos: usize, bytes: usize) -> Result<(), Spent> {
    if charge(nanos, bytes) { Ok(()) } else { Err(Spent) }
}

/// Like [`require`], for memory that will be counted piece by piece when it is allocated.
pub(crate) fn require_room(bytes: usize) -> Result<(), Spent> {
    let before = METER.with(|meter| meter.used.get());
    require(0, bytes)?;
    METER.with(|meter| meter.used.set(before));
    Ok(())
}

/// The memory that the current command may still use.
pub(crate) fn room_bytes() -> usize {
    METER.with(|meter| {
        meter
            .limit
            .get()
            .map_or(u64::MAX, |limit| limit.bytes.saturating_sub(meter.used.get().bytes))
    }) as usize
}

/// Counts bookkeeping that outlives the command, such as what is needed to undo it.
pub(crate) fn keep(bytes: usize) {
    // Larger amounts are copies of a bucket or a row. Copying and restoring them touches each of their elements.
    charge_accesses(if bytes < 1024 { bytes / 24 } else { bytes.min(4096) / 12 });
    charge(bytes / 2, bytes);
    METER.with(|meter| {
        if meter.limit.get().is_some() {
            meter.kept_bytes.update(|kept| kept + bytes as u64);
        }
    });
}

/// Whether the command has exceeded a limit.
#[inline]
pub(crate) fn is_spent() -> bool {
    !charge(0, 0)
}

/// Like [`require`], for sorting `elements`. `len` returns how many bytes of an element are compared.
pub(crate) fn require_sort<T>(elements: &[T], len: impl Fn(&T) -> usize) -> Result<(), Spent> {
    let pass_nanos: usize = elements.iter().map(|element| 12 + len(element) / 16).sum();
    charge_accesses(2 * elements.len());
    require(pass_nanos * elements.len().max(1).ilog2() as usize, elements.len() * ELEMENT_BYTES / 2)
}

/// An iterator that charges for each item, and ends once the meter is spent.
pub(crate) struct Metered<I, F> {
    items: I,
    charge: F,
}

impl<I: Iterator, F: Fn(&I::Item) -> bool> Iterator for Metered<I, F> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        self.items.next().filter(&self.charge)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, self.items.size_hint().1)
    }
}

impl<I: DoubleEndedIterator, F: Fn(&I::Item) -> bool> DoubleEndedIterator for Metered<I, F> {
    fn next_back(&mut self) -> Option<I::Item> {
        self.items.next_back().filter(&self.charge)
    }
}

/// Meters iterators.
pub(crate) trait Metering: Iterator + Sized {
    /// Charges `nanos` and `bytes` for each item.
    fn metered(self, nanos: usize, bytes: usize) -> Metered<Self, impl Fn(&Self::Item) -> bool> {
        self.metered_by(move |_| charge(nanos, bytes))
    }

    /// Calls `charge` for each item.
    fn metered_by<F: Fn(&Self::Item) -> bool>(self, charge: F) -> Metered<Self, F> {
        Metered { items: self, charge }
    }
}

impl<I: Iterator> Metering for I {}

/// Charges for visiting a name of a set or a map, which the command may hash and collect.
pub(crate) fn visit(name: &[u8]) -> bool {
    charge_accesses(2);
    charge(60 + name.len() / 2, 32)
}
