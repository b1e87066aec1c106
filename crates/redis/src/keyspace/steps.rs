//! The budget of a log entry and of a transaction, from level 3 on.
//!
//! Scripts count their steps, and other commands count their estimate (see `cost`), so all members get the same sum. A
//! command that has started gets its full limit. Once an entry has used [`ENTRY_STEPS`], its remaining scripts and
//! expensive commands are *deferred*: they are not executed, and the member that proposed them proposes them again. So
//! an entry takes little longer than its slowest command or transaction.
//!
//! A transaction cannot be divided. It is refused as a whole once its scripts together, or its other commands together,
//! take longer than one script may.

use bytes::Bytes;

use super::Keyspace;
use crate::Rules;
use crate::command::{Args, Spec, checked};
use crate::cost::{Cost, STEP_NANOS};
use crate::reply::Error;
use crate::script::Limits;

/// The steps after which an entry defers commands: 10 to 40 ms.
const ENTRY_STEPS: u64 = 4_000_000;

const TOO_MANY_STEPS: Error = Error::new("ERR the transaction takes too many steps");

/// The steps that a log entry or a transaction has used.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Steps {
    /// For executing scripts.
    scripts: u64,
    /// For other commands, and for preparing scripts.
    commands: u64,
}

/// Whether a log entry may defer this command, so that the member that proposes it has to keep a copy.
pub fn is_deferrable(args: &[Bytes]) -> bool {
    let is_script = args.first().is_some_and(|name| name.eq_ignore_ascii_case(b"script"));
    is_script || Cost::fixed(args) != Some(Cost::default())
}

impl Keyspace {
    /// The steps that the current log entry has used.
    pub fn entry_steps(&self) -> u64 {
        self.steps.scripts.saturating_add(self.steps.commands)
    }

    /// Whether `commands`, which have to be executed together, are deferred to a later log entry. Each is paired with
    /// its database number.
    pub fn defers<'c>(&self, commands: impl IntoIterator<Item = (usize, &'c [Bytes])>) -> bool {
        if self.entry_steps() < ENTRY_STEPS {
            return false;
        }
        let mut steps = self.steps.commands;
        commands.into_iter().filter(|(_, args)| is_deferrable(args)).any(|(number, args)| {
            let Ok(spec) = checked(args) else { return false };
            let more = self.view_at_entry(number).entry_steps(spec, args);
            steps = steps.saturating_add(more);
            // Do not defer short commands after a long script, or their clients might have to wait for another one.
            spec.name == "script"
                || spec.name.starts_with("eval")
                || more > 0 && steps > ENTRY_STEPS
        })
    }

    /// Counts a command before it is executed in database `number`.
    pub(crate) fn count_command(&mut self, number: usize, spec: &Spec, args: Args<'_>) {
        if self.rules < Rules::Level3 {
            return;
        }
        let view = self.view_at_entry(number);
        let steps = view.entry_steps(spec, args);
        if steps > 0 {
            // Charge a transaction the likely cost, not the worst case, so that it is not refused merely because a key
            // is large.
            let likely = self.transaction.as_ref().map_or(0, |_| view.cost(number, args).micros);
            self.count(steps, likely.saturating_mul(1000 / STEP_NANOS));
        }
    }

    /// Counts the steps for compiling or starting a script.
    pub(crate) fn count_preparation(&mut self, steps: u64) {
        if self.rules >= Rules::Level3 {
            self.count(steps, steps);
        }
    }

    fn count(&mut self, of_entry: u64, of_transaction: u64) {
        self.steps.commands = self.steps.commands.saturating_add(of_entry);
        let Some(transaction) = &mut self.transaction else { return };
        transaction.steps.commands = transaction.steps.commands.saturating_add(of_transaction);
        if transaction.steps.commands > Limits::of(self.rules).steps {
            self.refuse_transaction(TOO_MANY_STEPS);
        }
    }

    /// Counts the steps of a script that has ended.
    pub(crate) fn count_script(&mut self, steps: u64) {
        if self.rules < Rules::Level3 {
            return;
        }
        self.steps.scripts += steps;
        let steps_max = self.transaction_steps_max();
        let Some(transaction) = &mut self.transaction else { return };
        transaction.steps.scripts += steps;
        if transaction.steps.scripts > steps_max {
            self.refuse_transaction(TOO_MANY_STEPS);
        }
    }

    /// The limit for all scripts of a transaction together. It leaves room for short scripts after one has reached its
    /// own limit.
    fn transaction_steps_max(&self) -> u64 {
        self.script_steps.unwrap_or(Limits::of(self.rules).steps) + ENTRY_STEPS
    }

    /// Sets the maximum number of steps of a script. For tests only: members with different limits diverge.
    #[doc(hidden)]
    pub fn set_script_steps(&mut self, steps: u64) {
        self.script_steps = Some(steps);
    }

    /// The limits of a script that begins now.
    pub(crate) fn script_limits(&self) -> Limits {
        let usual = Limits::of(self.rules);
        let used = self.transaction.as_ref().map_or(0, |transaction| transaction.steps.scripts);
        let left = self.transaction_steps_max().saturating_sub(used);
        Limits { steps: self.script_steps.unwrap_or(usual.steps).min(left), ..usual }
    }
}
