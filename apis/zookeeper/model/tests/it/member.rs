//! A member with a storage in memory, and functions that create requests.

use std::collections::{BTreeMap, VecDeque};

use quorate_data_model::{DataModel as _, Loader as _, Meter, Slot, Stored};
use quorate_zookeeper::{
    Acl, Caller, Code, Command, Create, EventKind, Id, Loader, Notice, Outcome, Read, Reply,
    Response, Rules, Stat, Tree, Write, flag, op, permission,
};

/// The bytes that the storage adds to each record.
const KEY_BYTES: usize = 20;

/// A member: its tree and its storage.
#[derive(Default)]
pub(crate) struct Member {
    pub(crate) tree: Tree,
    pub(crate) records: BTreeMap<Slot, Vec<u8>>,
    pub(crate) facts: Vec<u8>,
    /// Outdated records that have not been removed yet.
    pub(crate) outdated: VecDeque<Stored>,
    /// Whether a snapshot is being read.
    pub(crate) is_pinned: bool,
    pub(crate) clock_ms: u64,
    /// The notices of the last entry.
    pub(crate) notices: Vec<Notice>,
}

impl Member {
    /// Applies the commands as one entry of the log.
    pub(crate) fn entry(&mut self, commands: &[Command<'_>]) -> Vec<Outcome> {
        self.tree.begin(self.clock_ms, 7, self.is_pinned || !self.outdated.is_empty());
        let mut bounds = Vec::new();
        let outcomes = commands.iter().map(|command| {
            let encoded = command.encode();
            assert_eq!(Command::decode(&encoded).as_ref(), Some(command));
            let mut meter = Meter::default();
            let outcome = self.tree.apply_within(command, &mut meter).expect("there are no limits");
            bounds.push(match command {
                Command::Write { writes, .. } if !writes.iter().all(Write::may_grow) => 0,
                _ => meter.used().disk_bytes,
            });
            outcome
        });
        let outcomes = outcomes.collect();
        let (journal, notices) = self.tree.finish();
        self.notices = notices;
        // Check the bound on stored bytes here, so that every test covers it. Tombstones do not count.
        let added = journal.added.iter().filter(|(slot, _)| slot.sub == 0);
        let stored: u64 = added.map(|(_, record)| (KEY_BYTES + record.len()) as u64).sum();
        assert!(bounds.contains(&0) || stored <= bounds.iter().sum(), "{stored} bytes, {bounds:?}");
        for (slot, record) in journal.added {
            assert!(self.records.insert(slot, record).is_none(), "{slot:?} is taken");
        }
        self.outdated.extend(journal.removed);
        self.outdated.extend(journal.orphaned);
        if !self.is_pinned {
            self.remove_some(usize::MAX);
        }
        self.facts = self.tree.encode_metadata();
        outcomes
    }

    /// Removes outdated records in their order.
    pub(crate) fn remove_some(&mut self, count_max: usize) {
        let count = count_max.min(self.outdated.len());
        for (slot, len) in self.outdated.drain(..count) {
            let record = self.records.remove(&slot).expect("it was added");
            assert_eq!(record.len(), len as usize);
        }
    }

    /// The member after a restart.
    pub(crate) fn restarted(&self) -> Member {
        let mut loader = Loader::new(&self.facts).expect("the facts are sound");
        for (slot, record) in &self.records {
            assert!(record[0] < 128, "the storage needs the highest bit");
            loader.take(*slot, record).expect("the record is sound");
        }
        let (tree, outdated) = loader.finish().expect("nothing is missing");
        Member {
            tree,
            records: self.records.clone(),
            facts: self.facts.clone(),
            outdated: outdated.into(),
            clock_ms: self.clock_ms,
            ..Member::default()
        }
    }

    /// A new session.
    pub(crate) fn connect(&mut self) -> Caller {
        let command = Command::CreateSession { password: [1; 16], timeout_ms: 10_000 };
        let [Outcome::Connected(grant)] = self.entry(&[command])[..] else { panic!("a session") };
        Caller { session: grant.session, epoch: grant.epoch, ..anonymous() }
    }

    /// The replies to requests in one command.
    pub(crate) fn write_all(
        &mut self,
        caller: &Caller,
        writes: &[Write<'_>],
    ) -> Vec<Reply<'static>> {
        let command = Command::Write { caller: caller.clone(), writes: writes.to_vec() };
        match self.entry(&[command]).remove(0) {
            Outcome::Replies(replies) => replies,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn write(
        &mut self,
        caller: &Caller,
        write: Write<'_>,
    ) -> Result<Response<'static>, Code> {
        self.write_all(caller, &[write]).remove(0).result
    }

    pub(crate) fn stat(&self, path: &str) -> Option<Stat> {
        match self.tree.read(&anonymous(), &Read::Exists { path, watch: false }) {
            Ok(Response::Stat(stat)) => Some(stat),
            _ => None,
        }
    }

    /// The last entry's events, in order.
    pub(crate) fn events(&self) -> Vec<(EventKind, String)> {
        let mut events = Vec::new();
        for notice in &self.notices {
            if let Notice::Changed(change) = notice {
                let both = [Some(change.event()), change.parent_event()];
                events.extend(both.into_iter().flatten().map(|it| (it.kind, it.path.to_owned())));
            }
        }
        events
    }
}

pub(crate) fn anonymous() -> Caller {
    let rules = Rules { allows_ttl: true, bytes_max: Some(1 << 30), ..Rules::default() };
    Caller { ids: vec![Id::new("ip", "127.0.0.1")], rules, ..Caller::default() }
}

pub(crate) fn open_acl() -> Vec<Acl> {
    vec![Acl { permissions: permission::ALL, id: Id::new("world", "anyone") }]
}

pub(crate) fn create_with(path: &str, flags: i32) -> Write<'_> {
    let op = match flags {
        flag::TTL | flag::TTL_SEQUENTIAL => op::CREATE_TTL,
        flag::CONTAINER => op::CREATE_CONTAINER,
        _ => op::CREATE2,
    };
    let ttl_ms = if op == op::CREATE_TTL { 5000 } else { -1 };
    Write::Create(Create { op, path, data: Some(b"data"), acl: open_acl(), flags, ttl_ms })
}

pub(crate) fn create(path: &str) -> Write<'_> {
    create_with(path, flag::PERSISTENT)
}

pub(crate) fn delete(path: &str) -> Write<'_> {
    Write::Delete { path, version: -1 }
}

pub(crate) fn set<'a>(path: &'a str, data: &'a [u8]) -> Write<'a> {
    Write::SetData { path, data: Some(data), version: -1 }
}
