//! The system calls that differ between Linux and macOS. `linux` defines what each function does. `macos` has the same
//! functions, and does enough for `quoratectl` and a development server. `search_path` and `sync` are the same on both.
//!
//! Other crates call only what both systems have, and treat `/proc` as optional. There are two exceptions: the client,
//! which is published without this crate, reads its own clock, and `quoratectl` supervises programs only on Linux.
//! `tests/platforms.sh` compiles everything for macOS.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
mod search_path;
mod sync;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(target_os = "macos")]
pub use macos::*;
pub use search_path::{execute_again, hide_sync_program};
pub use sync::{sync_path, sync_together};

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("quorate and quoratectl need Linux or macOS");

/// What a disk quota still allows; `u64::MAX` if there is no limit.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    /// The bytes that can be written.
    pub bytes: u64,
    /// The files that can be created.
    pub inodes: u64,
}
