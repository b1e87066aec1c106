//! Binds the ports, as configured.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;

use quorate_base::config::{Config, Scheme, Url};
use quorate_base::memory::ClientKind;
use quorate_base::tls::Tls;
use quorate_member::Member;
use quorate_proto::quorate::peer::RedisEndpoint;
use quorate_redis_server::service::{RedisAddresses, RedisPort, RedisService};
use tokio::sync::Semaphore;

use super::bind::{self, Bound};
use super::handshake::{ListenerPolicy, PREFACE};
use crate::api::http::Port;

/// The maximum number of concurrent TLS handshakes. Connections beyond it are closed.
const TLS_HANDSHAKES_MAX: usize = 20_000;

/// A port that cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {url}: {source}; is another server running there?")]
pub struct ListenError {
    /// The address as configured.
    pub url: String,
    /// The error of the operating system.
    #[source]
    pub source: io::Error,
}

/// The bound ports.
pub(crate) struct Listeners {
    pub(crate) clients: Vec<Listener>,
    /// Ports of `--listen-client-http-urls`. If there are any, the ports in `clients` serve only gRPC.
    pub(crate) http: Vec<Listener>,
    pub(crate) peers: Vec<Listener>,
    /// Ports of `--listen-metrics-urls`.
    pub(crate) metrics: Vec<Listener>,
    /// Ports of `--quorate-redis-urls`.
    pub(crate) redis: Vec<Listener>,
    /// Ports of `--quorate-redis-sentinel-urls`.
    pub(crate) sentinel: Vec<Listener>,
    /// Ports of `--quorate-zookeeper-urls`.
    pub(crate) zookeeper: Vec<Listener>,
    /// The port of the ZooKeeper admin server.
    pub(crate) zookeeper_admin: Vec<Listener>,
    /// Ports of `--quorate-dynamodb-urls`.
    pub(crate) dynamodb: Vec<Listener>,
}

/// The protocol that a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http(Port),
    Redis(RedisPort),
    ZooKeeper,
}

impl Protocol {
    /// The API whose quota of memory and file descriptors this protocol's connections count against.
    pub(crate) fn client_kind(self) -> ClientKind {
        match self {
            Protocol::Http(Port::Clients | Port::Grpc | Port::Http) => ClientKind::Etcd,
            Protocol::Http(Port::Metrics) => ClientKind::Metrics,
            Protocol::Http(Port::DynamoDb) => ClientKind::DynamoDb,
            Protocol::Http(Port::ZooKeeperAdmin) | Protocol::ZooKeeper => ClientKind::ZooKeeper,
            Protocol::Redis(_) => ClientKind::Redis,
        }
    }

    /// The name of the protocol's clients in log messages; `None` for etcd clients.
    pub(crate) fn other_clients(self) -> Option<&'static str> {
        match self {
            Protocol::Http(Port::DynamoDb) => Some("DynamoDB's clients"),
            Protocol::Http(Port::ZooKeeperAdmin) => Some("ZooKeeper's admin commands"),
            Protocol::Http(_) => None,
            Protocol::Redis(RedisPort::Commands) => Some("Redis's clients"),
            Protocol::Redis(RedisPort::Sentinel) => Some("Sentinel clients"),
            Protocol::ZooKeeper => Some("ZooKeeper's clients"),
        }
    }
}

/// A bound port or Unix socket.
pub(crate) struct Listener {
    pub(super) bound: Bound,
    /// As configured.
    url: Url,
    /// `None` if the port does not use TLS.
    pub(super) policy: Option<ListenerPolicy>,
}

impl Listener {
    /// Another handle of the same socket, for another runtime.
    pub(super) fn try_clone(&self) -> io::Result<Listener> {
        let bound = self.bound.try_clone()?;
        Ok(Listener { bound, url: self.url.clone(), policy: self.policy.clone() })
    }

    /// Refuses connections, but keeps the port.
    fn pause(&self) {
        // Do not pause a port whose number the OS has chosen. Pausing would release such a port, and is not needed
        // because no client knows its number yet.
        if self.url.port() != 0 {
            // If this fails, clients can connect early and have to wait.
            drop(self.bound.pause());
        }
    }

    /// Lets clients connect.
    pub(crate) fn listen(&self) -> Result<(), ListenError> {
        let failed = |source| ListenError { url: self.url.as_str().to_owned(), source };
        self.bound.listen().map_err(failed)
    }

    /// The local address; `None` for a Unix socket.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.bound.address()
    }

    /// The addresses that Redis clients can connect to. A port that accepts both TLS and plaintext has one address for
    /// each. `host` replaces an unspecified address such as `0.0.0.0`.
    fn redis_endpoints(&self, host: &str) -> Vec<RedisEndpoint> {
        let Some(address) = self.address() else { return Vec::new() };
        let ip = address.ip().to_canonical();
        let host = if ip.is_unspecified() { host.to_owned() } else { ip.to_string() };
        let kinds = match &self.policy {
            None => &[false][..],
            Some(policy) if policy.allows_plaintext => &[false, true],
            Some(_) => &[true],
        };
        let port = address.port().into();
        kinds
            .iter()
            .map(|is_secure| RedisEndpoint { host: host.clone(), port, is_secure: *is_secure })
            .collect()
    }
}

/// Tells the member which Redis addresses and master names to advertise. `bound` holds two lists: the ports that serve
/// all commands, and the Sentinel ports.
pub(crate) fn set_redis_addresses(member: &Arc<Member>, config: &Config, bound: [&[Listener]; 2]) {
    let (redis, [ports, sentinel_ports]) = (&config.redis, bound);
    let host = config.advertise_client_urls.first().map_or("127.0.0.1", Url::host);
    let sentinel_host = redis.advertised_urls.first().map_or(host, Url::host);
    RedisService::of(member).set_addresses(RedisAddresses {
        endpoints: redis_endpoints(&redis.advertised_urls, ports, host),
        sentinel_endpoints: redis_endpoints(
            &redis.advertised_sentinel_urls,
            sentinel_ports,
            sentinel_host,
        ),
        names: redis.master_name.split(',').map(|name| name.trim().to_owned()).collect(),
    });
}

/// The `advertised` addresses, or else those of the `bound` ports. For `host`, see [`Listener::redis_endpoints`].
fn redis_endpoints(advertised: &[Url], bound: &[Listener], host: &str) -> Vec<RedisEndpoint> {
    if advertised.is_empty() {
        return bound.iter().flat_map(|listener| listener.redis_endpoints(host)).collect();
    }
    let endpoint = |url: &Url| RedisEndpoint {
        host: url.host().to_owned(),
        port: url.port().into(),
        is_secure: url.is_secure(),
    };
    advertised.iter().map(endpoint).collect()
}

impl Listeners {
    /// What the ports in [`Listeners::clients`] serve.
    pub(crate) fn client_port(&self) -> Port {
        if self.http.is_empty() { Port::Clients } else { Port::Grpc }
    }

    /// Binds all configured URLs. As in etcd, etcd clients can connect at once, and wait while the member starts.
    /// Clients of other protocols are refused until [`Listener::listen`], so that they try another member.
    pub(crate) fn bind(config: &Config, tls: &Tls) -> Result<Listeners, ListenError> {
        let clients = tls.clients.as_ref().map(|tls_config| ListenerPolicy {
            tls_config: Arc::clone(tls_config),
            preface: PREFACE,
            allows_plaintext: false,
            verify_client_san: false,
            has_user_names: config.tls.clients.client_cert_auth,
            is_for_clients: true,
            rejection_message: "rejected connection on client endpoint",
            handshakes: Arc::new(Semaphore::new(TLS_HANDSHAKES_MAX)),
        });
        // Do not wait for a preface: Redis and ZooKeeper have their own timeouts for silent clients.
        let others =
            clients.as_ref().map(|policy| ListenerPolicy { preface: b"", ..policy.clone() });
        let peers = tls.peers.as_ref().map(|tls_config| ListenerPolicy {
            tls_config: Arc::clone(tls_config),
            preface: PREFACE,
            allows_plaintext: false,
            verify_client_san: config.tls.peers.verify_client_san,
            has_user_names: false,
            is_for_clients: false,
            rejection_message: "rejected connection on peer endpoint",
            handshakes: Arc::new(Semaphore::new(TLS_HANDSHAKES_MAX)),
        });
        let options = SocketOptions { reuse_port: config.reuse_port, mode: None };
        let redis_options = SocketOptions { mode: config.redis.socket_mode, ..options };
        let listeners = Listeners {
            clients: bind_all(&config.listen_client_urls, clients.as_ref(), options)?,
            http: bind_all(&config.listen_client_http_urls, clients.as_ref(), options)?,
            peers: bind_all(&config.listen_peer_urls, peers.as_ref(), options)?,
            metrics: bind_all(&config.listen_metrics_urls, clients.as_ref(), options)?,
            redis: bind_all(&config.redis.listen_urls, others.as_ref(), redis_options)?,
            sentinel: bind_all(&config.redis.sentinel_urls, others.as_ref(), options)?,
            zookeeper: bind_all(&config.zookeeper.listen_urls, others.as_ref(), options)?,
            zookeeper_admin: bind_all(&config.zookeeper.admin_urls, None, options)?,
            dynamodb: bind_all(&config.dynamodb.listen_urls, clients.as_ref(), options)?,
        };
        let Listeners { redis, sentinel, zookeeper, zookeeper_admin, dynamodb, .. } = &listeners;
        let paused = [redis, sentinel, zookeeper, zookeeper_admin, dynamodb];
        paused.into_iter().flatten().for_each(Listener::pause);
        Ok(listeners)
    }

    /// Refuses other members until [`Listener::listen`], so that their calls fail instead of hanging.
    pub(crate) fn pause_peers(&self) {
        self.peers.iter().for_each(Listener::pause);
    }
}

#[derive(Clone, Copy)]
struct SocketOptions {
    /// SO_REUSEPORT.
    reuse_port: bool,
    /// The permissions of Unix sockets; `None` leaves them to the umask.
    mode: Option<u32>,
}

/// Listens on `urls`. As in etcd, an `http` and an `https` URL can share a port.
fn bind_all(
    urls: &[Url],
    policy: Option<&ListenerPolicy>,
    SocketOptions { reuse_port, mode }: SocketOptions,
) -> Result<Vec<Listener>, ListenError> {
    let mut listeners = Vec::new();
    for (at, url) in urls.iter().enumerate() {
        let here = |other: &&Url| other.host_port() == url.host_port();
        if urls[..at].iter().any(|other| here(&other)) {
            continue;
        }
        let failed = |source| ListenError { url: url.as_str().to_owned(), source };
        let bound = match url.scheme() {
            Scheme::Unix | Scheme::Unixs => bind::bind_unix(Path::new(url.host()), mode),
            Scheme::Http | Scheme::Https => {
                addresses(url).and_then(|addresses| bind::bind_tcp(&addresses, reuse_port))
            }
        };
        let bound = bound.map_err(failed)?;
        bound.listen().map_err(failed)?;
        let allows_plaintext = urls.iter().filter(here).any(|url| !url.is_secure());
        let is_secure = urls.iter().filter(here).any(Url::is_secure);
        let policy = policy
            .filter(|_| is_secure)
            .map(|policy| ListenerPolicy { allows_plaintext, ..policy.clone() });
        listeners.push(Listener { bound, url: url.clone(), policy });
    }
    Ok(listeners)
}

/// The addresses for `url`, in the order in which binding is tried. As in Go, a host name prefers its IPv4 addresses,
/// and `0.0.0.0` prefers `[::]`, which accepts both IPv4 and IPv6.
fn addresses(url: &Url) -> io::Result<Vec<SocketAddr>> {
    let mut addresses: Vec<SocketAddr> = url.host_port().to_socket_addrs()?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    if let Some(first) = addresses.first().filter(|at| at.ip() == Ipv4Addr::UNSPECIFIED) {
        let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, first.port()));
        addresses.insert(0, both);
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: for a name that resolves to `::1` first, only that address was bound, and etcdctl's default address
    /// 127.0.0.1 was refused.
    #[test]
    fn prefers_addresses_like_go() {
        let of = |url: &str| addresses(&Url::parse(url).unwrap()).unwrap();
        let texts = |url| of(url).iter().map(SocketAddr::to_string).collect::<Vec<_>>();
        assert_eq!(texts("http://0.0.0.0:2379"), ["[::]:2379", "0.0.0.0:2379"]);
        assert_eq!(texts("http://[::1]:2379"), ["[::1]:2379"]);
        assert_eq!(texts("http://localhost:2379")[0], "127.0.0.1:2379");
    }
}
