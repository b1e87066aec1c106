//! The calls with which `quoratectl migrate` keeps a copy of another cluster, and switches to it.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_grpc::{self as grpc, Status};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::operate::copy_change::Change;
use quorate_proto::quorate::operate::{CopyChange, CopyStatusRequest};
use quorate_state::{CopyError, RequestError};
use quorate_tasks::clock;

use crate::api::etcd::Api;

/// The maximum size of a change without events, which keeps a seal or a list of leases from blocking the members.
const STRUCTURED_BYTES_MAX: usize = 1 << 20;

impl Api {
    pub(crate) async fn copy_status(&self, message: Bytes) -> Result<Bytes, Status> {
        let CopyStatusRequest {} = grpc::decode(message)?;
        self.member.reads.barrier(self.client.worker()).await?;
        Ok(grpc::encode(&self.member.reads.copy_status().await))
    }

    pub(crate) async fn change_copy(&self, message: Bytes) -> Result<Bytes, Status> {
        // A copy is one from its first start, so this needs no barrier. Other clusters decode and log nothing.
        if self.member.reads.copy_status().await.copy.is_none() {
            return Err(RequestError::from(CopyError::NotACopy).into());
        }
        let bytes = message.len();
        let request: CopyChange = grpc::decode(message)?;
        if bytes > STRUCTURED_BYTES_MAX && !matches!(request.change, Some(Change::Events(_))) {
            return Err(RequestError::RequestTooLarge.into());
        }
        // Like a watch's progress notification, an empty list of events says that the copy is up to date.
        let is_heartbeat =
            matches!(&request.change, Some(Change::Events(events)) if events.pairs.is_empty());
        self.member.writes.propose(&self.client, Body::Copy(request)).await?.outcome?;
        if is_heartbeat {
            self.metrics.copy_followed_at.store(clock::unix_ms() / 1000, Relaxed);
        }
        Ok(grpc::encode(&self.member.reads.copy_status().await))
    }
}
