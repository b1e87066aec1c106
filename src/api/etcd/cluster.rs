//! The Cluster service: membership.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use quorate_base::config::Url;
use quorate_grpc::{self as grpc, Code, Status};
use quorate_member::Error;
use quorate_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};
use quorate_proto::quorate::operate::{
    AddReplicaRequest, FlagsRequest, FlagsResponse, MemberOutlook, OutlookRequest, OutlookResponse,
    ReplaceRequest,
};
use quorate_proto::quorate::peer::change_request::Change;
use quorate_proto::quorate::peer::{AddMember, ChangeRefusal, ChangeReply, MoveMember};

use super::Api;
use crate::api::phase::Restriction;

impl Api {
    /// As in etcd: headers of this service have no revision.
    pub(super) fn cluster_header(&self) -> Option<ResponseHeader> {
        Some(self.member.reads.header(0))
    }

    /// Adds the metadata by which clients tell clusters apart to a response of MemberList. Errors have it, too, so that
    /// a client can check the cluster before it sends its password. `/metrics` shows the same ids without a login.
    pub(super) fn identify_cluster(&self, metadata: &mut HeaderMap) {
        let incarnation = self.member.node().peers().version().cluster_version().incarnation;
        metadata.insert("quorate-cluster-id", self.member.identity().cluster_id.0.into());
        metadata.insert("quorate-incarnation", incarnation.into());
        // Lets the watches of the source's clients continue.
        if let Some(source) = self.member.reads.source_cluster_id() {
            metadata.insert("quorate-source-cluster-id", source.into());
        }
        if matches!(self.restriction(), Some(Restriction::KeptOut(_))) {
            metadata.insert("quorate-kept-out", HeaderValue::from_static("true"));
        }
    }

    /// Lists the members according to this member's applied state. A linearizable request first waits until all
    /// committed changes are applied.
    pub(super) async fn member_list(&self, message: Bytes) -> Result<Bytes, Status> {
        let request: MemberListRequest = grpc::decode(message)?;
        if request.linearizable {
            self.member.reads.barrier(self.client.worker()).await?;
        }
        let header = self.cluster_header();
        let members = self.member.cluster.members();
        Ok(grpc::encode(&MemberListResponse { header, members }))
    }

    /// Adds a member, which has to be started afterwards.
    pub(super) async fn member_add(&self, message: Bytes) -> Result<Bytes, Status> {
        let MemberAddRequest { peer_ur_ls, is_learner } = grpc::decode(message)?;
        let mut peer_urls = peer_urls(&peer_ur_ls)?;
        // As in etcd: MemberAdd sorts the URLs, MemberUpdate keeps their order.
        peer_urls.sort_unstable();
        self.add(AddMember { peer_urls, is_learner, replaces: 0, is_replica: false }).await
    }

    /// Adds a member that replaces another one.
    pub(super) async fn member_replace(&self, message: Bytes) -> Result<Bytes, Status> {
        let ReplaceRequest { id, peer_urls: urls } = grpc::decode(message)?;
        let peer_urls = peer_urls(&urls)?;
        self.add(AddMember { peer_urls, is_learner: false, replaces: id, is_replica: false }).await
    }

    /// Adds a read replica, which has to be started afterwards.
    pub(super) async fn add_replica(&self, message: Bytes) -> Result<Bytes, Status> {
        let AddReplicaRequest { peer_urls: urls } = grpc::decode(message)?;
        let peer_urls = peer_urls(&urls)?;
        self.add(AddMember { peer_urls, is_learner: true, replaces: 0, is_replica: true }).await
    }

    /// How many failures the cluster tolerates, and the progress of each member. Fails on any member but the leader.
    pub(super) fn fault_tolerance(&self, message: Bytes) -> Result<Bytes, Status> {
        let OutlookRequest {} = grpc::decode(message)?;
        let fault_tolerance =
            self.member.node().membership.fault_tolerance().ok_or(Error::NotLeader)?;
        let members = fault_tolerance.members.iter().map(|it| MemberOutlook {
            id: it.id,
            is_voter: it.is_voter,
            is_present: it.is_present,
            entries_behind: it.entries_behind,
        });
        Ok(grpc::encode(&OutlookResponse {
            header: Some(self.member.reads.latest_header()),
            failures_tolerated: fault_tolerance.failures_tolerated as u64,
            members: members.collect(),
        }))
    }

    pub(super) fn flags(&self, message: Bytes) -> Result<Bytes, Status> {
        let FlagsRequest {} = grpc::decode(message)?;
        let flags = self.member.options().flags.clone();
        Ok(grpc::encode(&FlagsResponse { header: Some(self.member.reads.latest_header()), flags }))
    }

    /// Makes `change` through the leader, then waits until this member has applied it, so that the client's next
    /// request sees it. A removed member does not wait, because it receives no further entries.
    async fn change_members(&self, change: Change) -> Result<ChangeReply, Error> {
        self.change_members_if(change, Vec::new()).await
    }

    /// Like [`Api::change_members`], but only if the members have the ids in `expected`, unless that is empty.
    pub(super) async fn change_members_if(
        &self,
        change: Change,
        expected: Vec<u64>,
    ) -> Result<ChangeReply, Error> {
        let is_own_removal = change == Change::Remove(self.member.identity().member_id.0);
        let reply = self.member.cluster.change_members_as(&self.client, change, expected).await?;
        if !is_own_removal && !self.member.node().is_leader() {
            let applied = self.member.reads.barrier(self.client.worker());
            // The change is committed, so it is reported as a success even if the wait fails.
            drop(tokio::time::timeout(self.member.options().election_timeout, applied).await);
        }
        Ok(reply)
    }

    async fn add(&self, add: AddMember) -> Result<Bytes, Status> {
        let peer_ur_ls = add.peer_urls.clone();
        let is_learner = add.is_learner;
        let reply = self.change_members(Change::Add(add)).await?;
        let member = Some(Member { id: reply.added, peer_ur_ls, is_learner, ..Member::default() });
        let header = self.cluster_header();
        let members = reply.members;
        Ok(grpc::encode(&MemberAddResponse { header, member, members }))
    }

    /// Removes a member. The removed member exits by itself.
    pub(super) async fn member_remove(&self, message: Bytes) -> Result<Bytes, Status> {
        let MemberRemoveRequest { id } = grpc::decode(message)?;
        let members = self.change_members(Change::Remove(id)).await?.members;
        Ok(grpc::encode(&MemberRemoveResponse { header: self.cluster_header(), members }))
    }

    /// Changes a member's peer URLs.
    pub(super) async fn member_update(&self, message: Bytes) -> Result<Bytes, Status> {
        let MemberUpdateRequest { id, peer_ur_ls } = grpc::decode(message)?;
        // As in etcd, check that the member exists before validating the URLs. For an existing member, an invalid URL
        // can crash etcd, whereas Quorate refuses it.
        let is_known = || self.member.cluster.members().iter().any(|member| member.id == id);
        if !is_known() {
            // It may just have been added through another member.
            self.member.reads.log_barrier(self.client.worker()).await?;
            if !is_known() {
                return Err(Error::Members(ChangeRefusal::NotFound).into());
            }
        }
        let moved = MoveMember { id, peer_urls: peer_urls(&peer_ur_ls)? };
        let members = self.change_members(Change::Move(moved)).await?.members;
        Ok(grpc::encode(&MemberUpdateResponse { header: self.cluster_header(), members }))
    }

    /// Promotes a learner to a voter.
    pub(super) async fn member_promote(&self, message: Bytes) -> Result<Bytes, Status> {
        let MemberPromoteRequest { id } = grpc::decode(message)?;
        let members = self.change_members(Change::Promote(id)).await?.members;
        Ok(grpc::encode(&MemberPromoteResponse { header: self.cluster_header(), members }))
    }
}

/// Parses URLs and returns them in the format that flags use.
pub(super) fn peer_urls(texts: &[String]) -> Result<Vec<String>, Status> {
    let parsed: Result<Vec<Url>, _> = texts.iter().map(|text| Url::parse(text)).collect();
    match parsed {
        Ok(urls) if !urls.is_empty() => {
            Ok(urls.iter().map(|url| url.as_str().to_owned()).collect())
        }
        _ => {
            let text = "etcdserver: given member URLs are invalid";
            Err(Status::new(Code::InvalidArgument, text))
        }
    }
}
