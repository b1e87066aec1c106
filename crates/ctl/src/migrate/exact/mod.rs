//! An exact, live copy of etcd or Quorate, and the switch to it. The copy's side is in `crates/state/src/copy`.
//!
//! Only the public API of the source is used. The commands keep nothing themselves, so they can be killed at any time.
//!
//! - [`args`]: the subcommands and their flags
//! - [`trial`]: `follow`, `status` and `compare`. [`switch`]: `switch` and `cancel`
//! - [`cluster`]: requests to either side. [`sides`]: whether the source continues the history of the copy
//! - [`follower`]: copies events and compactions, from a [`stream`] and in a [`batch`] at a time
//! - [`backlog`]: whether catching up harms the source
//! - [`leases`]: copies the leases
//! - [`hashes`], [`users`]: compare both sides
//! - [`release`]: whether a copy can replace the source. [`version`]: the release of its oldest member
//! - [`left_behind`]: the data that is not copied
//! - [`fence`]: stops the writes of the source
//! - [`members`], [`observers`]: whether the source is stopped. [`confirmations`]: asks where that cannot be seen
//! - [`stop`]: runs the operator's [`command`], and waits for the stop. [`note`]: what a later run needs to know of that
//! - [`opened`]: checks that the source stays down

mod args;
mod backlog;
mod batch;
mod cluster;
mod command;
mod confirmations;
mod fence;
mod follower;
mod hashes;
mod leases;
mod left_behind;
mod members;
mod note;
mod observers;
mod opened;
mod release;
mod sides;
mod stop;
mod stream;
mod switch;
mod trial;
mod users;
mod version;

use std::io::Write;

pub(super) use self::args::CopyVerb;
use crate::error::Error;
use crate::flags::GlobalFlags;

/// Runs a subcommand of `migrate`.
pub(crate) async fn run(
    verb: &CopyVerb,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    match verb {
        CopyVerb::Follow(args) => Box::pin(trial::follow(args, flags, out)).await,
        CopyVerb::Status(args) => Box::pin(trial::status(args, flags, out)).await,
        CopyVerb::Compare(args) => Box::pin(trial::compare(args, flags, out)).await,
        CopyVerb::Switch(args) => Box::pin(switch::switch(args, flags, out)).await,
        CopyVerb::Cancel(source) => Box::pin(switch::cancel(source, flags, out)).await,
    }
}
