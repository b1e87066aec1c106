//! The flags of the ZooKeeper API.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_zookeeper::Rules;

use crate::config::error::ConfigError;
use crate::config::flags::Values;
use crate::config::url::{self, Url};
use crate::limits::ZOOKEEPER_REQUEST_BYTES_MAX;

/// The authentication schemes that `enforce.auth.schemes` accepts.
const SCHEMES: [&str; 4] = ["digest", "ip", "sasl", "x509"];

/// The flags of the ZooKeeper API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZooKeeperFlags {
    /// `--quorate-zookeeper-urls`: IP addresses or `localhost`.
    pub listen_urls: Vec<Url>,
    /// `--quorate-zookeeper-advertise-url`: the client address in `/zookeeper/config`. `None` if the API is disabled.
    pub advertised_url: Option<Url>,
    /// Where the admin server listens; empty if it is off.
    pub admin_urls: Vec<Url>,
    /// `--quorate-zookeeper-settings`.
    pub settings: ZooKeeperSettings,
    /// `--quorate-zookeeper-protected-mode`: whether clients on other hosts have to authenticate. `None` if it is not
    /// set: then they have to while authentication is enabled.
    pub is_protected: Option<bool>,
    /// `--quorate-zookeeper-quota-bytes`: if the tree exceeds this size, writes that make it larger are refused.
    pub bytes_max: u64,
}

/// The admin server, with the defaults of ZooKeeper.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminServer {
    /// `admin.enableServer`. If it is not set, any other `admin.` setting enables the server.
    pub is_enabled: Option<bool>,
    /// `admin.serverAddress`.
    pub address: String,
    /// `admin.serverPort`.
    pub port: u16,
    /// `admin.commandURL`, without a slash at the end.
    pub command_url: String,
}

/// Settings with the names and units of ZooKeeper's `zoo.cfg` and system properties. The defaults are ZooKeeper's,
/// unless a field says otherwise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZooKeeperSettings {
    /// `tickTime`, from which the session timeout limits are derived.
    pub tick_time_ms: u32,
    /// `minSessionTimeout`: two ticks, unless it is set.
    pub session_timeout_ms_min: i32,
    /// `maxSessionTimeout`: twenty ticks, unless it is set.
    pub session_timeout_ms_max: i32,
    /// `jute.maxbuffer`: clients that send larger requests are disconnected.
    pub request_bytes_max: usize,
    /// `maxClientCnxns`: connections per client address. The default is 0, which means no limit; ZooKeeper's default is
    /// 60.
    pub connections_max: u32,
    /// `admin.…`.
    pub admin: AdminServer,
    /// `skipACL`, `enforceQuota` and `extendedTypesEnabled`. Unlike in ZooKeeper, `extendedTypesEnabled` is on by
    /// default.
    pub rules: Rules,
    /// `DigestAuthenticationProvider.superDigest`: the digest of the user with all permissions.
    pub super_digest: Option<String>,
    /// `java.security.auth.login.config`: a JAAS file with the users for SASL.
    pub login_config: Option<PathBuf>,
    /// `znode.container.checkIntervalMs`: how often idle containers and TTL nodes are deleted.
    pub node_check_interval: Duration,
    /// `sessionRequireClientSASLAuth`, which overrides the next two fields.
    requires_sasl: bool,
    /// `enforce.auth.enabled`.
    enforces_auth: bool,
    /// `enforce.auth.schemes`.
    enforced_schemes: Vec<&'static str>,
}

impl Default for ZooKeeperSettings {
    fn default() -> Self {
        ZooKeeperSettings {
            tick_time_ms: 2000,
            session_timeout_ms_min: 4000,
            session_timeout_ms_max: 40_000,
            request_bytes_max: 0xf_ffff,
            connections_max: 0,
            admin: AdminServer {
                is_enabled: None,
                address: "0.0.0.0".to_owned(),
                port: 8080,
                command_url: "/commands".to_owned(),
            },
            rules: Rules { allows_ttl: true, ..Rules::default() },
            super_digest: None,
            login_config: None,
            node_check_interval: Duration::from_secs(60),
            requires_sasl: false,
            enforces_auth: false,
            enforced_schemes: Vec::new(),
        }
    }
}

/// Parses at most one URL, which must name an address that clients can connect to.
fn advertised_url(text: &str) -> Result<Option<Url>, ConfigError> {
    let is_wildcard = |url: &Url| url.host().parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    match url::list_with(text, "zookeeper", "zookeepers").as_deref() {
        Ok([]) => Ok(None),
        Ok([url]) if !url.host().is_empty() && !is_wildcard(url) && url.port() != 0 => {
            Ok(Some(url.clone()))
        }
        _ => Err(ConfigError::ZooKeeperAdvertisedUrl(text.to_owned())),
    }
}

impl ZooKeeperFlags {
    pub(in crate::config) fn of(values: &Values) -> Result<Self, ConfigError> {
        let text = values.text("quorate-zookeeper-urls");
        let listen_urls = url::list_with(&text, "zookeeper", "zookeepers");
        let listen_urls = listen_urls.map_err(ConfigError::ZooKeeperUrls)?;
        let advertised_url = advertised_url(&values.text("quorate-zookeeper-advertise-url"))?;
        let advertised_url = advertised_url.filter(|_| !listen_urls.is_empty());
        let settings = ZooKeeperSettings::parse(&values.text("quorate-zookeeper-settings"));
        let settings = settings.map_err(ConfigError::ZooKeeperSettings)?;
        let admin_urls = if listen_urls.is_empty() { Vec::new() } else { settings.admin.urls()? };
        let mode = "quorate-zookeeper-protected-mode";
        let is_protected = values.is_given(mode).then(|| values.bool(mode));
        // The default is `--quota-backend-bytes`.
        let quota = values.int("quorate-zookeeper-quota-bytes");
        let quota = crate::config::quota_bytes(crate::config::nonzero(
            quota,
            values.int("quota-backend-bytes"),
        ));
        let bytes_max = quota.unwrap_or(u64::MAX);
        Ok(ZooKeeperFlags {
            listen_urls,
            advertised_url,
            admin_urls,
            settings,
            is_protected,
            bytes_max,
        })
    }
}

impl AdminServer {
    fn urls(&self) -> Result<Vec<Url>, ConfigError> {
        if self.is_enabled != Some(true) {
            return Ok(Vec::new());
        }
        let host = url::bracketed(&self.address);
        let url = Url::parse(&format!("http://{host}:{}", self.port));
        let wrong = |_| format!("admin.serverAddress={}", self.address);
        Ok(vec![url.map_err(wrong).map_err(ConfigError::ZooKeeperSettings)?])
    }

    /// Sets one value; `None` if the name is unknown or the value invalid.
    fn set(&mut self, name: &str, value: &str) -> Option<()> {
        match name {
            "enableServer" => self.is_enabled = Some(boolean(value)?),
            "serverAddress" => self.address = value.to_owned(),
            "serverPort" => self.port = value.parse().ok()?,
            "commandURL" => {
                let path = value.trim_end_matches('/');
                self.command_url = Some(path).filter(|path| path.starts_with('/'))?.to_owned();
            }
            _ => return None,
        }
        self.is_enabled.get_or_insert(true);
        Some(())
    }
}

impl ZooKeeperSettings {
    /// A client must authenticate with one of these schemes; `None` if no authentication is required.
    pub fn required_schemes(&self) -> Option<&[&'static str]> {
        if self.requires_sasl {
            return Some(&["sasl"]);
        }
        self.enforces_auth.then_some(&self.enforced_schemes)
    }

    /// Whether `value` is valid for the setting `name`, whatever the other settings are.
    pub(crate) fn accepts(name: &str, value: &str) -> bool {
        match name {
            "tickTime" => Self::parse(&format!("{name}={value}")).is_ok(),
            _ => Self::default().set(name, value.trim_end()).is_some(),
        }
    }

    /// Parses `name=value` pairs. On failure, returns the first pair that is unknown or invalid.
    fn parse(text: &str) -> Result<Self, String> {
        let mut pairs: Vec<(&str, String)> = Vec::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            match (part.split_once('='), pairs.last_mut()) {
                (Some((name, value)), _) => {
                    pairs.push((name.strip_prefix("zookeeper.").unwrap_or(name), value.to_owned()));
                }
                // A part without `=` continues the value of `enforce.auth.schemes`, which is itself a comma-separated
                // list.
                (None, Some(("enforce.auth.schemes", schemes))) => schemes.extend([",", part]),
                (None, _) => return Err(part.to_owned()),
            }
        }
        let mut settings = ZooKeeperSettings::default();
        // Apply the tick time first, so that other settings can override the limits that are derived from it.
        for (name, value) in pairs.iter().filter(|(name, _)| *name == "tickTime") {
            let ticks = milliseconds(value).filter(|ms| *ms <= i32::MAX / 20);
            let tick_ms = ticks.ok_or_else(|| format!("{name}={value}"))?;
            settings.tick_time_ms = tick_ms.unsigned_abs();
            settings.session_timeout_ms_min = 2 * tick_ms;
            settings.session_timeout_ms_max = 20 * tick_ms;
        }
        for (name, value) in pairs {
            settings.set(name, &value).ok_or_else(|| format!("{name}={value}"))?;
        }
        if settings.session_timeout_ms_min > settings.session_timeout_ms_max {
            return Err(format!("minSessionTimeout={}", settings.session_timeout_ms_min));
        }
        // Refuse settings with which no client could connect.
        match settings.required_schemes() {
            Some([]) => Err("enforce.auth.enabled=true without enforce.auth.schemes".to_owned()),
            Some(["sasl"]) if settings.login_config.is_none() => {
                Err("SASL is required without java.security.auth.login.config".to_owned())
            }
            _ => Ok(settings),
        }
    }

    /// Sets one value; `None` if the name is unknown or the value invalid.
    fn set(&mut self, name: &str, value: &str) -> Option<()> {
        if let Some(name) = name.strip_prefix("admin.") {
            return self.admin.set(name, value);
        }
        match name {
            "tickTime" => {}
            "minSessionTimeout" => self.session_timeout_ms_min = milliseconds(value)?,
            "maxSessionTimeout" => self.session_timeout_ms_max = milliseconds(value)?,
            "jute.maxbuffer" => {
                let bytes = value.parse().ok();
                self.request_bytes_max =
                    bytes.filter(|bytes| (1..=ZOOKEEPER_REQUEST_BYTES_MAX).contains(bytes))?;
            }
            "maxClientCnxns" => self.connections_max = value.parse().ok()?,
            "skipACL" => self.rules.skips_acl = boolean(value)?,
            "enforceQuota" => self.rules.enforces_quota = boolean(value)?,
            "extendedTypesEnabled" => self.rules.allows_ttl = boolean(value)?,
            "DigestAuthenticationProvider.superDigest" => {
                self.super_digest = Some(value.to_owned()).filter(|digest| digest.contains(':'));
                self.super_digest.as_ref()?;
            }
            "java.security.auth.login.config" => self.login_config = Some(value.into()),
            "znode.container.checkIntervalMs" => {
                let interval_ms = milliseconds(value)?.unsigned_abs();
                self.node_check_interval = Duration::from_millis(interval_ms.into());
            }
            // As in Java, these two values are case-insensitive.
            "sessionRequireClientSASLAuth" => self.requires_sasl = boolean(&value.to_lowercase())?,
            "enforce.auth.enabled" => self.enforces_auth = boolean(&value.to_lowercase())?,
            "enforce.auth.schemes" => {
                let known = |name: &str| SCHEMES.into_iter().find(|scheme| *scheme == name.trim());
                let names = value.split(',').filter(|name| !name.is_empty());
                self.enforced_schemes = names.map(known).collect::<Option<_>>()?;
            }
            _ => return None,
        }
        Some(())
    }
}

fn milliseconds(value: &str) -> Option<i32> {
    value.parse().ok().filter(|ms| *ms > 0)
}

fn boolean(value: &str) -> Option<bool> {
    match value {
        "true" | "yes" => Some(true),
        "false" | "no" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_url_is_one_address_that_clients_can_connect_to() {
        let address = |text| advertised_url(text).map(|url| url.map(|url| url.host_port()));
        assert_eq!(address(""), Ok(None));
        assert_eq!(address("zookeepers://[::1]:2281"), Ok(Some("[::1]:2281".to_owned())));
        let two = "zookeeper://a:1,zookeeper://b:1";
        for text in
            ["a:2181", "zookeeper://0.0.0.0:2181", "zookeeper://[::]:2181", "zookeeper://a:0", two]
        {
            assert_eq!(address(text), Err(ConfigError::ZooKeeperAdvertisedUrl(text.to_owned())));
        }
    }

    #[test]
    fn admin_server_is_on_if_it_is_configured() {
        let urls = |text| {
            let urls = ZooKeeperSettings::parse(text).unwrap().admin.urls().unwrap();
            urls.first().map(|url| url.as_str().to_owned())
        };
        assert_eq!(urls("tickTime=2000"), None);
        assert_eq!(urls("admin.enableServer=true").unwrap(), "http://0.0.0.0:8080");
        assert_eq!(urls("admin.serverPort=9,admin.serverAddress=::1").unwrap(), "http://[::1]:9");
        assert_eq!(urls("admin.serverPort=9,admin.enableServer=false"), None);
        assert_eq!(urls("admin.enableServer=false,admin.serverPort=9"), None);
        for wrong in ["admin.commandURL=/", "admin.commandURL=a", "admin.x=1"] {
            assert_eq!(ZooKeeperSettings::parse(wrong), Err(wrong.to_owned()));
        }
    }

    #[test]
    fn authentication_is_enforced_as_in_zookeeper() {
        let required = |text: &str| {
            let settings = ZooKeeperSettings::parse(text)?;
            Ok::<_, String>(settings.required_schemes().map(|schemes| schemes.join(" ")))
        };
        let schemes = "enforce.auth.schemes=digest, x509,tickTime=100";
        assert_eq!(required(schemes), Ok(None));
        let enforced = format!("{schemes},enforce.auth.enabled=TRUE");
        assert_eq!(required(&enforced), Ok(Some("digest x509".to_owned())));
        let sasl = "sessionRequireClientSASLAuth=true";
        let all = format!("{enforced},{sasl},java.security.auth.login.config=jaas.conf");
        assert_eq!(required(&all), Ok(Some("sasl".to_owned())));
        for wrong in [sasl, "enforce.auth.enabled=true", "enforce.auth.schemes=sasl,kerberos"] {
            assert!(required(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn settings_are_those_of_zoo_cfg() {
        let settings =
            ZooKeeperSettings::parse("maxSessionTimeout=90000, tickTime=500,skipACL=yes");
        let settings = settings.unwrap();
        assert_eq!(
            (settings.session_timeout_ms_min, settings.session_timeout_ms_max),
            (1000, 90_000)
        );
        assert!(settings.rules.skips_acl && !settings.rules.enforces_quota);
        let digest =
            "zookeeper.DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
        let settings = ZooKeeperSettings::parse(digest).unwrap();
        assert_eq!(settings.super_digest.unwrap(), "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
        assert_eq!(ZooKeeperSettings::parse("").unwrap(), ZooKeeperSettings::default());
        assert_eq!(ZooKeeperSettings::parse("maxClientCnxns=60").unwrap().connections_max, 60);
        for wrong in
            ["tickTime", "tickTime=0", "tickTime=x", "x=1", "minSessionTimeout=50000", "skipACL=1"]
        {
            assert_eq!(ZooKeeperSettings::parse(wrong), Err(wrong.to_owned()));
        }
    }
}
