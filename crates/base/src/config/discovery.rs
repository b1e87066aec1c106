//! How the initial members of a cluster find each other without `--initial-cluster`.

use std::path::PathBuf;
use std::time::Duration;

use super::error::ConfigError;
use super::flags::Values;
use super::tls::{KeyPair, TlsInfo};

/// The source of the initial members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    /// DNS.
    Srv {
        /// `--discovery-srv`: the domain with SRV records of the members.
        domain: String,
        /// `--discovery-srv-name`: a suffix of the service names; may be empty.
        service_name: String,
    },
    /// Another cluster, of etcd or Quorate.
    Cluster(Box<DiscoveryCluster>),
}

/// A cluster in which the initial members of other clusters register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveryCluster {
    /// `--discovery-endpoints`: at least one URL.
    pub endpoints: Vec<String>,
    /// `--discovery-token`: identifies the new cluster.
    pub token: String,
    /// The sum of `--discovery-dial-timeout` and `--discovery-request-timeout`.
    pub timeout: Duration,
    /// `--discovery-user` and `--discovery-password`.
    pub login: Option<(String, String)>,
    /// The TLS settings for endpoints with `https` URLs.
    pub tls: TlsInfo,
}

impl Discovery {
    pub(super) fn of(values: &Values) -> Result<Option<Discovery>, ConfigError> {
        let domain = values.text("discovery-srv");
        let token = values.text("discovery-token");
        let endpoints = values.text("discovery-endpoints");
        let origins = [&domain, &endpoints, &values.text("initial-cluster")];
        if origins.iter().filter(|text| !text.is_empty()).count() > 1 {
            return Err(ConfigError::ConflictingDiscovery);
        }
        if token.is_empty() != endpoints.is_empty() {
            return Err(ConfigError::IncompleteDiscovery);
        }
        if !endpoints.is_empty() {
            let registry = DiscoveryCluster::of(values, token, &endpoints)?;
            return Ok(Some(Discovery::Cluster(Box::new(registry))));
        }
        if domain.is_empty() {
            return Ok(None);
        }
        let service_name = values.text("discovery-srv-name");
        Ok(Some(Discovery::Srv { domain, service_name }))
    }
}

impl DiscoveryCluster {
    fn of(
        values: &Values,
        token: String,
        endpoints: &str,
    ) -> Result<DiscoveryCluster, ConfigError> {
        let insecure_skip_verify = values.bool("discovery-insecure-skip-tls-verify");
        let [certificate, key] = ["discovery-cert", "discovery-key"].map(|name| values.text(name));
        // Do not check yet that the certificate and the key are both set; `registry::join` does that. As in etcd, a
        // member with data skips discovery and needs neither file.
        let client_certificate = (!certificate.is_empty() || !key.is_empty())
            .then(|| KeyPair { certificate: certificate.into(), key: key.into() });
        let trusted_ca = Some(values.text("discovery-cacert")).filter(|path| !path.is_empty());
        // As in etcd, an endpoint without a scheme is reached over TLS if any TLS flag is set.
        let is_secure = insecure_skip_verify
            || client_certificate.is_some()
            || trusted_ca.is_some()
            || !values.bool("discovery-insecure-transport");
        let scheme = if is_secure { "https" } else { "http" };
        let endpoints = endpoints.split(',').map(|endpoint| match endpoint.trim() {
            "" => Err(ConfigError::EmptyEndpoint),
            url if url.contains("://") => Ok(url.to_owned()),
            address => Ok(format!("{scheme}://{address}")),
        });
        let user = values.text("discovery-user");
        Ok(DiscoveryCluster {
            endpoints: endpoints.collect::<Result<_, _>>()?,
            token,
            timeout: values.duration("discovery-dial-timeout")
                + values.duration("discovery-request-timeout"),
            login: Some((user, values.text("discovery-password")))
                .filter(|(user, _)| !user.is_empty()),
            tls: TlsInfo {
                client_certificate,
                trusted_ca: trusted_ca.map(PathBuf::from),
                insecure_skip_verify,
                ..TlsInfo::default()
            },
        })
    }
}
