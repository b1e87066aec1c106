//! What most commands begin with: a client and an output format, from the global flags.

use super::cluster::Client;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Format;

/// Creates the client and parses the output format. If both fail, the error is the one that etcdctl would report first.
pub(crate) fn client_and_format(flags: &GlobalFlags) -> Result<(Client, Format), Error> {
    reader_and_format(flags, false)
}

/// Like [`client_and_format`]. If `is_local`, the command reads only a member's own state, and needs no majority.
pub(crate) fn reader_and_format(
    flags: &GlobalFlags,
    is_local: bool,
) -> Result<(Client, Format), Error> {
    let format = Format::parse(&flags.write_out)?;
    Ok((if is_local { Client::for_repair(flags) } else { Client::new(flags) }?, format))
}
