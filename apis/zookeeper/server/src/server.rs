//! The state that the connections of a worker thread share.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_base::config::{Config, Url, ZooKeeperSettings};
use quorate_base::memory::Consumer;
use quorate_base::shutdown::Shutdown;
use quorate_base::tls::Socket;
use quorate_member::{Client, Member, Worker};
use quorate_tasks::clock;

use super::connection::Connection;
use super::service::{ZooKeeperClients, ZooKeeperService};

/// The state that the connections of one worker thread share.
pub struct ZooKeeperApi {
    pub(super) member: Arc<Member>,
    pub(super) service: Arc<ZooKeeperService>,
    worker: Arc<Worker>,
    pub(super) config: ServerConfig,
    pub(super) metrics: Arc<ZooKeeperClients>,
}

impl ZooKeeperApi {
    /// Creates the server of one worker thread.
    pub fn new(config: &Config, member: &Arc<Member>, worker: &Arc<Worker>) -> Self {
        let service = ZooKeeperService::of(member);
        ZooKeeperApi {
            member: Arc::clone(member),
            worker: Arc::clone(worker),
            config: ServerConfig::of(config),
            metrics: Arc::clone(service.counts()),
            service,
        }
    }

    /// The buffers for a client's socket.
    pub fn connection(&self, socket: Socket, shutdown: Shutdown, memory: &Consumer) -> Connection {
        Connection::new(socket, self.config.settings.request_bytes_max, shutdown, memory)
    }

    /// A client on this thread.
    pub(super) fn client(&self) -> Client {
        Client::new(Arc::clone(&self.worker))
    }
}

/// The settings of the API, and the values that the four-letter word `conf` shows.
pub(super) struct ServerConfig {
    pub(super) settings: ZooKeeperSettings,
    /// `--quorate-zookeeper-protected-mode`, if it is set.
    pub(super) is_protected: Option<bool>,
    /// `--client-cert-auth`.
    pub(super) trusts_certificates: bool,
    /// The plaintext port and the TLS port; -1 for a port that is not configured.
    pub(super) ports: [i32; 2],
    pub(super) data_dir: PathBuf,
    pub(super) started_ms: u64,
}

impl ServerConfig {
    fn of(config: &Config) -> ServerConfig {
        let urls = &config.zookeeper.listen_urls;
        let port = |is_secure| {
            let url = urls.iter().find(|url| url.is_secure() == is_secure);
            url.map(Url::port).map_or(-1, i32::from)
        };
        ServerConfig {
            settings: config.zookeeper.settings.clone(),
            is_protected: config.zookeeper.is_protected,
            trusts_certificates: config.tls.clients.client_cert_auth,
            ports: [port(false), port(true)],
            data_dir: config.data_dir.clone(),
            started_ms: clock::unix_ms(),
        }
    }
}
