//! A state in memory and short forms of commands, for unit tests.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, CompactionRequest, DeleteRangeRequest, PutRequest,
};
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{AuthChange, Command, RaiseLevel};
use quorate_proto::quorate::operate::{ListChangesRequest, ListChangesResponse};
use quorate_storage::StorageError;
use quorate_storage::memory::Memory;

use crate::level::{LATEST, Level};
use crate::{
    Applied, ApplyOptions, ChangeList, CommittedEntry, CompactStep, Limits, Options, Position,
    SnapshotReader, SnapshotWriter, State,
};

pub(crate) const OPTIONS: Options = Options { value_cache_bytes: 1 << 20 };

pub(crate) fn put(key: &str, value: &str) -> Command {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    Body::Put(PutRequest { key, value, ..PutRequest::default() }).into()
}

pub(crate) fn delete(key: &str) -> Command {
    Body::DeleteRange(DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() })
        .into()
}

pub(crate) fn by(user: &str, command: Command) -> Command {
    Command { user: user.to_owned(), ..command }
}

pub(crate) fn own(body: Body) -> Command {
    Command { is_own: true, ..body.into() }
}

/// An entry without limits and without a time of day.
pub(crate) fn plain_entry<C>(at: Position, time_unix_ms: u64, commands: C) -> CommittedEntry<C> {
    CommittedEntry {
        at,
        payload: Bytes::new(),
        time_unix_ms,
        time_of_day_ms: 0,
        limits: None,
        commands,
    }
}

impl State {
    pub(crate) fn at_level(level: Level) -> State {
        let mut state = State::open(Arc::new(Memory::new()), OPTIONS).unwrap();
        state.run(own(Body::RaiseLevel(RaiseLevel { level: level.0, ..Default::default() })));
        state
    }

    pub(crate) fn latest() -> State {
        State::at_level(LATEST)
    }

    pub(crate) fn next_position(&self) -> Position {
        Position { index: self.applied().map_or(1, |at| at.index + 1), term: 1, leader: 1 }
    }

    /// Applies a [`plain_entry`], and awaits all results.
    pub(crate) fn run_entry<'c>(
        &mut self,
        at: Position,
        time_unix_ms: u64,
        commands: impl IntoIterator<Item = &'c Command>,
    ) -> Result<Vec<Applied>, StorageError> {
        let commands = commands.into_iter().map(|command| (command, true));
        self.apply(plain_entry(at, time_unix_ms, commands), ApplyOptions::default())
    }

    /// Applies an entry with `unix_ms` as both the cluster's clock and the time of day.
    pub(crate) fn run_at(&mut self, unix_ms: u64, commands: &[Command]) -> Vec<Applied> {
        self.run_within(None, unix_ms, commands)
    }

    /// Like [`State::run_at`], for an entry with `limits`.
    pub(crate) fn run_within(
        &mut self,
        limits: Option<Limits>,
        unix_ms: u64,
        commands: &[Command],
    ) -> Vec<Applied> {
        let entry = CommittedEntry {
            at: self.next_position(),
            payload: Bytes::new(),
            time_unix_ms: unix_ms,
            time_of_day_ms: unix_ms,
            limits,
            commands: commands.iter().map(|command| (command, true)),
        };
        self.apply(entry, ApplyOptions::default()).unwrap()
    }

    pub(crate) fn run(&mut self, command: Command) -> Applied {
        self.run_at(self.time_unix_ms().max(1), &[command]).remove(0)
    }

    /// Compacts the history without deleting it yet.
    pub(crate) fn request_compaction(&mut self, revision: i64) {
        self.run(own(Body::Compact(CompactionRequest { revision, physical: false })))
            .outcome
            .unwrap();
    }

    pub(crate) fn finish_compaction(&mut self, keys_max: usize) {
        while self.compact_step(keys_max).unwrap() == CompactStep::More {}
    }

    pub(crate) fn change_access(&mut self, change: Change) {
        self.run(own(Body::Auth(AuthChange { change: Some(change) }))).outcome.unwrap();
    }

    /// Enables authentication. Adds the user root, and adds `user` with a role of the same name that has `permissions`.
    pub(crate) fn add_user(&mut self, user: &str, permissions: &[(Type, &str, &str)]) {
        for name in ["root", user].map(str::to_owned) {
            self.change_access(Change::UserAdd(AuthUserAddRequest {
                name: name.clone(),
                ..Default::default()
            }));
            self.change_access(Change::RoleAdd(AuthRoleAddRequest { name: name.clone() }));
            self.change_access(Change::UserGrantRole(AuthUserGrantRoleRequest {
                user: name.clone(),
                role: name,
            }));
        }
        for &(kind, key, range_end) in permissions {
            let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
            let perm = Some(Permission { perm_type: kind.into(), key, range_end });
            let grant = AuthRoleGrantPermissionRequest { name: user.to_owned(), perm };
            self.change_access(Change::RoleGrantPermission(grant));
        }
        self.change_access(Change::Enable(AuthEnableRequest {}));
    }

    pub(crate) fn list(&self, request: &ListChangesRequest) -> ListChangesResponse {
        let mut list = ChangeList::new(self, request);
        while !list.step(self) {}
        list.finish(&**self.backend()).unwrap()
    }

    /// The pairs in the storage whose keys start with `prefix`.
    pub(crate) fn stored(&self, prefix: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut pairs = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            pairs.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        let end = [prefix.as_bytes(), b"\xff"].concat();
        self.backend().scan(prefix.as_bytes(), &end, &mut visit).unwrap();
        pairs
    }

    /// The state after a restart.
    pub(crate) fn reopened(self) -> State {
        State::open(Arc::clone(self.backend()), OPTIONS).unwrap()
    }

    /// The state of a member that has received a snapshot.
    pub(crate) fn copied(&self) -> State {
        let mut reader = SnapshotReader::new(self);
        let copy = Memory::new();
        let mut writer = SnapshotWriter::new(&copy);
        while let Some(chunk) = reader.next_chunk(&**self.backend(), 1000).unwrap() {
            writer.write_chunk(chunk).unwrap();
        }
        writer.finish().unwrap();
        State::open(Arc::new(copy), OPTIONS).unwrap()
    }
}
