//! Which browsers may see the data of Redis, ZooKeeper and DynamoDB.
//!
//! The console runs on the client port, which may be open to more clients than the ports of those APIs.
//!
//! **Invariant:** a browser is refused if the settings of an API's port would refuse a client with the same address and
//! credentials.

use std::net::IpAddr;
use std::sync::Arc;

use quorate_base::config::{Config, Scheme, Url};
use quorate_zookeeper_server::ZooKeeperApi;

use super::refusal::Refusal;

/// Names up to this length are accepted regardless of the flags. That covers the Redis keys that are listed in full,
/// and the attribute names in a search of DynamoDB.
const NAME_BYTES_MIN: usize = 1 << 20;

/// The rules of the ports of all APIs besides etcd's.
pub(crate) struct PortRules {
    pub(super) redis: ApiPort,
    pub(super) zookeeper: ApiPort,
    pub(super) dynamodb: ApiPort,
    pub(super) zookeeper_api: Arc<ZooKeeperApi>,
    /// The length of the longest key or path that a page can list, and therefore has to accept.
    pub(super) name_bytes_max: usize,
}

impl PortRules {
    pub(crate) fn new(config: &Config, zookeeper_api: Arc<ZooKeeperApi>) -> PortRules {
        let certifies = config.tls.clients.requires_client_certificate();
        let port = |api, urls: &[Url], is_protected, has_users| ApiPort {
            api,
            is_served: !urls.is_empty(),
            is_local_only: urls
                .iter()
                .all(|url| url.scheme() == Scheme::Unix || is_local(url.host())),
            is_protected,
            has_users,
            certifies,
            needs_tls: certifies && urls.iter().all(Url::is_secure),
        };
        let Config { redis, zookeeper, dynamodb, .. } = config;
        PortRules {
            redis: port("Redis", &redis.listen_urls, redis.is_protected, true),
            // `zookeeper_api` applies the protected mode of ZooKeeper, and the roles of the console's user.
            zookeeper: port("ZooKeeper", &zookeeper.listen_urls, false, false),
            dynamodb: port("DynamoDB", &dynamodb.listen_urls, dynamodb.is_protected, true),
            zookeeper_api,
            name_bytes_max: NAME_BYTES_MIN
                .max(config.max_request_bytes)
                .max(zookeeper.settings.request_bytes_max),
        }
    }
}

/// The rules of the ports of one API.
#[derive(Clone, Copy, Default)]
pub(super) struct ApiPort {
    api: &'static str,
    is_served: bool,
    /// The API listens only on loopback addresses and Unix sockets.
    is_local_only: bool,
    /// Without authentication, clients on other machines need a certificate.
    is_protected: bool,
    /// The roles of the cluster's users apply to the API.
    has_users: bool,
    /// Clients that use TLS need a certificate, on any port.
    certifies: bool,
    /// The API accepts only clients with a certificate.
    needs_tls: bool,
}

/// What the rules need to know about a browser.
#[derive(Clone, Copy, Default)]
pub(super) struct Origin {
    /// The browser runs on this machine.
    pub(super) is_local: bool,
    pub(super) is_secure: bool,
    /// Authentication is enabled, so the browser has the session of a user.
    pub(super) has_user: bool,
}

impl ApiPort {
    pub(super) fn check(&self, origin: Origin) -> Result<(), Refusal> {
        if !self.is_served {
            return Err(Refusal::missing(format!("This member does not serve {}.", self.api)));
        }
        match self.refusal(origin) {
            Some(reason) => Err(Refusal::denied(format!("{} {reason}.", self.api))),
            None => Ok(()),
        }
    }

    fn refusal(&self, origin: Origin) -> Option<&'static str> {
        if self.needs_tls && !origin.is_secure {
            return Some("requires a client certificate. Open the console over HTTPS");
        }
        // Admit a logged-in user from anywhere: roles are an explicit permission, which applies on any port.
        if origin.is_local || (origin.has_user && self.has_users) {
            return None;
        }
        let has_certificate = self.certifies && origin.is_secure;
        (self.is_local_only || (self.is_protected && !has_certificate)).then_some(
            "accepts only clients on the member's machine. Forward the client port, and open the console at localhost",
        )
    }
}

/// Whether `host` names this machine without a lookup in the DNS.
pub(super) fn is_local(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|it| it.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_are_refused_like_clients_of_the_port() {
        let open = ApiPort { has_users: true, ..ApiPort::default() };
        let protected = ApiPort { is_protected: true, certifies: true, ..open };
        let loopback = ApiPort { is_local_only: true, ..open };
        let remote = Origin::default();
        let origins = [
            remote,
            Origin { is_local: true, ..remote },
            Origin { is_secure: true, ..remote },
            Origin { has_user: true, ..remote },
        ];
        for (port, expected) in [
            (open, [true, true, true, true]),
            (protected, [false, true, true, true]),
            (ApiPort { certifies: false, ..protected }, [false, true, false, true]),
            (ApiPort { needs_tls: true, ..protected }, [false, false, true, false]),
            (loopback, [false, true, false, true]),
            (ApiPort { has_users: false, ..loopback }, [false, true, false, false]),
        ] {
            assert_eq!(origins.map(|origin| port.refusal(origin).is_none()), expected);
        }
    }
}
