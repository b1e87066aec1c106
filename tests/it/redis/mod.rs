//! The Redis API.

mod clients;
mod discovery;
mod fields;
mod keys;
mod limits;
mod rdb_files;
mod sessions;
mod tracking;
