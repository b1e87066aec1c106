//! Watches: matches changes to watchers and delivers them.
//!
//! The apply thread publishes the events of each log entry once and never waits. Each worker thread has a [`Hub`] with
//! the watchers of its own connections. The hub matches events without lock contention, and wakes each of its streams
//! once per batch.
//!
//! ```text
//!  apply thread ── Feed::publish ─┬─ window of recent events (shared, within a budget)
//!                                 └─ FeedUpdate ──▶ Hub ── WatcherGroup ──▶ stream queues ──▶ WatchStream
//!                                                   │ ▲
//!                            unsynced watchers ─────┘ └── window, or storage on a blocking thread (catch-up)
//! ```
//! A watcher is *synced* if it has received all events below the hub's next revision; new events then reach it as
//! they are published. A watcher is *unsynced* in any of these cases:
//! - It starts at a past revision.
//! - Its stream's queue was full.
//! - It needs a key's previous key-value pair (the *previous pair*), and that pair is not in memory.
//! - Its worker thread fell so far behind that updates were skipped.
//! - A snapshot replaced the state.
//!
//! Unsynced watchers catch up together, in bounded chunks, and become synced again. Compacted events come from the
//! retained history, if it has all of them.
//!
//! A failover loses no event. Events come only from applied entries, and revisions are equal on all members. So a
//! client that has lost its member resumes on any other, after the last revision that it has received.
//!
//! **Invariants:**
//! - From its start revision on, a watcher receives every event in its range exactly once, in the order of revisions,
//!   and all events of a revision in one delivery, until it is canceled or compaction overtakes it. It is also
//!   canceled if its events of one revision do not fit into memory.
//! - A slow stream delays nothing else, and no unsynced watcher starves because others keep arriving.
//! - The cost of an event does not depend on the number of watchers that do not match it.
//! - The memory of everything that is queued for a stream or a thread is bounded.
//!
//! | file | contents |
//! |---|---|
//! | `event` | a change, shared by all its watchers |
//! | `feed` | publishing, and the window of recent events |
//! | `group`, `interval` | finding the watchers of a key |
//! | `watcher` | one watcher |
//! | `hub` | the watchers of one worker thread |
//! | `unsynced`, `catch_up` | the order of unsynced watchers, and their past events |
//! | `replay` | unsynced watchers whose next revision is compacted |
//! | `stream` | a client's watch stream |
//! | `request`, `delivery` | what goes into a stream, and what comes out |
//! | `queue` | the delivery queue of a stream |
//! | `progress` | progress notifications |

mod catch_up;
mod delivery;
mod event;
mod feed;
mod group;
mod hub;
mod interval;
mod progress;
mod queue;
mod replay;
mod request;
mod stream;
mod unsynced;
mod watcher;

#[cfg(test)]
mod tests;

pub use catch_up::{HistoryRead, HistorySource, Interest, KnownEvents};
pub use delivery::Delivery;
pub use event::{Batch, Events, Frame, SharedEvent};
pub use feed::{Counters, Feed, FeedUpdate, Totals};
pub use group::Keys;
pub use hub::Hub;
pub use request::{CreateError, Created, Revisions, WatchRequest};
pub use stream::WatchStream;
