//! Splits a command that removes or returns many elements into several short ones.
//!
//! Members apply a log entry as a whole. Each part of a split command gets its own entry, so that other clients are
//! served between the parts. Those clients may change the key in the meantime. Each part is therefore built to remove
//! only elements that the original command would also remove if it ran at that moment.
//!
//! A split write is not atomic, so a write is split only if it does not [fit one entry](View::fits_entry).

use std::collections::VecDeque;

use bytes::Bytes;

use crate::command::find;
use crate::commands;
use crate::commands::args::count_of;
use crate::cost::STEP_NANOS;
use crate::keyspace::View;
use crate::keyspace::list::List;
use crate::number::integer;
use crate::reply::{Error, Replies, Reply};
use crate::rules::Rules;
use crate::script::ScriptLimits;
use crate::spec::{Args, Spec, Unit, flag};

/// The number of elements that one part removes or returns. Such a part takes a few milliseconds.
const PART_ELEMENTS: usize = 5000;

/// Every part repeats the arguments of the command in the log. A part has at least one element for this many bytes of
/// them, or a key or consumer name of 64 MiB would turn one command into gigabytes of log entries.
const ARGUMENT_BYTES_PER_ELEMENT: usize = 512;

/// What a command does with its elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// Removes and returns them.
    Pops,
    /// As `Pops`, for the first key that is not empty. The reply begins with that key.
    PopsFromFirst,
    /// Returns them.
    Reads,
    /// Removes and counts them.
    Removes,
}

/// A command that is split into parts, and the combined reply of the parts executed so far.
#[derive(Debug)]
pub struct Split {
    parts: VecDeque<Vec<Bytes>>,
    /// The number of parts that have succeeded.
    executed: usize,
    effect: Effect,
    reply: Option<Reply>,
    bytes: usize,
}

/// Whether [`View::split`] may split a command, according to its arguments alone.
pub fn may_split(args: Args<'_>) -> bool {
    long_effect(args).is_some()
}

/// The effect of a command that may be long enough to be split.
fn long_effect(args: Args<'_>) -> Option<(&'static Spec, Effect)> {
    let (spec, _) = find(args.first()?).filter(|(spec, _)| spec.takes(args.len()))?;
    let count = || count_of(spec.name, args).unwrap_or(0);
    let (effect, is_long) = match spec.unit {
        Unit::Popped(_) if spec.movable.is_some() => {
            (Effect::PopsFromFirst, count() > PART_ELEMENTS as i64)
        }
        Unit::Popped(_) => (Effect::Pops, args.len() == 3 && count() > PART_ELEMENTS as i64),
        // Split only if the count is negative and in the valid range. A positive count requests distinct elements, but
        // separate parts could return the same element.
        Unit::Chosen(_) => {
            let long = -commands::REPEATING_COUNT_MAX..-(PART_ELEMENTS as i64);
            (Effect::Reads, long.contains(&count()))
        }
        Unit::Read(_) if spec.is(flag::WRITE) => {
            (Effect::Pops, commands::read_max(args) > PART_ELEMENTS as u64)
        }
        // A command that also adds an element, such as XADD, cannot be repeated.
        Unit::Removed(_) if !spec.is(flag::DENYOOM) => {
            (Effect::Removes, !commands::trims_few(spec.name, args))
        }

        _ => return None,
    };
    is_long.then_some((spec, effect))
}

impl View<'_> {
    /// Whether a write that [may be split](may_split) can run whole in a log entry that may take `micros_max`.
    pub fn fits_entry(&self, args: Args<'_>, micros_max: u64) -> bool {
        let Some((spec, effect)) = long_effect(args) else { return true };
        // `apply` has a limit of its own, which matters if the election timeout is very long.
        let nanos_max = (micros_max * 1000).min(ScriptLimits::of(Rules::Level3).steps * STEP_NANOS);
        let nanos = self.read_nanos_max(args);
        // The memory for the reply and for undoing grows with the elements, like the time.
        let bytes = match (effect, spec.unit) {
            (_, Unit::Read(_)) => nanos * 2 / 3,
            (Effect::Removes, _) => nanos / 5,
            _ => nanos / 4,
        };
        nanos <= nanos_max
            && self.room.get().is_none_or(|room| bytes <= room.bytes)
            && (effect == Effect::Removes || self.reply_fits(spec, args))
    }

    /// Whether the reply of a pop certainly fits. An oversized one is replaced by an error, which loses the elements.
    /// Their average size does not tell, because the largest ones may come first.
    fn reply_fits(&self, spec: &Spec, args: Args<'_>) -> bool {
        // Leave room for the reply's framing, and for writes that are applied before the pop.
        const BYTES_MAX: usize = Replies::REPLY_BYTES_MAX / 2;
        let bytes = |key: &Bytes| {
            let all = self.entry(key)?.bytes();
            match (self.get::<List>(key), count_of(spec.name, args)) {
                (Ok(Some(list)), Some(count)) if all > BYTES_MAX => {
                    let count = count.unsigned_abs() as usize;
                    let sizes = || list.iter().map(|element| element.len());
                    Some(usize::max(sizes().take(count).sum(), sizes().rev().take(count).sum()))
                }
                _ => Some(all),
            }
        };
        let keys_max = if spec.name == "xreadgroup" { usize::MAX } else { 1 };
        spec.keys_of(args).into_iter().filter_map(bytes).take(keys_max).sum::<usize>() <= BYTES_MAX
    }

    /// Splits a long command; `None` if it is short, or has to be executed as a whole.
    pub fn split(&self, args: Args<'_>) -> Option<Split> {
        let (spec, effect) = long_effect(args)?;
        let part_len = part_elements(args);
        let parts = match (effect, spec.name) {
            (_, "xreadgroup") => {
                let (args, count_at, counts) = commands::counted_read(self, args)?;
                counted_parts(&args, count_at, counts[0], counts[1])
            }
            (_, "xtrim") => commands::stream_trims(self, args, part_len)?,
            (_, "ltrim") => commands::list_trims(self, args, part_len)?,
            (Effect::Removes, name) => commands::removals(self, name, args, part_len)?,
            (_, name) => {
                let keys = spec.keys_of(args);
                let (key, entry) = keys.iter().find_map(|key| Some((*key, self.entry(key)?)))?;
                let count = usize::try_from(count_of(name, args)?.unsigned_abs()).ok()?;
                match effect {
                    Effect::PopsFromFirst => {
                        let timeout = &args[..if name.starts_with('b') { 2 } else { 1 }];
                        // Split only if the arguments are exactly `numkeys key... direction COUNT count`. Anything else
                        // makes the command fail, even a `numkeys` written as 01.
                        let key_count = integer(&args[timeout.len()]).ok();
                        if args.len() != timeout.len() + keys.len() + 4
                            || key_count != Some(keys.len() as i64)
                        {
                            return None;
                        }
                        let end = &args[args.len() - 3..];
                        let args =
                            [timeout, &[Bytes::from_static(b"1"), key.clone()], end].concat();
                        counted_parts(&args, args.len() - 1, count, entry.len())
                    }
                    Effect::Reads => counted_parts(args, 2, count, count),
                    _ => counted_parts(args, 2, count, entry.len()),
                }
            }
        };
        let parts = VecDeque::from(parts);
        (parts.len() > 1).then_some(Split { parts, executed: 0, effect, reply: None, bytes: 0 })
    }
}

/// The number of elements in a part that has the arguments `args`.
fn part_elements(args: Args<'_>) -> usize {
    let bytes: usize = args.iter().map(Bytes::len).sum();
    PART_ELEMENTS.max(bytes / ARGUMENT_BYTES_PER_ELEMENT)
}

/// Splits a command whose argument at `count_at` requests `count` elements. `existing` is the number of elements that
/// exist when the command is split. The last part requests all that is left of `count`, even if fewer elements exist
/// now, because more may have been added by the time it runs.
fn counted_parts(
    args: Args<'_>,
    count_at: usize,
    count: usize,
    existing: usize,
) -> Vec<Vec<Bytes>> {
    let sign = if args[count_at].starts_with(b"-") { "-" } else { "" };
    let existing = existing.min(count);
    let part_len = part_elements(args);
    let part = |done: usize| {
        let is_last = done + part_len >= existing;
        let mut part = args.to_vec();
        part[count_at] = format!("{sign}{}", if is_last { count - done } else { part_len }).into();
        part
    };
    (0..existing).step_by(part_len).map(part).collect()
}

impl Split {
    /// The next part to execute.
    pub fn next_part(&mut self) -> Option<Vec<Bytes>> {
        self.parts.pop_front()
    }

    /// Merges the reply of one part into the combined reply. After an error, or once the key is gone, the remaining
    /// parts are not executed.
    pub fn add(&mut self, mut reply: Reply) {
        // Drop the calls recorded for this part, because SLOWLOG records the whole command instead.
        reply.take_calls();
        self.bytes += reply.bytes();
        let is_read = self.effect == Effect::Reads;
        let is_too_large = self.bytes > Replies::REPLY_BYTES_MAX;
        match reply {
            Reply::Error(cause) if self.has_begun() && !is_read => {
                self.end_with(Reply::Error(self.interrupted(&cause.0, false)));
            }
            Reply::Error(_) => self.end_with(reply),
            _ if is_read && is_too_large => self.end_with(Reply::too_large()),
            // The key was deleted. A read returns either as many elements as were requested, or none.
            Reply::Array(ref all) | Reply::Pairs(ref all) if is_read && all.is_empty() => {
                self.end_with(reply);
            }
            // Other clients have taken the remaining elements.
            Reply::Null | Reply::NullArray if self.has_begun() => self.parts.clear(),
            Reply::Null | Reply::NullArray => self.end_with(reply),
            _ => {
                self.executed += 1;
                match &mut self.reply {
                    Some(all) => merge(self.effect, all, reply),
                    None => self.reply = Some(reply),
                }
                // Leave the elements that the reply has no room for in the key.
                if is_too_large {
                    self.parts.clear();
                }
            }
        }
    }

    /// Stops the reply from growing. A pop leaves the remaining elements in their key, and a read fails with `error`.
    pub fn stop_growing(&mut self, error: Error) {
        match self.effect {
            Effect::Reads if !self.parts.is_empty() => self.end_with(Reply::Error(error)),
            Effect::Pops | Effect::PopsFromFirst => self.parts.clear(),
            Effect::Reads | Effect::Removes => {}
        }
    }

    fn end_with(&mut self, reply: Reply) {
        self.parts.clear();
        self.reply = Some(reply);
    }

    /// Whether a part was executed.
    pub fn has_begun(&self) -> bool {
        self.executed > 0
    }

    /// The combined reply.
    pub fn into_reply(self) -> Option<Reply> {
        self.reply
    }

    /// The error of a write whose current part has failed because of `cause`. `is_unknown` means that the part may
    /// still take effect. The code is always ERR, because clients repeat a command after codes such as TRYAGAIN.
    pub fn interrupted(&self, cause: &str, is_unknown: bool) -> Error {
        let executed = self.executed;
        let total = executed + 1 + self.parts.len();
        let was = if executed == 0 { "may have been" } else { "was" };
        let next =
            if is_unknown { "the outcome of the next is unknown" } else { "the next failed" };
        Error::from(format!(
            "ERR the command {was} partially executed: {executed} of {total} steps took effect, and {next}: {cause}"
        ))
    }
}

/// Appends `more`, the reply to the next part.
fn merge(effect: Effect, all: &mut Reply, more: Reply) {
    match (all, more) {
        (Reply::Integer(all), Reply::Integer(more)) => *all += more,
        (Reply::Array(all), Reply::Array(more)) if effect == Effect::PopsFromFirst => {
            if let [_, Reply::Array(all)] = &mut all[..] {
                all.extend(more.into_iter().skip(1).flat_map(elements));
            }
        }
        (Reply::Named(all), Reply::Named(more)) => merge_streams(all, more),
        (Reply::Array(all), Reply::Array(more))
        | (Reply::Set(all), Reply::Set(more))
        | (Reply::Pairs(all), Reply::Pairs(more)) => all.extend(more),
        _ => {}
    }
}

fn elements(reply: Reply) -> Vec<Reply> {
    if let Reply::Array(elements) = reply { elements } else { Vec::new() }
}

/// Appends the entries of each stream in `more` to the entries of the same stream in `all`.
fn merge_streams(all: &mut Vec<Reply>, more: Vec<Reply>) {
    let mut more = more.into_iter();
    while let (Some(name), Some(entries)) = (more.next(), more.next()) {
        let known = all.iter().step_by(2).position(|it| *it == name);
        match known.and_then(|at| all.get_mut(2 * at + 1)) {
            Some(Reply::Array(known)) => known.extend(elements(entries)),
            _ => all.extend([name, entries]),
        }
    }
}
