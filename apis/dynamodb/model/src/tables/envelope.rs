//! The envelope of a command: the limits and the wall clock time that the proposing member attaches to it.
//!
//! Limits and clocks differ between members, so `apply` may use only the values that are in the log. The log entries
//! of release 0.3.0 have no envelope, and are applied as in that release.

use super::settings::Settings;
use crate::codec::{Reader, put_number};

/// The byte that marks the start of an envelope. No command uses this code, so the first byte shows whether there is an
/// envelope.
const ENVELOPE: u8 = 13;
/// To derive a slot from the wall clock, the Unix time in milliseconds is shifted left by this many bits. That allows
/// 65,536 records per millisecond.
const SLOT_TIME_SHIFT: u32 = 16;
/// A wall clock beyond the year 3084 is considered wrong, and is clamped to this value.
const UNIX_MS_MAX: u64 = 1 << 45;
/// Slots at or above this value were derived from a wall clock. A counter that is only incremented per record would
/// take years to get this high.
const TIMED_SLOT_MIN: u64 = 1 << 50;

/// The limits and the wall clock of the member that proposes a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope {
    /// The wall clock time. When the command is applied, the slot for the next record is advanced to match this time.
    /// That keeps streams from reusing sequence numbers after the cluster has lost writes, for example because a backup
    /// was restored.
    pub unix_ms: u64,
    /// The limit for [`Totals::stream_bytes`](super::Totals::stream_bytes). Beyond it, old changes are removed.
    pub stream_bytes_max: u64,
    /// Whether the tables have reached their memory limit. Writes that make items larger are then refused.
    pub is_full: bool,
}

/// The lowest slot of a record that is written at `unix_ms`.
pub(super) fn first_slot_at(unix_ms: u64) -> u64 {
    unix_ms.min(UNIX_MS_MAX) << SLOT_TIME_SHIFT
}

/// An exclusive upper bound of the slots that may have been used by the time `unix_ms`, including the slots of lost
/// writes.
pub(crate) fn used_slots_end(next_slot: u64, unix_ms: u64) -> u64 {
    if next_slot < TIMED_SLOT_MIN { next_slot } else { next_slot.max(first_slot_at(unix_ms)) }
}

impl Envelope {
    /// Appends the envelope and the `settings` of its command. The settings are stored in the envelope because they,
    /// too, are unknown to release 0.3.0.
    pub(super) fn put(&self, settings: &Settings, out: &mut Vec<u8>) {
        out.push(ENVELOPE);
        put_number(out, self.unix_ms);
        put_number(out, self.stream_bytes_max);
        out.push(self.is_full.into());
        settings.put(out);
    }

    /// Reads what [`Envelope::put`] writes, if the command starts with an envelope. Returns `None` if the envelope is
    /// damaged.
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<(Option<Envelope>, Settings)> {
        if reader.rest().first() != Some(&ENVELOPE) {
            return Some((None, Settings::default()));
        }
        reader.byte()?;
        let envelope = Envelope {
            unix_ms: reader.number()?,
            stream_bytes_max: reader.number()?,
            is_full: reader.flag()?,
        };
        Some((Some(envelope), Settings::read(reader)?))
    }

    /// A reader of the command in `encoded`, after its envelope.
    pub(super) fn skip(encoded: &[u8]) -> Option<Reader<'_>> {
        let mut reader = Reader::new(encoded);
        Envelope::read(&mut reader)?;
        Some(reader)
    }
}
