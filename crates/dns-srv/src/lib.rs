//! A client for DNS SRV records, which name the hosts of a service.
//!
//! The system's resolver does not support SRV records, so hickory queries the name servers in `/etc/resolv.conf`. It
//! gets one server and one name at a time. Otherwise, it would ask servers concurrently, so that a public one could
//! deny a name before the first one responds, and it would report only the error of the last search domain.

use std::net::{Ipv4Addr, SocketAddr};
use std::{fs, iter, thread};

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RData};

/// The number of attempts with each name server. Each has hickory's timeout of five seconds.
const ATTEMPTS: usize = 2;

/// An instance of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// Lower values are preferred.
    pub priority: u16,
    /// The port.
    pub port: u16,
    /// The host name, with a trailing dot.
    pub host: String,
}

/// The name servers.
#[derive(Debug, Clone)]
pub struct Resolver {
    servers: Vec<SocketAddr>,
    /// Domains that are appended if a name does not exist.
    search: Vec<String>,
}

impl Resolver {
    /// The configuration of the system.
    pub fn of_system() -> Resolver {
        Resolver::parse(&fs::read("/etc/resolv.conf").unwrap_or_default())
    }

    /// A single name server.
    pub fn at(server: SocketAddr) -> Resolver {
        Resolver { servers: vec![server], search: Vec::new() }
    }

    /// Parses `/etc/resolv.conf`. Like the C library, it skips invalid lines.
    fn parse(file: &[u8]) -> Resolver {
        let (config, _) = resolv_conf::Config::parse_with_errors(file);
        let mut servers =
            Vec::from_iter(config.nameservers.iter().map(|ip| SocketAddr::new(ip.into(), 53)));
        if servers.is_empty() {
            servers.push(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 53));
        }
        let search =
            config.get_last_search_or_domain().map(|it| it.trim_end_matches('.').to_owned());
        Resolver { servers, search: search.filter(|domain| !domain.is_empty()).collect() }
    }

    /// The instances of the TCP service `service` in `domain`, ordered by priority. Search domains apply unless `domain`
    /// ends with a dot. This call blocks.
    ///
    /// # Errors
    /// If the service has no instances, or no name server responds. The message is the same as Go's.
    pub fn services(&self, service: &str, domain: &str) -> Result<Vec<Service>, String> {
        let name = format!("_{service}._tcp.{domain}");
        let find = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(|error| error.to_string())?.block_on(Box::pin(self.find(&name)))
        };
        // Use another thread, because the caller's may already be in a runtime.
        let found = thread::scope(|scope| scope.spawn(find).join());
        let found = found.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        found.map_err(|why| format!("lookup {name} on {}: {why}", self.servers[0]))
    }

    async fn find(&self, name: &str) -> Result<Vec<Service>, String> {
        let search = self.search.iter().filter(|_| !name.ends_with('.'));
        let names = search.map(|domain| format!("{name}.{domain}"));
        let mut reason = None;
        for name in iter::once(name.to_owned()).chain(names) {
            match self.query(&name).await {
                Ok(services) if services.is_empty() => {}
                Ok(mut services) => {
                    services.sort_by_key(|service| service.priority);
                    return Ok(services);
                }
                // Continue with the next search domain. Perhaps a local name server merely cannot reach its upstream
                // servers. Such a server can still answer for its own domains.
                Err(error) => reason = reason.or(Some(error)),
            }
        }
        Err(reason.unwrap_or_else(|| "no such host".to_owned()))
    }

    /// Queries the servers in turn until one responds. The result is empty if the name does not exist.
    async fn query(&self, name: &str) -> Result<Vec<Service>, String> {
        let mut name = Name::from_ascii(name).map_err(|error| error.to_string())?;
        name.set_fqdn(true);
        let mut reason = String::new();
        for server in self.servers.iter().cycle().take(self.servers.len() * ATTEMPTS) {
            match ask(*server, name.clone()).await {
                Ok(services) => return Ok(services),
                Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
                Err(error) => reason = format!("{server}: {error}"),
            }
        }
        Err(reason)
    }
}

/// Queries `server` over UDP, and again over TCP if the response is truncated.
async fn ask(server: SocketAddr, name: Name) -> Result<Vec<Service>, NetError> {
    let mut config = NameServerConfig::udp_and_tcp(server.ip());
    config.connections.iter_mut().for_each(|connection| connection.port = server.port());
    let config = ResolverConfig::from_name_servers(vec![config]);
    let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
    let options = builder.options_mut();
    options.attempts = 0;
    options.edns0 = false;
    options.use_hosts_file = ResolveHosts::Never;
    let lookup = builder.build()?.srv_lookup(name).await?;
    let services = lookup.answers().iter().filter_map(|record| match &record.data {
        RData::SRV(srv) => {
            Some(Service { priority: srv.priority, port: srv.port, host: srv.target.to_ascii() })
        }
        _ => None,
    });
    Ok(services.collect())
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    const FOUND: u8 = 0;
    const SERVFAIL: u8 = 2;
    const NXDOMAIN: u8 = 3;

    /// Starts a name server that responds with the code for the last label of the name, or else with NXDOMAIN. For
    /// [`FOUND`], it has two instances of the service `x`. It runs until the process exits.
    fn serve(codes: &'static [(&str, u8)]) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let respond = move || loop {
            let mut question = [0; 512];
            let (length, from) = socket.recv_from(&mut question).unwrap();
            let mut response = question[..length].to_vec();
            // The name is followed by a zero, the type and the class.
            let known = codes.iter().find(|it| question[..length - 5].ends_with(it.0.as_bytes()));
            response[2] |= 0x80;
            response[3] |= known.map_or(NXDOMAIN, |it| it.1);
            if response[3] == FOUND {
                response[7] = 2;
                for (priority, host) in [(9, 2), (1, 1)] {
                    // A pointer to the question's name, then the rest of the record. The host name ends with a pointer
                    // to the question's domain.
                    response.extend([192, 12, 0, 33, 0, 1, 0, 0, 0, 9, 0, 11]);
                    response.extend([0, priority, 0, 0, 9, 75, 2, b'm', b'0' + host, 192]);
                    response.push(12 + 1 + 2 + 1 + 4);
                }
            }
            socket.send_to(&response, from).unwrap();
        };
        thread::Builder::new().spawn::<_, ()>(respond).unwrap();
        address
    }

    #[test]
    fn services_are_found_and_sorted() {
        let at = serve(&[("local", FOUND)]);
        let found = Resolver::at(at).services("x", "cluster.local").unwrap();
        let found = found.into_iter().map(|it| (it.priority, it.host, it.port));
        let host = |name: &str| format!("{name}.cluster.local.");
        assert_eq!(found.collect::<Vec<_>>(), [(1, host("m1"), 2379), (9, host("m2"), 2379)]);
        let missing = Resolver::at(at).services("y", "example.org");
        assert_eq!(missing, Err(format!("lookup _y._tcp.example.org on {at}: no such host")));
    }

    /// Regression: with a short domain, as in Kubernetes, discovery failed if the name server could not reach its
    /// upstream servers.
    #[test]
    fn search_domains_are_tried_after_an_error() {
        let servers = vec![serve(&[("a", SERVFAIL), ("c", FOUND)])];
        let mut resolver = Resolver { servers, search: vec!["b".to_owned(), "c".to_owned()] };
        assert_eq!(resolver.services("x", "a").unwrap()[0].host, "m1.a.c.");
        resolver.search.pop();
        let error = resolver.services("x", "a").unwrap_err();
        assert!(error.contains("Server Failure"), "{error}");
    }

    /// Regression: a cluster was formed from the records of a search domain.
    #[test]
    fn final_dot_excludes_the_search_domains() {
        let at = serve(&[("corp", FOUND)]);
        let resolver = Resolver { servers: vec![at], search: vec!["corp".to_owned()] };
        assert_eq!(resolver.services("x", "new.test").unwrap()[0].host, "m1.new.test.corp.");
        let missing = format!("lookup _x._tcp.new.test. on {at}: no such host");
        assert_eq!(resolver.services("x", "new.test."), Err(missing));
        assert_eq!(resolver.services("x", "corp.").unwrap()[0].host, "m1.corp.");
    }

    #[test]
    fn next_server_is_asked_only_after_an_error() {
        let servers = vec![serve(&[("a", SERVFAIL)]), serve(&[("a", FOUND), ("b", FOUND)])];
        let resolver = Resolver { servers, search: Vec::new() };
        assert_eq!(resolver.services("x", "a").unwrap().len(), 2);
        assert!(resolver.services("x", "b").unwrap_err().ends_with("no such host"));
    }

    #[test]
    fn resolv_conf_is_parsed() {
        let resolver =
            Resolver::parse(b"# \xfc\nnameserver 10.0.0.1\nnew\nnameserver ::1\nsearch a.b. c .\n");
        assert_eq!(resolver.servers, ["10.0.0.1:53", "[::1]:53"].map(|it| it.parse().unwrap()));
        assert_eq!(resolver.search, ["a.b", "c"]);
        assert_eq!(Resolver::parse(b"").servers, ["127.0.0.1:53".parse().unwrap()]);
    }
}
