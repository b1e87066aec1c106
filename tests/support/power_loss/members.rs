//! Members that lose power simultaneously, and a load that keeps their disks busy.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{CompactionRequest, RequestOp, TxnRequest};
use rustix::process::Signal;
use tempfile::TempDir;

use super::SimulatedDisk;
use super::disk::Loss;
use crate::client::{channel, get, kv, put, read_all, revision};
use crate::server::{Launch, MemberAddresses, Server, program_under_test};

/// Timeout for a member to start, to stop or to respond.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Small segments and frequent snapshots, so that every kind of disk write occurs often.
const FLAGS: [&str; 3] =
    ["--quorate-wal-segment-bytes=1048576", "--snapshot-count=50", "--snapshot-catchup-entries=10"];

/// Maximum duration of a sync.
const SYNC_US_MAX: u32 = 4000;

/// The number of keys that are always written together.
const CHURN_KEYS: usize = 30;

/// A member with a simulated disk that can lose power.
pub struct Member {
    pub launch: Launch,
    pub disk: SimulatedDisk,
    server: Option<Server>,
}

impl Member {
    fn new(
        scratch: &Path,
        addresses: &MemberAddresses,
        all: &[MemberAddresses],
        rng: &mut Rng,
    ) -> Member {
        let root = scratch.join(&addresses.name);
        fs::create_dir(&root).expect("make the directory");
        let journal = scratch.join(format!("{}.journal", addresses.name));
        let disk = SimulatedDisk::new(&root, &journal, rng.u32(1..SYNC_US_MAX));
        let launch = Launch {
            all: all.to_vec(),
            addresses: addresses.clone(),
            environment: disk.environment(),
            ..Launch::alone(&program_under_test(), &root.join("data"), &FLAGS)
        };
        Member { launch, disk, server: None }
    }

    /// Starts the member, without waiting until it is ready.
    pub fn start(&mut self) {
        self.server = Some(Server::launch(self.launch.clone()));
    }

    /// The process, which may have exited.
    pub fn running(&mut self) -> &mut Server {
        self.server.as_mut().expect("it was started")
    }

    /// The URL that clients use.
    pub fn endpoint(&self) -> String {
        self.launch.addresses.client_url.clone()
    }
}

/// Members that lose power together.
pub struct Cluster {
    pub members: Vec<Member>,
    scratch: TempDir,
}

impl Cluster {
    /// `count` members of a new cluster, none of them started.
    pub fn new(count: usize, rng: &mut Rng) -> Cluster {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let all_addresses: Vec<MemberAddresses> =
            (1..=count).map(|number| MemberAddresses::free(&format!("member{number}"))).collect();
        let home = scratch.path().canonicalize().expect("it was made just now");
        let members = all_addresses
            .iter()
            .map(|addresses| Member::new(&home, addresses, &all_addresses, rng))
            .collect();
        Cluster { members, scratch }
    }

    /// The client URLs of all members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(Member::endpoint).collect()
    }

    /// Starts the members of `which` in a random order.
    pub fn start(&mut self, which: &[usize], rng: &mut Rng) {
        let mut order = which.to_vec();
        rng.shuffle(&mut order);
        order.iter().for_each(|&at| self.members[at].start());
    }

    /// Waits until the members of `which` are ready; panics if one refuses to start.
    pub async fn ready(&mut self, which: &[usize]) -> Vec<String> {
        let members = self.members.iter_mut().enumerate().filter(|(at, _)| which.contains(at));
        join_all(members.map(|(_, member)| member.running().until_ready())).await;
        let endpoints: Vec<String> = which.iter().map(|&at| self.members[at].endpoint()).collect();
        for endpoint in &endpoints {
            until_reads(endpoint).await;
        }
        endpoints
    }

    /// Kills all running members at once. Panics if any member has refused to start or has already exited.
    pub async fn kill(&mut self) {
        let mut running: Vec<&mut Server> =
            self.members.iter_mut().filter_map(|member| member.server.as_mut()).collect();
        for server in &mut running {
            match server.ended() {
                None => server.signal(Signal::KILL),
                Some(status) => {
                    assert_eq!(status.code(), None, "it ended by itself: {}", server.recent_log());
                }
            }
        }
        for server in running {
            server.until_exit(TIMEOUT).await;
        }
    }

    /// Applies a power loss to the disks of the killed members; returns what each one lost.
    pub fn cut(&mut self, rng: &mut Rng) -> Vec<Loss> {
        self.cut_to(Loss::draw, rng)
    }

    /// As [`Cluster::cut`], with `draw` choosing what is lost.
    pub fn cut_to(&mut self, draw: fn(&mut Rng) -> Loss, rng: &mut Rng) -> Vec<Loss> {
        let killed = self.members.iter_mut().filter(|member| member.server.is_some());
        let cut = killed.map(|member| {
            let loss = draw(rng);
            member.disk.cut(loss, rng);
            member.server = None;
            loss
        });
        cut.collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.scratch.disable_cleanup(true);
            eprintln!("the members' files are kept in {}", self.scratch.path().display());
        }
    }
}

/// Waits until a linearizable read at `endpoint` succeeds.
pub async fn until_reads(endpoint: &str) {
    let mut kv = kv(channel(endpoint, Duration::from_secs(5)));
    for _ in 0..200 {
        if kv.range(get("ready")).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{endpoint} does not read");
}

/// Keys that are repeatedly written together and compacted, so that the storage constantly removes records, merges
/// sparse leaves and reuses their space.
pub struct Churn {
    endpoints: Vec<String>,
    tried: Cell<u64>,
    acknowledged: Cell<u64>,
    stopped: Cell<bool>,
}

impl Churn {
    /// A load on the members at `endpoints`.
    pub fn new(endpoints: Vec<String>) -> Churn {
        let number = || Cell::new(0);
        Churn { endpoints, tried: number(), acknowledged: number(), stopped: Cell::new(false) }
    }

    /// Writes until [`Churn::stop`].
    pub async fn run(&self, seed: u64) {
        self.stopped.set(false);
        let mut rng = Rng::with_seed(seed);
        let deadline = Duration::from_secs(2);
        let members = self.endpoints.iter().map(|endpoint| kv(channel(endpoint, deadline)));
        let mut members: Vec<_> = members.collect();
        while !self.stopped.get() {
            let number = self.tried.get() + 1;
            self.tried.set(number);
            let at = rng.usize(..members.len());
            match members[at].txn(write_all(number, &mut rng)).await {
                Ok(answer) => {
                    self.acknowledged.set(number);
                    let at_revision = revision(&answer.into_inner().header);
                    if number.is_multiple_of(5) {
                        let physical = rng.bool();
                        let compact = CompactionRequest { revision: at_revision - 2, physical };
                        // Ignore errors: another client may have compacted further, or no member may respond.
                        members[at].compact(compact).await.ok();
                    }
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Stops the load after the current request.
    pub fn stop(&self) {
        self.stopped.set(true);
    }

    /// Panics unless the keys were written together and the last acknowledged write is there.
    pub async fn check(&self, endpoint: &str) {
        let (_, pages) = read_all(endpoint, "churn/").await;
        let kvs: Vec<_> = pages.iter().flat_map(|page| &page.kvs).collect();
        let acknowledged = self.acknowledged.get();
        let tried = self.tried.get();
        if kvs.is_empty() {
            assert_eq!(acknowledged, 0, "{endpoint}: all keys that were written together are lost");
            return;
        }
        assert_eq!(kvs.len(), CHURN_KEYS, "{endpoint}: keys were not written together");
        let same = kvs.iter().all(|kv| kv.mod_revision == kvs[0].mod_revision);
        assert!(same, "{endpoint}: keys were not written together");
        for kv in kvs {
            let found = u64::from_be_bytes(kv.value[..8].try_into().unwrap());
            assert!(
                (acknowledged..=tried).contains(&found),
                "{endpoint}: {found} not in {acknowledged}..={tried}"
            );
        }
    }
}

/// A Txn that writes `number` to all keys of [`Churn`].
fn write_all(number: u64, rng: &mut Rng) -> TxnRequest {
    let mut noise = vec![0; rng.usize(..4000)];
    rng.fill(&mut noise);
    let value = [&number.to_be_bytes()[..], &noise].concat();
    let put = |key| put(format!("churn/{key:03}"), value.clone());
    let request = |key| RequestOp { request: Some(Request::RequestPut(put(key))) };
    TxnRequest { success: (0..CHURN_KEYS).map(request).collect(), ..TxnRequest::default() }
}
