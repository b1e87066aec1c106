//! Snapshot files. They have etcd's format, followed by a SHA-256 checksum, so etcd's tools can read and restore them.
//!
//! - [`download`]: gets one from a member
//! - [`mod@file`]: reads and verifies them

pub(crate) mod download;
pub(crate) mod file;
