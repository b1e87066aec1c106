//! The fleet: the member processes of a fault test. Also decides which exits of a member are allowed.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_proto::etcdserverpb::StatusRequest;
use quorate_tasks::clock;
use rustix::process::Signal;
use tempfile::TempDir;

use super::disk::Disk;
use super::machine::{compile, is_root, scratch, sweep};
use super::network::Network;
use super::page::Page;
use crate::client;
use crate::server::{Launch, MemberAddresses, Server, program_under_test};
use crate::skip::skip;

/// Small segments and few retained entries, so that logs are purged and lagging members receive a snapshot.
const FLAGS: [&str; 3] = [
    "--quorate-wal-segment-bytes=1048576",
    "--snapshot-count=500",
    "--snapshot-catchup-entries=200",
];

/// The size of each member's disk. The image file is sparse, and grows only as data is written.
const DISK_MIB: u64 = 512;

/// Timeout of a status request to find the leader.
const STATUS_DEADLINE: Duration = Duration::from_millis(300);

/// Timeout of a graceful stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Exit code of a member whose storage failed at run time.
const EXIT_STORAGE_FAILED: i32 = 3;

/// Log text of a member that waits for disk space, or exits for lack of it.
const NO_SPACE_LINE: &str = "free some disk space";

/// One member and its environment.
#[derive(Debug)]
pub struct Member {
    pub server: Server,
    pub page: Page,
    pub disk: Option<Disk>,
    /// Whether the member was stopped by the test, or exited for lack of disk space.
    is_down: bool,
    /// Whether the member was started and has not become ready yet.
    is_starting: bool,
    /// Whether the member's disk has been full at any time since the last start.
    had_full_disk: bool,
}

/// How members reacted to full disks.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoSpace {
    /// Members that reported a lack of space and kept running.
    pub waited: usize,
    /// Members that reported a lack of space and exited.
    pub ended: usize,
}

/// The members of one cluster. Dropping it kills the processes first, and then removes their disks and network.
#[derive(Debug)]
pub struct Fleet {
    pub members: Vec<Member>,
    /// `None` without root.
    pub network: Option<Network>,
    pub no_space: NoSpace,
    library: PathBuf,
    _scratch: TempDir,
}

impl Fleet {
    /// Starts a new cluster of `count` members and waits until all are ready.
    pub async fn start(count: usize) -> Fleet {
        sweep();
        let scratch = scratch();
        let library = Page::library(scratch.path());
        let network = build_network(count, scratch.path());
        let addresses = |at| match &network {
            Some(network) => addresses_inside(network, at),
            None => MemberAddresses::free(&name(at)),
        };
        let all: Vec<MemberAddresses> = (0..count).map(addresses).collect();
        let no_space = NoSpace::default();
        let mut fleet =
            Fleet { members: Vec::new(), network, no_space, library, _scratch: scratch };
        for at in 0..count {
            let member = fleet.launch(at, &all);
            fleet.members.push(member);
        }
        fleet.until_ready().await;
        fleet
    }

    fn launch(&self, at: usize, all: &[MemberAddresses]) -> Member {
        let home = self._scratch.path().join(name(at));
        std::fs::create_dir(&home).expect("make a directory");
        let disk = self.network.is_some().then(|| Disk::mount(&home, DISK_MIB));
        let disk = disk.and_then(|disk| {
            disk.inspect_err(|error| skip(&format!("no small disks here: {error}"))).ok()
        });
        let page = Page::new(&home);
        let into = self.network.as_ref().map(|network| network.within(at)).unwrap_or_default();
        let within: Vec<OsString> = into.into_iter().chain(page.within(&self.library)).collect();
        let server = Server::launch(Launch {
            program: program_under_test(),
            within,
            addresses: all[at].clone(),
            all: all.to_vec(),
            data_dir: disk.as_ref().map_or(&*home, Disk::mount_point).join("data"),
            extra: FLAGS.map(str::to_owned).to_vec(),
            environment: Vec::new(),
        });
        Member { server, page, disk, is_down: false, is_starting: true, had_full_disk: false }
    }

    /// The client URLs of all members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(|member| member.server.endpoint().to_owned()).collect()
    }

    /// A command prefix that runs a program with the same clock shift and flush delays as the member `at`.
    pub fn interposed(&self, at: usize) -> Vec<OsString> {
        self.members[at].page.within(&self.library)
    }

    /// The network. Panics if the fleet has no network, so only network faults may call this.
    pub fn network(&mut self) -> &mut Network {
        self.network.as_mut().expect("this fault is only drawn where there is a network")
    }

    /// The member that most members report as the leader. Falls back to the first member if no member responds.
    pub async fn leader(&self) -> usize {
        let statuses = self.members.iter().map(|member| status(member.server.endpoint()));
        let answers = futures_util::future::join_all(statuses).await;
        let votes = |id: u64| answers.iter().flatten().filter(|(_, leader)| *leader == id).count();
        let by_votes = answers
            .iter()
            .enumerate()
            .filter_map(|(at, answers)| Some((votes(answers.as_ref()?.0), at)));
        by_votes.max().map_or(0, |(_, at)| at)
    }

    /// Sends SIGKILL to the member; false if it was already down.
    pub async fn kill(&mut self, at: usize) -> bool {
        self.check_exits();
        let member = &mut self.members[at];
        let was_up = !std::mem::replace(&mut member.is_down, true);
        if was_up {
            member.server.kill().await;
        }
        was_up
    }

    /// Sends SIGTERM to the member; false if it was already down.
    pub fn terminate(&mut self, at: usize) -> bool {
        self.check_exits();
        let member = &mut self.members[at];
        let was_up = !std::mem::replace(&mut member.is_down, true);
        if was_up {
            member.server.signal(Signal::TERM);
        }
        was_up
    }

    /// Restarts the member if it is down; does not wait until it is ready.
    pub async fn restart(&mut self, at: usize) {
        self.check_exits();
        let member = &mut self.members[at];
        if !member.is_down {
            return;
        }
        // The member may have been paused before it could act on SIGTERM. Resume it, and wait for it to exit.
        if member.server.ended().is_none() {
            member.server.signal(Signal::CONT);
            let deadline = clock::now() + STOP_TIMEOUT;
            while member.server.ended().is_none() {
                if clock::now() >= deadline {
                    assert!(
                        member.had_full_disk,
                        "member {at} was terminated and does not end:\n{}",
                        member.server.recent_log()
                    );
                    member.server.kill().await;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        member.server.restart();
        member.is_down = false;
        member.is_starting = true;
        // Faults can overlap, so a full-disk fault may still be active when the member restarts.
        member.had_full_disk = member.disk.as_ref().is_some_and(Disk::is_filled);
    }

    /// Pauses or resumes the process; false if it is down.
    pub fn pause(&mut self, at: usize, is_paused: bool) -> bool {
        self.check_exits();
        let member = &mut self.members[at];
        if !member.is_down {
            member.server.signal(if is_paused { Signal::STOP } else { Signal::CONT });
        }
        !member.is_down
    }

    /// Allocates all space but `left` bytes on the member's disk; false if the member is down or has no disk of its
    /// own.
    pub fn fill_disk(&mut self, at: usize, left: u64) -> bool {
        let member = &mut self.members[at];
        let Some(disk) = member.disk.as_ref().filter(|_| !member.is_down) else { return false };
        member.had_full_disk = true;
        disk.fill(left);
        true
    }

    /// Frees the space.
    pub fn free_disk(&mut self, at: usize) {
        self.check_exits();
        let member = &self.members[at];
        if let Some(disk) = &member.disk {
            let waits = !member.is_down && member.server.line(NO_SPACE_LINE).is_some();
            let was_full = disk.free();
            self.no_space.waited += usize::from(was_full && waits);
        }
    }

    /// Panics if a member has exited for no valid reason.
    pub fn check_exits(&mut self) {
        for (at, member) in self.members.iter_mut().enumerate() {
            let Some(status) = member.server.ended().filter(|_| !member.is_down) else { continue };
            // Reads the member's remaining output, whose last lines give the reason.
            member.server.wait_until_silent();
            let lacks_space = status.code() == Some(EXIT_STORAGE_FAILED)
                && member.had_full_disk
                && member.server.line(NO_SPACE_LINE).is_some();
            let words = member.server.recent_log();
            assert!(lacks_space, "violation: member {at} ended by itself with {status}:\n{words}");
            member.is_down = true;
            self.no_space.ended += 1;
        }
    }

    /// Ends all faults and waits until every member is ready.
    pub async fn heal(&mut self) {
        for at in 0..self.members.len() {
            self.pause(at, false);
            self.free_disk(at);
            self.members[at].page.shift_clock(0);
            self.members[at].page.slow_flushes(Duration::ZERO);
        }
        if let Some(network) = &mut self.network {
            network.heal();
        }
        self.until_ready().await;
    }

    /// Starts all members that are down, and waits until every member is ready.
    pub async fn until_ready(&mut self) {
        for at in 0..self.members.len() {
            self.restart(at).await;
        }
        for member in &mut self.members {
            if std::mem::take(&mut member.is_starting) {
                member.server.until_ready().await;
            }
        }
    }

    /// The last log lines of all members, for the report of a violation.
    pub fn recent_log(&self) -> String {
        let words = self.members.iter().enumerate();
        words
            .map(|(at, member)| format!("-- member {at}:\n{}\n", member.server.recent_log()))
            .collect()
    }
}

fn name(at: usize) -> String {
    format!("member{at}")
}

fn addresses_inside(network: &Network, at: usize) -> MemberAddresses {
    let (client_url, peer_url) = network.urls(at);
    MemberAddresses { name: name(at), client_url, peer_url }
}

/// The network, or `None` if this user or this machine does not support it.
fn build_network(count: usize, scratch: &Path) -> Option<Network> {
    if !is_root() {
        skip("without root no faults of the network and of full disks");
        return None;
    }
    let program = compile(scratch, "wire", include_str!("wire.c"), &[]);
    let network = Network::build(count, program);
    network.inspect_err(|error| skip(&format!("no faults of the network here: {error}"))).ok()
}

/// The ids of the member at `endpoint` and of its leader, if it responds in time.
async fn status(endpoint: &str) -> Option<(u64, u64)> {
    let mut client = client::maintenance(client::channel(endpoint, STATUS_DEADLINE));
    let status = client.status(StatusRequest {}).await.ok()?.into_inner();
    Some((status.header?.member_id, status.leader))
}
