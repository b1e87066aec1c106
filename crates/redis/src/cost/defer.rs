//! Charges commands to the budget of a log entry, and decides which commands are deferred to a later entry; see
//! `keyspace/steps.rs`.

use bytes::Bytes;

use super::estimate::STEP_NANOS;
use super::{Cost, Meter, skips_expired_fields};
use crate::Rules;
use crate::command::checked;
use crate::keyspace::steps::ENTRY_STEPS;
use crate::keyspace::stream::Stream;
use crate::keyspace::{Keyspace, View};
use crate::reply::Error;
use crate::script::Limits;
use crate::spec::{Args, Spec};

/// Whether an entry without limits may defer this command.
fn is_deferrable(args: &[Bytes]) -> bool {
    let Some(name) = args.first() else { return false };
    name.eq_ignore_ascii_case(b"script")
        || name.eq_ignore_ascii_case(b"hrandfield")
        || is_of_streams(name)
        || Cost::fixed(args) != Some(Cost::default())
}

fn is_of_streams(name: &[u8]) -> bool {
    matches!(name, [b'x' | b'X', ..])
}

/// Whether the reply of a command contains copies of stream entries. Other commands either share the data of their
/// reply with the keys, or already include the copying in their estimate.
pub(crate) fn copies_entries(spec: &Spec) -> bool {
    matches!(
        spec.name,
        "xautoclaim" | "xclaim" | "xinfo" | "xrange" | "xread" | "xreadgroup" | "xrevrange"
    )
}

/// Whether a command may copy or rewrite a large part of a stream. This work is not part of the estimate, and is
/// charged only after the command has run.
fn uses_large_stream(view: &View<'_>, spec: &Spec, args: Args<'_>) -> bool {
    const LARGE_BYTES: usize = 64 * 1024;
    let bytes = |stream: &Stream| {
        if copies_entries(spec) { stream.bytes() } else { stream.groups.record_bytes() }
    };
    let streams = || spec.keys_of(args).into_iter().filter_map(|key| view.get(key).ok().flatten());
    is_of_streams(&args[0]) && streams().map(bytes).sum::<usize>() > LARGE_BYTES
}

/// Whether a command may take long with the current keys. `estimated_steps` is its estimate.
fn may_take_long(view: &View<'_>, spec: &Spec, args: Args<'_>, estimated_steps: u64) -> bool {
    let has_expired_fields =
        || view.fields(&args[1]).ok().flatten().is_some_and(|it| it.check_nanos_max() > 0);
    estimated_steps > 0 && Cost::fixed(args) != Some(Cost::default())
        || uses_large_stream(view, spec, args)
        || skips_expired_fields(spec) && has_expired_fields()
}

impl Keyspace {
    /// Whether `commands`, which have to be executed together, are deferred to a later log entry. Each is paired with
    /// its database number. An entry with limits tries them instead; see [`Keyspace::take_deferral`].
    pub fn defers<'c>(&self, commands: impl IntoIterator<Item = (usize, &'c [Bytes])>) -> bool {
        if self.entry_steps() < ENTRY_STEPS || self.limits.is_some() {
            return false;
        }
        let mut steps = self.command_steps();
        let commands = commands.into_iter().enumerate();
        commands.filter(|(_, (_, args))| is_deferrable(args)).any(|(position, (number, args))| {
            let Ok(spec) = checked(args) else { return false };
            let view = self.view_at_entry(number);
            let more = view.entry_steps(spec, args);
            steps = steps.saturating_add(more);
            // Earlier commands of a transaction may change the keys, so their current sizes prove nothing.
            let is_long = || position > 0 || may_take_long(&view, spec, args, more);
            // The entry's budget is used up, so scripts are deferred. Short commands still run. If they were deferred,
            // they might end up behind another long script in the next entry.
            spec.name == "script" || spec.is_script() || steps > ENTRY_STEPS && is_long()
        })
    }

    /// Charges the work that `meter` has recorded beyond the command's estimate.
    pub(crate) fn count_metered(&mut self, meter: Meter) {
        /// The number of meter steps that take as long as one script step.
        const PER_STEP: u64 = 4;
        let steps = meter.unusual_steps() / PER_STEP;
        if steps > 0 {
            self.count_steps(steps, steps);
        }
    }

    /// Charges `nanos` of work that depends on the size of stored data. The first microsecond is not charged, because
    /// every command's estimate covers that much.
    pub(crate) fn count_unestimated(&mut self, nanos: usize) {
        const COVERED_NANOS: usize = 1000;
        let steps = nanos.saturating_sub(COVERED_NANOS) as u64 / STEP_NANOS;
        if steps > 0 && self.rules >= Rules::Level3 {
            self.count_steps(steps, steps);
        }
    }

    /// Charges `bytes` that stay in memory until the end of the log entry. Each byte costs one step. The step limit of
    /// a script or a transaction therefore also caps this memory, at about the maximum size of a reply.
    pub(crate) fn count_kept(&mut self, bytes: usize) {
        self.count_unestimated(bytes * STEP_NANOS as usize);
    }

    /// Charges the estimated cost of a command before it is executed in database `number`.
    ///
    /// # Errors
    /// If the command would take longer than a script may run. The proposing member checks its own limit first, but the
    /// keys may have grown since.
    pub(crate) fn count_command(
        &mut self,
        number: usize,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<(), Error> {
        if self.rules < Rules::Level3 || self.limits.is_some() {
            return Ok(());
        }
        let view = self.view_at_entry(number);
        let steps = view.entry_steps(spec, args);
        if steps == 0 {
            return Ok(());
        }
        // Use the likely cost rather than the worst case, so that nothing is refused merely because a key is large.
        let steps_max = Limits::of(self.rules).steps;
        let is_needed = self.transaction.is_some() || steps > steps_max;
        let likely_micros = if is_needed { view.cost(number, args).micros } else { 0 };
        let likely = likely_micros.saturating_mul(1000 / STEP_NANOS);
        if likely > steps_max {
            self.refuse_transaction(Error::TOO_EXPENSIVE);
            return Err(Error::TOO_EXPENSIVE);
        }
        self.count_steps(steps, likely);
        Ok(())
    }
}
