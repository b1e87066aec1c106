//! `--quorate-members`: the defaults that follow from a list of hosts, so that all machines can have the same settings.
//!
//! The member is the first of these that selects exactly one host of the list:
//!
//! 1. `--name`, or the host of `--initial-advertise-peer-urls`
//! 2. the address in `--listen-peer-urls`, which tells several members on one machine apart
//! 3. the machine's host name, in its short or its full form
//! 4. the machine's addresses
//! 5. the host or the name in its data; see [`StoredHost`]
//!
//! The host name precedes the addresses because it needs no DNS, and because Debian resolves it to 127.0.1.1.
//!
//! **Invariant:** a machine that is missing from its list never forms a cluster. Without data, it assumes that the
//! others reach it under its host name, and joins if a running cluster lists that.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv6Addr, ToSocketAddrs, UdpSocket};

use quorate_dial::hosts;

use super::ConfigError;
use super::default_urls::{CLIENTS, PEERS};
use super::flags::Values;
use super::url::{self, Scheme, Url};

/// The port on which members serve clients, unless their settings name another.
pub const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// What a member needs to know about its machine to find itself in a list of hosts.
pub trait Machine {
    /// The name that `hostname` prints.
    fn host_name(&self) -> String;

    /// The addresses of `host`; none if it cannot be resolved.
    fn resolve(&self, host: &str) -> Vec<IpAddr>;

    /// Whether `address` belongs to this machine.
    fn has_address(&self, address: IpAddr) -> bool;
}

/// The machine on which this process runs. Its methods may block.
#[derive(Debug, Clone, Copy)]
pub struct ThisMachine;

impl Machine for ThisMachine {
    fn host_name(&self) -> String {
        rustix::system::uname().nodename().to_string_lossy().into_owned()
    }

    fn resolve(&self, host: &str) -> Vec<IpAddr> {
        (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip()).collect()
    }

    fn has_address(&self, address: IpAddr) -> bool {
        // Binding alone proves nothing with `ip_nonlocal_bind`, but the kernel routes only from its own IPv4 addresses.
        // For IPv6 it does not check that, but chooses an own address as the source for itself. Connecting a UDP
        // socket sends nothing.
        let source = || {
            let from = if address.is_ipv4() { address } else { Ipv6Addr::UNSPECIFIED.into() };
            let socket = UdpSocket::bind((from, 0))?;
            socket.connect((address, PEER_PORT))?;
            socket.local_addr()
        };
        address.is_loopback() || source().is_ok_and(|source| source.ip() == address)
    }
}

/// The host and the name that a member has in its data.
///
/// The settings are needed to open the data. So a member that has had to guess its host starts again once it knows
/// better, with this value in its environment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredHost {
    /// The host of its first peer URL.
    pub host: String,
    /// Empty if it has not published one.
    pub name: String,
}

impl StoredHost {
    /// The environment variable with the result of [`StoredHost::encode`].
    pub const VARIABLE: &str = "QUORATE_STORED_HOST";

    /// The host, a space, and the name.
    pub fn encode(&self) -> String {
        format!("{} {}", self.host, self.name)
    }

    pub(super) fn from_env(env: &[(OsString, OsString)]) -> Option<StoredHost> {
        let (_, text) = env.iter().find(|(name, _)| name == Self::VARIABLE)?;
        let (host, name) = text.to_str()?.split_once(' ')?;
        Some(StoredHost { host: host.to_owned(), name: name.to_owned() })
    }
}

/// The value of `--quorate-members`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostList {
    hosts: Vec<String>,
    /// The address in `--listen-peer-urls`, unless the member listens on all.
    listen_address: Option<IpAddr>,
    /// Whether the list lacked this machine when the member started, and no other setting lists the members.
    pub lacks_machine: bool,
    /// The host that the member has assumed, if neither the list nor its data has told it.
    pub guessed_host: Option<String>,
}

impl HostList {
    /// The host that `machine` is, by steps 2 to 4 of the module's header.
    pub fn find(&self, machine: &dyn Machine) -> Option<&String> {
        let with_address = |is_own: &dyn Fn(IpAddr) -> bool| {
            let leads_here = |host: &&String| machine.resolve(host).into_iter().any(is_own);
            hosts::only(self.hosts.iter().filter(leads_here))
        };
        let named = || hosts::find(&self.hosts, &machine.host_name());
        match self.listen_address {
            Some(own) => with_address(&|address| address == own).or_else(named),
            None => named().or_else(|| with_address(&|address| machine.has_address(address))),
        }
    }
}

/// The scheme and the port under which all members serve clients, or each other.
#[derive(Clone, Copy)]
struct Port {
    is_secure: bool,
    number: u16,
}

impl Port {
    /// The port that other machines use: that of the listen URLs in `flag`, or else `default`.
    fn of(values: &Values, flag: &str, default: Port) -> Port {
        let reachable = most_reachable(values.urls(flag)).filter(|_| values.is_explicit(flag));
        reachable.map_or(default, |url| Port { is_secure: url.is_secure(), number: url.port() })
    }

    fn url(self, host: &str) -> String {
        let scheme = if self.is_secure { "https" } else { "http" };
        format!("{scheme}://{}", hosts::with_port(host, self.number))
    }
}

/// The one of the listen `urls` that other machines should use: not on loopback, and with TLS, if there is a choice.
fn most_reachable(urls: Vec<Url>) -> Option<Url> {
    let tcp = urls.into_iter().filter(|url| matches!(url.scheme(), Scheme::Http | Scheme::Https));
    tcp.min_by_key(|url| (url.is_local(), !url.is_secure()))
}

/// Sets the flags that `--quorate-members` stands for, unless they are set already. `None` without that flag.
pub(super) fn fill(
    values: &mut Values,
    machine: &dyn Machine,
    stored: Option<&StoredHost>,
) -> Result<Option<HostList>, ConfigError> {
    let text = values.text("quorate-members");
    if text.is_empty() {
        return Ok(None);
    }
    let hosts = hosts::parse_list(&text).map_err(ConfigError::Members)?;
    let clients = Port { is_secure: CLIENTS.is_secure_by_default(values), number: CLIENT_PORT };
    let clients = Port::of(values, "listen-client-urls", clients);
    let peers = Port { is_secure: PEERS.is_secure_by_default(values), number: PEER_PORT };
    let peers = Port::of(values, "listen-peer-urls", peers);
    let listened = most_reachable(values.urls("listen-peer-urls"));
    let listen_address = listened.and_then(|url| url.host().parse::<IpAddr>().ok());
    let listen_address = listen_address.filter(|address| !address.is_unspecified());
    let mut list = HostList { hosts, listen_address, lacks_machine: false, guessed_host: None };

    let in_data = || {
        let StoredHost { host, name } = stored?;
        hosts::find(&list.hosts, host).or_else(|| hosts::find(&list.hosts, name))
    };
    let listed =
        named_in(values, &list.hosts).or_else(|| list.find(machine)).or_else(in_data).cloned();
    let known = listed.clone().or_else(|| Some(stored?.host.clone()));
    let own = known.unwrap_or_else(|| {
        list.guessed_host.insert(unlisted_host(machine, listen_address)).clone()
    });
    // The default directory follows from an explicit name only, or it would change with the form of the list.
    if !values.is_given("name") {
        values.set_default("data-dir", "default.etcd")?;
    }
    let stored = stored.filter(|stored| listed.is_none() && !stored.name.is_empty());
    values.set_default("name", stored.map_or(name_of(&own), |stored| &stored.name))?;
    // No other machine can be a member if this one is listed under a loopback address.
    let peer_address = if url::is_loopback(&own) { &own } else { "0.0.0.0" };
    values.set_default("listen-client-urls", &clients.url("0.0.0.0"))?;
    values.set_default("listen-peer-urls", &peers.url(peer_address))?;
    values.set_default("advertise-client-urls", &clients.url(&own))?;
    values.set_default("initial-advertise-peer-urls", &peers.url(&own))?;
    values.set_default("quorate-self-repair", "true")?;
    advertise_zookeeper(values, &own)?;

    let other_lists = ["initial-cluster", "discovery-srv", "discovery-endpoints"];
    if other_lists.iter().all(|flag| values.text(flag).is_empty()) {
        let name = values.text("name");
        let others = list.hosts.iter().filter(|host| Some(*host) != listed.as_ref());
        let mut pairs =
            Vec::from_iter(others.map(|host| format!("{}={}", name_of(host), peers.url(host))));
        pairs.extend(
            values.urls("initial-advertise-peer-urls").iter().map(|url| format!("{name}={url}")),
        );
        values.set("initial-cluster", &pairs.join(","))?;
        list.lacks_machine = listed.is_none();
    }
    if list.lacks_machine {
        values.set("initial-cluster-state", "existing")?;
        values.warn(format!(
            "this machine ({own}) is missing from --quorate-members={text}: no single host has its name or one of its \
             addresses. A member with data keeps its stored name and URLs, and one without data waits. Correct the list"
        ));
    }
    Ok(Some(list))
}

/// The default name of the member at `host`. Only its URLs need a final dot.
fn name_of(host: &str) -> &str {
    host.trim_end_matches('.')
}

/// The host that explicit settings name as this member.
fn named_in<'h>(values: &Values, list: &'h [String]) -> Option<&'h String> {
    let mut names = Vec::new();
    if values.is_given("name") {
        names.push(values.text("name"));
    }
    if values.is_given("initial-advertise-peer-urls") {
        let urls = values.urls("initial-advertise-peer-urls");
        names.extend(urls.iter().map(|url| url.host().to_owned()));
    }
    names.iter().find_map(|name| hosts::find(list, name))
}

/// The most likely host of a machine that its list lacks.
fn unlisted_host(machine: &dyn Machine, listen_address: Option<IpAddr>) -> String {
    let address = listen_address.map(|address| address.to_string());
    let name = || hosts::canonical(&machine.host_name());
    address.or_else(name).unwrap_or_else(|| "localhost".to_owned())
}

/// Advertises `host` to ZooKeeper clients, if their port is open to other machines.
fn advertise_zookeeper(values: &mut Values, host: &str) -> Result<(), ConfigError> {
    // Invalid URLs are reported later.
    let urls = url::list_with(&values.text("quorate-zookeeper-urls"), "zookeeper", "zookeepers");
    let Some(url) = most_reachable(urls.unwrap_or_default()).filter(|url| !url.is_local()) else {
        return Ok(());
    };
    let scheme = if url.is_secure() { "zookeepers" } else { "zookeeper" };
    let advertised = format!("{scheme}://{}", hosts::with_port(host, url.port()));
    values.set_default("quorate-zookeeper-advertise-url", &advertised)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ClusterState, Config, Parsed};

    /// Has this host name, and the address 10.0.0.2. Of the names, only `db1` to `db3` resolve.
    struct Named(&'static str);

    impl Machine for Named {
        fn host_name(&self) -> String {
            self.0.to_owned()
        }

        fn resolve(&self, host: &str) -> Vec<IpAddr> {
            Vec::from_iter(host.replace("db", "10.0.0.").parse().ok())
        }

        fn has_address(&self, address: IpAddr) -> bool {
            address == IpAddr::from([10, 0, 0, 2])
        }
    }

    fn parse(host_name: &'static str, flags: &str) -> Parsed {
        let no_file = |_: &std::path::Path| unreachable!("no file is named");
        let image = [("QUORATE_DEFAULT_FLAGS", "--advertise-client-urls=http://localhost:2379")];
        let flags = flags.split(' ').chain(["--quorate-trusted-network"]);
        Config::for_machine(&Named(host_name), flags, image, no_file).unwrap()
    }

    /// Regression: the dot was dropped, so that members dialled the hosts of a search domain.
    #[test]
    fn absolute_names_stay_absolute_in_urls() {
        let config = parse("m2", "--quorate-members=m1.q.test.,m2.q.test.").config;
        assert_eq!(config.name, "m2.q.test");
        let cluster = "m1.q.test=http://m1.q.test.:2380,m2.q.test=http://m2.q.test.:2380";
        assert_eq!(config.initial_cluster.to_string(), cluster);
        let relative = Url::parse("http://m2.q.test:2380").unwrap();
        assert!(config.initial_advertise_peer_urls[0].has_address_of(&relative));
    }

    #[test]
    fn list_and_certificates_are_all_that_a_member_needs() {
        let flags = "--quorate-members=m1,m2,m3 --quorate-tls-dir=/tls --quorate-zookeeper-urls=zookeepers://0.0.0.0:2181";
        let Parsed { config, warnings, .. } = parse("M2.example.com", flags);
        let explicit = "--name=m2 --data-dir=default.etcd --quorate-tls-dir=/tls --quorate-self-repair \
            --listen-client-urls=https://0.0.0.0:2379 --advertise-client-urls=https://m2:2379 \
            --listen-peer-urls=https://0.0.0.0:2380 --initial-advertise-peer-urls=https://m2:2380 \
            --initial-cluster=m1=https://m1:2380,m2=https://m2:2380,m3=https://m3:2380 \
            --quorate-zookeeper-urls=zookeepers://0.0.0.0:2181 --quorate-zookeeper-advertise-url=zookeepers://m2:2181";
        let explicit = parse("other", explicit).config;
        assert_eq!(
            Config { members: None, shown_flags: explicit.shown_flags.clone(), ..config },
            explicit
        );
        assert_eq!(warnings, [""; 0]);
    }

    #[test]
    fn member_finds_itself() {
        for (host_name, flags, name) in [
            ("m1", "m1.example.com,m2.example.com", "m1.example.com"),
            ("ip-10-0-0-2", "db1,db2,db3", "db2"),
            ("ip-10-0-0-2", "10.0.0.1,10.0.0.2,::3", "10.0.0.2"),
            ("m1", "m1,m2 --name=m2", "m2"),
            ("m1", "m1,m2 --initial-advertise-peer-urls=http://m2:1", "m2"),
            ("db1", "db1,db2,db3 --listen-peer-urls=http://10.0.0.3:2380", "db3"),
            // Debian resolves the machine's own name to 127.0.1.1.
            ("m1", "m1,m2 --listen-peer-urls=http://10.0.0.1:2380", "m1"),
        ] {
            let config = parse(host_name, &format!("--quorate-members={flags}")).config;
            assert_eq!((config.name.as_str(), config.is_unlisted()), (name, false), "{flags}");
        }
    }

    #[test]
    fn stored_host_replaces_only_a_guess() {
        for (list, stored, name, host, is_unlisted) in [
            ("m1.q.test,m2.q.test", "m2.q.test m2.q.test", "m2.q.test", "m2.q.test", false),
            ("m1,m2", "10.0.0.9 m2", "m2", "m2", false),
            ("m1,m2", "m3.q.test third", "third", "m3.q.test", true),
            ("m1,m2", "m3.q.test ", "m3.q.test", "m3.q.test", true),
            ("db1,db2", "db1 db1", "db2", "db2", false),
        ] {
            let flags = [&format!("--quorate-members={list}"), "--quorate-trusted-network"];
            let no_file = |_: &std::path::Path| unreachable!("no file is named");
            let env = [(StoredHost::VARIABLE, stored)];
            let config = Config::for_machine(&Named("vm2"), flags, env, no_file).unwrap().config;
            assert_eq!((config.name.as_str(), config.is_unlisted()), (name, is_unlisted));
            assert_eq!(config.advertise_client_urls[0].host(), host, "{stored}");
            assert_eq!(config.members.unwrap().guessed_host, None);
        }
    }

    #[test]
    fn explicit_settings_win() {
        let flags = "--quorate-members=m1,m2 --name=first --quorate-self-repair=false \
                     --listen-client-urls=http://127.0.0.1:1,http://0.0.0.0:2 --listen-peer-urls=http://0.0.0.0:3";
        let config = parse("m1", flags).config;
        assert_eq!(config.initial_cluster.to_string(), "first=http://m1:3,m2=http://m2:3");
        assert_eq!(url::joined(&config.advertise_client_urls), "http://m1:2");
        assert!(!config.self_repair && config.data_dir.ends_with("first.etcd"));
        let config =
            parse("m9", "--quorate-members=m1,m2 --initial-cluster=m9=http://m9:2380").config;
        assert_eq!(config.initial_cluster.to_string(), "m9=http://m9:2380");
        assert!(!config.is_unlisted());
    }

    #[test]
    fn machine_that_its_list_lacks_can_only_join() {
        for list in ["m1,m2", "m4.a.org,m4.b.org", "db2,10.0.0.2"] {
            let flags = format!("--quorate-members={list} --initial-cluster-state=new");
            let Parsed { config, warnings, .. } = parse("m4", &flags);
            assert!(config.is_unlisted() && config.name == "m4", "{list}");
            assert_eq!(config.initial_cluster_state, ClusterState::Existing);
            assert!(warnings.iter().any(|it| it.contains("is missing from --quorate-members")));
        }
    }

    #[test]
    fn this_machine_has_loopback_but_no_address_for_documentation() {
        assert!(ThisMachine.has_address([127, 0, 1, 1].into()));
        assert!(!ThisMachine.has_address([203, 0, 113, 77].into()));
    }
}
