//! Member startup: finds the cluster and opens the data. This module runs at every start, not only at the first start.
//! "The start of a member" in `docs/architecture.md` has all cases in one table.
//!
//! - `boot`: determines whether the member is new, joins a cluster, or has lost its data, before it takes part.
//! - `prepared`: starts Raft after that.
//! - `files`: what it needs from the files. `open`: opens the log and the state, and checks that they match.
//! - `initial`: the cluster that the flags describe. `settings`: compares the flags with the members in the data.
//! - `alone`: finds out whether another cluster expects a member that is about to serve alone.
//! - `exposure`: refuses ports that are less protected than the data has been.
//! - `discovery`: finds the initial members of a cluster. `resolve`: resolves host names.
//! - `import`: a restored backup, or the data directory of an etcd.

mod alone;
mod boot;
pub(crate) mod discovery;
mod exposure;
mod files;
pub(crate) mod import;
mod initial;
pub(crate) mod open;
mod prepared;
pub(crate) mod resolve;
mod settings;

pub use alone::{ListedElsewhere, ListedMembers};
pub use boot::{Boot, BootError};
pub use exposure::{Exposed, Exposure};
pub use files::{MemberFiles, OpenedFiles};
pub use import::{Backup, BackupError, DataImportError, LogTail, LogTailError, Restored};
pub use initial::InitialMembership;
pub use open::OpenError;
pub use prepared::PreparedMember;
pub use settings::SecondCluster;
