//! Charges and defers commands by their estimates, in log entries without limits.
//!
//! From feature level 4 on, every entry with commands of clients has limits, and their work is measured instead.
//!
//! **Invariant:** no amount here changes. Logs and backups of earlier levels must replay with the same results.

use bytes::Bytes;

use super::charge::copies_entries;
use super::estimate::STEP_NANOS;
use super::{TimeEstimate, skips_expired_fields};
use crate::Rules;
use crate::command::checked;
use crate::keyspace::entry::Text;
use crate::keyspace::steps::DEFERRAL_STEPS;
use crate::keyspace::stream::Stream;
use crate::keyspace::{Keyspace, View};
use crate::reply::Error;
use crate::script::ScriptLimits;
use crate::spec::{Args, Spec, Unit, flag};

/// Whether an entry without limits may defer this command.
fn is_deferrable(args: &[Bytes]) -> bool {
    let Some(name) = args.first() else { return false };
    name.eq_ignore_ascii_case(b"script")
        || name.eq_ignore_ascii_case(b"hrandfield")
        || is_of_streams(name)
        || TimeEstimate::fixed(args) != Some(TimeEstimate::default())
}

fn is_of_streams(name: &[u8]) -> bool {
    matches!(name, [b'x' | b'X', ..])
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
    estimated_steps > 0 && TimeEstimate::fixed(args) != Some(TimeEstimate::default())
        || uses_large_stream(view, spec, args)
        || skips_expired_fields(spec) && has_expired_fields()
}

impl Keyspace {
    /// Whether `commands`, which have to be executed together, are deferred to a later log entry. Each is paired with
    /// its database number. An entry with limits tries them instead; see [`Keyspace::take_deferral`].
    pub fn defers<'c>(&self, commands: impl IntoIterator<Item = (usize, &'c [Bytes])>) -> bool {
        if self.entry_steps() < DEFERRAL_STEPS || self.limits.is_some() {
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
            spec.name == "script" || spec.is_script() || steps > DEFERRAL_STEPS && is_long()
        })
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
        let steps_max = ScriptLimits::of(self.rules).steps;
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

impl View<'_> {
    /// The steps that a script is charged for a command, excluding the steps for the arguments and the reply.
    pub(crate) fn steps(&self, spec: &Spec, args: Args<'_>) -> u64 {
        if self.space.limits.is_some() {
            return 0;
        }
        if self.space.rules < Rules::Level2 {
            return self.steps_at_level_1(spec, args);
        }
        match spec.unit {
            Unit::Returned(_) => 0,
            Unit::Read(_) if !spec.is(flag::WRITE) => 0,
            unit => self.nanos(unit, spec, args) / STEP_NANOS,
        }
    }

    /// The steps that a command is charged against the budget of its log entry. Scripts are not included, because they
    /// count their own steps as they run.
    fn entry_steps(&self, spec: &Spec, args: Args<'_>) -> u64 {
        self.nanos(spec.unit, spec, args) / STEP_NANOS
    }

    /// Computes [`View::steps`] the way release 0.2.0 does, so that a script is aborted at the same step on old and new
    /// members.
    fn steps_at_level_1(&self, spec: &Spec, args: Args<'_>) -> u64 {
        const WHOLE: &[&str] = &[
            "sort",
            "sinter",
            "sunion",
            "sdiff",
            "sintercard",
            "sinterstore",
            "sunionstore",
            "sdiffstore",
            "zunion",
            "zinter",
            "zdiff",
            "zunionstore",
            "zinterstore",
            "zdiffstore",
            "lrem",
            "linsert",
            "lpos",
            "copy",
            "georadius",
            "georadius_ro",
            "georadiusbymember",
            "georadiusbymember_ro",
            "geosearch",
            "geosearchstore",
        ];
        // The cost of reading and writing all registers, regardless of how many are used.
        const SKETCH_STEPS: u64 = 2000;
        let count = |key: &&Bytes| self.entry(key).map_or(0, |entry| entry.len() as u64);
        match spec.name {
            "keys" | "flushdb" | "flushall" => self.database().table.len() as u64 / 4,
            // A string that readers still share is copied before it is changed.
            "append" | "setrange" | "setbit" | "bitfield" => {
                let text = args.get(1).and_then(|key| self.string(key).ok().flatten());
                match text {
                    // Chunked strings are changed in place.
                    None | Some(Text::Chunked(_)) => 0,
                    Some(text) => text.len() as u64 / 64,
                }
            }
            "xpending" | "xautoclaim" | "xinfo" => {
                let keys = spec.keys_at(self.space.rules, args).into_iter();
                let streams = keys.filter_map(|key| self.get::<Stream>(key).ok().flatten());
                streams.map(|stream| stream.groups.pending() as u64).sum::<u64>() * 8
            }
            "pfadd" | "pfcount" | "pfmerge" => SKETCH_STEPS * args.len() as u64,
            name if WHOLE.contains(&name) => {
                spec.keys_at(self.space.rules, args).iter().map(count).sum::<u64>() * 8
            }
            _ => 0,
        }
    }
}
