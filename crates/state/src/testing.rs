//! A state in memory and short forms of commands, for unit tests.
//!
//! A state is at the latest feature level unless a test names another one, and its entries have what a leader at that
//! level gives them: limits and a time of day.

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
use quorate_proto::quorate::operate::{ListChangesRequest, ListWithMessagesResponse};
use quorate_storage::memory::Memory;
use quorate_storage::{Backend, StorageError};

use crate::level::{LATEST, Level, V0_4, V0_5, V0_6};
use crate::{
    Applied, ApplyOptions, ChangeList, CommittedEntry, CompactStep, Limits, Options, Position,
    SnapshotReader, SnapshotWriter, State,
};

pub(crate) const OPTIONS: Options = Options { value_cache_bytes: 1 << 20 };

/// Limits that no test reaches by accident.
const AMPLE: Limits = Limits {
    steps: 1_500_000_000,
    scratch_bytes: 1 << 30,
    memory_bytes: 0,
    disk_bytes: 1 << 40,
    disk_reserve_bytes: 1 << 20,
    etcd_bytes: 1 << 30,
    etcd_with_history_bytes: 1 << 30,
    redis_bytes: 1 << 30,
    zookeeper_bytes: 1 << 30,
    dynamodb_bytes: 1 << 30,
    reserve_bytes: 64 << 10,
};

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

pub(crate) fn because(message: &str, command: Command) -> Command {
    Command { message: message.to_owned(), ..command }
}

pub(crate) fn own(body: Body) -> Command {
    Command { is_own: true, ..body.into() }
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

    /// A state at the latest level in `backend`, which is empty. Its next entry has the index 1.
    pub(crate) fn latest_in(backend: Arc<dyn Backend>, options: Options) -> State {
        let mut state = State::open(backend, options).unwrap();
        let raise = RaiseLevel { level: LATEST.0, incarnation: 7, ..Default::default() };
        state.run_entry(Position::default(), 0, [&own(Body::RaiseLevel(raise))]).unwrap();
        state
    }

    /// The next entry, as a leader at the state's level proposes it. `unix_ms` is both the cluster's clock and the time
    /// of day.
    pub(crate) fn next_entry<C>(&self, unix_ms: u64, commands: C) -> CommittedEntry<C> {
        let level = self.level();
        let etcd_with_history_bytes = if level >= V0_6 { AMPLE.etcd_with_history_bytes } else { 0 };
        CommittedEntry {
            at: self.next_position(),
            payload: Bytes::new(),
            time_unix_ms: unix_ms,
            time_of_day_ms: if level >= V0_4 { unix_ms.max(1) } else { 0 },
            limits: (level >= V0_5).then_some(Limits { etcd_with_history_bytes, ..AMPLE }),
            commands,
        }
    }

    pub(crate) fn next_position(&self) -> Position {
        Position { index: self.applied().map_or(1, |at| at.index + 1), term: 1, leader: 1 }
    }

    /// Applies [`State::next_entry`] at `at`, and awaits all results.
    pub(crate) fn run_entry<'c>(
        &mut self,
        at: Position,
        time_unix_ms: u64,
        commands: impl IntoIterator<Item = &'c Command>,
    ) -> Result<Vec<Applied>, StorageError> {
        let commands = commands.into_iter().map(|command| (command, true));
        let entry = CommittedEntry { at, ..self.next_entry(time_unix_ms, commands) };
        self.apply(entry, ApplyOptions::default())
    }

    /// Applies [`State::next_entry`], and awaits all results.
    pub(crate) fn run_at(&mut self, unix_ms: u64, commands: &[Command]) -> Vec<Applied> {
        self.run_entry(self.next_position(), unix_ms, commands).unwrap()
    }

    /// Like [`State::run_at`], for an entry with `limits`.
    pub(crate) fn run_within(
        &mut self,
        limits: Limits,
        unix_ms: u64,
        commands: &[Command],
    ) -> Vec<Applied> {
        let entry = self.next_entry(unix_ms, commands.iter().map(|command| (command, true)));
        let entry = CommittedEntry { limits: Some(limits), ..entry };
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

    pub(crate) fn list(&self, request: &ListChangesRequest) -> ListWithMessagesResponse {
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
