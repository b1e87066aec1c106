//! The event `keymiss`, which a command publishes for each key that it reads and does not find.
//!
//! A command in the log publishes the event on every member. A local read publishes it only on the member that executes
//! it.

use bytes::Bytes;

use super::View;
use super::events::{Notice, class};
use crate::command::{self, Args, Run, Spec};
use crate::commands::is;

/// The keys that a command looks up for reading, as in Redis.
fn read_keys<'a>(spec: &Spec, args: Args<'a>) -> Vec<&'a Bytes> {
    let keys = spec.keys_of(args);
    if let Some([sources, _]) = command::sources_and_targets(spec.name, &keys)
        && spec.name != "pfmerge"
    {
        return sources.to_vec();
    }
    let has = |options: Args<'_>, word: &str| options.iter().any(|option| is(option, word));
    let reads = match spec.name {
        "memory" | "object" => false,
        "getdel" | "getex" | "getset" | "pfmerge" => true,
        "xack" | "xautoclaim" | "xclaim" | "xreadgroup" => true,
        "set" => has(&args[3..], "GET"),
        "bitfield" => !has(&args[2..], "SET") && !has(&args[2..], "INCRBY"),
        _ => matches!(spec.run, Run::Read(_)),
    };
    if reads { keys } else { Vec::new() }
}

impl View<'_> {
    /// The `keymiss` events of a command that is about to be executed. Empty unless clients have enabled them.
    pub(crate) fn misses_of(&self, spec: &Spec, args: Args<'_>) -> Vec<Notice> {
        if self.space.events & class::MISSED == 0 {
            return Vec::new();
        }
        let missing = read_keys(spec, args).into_iter().filter(|key| self.entry(key).is_none());
        missing
            .flat_map(|key| self.space.notification(self.number, class::MISSED, "keymiss", key))
            .collect()
    }

    /// As `misses_of`, for a read in database `number`.
    pub fn misses(&self, number: usize, arguments: &[Bytes]) -> Vec<Notice> {
        if self.space.events & class::MISSED == 0 {
            return Vec::new();
        }
        let spec = command::checked(arguments).ok();
        spec.map_or(Vec::new(), |spec| self.of(number).misses_of(spec, arguments))
    }
}
