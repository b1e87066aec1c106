//! The TLS flags: certificate files for clients and members, and the cipher suites.
//!
//! Names and errors are etcd's. The files are read in [`crate::tls`].

use std::path::PathBuf;

use super::default_urls::PlainByDefault;
use super::error::ConfigError;
use super::flags::Values;
use super::url::Url;

/// The TLS settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// For connections with clients: `--cert-file` and related flags.
    pub clients: TlsInfo,
    /// For connections with other members: `--peer-cert-file` and related flags.
    pub peers: TlsInfo,
    /// Whether `--quorate-tls-dir` is set. The other fields already have the values that follow from it.
    pub has_directory: bool,
    /// `--quorate-trusted-network`: whether the peer port may admit every host.
    pub has_trusted_network: bool,
    /// The ports that would use TLS if there were certificates.
    pub plain_by_default: PlainByDefault,
    /// `--tls-min-version` and `--tls-max-version`.
    pub versions: (TlsVersion, TlsVersion),
    /// `--cipher-suites`: the full names of the given suites, without the insecure suites. Empty means all suites.
    pub cipher_suites: Vec<String>,
    /// `--self-signed-cert-validity` of automatically created certificates, in years.
    pub self_signed_validity_years: u32,
}

/// The certificates and trusted CAs for one kind of connection, like etcd's `TLSInfo`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsInfo {
    /// `cert-file` and `key-file`.
    pub certificate: Option<KeyPair>,
    /// `client-cert-file` and `client-key-file`: used for outgoing connections instead of `certificate`.
    pub client_certificate: Option<KeyPair>,
    /// `trusted-ca-file`: the CAs that verify the certificates of peers. Defaults to the system's CAs.
    pub trusted_ca: Option<PathBuf>,
    /// `client-cert-auth`: whether clients must have a certificate. They also need a certificate if `trusted_ca` is
    /// set.
    pub client_cert_auth: bool,
    /// `crl-file`: the revoked certificates.
    pub crl: Option<PathBuf>,
    /// `cert-allowed-cn`: the allowed common names of peers; empty means any.
    pub allowed_cns: Vec<String>,
    /// `cert-allowed-hostname`: the allowed host names in the certificates of peers; empty means any.
    pub allowed_hostnames: Vec<String>,
    /// `auto-tls` is set and no certificate is given, so the member creates a self-signed certificate.
    pub auto_tls: bool,
    /// Whether to accept every certificate. Needed because automatically created certificates are not signed by a CA.
    pub insecure_skip_verify: bool,
    /// Whether the address of a client must be in its certificate.
    pub verify_client_san: bool,
    /// The name that must be in a server's certificate, instead of its host name.
    pub server_name: Option<String>,
}

/// A certificate and its private key, both as PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPair {
    /// The certificate, followed by the intermediate ones.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl KeyPair {
    /// Refuses a certificate without a key, and a key without a certificate, with etcd's error.
    pub fn check(&self) -> Result<(), ConfigError> {
        let [certificate, key] = [&self.certificate, &self.key].map(|it| it.display().to_string());
        key_pair(certificate, key).map(drop)
    }
}

/// A version of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    V12,
    /// TLS 1.3.
    V13,
}

impl TlsInfo {
    /// Whether the member can listen with TLS.
    pub fn has_certificate(&self) -> bool {
        self.certificate.is_some() || self.auto_tls
    }

    /// Whether any certificate is configured for connections between members.
    pub fn is_set(&self) -> bool {
        self.has_certificate() || self.client_certificate.is_some() || self.trusted_ca.is_some()
    }

    /// Whether clients must have a certificate.
    pub fn requires_client_certificate(&self) -> bool {
        !self.insecure_skip_verify && (self.client_cert_auth || self.trusted_ca.is_some())
    }

    /// Whether flags list the names that certificates may have.
    pub fn has_allowed_names(&self) -> bool {
        !self.allowed_cns.is_empty() || !self.allowed_hostnames.is_empty()
    }

    /// Whether callers need a certificate that not everybody can get. The system's CAs sign one for the owner of any
    /// domain.
    pub(super) fn identifies_callers(&self) -> bool {
        self.requires_client_certificate()
            && (self.trusted_ca.is_some() || self.has_allowed_names())
    }

    fn of(values: &Values, prefix: &str) -> Result<TlsInfo, ConfigError> {
        let text = |name: &str| values.text(&format!("{prefix}{name}"));
        let path = |name: &str| Some(text(name)).filter(|text| !text.is_empty()).map(PathBuf::from);
        let is_for_clients = prefix.is_empty();
        let certificate = key_pair(text("cert-file"), text("key-file"))?;
        let client_certificate = match (path("client-cert-file"), path("client-key-file")) {
            (Some(certificate), Some(key)) => Some(KeyPair { certificate, key }),
            (None, None) => None,
            _ => {
                let certificate = text("client-cert-file");
                let key = text("client-key-file");
                return Err(ConfigError::IncompleteClientKeyPair { certificate, key });
            }
        };
        let allowed_cns = if is_for_clients { Vec::new() } else { words(&text("cert-allowed-cn")) };
        let crl = if is_for_clients { "client-crl-file" } else { "crl-file" };
        let host =
            if is_for_clients { "client-cert-allowed-hostname" } else { "cert-allowed-hostname" };
        let allowed_hostnames = words(&text(host));
        if !allowed_cns.is_empty() && !allowed_hostnames.is_empty() {
            let names = quoted(&allowed_cns);
            let hosts = quoted(&allowed_hostnames);
            return Err(ConfigError::AllowedCnsAndHostnames { names, hosts });
        }
        let auto_tls = certificate.is_none() && values.bool(&format!("{prefix}auto-tls"));
        Ok(TlsInfo {
            auto_tls,
            insecure_skip_verify: auto_tls && !is_for_clients,
            certificate,
            client_certificate,
            trusted_ca: path("trusted-ca-file"),
            client_cert_auth: values.bool(&format!("{prefix}client-cert-auth")),
            crl: path(crl),
            allowed_cns,
            allowed_hostnames,
            verify_client_san: !is_for_clients && !values.bool("peer-skip-client-san-verification"),
            server_name: None,
        })
    }
}

impl TlsSettings {
    pub(super) fn of(values: &Values) -> Result<TlsSettings, ConfigError> {
        let min = values.text("tls-min-version");
        let max = values.text("tls-max-version");
        let versions =
            (version(&min)?.unwrap_or(TlsVersion::V12), version(&max)?.unwrap_or(TlsVersion::V13));
        if versions.0 > versions.1 {
            return Err(ConfigError::TlsVersions { min, max });
        }
        let cipher_suites = words(&values.text("cipher-suites"));
        if versions.0 == TlsVersion::V13 && !cipher_suites.is_empty() {
            return Err(ConfigError::CipherSuitesOfTls13);
        }
        let settings = TlsSettings {
            clients: TlsInfo::of(values, "")?,
            peers: TlsInfo::of(values, "peer-")?,
            has_directory: values.is_explicit("quorate-tls-dir"),
            has_trusted_network: values.bool("quorate-trusted-network"),
            plain_by_default: PlainByDefault::of(values),
            versions,
            cipher_suites: cipher_suites.into_iter().map(known_suite).collect::<Result<_, _>>()?,
            self_signed_validity_years: u32::try_from(values.uint("self-signed-cert-validity"))
                .unwrap_or(u32::MAX),
        };
        let auto_tls = settings.clients.auto_tls || settings.peers.auto_tls;
        if auto_tls && settings.self_signed_validity_years == 0 {
            return Err(ConfigError::SelfSignedValidity);
        }
        Ok(settings)
    }

    /// Removes the insecure suites, with warnings.
    pub(super) fn drop_insecure_suites(
        &mut self,
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        let given = self.cipher_suites.clone();
        self.cipher_suites.retain(|name| is_secure_suite(name));
        if self.cipher_suites.is_empty() && !given.is_empty() {
            return Err(ConfigError::NoCipherSuite(given.join(",")));
        }
        let dropped = given.iter().filter(|name| !is_secure_suite(name));
        warnings.extend(dropped.map(|name| {
            format!("--cipher-suites: {name} is ignored, because it is not considered secure")
        }));
        Ok(())
    }

    /// Checks that a certificate is configured for each `https` URL that the member listens on.
    pub(super) fn check_urls(
        &self,
        [peers, clients, operators]: [&[Url]; 3],
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        let secure = |urls: &[Url]| urls.iter().find(|url| url.is_secure()).cloned();
        if let Some(url) = secure(peers).filter(|_| !self.peers.has_certificate()) {
            return Err(ConfigError::NoPeerCertificate(url.host_port()));
        }
        if let Some(url) = secure(clients).filter(|_| !self.clients.has_certificate()) {
            return Err(ConfigError::NoCertificate(url));
        }
        if secure(operators).is_some() && !self.clients.has_certificate() {
            return Err(ConfigError::NoMetricsCertificate);
        }
        if self.peers.insecure_skip_verify
            && (self.peers.client_cert_auth || self.peers.trusted_ca.is_some())
        {
            warnings.push(
                "--peer-auto-tls: members do not have to show certificates, because no CA signs them"
                    .to_owned(),
            );
        }
        for (side, urls) in [(&self.clients, clients), (&self.peers, peers)] {
            let plain = urls.iter().filter(|url| !url.is_secure() && !url.is_local());
            for url in plain.filter(|_| side.requires_client_certificate()) {
                warnings
                    .push(format!("{url} has no TLS, so it admits callers without a certificate"));
            }
        }
        Ok(())
    }
}

/// The certificate and the private key with these paths; `None` if both are empty. As in etcd, setting only one of them
/// is an error.
fn key_pair(certificate: String, key: String) -> Result<Option<KeyPair>, ConfigError> {
    match (certificate.is_empty(), key.is_empty()) {
        (true, true) => Ok(None),
        (false, false) => Ok(Some(KeyPair { certificate: certificate.into(), key: key.into() })),
        _ => Err(ConfigError::IncompleteKeyPair { certificate, key }),
    }
}

/// Splits a comma-separated list.
fn words(text: &str) -> Vec<String> {
    text.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Formats a list of strings like Go.
fn quoted(words: &[String]) -> String {
    let words: Vec<String> = words.iter().map(|word| format!("{word:?}")).collect();
    format!("[{}]", words.join(" "))
}

fn version(text: &str) -> Result<Option<TlsVersion>, ConfigError> {
    match text {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(TlsVersion::V12)),
        "TLS1.3" => Ok(Some(TlsVersion::V13)),
        other => Err(ConfigError::TlsVersion(other.to_owned())),
    }
}

/// The suites of TLS 1.3 that Go has, without the prefix `TLS_`. They are always enabled.
const TLS13_SUITES: [&str; 3] =
    ["AES_128_GCM_SHA256", "AES_256_GCM_SHA384", "CHACHA20_POLY1305_SHA256"];
/// The secure suites of TLS 1.2, without the prefixes `TLS_ECDHE_RSA_WITH_` and `TLS_ECDHE_ECDSA_WITH_`.
const TLS12_CIPHERS: [&str; 3] = TLS13_SUITES;
/// The insecure suites of TLS 1.2, without the same two prefixes.
const INSECURE_TLS12: [&str; 4] =
    ["AES_128_CBC_SHA", "AES_256_CBC_SHA", "AES_128_CBC_SHA256", "RC4_128_SHA"];
/// The full names of other insecure suites.
const INSECURE: [&str; 8] = [
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// The cipher in the name of a TLS 1.2 suite.
fn cipher(name: &str) -> Option<&str> {
    let ecdsa = name.strip_prefix("TLS_ECDHE_ECDSA_WITH_");
    ecdsa.or_else(|| name.strip_prefix("TLS_ECDHE_RSA_WITH_"))
}

/// The full name of a suite that Go knows.
fn known_suite(name: String) -> Result<String, ConfigError> {
    let full = match cipher(&name) {
        // As in etcd, accept the older name of this suite, which lacks `_SHA256`.
        Some("CHACHA20_POLY1305") => format!("{name}_SHA256"),
        _ => name.clone(),
    };
    let is_old = INSECURE.contains(&&*full)
        || cipher(&full).is_some_and(|rest| INSECURE_TLS12.contains(&rest));
    if is_secure_suite(&full) || is_old { Ok(full) } else { Err(ConfigError::CipherSuite(name)) }
}

fn is_secure_suite(name: &str) -> bool {
    let is_tls13 = name.strip_prefix("TLS_").is_some_and(|rest| TLS13_SUITES.contains(&rest));
    is_tls13 || cipher(name).is_some_and(|rest| TLS12_CIPHERS.contains(&rest))
}
