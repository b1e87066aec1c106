//! Redis keys: a data model without revisions, history and quota.
//!
//! The crate `apis/redis/model` contains the data types and commands. The state adds the storage layer that all data
//! models share (see `models::store`), and access control (see `apply`).

mod apply;

use quorate_redis::{Keyspace, Rules};

use crate::level::{Level, V0_3, V0_4, V0_5, V0_6};
use crate::models::kind::ModelKind;
use crate::models::store::StoredModel;

impl StoredModel for Keyspace {
    const KIND: ModelKind = ModelKind::Redis;
}

/// The rules by which commands are executed at `level`.
pub(super) fn rules(level: Level) -> Rules {
    match level {
        _ if level >= V0_6 => Rules::Level5,
        _ if level >= V0_5 => Rules::Level4,
        _ if level >= V0_4 => Rules::Level3,
        _ if level >= V0_3 => Rules::Level2,
        _ => Rules::Level1,
    }
}
