//! `--discovery-endpoints`: the initial members of a new cluster find each other by registering in another, running
//! cluster.
//!
//! ```text
//! /_etcd/registry/TOKEN/_config/size        number of members; written by the operator
//! /_etcd/registry/TOKEN/members/ID          NAME=URL,… of one member; written by that member
//! ```
//!
//! The layout is the same as in etcd, so that etcd's members and tools can use the same registry. If more members
//! register than the configured size allows, those that registered first form the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::config::{ConfigError, DiscoveryCluster, InitialCluster, KeyPair, TlsSettings};
use quorate_base::tls::Tls;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{AuthenticateRequest, PutRequest, RangeRequest, RangeResponse};
use quorate_raft::{Connector, PeerConnection, TcpConnector, Timeouts};
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

/// The interval at which a new member polls the discovery cluster.
const DISCOVERY_POLL: Duration = Duration::from_secs(1);

/// Registers this member and waits until all members have registered. `own` contains only this member. Returns all
/// members.
///
/// # Errors
/// The size is not configured, the cluster is full, or another member has the same name.
pub(crate) async fn join(
    registry: &DiscoveryCluster,
    tls: &TlsSettings,
    own: &InitialCluster,
) -> Result<InitialCluster, ConfigError> {
    // Validate first: an invalid registration would make all members fail.
    InitialCluster::parse(&own.to_string()).map_err(ConfigError::InitialCluster)?;
    registry.tls.client_certificate.iter().try_for_each(KeyPair::check)?;
    let tls = Tls::client_config(tls, &registry.tls);
    let tls = tls.map_err(|error| ConfigError::DiscoveryCluster(error.to_string()))?;
    let mut client = RegistryClient {
        registry,
        network: TcpConnector::new(Some(Arc::new(tls)), Timeouts::default()),
        session: None,
        failures: 0,
    };
    let home = format!("/_etcd/registry/{}", registry.token);
    let member = own.members(&registry.token).pop().expect("this member is in its own cluster");
    let key = format!("{home}/members/{}", member.id);
    let mut is_written = false;
    loop {
        let size = size(&client.read(&format!("{home}/_config/size"), false).await)?;
        let found = client.read(&format!("{home}/members"), true).await;
        let mut found: Vec<_> =
            found.kvs.into_iter().filter(|pair| pair.value.contains(&b'=')).collect();
        found.sort_by_key(|pair| pair.create_revision);
        found.truncate(size);
        let is_complete = found.len() == size;
        if is_complete && !found.iter().any(|pair| pair.key == key.as_bytes()) {
            return Err(refused("cluster is full"));
        }
        if !is_written {
            // As in etcd, overwrite any earlier registration, which may have a different name.
            let key = key.clone().into();
            let value = own.to_string().into();
            client.write(PutRequest { key, value, ..PutRequest::default() }).await;
            is_written = true;
            continue;
        }
        if is_complete {
            let values = found.iter().map(|pair| str::from_utf8(&pair.value));
            let values: Vec<&str> =
                values.collect::<Result<_, _>>().map_err(|_| refused("invalid peer URL"))?;
            if let Some(cluster) = cluster_of(&values, &member.name)? {
                return Ok(cluster);
            }
        }
        tracing::info!(found = found.len(), size, "waiting for the other members");
        tokio::time::sleep(DISCOVERY_POLL).await;
    }
}

fn refused(reason: &str) -> ConfigError {
    ConfigError::DiscoveryCluster(format!("discovery: {reason}"))
}

fn size(found: &RangeResponse) -> Result<usize, ConfigError> {
    let pair = found.kvs.first().ok_or_else(|| refused("size key not found"))?;
    let size = str::from_utf8(&pair.value).ok().and_then(|text| text.parse().ok());
    size.filter(|size| *size > 0).ok_or_else(|| refused("size key is bad"))
}

/// Builds the initial cluster from the registrations `values`, each of the form `NAME=URL,…`. `name` is this member's
/// name. Returns `None` while two other members share a name. Those members refuse to start, and have to register again
/// with new names.
///
/// # Errors
/// Fails if a URL is invalid, or if `name` is not registered exactly once. Without this check, members with the same
/// name would count as one member with several URLs, and each of them would form a cluster alone.
fn cluster_of(values: &[&str], name: &str) -> Result<Option<InitialCluster>, ConfigError> {
    let names: Vec<&str> =
        values.iter().map(|value| value.split('=').next().unwrap_or_default()).collect();
    match names.iter().filter(|other| **other == name).count() {
        0 => return Err(refused("another member has registered the peer URLs of this one")),
        1 => {}
        count => {
            let reason =
                format!("{count} members are named {name:?}; start each with its own --name");
            return Err(refused(&reason));
        }
    }
    if names.iter().collect::<BTreeSet<_>>().len() < names.len() {
        tracing::warn!(?names, "other members have the same --name; start each with its own");
        return Ok(None);
    }
    let cluster = InitialCluster::parse(&values.join(","));
    cluster.map(Some).map_err(|_| refused("invalid peer URL"))
}

/// Client of the cluster that holds the registry. Retries each request until it succeeds.
struct RegistryClient<'r> {
    registry: &'r DiscoveryCluster,
    network: TcpConnector,
    /// The connection in use, with the token of the authenticated user.
    session: Option<(PeerConnection, Option<String>)>,
    /// Failed attempts since the last successful read or write. A successful login does not reset this count, because
    /// logins can succeed while all other requests fail.
    failures: u32,
}

impl RegistryClient<'_> {
    async fn read(&mut self, key: &str, is_prefix: bool) -> RangeResponse {
        let end = if is_prefix { [key.as_bytes(), b"0"].concat() } else { Vec::new() };
        let start = if is_prefix { format!("{key}/") } else { key.to_owned() };
        let request =
            RangeRequest { key: start.into(), range_end: end.into(), ..Default::default() };
        loop {
            let (connection, token) = self.connect().await;
            let mut client = KvClient::new(connection);
            if let Some(response) =
                self.try_call(client.range(with_token(token, request.clone()))).await
            {
                self.failures = 0;
                return response;
            }
            self.back_off().await;
        }
    }

    async fn write(&mut self, request: PutRequest) {
        loop {
            let (connection, token) = self.connect().await;
            if self
                .try_call(KvClient::new(connection).put(with_token(token, request.clone())))
                .await
                .is_some()
            {
                self.failures = 0;
                return;
            }
            self.back_off().await;
        }
    }

    /// The current connection, or a new one to the next endpoint.
    async fn connect(&mut self) -> (PeerConnection, Option<String>) {
        loop {
            if let Some(session) = &self.session {
                return session.clone();
            }
            let endpoints = &self.registry.endpoints;
            let url = &endpoints[self.failures as usize % endpoints.len()];
            let connection = match self.network.connect(0, url) {
                Ok(connection) => connection,
                Err(error) => {
                    tracing::warn!(%error, "cannot use a discovery endpoint");
                    self.back_off().await;
                    continue;
                }
            };
            let Some((name, password)) = self.registry.login.clone() else {
                self.session = Some((connection, None));
                continue;
            };
            let login = AuthenticateRequest { name, password };
            let mut client = AuthClient::new(connection.clone());
            if let Some(response) = self.try_call(client.authenticate(login)).await {
                self.session = Some((connection, Some(response.token)));
                continue;
            }
            self.back_off().await;
        }
    }

    /// Sends a request with the configured timeout. Failures are logged.
    async fn try_call<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Option<T> {
        let late = |_| Err(Status::deadline_exceeded("the request timed out"));
        match tokio::time::timeout(self.registry.timeout, call).await.unwrap_or_else(late) {
            Ok(response) => Some(response.into_inner()),
            Err(error) => {
                tracing::warn!(%error, "a request to the discovery endpoint failed");
                None
            }
        }
    }

    /// Closes the connection and waits before the next attempt. As in etcd, the backoff is exponential, up to 256 s.
    async fn back_off(&mut self) {
        self.session = None;
        self.failures += 1;
        tokio::time::sleep(Duration::from_secs(1 << self.failures.min(8))).await;
    }
}

fn with_token<T>(token: Option<String>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(Ok(token)) = token.map(MetadataValue::try_from) {
        request.metadata_mut().insert("token", token);
    }
    request
}

#[cfg(test)]
mod tests {
    use quorate_base::config::TlsInfo;
    use quorate_tasks::clock;

    use super::*;

    /// Regression: each login reset the backoff, so a user without permissions tried again every two seconds forever.
    #[tokio::test(start_paused = true)]
    async fn logins_do_not_reset_the_backoff() {
        let registry = DiscoveryCluster {
            endpoints: vec!["http://127.0.0.1:1".to_owned()],
            token: "t".to_owned(),
            timeout: Duration::from_secs(1),
            login: None,
            tls: TlsInfo::default(),
        };
        let network = TcpConnector::default();
        let mut client =
            RegistryClient { registry: &registry, network, session: None, failures: 0 };
        let began = clock::now();
        for _ in 0..3 {
            let login = async { Ok(tonic::Response::new(())) };
            assert!(client.try_call(login).await.is_some());
            client.back_off().await;
        }
        assert_eq!((clock::now() - began).as_secs(), 2 + 4 + 8);
    }

    /// Regression: members with the same name each formed a cluster of their own.
    #[test]
    fn members_need_different_names() {
        let registered = ["a=http://h:1,a=http://h:2", "b=http://h:3", "b=http://h:4"];
        let cluster = cluster_of(&registered[..2], "b").unwrap().unwrap();
        assert_eq!(cluster.to_string(), "a=http://h:1,a=http://h:2,b=http://h:3");
        assert_eq!(cluster_of(&registered, "a"), Ok(None), "the others are started again");
        for (name, reason) in
            [("b", "2 members are named \"b\""), ("c", "the peer URLs of this one")]
        {
            let error = cluster_of(&registered, name).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
