//! Defines what the execution time of each command depends on, and estimates that time for the current keys.

use bytes::Bytes;

use crate::commands::args::{count_of, is};
use crate::commands::{self, lcs};
use crate::keyspace::View;
use crate::keyspace::entry::{Entry, Text};
use crate::keyspace::hash::Hash;
use crate::keyspace::stream::Stream;
use crate::keyspace::value::Typed as _;
use crate::number::integer;
use crate::rdb;
use crate::spec::{Args, Spec, Unit};

/// The duration of a step of a script.
pub(crate) const STEP_NANOS: u64 = 10;

/// An element that is larger than this counts as several elements.
const ELEMENT_BYTES: u64 = 200;

/// Commands that return or remove at most this many elements are fast, whatever the size of their keys.
pub(super) const FEW_ELEMENTS: u64 = 100;

/// The time to pick one random element when repeats are allowed.
const REPEATED_NANOS: u64 = 1200;

/// The number of elements that a command may remove according to its arguments.
pub(super) fn popped_max(spec: &Spec, args: Args<'_>) -> u64 {
    count_of(spec.name, args).map_or(1, |count| count.try_into().unwrap_or(0))
}

/// The time of a command with the unit `Field(each)`.
pub(super) fn field_nanos(args: Args<'_>, each: u64) -> u64 {
    let count = args.len() as u64;
    if count <= FEW_ELEMENTS { 0 } else { count * each }
}

/// The size of a key in elements. Each deadline of a field counts as an additional element.
fn size(entry: &Entry) -> u64 {
    let deadlines = entry.value().and_then(Hash::of).map_or(0, Hash::expiring_len);
    ((entry.len() + deadlines) as u64).max(entry.bytes() as u64 / ELEMENT_BYTES)
}

impl View<'_> {
    /// The estimated time of a command in nanoseconds, excluding the time for its arguments. The number of arguments
    /// must already have been checked.
    pub(super) fn nanos(&self, unit: Unit, spec: &Spec, args: Args<'_>) -> u64 {
        let keys = || spec.keys_at(self.space.rules, args).into_iter();
        let entries = || keys().filter_map(|key| self.entry(key));
        let elements = || entries().map(size).sum::<u64>();
        let count_at = |at: usize| args.get(at).and_then(|count| integer(count).ok());
        match unit {
            Unit::Arguments | Unit::Plain | Unit::Script => 0,
            Unit::Element(each) | Unit::SomeElements(each) => elements().saturating_mul(each),
            Unit::Returned(each) | Unit::Stored(each) | Unit::Removed(each) => {
                (commands::affected(self, spec.name, args) as u64).saturating_mul(each)
            }
            Unit::Page(each) => {
                let options_at = if spec.name == "scan" { 2 } else { 3 };
                let all = match spec.name {
                    "scan" => self.database().table.len() as u64,
                    _ => elements(),
                };
                // The last COUNT applies.
                let mut options = (options_at..args.len()).step_by(2).rev();
                let count = options.find(|at| is(&args[*at], "COUNT"));
                let count = count.and_then(|at| count_at(at + 1)).unwrap_or(10);
                all.min(count.unsigned_abs()) * each
            }
            Unit::Popped(each) => {
                let count = popped_max(spec, args);
                let len_max = || entries().map(|entry| entry.len() as u64).max().unwrap_or(0);
                (if count <= FEW_ELEMENTS { count } else { count.min(len_max()) }) * each
            }
            Unit::Chosen(each) => match count_at(2) {
                // The count is out of range, so the command fails at once.
                Some(count) if count < -commands::REPEATING_COUNT_MAX => 0,
                Some(count) if count < 0 => count.unsigned_abs().saturating_mul(REPEATED_NANOS),
                Some(count) if count > commands::DRAWN_MAX as i64 => elements() * each,
                _ => 0,
            },
            Unit::Sorted(each) => {
                let is_pattern = |word: &&Bytes| is(word, "BY") || is(word, "GET");
                let patterns = args.iter().skip(2).filter(is_pattern).count() as u64;
                elements().saturating_mul(each * patterns.max(1))
            }
            Unit::Field(each) => field_nanos(args, each),
            Unit::Sketch(each) => keys().len() as u64 * each,
            Unit::Key(each) => self.database().table.len() as u64 * each,
            Unit::Read(_) | Unit::Pending(_) | Unit::Dismissed(_) => {
                self.stream_nanos(unit, spec, args)
            }
            _ => self.text_nanos(unit, spec, args),
        }
    }

    /// [`View::nanos`] for commands on streams.
    fn stream_nanos(&self, unit: Unit, spec: &Spec, args: Args<'_>) -> u64 {
        match unit {
            Unit::Read(each) => (commands::read(self, args) as u64).saturating_mul(each),
            Unit::Pending(each) => {
                let keys = spec.keys_at(self.space.rules, args).into_iter();
                let streams = keys.filter_map(|key| self.get::<Stream>(key).ok().flatten());
                // XINFO STREAM FULL also returns entries.
                let is_full = args.get(3).is_some_and(|option| is(option, "FULL"));
                let entries = |stream: &Stream| if is_full { stream.count() } else { 0 };
                let counts = streams.map(|it| it.groups.pending() + entries(it));
                counts.sum::<usize>() as u64 * each
            }
            Unit::Dismissed(each) => match args.get(1) {
                Some(part) if is(part, "DESTROY") || is(part, "DELCONSUMER") => {
                    self.stream_nanos(Unit::Pending(each), spec, args)
                }
                _ => 0,
            },
            _ => 0,
        }
    }

    /// [`View::nanos`] for commands on strings.
    fn text_nanos(&self, unit: Unit, spec: &Spec, args: Args<'_>) -> u64 {
        let keys = || spec.keys_at(self.space.rules, args).into_iter();
        let texts = || keys().filter_map(|key| self.string(key).ok().flatten());
        let text_bytes = || texts().map(|text| text.len() as u64);
        match unit {
            Unit::KibiByte(each) => text_bytes().sum::<u64>() / 1024 * each,
            Unit::StoredKibiByte { read, stored } => {
                let written = || texts().map(Text::written_bytes);
                // NOT turns the unwritten parts of a string into 1 bits, so these parts have to be stored, too.
                let is_inverted = args.get(1).is_some_and(|operation| is(operation, "NOT"));
                let written = if is_inverted { usize::MAX } else { written().sum() } as u64;
                let longest = text_bytes().max().unwrap_or(0).min(written);
                text_bytes().sum::<u64>() / 1024 * read + longest / 1024 * stored
            }
            Unit::ReturnedKibiByte(each) => {
                commands::returned_bytes(self, args) as u64 / 1024 * each
            }
            Unit::CopiedKibiByte(each) => {
                let copied = texts().filter(|text| !matches!(text, Text::Chunked(_)));
                copied.map(|text| text.len() as u64).sum::<u64>() / 1024 * each
            }
            Unit::Comparison(each) => {
                let lens: Vec<usize> = keys()
                    .map(|key| self.string(key).ok().flatten().map_or(0, Text::len))
                    .collect();
                let words = match lens[..] {
                    [one, other] => lcs::words(one, other),
                    _ => 0,
                };
                // Cap the estimate, because LCS refuses any comparison that would compute more than `WORDS_MAX` words.
                words.min(lcs::WORDS_MAX) as u64 * each
            }
            Unit::Payload => {
                let payload = args.get(3).map_or(&[][..], |payload| payload);
                // A string is only copied, but the elements of other types are inserted one by one.
                let each = if payload.first() == Some(&0) { 3000 } else { 15_000 };
                (rdb::unpacked_bytes(payload, self.space) as u64 / 1024).saturating_mul(each)
            }
            _ => 0,
        }
    }
}
