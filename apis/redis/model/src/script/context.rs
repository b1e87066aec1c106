//! The state that the library functions written in Rust keep while a script runs.

use std::cell::Cell;
use std::rc::Rc;

use super::budget::Budget;
use super::json::Config;

/// The state that the functions of an interpreter share. It is reset for each script.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) budget: Rc<Budget>,
    /// The state of `math.random`.
    pub(super) random: Cell<u64>,
    pub(super) now_ms: Cell<u64>,
    /// The settings of `cjson`.
    pub(super) json: Rc<Cell<Config>>,
    /// Whether the script receives replies as in RESP3.
    pub(super) is_resp3: Cell<bool>,
}

impl Context {
    pub(super) fn new(budget: Budget) -> Context {
        Context {
            budget: Rc::new(budget),
            random: Cell::default(),
            now_ms: Cell::default(),
            json: Rc::default(),
            is_resp3: Cell::default(),
        }
    }

    /// Begins a script with a seed for random numbers.
    pub(super) fn begin(&self, random: u64, now_ms: u64) {
        self.random.set(random);
        self.now_ms.set(now_ms);
        self.json.take();
        self.is_resp3.take();
    }
}
