//! What a member serves on its client ports while it waits for a cluster: its probes, and the calls with which
//! `quoratectl` forms a cluster or adds it to one. All other requests are refused with the reason for the wait.
//!
//! The member has no users yet. So if certificates name users, only that of `root` may tell it anything. No web page may,
//! with or without TLS: browsers send an `Origin` with every POST.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use http::{Request, Response, Version, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use quorate_base::config::{ClusterState, Config, Url};
use quorate_base::data_dir::names::{PREPARED_RESTORE, UNFINISHED_RESTORE};
use quorate_base::data_dir::{self, Contents};
use quorate_base::identity::Identity;
use quorate_base::memory::{self, Account, ProcessMemory};
use quorate_base::metrics::Metrics;
use quorate_grpc::{self as grpc, Body, Call, Code, CommonName, PREFIX_BYTES, Status};
use quorate_member::Error;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::quorate::operate::{
    DescribeResponse, InitRequest, InitResponse, IntroduceRequest, IntroduceResponse,
    NoticesResponse, WaitingMember,
};
use quorate_raft::Waiting;
use quorate_tasks::clock;

use super::http as plain;
use crate::notices;

/// The maximum size of a request's body.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// The member asks all introduced URLs at once, several times a second.
const INTRODUCED_URLS_MAX: usize = 64;

/// The API of a member that belongs to no cluster yet.
pub(crate) struct WaitingApi {
    pub(crate) waiting: Arc<Waiting>,
    /// The memory for clients, until the member serves them.
    pub(crate) account: Arc<Account>,
    /// The member's identity in the cluster that its settings describe, and the members of that cluster.
    identity: Identity,
    members: Vec<Member>,
    data_dir: PathBuf,
    wal_dir: Option<PathBuf>,
    is_listed: bool,
    /// Whether `--initial-cluster-state` is `existing`.
    only_joins: bool,
    /// Whether clients are identified by their certificates.
    needs_root: bool,
    name: String,
    metrics: Arc<Metrics>,
    /// See [`WaitingApi::set_forming`].
    is_forming: AtomicBool,
}

impl WaitingApi {
    /// The API of the member with `config`, which reports to `waiting`.
    pub(crate) fn new(
        config: &Config,
        identity: Identity,
        waiting: Arc<Waiting>,
        metrics: Arc<Metrics>,
    ) -> WaitingApi {
        let listed = config.initial_cluster.members(&config.initial_cluster_token);
        let members = listed.into_iter().map(|member| Member {
            id: member.id.0,
            name: member.name,
            peer_ur_ls: member.peer_urls.iter().map(Url::to_string).collect(),
            ..Member::default()
        });
        let account = Account::new(
            usize::try_from(config.client_memory_bytes).ok().filter(|bytes| *bytes > 0),
            ProcessMemory::new(Some(memory::memory_bytes() as u64)),
            // The ports limit their descriptors themselves.
            u32::MAX.into(),
            Arc::default(),
        );
        WaitingApi {
            waiting,
            account,
            identity,
            members: members.collect(),
            data_dir: config.data_dir.clone(),
            wal_dir: config.wal_dir.clone(),
            is_listed: !config.is_unlisted(),
            only_joins: config.initial_cluster_state == ClusterState::Existing,
            needs_root: config.listen_client_urls.iter().any(Url::is_secure)
                && config.tls.clients.client_cert_auth,
            name: config.name.clone(),
            metrics,
            is_forming: AtomicBool::new(false),
        }
    }

    /// Records that the member's files are those of an empty cluster that has never had a leader. They do not count as
    /// data, so that an interrupted `member init` can be repeated.
    pub(crate) fn set_forming(&self) {
        self.is_forming.store(true, Relaxed);
    }

    /// Handles a request of the client whose certificate names `user`.
    pub(crate) async fn handle(
        &self,
        request: Request<Incoming>,
        user: Option<CommonName>,
    ) -> Response<Body> {
        let content_type = request.headers().get(header::CONTENT_TYPE);
        let is_grpc = content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
        if !is_grpc || request.version() != Version::HTTP_2 {
            return plain::while_waiting(&request, &self.reason()).await;
        }
        let (head, body) = request.into_parts();
        let call = match Call::read(&head, clock::now) {
            Ok(call) => call,
            Err(rejection) => return rejection.response(),
        };
        let response = async {
            let message = async {
                self.authorize(user.as_ref(), call.is_from_page)?;
                receive(body).await
            };
            match head.uri.path().strip_prefix("/quorate.operate.") {
                Some("Operate/Notices") => Ok(grpc::encode(&self.notices(user.as_ref()))),
                Some("Membership/Describe") => {
                    Ok(grpc::encode(&DescribeResponse { waiting: Some(self.describe()) }))
                }
                Some("Membership/Init") => self.init(grpc::decode(message.await?)?).await,
                Some("Membership/Introduce") => self.introduce(grpc::decode(message.await?)?),
                _ => Err(Status::new(
                    Code::Unavailable,
                    format!("{}: {}", Error::NoLeader, self.reason()),
                )),
            }
        };
        response.await.map_or_else(|status| call.error_response(&status), |it| call.response(it))
    }

    fn reason(&self) -> Arc<str> {
        self.waiting.reason().unwrap_or_else(|| "the member is starting".into())
    }

    fn authorize(&self, user: Option<&CommonName>, is_from_page: bool) -> Result<(), Status> {
        let refusal = if is_from_page {
            "web pages may not call this method"
        } else if self.needs_root && user.is_none_or(|CommonName(name)| &**name != "root") {
            "a waiting member with --client-cert-auth takes this call only with the client certificate of root"
        } else {
            return Ok(());
        };
        Err(Status::new(Code::PermissionDenied, refusal))
    }

    /// The reason for the wait, however short that has been, and what else the member has seen.
    fn notices(&self, user: Option<&CommonName>) -> NoticesResponse {
        let is_root = user.is_some_and(|CommonName(name)| &**name == "root");
        let waiting = notices::waiting(&self.reason());
        let mut findings = self.metrics.notices.findings();
        findings.retain(|finding| finding.kind != waiting.kind);
        let notices = std::iter::once(&waiting).chain(&findings).map(|it| it.to_notice(is_root));
        NoticesResponse { name: self.name.clone(), notices: notices.collect() }
    }

    fn describe(&self) -> WaitingMember {
        WaitingMember {
            reason: self.reason().to_string(),
            cluster_id: self.identity.cluster_id.0,
            member_id: self.identity.member_id.0,
            members: self.members.clone(),
            init_obstacle: self.init_obstacle().unwrap_or_default(),
            join_obstacle: self.data_in_place().unwrap_or_default(),
            is_listed: self.is_listed,
        }
    }

    /// Describes files that the member would use, or has to set aside first.
    fn data_in_place(&self) -> Option<String> {
        let data = Contents::of(&self.data_dir).data_entry().map(|name| self.data_dir.join(name));
        let path = data.or_else(|| self.wal_dir.clone().filter(|dir| data_dir::has_log(dir)))?;
        Some(format!("it has data in {}", path.display()))
    }

    /// Why the member must not help to form an empty cluster. Any trace of data shows that this is no first start.
    fn init_obstacle(&self) -> Option<String> {
        let restores = [UNFINISHED_RESTORE, PREPARED_RESTORE].map(|name| self.data_dir.join(name));
        let mut dirs = std::iter::once(&self.data_dir).chain(&self.wal_dir);
        if let Some(data) = self.data_in_place().filter(|_| !self.is_forming.load(Relaxed)) {
            Some(data)
        } else if let Some(path) = dirs.find_map(|dir| data_dir::find_set_aside(dir)) {
            Some(format!("it has data that was set aside, in {}", path.display()))
        } else if let Some(path) = restores.iter().find(|path| path.exists()) {
            Some(format!(
                "it was reset, or has a restore that has failed or is not complete; see {}",
                path.display()
            ))
        } else if !self.is_listed {
            Some("its machine is missing from its own --quorate-members".to_owned())
        } else {
            self.only_joins.then(|| "its settings have --initial-cluster-state=existing".to_owned())
        }
    }

    /// Lets the member form a cluster until it has, or the call is dropped.
    async fn init(&self, request: InitRequest) -> Result<Bytes, Status> {
        let has_other_list = request.cluster_id != self.identity.cluster_id.0;
        let other_list = || has_other_list.then(|| "it lists other members".to_owned());
        if let Some(obstacle) = self.init_obstacle().or_else(other_list) {
            return Err(Status::new(Code::FailedPrecondition, obstacle));
        }
        tracing::info!("`quoratectl member init` lets this member form a new cluster");
        let _permit = self.waiting.permit_forming();
        self.waiting.until(false).await;
        Ok(grpc::encode(&InitResponse {}))
    }

    fn introduce(&self, IntroduceRequest { peer_urls }: IntroduceRequest) -> Result<Bytes, Status> {
        if peer_urls.len() > INTRODUCED_URLS_MAX
            || peer_urls.iter().any(|url| Url::parse(url).is_err())
        {
            let text = format!("expected at most {INTRODUCED_URLS_MAX} peer URLs");
            return Err(Status::new(Code::InvalidArgument, text));
        }
        self.waiting.introduce(peer_urls);
        Ok(grpc::encode(&IntroduceResponse {}))
    }
}

/// Reads a small request that is not compressed, and returns it without its prefix.
async fn receive(body: Incoming) -> Result<Bytes, Status> {
    let invalid =
        || Status::new(Code::InvalidArgument, "the request is incomplete, compressed or too large");
    let mut body = Limited::new(body, REQUEST_BYTES_MAX);
    // Copy each frame, because even a tiny one keeps a whole buffer of the connection alive.
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame.map_err(|_| invalid())?.into_data().unwrap_or_default());
    }
    if bytes.len() < PREFIX_BYTES || bytes[0] != 0 {
        return Err(invalid());
    }
    Ok(Bytes::from(bytes).slice(PREFIX_BYTES..))
}
