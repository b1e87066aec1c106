//! A client for DNS SRV records, which name the hosts of a service.
//!
//! The system's resolver does not support SRV records, so this crate queries the name servers in `/etc/resolv.conf`
//! itself. It uses UDP, and retries over TCP if the response was truncated. Responses are not trusted, and malformed
//! responses are ignored.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

/// The timeout for a name server.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The number of queries to each name server.
const ATTEMPTS: usize = 2;

/// Numbers of the DNS protocol: the record type SRV, the class IN, and the response code NXDOMAIN.
const SRV: u16 = 33;
const IN: u16 = 1;
const NXDOMAIN: u8 = 3;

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
        Resolver::parse(&fs::read_to_string("/etc/resolv.conf").unwrap_or_default())
    }

    /// A single name server.
    pub fn at(server: SocketAddr) -> Resolver {
        Resolver { servers: vec![server], search: Vec::new() }
    }

    /// Parses `/etc/resolv.conf`.
    fn parse(text: &str) -> Resolver {
        let mut servers = Vec::new();
        let mut search = Vec::new();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    let address = words.next().and_then(|word| word.parse::<IpAddr>().ok());
                    servers.extend(address.map(|address| SocketAddr::new(address, 53)));
                }
                Some("search" | "domain") => search = words.map(str::to_owned).collect(),
                _ => {}
            }
        }
        if servers.is_empty() {
            servers.push(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 53));
        }
        Resolver { servers, search }
    }

    /// The instances of the TCP service `service` in `domain`, ordered by priority.
    ///
    /// # Errors
    /// If the service has no instances, or no name server responds. The message is the same as Go's.
    pub fn services(&self, service: &str, domain: &str) -> Result<Vec<Service>, String> {
        let name = format!("_{service}._tcp.{}", domain.trim_end_matches('.'));
        self.find(&name).map_err(|why| format!("lookup {name} on {}: {why}", self.servers[0]))
    }

    fn find(&self, name: &str) -> Result<Vec<Service>, String> {
        let names = self.search.iter().map(|domain| format!("{name}.{domain}"));
        let mut reason = None;
        for name in std::iter::once(name.to_owned()).chain(names) {
            match self.query(&name) {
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

    /// Queries the servers in turn until one responds.
    fn query(&self, name: &str) -> Result<Vec<Service>, String> {
        let id = fastrand::u16(..);
        let query = query_message(id, name).ok_or("the name is too long")?;
        let mut reason = String::new();
        for server in self.servers.iter().cycle().take(self.servers.len() * ATTEMPTS) {
            let response =
                over_udp(server, &query).and_then(|response| match is_truncated(&response) {
                    true => over_tcp(server, &query),
                    false => Ok(response),
                });
            match response.map(|response| parse_response(id, &response)) {
                Ok(Some(services)) => return Ok(services),
                Ok(None) => reason = format!("{server} sent an error or a malformed response"),
                Err(error) => reason = format!("{server} does not respond: {error}"),
            }
        }
        Err(reason)
    }
}

fn over_udp(server: &SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any)?;
    // Connect the socket, so that the kernel drops packets from other addresses.
    socket.connect(server)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send(query)?;
    let mut response = vec![0; usize::from(u16::MAX)];
    let length = socket.recv(&mut response)?;
    response.truncate(length);
    Ok(response)
}

fn over_tcp(server: &SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut socket = TcpStream::connect_timeout(server, TIMEOUT)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    socket.write_all(&[&length.to_be_bytes()[..], query].concat())?;
    let mut length = [0; 2];
    socket.read_exact(&mut length)?;
    let mut response = vec![0; usize::from(u16::from_be_bytes(length))];
    socket.read_exact(&mut response)?;
    Ok(response)
}

/// A query for SRV records; `None` if a label is empty or too long.
fn query_message(id: u16, name: &str) -> Option<Vec<u8>> {
    let mut bytes = id.to_be_bytes().to_vec();
    // The flag "recursion desired", and one question.
    bytes.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name.trim_end_matches('.').split('.') {
        let length = u8::try_from(label.len()).ok().filter(|length| (1..64).contains(length))?;
        bytes.push(length);
        bytes.extend(label.as_bytes());
    }
    bytes.push(0);
    bytes.extend([SRV.to_be_bytes(), IN.to_be_bytes()].concat());
    Some(bytes)
}

fn is_truncated(response: &[u8]) -> bool {
    response.get(2).is_some_and(|flags| flags & 2 != 0)
}

/// The services in the response to query `id`, empty if the name does not exist. `None` if the response is malformed.
fn parse_response(id: u16, bytes: &[u8]) -> Option<Vec<Service>> {
    let is_answer = number(bytes, 0)? == id && bytes.get(2)? & 0x80 != 0;
    let code = bytes.get(3)? & 15;
    if !is_answer || (code != 0 && code != NXDOMAIN) {
        return None;
    }
    let mut at = 12;
    for _ in 0..number(bytes, 4)? {
        at = name(bytes, at)?.1 + 4;
    }
    let mut services = Vec::new();
    for _ in 0..number(bytes, 6)? {
        at = name(bytes, at)?.1;
        let kind = number(bytes, at)?;
        let length = usize::from(number(bytes, at + 8)?);
        let data = at + 10;
        if kind == SRV {
            let priority = number(bytes, data)?;
            let port = number(bytes, data + 4)?;
            services.push(Service { priority, port, host: name(bytes, data + 6)?.0 });
        }
        at = data + length;
    }
    Some(services)
}

fn number(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

/// Decodes the name at `at`, following compression pointers. Returns the name with a trailing dot, and the offset of
/// the first byte after the name.
fn name(bytes: &[u8], mut at: usize) -> Option<(String, usize)> {
    let mut text = String::new();
    let mut end = None;
    loop {
        let length = *bytes.get(at)?;
        match length {
            0 => return Some((text, end.unwrap_or(at + 1))),
            1..64 => {
                let part = bytes.get(at + 1..=at + usize::from(length))?;
                text += str::from_utf8(part).ok()?;
                text.push('.');
                at += 1 + usize::from(length);
            }
            192.. => {
                end = end.or(Some(at + 2));
                let before = usize::from(number(bytes, at)? & 0x3fff);
                // Pointers must point backwards, so a chain of pointers always terminates. A cycle that also contains
                // labels is stopped by the length limit below.
                at = Some(before).filter(|before| *before < at)?;
            }
            _ => return None,
        }
        // DNS limits a name to 255 bytes.
        if text.len() > 255 {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// Answers one query per response code in `codes`. The answer has two services if the code is 0, and none
    /// otherwise.
    fn serve(socket: &UdpSocket, codes: &[u8]) {
        for code in codes {
            let mut question = [0; 512];
            let (length, from) = socket.recv_from(&mut question).unwrap();
            let mut response = question[..length].to_vec();
            response[2] |= 0x80;
            response[3] |= code;
            if *code == 0 {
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
        }
    }

    #[test]
    fn services_are_found_and_sorted() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let at = socket.local_addr().unwrap();
        let resolver = Resolver::at(at);
        let (found, missing) = thread::scope(|scope| {
            scope.spawn(|| serve(&socket, &[0, NXDOMAIN]));
            (resolver.services("x", "example.org"), resolver.services("y", "example.org."))
        });
        let found = found.unwrap().into_iter().map(|it| (it.priority, it.host, it.port));
        let host = |name: &str| format!("{name}.example.org.");
        assert_eq!(found.collect::<Vec<_>>(), [(1, host("m1"), 2379), (9, host("m2"), 2379)]);
        assert_eq!(missing, Err(format!("lookup _y._tcp.example.org on {at}: no such host")));
    }

    /// Regression: with a short domain, as in Kubernetes, discovery failed if the name server could not reach its
    /// upstream servers.
    #[test]
    fn search_domains_are_tried_after_an_error() {
        const SERVFAIL: u8 = 2;
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let servers = vec![socket.local_addr().unwrap()];
        let resolver = Resolver { servers, search: vec!["b".to_owned()] };
        let found = thread::scope(|scope| {
            scope.spawn(|| serve(&socket, &[SERVFAIL, SERVFAIL, 0]));
            resolver.services("x", "a")
        });
        assert_eq!(found.unwrap()[0].host, "m1.a.b.");
    }

    #[test]
    fn malformed_responses_are_ignored() {
        let mut response = query_message(7, "a.b").unwrap();
        assert_eq!(parse_response(7, &response), None, "a query is not a response");
        response[2] |= 0x80;
        assert_eq!(parse_response(7, &response), Some(Vec::new()));
        assert_eq!(parse_response(8, &response), None, "the response to another query");
        response[7] = 1;
        assert_eq!(parse_response(7, &response), None, "the record is missing");
        // A name that refers to itself.
        response.extend([192, 21]);
        assert_eq!(parse_response(7, &response), None);
    }

    #[test]
    fn resolv_conf_is_parsed() {
        let resolver = Resolver::parse("# x\nnameserver 10.0.0.1\nnameserver ::1\nsearch a.b c\n");
        assert_eq!(resolver.servers, ["10.0.0.1:53", "[::1]:53"].map(|it| it.parse().unwrap()));
        assert_eq!(resolver.search, ["a.b", "c"]);
        assert_eq!(Resolver::parse("").servers, ["127.0.0.1:53".parse().unwrap()]);
    }
}
