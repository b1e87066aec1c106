//! Enforces the limits that a log entry carries.
//!
//! A *task* is a command, a script or a transaction. It runs under a savepoint, and the [`meter`] stops it when its time
//! or its scratch memory runs out. Records are built only at the end of the entry, so their size is checked after each
//! command. The share and the disk space are checked when the task ends.
//!
//! A task that exceeds a limit is undone. It is *deferred* to a later entry if earlier tasks had used a part of that
//! limit, and refused otherwise.
//!
//! **Invariant:** a task that adds no data is never refused because of the share or the disk space.

use super::Keyspace;
use super::steps::DEFERRAL_STEPS;
use super::task::{
    Exceeded, KeyspaceLimits, LOCK_BYTES_MAX, Purpose, SCRIPT_STEP_NANOS, Task, Usage,
};
use crate::Rules;
use crate::meter::{self, Measured, Prices, Reading};
use crate::reply::{Answer, Reply};
use crate::spec::{Args, Spec, flag};

/// Once an entry has used [`DEFERRAL_STEPS`], its tasks are *late*, and get only this many script steps each. That is
/// enough for a lock. Late tasks together get another `DEFERRAL_STEPS`.
const LATE_STEPS: u64 = 100_000;

/// An entry may exceed its bytes by a sixteenth plus this much. So a task that follows small ones still gets the full
/// limit, and a small task that follows a large one still runs.
const SLACK_BYTES: u64 = 256 * 1024;

impl Keyspace {
    /// Sets the limits of the current log entry. With `None`, commands are limited by their estimates instead, as
    /// before feature level 4.
    pub fn set_limits(&mut self, limits: Option<KeyspaceLimits>) {
        self.limits = limits;
    }

    /// The memory that all keys and stored scripts take, including the overhead of the allocator.
    pub fn memory_bytes(&self) -> u64 {
        self.databases.iter().map(|database| database.memory as u64).sum()
    }

    /// The meter's prices for a command that begins now.
    pub(crate) fn prices(&self) -> Prices {
        Prices::of(self.rules, self.memory_bytes())
    }

    /// Whether the last command or transaction was deferred. If so, it had no effect, its reply is meaningless, and it
    /// has to be proposed again. Resets the flag.
    pub fn take_deferral(&mut self) -> bool {
        std::mem::take(&mut self.is_deferred)
    }

    /// Whether `bytes` and a small write certainly fit into the share and on the disk.
    pub(crate) fn is_far_from_limits(&self, bytes: usize) -> bool {
        let bytes = 2 * (bytes as u64 + LOCK_BYTES_MAX.cast_unsigned());
        self.limits.is_none_or(|it| {
            bytes <= it.disk_bytes && self.memory_bytes() + bytes <= it.share_bytes
        })
    }

    /// Begins a task, if the entry has limits. One that cannot be deferred gets the full limits.
    pub(crate) fn begin_task(&mut self, is_deferrable: bool) {
        let Some(limits) = self.limits else { return };
        let left = |limit: u64, used: u64| {
            let excess = used.saturating_sub(limit / 16 + SLACK_BYTES);
            if is_deferrable { limit.saturating_sub(excess) } else { limit }
        };
        let is_late = is_deferrable && self.entry_steps() >= DEFERRAL_STEPS;
        let steps_max = match is_late {
            true => LATE_STEPS.min(DEFERRAL_STEPS.saturating_sub(self.steps.late)),
            false => limits.script_steps(),
        };
        self.task = Some(Task {
            limits,
            steps_max,
            scratch_bytes_max: left(
                limits.scratch_bytes,
                self.usage.scratch_since(Usage::default()),
            ),
            disk_bytes_max: left(limits.disk_bytes, self.usage.records.max(0).cast_unsigned()),
            is_late,
            usage: self.usage,
            steps: self.steps,
            memory: self.memory_bytes(),
            first_slot: self.journal.next_slot,
            lua_bytes: 0,
            script_steps_left: None,
            purpose: Purpose::default(),
            exceeded: None,
        });
    }

    /// Records what the running task does.
    pub(crate) fn note_purpose(&mut self, note: impl FnOnce(&mut Purpose)) {
        if let Some(task) = &mut self.task {
            note(&mut task.purpose);
        }
    }

    /// Records the memory of the running script, which its commands cannot use.
    pub(crate) fn set_lua_bytes(&mut self, bytes: usize) {
        if let Some(task) = &mut self.task {
            task.lua_bytes = bytes as u64;
        }
    }

    /// Records the steps that the running script has left for a command.
    pub(crate) fn set_script_steps_left(&mut self, steps: Option<u64>) {
        if let Some(task) = &mut self.task {
            task.script_steps_left = steps;
        }
    }

    /// What is left of the budget that the scripts and the commands of `task` share from level 5 on; `None` if they have
    /// exceeded it.
    fn shared_steps_left(&self, task: &Task) -> Option<u64> {
        if self.rules < Rules::Level5 {
            return Some(u64::MAX);
        }
        let used = self.entry_steps() - task.steps.commands - task.steps.scripts;
        let left = (task.steps_max + slack_steps(task)).checked_sub(used)?;
        Some(task.script_steps_left.map_or(left, |script| left.min(script + slack_steps(task))))
    }

    /// The script steps of the running task.
    pub(super) fn task_steps_max(&self) -> u64 {
        self.task
            .as_ref()
            .map_or(u64::MAX, |task| task.steps_max.min(self.shared_steps_left(task).unwrap_or(0)))
    }

    /// What the running task has left for its next command; `None` if there is no task.
    pub(crate) fn task_room(&self) -> Option<Reading> {
        let task = self.task.as_ref()?;
        let steps = task.steps_max.saturating_sub(self.steps.commands - task.steps.commands);
        let steps = steps.min(self.shared_steps_left(task).unwrap_or(0));
        let used = self.usage.scratch_since(task.usage) + task.lua_bytes;
        Some(Reading {
            nanos: steps * SCRIPT_STEP_NANOS,
            bytes: task.scratch_bytes_max.saturating_sub(used),
        })
    }

    /// Charges the running task for a command that the meter has run within `limit`.
    pub(crate) fn count_measured(
        &mut self,
        spec: &Spec,
        measured: &Measured<Answer>,
        limit: Reading,
    ) {
        /// Below level 5, the fixed price of a script's call covers this much.
        const CALL_NANOS: u64 = 1000;
        let paid_nanos =
            if self.is_in_script && self.rules < Rules::Level5 { CALL_NANOS } else { 0 };
        let steps =
            measured.used.nanos.min(limit.nanos).saturating_sub(paid_nanos) / SCRIPT_STEP_NANOS;
        self.count_steps(steps, steps);
        self.usage.keep(measured.kept_bytes as usize);
        if !self.is_in_script {
            self.usage.keep(reply_bytes(measured) as usize);
        }
        self.note_purpose(|purpose| {
            purpose.stores |= spec.is(flag::DENYOOM);
            purpose.tests |= spec.is(flag::READONLY);
        });
        if let Some(limit) = Exceeded::of(measured.used, limit) {
            self.exceed(limit);
        }
    }

    /// Makes the running task fail.
    pub(crate) fn exceed(&mut self, limit: Exceeded) {
        if let Some(task) = &mut self.task {
            task.exceeded.get_or_insert(limit);
        }
    }

    /// The limit that the running task has exceeded. If there is one, the task must not run another command.
    pub(crate) fn exceeded(&self) -> Option<Exceeded> {
        let task = self.task.as_ref()?;
        let is_slow = self.steps.commands - task.steps.commands > task.steps_max
            || self.steps.scripts - task.steps.scripts > task.steps_max + slack_steps(task)
            || self.shared_steps_left(task).is_none();
        let is_large = self.usage.scratch_since(task.usage) > task.scratch_bytes_max;
        task.exceeded
            .or(is_large.then_some(Exceeded::Scratch))
            .or(is_slow.then_some(Exceeded::Steps))
    }

    /// Ends the running task, if there is one. After an error, the caller has to undo the task.
    pub(crate) fn end_task(&mut self) -> Result<(), Exceeded> {
        let exceeded = self.exceeded();
        let Some(task) = self.task.take() else { return Ok(()) };
        if task.is_late {
            self.steps.late += self.entry_steps() - task.steps.commands - task.steps.scripts;
        }
        let result = exceeded.map_or_else(|| self.fit(&task), Err);
        self.is_deferred = match result {
            Ok(()) | Err(Exceeded::Share) => false,
            Err(Exceeded::Steps) => task.is_late,
            Err(Exceeded::Scratch) => task.scratch_bytes_max < task.limits.scratch_bytes,
            Err(Exceeded::Disk) => task.disk_bytes_max < task.limits.disk_bytes,
        };
        result
    }

    /// Checks that the data of `task` fits on the disk and into the share. Evicts keys if the policy allows it.
    fn fit(&mut self, task: &Task) -> Result<(), Exceeded> {
        let KeyspaceLimits { share_bytes, reserve_bytes, .. } = task.limits;
        let memory = self.memory_bytes();
        let growth = memory.cast_signed() - task.memory.cast_signed();
        let records = self.usage.records - task.usage.records;
        let adds_nothing = match task.purpose.stores {
            // A large value that is overwritten stays on the disk for a while.
            true => growth <= 0 && records + growth <= LOCK_BYTES_MAX,
            false => growth <= LOCK_BYTES_MAX,
        };
        let quarters = task.purpose.reserve_quarters(growth);
        // Locks use the disk's reserve for small commands, unless the proposer has found that full, too.
        let is_reserved = quarters >= 3 && records <= LOCK_BYTES_MAX && self.room_bytes_max > 0;
        if !adds_nothing && !is_reserved && records.max(0).cast_unsigned() > task.disk_bytes_max {
            return Err(Exceeded::Disk);
        }
        let reserve_bytes = reserve_bytes / 4 * quarters;
        // If the share has shrunk, the leader evicts the excess in small steps.
        let bytes_max = share_bytes.saturating_add(reserve_bytes).max(task.memory);
        let fits = memory <= bytes_max
            || growth.cast_unsigned() <= share_bytes
                && self.work(0).evict_down_to(bytes_max, task.first_slot);
        if fits { Ok(()) } else { Err(Exceeded::Share) }
    }
}

/// By how much scripts may exceed the steps of their task. As in `steps`, a script that reaches its own limit does not
/// fail its transaction.
fn slack_steps(task: &Task) -> u64 {
    if task.is_late { 0 } else { DEFERRAL_STEPS }
}

/// Runs a command under the meter, and charges for its arguments.
pub(crate) fn measure(
    prices: Prices,
    limit: Reading,
    args: Args<'_>,
    command: impl FnOnce() -> Answer,
) -> Measured<Answer> {
    meter::run(prices, limit, || {
        let bytes: usize = args.iter().map(|argument| argument.len()).sum();
        meter::charge_accesses(5);
        meter::require(50 * args.len() + bytes / 4, meter::ELEMENT_BYTES * args.len())?;
        meter::require_room(bytes)?;
        command()
    })
}

/// The memory of a command's reply. Data that it shares with the keys was not allocated, and so does not count.
pub(crate) fn reply_bytes(measured: &Measured<Answer>) -> u64 {
    match &measured.result {
        Ok(reply) => measured.used.bytes.min(2 * Reply::bytes(reply) as u64),
        Err(error) => error.0.len() as u64,
    }
}
