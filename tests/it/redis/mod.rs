//! The Redis API.

mod clients;
mod discovery;
mod fields;
mod keys;
mod limits;
mod long_writes;
mod rdb_files;
mod sessions;
mod tracking;
