//! Reports of which machine runs which version of the settings below a prefix.
//!
//! A [`Reporter`] writes them, [`Client::reports`](crate::Client::reports) reads them, and `quoratectl rollout` lists
//! them. [`View::report`](crate::View::report) is the short way to a reporter.
//!
//! Reports are ordinary keys, so they work with etcd, and any client can write them:
//!
//! | key | value |
//! |---|---|
//! | `quorate-reports:PREFIX#NAME/alive` | empty, with the reporter's lease |
//! | `quorate-reports:PREFIX#NAME/record` | a [`Record`] as JSON, which remains until the reporter leaves or is forgotten |

mod record;
mod report;
pub(crate) mod reporter;

pub use record::{Record, Version};
pub use report::{Report, Status};
pub use reporter::Reporter;
