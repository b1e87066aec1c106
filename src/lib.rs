//! Quorate: a strongly consistent, replicated key-value store with the APIs of etcd v3, Redis, ZooKeeper and DynamoDB.
//!
//! This is the library behind the server. It is a crate of its own so that tests can use its parts; its interface is
//! not stable. `docs/architecture.md` describes the design.
//!
//! # Map of the code
//!
//! A request passes through the layers from top to bottom. Each layer uses only the layers below it.
//!
//! | layer | directory | contents |
//! |---|---|---|
//! | [`program`] | `src/program.rs` | reads the settings, and runs the server or `quorate demo` |
//! | [`server`] | `src/server` | starts the threads, and shuts down in order |
//! | [`net`] | `src/net` | listeners, TLS handshakes and client connections |
//! | [`bootstrap`] | `src/bootstrap` | start of a member: discovery, restored backups, takeover from etcd |
//! | [`api`] | `src/api` | etcd's API and the pages: decode, validate, call the member, encode |
//! | [`api::grpc`] | `crates/grpc` | gRPC framing |
//! | `notices` | `src/notices` | the diagnosis that tools show: what needs an operator, and the next step |
//! | [`member`] | `crates/member` | what every front end uses: write, read, watch, leases, authentication |
//! | [`raft`] | `crates/raft` | consensus: openraft with our log, network, state machine and snapshots |
//! | [`state`] | `crates/state` | the deterministic core, which computes the effect of a log entry |
//! | [`storage`] | `crates/storage` | ordered keys on disk |
//! | [`wal`] | `crates/wal` | the write-ahead log |
//!
//! The layers above the state share [`quorate_base`] (flags, limits, logging, memory, metrics and TLS), [`tasks`]
//! (threads, tasks and clocks) and [`pb`] (protobuf messages). Further crates are `etcd-files` (etcd's file formats),
//! `space` (disk space accounting), `dns-srv` (DNS SRV lookups), `dial` (opens connections), `http1` (one request),
//! `locks` (who holds a lock), `pagetable` (replaces a dependency of sled), `client` (the Rust client) and `ctl`
//! (`quoratectl`).
//!
//! Redis, ZooKeeper and DynamoDB each have a directory in `apis/`, which a reader of the store can skip.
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
//! | What notices a member with other data? | `digest.rs` in `crates/state`, `replica/comparison/` in `crates/raft` |
//! | What orders writes? | the log, which [`Writes::propose`] writes to |
//! | What expires a lease? | `Lessor::expire_leases` proposes it, `WriteTxn::expire_lease` applies it |
//! | What expires a ZooKeeper session? | `server/src/service/upkeep.rs` and `model/src/tree/apply.rs` in `apis/zookeeper/` |
//! | How does a DynamoDB condition reach the log? | in parsed form; see the header comment of `apis/dynamodb/model/src/lib.rs` |
//! | How does a compaction free disk space? | `compact/` in `crates/state`, `maintenance/` in `crates/member` |
//! | When does the feature level rise? | `node/feature_level.rs` in `crates/raft` |
//! | What happens on SIGTERM? | see the header comment of `src/server/mod.rs` |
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
mod demo;
pub mod net;
mod notices;
pub mod program;
pub mod server;

// The lower layers, for `tests/internals`.
pub use quorate_base::{
    config, data_dir, identity, limits, logging, memory, metrics, release, tls,
};
pub use quorate_member::{self as member, watch};
pub use quorate_proto as pb;
pub use quorate_raft as raft;
pub use quorate_state::{self as state, level};
pub use quorate_storage as storage;
pub use quorate_tasks::{self as tasks, clock};
pub use quorate_wal as wal;

#[cfg(test)]
#[path = "../tests/support/fuzz.rs"]
mod fuzz;
