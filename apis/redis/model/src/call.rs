//! Calls commands by their names: the entry points for reads, log entries and transactions.

use bytes::Bytes;

use crate::command::{checked, checked_at, find};
use crate::commands::args::is;
use crate::cost::charge::copies_entries;
use crate::keyspace::events::{Notice, class};
use crate::keyspace::limits::{measure, reply_bytes};
use crate::keyspace::task::Exceeded;
use crate::keyspace::{Keyspace, View, Work};
use crate::meter::Reading;
use crate::reply::{Answer, Error, Reply};
use crate::rules::Rules;
use crate::spec::{Args, Run, Spec, Unit, flag};

/// Whether a command may be deferred to a later log entry. If so, the proposing member has to keep a copy in order to
/// propose the command again.
pub fn is_deferrable(args: &[Bytes]) -> bool {
    !args.first().and_then(|name| find(name)).is_some_and(|(spec, _)| is_short(spec, args))
}

/// Whether a call takes little time and memory, whatever its keys contain.
fn is_short(spec: &Spec, args: Args<'_>) -> bool {
    const BYTES_MAX: usize = 4096;
    let hashes_value = |option: &Bytes| is(option, "IFDEQ") || is(option, "IFDNE");
    matches!(spec.unit, Unit::Plain)
        && args.iter().map(|argument| 64 + argument.len()).sum::<usize>() <= BYTES_MAX
        && !args.iter().skip(3).any(hashes_value)
}

impl View<'_> {
    /// Executes a read-only command.
    pub fn call(&self, args: Args<'_>) -> Reply {
        let answer = checked(args).and_then(|spec| match spec.run {
            Run::Read(run) => self.within_limits(args, || run(self, args)),
            Run::Write(_) | Run::Session => Err(Error::new("ERR this command does not only read")),
        });
        answer.into()
    }

    /// Runs `read` within what is left of the view's limits.
    fn within_limits(&self, args: Args<'_>, read: impl FnOnce() -> Answer) -> Answer {
        let Some(room) = self.room.get() else { return read() };
        let mut measured = measure(self.space.prices(), room, args, read);
        if let Some(limit) = Exceeded::of(measured.used, room) {
            measured.result = Err(limit.error("command"));
        }
        self.room.set(Some(Reading {
            nanos: room.nanos.saturating_sub(measured.used.nanos),
            bytes: room.bytes.saturating_sub(reply_bytes(&measured)),
        }));
        measured.result
    }

    /// Executes a read-only command in another database at the same point in time.
    pub fn call_in(&self, number: usize, arguments: &[Bytes]) -> Reply {
        let there = self.of(number);
        let reply = there.call(arguments);
        self.random.set(there.random.get());
        self.meter.set(there.meter.get());
        self.room.set(there.room.get());
        self.is_late.set(self.is_late.get() || there.is_late.get());
        reply
    }

    /// The `keymiss` events of a read in database `number`. Empty unless clients have enabled them.
    pub fn misses(&self, number: usize, arguments: &[Bytes]) -> Vec<Notice> {
        if self.space.events & class::MISSED == 0 {
            return Vec::new();
        }
        let spec = checked(arguments).ok();
        spec.map_or(Vec::new(), |spec| self.of(number).misses_of(spec, arguments))
    }
}

impl Work<'_> {
    /// Executes a command. If it reaches a limit, its changes are undone; see also [`Keyspace::take_deferral`].
    pub fn call(&mut self, args: Args<'_>) -> Reply {
        let answer = checked_at(self.space.rules, args).and_then(|spec| {
            if !self.needs_task(spec, args) {
                return self.call_checked(spec, args);
            }
            self.space.save();
            self.space.begin_task(!is_short(spec, args));
            let answer = self.call_checked(spec, args);
            if let Err(limit) = self.space.end_task() {
                self.space.roll_back();
                return Err(limit.error(if spec.is_script() { "script" } else { "command" }));
            }
            self.space.release();
            answer
        });
        answer.into()
    }

    /// Whether a command could exceed the limits of its entry, and is not part of a transaction's task.
    fn needs_task(&self, spec: &Spec, args: Args<'_>) -> bool {
        if self.space.limits.is_none() || self.space.transaction.is_some() {
            return false;
        }
        if spec.is(flag::DENYOOM) {
            return !(is_short(spec, args) && self.space.is_far_from_limits(0));
        }
        // Without notifications, DEL frees more than it allocates, however many keys it has.
        !(is_short(spec, args) || matches!(spec.unit, Unit::Plain) && self.space.events == 0)
    }

    fn call_checked(&mut self, spec: &Spec, args: Args<'_>) -> Answer {
        self.space.count_command(self.number, spec, args)?;
        if !spec.is_script() || self.space.rules < Rules::Level2 {
            let answer = self.run_with_room(spec, args);
            // Charge the work of building the reply to the log entry's budget. The size limit on replies does not
            // bound this work. Even after a reply has reached that limit, the remaining commands of its transaction
            // still run, and so do the commands of other clients.
            if let Ok(reply) = &answer
                && (self.space.transaction.is_some() || copies_entries(spec))
            {
                self.space.count_unestimated(reply.bytes() / 4);
            }
            return answer;
        }
        self.space.save();
        let answer = self.run_with_room(spec, args);
        if std::mem::take(&mut self.space.is_torn) {
            self.space.roll_back();
        } else {
            self.space.release();
        }
        self.space.usage.keep(
            answer.as_ref().map_or_else(|error| Reply::Error(error.clone()).bytes(), Reply::bytes),
        );
        answer
    }

    /// Evicts keys if a command needs memory, and executes it.
    fn run_with_room(&mut self, spec: &Spec, args: Args<'_>) -> Answer {
        // For a script, keys are evicted only before the script starts. Otherwise a later command of the script could
        // find that a key it has already read is gone.
        if spec.is(flag::DENYOOM) || spec.is_script() {
            self.make_room();
        }
        if self.space.transaction.is_some() {
            self.space.is_out_of_memory &= self.space.is_overfull();
        }
        let answer = self.run(spec, args);
        if spec.is(flag::DENYOOM) && answer == Err(Error::OUT_OF_MEMORY) {
            self.space.refuse_transaction(Error::OUT_OF_MEMORY);
        }
        answer
    }
}

impl Keyspace {
    /// Begins a transaction with these commands. Unless this fails, [`Keyspace::end_transaction`] has to follow.
    ///
    /// # Errors
    /// If one of the commands needs memory, and the memory limit is reached.
    pub fn begin_transaction<'c>(
        &mut self,
        commands: impl IntoIterator<Item = &'c [Bytes], IntoIter: Clone>,
    ) -> Result<(), Error> {
        let mut commands = commands.into_iter();
        self.open_transaction(commands.clone().any(needs_memory), commands.any(is_deferrable))
    }
}

/// Whether the command can increase memory usage. Always true for EVAL and EVALSHA.
fn needs_memory(args: Args<'_>) -> bool {
    let found = args.first().and_then(|name| find(name));
    found.is_some_and(|(spec, _)| spec.is(flag::DENYOOM) || matches!(spec.name, "eval" | "evalsha"))
}
