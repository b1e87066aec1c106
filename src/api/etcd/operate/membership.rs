//! The Membership service of a member that belongs to a cluster. `api/waiting.rs` serves it until then.

use bytes::Bytes;
use quorate_grpc::{self as grpc, Code, Status};
use quorate_proto::etcdserverpb::MemberUpdateRequest;
use quorate_proto::quorate::operate::guarded_change_request::Change as Requested;
use quorate_proto::quorate::operate::{
    DescribeRequest, DescribeResponse, GuardedChangeRequest, GuardedChangeResponse, ReplaceRequest,
    RosterRequest, RosterResponse,
};
use quorate_proto::quorate::peer::change_request::Change;
use quorate_proto::quorate::peer::{AddMember, MoveMember};
use quorate_raft::list_roles;

use crate::api::etcd::Api;
use crate::api::etcd::cluster::peer_urls;
use crate::api::etcd::methods::Method;

impl Api {
    /// Handles a call of the Membership service.
    pub(in crate::api::etcd) async fn membership(
        &self,
        method: Method,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        match method {
            Method::Describe => {
                let DescribeRequest {} = grpc::decode(message)?;
                Ok(grpc::encode(&DescribeResponse { waiting: None }))
            }
            Method::Roster => self.roster(message).await,
            Method::GuardedChange => self.guarded_change(message).await,
            _ => Err(Status::new(
                Code::FailedPrecondition,
                "the member already belongs to a cluster",
            )),
        }
    }

    async fn roster(&self, message: Bytes) -> Result<Bytes, Status> {
        let RosterRequest {} = grpc::decode(message)?;
        let node = self.member.node();
        let was_leader = node.is_leader();
        if was_leader {
            self.member.reads.barrier(self.client.worker()).await?;
        }
        let mut members = list_roles(&*self.member.reads.state().await);
        let outlook = node.membership.fault_tolerance().filter(|_| was_leader);
        for member in &mut members {
            let mut known = outlook.iter().flat_map(|outlook| &outlook.members);
            member.is_present = known.any(|it| it.id == member.id && it.is_present);
        }
        Ok(grpc::encode(&RosterResponse {
            header: self.cluster_header(),
            incarnation: node.peers().version().cluster_version().incarnation,
            members,
            is_leader: outlook.is_some(),
            configured_peer_urls: node.peers().configured_urls(),
        }))
    }

    async fn guarded_change(&self, message: Bytes) -> Result<Bytes, Status> {
        let GuardedChangeRequest { expected_members, change } = grpc::decode(message)?;
        let change = match change.filter(|_| !expected_members.is_empty()) {
            Some(Requested::Add(ReplaceRequest { id, peer_urls: urls })) => {
                Change::Add(AddMember {
                    peer_urls: peer_urls(&urls)?,
                    replaces: id,
                    ..AddMember::default()
                })
            }
            Some(Requested::Remove(id)) => Change::Remove(id),
            Some(Requested::Promote(id)) => Change::Promote(id),
            Some(Requested::Update(MemberUpdateRequest { id, peer_ur_ls })) => {
                Change::Move(MoveMember { id, peer_urls: peer_urls(&peer_ur_ls)? })
            }
            None => {
                let text = "the request needs a change, and the expected members";
                return Err(Status::new(Code::InvalidArgument, text));
            }
        };
        self.change_members_if(change, expected_members).await?;
        Ok(grpc::encode(&GuardedChangeResponse { header: self.cluster_header() }))
    }
}
