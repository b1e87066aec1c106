//! Scenarios of clusters that take over the data of an etcd cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message;
use quorate::pb::mvccpb::KeyValue;
use quorate::raft::codec::encode_first_membership;
use quorate::raft::types::MemberNode;
use quorate::raft::{BaseSnapshot, StateDir};
use quorate::state::{Import, ImportError, ImportOptions};
use tokio::time::sleep;

use crate::sim::machines::host::Crash;
use crate::sim::machines::store::SimStateDir;
use crate::sim::scenarios::run_scenario;

/// The data of a former etcd member or of a backup, described by its number of keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EtcdData {
    pub(crate) initial_data: BaseSnapshot,
    pub(crate) keys: i64,
}

impl EtcdData {
    /// Stores this data in `state_dir` as the current state.
    pub(crate) fn fill(
        &self,
        state_dir: &SimStateDir,
        members: &BTreeMap<u64, MemberNode>,
        incarnation: u64,
    ) -> Result<(), ImportError> {
        let stage = state_dir.stage()?;
        let mut import = Import::new(&*stage.backend);
        for revision in 2..self.keys + 2 {
            let pair = KeyValue {
                key: format!("k{revision}").into(),
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                value: "v".into(),
                lease: 0,
            };
            let at = [&revision.to_be_bytes()[..], b"_", &0_i64.to_be_bytes()].concat();
            import.record(&at, &pair.encode_to_vec())?;
        }
        let membership = encode_first_membership(members).expect("the members make a cluster");
        import.finish(ImportOptions { incarnation, membership, ..ImportOptions::default() })?;
        Ok((stage.adopt)()?)
    }
}

/// All members of an etcd cluster were stopped. The first machine lags behind, and the second has a new disk. The third
/// machine has the latest writes, and starts last.
pub(crate) fn the_newest_data_arrive_last(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        cluster.leader(0..3).await;
        for host in &*cluster.hosts {
            host.crash(Crash::Kill).await;
            host.wipe_disk();
        }
        cluster.world.checks.start_new_incarnation();
        let etcd_data = |index, keys| EtcdData {
            initial_data: BaseSnapshot { term: 2, index, id: 0, restore: None, moment: None },
            keys,
        };
        cluster.hosts[0].put_etcd_data(etcd_data(10, 10));
        cluster.hosts[2].put_etcd_data(etcd_data(20, 20));
        let last = async {
            sleep(Duration::from_secs(2 + seed % 5)).await;
            cluster.hosts[2].start().await;
        };
        tokio::join!(cluster.hosts[0].start(), cluster.hosts[1].start(), last);
        cluster.put(1, 1, 10).await;
        for at in 0..3 {
            let keys = cluster.keys(at, false).await;
            if keys != Some(21) {
                let rule = "the newest data win (crates/raft/src/membership/empty_disk.rs)";
                cluster.violated(rule, format!("m{at} has {keys:?} keys of 21"));
            }
        }
    })
}
