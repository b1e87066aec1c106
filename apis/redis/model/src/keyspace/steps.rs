//! The execution budget of a log entry and of a transaction, from feature level 3 on. The budget is measured in steps.
//!
//! Scripts are charged the steps that they execute. Other commands are charged what the meter counts (see `limits`), or
//! their estimate if the entry has no limits (see `cost`). All members compute the same sum.
//!
//! Once an entry has used [`DEFERRAL_STEPS`], its remaining scripts and expensive commands are *deferred*: they are not
//! executed, and the member that proposed them proposes them again. So an entry takes only a little longer than its
//! slowest command or transaction.
//!
//! A transaction cannot be split across entries. Instead, it has two budgets: one for all of its scripts, and one for
//! all of its other commands. Each budget is about the limit of a single script. A transaction that exceeds either
//! budget is refused as a whole. From level 5 on, the same limit also applies to their sum.

use super::Keyspace;
use crate::Rules;
use crate::reply::Error;
use crate::script::ScriptLimits;

/// The number of steps after which a log entry defers commands. This many steps take 10 to 40 ms.
pub(crate) const DEFERRAL_STEPS: u64 = 4_000_000;

const TOO_MANY_STEPS: Error = Error::new("ERR the transaction takes too many steps");

impl Keyspace {
    /// The steps that the current log entry has used.
    pub fn entry_steps(&self) -> u64 {
        self.steps.scripts.saturating_add(self.steps.commands)
    }

    /// The part of [`Keyspace::entry_steps`] that was spent on work other than executing scripts.
    pub(crate) fn command_steps(&self) -> u64 {
        self.steps.commands
    }

    /// Counts the steps for compiling or starting a script.
    pub(crate) fn count_preparation(&mut self, steps: u64) {
        if self.rules >= Rules::Level3 {
            self.count_steps(steps, steps);
        }
    }

    /// Charges `of_entry` steps to the log entry, and `of_transaction` steps to the running transaction, if there is
    /// one.
    pub(crate) fn count_steps(&mut self, of_entry: u64, of_transaction: u64) {
        self.steps.commands = self.steps.commands.saturating_add(of_entry);
        let steps_max = self.steps_max();
        let Some(transaction) = &mut self.transaction else { return };
        transaction.steps.commands = transaction.steps.commands.saturating_add(of_transaction);
        if transaction.steps.commands > steps_max {
            self.refuse_transaction(TOO_MANY_STEPS);
        }
    }

    /// Counts the steps of a script that has ended. They include `of_commands`, which its commands have counted already.
    pub(crate) fn count_script(&mut self, steps: u64, of_commands: u64) {
        if self.rules < Rules::Level3 {
            return;
        }
        self.steps.scripts +=
            if self.rules >= Rules::Level5 { steps.saturating_sub(of_commands) } else { steps };
        let steps_max = self.transaction_steps_max();
        let Some(transaction) = &mut self.transaction else { return };
        transaction.steps.scripts += steps;
        if transaction.steps.scripts > steps_max {
            self.refuse_transaction(TOO_MANY_STEPS);
        }
    }

    /// The step limit of a script. Below level 5, the limits of an entry can only lower it.
    fn steps_max(&self) -> u64 {
        match self.limits {
            Some(limits) if self.rules >= Rules::Level5 => limits.script_steps(),
            _ => ScriptLimits::of(self.rules).steps,
        }
    }

    /// The step limit for all scripts of a transaction together. It is a little higher than the limit of one script, so
    /// that short scripts can still run after one script has reached its own limit.
    fn transaction_steps_max(&self) -> u64 {
        self.script_steps.unwrap_or(self.steps_max()) + DEFERRAL_STEPS
    }

    /// Sets the maximum number of steps of a script. This is for tests only, because members with different limits
    /// would diverge.
    #[doc(hidden)]
    pub fn set_script_steps(&mut self, steps: u64) {
        self.script_steps = Some(steps);
    }

    /// The limits of a script that begins now.
    pub(crate) fn script_limits(&self) -> ScriptLimits {
        let usual = ScriptLimits::of(self.rules);
        let used = self.transaction.as_ref().map_or(0, |transaction| transaction.steps.scripts);
        let left = self.transaction_steps_max().saturating_sub(used);
        let steps =
            self.script_steps.unwrap_or(self.steps_max()).min(left).min(self.task_steps_max());
        // Lua needs about twice its limit while it grows a table or joins strings.
        let room = self.task_room().map_or(usize::MAX, |room| (room.bytes / 2) as usize);
        ScriptLimits { steps, memory: usual.memory.min(room), ..usual }
    }
}
