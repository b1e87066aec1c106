//! Protocol front ends. Each one decodes requests, validates them, calls [`Member`](crate::member::Member) and encodes
//! the responses.
//!
//! - `etcd`: etcd's gRPC services, with the JSON gateway. `grpc`: gRPC framing for them.
//! - `http`: health, metrics and other pages. `redis`, `zookeeper`, `dynamodb`: the protocols of those stores.
//! - `shutdown`: notifies connections that do not use HTTP when the member stops.
//!
//! **Invariant:** of another front end, only its `service` may be used, as the console and the operators' RPCs do.
//! Front ends never block their thread on the state.

pub mod dynamodb;
pub mod etcd;
pub mod grpc;
pub mod http;
pub mod redis;
pub(crate) mod shutdown;
pub mod zookeeper;

use std::sync::Arc;

use crate::member::FrontEnds;
use dynamodb::service::{DynamoDbOptions, LocalDynamoDbState};
use redis::service::LocalRedisState;
use zookeeper::service::{LocalZooKeeperState, ZooKeeperOptions};

/// The front ends of a member with `workers` worker threads.
pub fn front_ends(
    zookeeper: ZooKeeperOptions,
    dynamodb: DynamoDbOptions,
    workers: usize,
) -> FrontEnds {
    FrontEnds {
        workers,
        all: vec![
            Arc::new(LocalDynamoDbState::new(dynamodb)),
            Arc::new(LocalRedisState::default()),
            Arc::new(LocalZooKeeperState::new(zookeeper, workers)),
        ],
    }
}
