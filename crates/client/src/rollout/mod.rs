//! Reports of which machine runs which version of the settings below a prefix, and changes in turn.
//!
//! A [`Reporter`] writes the reports, [`Client::reports`](crate::Client::reports) reads them, and `quoratectl rollout`
//! lists them. [`View::report`](crate::View::report) is the short way to a reporter. With [`Turns`], only a few
//! reporters apply a change at a time, and a bad one stops at the first.
//!
//! Both use ordinary keys, so they work with etcd, and any client can take part. Each begins with
//! `quorate-reports:PREFIX#`:
//!
//! | key | value |
//! |---|---|
//! | `NAME/alive` | empty, with the reporter's lease |
//! | `NAME/record` | a [`Record`] as JSON, which remains until the reporter leaves or is forgotten |
//! | `NAME/given-up` | empty; see [`Client::give_up_on`](crate::Client::give_up_on) |
//! | `/queue/REVISION-ID` | the name of a reporter that waits for its turn, with a lease |
//! | `/turns/SLOT` | a [`Turn`] as JSON, which remains until it is freed |
//! | `/turns/SLOT/alive` | empty, with the holder's lease |
//! | `/proven` | the last [`Version`] that all have applied, as JSON |
//! | `/urgent` | a [`Version`] that needs no turn, as JSON |
//! | `/retry` | empty; a write lets those that have reverted the settings try them again |
//!
//! A turn's JSON has `name`, `id`, `seen_revision`, `seen_keys`, `error` and `retrying`. That of a version has
//! `revision` and `keys`. `proven` may also have a `hash`: the SHA-256 in hex of each key and its value, in the order of
//! the keys, each preceded by its length in eight big-endian bytes. A record may have an `incarnation`, by which readers
//! ignore it after a restore has brought it back.
//!
//! To take part in turns, a program has `"turns": true` in its record, draws a random `ID` at its start, and follows
//! these steps:
//!
//! 1. It queues. `REVISION` is that of the oldest change that it lacks, in 19 digits.
//! 2. It waits until all turns are alive and free of errors, and they and the places that sort before its own are fewer
//!    than its limit N. Then one transaction creates an absent `SLOT` below N with its `alive`, and deletes the place.
//! 3. It applies the settings as they are at that revision or later. After a failure it stores the error in the turn,
//!    and tries later changes at once. After a success it deletes both keys.
//! 4. If it then finds neither turns nor places, and all records name its version, it stores that as proven.
//! 5. If the settings equal the proven ones again, it stores the current revision in `proven`. It deletes the failed and
//!    lost turns that were last written before that revision.
//!
//! Two kinds of turns have the `SLOT` `~ID`, and are not limited: those for the urgent version, and those that only mark a
//! failure outside a turn. A mark has the lease, and its program queues with the `REVISION` 0.
//!
//! - `record`, `reporter` and `report`: the format of reports, their writer, and their reader
//! - `turn`: the format of the keys of turns
//! - `turns`: the program's side of turns, and `demand`: what it asks of the background task
//! - `plan`: the decisions of that task, and `board`: what they depend on
//! - `participant`: the task itself, and `transaction`: its calls
//! - `proven`: the settings with which a machine can start, and `history`: where they are found
//! - `overrule`: what operators can do

mod board;
mod demand;
mod history;
mod overrule;
mod participant;
mod plan;
#[cfg(test)]
mod plan_tests;
mod proven;
mod record;
mod report;
pub(crate) mod reporter;
mod transaction;
mod turn;
mod turns;

pub use record::{ROOT as REPORTS_PREFIX, Record, Version};
pub use report::{Report, Status};
pub use reporter::Reporter;
pub use turn::Turn;
pub use turns::Turns;
