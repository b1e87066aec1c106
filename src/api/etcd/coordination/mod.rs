//! The Lock and Election services.
//!
//! - `lock`, `election`, `observe`: their methods.
//! - `wait_queue`: the queue of keys on which both are built.

pub(super) mod election;
pub(super) mod lock;
pub(super) mod observe;
pub(super) mod wait_queue;
