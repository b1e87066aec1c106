//! The refusal to write settings into keys that have a lease.

use clap::Args;
use quorate_proto::mvccpb::KeyValue;

use crate::error::Error;
use crate::terminal::paint::{counted, readable};

/// The flag of the commands that change a value, but not its lease.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct LeaseArgs {
    /// Also write keys that have a lease, although they vanish when it ends
    #[arg(long, hide_short_help = true)]
    keep_leases: bool,
}

impl LeaseArgs {
    /// Fails if one of the `stored` keys has a lease, unless the flag accepts that.
    pub(crate) fn check<'k>(self, stored: impl Iterator<Item = &'k KeyValue>) -> Result<(), Error> {
        let leased = Vec::from_iter(stored.filter(|kv| kv.lease != 0));
        let Some(first) = leased.first().filter(|_| !self.keep_leases) else { return Ok(()) };
        Err(Error::Hinted {
            text: format!(
                "a lease is attached to {}, such as {}, so the value would vanish with it; nothing was changed",
                counted(leased.len(), "key"),
                readable(&first.key)
            ),
            hint: "To store a lasting value, delete the key first. --keep-leases accepts that it vanishes.".to_owned(),
        })
    }
}
