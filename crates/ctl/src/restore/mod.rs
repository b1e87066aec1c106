//! Puts data into a member's data directory: from a snapshot file or a backup, or by a change on the member's machine.
//!
//! - [`snapshot`]: `snapshot restore`
//! - [`backup`]: `backup restore`. [`destination`]: the directory that it writes to
//! - [`replay`]: rebuilds a state from a base and the log
//! - [`verify`]: `backup verify`, a restore into a scratch directory
//! - [`target`]: the data directory during a restore, and after a failure
//! - [`members`]: the members that a backup records
//! - [`machine`]: `member reset`, and the settings of this machine's member

pub(crate) mod backup;
pub(crate) mod destination;
pub(crate) mod machine;
mod members;
mod replay;
pub(crate) mod snapshot;
mod target;
pub(crate) mod verify;
