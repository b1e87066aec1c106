//! Executes a command that has already been looked up, for a client or for a script.
//!
//! A command publishes a `keymiss` event for each key that it reads but does not find. A command that goes through the
//! log publishes the event on every member. A local read publishes the event only on the member that executes the read.

use bytes::Bytes;

use crate::commands::args::is;
use crate::keyspace::events::{NOTICE_BYTES, Notice, class};
use crate::keyspace::limits::measure;
use crate::keyspace::{View, Work};
use crate::reply::{Answer, Error, Reply};
use crate::spec::{Args, Run, Spec, flag};

impl Work<'_> {
    /// Executes a command called by a script. The number of arguments must already have been checked. If
    /// `is_out_of_memory` is set, commands that need memory are refused.
    pub(crate) fn call_within(
        &mut self,
        spec: &Spec,
        args: Args<'_>,
        is_out_of_memory: bool,
    ) -> Reply {
        self.space.is_out_of_memory = is_out_of_memory;
        self.space.is_in_script = true;
        let answer = self.run(spec, args);
        self.space.is_in_script = false;
        answer.into()
    }

    /// Executes a command whose number of arguments has been checked, and publishes its `keymiss` events.
    pub(crate) fn run(&mut self, spec: &Spec, args: Args<'_>) -> Answer {
        if spec.is(flag::DENYOOM) && self.space.is_out_of_memory {
            return Err(Error::OUT_OF_MEMORY);
        }
        let Some(limit) = self.space.task_room().filter(|_| !spec.is_script()) else {
            return self.dispatch(spec, args);
        };
        let measured = measure(self.space.prices(), limit, args, || self.dispatch(spec, args));
        self.space.count_measured(spec, &measured, limit);
        measured.result
    }

    fn dispatch(&mut self, spec: &Spec, args: Args<'_>) -> Answer {
        let misses = self.view().misses_of(spec, args);
        let misses_at = self.space.notices.len();
        let answer = match spec.run {
            Run::Read(run) => {
                let view = self.view();
                let answer = run(&view, args);
                self.space.count_metered(view.meter.get());
                self.random();
                if self.space.accesses.tracker.tracks_reads {
                    let (accesses, number) = (&mut self.space.accesses, self.number);
                    spec.keys_of(args).into_iter().for_each(|key| accesses.read(number, key));
                }
                answer
            }
            Run::Write(run) => run(self, args),
            Run::Session => Err(Error::new("ERR This command is not allowed here")),
        };
        if answer.is_ok() && !misses.is_empty() {
            self.space.missed += misses.len();
            self.space.notices.splice(misses_at..misses_at, misses);
        }
        // Charge for the notices of this command. Skip scripts, because each command within a script has already been
        // charged for its notices.
        if self.space.notices.len() > misses_at && !spec.is_script() {
            let bytes = self.space.notices[misses_at..].iter().map(Notice::bytes).sum();
            self.space.count_kept(bytes);
            self.space.usage.keep(bytes + NOTICE_BYTES * (self.space.notices.len() - misses_at));
        }
        answer
    }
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
}

/// The keys that a command looks up for reading, as in Redis.
fn read_keys<'a>(spec: &Spec, args: Args<'a>) -> Vec<&'a Bytes> {
    let keys = spec.keys_of(args);
    if let Some([sources, _]) = spec.sources_and_targets(&keys)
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
