//! The tree of znodes and its sessions, as a function of the log.
//!
//! ```text
//! begin(time) ─▶ apply(command) → outcome … ─▶ finish() → records to add and to remove, notices
//! ```
//! Commands change the tree in memory. `finish` then writes each changed object once.
//!
//! - `data`: the data of the tree. `node`, `packed`, `slab`, `acls`, `sessions`: the parts of that data.
//! - `apply`: commands. `write`: requests that change nodes. `link`: lookup and basic changes. `undo`: the undo log of
//!   a `multi`. `quota`: limits of subtrees. `size`: the limit of the whole tree. `config`: the list of servers.
//! - `cost`: the tree's memory, and the limits of a log entry.
//! - `journal`: writes the changes of an entry. `record`: the format of records. `load`: rebuilds a tree from records.
//! - `read`: requests that read. `view`: statistics, and the commands that the leader has to propose.

mod acls;
mod apply;
mod config;
mod cost;
mod data;
mod journal;
mod link;
mod load;
mod node;
mod packed;
mod quota;
mod read;
mod record;
mod sessions;
mod size;
mod slab;
mod undo;
mod view;
mod write;

pub use apply::{Grant, Outcome, Refusal};
pub use config::Config;
pub use data::Tree;
pub use load::Loader;
pub use view::{Figures, SessionInfo};
