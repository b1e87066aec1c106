//! Members that are joining, are damaged or have slow disks: what they report, and how the cluster reacts.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_REPAIRS` | the number of repairs in a row (4) |

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    DefragmentRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    SnapshotRequest,
};
use quorate_tasks::clock;
use support::client::{assert_same_data, channel, check_ready, get, kv, maintenance, put};
use support::cluster::Cluster;
use support::ctl::try_ctl;
use support::faults::page::Page;
use support::files::files_below;
use support::ports::free_port;
use support::purge::write_until_purged;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::{number, seed};
use tempfile::TempDir;
use tokio::net::UnixDatagram;
use tokio::time::{sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;

use super::self_repair::init;
use crate::operations::continuous::Operator;

const TIMEOUT: Duration = Duration::from_secs(60);
const SELF_REPAIR: &str = "--quorate-self-repair";
const SHORT_LOG: &str = "--snapshot-catchup-entries=10";
const DAMAGED: &str = "the member's data is damaged";

/// A cluster whose first leader is `m0`.
struct Members {
    cluster: Cluster,
    metrics_ports: Vec<u16>,
    /// Delays the flushes of `m0`.
    page: Page,
    /// Receives the notifications of `m0`.
    systemd: UnixDatagram,
    _dir: TempDir,
}

impl Members {
    async fn start(count: usize, flags: &[&str]) -> Members {
        let dir = TempDir::new().unwrap();
        let (page, socket) = (Page::new(dir.path()), dir.path().join("notify"));
        let systemd = UnixDatagram::bind(&socket).unwrap();
        let all: Vec<_> = (0..count).map(|at| MemberAddresses::free(&format!("m{at}"))).collect();
        let metrics_ports: Vec<_> = all.iter().map(|_| free_port()).collect();
        let launch = |at: usize| {
            let mut launch =
                Launch::alone(&program_under_test(), &dir.path().join(&all[at].name), flags);
            launch
                .extra
                .push(format!("--listen-metrics-urls=http://127.0.0.1:{}", metrics_ports[at]));
            if at == 0 {
                launch.within = page.within(&Page::library(dir.path()));
                launch.environment.push(("NOTIFY_SOCKET".into(), socket.clone().into()));
            }
            Server::launch(Launch { addresses: all[at].clone(), all: all.clone(), ..launch })
        };
        let mut cluster = Cluster { members: (0..count).map(launch).collect() };
        if flags.contains(&SELF_REPAIR) {
            for member in &cluster.members {
                member.until_line("quoratectl member init", TIMEOUT).await;
                init(member);
            }
        }
        cluster.members.iter_mut().for_each(Server::wait_until_ready);
        cluster.make_leader(0).await;
        Members { cluster, metrics_ports, page, systemd, _dir: dir }
    }

    fn channel(&self, at: usize) -> Channel {
        channel(self.cluster.members[at].endpoint(), TIMEOUT)
    }

    /// Runs `quoratectl` against `m0`. Returns all its output, as an error if it fails.
    fn ctl(&self, line: &str) -> Result<String, String> {
        try_ctl(self.cluster.members[0].endpoint(), line)
    }

    async fn write(&self, count: usize, value_bytes: usize) {
        let (mut client, mut random) = (kv(self.channel(0)), fastrand::Rng::with_seed(seed()));
        for key in 0..count {
            let mut value = vec![0; value_bytes];
            random.fill(&mut value);
            client.put(put(key.to_string(), value)).await.unwrap();
        }
        maintenance(self.channel(0)).defragment(DefragmentRequest {}).await.unwrap();
    }

    /// Flips one bit in the largest value file of `m0`.
    fn damage(&self) {
        let files = files_below(&self.cluster.members[0].launched().data_dir);
        let values = files.iter().filter_map(|path| path.to_str()?.strip_suffix("_table"));
        let path = values.max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap();
        let (file, mut byte) = (File::options().read(true).write(true).open(path).unwrap(), [0]);
        file.read_exact_at(&mut byte, 1000).unwrap();
        file.write_all_at(&[byte[0] ^ 1], 1000).unwrap();
    }

    /// Kills a member, and starts it without data.
    async fn wipe(&mut self, at: usize) {
        let member = &mut self.cluster.members[at];
        member.kill().await;
        fs::remove_dir_all(&member.launched().data_dir).unwrap();
        member.restart();
    }

    /// Returns the moment that `/readyz` succeeds.
    async fn until_ready(&self, at: usize) {
        let deadline = clock::now() + TIMEOUT;
        while let Err(problem) = check_ready(self.metrics_ports[at]) {
            assert!(clock::now() < deadline, "m{at} is not ready: {problem}");
            sleep(Duration::from_millis(2)).await;
        }
    }

    async fn until_notified(&self, expected: &str) {
        let mut message = Vec::with_capacity(4096);
        while !message.starts_with(expected.as_bytes()) {
            message.clear();
            timeout(TIMEOUT, self.systemd.recv_buf(&mut message)).await.expect(expected).unwrap();
        }
    }

    async fn grant(&self) -> i64 {
        let request = LeaseGrantRequest { ttl: 60, id: 0 };
        LeaseClient::new(self.channel(0)).lease_grant(request).await.unwrap().into_inner().id
    }

    /// The TTL with which `m0` answers a keep-alive.
    async fn keep_alive(&self, id: i64) -> i64 {
        let requests = stream::iter([LeaseKeepAliveRequest { id }]).chain(stream::pending());
        let mut responses =
            LeaseClient::new(self.channel(0)).lease_keep_alive(requests).await.unwrap();
        timeout(TIMEOUT, responses.get_mut().message()).await.unwrap().unwrap().unwrap().ttl
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (at, member) in self.cluster.members.iter().enumerate() {
                eprintln!("-- m{at}:\n{}", member.recent_log());
            }
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn repairs_in_a_row_never_stop_the_cluster() {
    let mut members = Members::start(3, &[SELF_REPAIR]).await;
    members.write(1, 10).await;
    let mut leader = 0;
    for repair in 1..=number("QUORATE_REPAIRS", 4) {
        eprintln!("repair {repair}: m{leader}");
        let wiped = leader;
        members.wipe(wiped).await;
        // Find the successor first, so that nothing delays its end.
        leader = members.cluster.leader().await;
        members.until_ready(wiped).await;
        // Read the notifications, as systemd does.
        while members.systemd.try_recv(&mut []).is_ok() {}
    }
    assert_eq!(kv(members.channel(leader)).range(get("0")).await.unwrap().into_inner().count, 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn damaged_leader_hands_over_and_reports_the_damage() {
    let mut members = Members::start(3, &["--snapshot-count=50", SHORT_LOG]).await;
    members.cluster.members[2].kill().await;
    // So much data is sent as files.
    members.write(240, 100_000).await;
    write_until_purged(members.cluster.members[0].endpoint()).await;
    members.damage();
    members.cluster.members[2].restart();
    members.until_ready(2).await;
    members.until_notified(&format!("STATUS={DAMAGED}")).await;
    assert_ne!(members.cluster.leader().await, 0);
    assert!(check_ready(members.metrics_ports[0]).unwrap_err().contains(DAMAGED));
    assert!(members.ctl("top").unwrap().contains(&format!("problem: m0: {DAMAGED}")));
    assert!(members.ctl("endpoint health").unwrap_err().contains(DAMAGED));

    let mut client = maintenance(members.channel(0));
    let snapshot = async { client.snapshot(SnapshotRequest {}).await?.get_mut().message().await };
    assert_eq!(snapshot.await.unwrap_err().code(), Code::Unavailable);
    let (operator, endpoints) = (Operator::new("backup"), members.cluster.endpoints());
    operator.run(&format!("run --once --dir=snapshots --endpoints={}", endpoints.join(",")));
    let _uploader = operator.upload(&endpoints[..2], "");
    let log = || fs::read_to_string(operator.path("log")).unwrap();
    operator.until("base", async || log().contains("Saved")).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn damaged_leader_repairs_itself_after_a_wiped_follower() {
    let mut members = Members::start(3, &[SELF_REPAIR, "--snapshot-count=20", SHORT_LOG]).await;
    members.write(150, 3000).await;
    // Restart all members to empty their caches.
    for member in &mut members.cluster.members {
        member.kill().await;
        member.restart();
    }
    members.cluster.members.iter_mut().for_each(Server::wait_until_ready);
    members.cluster.make_leader(0).await;
    // The leader finds the damage only if it has to send a snapshot.
    write_until_purged(members.cluster.members[0].endpoint()).await;
    members.damage();
    members.wipe(2).await;
    members.until_notified(&format!("STATUS={DAMAGED}")).await;
    members.cluster.members[2].until_ready().await;
    members.cluster.members[0].until_line("the damaged files are kept", TIMEOUT).await;
    members.until_notified("READY=1").await;
    assert_same_data(&members.cluster.endpoints()).await;
    members.ctl("endpoint health --cluster").unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn endpoint_health_finds_damage_without_metrics_or_permissions() {
    let http = format!("--listen-client-http-urls=http://127.0.0.1:{}", free_port());
    let members = Members::start(1, &[&http, "--quorate-value-cache-bytes=1"]).await;
    members.write(1, 3000).await;
    for line in ["user add root:secret", "user add ann:secret", "auth enable"] {
        members.ctl(line).unwrap();
    }
    members.ctl("--user=ann:secret endpoint health").unwrap();
    members.damage();
    members.ctl("--user=root:secret get 0").unwrap_err();
    assert!(members.ctl("--user=ann:secret endpoint health").unwrap_err().contains(DAMAGED));
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_leader_renews_no_revoked_lease_and_hands_over() {
    let members = Members::start(3, &[]).await;
    members.page.slow_flushes(Duration::from_millis(300));
    for _ in 0..5 {
        let id = members.grant().await;
        LeaseClient::new(members.channel(1)).lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
        assert_eq!(members.keep_alive(id).await, 0);
    }
    let slow = "the member's disk is much slower than that of another member";
    members.cluster.members[0].until_line(&format!("{slow}; transferring"), TIMEOUT).await;
    assert!(members.ctl("endpoint health").unwrap().contains(slow));
    assert!(members.ctl("top").unwrap().contains(&format!("warning: m0: {slow}")));
    assert_ne!(members.cluster.leader().await, 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn keep_alives_are_answered_while_the_log_hangs() {
    let members = Members::start(1, &[]).await;
    let id = members.grant().await;
    members.page.slow_flushes(Duration::from_secs(10));
    // Continue beyond the answers from memory, and beyond the moment when the member counts as stalled.
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    for _ in 0..7 {
        ticks.tick().await;
        let ttl = timeout(Duration::from_secs(4), members.keep_alive(id)).await.unwrap();
        assert!((30..=60).contains(&ttl), "{ttl}");
    }
    assert!(members.page.count_slow_flushes() > 0);
}
