//! Redis keys: a data model without revisions, history and quota.
//!
//! The crate `apis/redis/model` contains the data types and commands. The state adds the storage layer that all data
//! models share (see `models::store`), and access control (see `apply`).

mod apply;

use quorate_redis::Keyspace;

use crate::models::kind::ModelKind;
use crate::models::store::StoredModel;

impl StoredModel for Keyspace {
    const KIND: ModelKind = ModelKind::Redis;
}
