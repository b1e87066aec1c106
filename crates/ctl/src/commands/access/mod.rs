//! Commands for authentication and authorization.
//!
//! - [`auth`]: enables and disables authentication
//! - [`user`]: users, their passwords and roles
//! - [`rate_limit`]: `user limit`
//! - [`role`]: roles and their permissions
//! - [`cert`]: creates a CA and certificates

pub(crate) mod auth;
pub(crate) mod cert;
mod rate_limit;
pub(crate) mod role;
pub(crate) mod user;
