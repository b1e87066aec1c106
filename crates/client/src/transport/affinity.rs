//! Keeps a client with its own cluster: that of the first member that it has used.
//!
//! Each new connection asks its member for the cluster, so requests cost nothing.
//!
//! That also works with etcd. Behind a load balancer that mixes two clusters, a reconnect can reach another member than
//! its check did.
//!
//! **Invariant:** the client moves to another cluster only if no endpoint responds for its own.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::Uri;
use parking_lot::Mutex;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{AuthenticateRequest, MemberListRequest};
use tokio::time::timeout;
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use crate::cluster_id::ClusterId;
use crate::transport::dial::Dialer;
use crate::transport::session::{Session, require_leader};
use crate::transport::settings::{Credentials, Notice, Settings};
use crate::transport::status;

/// The search for the own cluster opens at least this many connections, because an endpoint may be a load balancer.
const SEARCH_CONNECTIONS_MIN: usize = 3;

/// How to reach one endpoint.
pub(crate) struct Route {
    pub(crate) name: String,
    pub(crate) dialer: Dialer,
    pub(crate) endpoint: Endpoint,
}

/// What a member says about its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Member(ClusterId),
    /// Its cluster was formed again without it.
    KeptOut,
    /// It would tell after a login, which is slow or lacks a leader.
    LoginDelayed,
    /// It refuses this client, for example its password.
    Refused,
    /// Its response names no cluster, as that of a proxy.
    Undisclosed,
    Silent,
}

/// The cluster of a client.
pub(crate) struct Affinity {
    routes: Vec<Route>,
    settings: Settings,
    state: Mutex<State>,
}

struct State {
    own: Option<ClusterId>,
    /// For each endpoint, the cluster that it has named most recently.
    seen: Vec<Option<ClusterId>>,
    /// For each endpoint, the other cluster that the observer was told about.
    reported: Vec<Option<ClusterId>>,
}

impl Affinity {
    pub(crate) fn new(routes: Vec<Route>, settings: Settings) -> Arc<Self> {
        let unknown = vec![None; routes.len()];
        let state = Mutex::new(State { own: None, seen: unknown.clone(), reported: unknown });
        Arc::new(Self { routes, settings, state })
    }

    /// Connects to the endpoint `index`, whatever its cluster.
    pub(crate) async fn connect(&self, index: usize) -> Result<Channel, tonic::transport::Error> {
        let Route { dialer, endpoint, .. } = &self.routes[index];
        Box::pin(endpoint.connect_with_connector(dialer.clone())).await
    }

    /// Like [`Affinity::connect`], but the channel checks the cluster whenever it reconnects by itself.
    pub(crate) async fn connect_guarded(
        self: &Arc<Self>,
        index: usize,
    ) -> Result<Channel, tonic::transport::Error> {
        let dialer = GuardedDialer { affinity: Arc::clone(self), index, has_dialed: false };
        Box::pin(self.routes[index].endpoint.connect_with_connector(dialer)).await
    }

    /// Asks a member for its cluster, within the connect timeout. The call continues if the future is dropped, so that a
    /// second cluster is reported even if another endpoint is faster.
    #[expect(clippy::disallowed_methods, reason = "a library runs on its caller's runtime")]
    pub(crate) fn ask_detached(
        self: &Arc<Self>,
        index: usize,
        channel: Channel,
    ) -> impl Future<Output = Answer> + use<> {
        let affinity = Arc::clone(self);
        let task = tokio::spawn(async move {
            let answer = timeout(affinity.settings.connect_timeout, affinity.ask(index, channel));
            answer.await.unwrap_or(Answer::Silent)
        });
        async { task.await.unwrap_or(Answer::Silent) }
    }

    /// Asks a member for its cluster, which needs no majority. The caller sets the deadline.
    pub(crate) async fn ask(&self, index: usize, channel: Channel) -> Answer {
        let token = match &self.settings.credentials {
            Credentials::Token(token) => token.parse().ok(),
            Credentials::Anonymous | Credentials::Password { .. } => None,
        };
        let session = Session::new(channel.clone(), index, token);
        let request = session.request(MemberListRequest { linearizable: false });
        let result = ClusterClient::new(channel).member_list(request).await;
        let metadata = result.as_ref().map_or_else(Status::metadata, Response::metadata);
        let answer = match (ClusterId::from_member_list(&result), &result) {
            _ if metadata.contains_key("quorate-kept-out") => Answer::KeptOut,
            (Some(cluster), _) => Answer::Member(cluster),
            (None, Ok(_)) => Answer::Undisclosed,
            (None, Err(error)) if status::is_member_failure(error) => Answer::Silent,
            (None, Err(_)) => self.ask_by_login(session).await,
        };
        if let Answer::Member(cluster) = answer {
            self.state.lock().seen[index] = Some(cluster);
            self.report_others();
        }
        answer
    }

    /// With authentication, etcd names its cluster only to users.
    async fn ask_by_login(&self, session: Session) -> Answer {
        // The first connection has nothing to compare, and learns the cluster from its own login.
        let (Credentials::Password { user, password }, Some(_)) =
            (&self.settings.credentials, self.own())
        else {
            return Answer::Refused;
        };
        let mut request =
            session.request(AuthenticateRequest { name: user.clone(), password: password.clone() });
        require_leader(&mut request);
        let mut auth = AuthClient::new(session.channel);
        // A login hangs until the member notices that it has lost its leader. That must not count as silence.
        let login = timeout(self.settings.connect_timeout / 2, auth.authenticate(request));
        match login.await {
            Ok(Ok(login)) => ClusterId::from_header(login.get_ref().header)
                .map_or(Answer::Undisclosed, Answer::Member),
            Ok(Err(error)) if status::is_transport(&error) => Answer::Silent,
            Ok(Err(error)) if !status::is_temporary(&error) => Answer::Refused,
            Ok(Err(_)) | Err(_) => Answer::LoginDelayed,
        }
    }

    /// Decides whether the client may use the member at `index`, and makes its cluster the client's own if so.
    /// Otherwise returns the reason.
    pub(crate) async fn admit(&self, index: usize, answer: Answer) -> Result<(), String> {
        match (self.own(), answer) {
            (Some(own), Answer::Member(other)) if own.differs_from(other) => {
                if !self.settings.follows_other_cluster || self.responds(own).await {
                    return Err(format!("it belongs to cluster {other}, not to cluster {own}"));
                }
                self.change(own, other, index)
            }
            (_, Answer::Member(cluster)) => {
                self.learn(cluster);
                Ok(())
            }
            (Some(own), Answer::Refused) => match self.responds(own).await {
                true => Err(format!("it refuses this client, and may not belong to cluster {own}")),
                // Let the login or the request fail, which tells the program why.
                false => Ok(()),
            },
            // A member that is kept out serves only its status, and refuses the rest with the reason.
            (None, _) | (_, Answer::Undisclosed | Answer::KeptOut) => Ok(()),
            // The login of the session waits longer, and its response is checked.
            (_, Answer::LoginDelayed) => Ok(()),
            (Some(_), Answer::Silent) => Err("no response".to_owned()),
        }
    }

    /// Records the cluster of the member in use, unless it contradicts what is known.
    fn learn(&self, cluster: ClusterId) {
        {
            let mut state = self.state.lock();
            let own = state.own.get_or_insert(cluster);
            if !own.differs_from(cluster) {
                own.incarnation = own.incarnation.or(cluster.incarnation);
            }
        }
        self.report_others();
    }

    pub(crate) fn own(&self) -> Option<ClusterId> {
        self.state.lock().own
    }

    /// Whether any endpoint may have a member of `own`. It needs no leader, or each election would move the client.
    async fn responds(&self, own: ClusterId) -> bool {
        let count = self.routes.len();
        let is_own = |number: usize| async move {
            let Ok(channel) = self.connect(number % count).await else { return false };
            match self.ask(number % count, channel).await {
                Answer::Member(cluster) => !own.differs_from(cluster),
                Answer::LoginDelayed => true,
                Answer::KeptOut | Answer::Refused | Answer::Undisclosed | Answer::Silent => false,
            }
        };
        let answers: FuturesUnordered<_> =
            (0..count.max(SEARCH_CONNECTIONS_MIN)).map(is_own).collect();
        let search = answers.any(std::future::ready);
        timeout(self.settings.connect_timeout, search).await.unwrap_or(false)
    }

    /// Moves the client from `old` to `new`, unless a concurrent connection has moved it already.
    fn change(&self, old: ClusterId, new: ClusterId, index: usize) -> Result<(), String> {
        let mut state = self.state.lock();
        match state.own {
            Some(own) if !own.differs_from(new) => return Ok(()),
            Some(own) if own.differs_from(old) => {
                return Err(format!("it belongs to cluster {new}, not to cluster {own}"));
            }
            _ => state.own = Some(new),
        }
        state.seen.fill(None);
        state.reported.fill(None);
        drop(state);
        let endpoint = &self.routes[index].name;
        self.settings.notify(&Notice::ClusterChanged { endpoint, old, new });
        Ok(())
    }

    /// Tells the observer about each endpoint of another cluster, once.
    fn report_others(&self) {
        for (index, route) in self.routes.iter().enumerate() {
            let mut state = self.state.lock();
            let (Some(own), Some(other)) = (state.own, state.seen[index]) else { continue };
            if own.differs_from(other) && state.reported[index].replace(other) != Some(other) {
                drop(state);
                self.settings.notify(&Notice::OtherCluster { endpoint: &route.name, own, other });
            }
        }
    }

    /// Checks the endpoint `index` on a connection of its own.
    async fn check(&self, index: usize) -> io::Result<()> {
        let channel = self.connect(index).await.map_err(io::Error::other)?;
        self.admit(index, self.ask(index, channel).await).await.map_err(io::Error::other)
    }
}

/// The dialer of one channel. tonic reconnects a broken channel without telling its user, and by then another cluster
/// may have the address. A refusal here counts as a failure to connect, so the waiting request is retried elsewhere.
struct GuardedDialer {
    affinity: Arc<Affinity>,
    index: usize,
    /// The creator of the channel checks its first connection.
    has_dialed: bool,
}

impl Service<Uri> for GuardedDialer {
    type Response = <Dialer as Service<Uri>>::Response;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let is_reconnect = std::mem::replace(&mut self.has_dialed, true);
        let affinity = Arc::clone(&self.affinity);
        let index = self.index;
        Box::pin(async move {
            if is_reconnect && affinity.own().is_some() {
                // Leave half of the time for the connection itself.
                timeout(affinity.settings.connect_timeout / 2, affinity.check(index)).await??;
            }
            affinity.routes[index].dialer.clone().call(uri).await
        })
    }
}
