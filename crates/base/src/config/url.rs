//! URLs in flags: where a member listens, and what it advertises.
//!
//! A URL keeps its original text, because member ids are hashes of that text. The accepted forms and the errors are
//! etcd's.

use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use thiserror::Error;

/// The transport of a URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scheme {
    /// TCP without TLS.
    Http,
    /// TCP with TLS.
    Https,
    /// A Unix socket.
    Unix,
    /// A Unix socket with TLS.
    Unixs,
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Scheme::Http => "http",
            Scheme::Https => "https",
            Scheme::Unix => "unix",
            Scheme::Unixs => "unixs",
        })
    }
}

/// One URL of the form `scheme://host:port`, or a Unix socket.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Url {
    text: String,
    scheme: Scheme,
    host: String,
    port: u16,
}

/// The reason why a URL is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum UrlError {
    /// The scheme is missing, and there is a colon, as in `127.0.0.1:2379`.
    #[error("parse {0:?}: first path segment in URL cannot contain colon")]
    ColonWithoutScheme(String),
    /// The scheme is missing or unknown.
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    /// The port is missing.
    #[error("URL address does not have the form \"host:port\": {0}")]
    HostPort(String),
    /// The port is not a valid TCP port.
    #[error("parse {url:?}: invalid port {port:?} after host")]
    Port {
        /// The whole URL.
        url: String,
        /// The colon and the invalid port.
        port: String,
    },
    /// There is something after the port.
    #[error("URL must not contain a path: {0}")]
    Path(String),
    /// The host name has an invalid character.
    #[error("parse {0:?}: invalid character in host name")]
    Host(String),
}

/// `host` as it appears in a URL: IPv6 addresses have brackets.
pub(super) fn bracketed(host: &str) -> String {
    let is_bare_v6 = host.contains(':') && !host.starts_with('[');
    if is_bare_v6 { format!("[{host}]") } else { host.to_owned() }
}

/// Whether `host` is `localhost` or a loopback address.
pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

impl Url {
    /// Parses a URL. Surrounding whitespace is ignored.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let text = text.trim();
        let (scheme, rest) = split_scheme(text)?;
        let scheme = match scheme.as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" | "unixs" => {
                let scheme = if scheme == "unix" { Scheme::Unix } else { Scheme::Unixs };
                let text = text.to_owned();
                let host = rest.strip_prefix("//").unwrap_or(rest).to_owned();
                return Ok(Self { text, scheme, host, port: 0 });
            }
            _ => return Err(UrlError::Scheme(text.to_owned())),
        };
        let rest = rest.strip_prefix("//").ok_or_else(|| UrlError::HostPort(text.to_owned()))?;
        let authority_end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(authority_end);
        let (host, port) = split_host_port(text, authority)?;
        if !path.is_empty() {
            return Err(UrlError::Path(text.to_owned()));
        }
        // Convert the scheme to lower case, but not the host. Member ids are hashes of this text, so it must be exactly
        // the text that Go produces.
        let prefix = if scheme == Scheme::Http { "http" } else { "https" };
        Ok(Self { text: format!("{prefix}://{authority}"), scheme, host, port })
    }

    /// Parses a comma-separated list. The result is sorted and has no duplicates.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, UrlError> {
        let mut urls = text.split(',').map(Self::parse).collect::<Result<Vec<_>, _>>()?;
        urls.sort_by(|a, b| a.text.cmp(&b.text));
        urls.dedup();
        Ok(urls)
    }

    /// The hosts of the valid ones among `urls`.
    pub fn hosts_of<'u>(urls: impl IntoIterator<Item = &'u String>) -> Vec<String> {
        urls.into_iter().filter_map(|url| Some(Url::parse(url).ok()?.host)).collect()
    }

    /// The URL as it was given.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether `origin` is the origin that browsers send for pages at this URL. Browsers omit the default port, whereas
    /// URLs in flags must include it.
    pub fn is_origin(&self, origin: &[u8]) -> bool {
        let default_port = if self.is_secure() { ":443" } else { ":80" };
        let without_port = self.text.strip_suffix(default_port);
        self.text.as_bytes() == origin || without_port.is_some_and(|text| text.as_bytes() == origin)
    }

    /// The transport.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Whether connections use TLS.
    pub fn is_secure(&self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Unixs)
    }

    /// The host name or address without brackets; the path of a Unix socket.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The TCP port; 0 for a Unix socket.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The address as `host:port`, with an IPv6 address in brackets.
    pub fn host_port(&self) -> String {
        if self.host.contains(':') {
            return format!("[{}]:{}", self.host, self.port);
        }
        format!("{}:{}", self.host, self.port)
    }

    /// Resolves the host to at least one address, or returns the reason why that fails. May block.
    pub fn resolve(&self) -> Result<Vec<SocketAddr>, String> {
        let found = self.host_port().to_socket_addrs().map_err(|error| error.to_string())?;
        let found: Vec<SocketAddr> = found.collect();
        if found.is_empty() { Err("the name has no address".to_owned()) } else { Ok(found) }
    }

    /// Whether both URLs have the same host and port, apart from case and a final dot.
    pub fn has_address_of(&self, other: &Url) -> bool {
        self.port == other.port && quorate_dial::hosts::is_equal(&self.host, &other.host)
    }

    /// Whether only this machine can reach the URL.
    pub fn is_local(&self) -> bool {
        matches!(self.scheme, Scheme::Unix | Scheme::Unixs) || is_loopback(&self.host)
    }

    /// Whether this is the default peer URL, with or without TLS. It says nothing about the member's machine.
    pub fn is_default_peer_url(&self) -> bool {
        self.host == "localhost" && self.port == 2380
    }

    /// Whether a member can listen on this URL. The host must be an IP address or `localhost`, because any other name
    /// could resolve to the address of another host.
    pub fn is_bindable(&self) -> bool {
        match self.scheme {
            Scheme::Http | Scheme::Https => {
                self.host == "localhost" || self.host.parse::<IpAddr>().is_ok()
            }
            Scheme::Unix | Scheme::Unixs => true,
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl AsRef<str> for Url {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

fn split_scheme(text: &str) -> Result<(String, &str), UrlError> {
    let Some((scheme, rest)) = text.split_once(':') else {
        return Err(UrlError::Scheme(text.to_owned()));
    };
    let letters = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.');
    if !scheme.starts_with(|c: char| c.is_ascii_alphabetic()) || !scheme.chars().all(letters) {
        return Err(UrlError::ColonWithoutScheme(text.to_owned()));
    }
    Ok((scheme.to_ascii_lowercase(), rest))
}

fn split_host_port(url: &str, authority: &str) -> Result<(String, u16), UrlError> {
    let no_port = || UrlError::HostPort(url.to_owned());
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']').ok_or_else(no_port)?;
            (host, port.strip_prefix(':').ok_or_else(no_port)?)
        }
        None => {
            let (host, port) = authority.split_once(':').ok_or_else(no_port)?;
            if port.contains(':') {
                return Err(no_port());
            }
            (host, port)
        }
    };
    if port.is_empty() {
        return Err(no_port());
    }
    let digits = port.bytes().all(|b| b.is_ascii_digit());
    let number = port
        .parse()
        .ok()
        .filter(|_| digits)
        .ok_or_else(|| UrlError::Port { url: url.to_owned(), port: format!(":{port}") })?;
    let letters = |c: char| c.is_alphanumeric() || matches!(c, '-' | '.' | '_' | '*' | ':' | '%');
    if !host.chars().all(letters) {
        return Err(UrlError::Host(url.to_owned()));
    }
    Ok((host.to_owned(), number))
}

/// Parses a list of addresses with the schemes of another store: `plain` for TCP, `secure` for TLS.
///
/// # Errors
/// Returns the first text that is not such an address.
pub(super) fn list_with(text: &str, plain: &str, secure: &str) -> Result<Vec<Url>, String> {
    let parse = |text: &str| {
        let text = text.trim().trim_end_matches('/');
        let address = match text.split_once("://") {
            Some((scheme, address)) if scheme == plain => Some(format!("http://{address}")),
            Some((scheme, address)) if scheme == secure => Some(format!("https://{address}")),
            _ => None,
        };
        address.and_then(|url| Url::parse(&url).ok()).ok_or_else(|| text.to_owned())
    };
    text.split(',').filter(|url| !url.trim().is_empty()).map(parse).collect()
}

/// The inverse of [`Url::parse_list`].
pub(super) fn joined(urls: &[Url]) -> String {
    urls.iter().map(Url::as_str).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_preserved() {
        let url = Url::parse(" HTTP://LocalHost:02380 ").unwrap();
        assert_eq!(url.as_str(), "http://LocalHost:02380");
        assert_eq!((url.host(), url.port()), ("LocalHost", 2380));
        let v6 = Url::parse("http://[::1]:2379").unwrap();
        assert_eq!(v6.host_port(), "[::1]:2379");
        assert!(v6.is_bindable());
        assert_eq!(Url::parse("unix://a.sock").unwrap().scheme(), Scheme::Unix);
    }

    #[test]
    fn errors_are_those_of_etcd() {
        let cases = [
            (
                "127.0.0.1:1",
                "parse \"127.0.0.1:1\": first path segment in URL cannot contain colon",
            ),
            ("localhost:1", "URL scheme must be http, https, unix, or unixs: localhost:1"),
            ("ftp://h:1", "URL scheme must be http, https, unix, or unixs: ftp://h:1"),
            ("", "URL scheme must be http, https, unix, or unixs: "),
            ("http://h", "URL address does not have the form \"host:port\": http://h"),
            ("http://::1:1", "URL address does not have the form \"host:port\": http://::1:1"),
            ("http://h:x", "parse \"http://h:x\": invalid port \":x\" after host"),
            ("http://h:99999", "parse \"http://h:99999\": invalid port \":99999\" after host"),
            ("http://h:1/foo", "URL must not contain a path: http://h:1/foo"),
            ("http://u@h:1", "parse \"http://u@h:1\": invalid character in host name"),
        ];
        for (text, message) in cases {
            assert_eq!(Url::parse(text).unwrap_err().to_string(), message, "{text}");
        }
    }

    #[test]
    fn list_is_sorted_without_duplicates() {
        let urls = Url::parse_list("http://b:1, http://a:2,http://b:1").unwrap();
        let texts: Vec<&str> = urls.iter().map(Url::as_str).collect();
        assert_eq!(texts, ["http://a:2", "http://b:1"]);
    }

    #[test]
    fn only_addresses_and_localhost_are_bindable() {
        for (url, expected) in [
            ("http://localhost:1", true),
            ("http://0.0.0.0:1", true),
            ("http://example.com:1", false),
            ("http://:1", false),
            ("http://*:1", false),
        ] {
            assert_eq!(Url::parse(url).unwrap().is_bindable(), expected, "{url}");
        }
    }
}
