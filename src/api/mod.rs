//! Protocol front ends. Each one decodes requests, validates them, calls [`Member`](quorate_member::Member) and encodes
//! the responses.
//!
//! - `etcd`: etcd's gRPC services, with the JSON gateway. They use the framing of `crates/grpc`.
//! - `http`: health, metrics and other pages.
//! - `phase`: what a member serves before it is ready. `waiting`: what it serves before it belongs to a cluster.
//! - The front ends for Redis, ZooKeeper and DynamoDB clients are crates in `apis/`.
//!
//! **Invariant:** of another front end, only its `service` may be used, as the console and the operators' RPCs do.
//! Front ends never block their thread on the state.

pub mod etcd;
pub mod http;
pub(crate) mod phase;
pub(crate) mod waiting;

pub use quorate_dynamodb_server as dynamodb;
pub use quorate_grpc as grpc;
pub use quorate_redis_server as redis;
pub use quorate_zookeeper_server as zookeeper;

use std::sync::Arc;

use quorate_member::FrontEnds;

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
