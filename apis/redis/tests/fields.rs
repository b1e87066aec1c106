//! The expiry of hash fields in a cluster.

use support::cluster::Cluster;
use support::redis::Redis;
use support::server::program_under_test;

#[tokio::test]
#[ignore = "slow"]
async fn fields_expire_on_all_members_without_being_read_and_after_a_restart() {
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    let leader = cluster.leader().await;
    let mut writer = Redis::to(&cluster.members[(leader + 1) % 3]).await;
    assert_eq!(writer.call("config set notify-keyspace-events Kh").await, "+OK");
    let mut subscriber = Redis::to(&cluster.members[(leader + 2) % 3]).await;
    subscriber.call("subscribe __keyspace@0__:h").await;
    let mut reader = Redis::to(&cluster.members[leader]).await;

    assert_eq!(writer.call("hsetex h exat 4102444800 fields 2 late 1 soon 2").await, ":1");
    assert_eq!(writer.call("hpexpire h 50 fields 1 soon").await, ":1");
    for event in ["hset", "hexpire", "hexpire", "hexpired"] {
        assert_eq!(subscriber.next().await, format!("message __keyspace@0__:h {event}"));
    }
    assert_eq!(reader.call("hgetall h").await, "late 1");
    assert!(reader.call("info stats").await.contains("expired_subkeys:1\r"));

    cluster.members[leader].kill().await;
    cluster.members[leader].restart();
    cluster.members[leader].until_ready().await;
    cluster.leader().await;
    let mut client = Redis::to(&cluster.members[leader]).await;
    assert_eq!(client.call("hpersist h fields 2 late soon").await, ":1 :-2");
}
