//! The Election service. The candidates of an election form a queue. The first candidate is the leader, and the value
//! of its key tells clients who the leader is.
//!
//! `LeaderKey.rev`, the create revision of the leader's key, is the leader's fencing token; see `lock`.

use bytes::Bytes;
use prost::Message;
use quorate_base::memory::Charge;
use quorate_grpc::{self as grpc, Code, Status};
use quorate_member::{Client, Error};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, RangeResponse};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};

use super::wait_queue::{WaitQueue, delete, if_created, to_client_status};
use crate::api::etcd::Api;

/// etcd's error for a request that only the leader can make.
const NOT_LEADER: &str = "election: not leader";
/// etcd's error for an election without candidates.
const NO_LEADER: &str = "election: no leader";

/// The result of reading the leader of an election.
pub(crate) struct CurrentLeader {
    /// The store's revision at the time of the read.
    pub(crate) revision: i64,
    /// The leader's key; `None` if there are no candidates.
    pub(crate) leader: Option<KeyValue>,
}

impl Api {
    pub(crate) async fn campaign(&self, message: Bytes) -> Result<Bytes, Status> {
        let CampaignRequest { name, lease, value } = grpc::decode(message)?;
        let lease = self.lease_or_new(lease).await?;
        let queue = WaitQueue::new(&name);
        let mut joined = self.join_queue(&queue, lease, value.clone()).await?;
        let key = joined.entry.key.clone();
        let rev = joined.entry.create_revision;
        let leader = LeaderKey { name, key, rev, lease };
        if joined.found.as_ref().is_some_and(|found| found.value != value) {
            self.announce(&leader, value).await?;
        }
        // As in etcd, a candidate remains in the queue even if `wait_for_turn` fails. It is removed if the client
        // disconnects while it waits. Unlike in etcd, a candidate that has lost its key while waiting gets an error.
        let wait_for_turn = joined.entry.wait_for_turn(&queue, NOT_LEADER).await;
        joined.entry.keep();
        wait_for_turn?;
        let header = Some(self.member.reads.header(joined.revision));
        Ok(grpc::encode(&CampaignResponse { header, leader: Some(leader) }))
    }

    pub(crate) async fn proclaim(&self, message: Bytes) -> Result<Bytes, Status> {
        let ProclaimRequest { leader, value } = grpc::decode(message)?;
        let mut leader = leader.ok_or_else(missing_leader)?;
        leader.lease = self.lease_or_new(leader.lease).await?;
        let header = Some(self.member.reads.header(self.announce(&leader, value).await?));
        Ok(grpc::encode(&ProclaimResponse { header }))
    }

    /// Changes the value of the leader's key. Returns the revision of the change.
    async fn announce(&self, leader: &LeaderKey, value: Bytes) -> Result<i64, Status> {
        let LeaderKey { key, rev, lease, .. } = leader;
        let put = PutRequest { key: key.clone(), value, lease: *lease, ..PutRequest::default() };
        let request = if_created(key.clone(), *rev, Request::RequestPut(put));
        let (result, revision) = self.write_txn(request).await?;
        if !result.succeeded {
            return Err(Status::new(Code::Unknown, NOT_LEADER));
        }
        Ok(revision)
    }

    pub(crate) async fn resign(&self, message: Bytes) -> Result<Bytes, Status> {
        let ResignRequest { leader } = grpc::decode(message)?;
        let LeaderKey { key, rev, .. } = leader.ok_or_else(missing_leader)?;
        // As in etcd, resigning succeeds even if the caller is no longer the leader.
        let (_, revision) = self.write_txn(if_created(key.clone(), rev, delete(key))).await?;
        let header = Some(self.member.reads.header(revision));
        Ok(grpc::encode(&ResignResponse { header }))
    }

    pub(crate) async fn leader(&self, message: Bytes) -> Result<Bytes, Status> {
        let LeaderRequest { name } = grpc::decode(message)?;
        let CurrentLeader { revision, leader } = self
            .find_leader(&self.client, &WaitQueue::new(&name))
            .await
            .map_err(to_client_status)?;
        let kv = Some(leader.ok_or_else(|| Status::new(Code::Unknown, NO_LEADER))?);
        let header = Some(self.member.reads.header(revision));
        Ok(grpc::encode(&LeaderResponse { header, kv }))
    }

    /// Reads the first entry of `queue`.
    pub(super) async fn find_leader(
        &self,
        client: &Client,
        queue: &WaitQueue,
    ) -> Result<CurrentLeader, Error> {
        self.member.reads.barrier(client.worker()).await?;
        let mut memory = Charge::new(&self.memory);
        let oldest = self.member.reads.oldest(client, queue.range(), &mut memory);
        let (result, revision) = oldest.await?;
        let leader = result.and_then(|result| {
            let read = RangeResponse::decode(result.kvs);
            read.expect("the state encoded these pairs").kvs.pop()
        });
        Ok(CurrentLeader { revision, leader })
    }
}

fn missing_leader() -> Status {
    Status::new(Code::Unknown, "\"leader\" field must be provided")
}
