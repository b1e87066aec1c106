//! An authenticated connection to one member, and the probe that tells whether that member is healthy.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use quorate_proto::etcdserverpb::MemberListRequest;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::quorate::operate::FeaturesRequest;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use tokio::time::timeout_at;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::clock::now;
use crate::transport::refusal::Refusal;
use crate::transport::status;

/// A member that does not support request ids is asked again after this time, because the cluster behind a proxy may
/// have moved from etcd to Quorate.
const FEATURES_RETRY: Duration = Duration::from_secs(30);

/// A connection to one member, with the token for its calls.
#[derive(Clone)]
pub struct Session {
    /// The HTTP/2 connection.
    pub channel: Channel,
    /// The index of the session's endpoint in the client's list of endpoints.
    pub endpoint: usize,
    /// The auth token; `None` without authentication.
    token: Option<MetadataValue<Ascii>>,
    health: Arc<Mutex<Health>>,
}

type Probe = Shared<BoxFuture<'static, Result<(), Status>>>;

/// What is known about the member. All clones of a session share it, so that many calls need only one probe.
struct Health {
    /// When the member was last known to be healthy.
    confirmed_at: Instant,
    /// The latest probe, and when it was started.
    probe: Option<(Instant, Probe)>,
    /// When the member was asked for the lifetime of request ids, and its answer.
    request_ids: Option<(Instant, Duration)>,
    /// Whether the member has confirmed that the cluster stores messages.
    stores_messages: bool,
}

impl Session {
    pub(crate) fn new(
        channel: Channel,
        endpoint: usize,
        token: Option<MetadataValue<Ascii>>,
    ) -> Self {
        let health = Arc::new(Mutex::new(Health {
            confirmed_at: now(),
            probe: None,
            request_ids: None,
            stores_messages: false,
        }));
        Self { channel, endpoint, token, health }
    }

    /// Wraps a message in a request, and adds the metadata that every call carries.
    pub fn request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("client-api-version", MetadataValue::from_static("3.7"));
        if let Some(token) = &self.token {
            metadata.insert("token", token.clone());
        }
        request
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.token.is_some()
    }

    /// Whether `self` and `other` are clones of the same session.
    pub(crate) fn is(&self, other: &Session) -> bool {
        Arc::ptr_eq(&self.health, &other.health)
    }

    /// Records that the member has served a call.
    pub(crate) fn confirm(&self) {
        self.health.lock().confirmed_at = now();
    }

    /// The time since the member was last known to be healthy.
    pub(crate) fn silence(&self) -> Duration {
        self.health.lock().confirmed_at.elapsed()
    }

    /// Records that the cluster stores messages. That lasts, because its feature level never decreases.
    pub(crate) fn confirm_messages(&self) {
        self.health.lock().stores_messages = true;
    }

    /// Whether the member has confirmed that the cluster stores messages.
    pub(crate) fn stores_messages(&self) -> bool {
        self.health.lock().stores_messages
    }

    /// Returns how long the cluster remembers a request id; zero if the cluster does not support request ids.
    pub(crate) async fn request_id_lifetime(&self) -> Result<Duration, Status> {
        if let Some(lifetime) = self.known_request_id_lifetime() {
            return Ok(lifetime);
        }
        let mut operate = OperateClient::new(self.channel.clone());
        let seconds = match operate.features(self.request(FeaturesRequest {})).await {
            Ok(features) => features.get_ref().request_id_seconds,
            Err(error) if status::is_member_failure(&error) || Refusal::Learner.is(&error) => {
                return Err(error);
            }
            // Treat any other error as a lack of support: etcd does not know this call, and a proxy may refuse it.
            Err(_) => 0,
        };
        let lifetime = Duration::from_secs(seconds.into());
        self.health.lock().request_ids = Some((now(), lifetime));
        Ok(lifetime)
    }

    /// Whether the member has recently said that it does not recognize request ids.
    pub(crate) fn lacks_request_ids(&self) -> bool {
        self.known_request_id_lifetime() == Some(Duration::ZERO)
    }

    fn known_request_id_lifetime(&self) -> Option<Duration> {
        let (asked_at, lifetime) = self.health.lock().request_ids?;
        (!lifetime.is_zero() || asked_at.elapsed() < FEATURES_RETRY).then_some(lifetime)
    }

    /// Checks within `limit` that the member responds and is in contact with a majority.
    pub(crate) async fn probe(&self, limit: Duration) -> Result<(), Status> {
        let (started, probe) = {
            let mut health = self.health.lock();
            // Reuse an unfinished probe instead of restarting it. Otherwise, if callers kept giving up early, no probe
            // would ever time out, and an unresponsive member would go unnoticed.
            health.probe.take_if(|(at, probe)| probe.peek().is_some() && at.elapsed() >= limit);
            health.probe.get_or_insert_with(|| (now(), self.new_probe())).clone()
        };
        let result = timeout_at((started + limit).into(), probe).await;
        result.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))?;
        let mut health = self.health.lock();
        health.confirmed_at = health.confirmed_at.max(started);
        Ok(())
    }

    /// Creates a probe: a linearizable read that needs no permission for any key. A refusal because of a missing login
    /// counts as success, since it shows that the member responds and has a leader.
    fn new_probe(&self) -> Probe {
        let mut request = self.request(MemberListRequest { linearizable: true });
        require_leader(&mut request);
        let mut cluster = ClusterClient::new(self.channel.clone());
        let probe = async move {
            match cluster.member_list(request).await {
                Err(error) if status::is_member_failure(&error) || Refusal::Learner.is(&error) => {
                    Err(error)
                }
                _ => Ok(()),
            }
        };
        probe.boxed().shared()
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Session").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

/// Marks the request so that a member without a leader refuses it instead of waiting for a leader.
pub(crate) fn require_leader<M>(request: &mut Request<M>) {
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
}
