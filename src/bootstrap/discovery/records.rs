//! `--discovery-srv`: finds the initial members in the SRV records of a domain.
//!
//! Each member looks up the whole list, and recognises its own record by the address. Member ids are computed from the
//! URLs in the records, so that all members compute the same ids.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use quorate_base::config::{Config, ConfigError, InitialCluster, Scheme};
use quorate_dns_srv::{Resolver, Service};

/// The members in the SRV records of `domain`. `suffix` is appended to the service names.
///
/// # Errors
/// If no members are found, or this member's own peer URLs cannot be resolved.
pub(crate) fn members(
    resolver: &Resolver,
    domain: &str,
    suffix: &str,
    config: &Config,
) -> Result<InitialCluster, ConfigError> {
    let own = config.initial_advertise_peer_urls.iter();
    let own = own.map(|url| Ok((address(&url.host_port())?, url.scheme())));
    let own: io::Result<Vec<(SocketAddr, Scheme)>> = own.collect();
    let own = own.map_err(|error| ConfigError::Discovery(error.to_string()))?;
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    let mut members = Vec::new();
    let mut errors = Vec::new();
    for (service, scheme) in [("etcd-server-ssl", Scheme::Https), ("etcd-server", Scheme::Http)] {
        let service = format!("{service}{suffix}");
        let found = resolver.services(&service, domain);
        match found.and_then(|found| name_members(&found, scheme, &own, &config.name)) {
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

/// Formats the services in `found` like `--initial-cluster`. This member appears under its own name. The other members
/// get numbers as placeholders until they report their names.
fn name_members(
    found: &[Service],
    scheme: Scheme,
    own: &[(SocketAddr, Scheme)],
    name: &str,
) -> Result<Vec<String>, String> {
    let mut members = Vec::new();
    let mut nameless = 0;
    let mut last_error = String::new();
    for Service { host, port, .. } in found {
        let host = host.trim_end_matches('.');
        let at = match address(&format!("{host}:{port}")) {
            Ok(at) => at,
            Err(error) => {
                last_error = error.to_string();
                continue;
            }
        };
        let url = format!("{scheme}://{host}:{port}");
        let name = match own.iter().find(|(own, _)| *own == at) {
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
    use std::thread;

    use super::*;

    /// A DNS server that finds nothing for `etcd-server-ssl`, and two members for `etcd-server`.
    fn serve(socket: &UdpSocket) {
        for has_services in [false, true] {
            let mut question = [0; 512];
            let (length, from) = socket.recv_from(&mut question).unwrap();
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

    fn cluster(flags: &str) -> Result<InitialCluster, ConfigError> {
        let flags = format!("--discovery-srv=example.org {flags}");
        let flags = flags.split(' ').map(str::to_owned);
        let config = Config::from_env(flags, [("", ""); 0], |_| unreachable!("no --config-file"));
        let config = config.unwrap().config;
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let resolver = Resolver::at(socket.local_addr().unwrap());
        thread::scope(|scope| {
            scope.spawn(|| serve(&socket));
            members(&resolver, "example.org", "", &config)
        })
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
