//! Commands that run on a member's machine, and change its files while it is stopped.
//!
//! - [`settings`]: finds the member's directories
//! - [`files`]: locks them
//! - [`directory`]: file operations that are safe for root
//! - [`reset`]: `member reset`
//! - [`undo`]: `member reset --undo`

mod directory;
mod files;
pub(crate) mod reset;
pub(crate) mod settings;
mod undo;
