//! `/zookeeper/config` follows the members, and has only client addresses that the operator has configured.

use std::process::Command;
use std::time::Duration;

use quorate_tasks::clock;
use quorate_zookeeper::{EventKind, Request, Response};
use support::cluster::{Cluster, status};
use support::program::{output, quoratectl};
use support::server::{MemberAddresses, Server, program_under_test};
use support::zookeeper::{ZooKeeper, address, get_data};

const URLS: &str = "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0";
const PATH: &str = "/zookeeper/config";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the node lists `count` servers, and leaves a watch on it. Returns the lines without their numbers,
/// sorted.
async fn servers(client: &mut ZooKeeper, count: usize) -> Vec<String> {
    let deadline = clock::now() + TIMEOUT;
    loop {
        client.call(Request::Sync { path: PATH }).await.unwrap();
        let Ok(Response::Data { data, stat }) = client.call(get_data(PATH, true)).await else {
            panic!("every client may read the node");
        };
        let text = String::from_utf8(data.unwrap().into_owned()).unwrap();
        if text.lines().count() == count + 1 {
            let listed = text.strip_suffix(&format!("version={:x}", stat.mzxid)).expect(&text);
            let server = |(number, line): (usize, &str)| {
                line.strip_prefix(&format!("server.{number}=")).expect(&text).to_owned()
            };
            return sorted((1..).zip(listed.lines()).map(server));
        }
        assert!(clock::now() < deadline, "{text}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn sorted(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<String> = lines.collect();
    lines.sort();
    lines
}

fn voter(addresses: &MemberAddresses) -> String {
    format!("{}:0:participant", addresses.peer_url.trim_start_matches("http://"))
}

#[tokio::test]
async fn members_are_listed_without_client_addresses_by_default() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let mut client = ZooKeeper::open(&address(&cluster.members[0]).await).await;
    let expected = sorted(cluster.members.iter().map(|it| voter(&it.launched().addresses)));
    assert_eq!(servers(&mut client, 3).await, expected);
}

#[tokio::test]
async fn advertised_addresses_are_listed_until_their_member_is_removed() {
    let all = ["zk1", "zk2", "zk3"].map(MemberAddresses::free);
    let mut members = all.each_ref().map(|addresses| {
        let url = format!("--quorate-zookeeper-advertise-url=zookeeper://{}:2181", addresses.name);
        Server::spawn(
            &program_under_test(),
            addresses,
            &all,
            &[URLS, &url, "--strict-reconfig-check=false"],
        )
    });
    members.iter_mut().for_each(Server::wait_until_ready);
    let cluster = Cluster { members: members.into() };
    cluster.make_leader(0).await;
    let lines = all.each_ref().map(|it| format!("{};{}:2181", voter(it), it.name));
    let mut client = ZooKeeper::open(&address(&cluster.members[0]).await).await;
    assert_eq!(servers(&mut client, 3).await, sorted(lines.iter().cloned()));

    let id = status(cluster.members[2].endpoint()).await.unwrap().header.unwrap().member_id;
    let mut remove = Command::new(quoratectl());
    remove.args(["--endpoints", cluster.members[0].endpoint(), "--command-timeout=60s"]);
    output(remove.args(["member", "remove", &format!("{id:x}")]));
    assert_eq!(servers(&mut client, 2).await, sorted(lines[..2].iter().cloned()));
    assert_eq!(client.take_events().await, [(EventKind::DataChanged, PATH.to_owned())]);
}
