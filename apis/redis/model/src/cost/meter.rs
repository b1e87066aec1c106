//! Measures work that depends on the data that a command finds, and therefore cannot be estimated before the command
//! runs. Such work is pattern matching and looking up long names. It is counted in steps of about two nanoseconds.

/// The number of steps per element that the estimates of commands already include.
const USUAL_STEPS: u64 = 40;

/// The bytes that are copied or hashed in one step.
const STEP_BYTES: usize = 8;

/// A budget of steps.
#[derive(Debug, Clone, Copy)]
pub struct MatchMeter {
    steps_left: u64,
    unusual_steps: u64,
}

impl Default for MatchMeter {
    /// A budget for a thread that serves clients.
    fn default() -> MatchMeter {
        MatchMeter::new(1 << 16)
    }
}

impl MatchMeter {
    /// A budget of `steps`.
    pub const fn new(steps: u64) -> MatchMeter {
        MatchMeter { steps_left: steps, unusual_steps: 0 }
    }

    /// Increases the budget by `USUAL_STEPS` plus `more`, for one element.
    pub(crate) fn allow(&mut self, more: u64) {
        self.steps_left += USUAL_STEPS + more;
    }

    /// Runs `work` for one element. `work` receives the remaining budget, and must subtract the steps that it uses.
    pub(crate) fn run<T>(&mut self, work: impl FnOnce(&mut u64) -> T) -> T {
        let before = self.steps_left;
        let result = work(&mut self.steps_left);
        self.unusual_steps += (before - self.steps_left).saturating_sub(USUAL_STEPS);
        result
    }

    /// Counts `bytes` that are copied or hashed for one element. Returns false if the budget is used up.
    pub(crate) fn count_bytes(&mut self, bytes: usize) -> bool {
        self.allow(0);
        self.run(|steps| *steps = steps.saturating_sub((bytes / STEP_BYTES) as u64));
        self.steps_left > 0
    }

    /// Records `nanos` of work, to be charged later as part of `unusual_steps`. The remaining budget is not reduced.
    pub(crate) fn count_nanos(&mut self, nanos: usize) {
        self.unusual_steps += (nanos as u64 / 2).saturating_sub(USUAL_STEPS);
    }

    /// The steps that no estimate covers: for each element so far, those in excess of `USUAL_STEPS`.
    pub(crate) fn unusual_steps(&self) -> u64 {
        self.unusual_steps
    }
}
