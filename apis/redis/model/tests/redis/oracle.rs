//! The real Redis server at `REDIS_SERVER`. Tests delete or replace its keys, so only one test may use it at a time.
//! For cargo-nextest, their modules are in the group `redis-oracle` of `.config/nextest.toml`.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Returns the address of the server, or `None` if `REDIS_SERVER` is not set. Other tests wait for the server until the
/// guard is dropped.
pub(crate) fn reserve() -> Option<(String, MutexGuard<'static, ()>)> {
    reserve_at("REDIS_SERVER")
}

/// As [`reserve`], for the server that `variable` names.
pub(crate) fn reserve_at(variable: &str) -> Option<(String, MutexGuard<'static, ()>)> {
    static IN_USE: Mutex<()> = Mutex::new(());
    let address = crate::skip::oracle(variable)?;
    Some((address, IN_USE.lock().unwrap_or_else(PoisonError::into_inner)))
}
