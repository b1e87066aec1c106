//! The commands that use Quorate's services `History` and `Retention`, which etcd lacks.
//!
//! - [`list`]: the command `history`
//! - [`retention`]: the command `retention`
//! - [`rollback`]: the command `rollback`

pub(crate) mod list;
pub(crate) mod retention;
pub(crate) mod rollback;
