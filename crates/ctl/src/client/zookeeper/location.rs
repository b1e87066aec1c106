//! Where an ensemble is: `zookeeper://[USER:PASSWORD@]HOST[:PORT],…[/PATH]`.

use crate::client::url::percent_decoded;
use crate::error::Error;
use crate::flags::GlobalFlags;

const PORT: u16 = 2181;

/// A parsed URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    /// Whether connections use TLS: `zookeepers://`.
    pub(crate) uses_tls: bool,
    /// `USER:PASSWORD` for the scheme `digest`.
    pub(crate) login: Option<String>,
    /// Servers of the ensemble, each with its port.
    pub(crate) servers: Vec<String>,
    /// The root of all paths (`chroot`), as in connect strings of clients; empty for the whole tree.
    pub(crate) root: String,
}

impl Location {
    /// Whether `url` has one of ZooKeeper's schemes.
    pub(crate) fn has_scheme(url: &str) -> bool {
        url.starts_with("zookeeper://") || url.starts_with("zookeepers://")
    }

    /// Parses a URL.
    pub(crate) fn parse(url: &str) -> Result<Location, Error> {
        let invalid = |reason: &str| {
            let form = "zookeeper://[USER:PASSWORD@]HOST[:PORT],...[/PATH]";
            Error::BadArgs(format!("invalid URL of a ZooKeeper server: {reason}; expected {form}"))
        };
        let (scheme, rest) = url.split_once("://").ok_or_else(|| invalid("no scheme"))?;
        if !Location::has_scheme(url) {
            return Err(invalid(&format!("the scheme is {scheme:?}")));
        }
        let (login, place) = match rest.rsplit_once('@') {
            Some((login, place)) => (Some(login), place),
            None => (None, rest),
        };
        let login = login
            .map(|login| match percent_decoded(login) {
                Some(login) if login.contains(':') => Ok(login),
                Some(_) => Err(invalid("the login has no password")),
                None => Err(invalid("the login has a bad % escape")),
            })
            .transpose()?;
        let (servers, root) = match place.find('/') {
            Some(at) => (&place[..at], place[at..].trim_end_matches('/')),
            None => (place, ""),
        };
        if root.contains("//") {
            return Err(invalid("the path has an empty part"));
        }
        let servers = servers.split(',').map(|server| with_port(server).ok_or("no host"));
        let servers = servers.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
        Ok(Location { uses_tls: scheme == "zookeepers", login, servers, root: root.to_owned() })
    }

    /// The URL of the ZooKeeper port on the hosts of `--endpoints`.
    pub(crate) fn of_endpoints(flags: &GlobalFlags) -> String {
        let hosts = flags.endpoints.iter().map(|endpoint| {
            let address = endpoint.rsplit_once("//").map_or(&endpoint[..], |(_, address)| address);
            address.rsplit_once(':').map_or(address, |(host, _)| host)
        });
        format!("zookeeper://{}", hosts.collect::<Vec<_>>().join(","))
    }

    /// Converts `path`, which is relative to the root, to an absolute path. The empty path means the root itself.
    pub(crate) fn absolute(&self, path: &str) -> String {
        match (&self.root[..], path) {
            ("", "" | "/") => "/".to_owned(),
            (root, "/") => root.to_owned(),
            (root, path) => format!("{root}{path}"),
        }
    }
}

fn with_port(server: &str) -> Option<String> {
    if server.is_empty() || server.starts_with(':') {
        return None;
    }
    let port = server.rsplit_once(':');
    let has_port = port.is_some_and(|(host, _)| !host.contains(':') || host.ends_with(']'));
    Some(if has_port { server.to_owned() } else { format!("{server}:{PORT}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_servers_login_and_root() {
        let location = Location::parse("zookeeper://super:a%40b@z1,z2:7,[::1]/kafka/").unwrap();
        assert_eq!(location.servers, ["z1:2181", "z2:7", "[::1]:2181"]);
        assert_eq!(location.login.as_deref(), Some("super:a@b"));
        assert_eq!(
            (location.absolute("/"), location.absolute("/a")),
            ("/kafka".into(), "/kafka/a".into())
        );
        let location = Location::parse("zookeepers://z1/").unwrap();
        assert!(location.uses_tls && location.login.is_none());
        assert_eq!((location.absolute(""), location.absolute("/a")), ("/".into(), "/a".into()));
        for bad in [
            "zookeeper://",
            "zookeeper://a,",
            "zookeeper://u@h",
            "zookeeper://h/a//b",
            "http://h",
            "h",
        ] {
            assert!(Location::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn servers_are_on_the_hosts_of_the_endpoints() {
        let flags =
            crate::flags::of_words(&["--endpoints=10.0.0.1:2379,https://m2:2379".to_owned()]);
        assert_eq!(Location::of_endpoints(&flags.unwrap()), "zookeeper://10.0.0.1,m2");
    }
}
