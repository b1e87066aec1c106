//! A bridge with a network namespace for each member, and the faults between them.
//!
//! Most faults use kernel features: links, routes, neighbour entries and a token bucket. Only delay, loss, duplication
//! and reordering come from `wire.c`. The ports are the same in every namespace.

use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use super::machine::{ALIAS, BRIDGE_PREFIX, own_prefix, run, run_line};

/// Maximum number of subnets tried before giving up.
const SUBNETS_TRIED_MAX: usize = 50;

/// A MAC address that no interface has: the bridge floods such a packet, and all interfaces drop it.
const UNUSED_MAC: &str = "02:00:00:00:de:ad";

/// The ports on which a member listens inside its namespace.
const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// The network of one fleet. Dropping it removes everything.
#[derive(Debug)]
pub struct Network {
    /// The second and third byte of all IPv4 addresses in this network, chosen at random.
    subnet: (u8, u8),
    count: usize,
    wire_program: PathBuf,
    wires: Vec<Wire>,
}

/// How blocked packets appear to the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// Packets vanish.
    Silent,
    /// Sending fails at once.
    Refused,
}

/// The parameters of a bad link.
#[derive(Debug, Clone, Copy)]
pub struct LinkQuality {
    pub delay_us: u64,
    /// Maximum additional delay. It reorders packets.
    pub jitter_us: u64,
    pub lost_permille: u64,
    pub twice_permille: u64,
}

/// A running `wire` process. Dropping it kills the process and removes its routes.
#[derive(Debug)]
struct Wire {
    from: usize,
    child: Child,
}

impl Drop for Wire {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl Network {
    /// Creates a network for `count` members. Returns the reason if that is not possible.
    pub fn build(count: usize, wire_program: PathBuf) -> Result<Network, String> {
        let mut problem = String::new();
        for _ in 0..SUBNETS_TRIED_MAX {
            // Pick a subnet from the address range that is reserved for network tests. The bridge is named after the
            // subnet, so creating the bridge fails if another run already uses the subnet.
            let subnet = (fastrand::u8(18..20), fastrand::u8(..));
            let network =
                Network { subnet, count, wire_program: wire_program.clone(), wires: Vec::new() };
            match run(&["ip", "link", "add", &network.bridge(), "type", "bridge"]) {
                Ok(_) => return network.create_namespaces(),
                Err(error) => problem = error,
            }
            // Skip `Drop`, because it would remove the bridge, which belongs to another run.
            std::mem::forget(network);
        }
        Err(problem)
    }

    fn create_namespaces(self) -> Result<Network, String> {
        let bridge = self.bridge();
        let alias = format!("{ALIAS}{}", std::process::id());
        run(&["ip", "link", "set", &bridge, "alias", &alias])?;
        run_line(&format!("ip addr add {}/24 dev {bridge}", self.host(254)))?;
        run_line(&format!("ip link set {bridge} up"))?;
        for member in 0..self.count {
            let space = self.space(member);
            let port = self.port(member);
            let address = self.address(member);
            run_line(&format!("ip netns add {space}"))?;
            run_line(&format!("ip link add {port} type veth peer name eth0 netns {space}"))?;
            run_line(&format!("ip link set {port} master {bridge} up"))?;
            run_line(&format!("ip -n {space} addr add {address}/24 dev eth0"))?;
            run_line(&format!("ip -n {space} link set lo up"))?;
            run_line(&format!("ip -n {space} link set eth0 up"))?;
        }
        Ok(self)
    }

    fn host(&self, last: u8) -> Ipv4Addr {
        Ipv4Addr::new(198, self.subnet.0, self.subnet.1, last)
    }

    fn address(&self, member: usize) -> Ipv4Addr {
        self.host(u8::try_from(member + 1).expect("few members"))
    }

    fn bridge(&self) -> String {
        format!("{BRIDGE_PREFIX}{:02x}{:02x}", self.subnet.0, self.subnet.1)
    }

    /// The bridge's end of the member's link.
    fn port(&self, member: usize) -> String {
        format!("{}p{}", self.bridge(), member + 1)
    }

    fn space(&self, member: usize) -> String {
        format!("{}{}-{}", own_prefix(), self.bridge(), member + 1)
    }

    /// The member's client URL and peer URL.
    pub fn urls(&self, member: usize) -> (String, String) {
        let address = self.address(member);
        (format!("http://{address}:{CLIENT_PORT}"), format!("http://{address}:{PEER_PORT}"))
    }

    /// The command prefix that runs a program in the member's namespace.
    pub fn within(&self, member: usize) -> Vec<OsString> {
        vec!["nsenter".into(), format!("--net=/run/netns/{}", self.space(member)).into()]
    }

    /// Blocks packets from `from` to `to`, in this direction only.
    pub fn cut(&self, from: usize, to: usize, how: Cut) {
        let space = self.space(from);
        let to = self.address(to);
        self.must(&match how {
            Cut::Silent => {
                format!(
                    "ip -n {space} neigh replace {to} lladdr {UNUSED_MAC} dev eth0 nud permanent"
                )
            }
            Cut::Refused => format!("ip -n {space} route replace blackhole {to}/32"),
        });
    }

    /// Undoes [`Network::cut`].
    pub fn join(&self, from: usize, to: usize) {
        let space = self.space(from);
        let to = self.address(to);
        // One of these two commands fails, depending on the kind of cut.
        run_line(&format!("ip -n {space} neigh del {to} dev eth0")).ok();
        run_line(&format!("ip -n {space} route del blackhole {to}/32")).ok();
    }

    /// Takes the member's link up or down.
    pub fn set_link(&self, member: usize, is_in: bool) {
        let state = if is_in { "up" } else { "down" };
        self.must(&format!("ip link set {} {state}", self.port(member)));
    }

    /// Sets whether the member's bridge port is isolated. Isolated members cannot reach each other, but can reach every
    /// other address.
    pub fn isolate(&self, member: usize, is_isolated: bool) {
        let state = if is_isolated { "on" } else { "off" };
        self.must(&format!("bridge link set dev {} isolated {state}", self.port(member)));
    }

    /// Limits the member's bandwidth to `kbit` kilobits per second. Packets that would wait for longer than `queue_ms`
    /// are dropped.
    pub fn throttle(&self, member: usize, kbit: u64, queue_ms: u64) {
        let space = self.space(member);
        self.must(&format!(
            "tc -n {space} qdisc replace dev eth0 root tbf rate {kbit}kbit burst 4kb latency {queue_ms}ms"
        ));
    }

    /// Removes the limit, if there is one.
    pub fn unthrottle(&self, member: usize) {
        drop(run_line(&format!("tc -n {} qdisc del dev eth0 root", self.space(member))));
    }

    /// Silently drops the member's packets of more than 1,400 bytes, as a tunnel with a wrong MTU does. The bucket of
    /// tokens never holds enough for them.
    pub fn drop_large_packets(&self, member: usize) {
        let space = self.space(member);
        self.must(&format!(
            "tc -n {space} qdisc replace dev eth0 root tbf rate 10mbit burst 1400 latency 1s"
        ));
    }

    /// Routes packets from `from` to the members `to` over a bad link, until [`Network::repair`].
    pub fn degrade(&mut self, from: usize, to: &[usize], quality: LinkQuality) {
        self.repair(from);
        let LinkQuality { delay_us, jitter_us, lost_permille, twice_permille } = quality;
        let numbers = [delay_us, jitter_us, lost_permille, twice_permille, fastrand::u64(1..)];
        let mut command = Command::new("nsenter");
        command.args(&self.within(from)[1..]).arg(&self.wire_program).args(["wire0", "eth0"]);
        command.args(numbers.map(|number| number.to_string()));
        let mut child =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("nsenter");
        let mut line = String::new();
        let words = child.stdout.take().expect("stdout is piped");
        BufReader::new(words).read_line(&mut line).expect("read what the wire says");
        let wire = Wire { from, child };
        assert_eq!(line.trim(), "ready", "the wire cannot be laid");
        let space = self.space(from);
        let own = self.address(from);
        self.must(&format!("ip -n {space} link set wire0 up"));
        for &to in to {
            let to = self.address(to);
            // Ignore errors: if the same path has been cut, the cut takes precedence over this route.
            run_line(&format!("ip -n {space} route add {to}/32 dev wire0 src {own}")).ok();
        }
        self.wires.push(wire);
    }

    /// Removes the member's bad link, if it has one.
    pub fn repair(&mut self, from: usize) {
        self.wires.retain(|wire| wire.from != from);
    }

    /// Ends all network faults.
    pub fn heal(&mut self) {
        self.wires.clear();
        for from in 0..self.count {
            self.set_link(from, true);
            self.isolate(from, false);
            self.unthrottle(from);
            for to in (0..self.count).filter(|to| *to != from) {
                self.join(from, to);
            }
        }
    }

    fn must(&self, line: &str) {
        run_line(line).unwrap_or_else(|error| panic!("{error}"));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.wires.clear();
        for member in 0..self.count {
            // Deleting the namespace also deletes its link.
            run_line(&format!("ip netns del {}", self.space(member))).ok();
            run_line(&format!("ip link del {}", self.port(member))).ok();
        }
        run_line(&format!("ip link del {}", self.bridge())).ok();
    }
}
