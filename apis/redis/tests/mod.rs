//! The Redis API.

mod clients;
mod discovery;
mod fields;
mod job_queue;
mod keys;
mod limits;
mod long_writes;
mod rdb_files;
mod refusals;
mod sessions;
mod small_member;
mod tracking;
