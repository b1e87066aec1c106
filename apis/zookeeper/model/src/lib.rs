//! ZooKeeper's protocol and data model. The tree, sessions and watches form a deterministic state machine that is
//! driven by commands and time.
//!
//! The API is that of ZooKeeper 3.9. The crate has no clock, task or socket: the server decodes frames, writes commands
//! to the log, applies them on every member, and sends the results.
//!
//! ```text
//! frame ─▶ Request ─┬─ Write ─▶ Command ─▶ log ─▶ Tree::apply ─▶ Outcome ─▶ Reply ─▶ frame
//!                   │                               └─ finish ─▶ Notice ─▶ Watches::report ─▶ Event ─▶ frame
//!                   └─ Read ─▶ Tree::read ─▶ Response, Watches::add_for
//! ```
//!
//! ```
//! use quorate_data_model::DataModel as _;
//! use quorate_zookeeper::{Caller, Command, Outcome, Read, Request, Response, Tree};
//!
//! let mut tree = Tree::default();
//! let entry = [
//!     Command::StartTerm { unix_ms: 1_800_000_000_000 },
//!     Command::CreateSession { password: [7; 16], timeout_ms: 30_000 },
//! ];
//! tree.begin(5_000, 0, false);
//! let outcomes = entry.map(|command| tree.apply(&command));
//! let (journal, notices) = tree.finish();
//! let Outcome::Connected(grant) = &outcomes[1] else { panic!("a session") };
//!
//! let caller = Caller { session: grant.session, epoch: grant.epoch, ..Caller::default() };
//! let response = tree.read(&caller, &Read::Exists { path: "/", watch: false });
//! assert!(matches!(response, Ok(Response::Stat(stat)) if stat.num_children == 1));
//! ```
//!
//! # Commands
//!
//! | command | proposed | outcome |
//! |---|---|---|
//! | [`StartTerm`](Command::StartTerm) | by each leader before its first other command | `Done` |
//! | [`StartCompactTerm`](Command::StartCompactTerm) | in its place, from feature level 3 on | `Done` |
//! | [`SetConfig`](Command::SetConfig) | by a member that finds `/zookeeper/config` outdated | `Done` |
//! | [`SetClock`](Command::SetClock) | by the leader when its wall clock has moved against the cluster's | `Done` |
//! | [`CreateSession`](Command::CreateSession) | for a [`ConnectRequest`] without session | `Connected` |
//! | [`MoveSession`](Command::MoveSession) | for a [`ConnectRequest`] with a session | `Connected` or `Refused` |
//! | [`RenewSessions`](Command::RenewSessions) | by each member in bulk, for sessions that sent anything | `Done` |
//! | [`Write`](Command::Write) | for requests of one connection, in order | `Replies` or `Refused` |
//! | [`CloseSession`](Command::CloseSession) | for the request of that name | `Done` or `Refused` |
//! | [`ExpireSession`](Command::ExpireSession) | by the leader for [`Tree::due_sessions`], every tick | `Done` |
//! | [`DeleteIdle`](Command::DeleteIdle) | by the leader for [`Tree::due_nodes`], every minute | `Done` |
//!
//! When a command is applied, the tree checks that it is still valid, for example that a session is still due to
//! expire. So a duplicate or late proposal is harmless. Commands are decoded from the log with [`Command::decode`]. The
//! [`Caller`] of a connection must be created by the server and never taken from the client, because session 0 skips
//! the session check, and the identity `super` skips the ACL check.
//!
//! # Sessions
//!
//! A session has an epoch, which increases each time the client connects. A request carries the epoch of its
//! connection, so the requests of an old connection are refused once a new connection has been accepted. [`Refusal`]
//! describes how a refused connection is closed. The session timeout is measured by the cluster's clock, and restarts
//! with each leader's term.
//!
//! When a session ends, its ephemeral nodes are deleted in the same log entry, all with the same zxid. If the session
//! has more than 4,000 ephemeral nodes, the remaining nodes are deleted in further steps, because applying an entry
//! must not take long. Until its last node is deleted, the session is *closing*. The requests of a closing session are
//! refused. `due_sessions` keeps returning the session, so that the leader proposes the next step. The end of the
//! session is reported with [`Notice::SessionEnded`], and only then is `closeSession` answered.
//!
//! # Order
//!
//! - The notices of a log entry (the changes that it made) are reported to the [`Watches`] before the entry's replies
//!   are sent.
//! - A reply to a read is sent only after all notices up to the reply's zxid have been reported.
//! - A connection has at most one [`Write`](Command::Write) command in flight. A read waits for the writes before it. A
//!   read between two writes may be included in the same command as the writes, which saves a second command.
//! - The client's `last_zxid_seen` is compared with [`Tree::zxid`] after the command that creates or moves the session
//!   has been applied. By then, the leader's `StartTerm` command has been applied too, and has raised the tree's zxid.
//!
//! # Differences from ZooKeeper
//!
//! - Sequence numbers continue past 2^31 - 1; in ZooKeeper, they stop there.
//! - A quota check takes the earlier operations of the same `multi` into account. A quota also counts descendants that
//!   have a quota of their own.
//! - `setWatches` reports no events for nodes that the client may not read.
//! - An ACL has at most 1,000 entries.
//! - The tree has a size limit, [`Rules::bytes_max`]. Writes that exceed it fail with [`Code::QuotaExceeded`].
//! - `getChildren` lists names in order.

mod acl;
mod code;
mod command;
pub mod files;
mod frame;
mod jute;
mod names;
mod notice;
mod path;
mod request;
mod response;
mod tree;
mod watches;
pub mod words;

pub use acl::{Acl, AclList, Id, anyone, permission, permits};
pub use code::Code;
pub use command::{Caller, Command, Rules};
pub use frame::{ConnectRequest, ConnectResponse, PASSWORD_BYTES, Password, frame_len};
pub use names::Children;
pub use notice::{Change, Event, Notice};
pub use request::{Create, Read, Request, RequestHeader, SetWatches, Write, flag, op};
pub use response::{
    EventKind, NOTIFICATION_XID, PING_XID, Reply, Response, Stat, decode_notification,
};
pub use tree::{Config, Figures, Grant, Loader, Outcome, Refusal, SessionInfo, Tree};
pub use watches::{Watch, Watches};
