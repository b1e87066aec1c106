//! The flags of the Redis API.

use crate::config::error::ConfigError;
use crate::config::flags::Values;
use crate::config::url::{self, Scheme, Url};

/// The flags of the Redis API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisFlags {
    /// `--quorate-redis-urls`: IP addresses, `localhost`, or Unix sockets.
    pub listen_urls: Vec<Url>,
    /// `--quorate-redis-socket-mode`: the permissions of Unix sockets; `None` leaves them to the umask.
    pub socket_mode: Option<u32>,
    /// `--quorate-redis-advertise-urls`; empty if clients use the listen addresses.
    pub advertised_urls: Vec<Url>,
    /// `--quorate-redis-sentinel-urls`.
    pub sentinel_urls: Vec<Url>,
    /// `--quorate-redis-sentinel-advertise-urls`; empty if clients use the ports of `sentinel_urls`.
    pub advertised_sentinel_urls: Vec<Url>,
    /// `--quorate-redis-cluster-mode`: whether the members appear as a Redis Cluster with one shard.
    pub is_cluster: bool,
    /// `--quorate-redis-master-name`.
    pub master_name: String,
    /// `--quorate-redis-protected-mode`: whether clients on other hosts have to authenticate.
    pub is_protected: bool,
}

impl RedisFlags {
    pub(in crate::config) fn of(values: &Values) -> Result<Self, ConfigError> {
        let flags = RedisFlags {
            listen_urls: listen_urls(&values.text("quorate-redis-urls"))?,
            socket_mode: socket_mode(&values.text("quorate-redis-socket-mode"))?,
            advertised_urls: urls(&values.text("quorate-redis-advertise-urls"))?,
            sentinel_urls: urls(&values.text("quorate-redis-sentinel-urls"))?,
            advertised_sentinel_urls: urls(&values.text("quorate-redis-sentinel-advertise-urls"))?,
            is_cluster: values.bool("quorate-redis-cluster-mode"),
            master_name: values.text("quorate-redis-master-name"),
            is_protected: values.bool("quorate-redis-protected-mode"),
        };
        let has_port = flags.listen_urls.iter().any(|url| url.scheme() != Scheme::Unix);
        if !has_port && (flags.is_cluster || !flags.sentinel_urls.is_empty()) {
            return Err(ConfigError::RedisPortMissing);
        }
        Ok(flags)
    }
}

/// Like [`urls`], but also accepts Unix sockets.
fn listen_urls(text: &str) -> Result<Vec<Url>, ConfigError> {
    let parse = |text: &str| match Url::parse(text) {
        Ok(url) if url.scheme() == Scheme::Unix && !url.host().is_empty() => Ok(vec![url]),
        _ => urls(text),
    };
    Ok(text.split(',').map(parse).collect::<Result<Vec<_>, _>>()?.concat())
}

/// Parses octal permissions, as in Redis's `unixsocketperm`.
fn socket_mode(text: &str) -> Result<Option<u32>, ConfigError> {
    match u32::from_str_radix(text, 8) {
        _ if text.is_empty() => Ok(None),
        Ok(mode @ ..=0o777) => Ok(Some(mode)),
        _ => Err(ConfigError::RedisSocketMode(text.to_owned())),
    }
}

/// Parses addresses with Redis's schemes: `redis` for plain TCP, `rediss` for TLS.
fn urls(text: &str) -> Result<Vec<Url>, ConfigError> {
    url::list_with(text, "redis", "rediss").map_err(ConfigError::RedisUrls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_redis_schemes() {
        let texts = |text| urls(text).unwrap().iter().map(Url::to_string).collect::<Vec<_>>();
        assert!(texts("").is_empty());
        let both = texts("redis://127.0.0.1:6379/, rediss://[::1]:6380");
        assert_eq!(both, ["http://127.0.0.1:6379", "https://[::1]:6380"]);
        for text in ["http://127.0.0.1:6379", "127.0.0.1:6379", "redis://127.0.0.1"] {
            assert_eq!(urls(text), Err(ConfigError::RedisUrls(text.to_owned())));
        }
    }

    #[test]
    fn only_listen_urls_can_be_unix_sockets() {
        let text = "redis://127.0.0.1:6379, unix:///run/redis.sock";
        assert_eq!(listen_urls(text).unwrap()[1].host(), "/run/redis.sock");
        assert!(urls(text).is_err() && listen_urls("unix://").is_err());
        assert_eq!([socket_mode(""), socket_mode("0660")], [Ok(None), Ok(Some(0o660))]);
        assert!(socket_mode("800").is_err() && socket_mode("1777").is_err());
    }
}
