//! A cluster whose members have a small disk each.

use std::ffi::OsString;
use std::time::Duration;

use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::skip::skip;

use crate::durability::broken_environment::SmallDisk;

/// Members that have a small disk each.
pub(super) struct SmallCluster {
    pub(super) members: Vec<Server>,
    pub(super) disks: Vec<SmallDisk>,
}

impl SmallCluster {
    /// Starts `count` members with `flags`, under the command prefix `within`. `None` if this user may not mount.
    pub(super) async fn start_with(
        count: usize,
        disk_mib: usize,
        flags: &[&str],
        within: &[OsString],
    ) -> Option<SmallCluster> {
        let disks: Option<Vec<_>> = (0..count).map(|_| SmallDisk::mount(disk_mib)).collect();
        let Some(disks) = disks else {
            skip("this user may not mount a small file system");
            return None;
        };
        let all: Vec<MemberAddresses> =
            (0..count).map(|number| MemberAddresses::free(&format!("m{number}"))).collect();
        let launch = |(disk, addresses): (&SmallDisk, &MemberAddresses)| {
            let alone = Launch::alone(&program_under_test(), &disk.dir.path().join("data"), flags);
            Server::launch(Launch {
                addresses: addresses.clone(),
                all: all.clone(),
                within: within.to_vec(),
                ..alone
            })
        };
        let mut members: Vec<Server> = disks.iter().zip(&all).map(launch).collect();
        for member in &mut members {
            member.until_ready().await;
        }
        Some(SmallCluster { members, disks })
    }

    pub(super) async fn restart(&mut self) {
        for member in &mut self.members {
            assert!(member.ended().is_none(), "{}", member.recent_log());
            member.kill().await;
        }
        self.members.iter_mut().for_each(Server::restart);
        for member in &mut self.members {
            member.until_ready().await;
        }
    }
}

/// Runs `work`. Panics if a member exits meanwhile, or if a container with `mib` of memory would have killed it.
pub(super) async fn within_memory<T>(
    members: &[Server],
    mib: u64,
    work: impl Future<Output = T>,
) -> T {
    let mut work = Box::pin(work);
    let mut peak_mib = 0;
    loop {
        for member in members {
            let used_mib = member.memory_bytes("RssAnon").map(|bytes| bytes >> 20);
            assert!(
                used_mib.is_some_and(|used| used < mib),
                "{}\na member uses {used_mib:?} MiB",
                member.recent_log()
            );
            peak_mib = peak_mib.max(used_mib.unwrap());
        }
        if let Ok(result) = tokio::time::timeout(Duration::from_millis(10), &mut work).await {
            eprintln!("peak memory: {peak_mib} of {mib} MiB");
            return result;
        }
    }
}
