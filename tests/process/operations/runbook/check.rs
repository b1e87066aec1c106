//! What must hold after each chapter and each mistake: the members that serve are one cluster with the expected keys,
//! and every other member says what to do.
//!
//! Each member is asked directly. The checks do not rely on `endpoint health` or on the ids that members report.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use quorate_client::{Client, Error, Tls};
use quorate_tasks::clock;
use support::wait::block_until;
use tokio::runtime;

use super::lab::{Lab, MACHINES};

pub(super) type Keys = BTreeSet<String>;

const PREFIX: &str = "check/";

/// How long a member that runs but does not serve is watched. This exceeds the time for which a new cluster waits for
/// missing members.
const WATCH: Duration = Duration::from_secs(8);

const POLL: Duration = Duration::from_millis(250);

/// Parts of the messages that tell the operator what to do. `docs/troubleshooting.md` explains each.
pub(super) const ADVICE: &[&str] = &[
    "a restore has failed or is incomplete",
    "already running with other data",
    "another incarnation",
    "another member has other data",
    "has had no leader since it started",
    "has never had another member",
    "has other data, and lists",
    "members are reachable",
    "move its data directory aside",
    "older than the cluster",
    "peer URLs have no leader",
    "permanently removed from the cluster",
    "restored different moments",
    "serves another cluster",
    "the other members have no majority",
    "this member has no data",
];

/// Calls one member as root, over a new connection.
fn call<T>(
    lab: &Lab,
    machine: u8,
    request: impl AsyncFnOnce(&Client) -> Result<T, Error>,
) -> Option<T> {
    let service = ["quorate", "etcd"].into_iter().find(|name| lab.is_running(machine, name))?;
    let endpoint = format!("{}:2379", lab.address(machine));
    let mut builder = Client::builder([endpoint]).timeout(Duration::from_secs(2));
    if lab.read(machine, &format!("etc/default/{service}")).contains("/tls") {
        let root = lab.path("operator/certs/root");
        // Host names resolve only in the lab's namespace.
        let tls = Tls::new().ca_file(root.join("ca.crt")).server_name("localhost");
        builder = builder.tls(tls.identity_files(root.join("tls.crt"), root.join("tls.key")));
    }
    let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let response = runtime.block_on(request(&builder.build().unwrap()));
    // Sleep, or callers that repeat an immediate error would spend their time in handshakes.
    response.inspect_err(|_| thread::sleep(POLL)).ok()
}

/// The result of a linearizable read; `None` if the member does not serve.
pub(super) fn read(lab: &Lab, machine: u8) -> Option<Keys> {
    let listing = call(lab, machine, async |client| client.get_prefix(PREFIX).await)?;
    Some(listing.kvs.iter().map(|kv| kv.key_str().unwrap().to_owned()).collect())
}

pub(super) fn until_serving(lab: &Lab, machine: u8) -> Keys {
    block_until(&format!("machine {machine} serves"), || read(lab, machine))
}

/// Writes a key through one member, and returns it.
pub(super) fn write(lab: &Lab, machine: u8, number: u64) -> String {
    let key = format!("{PREFIX}{number:03}");
    let put = || call(lab, machine, async |client| client.put(&key, "").await);
    block_until(&format!("machine {machine} accepts a write"), put);
    key
}

/// Returns the machines that serve, which include the `required` ones. Checks that they have exactly `keys`, and that
/// all other enabled members give advice.
pub(super) fn serving(lab: &Lab, required: &[u8], keys: &Keys) -> Vec<u8> {
    let began = clock::now();
    let serves = |machine| {
        let check = |found: &Keys| assert_eq!(found, keys, "machine {machine} serves other data");
        read(lab, machine).inspect(check).is_some()
    };
    let others = Vec::from_iter(MACHINES.into_iter().filter(|&machine| {
        !required.contains(&machine) && !lab.is_down(machine) && lab.is_enabled(machine, "quorate")
    }));
    // Give the others time to form a cluster, or to disturb the right one.
    block_until("the other members have settled", || {
        let is_settled = |&machine: &u8| !lab.is_running(machine, "quorate") || serves(machine);
        (others.iter().all(is_settled) || clock::now() - began > WATCH).then_some(())
    });
    for &machine in required {
        block_until(&format!("machine {machine} serves"), || serves(machine).then_some(()));
    }
    let joined = others.into_iter().filter(|&machine| {
        block_until(&format!("machine {machine} serves or says what to do"), || {
            if serves(machine) {
                return Some(true);
            }
            let log = lab.log(machine, "quorate");
            ADVICE.iter().any(|advice| log.contains(advice)).then_some(false)
        })
    });
    required.iter().copied().chain(joined).collect()
}

/// The machines that the cluster of machine 1 lists, each of which must have its host name as its name and in its URL.
pub(super) fn members(lab: &Lab) -> Vec<u8> {
    let list = "ETCDCTL_ENDPOINTS=m1:2379 quoratectl --command-timeout=60s member list";
    let list = lab.run(list);
    let is_listed = |machine: &u8| {
        list.contains(&lab.adapt(&format!(", m{machine}, https://m{machine}:2380, ")))
    };
    let members = Vec::from_iter(MACHINES.into_iter().filter(is_listed));
    assert_eq!(members.len(), list.lines().count(), "the cluster has other members:\n{list}");
    members
}
