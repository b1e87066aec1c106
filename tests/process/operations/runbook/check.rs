//! What must hold after each chapter and each slip: the members that serve are one cluster with the expected keys, and
//! every other member says what to do.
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
    "already been bootstrapped",
    "already running with other data",
    "has had no leader since it started",
    "has never had another member",
    "has other data, and lists",
    "members are reachable",
    "move its data directory aside",
    "move the old data of all others aside",
    "no member responds at the listed peer URLs",
    "no other member of --initial-cluster is running",
    "older than the cluster",
    "permanently removed from the cluster",
    "serves another cluster",
    "still has the data of another incarnation",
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
    let endpoint = lab.adapt(&format!("10.0.0.{machine}:2379"));
    let mut builder = Client::builder([endpoint]).timeout(Duration::from_secs(2));
    if lab.read(machine, &format!("etc/default/{service}")).contains("https://") {
        let root = lab.path("operator/certs/root");
        let tls = Tls::new().ca_file(root.join("ca.crt"));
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

/// Checks that the cluster has exactly these members, and that their settings list the `voters` and themselves.
pub(super) fn lists_are_current(lab: &Lab, voters: &[u8], members: &[u8]) {
    let entry = |machine: &u8| lab.adapt(&format!("m{machine}=https://10.0.0.{machine}:2380"));
    let list = "quoratectl --command-timeout=60s member list | awk -F', ' '{ print $3 \"=\" $4 }'";
    let listed: BTreeSet<_> = lab.run(list).lines().map(str::to_owned).collect();
    assert_eq!(listed, members.iter().map(entry).collect(), "the cluster has other members");
    for member in members {
        let settings = lab.read(*member, "etc/default/quorate");
        let list = settings.lines().rev().find_map(|it| it.strip_prefix("ETCD_INITIAL_CLUSTER="));
        let listed: BTreeSet<_> = list.unwrap().split(',').map(str::to_owned).collect();
        let expected = voters.iter().chain([member]).map(entry).collect();
        assert_eq!(listed, expected, "the list of machine {member} is outdated");
    }
}
