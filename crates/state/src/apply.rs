//! Applies a log entry: executes its commands in order, and commits their changes in one batch.
//!
//! **Invariant:** the new state depends only on the old state and the entry. [`State::apply`] takes the entry as one
//! value, so that a member, a replay of its log and a restore from a backup cannot differ by omitting a part of it.

use bytes::Bytes;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, Limits, Proposal};
use quorate_storage::StorageError;

use crate::digest::Subject;
use crate::kv::write::{Changes, PendingWrites};
use crate::level::V0_9;
use crate::records::Layout;
use crate::requests::RequestKey;
use crate::stamps::{Author, NewRevision, message_bytes};
use crate::{Applied, Cost, EntryReads, Position, Response, State, command, schema};

/// A log entry with commands, and all else that their effect depends on.
#[derive(Debug)]
pub struct CommittedEntry<Commands> {
    /// The entry's position in the log. It must directly follow [`State::applied`].
    pub at: Position,
    /// The entry's payload in the log, for the digest.
    pub payload: Bytes,
    /// The cluster's clock, by which leases expire. An earlier time than the state's leaves its clock unchanged.
    pub time_unix_ms: u64,
    /// The time of day for the stamps of the entry's revisions. If it is 0, they get no stamps.
    pub time_of_day_ms: u64,
    /// What the commands may use. With `None`, as in all entries below feature level 4, there are no limits.
    pub limits: Option<Limits>,
    /// The commands, each paired with whether a client of this member awaits its result.
    ///
    /// If no client does, the command has the same effect, but its result omits pairs and replies. This saves memory:
    /// an entry has many commands, and each may read the whole store.
    pub commands: Commands,
}

impl<Commands> CommittedEntry<Commands> {
    /// The entry at `at`, whose `payload` decodes to `proposal`. `commands` are those of the proposal's commands that
    /// are to be applied.
    pub fn new(at: Position, payload: Bytes, proposal: &Proposal, commands: Commands) -> Self {
        // Name every field, so that the compiler asks for a new one here.
        let Proposal { time_unix_ms, time_of_day_ms, limits, groups: _ } = *proposal;
        CommittedEntry { at, payload, time_unix_ms, time_of_day_ms, limits, commands }
    }
}

/// How this member applies one entry. No option influences the new state, so members may choose differently.
pub struct ApplyOptions<'a> {
    /// The limit for the pairs in one result. Pairs beyond it are omitted. All results together get a few MiB more.
    pub result_bytes_max: usize,
    /// Where the entry gets the records of pairs that are not cached.
    pub reads: EntryReads,
    /// Called before each command with its index, and before the commit with the number of commands, so that a crash
    /// can be traced to a command or to the commit.
    pub before: &'a dyn Fn(usize),
}

impl Default for ApplyOptions<'_> {
    /// No limit for the results, reads from the storage, and no reports of progress.
    fn default() -> Self {
        ApplyOptions { result_bytes_max: usize::MAX, reads: EntryReads::Direct, before: &|_| {} }
    }
}

impl State {
    /// Applies the commands of `entry` in order, commits them in one batch, and returns the result of each.
    ///
    /// A refused command changes nothing, but its entry counts as applied. After an error the member must stop.
    pub fn apply<'c>(
        &mut self,
        entry: CommittedEntry<impl IntoIterator<Item = (&'c Command, bool)>>,
        options: ApplyOptions<'_>,
    ) -> Result<Vec<Applied>, StorageError> {
        let CommittedEntry { at, payload, time_unix_ms, time_of_day_ms, limits, commands } = entry;
        let ApplyOptions { result_bytes_max, reads, before } = options;
        // The budget depends on the size of the data, so compute it before anything changes.
        self.reset_meter(limits);
        self.advance(at);
        self.time_unix_ms = self.time_unix_ms.max(time_unix_ms);
        self.time_of_day_ms = time_of_day_ms;
        self.result_bytes_max = result_bytes_max;
        self.entry_reads = reads;

        let mut pending = PendingWrites::default();
        pending.digest.add(Subject::Proposal, &payload);
        self.requests.forget_old(self.time_unix_ms, &mut pending.metadata);
        let commands = commands.into_iter();
        let mut applied = Vec::with_capacity(commands.size_hint().0);
        for (number, (command, is_awaited)) in commands.enumerate() {
            before(number);
            pending.omits_pairs = !is_awaited;
            let mut one = self.apply_command(command, &mut pending)?;
            if !is_awaited {
                one.outcome = one.outcome.map(Response::without_reply);
            }
            applied.push(one);
        }
        before(applied.len());
        self.commit(pending)?;
        Ok(applied)
    }

    /// Applies an entry without a proposal, such as the first of a leader's term. Only the position changes.
    pub fn apply_blank(&mut self, at: Position) -> Result<(), StorageError> {
        self.advance(at);
        self.commit(PendingWrites::default())
    }

    /// Applies an entry that changes the membership. `encoded` is opaque to the state. The ids of the members in
    /// `removed` are never used again.
    pub fn apply_membership(
        &mut self,
        at: Position,
        encoded: Bytes,
        removed: &[u64],
    ) -> Result<(), StorageError> {
        self.advance(at);
        self.membership = encoded.clone();
        let mut pending = PendingWrites::default();
        pending.digest.add(Subject::Membership, &encoded);
        pending.metadata.put(schema::MEMBERSHIP, encoded);
        if !removed.is_empty() {
            self.remove_members(removed, &mut pending);
        }
        self.commit(pending)
    }

    pub(crate) fn advance(&mut self, at: Position) {
        match self.applied {
            Some(before) => assert_eq!(at.index, before.index + 1, "entries apply in order"),
            // In openraft, the entry that initializes a cluster has index 0.
            None => assert!(at.index <= 1, "a fresh state begins with the first entry"),
        }
        self.applied = Some(at);
    }

    pub(crate) fn apply_command(
        &mut self,
        command: &Command,
        pending: &mut PendingWrites,
    ) -> Result<Applied, StorageError> {
        let before = self.revision;
        self.begin_metering(command);
        let mut changes = Changes::default();
        let outcome = match RequestKey::of(command) {
            // A command with a request id may repeat one that has already taken effect.
            Some(key) => self.execute_once(key, command, pending, &mut changes)?,
            None => match self.authorize(command) {
                Ok(()) => command::execute(self, command, pending, &mut changes)?,
                Err(refusal) => Err(refusal),
            },
        };
        let is_changed = changes.count > 0;
        // A copy repeats many revisions of its source in one command.
        let is_copied = matches!(command.body, Some(Body::Copy(_)));
        let may_jump = is_copied || matches!(command.body, Some(Body::SkipRevisions(_)));
        let raised = i64::from(is_changed);
        assert!(may_jump || self.revision == before + raised, "a change makes one revision");
        assert!(outcome.is_ok() || !is_changed, "a refused command changes nothing");
        if is_changed && !is_copied && self.time_of_day_ms != 0 {
            self.stamp(command, changes.count, pending);
        }
        let events_omitted = changes.events_omitted;
        let events = changes.events;
        Ok(Applied { outcome, revision: self.revision, events, events_omitted })
    }

    /// Adds the stamp of the revision that `command` has just written with this many `records`.
    fn stamp(&mut self, command: &Command, records: usize, pending: &mut PendingWrites) {
        let message = self.message_of(command);
        if !message.is_empty() {
            let bytes = message_bytes(message.as_bytes());
            self.index.count_message(self.revision, bytes);
            self.meter.record(Cost { disk_bytes: bytes, ..Cost::default() });
        }
        let new = NewRevision {
            revision: self.revision,
            unix_ms: self.time_of_day_ms,
            author: Author::of(command),
            message,
            records,
        };
        self.stamps.add(new, &mut pending.metadata);
    }

    /// Stores the entry's changes together with its position and the digest.
    pub(crate) fn commit(&mut self, mut pending: PendingWrites) -> Result<(), StorageError> {
        self.time_of_day_ms = 0;
        self.reset_meter(None);
        self.entry_reads = EntryReads::Direct;
        self.stamps.finish(&mut pending.metadata);
        self.requests.finish(&mut pending.metadata);
        self.models.finish(&mut pending);
        self.extend_digest(&pending.digest);
        let progress = self.progress().expect("an entry is being applied");
        pending.metadata.put(schema::POSITION, progress.encode());
        if self.level() >= V0_9 {
            self.leaderships.record(progress.position, &mut pending.metadata);
        }
        self.backend.commit(pending.into_batch(Layout::at(self.level())))?;
        // Evict from the cache only after the commit. Until then, the new pairs cannot be read back from the storage.
        self.index.evict();
        Ok(())
    }
}
