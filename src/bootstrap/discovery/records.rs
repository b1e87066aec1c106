//! `--discovery-srv`: finds the initial members in the SRV records of a domain.
//!
//! Each member looks up the whole list, and recognises its own record by the address. Member ids are computed from the
//! URLs in the records, so that all members compute the same ids. For the same reason, a target that does not resolve
//! stays in the list: its machine may not have booted yet.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use futures_util::future::BoxFuture;
use quorate_base::config::{Config, ConfigError, Discovery, InitialCluster, Scheme, Url};
use quorate_dns_srv::{Resolver, Service};
use quorate_raft::{MemberRecords, UrlsByName};
use quorate_tasks as tasks;
use tokio::sync::oneshot;

/// The SRV records of a domain, and what this member needs to recognise its own.
#[derive(Debug, Clone)]
pub(super) struct SrvRecords {
    resolver: Resolver,
    domain: String,
    /// Appended to the service names.
    suffix: String,
    name: String,
    /// `--initial-advertise-peer-urls`, before the discovered URLs replace it.
    own_urls: Vec<Url>,
}

impl SrvRecords {
    /// `None` without `--discovery-srv`.
    pub(super) fn of(config: &Config) -> Option<SrvRecords> {
        let Some(Discovery::Srv { domain, service_name }) = &config.discovery else { return None };
        Some(SrvRecords {
            resolver: Resolver::of_system(),
            domain: domain.clone(),
            suffix: if service_name.is_empty() {
                String::new()
            } else {
                format!("-{service_name}")
            },
            name: config.name.clone(),
            own_urls: config.initial_advertise_peer_urls.clone(),
        })
    }

    /// The members in the records. Blocks while it waits for the name servers.
    ///
    /// # Errors
    /// If no members are found, or this member's own peer URLs cannot be resolved.
    pub(super) fn members(&self) -> Result<InitialCluster, ConfigError> {
        let own = self.own_urls.iter().map(|url| Ok((address(&url.host_port())?, url.scheme())));
        let own: io::Result<Vec<(SocketAddr, Scheme)>> = own.collect();
        let own = own.map_err(|error| ConfigError::Discovery(error.to_string()))?;
        let mut members = Vec::new();
        let mut errors = Vec::new();
        for (service, scheme) in [("etcd-server-ssl", Scheme::Https), ("etcd-server", Scheme::Http)]
        {
            let service = format!("{service}{}", self.suffix);
            let found = self.resolver.services(&service, &self.domain);
            match found.and_then(|found| name_members(&found, scheme, &own, &self.name, address)) {
                Ok(found) => members.extend(found),
                Err(error) => {
                    errors.push(format!("error querying DNS SRV records for _{service} {error}"));
                }
            }
        }
        if members.is_empty() {
            return Err(ConfigError::Discovery(errors.join("\n")));
        }
        InitialCluster::parse(&members.join(",")).map_err(ConfigError::InitialCluster)
    }
}

impl MemberRecords for SrvRecords {
    fn look_up(&self) -> BoxFuture<'_, UrlsByName> {
        let records = self.clone();
        let (sender, receiver) = oneshot::channel();
        // Not in the blocking pool, whose shutdown would wait for a silent name server.
        drop(tasks::spawn_thread("discovery", move || {
            // The caller may have given up.
            sender.send(records.members()).ok();
        }));
        Box::pin(async {
            let Ok(Ok(cluster)) = receiver.await else { return UrlsByName::new() };
            let texts = |urls: &[Url]| urls.iter().map(|url| url.as_str().to_owned()).collect();
            // The token affects only the ids.
            let members = cluster.members("").into_iter();
            members.map(|member| (member.name, texts(&member.peer_urls))).collect()
        })
    }
}

/// Formats the services in `found` like `--initial-cluster`. This member appears under its own name. The other members
/// get numbers as placeholders until they report their names.
fn name_members(
    found: &[Service],
    scheme: Scheme,
    own: &[(SocketAddr, Scheme)],
    name: &str,
    resolve: impl Fn(&str) -> io::Result<SocketAddr>,
) -> Result<Vec<String>, String> {
    let mut members = Vec::new();
    let mut nameless = 0;
    let mut last_error = String::new();
    for Service { host, port, .. } in found {
        let absolute = format!("{host}:{port}");
        // As in etcd, the URL has no final dot. Member ids depend on that.
        let host = host.trim_end_matches('.');
        // The target "." means that the domain does not offer the service.
        if host.is_empty() {
            last_error = "the service is not available".to_owned();
            continue;
        }
        // The C library finds a name in /etc/hosts only without the dot.
        let at = resolve(&absolute).or_else(|_| resolve(&format!("{host}:{port}"))).ok();
        let url = format!("{scheme}://{host}:{port}");
        let name = match own.iter().find(|(own, _)| Some(*own) == at) {
            Some((_, expected)) if *expected != scheme => {
                last_error = format!("{url} is this member, but it advertises {expected}");
                continue;
            }
            Some(_) => name.to_owned(),
            None => {
                nameless += 1;
                (nameless - 1).to_string()
            }
        };
        members.push(format!("{name}={url}"));
    }
    if members.is_empty() { Err(last_error) } else { Ok(members) }
}

/// Resolves `host:port`. As in Go, an IPv4 address is preferred.
fn address(host_port: &str) -> io::Result<SocketAddr> {
    let addresses: Vec<SocketAddr> = host_port.to_socket_addrs()?.collect();
    let first = addresses.iter().min_by_key(|address| address.is_ipv6()).copied();
    first.ok_or_else(|| io::ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    /// A DNS server that finds nothing for `etcd-server-ssl`, and two members for `etcd-server`. It runs until the
    /// process exits.
    fn serve(socket: &UdpSocket) {
        loop {
            let mut question = [0; 512];
            let (length, from) = socket.recv_from(&mut question).unwrap();
            let has_services = !question.windows(4).any(|text| text == b"-ssl");
            let mut response = question[..length].to_vec();
            response[2] |= 0x80;
            if has_services {
                response[7] = 2;
                for port in [2380_u16, 2390] {
                    response.extend([192, 12, 0, 33, 0, 1, 0, 0, 0, 9, 0, 17, 0, 0, 0, 0]);
                    response.extend(port.to_be_bytes());
                    response.extend(b"\x09localhost\0");
                }
            } else {
                response[3] |= 3;
            }
            socket.send_to(&response, from).unwrap();
        }
    }

    /// Calls `look_up` with the records of a member that has `flags`.
    fn with_records<T>(flags: &str, look_up: impl FnOnce(SrvRecords) -> T) -> T {
        let flags = format!("--discovery-srv=example.org {flags}");
        let flags = flags.split(' ').map(str::to_owned);
        let config = Config::from_env(flags, [("", ""); 0], |_| unreachable!("no --config-file"));
        let config = config.unwrap().config;
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let resolver = Resolver::at(socket.local_addr().unwrap());
        tasks::spawn_thread("name-server", move || serve(&socket));
        look_up(SrvRecords { resolver, ..SrvRecords::of(&config).unwrap() })
    }

    fn cluster(flags: &str) -> Result<InitialCluster, ConfigError> {
        with_records(flags, |records| records.members())
    }

    #[test]
    fn later_lookup_finds_all_members_by_name() {
        let runtime = crate::server::single_threaded().unwrap();
        let found =
            with_records("--name=a", |records| tasks::block_on(&runtime, records.look_up()));
        assert_eq!(found["a"], ["http://localhost:2380"]);
        assert_eq!(found["0"], ["http://localhost:2390"]);
    }

    /// Regression: the first machine to boot found only itself, and served alone.
    #[test]
    fn target_that_does_not_resolve_stays_in_the_list() {
        let own = SocketAddr::from(([127, 0, 0, 1], 1));
        let resolve = |at: &str| (at == "a:1").then_some(own).ok_or(io::ErrorKind::NotFound.into());
        let found =
            ["a.", "b.", "."].map(|host| Service { priority: 0, port: 1, host: host.into() });
        let members = name_members(&found, Scheme::Http, &[(own, Scheme::Http)], "own", resolve);
        assert_eq!(members.unwrap(), ["own=http://a:1", "0=http://b:1"]);
    }

    #[test]
    fn target_is_resolved_without_search_domains() {
        let address = |host| SocketAddr::from(([127, 0, 0, host], 1));
        let resolve = |at: &str| Ok(address(if at == "a.:1" { 1 } else { 2 }));
        let found = [Service { priority: 0, port: 1, host: "a.".into() }];
        let own = [(address(1), Scheme::Http)];
        assert_eq!(
            name_members(&found, Scheme::Http, &own, "own", resolve).unwrap(),
            ["own=http://a:1"]
        );
    }

    #[test]
    fn finds_all_members_and_itself() {
        let first = cluster("--name=a").unwrap();
        assert_eq!(first.to_string(), "0=http://localhost:2390,a=http://localhost:2380");
        let second = cluster("--name=b --initial-advertise-peer-urls=http://127.0.0.1:2390");
        let second = second.unwrap();
        assert_eq!(second.to_string(), "0=http://localhost:2380,b=http://localhost:2390");
        assert_eq!(first.cluster_id("t"), second.cluster_id("t"));
    }

    #[test]
    fn ignores_own_record_with_wrong_scheme() {
        let flags = "--initial-advertise-peer-urls=https://localhost:2380 --peer-auto-tls \
                     --listen-peer-urls=https://localhost:2380";
        assert_eq!(cluster(flags).unwrap().to_string(), "0=http://localhost:2390");
    }
}
