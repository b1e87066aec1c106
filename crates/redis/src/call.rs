//! Calls commands by their names: the entry points for reads, log entries and transactions.

use bytes::Bytes;

use crate::command::{checked, checked_at, find};
use crate::cost::defer::copies_entries;
use crate::keyspace::events::{Notice, class};
use crate::keyspace::{Keyspace, View, Work};
use crate::reply::{Answer, Error, Reply};
use crate::rules::Rules;
use crate::spec::{Args, Run, Spec, flag};

impl View<'_> {
    /// Executes a read-only command.
    pub fn call(&self, args: Args<'_>) -> Reply {
        let answer = checked(args).and_then(|spec| match spec.run {
            Run::Read(run) => run(self, args),
            Run::Write(_) | Run::Session => Err(Error::new("ERR this command does not only read")),
        });
        answer.into()
    }

    /// Executes a read-only command in another database at the same point in time.
    pub fn call_in(&self, number: usize, arguments: &[Bytes]) -> Reply {
        let there = self.of(number);
        let reply = there.call(arguments);
        self.random.set(there.random.get());
        self.meter.set(there.meter.get());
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
    /// Executes a command. If a script reaches a limit, its changes are rolled back.
    pub fn call(&mut self, args: Args<'_>) -> Reply {
        let answer = checked_at(self.space.rules, args).and_then(|spec| {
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
            answer
        });
        answer.into()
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
        commands: impl IntoIterator<Item = &'c [Bytes]>,
    ) -> Result<(), Error> {
        self.open_transaction(commands.into_iter().any(needs_memory))
    }
}

/// Whether the command can increase memory usage. Always true for EVAL and EVALSHA.
fn needs_memory(args: Args<'_>) -> bool {
    let found = args.first().and_then(|name| find(name));
    found.is_some_and(|(spec, _)| spec.is(flag::DENYOOM) || matches!(spec.name, "eval" | "evalsha"))
}
