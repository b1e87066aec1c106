//! The budget of a script: execution steps and memory.
//!
//! A script is written to the log before it is executed. A long-running script would therefore block every member, and
//! would do so again when the log is replayed after a restart. If scripts were aborted based on time or free memory,
//! members would diverge. So the budget counts only quantities that are the same on every member.
//!
//! At feature level 1:
//! - [`Budget::tick`] is called after every hundredth instruction. A single instruction may process a long string, so
//!   the cost of an instruction grows with the length of the script's strings.
//! - There is no garbage collection while a script runs, so its memory usage is the sum of all its allocations. The
//!   memory limit therefore also bounds how much data the script can copy.
//!
//! From level 2 on, our modified Lua (`apis/redis/model/lua`) counts how much data an instruction copies, compares and
//! converts, and how much memory the script uses. Garbage is collected, and a script that reaches a limit has no
//! effect.

use std::cell::Cell;

use mlua::LuaString;

use crate::Rules;

/// The error of a script that exceeds its step limit.
pub(super) const BUDGET_EXHAUSTED: &str = "the script takes too many steps";

/// The limits of a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ScriptLimits {
    /// The number of steps, each of which takes a few nanoseconds.
    pub(crate) steps: u64,
    /// At level 1, the total bytes that the script may allocate, not counting its arguments. From level 2 on, the bytes
    /// that it may have in use at any one time.
    pub(crate) memory: usize,
    /// The number of instructions between two checks.
    pub(crate) interval: u32,
}

impl ScriptLimits {
    /// The same limits as in release 0.2.0, so that scripts are aborted at the same step.
    const LEVEL_1: ScriptLimits =
        ScriptLimits { steps: 3_000_000, memory: 32 << 20, interval: 100 };
    /// The step limit allows a few seconds of execution. From level 5 on, the limit of the log entry replaces it.
    const LEVEL_2: ScriptLimits =
        ScriptLimits { steps: 500_000_000, memory: 256 << 20, interval: 1000 };

    pub(crate) fn of(rules: Rules) -> ScriptLimits {
        if rules >= Rules::Level2 { ScriptLimits::LEVEL_2 } else { ScriptLimits::LEVEL_1 }
    }
}

/// The limit that a script has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reached {
    /// Too many steps.
    Steps,
    /// The script itself uses too much memory.
    Memory,
    /// The script's writes exceed `maxmemory`.
    Keys,
    /// The script's writes exceed the disk space or the memory of the members.
    Room,
}

/// The maximum length of a result of `gsub`, as in release 0.2.0.
pub(super) const TEXT_BYTES_MAX: usize = 32 << 20;
/// The maximum size of the data that a library function written in Rust may build in one call, at every feature level.
/// It is twice the memory limit of a script. The memory limit alone is not enough, because it is checked only after the
/// call returns, and a call with a few small arguments can request terabytes.
const BUILT_BYTES_MAX: usize = 512 << 20;
/// If memory grows by more than this between two checks, the growth is assumed to be a single long string.
const LONG_BYTES: usize = 256 * 1024;
/// If memory grows by at most `LONG_BYTES` between two checks, the cause is often a table. The budget remembers the
/// largest such growth, and charges each instruction one extra step per `GROWTH_BYTES` of it.
const GROWTH_BYTES: u64 = 30_000;

/// The memory of an element of a table.
const ELEMENT_BYTES: usize = 16;

/// The resources that a script has used.
#[derive(Debug)]
pub(super) struct Budget {
    limits: Cell<ScriptLimits>,
    /// Whether the feature level is 2 or later, where our modified Lua measures the work and the memory of a script.
    pub(super) is_exact: bool,
    pub(super) rules: Rules,
    used: Cell<u64>,
    memory: Cell<usize>,
    longest: Cell<usize>,
    /// The largest memory growth between two checks that may have been caused by a table.
    grown: Cell<usize>,
    reached: Cell<Option<Reached>>,
    /// The size of the reply so far, in bytes.
    answered: Cell<usize>,
    /// The total size of the table keys that were copied in order to iterate over tables in sorted order. With nested
    /// tables, the keys of all nesting levels count together.
    keys: Cell<usize>,
    /// The memory of the values that functions in Rust have created since Lua's memory was last checked.
    created: Cell<usize>,
    /// The bytes that pattern matches have captured since Lua's memory was last checked.
    captured: Cell<usize>,
    /// The total size of the partial results of `gsub` calls that are waiting for a callback.
    retained: Cell<usize>,
    /// From level 4 on: Lua's memory when it was last checked.
    pub(super) lua_bytes: Cell<usize>,
}

impl Budget {
    pub(super) fn new(limits: ScriptLimits, rules: Rules) -> Budget {
        Budget {
            limits: Cell::new(limits),
            is_exact: rules >= Rules::Level2,
            rules,
            used: Cell::default(),
            memory: Cell::default(),
            longest: Cell::default(),
            grown: Cell::default(),
            reached: Cell::default(),
            answered: Cell::default(),
            keys: Cell::default(),
            created: Cell::default(),
            captured: Cell::default(),
            retained: Cell::default(),
            lua_bytes: Cell::default(),
        }
    }

    /// From level 2 on: resets the budget for the next script.
    pub(super) fn reset(&self, limits: ScriptLimits) {
        self.limits.set(limits);
        self.used.set(0);
        self.reached.set(None);
        self.answered.set(0);
        self.retained.set(0);
        self.lua_bytes.set(0);
        self.created.set(0);
        self.captured.set(0);
    }

    pub(super) fn limits(&self) -> ScriptLimits {
        self.limits.get()
    }

    /// Changes the memory limit, because the script shares the memory of its log entry with its commands.
    pub(super) fn limit_memory(&self, memory: usize) {
        self.limits.update(|limits| ScriptLimits { memory, ..limits });
    }

    /// Whether the log entry allows less memory than scripts usually get.
    pub(super) fn is_short_of_memory(&self) -> bool {
        self.limits().memory < ScriptLimits::of(self.rules).memory
    }

    /// Feature level 1: makes `memory` the baseline from which memory growth is measured. The script is not charged for
    /// these bytes, because it did not allocate them itself.
    pub(super) fn begin(&self, memory: usize) {
        self.memory.set(memory);
    }

    /// Records that the script has a string of length `bytes`.
    pub(super) fn record_string_len(&self, bytes: usize) {
        self.longest.set(self.longest.get().max(bytes));
    }

    /// Consumes steps; returns false if there are none left.
    pub(super) fn take(&self, steps: u64) -> bool {
        self.used.set(self.used.get().saturating_add(steps));
        !self.is_spent()
    }

    /// From level 5 on: consumes steps for work that earlier levels count too low. The next check notices if there are
    /// none left. `benches/steps` checks these amounts.
    pub(super) fn take_extra(&self, steps: usize) {
        if self.rules >= Rules::Level5 {
            self.take(steps as u64);
        }
    }

    /// Consumes steps that each take `factor` times as long as an instruction. Level 1 ignores the factor.
    pub(super) fn take_slow(&self, steps: u64, factor: u64) -> bool {
        self.take(if self.is_exact { steps.saturating_mul(factor) } else { steps })
    }

    /// Charges for `bytes` that a single function call reads or writes. Charges nothing at level 1, where long strings
    /// increase the cost of each instruction instead.
    pub(super) fn reads(&self, bytes: usize) -> bool {
        !self.is_exact || self.take(bytes as u64 / 4)
    }

    /// From level 3 on: charges for `bytes` of input. Used where a function's output can be much shorter than its
    /// input, so that a charge for the output would not cover the work.
    pub(super) fn scans(&self, bytes: usize) -> mlua::Result<()> {
        let is_left = self.rules < Rules::Level3 || self.reads(bytes);
        if is_left { Ok(()) } else { Err(mlua::Error::runtime(BUDGET_EXHAUSTED)) }
    }

    /// From level 2 on: whether a buffer outside of Lua, such as a reply or a text, may grow to `bytes` in total. A
    /// table that contains itself several times can make such output very large.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        if self.is_exact && bytes > self.limits().memory {
            self.end(Reached::Memory);
        }
        !self.is_spent()
    }

    /// Aborts the script if a function is about to build more than [`BUILT_BYTES_MAX`].
    pub(super) fn builds(&self, bytes: usize) -> mlua::Result<()> {
        let bytes_max =
            if self.is_short_of_memory() { self.limits().memory } else { BUILT_BYTES_MAX };
        if bytes <= bytes_max {
            return Ok(());
        }
        self.end(Reached::Memory);
        Err(mlua::Error::runtime(BUDGET_EXHAUSTED))
    }

    /// Like [`Budget::builds`], for the captures of a match. From level 3 on, the captures of earlier matches count
    /// too, because `gsub` may find any number of matches before the memory is checked again.
    pub(super) fn captures(&self, bytes: usize) -> mlua::Result<()> {
        let earlier = if self.rules >= Rules::Level3 { self.captured.get() } else { 0 };
        self.captured.set(earlier.saturating_add(bytes));
        self.builds(self.captured.get())
    }

    /// Like [`Budget::builds`], for bytes that count until [`Budget::releases`] is called. Calls of `gsub` can be nested
    /// through their callbacks, so a limit for each call is not enough.
    pub(super) fn retains(&self, bytes: usize) -> mlua::Result<()> {
        self.retained.set(self.retained.get() + bytes);
        self.builds(self.retained.get())
    }

    pub(super) fn releases(&self, bytes: usize) {
        self.retained.set(self.retained.get() - bytes);
    }

    /// As [`Budget::has_room`], for a reply that grows by `bytes`.
    pub(super) fn answers(&self, bytes: usize) -> bool {
        self.answered.set(self.answered.get().saturating_add(bytes));
        self.has_room(self.answered.get())
    }

    /// The size of the reply so far, in bytes.
    pub(super) fn answered(&self) -> usize {
        self.answered.get()
    }

    /// Like [`Budget::has_room`], for a copied key of `bytes` bytes. The copy counts towards the limit until
    /// [`Budget::drops_keys`] is called.
    pub(super) fn copies_key(&self, bytes: usize) -> bool {
        self.keys.set(self.keys.get() + bytes);
        self.has_room(self.keys.get())
    }

    pub(super) fn drops_keys(&self, bytes: usize) {
        self.keys.set(self.keys.get() - bytes);
    }

    /// From level 2 on: charges for a Lua value that has `elements` table elements and `bytes` of text, and checks that
    /// there is room for it. A single call of a library function may create millions of values.
    pub(super) fn creates(&self, elements: usize, bytes: usize) -> mlua::Result<()> {
        const VALUE_BYTES: usize = 64;
        const VALUE_STEPS: u64 = 20;
        if !self.is_exact {
            return Ok(());
        }
        let value = VALUE_BYTES + elements * ELEMENT_BYTES + bytes;
        self.created.set(self.created.get().saturating_add(value));
        let is_left = self.take(VALUE_STEPS + elements as u64) && self.has_room(self.created.get());
        if is_left { Ok(()) } else { Err(mlua::Error::runtime(BUDGET_EXHAUSTED)) }
    }

    /// From level 2 on: like [`Budget::creates`], but for elements that are added to an existing table.
    pub(super) fn grows(&self, elements: usize) -> mlua::Result<()> {
        self.created.set(self.created.get().saturating_add(elements * ELEMENT_BYTES));
        let has_room = self.has_room(self.created.get());
        if has_room { Ok(()) } else { Err(mlua::Error::runtime(BUDGET_EXHAUSTED)) }
    }

    /// Records that Lua's memory, which includes all created values, was checked and is below the limit.
    pub(super) fn has_checked_memory(&self) {
        self.created.set(0);
        self.captured.set(0);
    }

    /// Aborts the script because it has reached a limit other than the step limit.
    pub(super) fn end(&self, reached: Reached) {
        self.reached.set(self.reached.get().or(Some(reached)));
    }

    pub(super) fn is_spent(&self) -> bool {
        self.used.get() > self.limits().steps || self.reached.get().is_some()
    }

    /// The limit that the script has reached.
    pub(super) fn reached(&self) -> Option<Reached> {
        self.reached.get().or(self.is_spent().then_some(Reached::Steps))
    }

    /// The used steps plus `more`, capped at the limit plus one. The result is capped because work is charged in
    /// advance: any steps beyond the limit were charged but never executed.
    pub(super) fn used_with(&self, more: u64) -> u64 {
        self.used.get().saturating_add(more).min(self.limits().steps + 1)
    }

    /// The remaining steps.
    pub(super) fn left(&self) -> u64 {
        self.limits().steps.saturating_sub(self.used.get())
    }

    /// Feature level 1: charges one interval of instructions and the growth of the script's memory to `memory` bytes.
    /// Returns false once the budget is spent.
    pub(super) fn tick(&self, memory: usize) -> bool {
        let growth = memory.saturating_sub(self.memory.replace(memory));
        if growth > LONG_BYTES {
            self.record_string_len(growth);
        } else {
            self.grown.set(self.grown.get().max(growth));
        }
        let weight = 1 + self.longest.get() as u64 / 1000 + self.grown.get() as u64 / GROWTH_BYTES;
        self.take(u64::from(self.limits().interval) * weight + growth as u64 / 100)
    }
}

/// Charges for text that a function reads completely.
pub(super) fn read(budget: &Budget, text: &LuaString) -> mlua::Result<()> {
    read_slowly(budget, text, 1)
}

pub(super) fn read_slowly(budget: &Budget, text: &LuaString, factor: usize) -> mlua::Result<()> {
    let is_left = budget.reads(text.as_bytes().len().saturating_mul(factor));
    if is_left { Ok(()) } else { Err(mlua::Error::runtime(BUDGET_EXHAUSTED)) }
}
