//! How members find themselves and reach each other if names, addresses or new connections fail.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use support::client::{channel, kv, put};
use support::cluster::{Cluster, status};
use support::ctl::{ctl, stdout};
use support::program::quoratectl;
use support::relay::Relay;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::skip::skip;
use support::wait::until_true;
use tempfile::TempDir;
use tokio::net::TcpListener;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts three members whose peer URLs lead through relays.
fn start() -> (Cluster, [Relay; 3]) {
    let mut all = ["m1", "m2", "m3"].map(MemberAddresses::free);
    let flags = all.each_ref().map(|member| format!("--listen-peer-urls={}", member.peer_url));
    let relays = all.each_mut().map(|member| {
        let (relay, _) = Relay::with_link(&member.peer_url);
        member.peer_url = relay.url();
        relay
    });
    let spawn = |at: usize| Server::spawn(&program_under_test(), &all[at], &all, &[&flags[at]]);
    let mut members: Vec<Server> = (0..3).map(spawn).collect();
    members.iter_mut().for_each(Server::wait_until_ready);
    (Cluster { members }, relays)
}

async fn until_put(member: &Server) {
    let mut kv = kv(channel(member.endpoint(), Duration::from_secs(5)));
    until_true("a put succeeds", async || kv.put(put("key", "value")).await.is_ok()).await;
}

async fn replace_leader(signal: Signal) {
    let (cluster, relays) = start();
    // Each of the two other members opens three connections.
    until_true("all members are connected", async || relays.iter().all(|it| it.connections() >= 6))
        .await;
    let leader = cluster.leader().await;
    relays.iter().for_each(|relay| relay.set_refusing(true));
    cluster.members[leader].signal(signal);
    let others = [1, 2].map(|offset| &cluster.members[(leader + offset) % 3]);
    let leads = async |member: &Server| {
        status(member.endpoint()).await.is_some_and(|it| it.header.unwrap().member_id == it.leader)
    };
    until_true("another member leads", async || leads(others[0]).await || leads(others[1]).await)
        .await;
    for member in others {
        until_put(member).await;
    }
}

#[tokio::test]
async fn killed_leader_is_replaced_without_dialing() {
    replace_leader(Signal::KILL).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn stopped_or_paused_leader_is_replaced_without_dialing() {
    replace_leader(Signal::TERM).await;
    replace_leader(Signal::STOP).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn follower_that_cannot_dial_its_leader_says_so_and_recovers() {
    let (mut cluster, relays) = start();
    until_true("all members are connected", async || relays.iter().all(|it| it.connections() >= 6))
        .await;
    let leader = cluster.leader().await;
    let follower = &mut cluster.members[(leader + 1) % 3];
    relays[leader].set_refusing(true);
    follower.kill().await;
    follower.restart();
    follower.until_line("cannot reach the leader or a majority", TIMEOUT).await;
    relays[leader].set_refusing(false);
    follower.until_ready().await;
    until_put(follower).await;
}

/// A machine with its own `/etc/hosts`.
struct Machine {
    dir: TempDir,
    /// Keeps the namespaces alive.
    holder: Child,
    /// The flags that select them, for `unshare` and `nsenter`.
    namespaces: &'static [&'static str],
}

impl Machine {
    /// Runs `setup` in new `namespaces`. Reports a skip if this user cannot create them.
    fn new(namespaces: &'static [&'static str], setup: &str) -> Option<Machine> {
        let probe = Command::new("unshare").args(namespaces).arg("true").output();
        if !probe.is_ok_and(|output| output.status.success()) {
            skip("only root can create namespaces");
            return None;
        }
        let dir = TempDir::new().unwrap();
        let script = format!(": >hosts; mount --bind hosts /etc/hosts; {setup}\necho; exec cat");
        let mut unshare = Command::new("unshare");
        unshare.args(namespaces).args(["sh", "-ec", &script]).current_dir(&dir);
        let mut holder = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let is_ready = BufReader::new(holder.stdout.take().unwrap()).lines().next().is_some();
        let machine = Machine { dir, holder, namespaces };
        assert!(is_ready, "{script}");
        Some(machine)
    }

    /// A machine without a network beyond itself, whose secondary address is 10.0.0.102.
    fn with_two_addresses() -> Option<Machine> {
        let setup = "ip link add eth0 type veth peer name eth1
            for link in lo eth0 eth1; do ip link set $link up; done
            for host in 2 102; do ip address add 10.0.0.$host/24 dev eth0; done
            echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind";
        Machine::new(&["--mount", "--net"], setup)
    }

    fn set_hosts(&self, text: &str) {
        fs::write(self.dir.path().join("hosts"), text).unwrap();
    }

    fn data_dir(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("data-{name}"))
    }

    fn nsenter_flags(&self) -> Vec<String> {
        let namespaces = self.namespaces.iter().map(ToString::to_string);
        namespaces.chain([format!("--target={}", self.holder.id())]).collect()
    }

    fn launch(
        &self,
        addresses: &MemberAddresses,
        all: &[MemberAddresses],
        flags: &[&str],
    ) -> Server {
        let within = ["nsenter".to_owned()].into_iter().chain(self.nsenter_flags());
        Server::launch(Launch {
            within: within.map(Into::into).collect(),
            addresses: addresses.clone(),
            all: all.to_vec(),
            ..Launch::alone(&program_under_test(), &self.data_dir(&addresses.name), flags)
        })
    }

    /// Starts a member that has to find itself among `hosts`.
    fn launch_listed(&self, hosts: &str) -> Server {
        let addresses = MemberAddresses {
            name: String::new(),
            client_url: "http://0.0.0.0:2379".to_owned(),
            peer_url: "http://0.0.0.0:2380".to_owned(),
        };
        let flags = [
            &format!("--quorate-members={hosts}"),
            "--advertise-client-urls=",
            "--quorate-trusted-network",
            "--quorate-redis-sentinel-urls=redis://0.0.0.0:26379",
            "--quorate-redis-urls=redis://0.0.0.0:6379",
            "--quorate-zookeeper-urls=zookeeper://0.0.0.0:2181",
        ];
        self.launch(&addresses, &[], &flags)
    }

    /// Runs `script` in bash, with `quoratectl` as `$0`.
    fn run(&self, script: &str) -> String {
        let mut command = Command::new("nsenter");
        stdout(command.args(self.nsenter_flags()).args(["bash", "-ec", script]).arg(quoratectl()))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        drop(self.holder.kill());
        drop(self.holder.wait());
    }
}

#[tokio::test]
async fn member_finds_itself_by_a_secondary_address() {
    let Some(machine) = Machine::with_two_addresses() else { return };
    let member = machine.launch_listed("10.0.0.101,10.0.0.102,10.0.0.103");
    let line = member.until_line("starting Quorate", TIMEOUT).await;
    assert!(line.contains(r#""name":"10.0.0.102""#), "{line}");
}

/// Regression: clients got the machine's own name, which they could not resolve.
#[tokio::test]
async fn member_whose_name_does_not_resolve_takes_its_host_from_its_data() {
    let Some(machine) = Machine::with_two_addresses() else { return };
    machine.set_hosts("10.0.0.2 db2.q.test\n");
    let mut member = machine.launch_listed("db2.q.test");
    machine.run("$0 member init --command-timeout=60s");
    let shown = || {
        machine.run(
            r"$0 member list
            $0 zookeeper get /zookeeper/config | grep server
            exec 3<>/dev/tcp/127.0.0.1/26379
            printf 'SENTINEL get-master-addr-by-name mymaster\r\n' >&3
            head -3 <&3",
        )
    };
    member.until_ready().await;
    let before = shown();
    assert_eq!(before.lines().filter(|line| line.contains("db2.q.test")).count(), 3, "{before}");

    member.kill().await;
    machine.set_hosts("");
    member.restart();
    member.until_ready().await;
    assert!(member.line("restarting with the host in this member's data").is_some());
    assert_eq!(shown(), before);
}

/// Regression: each request of self-repair began with the first address, and never got further.
#[tokio::test]
#[ignore = "slow"]
async fn member_repairs_itself_although_the_first_address_of_each_name_drops_its_calls() {
    let Some(machine) = Machine::new(&["--mount"], "") else { return };
    // The resolver sorts the IPv6 address first.
    machine.set_hosts("::1 peer.test\n127.0.0.1 peer.test\n");
    let mut all = ["m1", "m2", "m3"].map(MemberAddresses::free);
    let listens = all.each_ref().map(|member| format!("--listen-peer-urls={}", member.peer_url));
    for member in &mut all {
        let first = member.peer_url.replace("http://127.0.0.1", "[::1]");
        let listener = TcpListener::bind(first).await.unwrap();
        quorate_tasks::spawn("drop", async move { while listener.accept().await.is_ok() {} });
        member.peer_url = member.peer_url.replace("127.0.0.1", "peer.test");
    }
    let mut members = [0, 1, 2].map(|at| machine.launch(&all[at], &all, &[&listens[at]]));
    for member in &mut members {
        member.until_ready().await;
    }
    until_put(&members[0]).await;

    members[2].kill().await;
    fs::remove_dir_all(machine.data_dir("m3")).unwrap();
    members[2].restart_with(&[listens[2].as_str(), "--quorate-self-repair"]);
    members[2].until_ready().await;
    assert_eq!(ctl(members[2].endpoint(), "get key --print-value-only"), "value\n");
}
