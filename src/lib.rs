//! Quorate: a strongly consistent, replicated key-value store with the APIs of etcd v3, Redis, ZooKeeper and DynamoDB.
//!
//! This is the library behind the server. It is a crate of its own so that tests can use its parts; its interface is
//! not stable. `docs/architecture.md` describes the design.
//!
//! # Map of the code
//!
//! A request passes through the layers from top to bottom. Each layer imports only the layers below it; `tests/tidy.rs`
//! checks this.
//!
//! | layer | contents |
//! |---|---|
//! | [`server`] | starts the threads, and shuts down in order |
//! | [`net`] | listeners, TLS handshakes and client connections |
//! | [`bootstrap`] | start of a member: discovery, data directory, restored backups, takeover from etcd |
//! | [`api`] | protocol front ends: decode, validate, call the member, encode |
//! | [`member`] | what every front end uses: write, read, watch, leases, authentication |
//! | [`raft`] | consensus: openraft with this crate's log, network, state machine and snapshots |
//! | [`watch`] | delivers events to watchers |
//! | [`state`] | crate `state`: the deterministic core, which computes the effect of a log entry |
//! | [`storage`] | crate `storage`: ordered keys on disk |
//! | [`wal`] | crate `wal`: the write-ahead log |
//!
//! All layers use [`config`] (flags), [`data_dir`] (ownership of the data directory), [`identity`] (cluster and member
//! ids), [`level`] (features that all members support), [`limits`], [`logging`], [`memory`] (memory used by clients),
//! [`metrics`], [`release`] (versions), [`tasks`] (threads and tasks), [`clock`], [`tls`] and [`pb`] (protobuf
//! messages). Further crates: `redis`, `zookeeper` and `dynamodb` (data and commands of these stores), `data-model`
//! (their interface to the state), `etcd-files` (etcd's file formats), `space` (disk space accounting), `dns-srv` (DNS
//! SRV records), `os` (system calls that differ), `client` (the Rust client) and `ctl` (`quoratectl`).
//!
//! # The path of a Put
//!
//! ```text
//!  worker thread   net     Services::handle             HTTP/2 request
//!                  api     Api::call → Api::put         decode, authenticate, validate
//!                  member  Writes::propose              queue the command
//!  raft thread             Proposer::run                combine all queued commands into one entry
//!                  raft    Node::write → openraft       (a follower sends them to the leader: Node::forward)
//!                            ├─ LogStore → wal          write and flush the local log
//!                            └─ Network                 replicate to the other members
//!                          … committed: flushed by a majority, this member included …
//!                          StateMachine::apply
//!                  state     State::apply               change keys, storage and watchers; compute results
//!                  member  Proposer::complete           match the results to waiting requests
//!                          Worker::send                 one message per worker thread
//!  worker thread   api     encode::response             response and trailers
//!                  net     CorkedStream                 one write for all responses
//! ```
//!
//! # Where to look
//!
//! | question | answer |
//! |---|---|
//! | How is a Range executed? | `api/etcd/kv.rs` decodes it, [`Reads::range`] reads, [`State::range`] selects keys |
//! | What makes a read linearizable? | [`Reads::barrier`], which waits until [`Node::read_index`] is applied |
//! | What orders writes? | the log, which [`Writes::propose`] writes to |
//! | What expires a lease? | `Lessor::expire_leases` proposes it, `WriteTxn::expire_lease` applies it |
//! | What expires a ZooKeeper session? | `api/zookeeper/service/upkeep.rs`, and `tree/apply.rs` in `crates/zookeeper/src/` |
//! | How does a DynamoDB condition reach the log? | in parsed form; see the header comment of `crates/dynamodb/src/lib.rs` |
//! | How do I add an RPC or a Redis command? | see `CONTRIBUTING.md` |
//!
//! # Invariants
//!
//! 1. **A write is acknowledged only after a majority has flushed it to disk.** After a failed flush the process exits;
//!    a flush is never retried ([`wal`]).
//! 2. **A member applies only entries that are already on its own disk**, so its state is never ahead of its log
//!    ([`raft`]).
//! 3. **The same log results in the same state and the same responses on every member**, errors included. Timestamps
//!    are part of the entries ([`state`]).
//! 4. **An entry's changes and its log position are written to the storage in one atomic batch.** After a crash, the
//!    storage holds all batches up to some point and none after it, and the member replays the log from that point
//!    ([`storage`]).
//! 5. **No write is applied twice**: it is proposed again only if the earlier attempt can no longer take effect
//!    ([`member`]).
//! 6. **A linearizable read sees every write that was acknowledged before it started**, on every member ([`member`],
//!    [`raft::SoleMember`]).
//! 7. **Applying an entry waits only for the member's own storage**, never for clients, readers or peers ([`raft`]).
//! 8. **Everything that can grow has a limit**, and reaching it is reported to a client or logged.
//! 9. **When in doubt, a member stops.** If acknowledged data is damaged, it refuses to start and names the file and
//!    the remedy; if it cannot continue, it exits ([`tasks`], [`data_dir`]).
//!
//! [`Reads::barrier`]: member::Reads::barrier
//! [`Reads::range`]: member::Reads::range
//! [`Node::read_index`]: raft::Node::read_index
//! [`Writes::propose`]: member::Writes::propose
//! [`State::range`]: state::State::range

pub mod api;
pub mod bootstrap;
pub mod config;
pub mod data_dir;
pub mod identity;
pub mod limits;
pub mod logging;
pub mod member;
pub mod memory;
pub mod metrics;
pub mod net;
pub mod raft;
pub mod release;
pub mod server;
pub mod tls;
pub mod watch;

pub use quorate_proto as pb;
pub use quorate_state::{self as state, level};
pub use quorate_storage as storage;
pub use quorate_tasks::{self as tasks, clock};
pub use quorate_wal as wal;

#[cfg(test)]
#[path = "../tests/support/fuzz.rs"]
mod fuzz;
