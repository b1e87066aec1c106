//! Five machines on the loopback address, of which usually three run a member, and the HAProxy in front of them.
//!
//! Members reach each other through relays, whose links can be cut. Clients reach them directly, even then.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use support::faults::page::Page;
use support::ports::free_port;
use support::relay::{Link, Relay, port_owner};
use support::server::{Launch, MemberAddresses, Server};

use super::pki;
use super::process::{AS_SERVICE, Kind, Process, command};

pub(super) const MACHINES: usize = 5;

/// A quota that is quick to fill, and tokens that expire many times during a run.
const FLAGS: [&str; 2] = ["--quota-backend-bytes=4194304", "--auth-token-ttl=30"];

/// Like a service of Kubernetes, it sends new connections to ready members, and leaves existing ones alone.
const HAPROXY: &str = "
global
    maxconn 400
    nbthread 1
listen quorate
    mode tcp
    balance roundrobin
    option redispatch 1
    option httpchk GET /readyz
    timeout connect 2s
    timeout check 2s
    timeout client 1h
    timeout server 1h
    default-server check inter 1s fall 2 rise 1
";

pub(super) struct Machine {
    pub(super) addresses: MemberAddresses,
    pub(super) data_dir: PathBuf,
    /// `None` while no member is meant to run.
    pub(super) server: Option<Server>,
    /// Carries the connections that other members open to this one.
    pub(super) inbound: Link,
    /// Carries the connections that this member opens.
    pub(super) outbound: Link,
    /// Delays the flushes of this member.
    pub(super) page: Page,
    pub(super) metrics_port: u16,
    client_address: String,
    peer_port: u16,
    _relay: Relay,
}

pub(super) struct Machines {
    pub(super) all: Vec<Machine>,
    /// The indexes of the machines that belong to the cluster.
    pub(super) members: Vec<usize>,
    /// The server that members run from their next start on.
    pub(super) program: PathBuf,
    pub(super) balancer: Process,
    pub(super) balancer_address: String,
    certificates: PathBuf,
    page_library: PathBuf,
    pids: Arc<Mutex<[u32; MACHINES]>>,
}

impl Machines {
    /// Starts HAProxy, but no member.
    pub(super) fn new(home: &Path, program: PathBuf, haproxy: &str) -> Machines {
        let pids = Arc::new(Mutex::new([0; MACHINES]));
        let outbound: [Link; MACHINES] = Default::default();
        let balancer_address = format!("127.0.0.1:{}", free_port());
        let mut config = format!("{HAPROXY}    bind {balancer_address}\n");
        let machine = |at: usize| {
            let (name, inbound) = (format!("m{at}"), Link::default());
            let (peer_port, metrics_port) = (free_port(), free_port());
            let client_address = format!("127.0.0.1:{}", free_port());
            writeln!(config, "    server {name} {client_address} port {metrics_port}").unwrap();
            let (pids, sources, target) = (Arc::clone(&pids), outbound.clone(), inbound.clone());
            let relay = Relay::start(&format!("127.0.0.1:{peer_port}"), move |port| {
                let pids = *pids.lock();
                let source = port_owner(&pids, port);
                source.map(|at| sources[at].clone()).into_iter().chain([target.clone()]).collect()
            });
            let client_url = format!("https://{client_address}");
            let peer_url = relay.url().replace("http:", "https:");
            Machine {
                data_dir: home.join(&name),
                page: Page::new(&home.join("pages").join(&name)),
                addresses: MemberAddresses { name, client_url, peer_url },
                server: None,
                inbound,
                outbound: outbound[at].clone(),
                client_address,
                peer_port,
                metrics_port,
                _relay: relay,
            }
        };
        let all = (0..MACHINES).map(machine).collect();
        fs::write(home.join("haproxy.cfg"), config).unwrap();
        let mut haproxy = command(haproxy);
        haproxy.args(["-db", "-f"]).arg(home.join("haproxy.cfg"));
        let balancer = Process::start("HAProxy".to_owned(), Kind::Daemon, haproxy);
        let certificates = pki::directory(home, "member");
        Machines {
            all,
            members: vec![0, 1, 2],
            program,
            balancer,
            balancer_address,
            certificates,
            page_library: Page::library(home),
            pids,
        }
    }

    /// Starts a member with this `--initial-cluster-state`, and does not wait for it.
    pub(super) fn launch(&mut self, at: usize, state: &str) {
        let machine = &self.all[at];
        let mut extra = FLAGS.map(str::to_owned).to_vec();
        extra.extend([
            format!("--initial-cluster-state={state}"),
            format!("--listen-peer-urls=https://127.0.0.1:{}", machine.peer_port),
            format!("--listen-metrics-urls=http://127.0.0.1:{}", machine.metrics_port),
        ]);
        extra.extend(self.tls_flags(""));
        extra.extend(self.tls_flags("peer-"));
        // Holding this lock makes the relays wait until the process id is known.
        let mut pids = self.pids.lock();
        let server = Server::launch(Launch {
            program: self.program.clone(),
            within: [AS_SERVICE.map(Into::into).to_vec(), machine.page.within(&self.page_library)]
                .concat(),
            addresses: machine.addresses.clone(),
            all: self.members.iter().map(|&at| self.all[at].addresses.clone()).collect(),
            data_dir: machine.data_dir.clone(),
            extra,
            environment: Vec::new(),
        });
        pids[at] = server.process_id();
        self.all[at].server = Some(server);
    }

    /// The flags for the client port, or with `peer-` for the peer port.
    pub(super) fn tls_flags(&self, port: &str) -> [String; 4] {
        let certificates = self.certificates.display();
        [
            format!("--{port}cert-file={certificates}/tls.crt"),
            format!("--{port}key-file={certificates}/tls.key"),
            format!("--{port}trusted-ca-file={certificates}/ca.crt"),
            format!("--{port}client-cert-auth"),
        ]
    }

    /// The client addresses of these machines, separated by commas.
    pub(super) fn endpoints(&self, machines: impl IntoIterator<Item = usize>) -> String {
        let addresses = machines.into_iter().map(|at| &*self.all[at].client_address);
        addresses.collect::<Vec<_>>().join(",")
    }

    /// The flags with which `quoratectl` restores the data directory of a member.
    pub(super) fn restore_flags(&self, at: usize) -> String {
        let members = self.members.iter().map(|&at| &self.all[at].addresses);
        let cluster: Vec<_> = members.map(|it| format!("{}={}", it.name, it.peer_url)).collect();
        let MemberAddresses { name, peer_url, .. } = &self.all[at].addresses;
        format!(
            "--name={name} --data-dir={name} --initial-advertise-peer-urls={peer_url} --initial-cluster={}",
            cluster.join(",")
        )
    }

    /// Panics if a member has exited by itself.
    pub(super) fn check_exits(&mut self) {
        self.balancer.new_lines();
        for machine in &mut self.all {
            if let Some(status) = machine.server.as_mut().and_then(Server::ended) {
                panic!("member {} has ended with {status}", machine.addresses.name);
            }
        }
    }

    /// The end of the logs of HAProxy and the members.
    pub(super) fn logs(&mut self) -> String {
        let mut logs = self.balancer.log();
        for Machine { server, addresses, client_address, .. } in &self.all {
            let Some(log) = server.as_ref().map(Server::recent_log) else { continue };
            writeln!(logs, "-- member {} at {client_address}:\n{log}", addresses.name).unwrap();
        }
        logs
    }
}
