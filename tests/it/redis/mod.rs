//! The Redis API.

mod clients;
mod keys;
mod limits;
mod rdb_files;
mod sessions;
