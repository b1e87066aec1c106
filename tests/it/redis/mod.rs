//! The Redis API.

mod clients;
mod keys;
mod limits;
mod sessions;
