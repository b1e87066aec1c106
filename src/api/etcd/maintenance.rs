//! The Maintenance service, and gRPC's health service.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_base::memory::Charge;
use quorate_base::metrics::Disagreement;
use quorate_base::release;
use quorate_grpc::{self as grpc, Call, Code, ResponseQueue, ResponseSender, Status};
use quorate_member::{Error, SnapshotFile};
use quorate_proto::describe::{self, Described};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
};
use quorate_proto::quorate::command::command::Body;
use quorate_raft::Problem;
use quorate_state::{Access, CopyError, HashResult, RequestError, Response};
use quorate_tasks as tasks;

use super::Api;
use super::methods::Method;
use crate::notices;

/// A client that stops reading its snapshot for this long is disconnected, because a snapshot blocks compaction.
pub(super) const SNAPSHOT_READ_TIMEOUT: Duration = Duration::from_secs(300);

/// `ServingStatus.SERVING` of grpc.health.v1.
const HEALTH_SERVING: i32 = 1;

/// `ServingStatus.NOT_SERVING` of grpc.health.v1.
const HEALTH_NOT_SERVING: i32 = 2;

/// How often a watch of the health checks whether a copy has opened.
const COPY_POLL: Duration = Duration::from_millis(100);

/// `ServingStatus.SERVICE_UNKNOWN` of grpc.health.v1.
const HEALTH_SERVICE_UNKNOWN: i32 = 3;

/// A request for the health of one service.
#[derive(Clone, PartialEq, Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

impl Described for HealthCheckRequest {
    const TABLE: Option<&'static describe::Message> = Some(&describe::Message {
        name: "grpc.health.v1.HealthCheckRequest",
        fields: &[describe::Field {
            number: 1,
            name: "service",
            json_name: "service",
            kind: describe::Kind::String,
            is_repeated: false,
            oneof: "",
        }],
    });
}

/// The health of a service.
#[derive(Clone, PartialEq, Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// The health of all services.
#[derive(Clone, PartialEq, Message)]
struct HealthListResponse {
    #[prost(message, repeated, tag = "1")]
    statuses: Vec<NamedHealth>,
}

/// An entry of the map in [`HealthListResponse`].
#[derive(Clone, PartialEq, Message)]
struct NamedHealth {
    // The name of the service. As in Go, this map key is encoded even if it is empty.
    #[prost(string, optional, tag = "1")]
    service: Option<String>,
    #[prost(message, optional, tag = "2")]
    health: Option<HealthCheckResponse>,
}

impl Api {
    /// The state of this member. Works without a leader.
    pub(super) fn status(&self, message: Bytes) -> Result<Bytes, Status> {
        let _: StatusRequest = grpc::decode(message)?;
        let node = self.member.node();
        let leadership = node.leadership();
        let leader = node.leader();
        let size = self.member.reads.size().disk_bytes;
        let mut errors = Vec::new();
        if leader.is_none() {
            errors.push(Error::NoLeader.to_string());
        }
        if let Some(restriction) = self.restriction().filter(|it| !it.serves_data()) {
            errors.push(format!("{}: {}", self.member.options().name, restriction.reason()));
        }
        let health = node.health.status();
        let faults = [Problem::Damaged, Problem::Stalled, Problem::CutOff]
            .into_iter()
            .filter(|it| health.has(*it));
        errors.extend(faults.map(|problem| problem.to_string()));
        errors.extend(self.own_disagreement().map(|it| it.to_string()));
        if health.has(Problem::DiskFull) {
            let name = &self.member.options().name;
            errors.push(format!("the disk of {name} is full: free some space on it"));
        }
        if self.member.reads.is_copy() {
            errors.push(CopyError::ReadOnly.to_string());
        }
        if self.member.history_usage().is_full() {
            errors.push(RequestError::HistoryFull.to_string());
        }
        errors.extend(self.member.reads.alarms().iter().map(|AlarmMember { member_id, alarm }| {
            let name = AlarmType::try_from(*alarm).map_or("", |alarm| alarm.as_str_name());
            // Omit a field whose value is zero, as Go does when it prints a message.
            let member =
                if *member_id == 0 { String::new() } else { format!("memberID:{member_id} ") };
            format!("{member}alarm:{name}")
        }));
        Ok(grpc::encode(&StatusResponse {
            header: Some(self.member.reads.latest_header()),
            version: release::ETCD_VERSION.to_owned(),
            db_size: size.cast_signed(),
            // The storage frees unused space by itself, so its whole size is reported as in use.
            db_size_in_use: size.cast_signed(),
            db_size_quota: self.member.options().quota_bytes,
            leader: leader.unwrap_or(0),
            raft_index: node.committed_index(),
            raft_term: leadership.client_term(),
            raft_applied_index: node.applied_index(),
            errors,
            is_learner: leadership.is_learner,
            storage_version: release::STORAGE_VERSION.to_owned(),
            downgrade_info: Some(self.downgrade_info()),
        }))
    }

    /// The disagreement that this member is part of. The other members do not report it in their status, because tools
    /// take any error there for ill health.
    fn own_disagreement(&self) -> Option<Disagreement> {
        let own = self.member.identity().member_id.0;
        notices::disagreement(&self.member, &self.metrics).filter(|it| it.ids.contains(&own))
    }

    /// A checksum of the history up to a revision. Equal on all members.
    pub(super) async fn hash_kv(&self, message: Bytes) -> Result<Bytes, Status> {
        let request: HashKvRequest = grpc::decode(message)?;
        let _memory = self.reserve_scan().await?;
        let result = {
            let _timer = self.metrics.hashes.start_timer();
            self.member.reads.hash_like_source(request.revision).await?
        };
        Ok(grpc::encode(&HashKvResponse {
            header: Some(self.member.reads.latest_header()),
            hash: result.hash,
            compact_revision: result.compact_revision,
            hash_revision: result.hash_revision,
        }))
    }

    /// A checksum of the whole history. etcd hashes its database file instead, which differs between members.
    pub(super) async fn hash(&self, message: Bytes) -> Result<Bytes, Status> {
        let _: HashRequest = grpc::decode(message)?;
        let _memory = self.reserve_scan().await?;
        let HashResult { hash, hash_revision, .. } = {
            let _timer = self.metrics.full_hashes.start_timer();
            self.member.reads.hash(0).await?
        };
        Ok(grpc::encode(&HashResponse {
            header: Some(self.member.reads.header(hash_revision)),
            hash,
        }))
    }

    /// Transfers leadership to another member.
    pub(super) async fn move_leader(&self, message: Bytes) -> Result<Bytes, Status> {
        let request: MoveLeaderRequest = grpc::decode(message)?;
        self.member.cluster.move_leader(request.target_id).await?;
        // As in etcd: no header.
        Ok(grpc::encode(&MoveLeaderResponse { header: None }))
    }

    /// Lists, raises or disarms alarms.
    pub(super) async fn alarm(&self, message: Bytes) -> Result<Bytes, Status> {
        let request: AlarmRequest = grpc::decode(message)?;
        let (alarms, revision) = if request.action == i32::from(AlarmAction::Get) {
            self.member.access.permits(&self.client, Access::Any).await?;
            self.member.reads.log_barrier(self.client.worker()).await?;
            let is_wanted = |alarm: &AlarmMember| {
                request.alarm == i32::from(AlarmType::None) || request.alarm == alarm.alarm
            };
            let alarms = self.member.reads.alarms().into_iter().filter(is_wanted).collect();
            (alarms, self.member.reads.revision())
        } else {
            let applied = self.member.writes.propose(&self.client, Body::Alarm(request)).await?;
            match applied.outcome? {
                Response::Alarm(alarms) => (alarms, applied.revision),
                _ => unreachable!("the result is a list of alarms"),
            }
        };
        Ok(grpc::encode(&AlarmResponse {
            header: Some(self.member.reads.header(revision)),
            alarms,
        }))
    }

    /// Sends the state of this member as an etcd snapshot file, followed by its SHA-256.
    pub(super) async fn snapshot(
        &self,
        call: &Call,
        message: Bytes,
    ) -> Result<ResponseQueue, Status> {
        let _: SnapshotRequest = grpc::decode_in_stream(message)?;
        self.check_source()?;
        if self.member.node().has_leader() {
            // Include the writes that other members have acknowledged, if possible. A snapshot needs no majority.
            self.member.reads.read_latency(self.member.options().election_timeout).await;
        }
        let file = self.member.backups.snapshot_file(self.reserve_scan().await?).await?;
        let (responses, queue) = self.stream(call, Method::Snapshot);
        let api = self.clone();
        let interrupted = self.interrupted(call);
        tasks::spawn("snapshot-file", async move {
            // Cancel-safe: either branch ends the call.
            let sent = tokio::select! {
                biased;
                sent = api.send_file(file, &responses) => sent,
                status = interrupted => Err(status),
            };
            responses.finish(sent.err().map_or_else(Status::ok, |status| api.with_remedy(status)));
        });
        Ok(queue)
    }

    /// Waits for the memory of a call that reads the whole state: its buffers, and lists that grow with the state. The
    /// latter count only up to a limit, so that a long call leaves room for the largest responses.
    pub(super) async fn reserve_scan(&self) -> Result<Charge, Error> {
        const BUFFER_BYTES: usize = 8 << 20;
        let lists = usize::try_from(self.member.reads.size().disk_bytes / 4).unwrap_or(usize::MAX);
        let mut memory = Charge::new(&self.memory);
        memory.reserve(lists.min(self.memory.buffered_bytes_max() / 3).max(BUFFER_BYTES)).await?;
        Ok(memory)
    }

    /// Refuses to copy the state if the client should ask a healthier member.
    pub(super) fn check_source(&self) -> Result<(), Status> {
        let Some(problem) = self.member.node().health.unfit_as_source() else { return Ok(()) };
        Err(Status::new(Code::Unavailable, format!("{problem}; use another member")))
    }

    async fn send_file(
        &self,
        file: SnapshotFile,
        responses: &ResponseSender,
    ) -> Result<(), Status> {
        let _timer = self.metrics.snapshot_files.start_timer();
        let mut remaining_bytes = file.bytes();
        tracing::info!(bytes = remaining_bytes, "sending database snapshot to client");
        let mut next = tasks::spawn("snapshot-part", file.next());
        while let Some((part, rest)) = next.await.map_err(|_| Status::canceled())?? {
            // Prepare the next part while the current part is being sent.
            next = tasks::spawn("snapshot-part", rest.next());
            if part.is_empty() {
                continue;
            }
            // As in etcd, `remaining_bytes` does not count the checksum that follows the file.
            remaining_bytes = remaining_bytes.saturating_sub(part.len() as u64);
            let version = release::STORAGE_VERSION.to_owned();
            let blob = part;
            responses.ready_within(SNAPSHOT_READ_TIMEOUT).await?;
            // As in etcd: no header.
            let header = None;
            let part = SnapshotResponse { header, remaining_bytes, blob, version };
            responses.send(&grpc::encode(&part));
        }
        tracing::info!("sent database snapshot to client");
        Ok(())
    }

    /// Makes the storage free its unused space immediately. As in etcd, the response has no header.
    pub(super) async fn defragment(&self, message: Bytes) -> Result<Bytes, Status> {
        let _: DefragmentRequest = grpc::decode(message)?;
        self.member.maintenance.defragment().await?;
        Ok(grpc::encode(&DefragmentResponse { header: None }))
    }

    /// The status of the server as a whole. A copy does not serve, so that no load balancer sends clients early.
    fn serving_status(&self) -> i32 {
        if self.member.reads.is_copy() { HEALTH_NOT_SERVING } else { HEALTH_SERVING }
    }

    /// grpc.health.v1 Check: reports on the server as a whole, which has the empty service name. There are no other
    /// services.
    pub(super) fn health_check(&self, message: Bytes) -> Result<Bytes, Status> {
        let request: HealthCheckRequest = grpc::decode(message)?;
        if !request.service.is_empty() {
            return Err(Status::new(Code::NotFound, "unknown service"));
        }
        Ok(grpc::encode(&HealthCheckResponse { status: self.serving_status() }))
    }

    /// grpc.health.v1 List.
    pub(super) fn health_list(&self) -> Bytes {
        let health = Some(HealthCheckResponse { status: self.serving_status() });
        let all = NamedHealth { service: Some(String::new()), health };
        grpc::encode(&HealthListResponse { statuses: vec![all] })
    }

    /// grpc.health.v1 Watch: sends the health of a service, which changes only when a copy opens.
    pub(super) fn health_watch(
        &self,
        call: &Call,
        message: Bytes,
    ) -> Result<ResponseQueue, Status> {
        let request: HealthCheckRequest = grpc::decode_in_stream(message)?;
        let is_known = request.service.is_empty();
        let status = if is_known { self.serving_status() } else { HEALTH_SERVICE_UNKNOWN };
        let (responses, queue) = self.stream(call, Method::HealthWatch);
        responses.send(&grpc::encode(&HealthCheckResponse { status }));
        let interrupted = self.interrupted(call);
        let api = self.clone();
        tasks::spawn("health-watch", async move {
            let served = async {
                if status == HEALTH_NOT_SERVING {
                    while api.member.reads.is_copy() {
                        tokio::time::sleep(COPY_POLL).await;
                    }
                    responses.send(&grpc::encode(&HealthCheckResponse { status: HEALTH_SERVING }));
                }
                std::future::pending().await
            };
            let status = tokio::select! {
                status = served => status,
                () = responses.disconnected() => Status::canceled(),
                status = interrupted => status,
            };
            responses.finish(status);
        });
        Ok(queue)
    }
}
