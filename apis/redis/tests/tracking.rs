//! Client-side caching: CLIENT TRACKING in all modes, with writes through other members.

use fastrand::Rng;
use futures_util::future::join_all;
use support::cluster::Cluster;
use support::program::{output, quoratectl};
use support::redis::{Redis, address};
use support::server::{Server, program_under_test};
use support::skip::oracle;

use super::clients::until_reply;

const URLS: &str = "--quorate-redis-urls=redis://127.0.0.1:0";

/// A RESP3 client that has enabled tracking with `options`.
async fn tracking(member: &Server, options: &str) -> Redis {
    let mut client = Redis::to(member).await;
    client.call("hello 3").await;
    assert_eq!(client.call(&format!("client tracking on {options}")).await, "+OK");
    client
}

/// The messages that `client` has received for all writes so far.
async fn messages(client: &mut Redis) -> Vec<String> {
    // DBSIZE waits until the member has applied all acknowledged writes, and the reply to ECHO comes after the
    // invalidation messages for these writes.
    client.send("dbsize\r\necho end\r\n").await;
    let mut all = Vec::new();
    loop {
        match client.next().await {
            end if end == "end" => return all,
            size if size.starts_with(':') => {}
            message => all.push(message),
        }
    }
}

const NONE: [&str; 0] = [];

async fn call_all(client: &mut Redis, commands: &str) {
    for command in commands.split("; ") {
        let reply = client.call(command).await;
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
}

#[tokio::test]
async fn a_limit_set_through_another_member_shrinks_the_table() {
    let cluster = Cluster::start_with(&program_under_test(), 2, &[URLS]);
    cluster.leader().await;
    let mut reader = tracking(&cluster.members[0], "").await;
    // More keys than one step evicts.
    let keys: Vec<String> = (0..2500).map(|key| key.to_string()).collect();
    reader.call(&format!("exists {}", keys.join(" "))).await;
    call_all(&mut Redis::to(&cluster.members[1]).await, "config set tracking-table-max-keys 5")
        .await;
    for _ in 5..keys.len() {
        assert!(reader.next().await.contains("invalidate"));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn every_kind_of_change_invalidates_a_key_on_another_member() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let leader = cluster.leader().await;
    let mut writer = Redis::to(&cluster.members[(leader + 1) % 3]).await;
    let mut reader = tracking(&cluster.members[(leader + 2) % 3], "").await;
    for (setup, change) in [
        ("del k", "set k 1"),
        ("set k 1", "incr k"),
        ("set k 1", "del k"),
        ("set k 1", "expire k 1000"),
        ("set k 1", "rename k other"),
        ("set other 1", "rename other k"),
        ("set k 1", "move k 5"),
        ("setrange k 100000 x", "setbit k 1 1"),
        ("del k; hset k a 1", "hset k a 2"),
        ("del k; hset k a 1", "hexpire k 1000 fields 1 a"),
        ("del k; rpush k a", "lpop k"),
        ("del k; xadd k * a 1", "xadd k * a 2"),
        ("del k", "eval \"redis.call('sadd','k','a')\" 0"),
    ] {
        call_all(&mut writer, setup).await;
        assert_eq!(messages(&mut reader).await, NONE, "a key is reported once for each read");
        reader.call("type k").await;
        call_all(&mut writer, &format!("set unread 1; {change}")).await;
        assert_eq!(messages(&mut reader).await, ["invalidate k"], "{change}");
    }
    for change in ["swapdb 0 1", "flushdb"] {
        call_all(&mut writer, change).await;
        assert_eq!(messages(&mut reader).await, ["invalidate _"], "{change}");
    }
    // NOLOOP does not hide the expiry of a key that the client has written.
    call_all(&mut reader, "client tracking on noloop; multi; set k 1 px 50; get k; exec").await;
    assert_eq!(reader.next().await, "invalidate k");
}

/// A cache that re-reads a key after each invalidation must end up with the last value, whether it reads with GET or
/// with a script.
#[tokio::test]
#[ignore = "slow"]
async fn caches_follow_concurrent_writes() {
    const WRITES: u32 = 200;
    let cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let mut writer = Redis::to(&cluster.members[cluster.leader().await]).await;
    writer.call("set n 0").await;
    let reads = ["get n", "eval_ro \"return redis.call('get','n')\" 0", "get n"];
    let caches = cluster.members.iter().zip(reads).map(async |(member, read)| {
        let mut client = tracking(member, "").await;
        while client.call(read).await != WRITES.to_string() {
            assert_eq!(client.next().await, "invalidate n");
        }
    });
    let write = async {
        for _ in 0..WRITES {
            writer.call("incr n").await;
        }
    };
    tokio::join!(join_all(caches), write);
}

#[tokio::test]
async fn modes_select_the_reported_keys() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut writer = Redis::to(&member).await;
    for (options, pipeline, expected) in [
        ("", "get a; set x 1; get b", &["invalidate a", "invalidate b"][..]),
        ("", "eval \"redis.call('get','b')\" 1 a", &["invalidate b"]),
        ("", "get a; client tracking off", &[]),
        ("optin", "get a; client caching yes; get b; get c", &["invalidate b"]),
        (
            "optin",
            "client caching yes; multi; get a; get b; exec; get c",
            &["invalidate a", "invalidate b"],
        ),
        ("optin", "multi; client caching yes; get a; exec; get c", &["invalidate a"]),
        ("optout", "client caching no; get a; get b", &["invalidate b"]),
        ("bcast", "ping", &["invalidate a b c"]),
        ("bcast prefix a prefix c", "get b", &["invalidate a", "invalidate c"]),
        ("bcast noloop", "set x 1", &["invalidate a b c"]),
    ] {
        let mut reader = tracking(&member, options).await;
        reader.send(&format!("{}\r\necho sent\r\n", pipeline.replace("; ", "\r\n"))).await;
        while reader.next().await != "sent" {}
        writer.call("mset a 1 b 1 c 1").await;
        assert_eq!(messages(&mut reader).await, expected, "{options}: {pipeline}");
    }
    let mut reader = tracking(&member, "").await;
    call_all(&mut reader, "get a; set a 2").await;
    assert_eq!(messages(&mut reader).await, ["invalidate a"], "it follows the reply");
    call_all(&mut reader, "mget a b").await;
    writer.call("config set tracking-table-max-keys 1").await;
    assert_eq!(messages(&mut reader).await.len(), 1);
    assert!(writer.call("info stats").await.contains("tracking_total_keys:1\r"));
}

/// The keys that `messages` invalidate, in order of their names. Redis may divide them into messages differently.
fn invalidated(messages: &[String]) -> Vec<&str> {
    let mut keys: Vec<&str> = messages.iter().flat_map(|it| it.split(' ').skip(1)).collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// Commands for the comparison with Redis. `K` stands for a string, `H` for a hash, and `V` for a value.
const READS: &str = "get K | mget K K | exists K H | hlen H | hget H a | httl H fields 1 a | type H | strlen K \
    | multi; get K; hlen H; exec | client caching yes; get K | client caching no; hget H b \
    | client caching yes; multi; get K; get K; exec | eval \"return(redis.call('get',KEYS[1]))\" 1 K \
    | client trackinginfo | client getredir";
const WRITES: &str = "set K V | set K V nx | mset K V K V | incr K | del K | del H | getdel K | expire K 100000 \
    | persist K | rename K K | copy K K replace | hset H a V | hdel H a | hexpire H 100000 fields 1 a \
    | hpersist H fields 1 a | multi; set K V; hset H b V; exec | eval \"redis.call('set',KEYS[1],1)\" 1 K";

/// One of `shapes`, with random keys and values.
fn random_commands(random: &mut Rng, shapes: &str) -> String {
    let shape = random.choice(shapes.split('|').collect::<Vec<_>>()).unwrap();
    let word = |word: &str| match word.trim_end_matches(';') {
        "K" => word.replace('K', random.choice(["a1", "a2", "b1", "c1"]).unwrap()),
        "H" => word.replace('H', random.choice(["ah", "ch"]).unwrap()),
        "V" => word.replace('V', &random.u8(..).to_string()),
        _ => word.to_owned(),
    };
    shape.split_whitespace().map(word).collect::<Vec<_>>().join(" ")
}

/// Sends `commands` through the tracking client if `is_own` is set, and otherwise through `other`. Returns the replies
/// and the invalidated keys.
async fn observe(clients: &mut [Redis; 2], commands: &str, is_own: bool) -> (Vec<String>, String) {
    let [tracking, other] = clients;
    let mut replies = Vec::new();
    if is_own {
        tracking.send(&format!("{}\r\necho sent\r\n", commands.replace("; ", "\r\n"))).await;
        while replies.last().is_none_or(|last| last != "sent") {
            replies.push(tracking.next().await);
        }
    } else {
        for command in commands.split("; ") {
            replies.push(other.call(command).await);
        }
    }
    // Collect twice: Redis sends BCAST messages only before it waits for more commands, so they may follow the next
    // reply.
    let mut pushed = messages(tracking).await;
    pushed.extend(messages(tracking).await);
    pushed.extend(replies.extract_if(.., |reply| reply.starts_with("invalidate ")));
    if commands.starts_with("httl") {
        replies.iter_mut().for_each(|reply| reply.truncate(2));
    }
    (replies, invalidated(&pushed).join(" "))
}

/// Deletes all keys of the Redis at `REDIS_SERVER`.
#[tokio::test]
async fn same_keys_are_invalidated_as_by_redis() {
    let Some(redis) = oracle("REDIS_SERVER") else { return };
    let seed = std::env::var("QUORATE_SEED").map_or(fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut random = Rng::with_seed(seed);
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let addresses = [redis, address(&member).await];
    for options in ["", "noloop", "optin", "optout", "bcast", "bcast prefix a prefix b noloop"] {
        let mut sides = Vec::new();
        for address in &addresses {
            let mut clients =
                [Redis::at(address).await.unwrap(), Redis::at(address).await.unwrap()];
            call_all(&mut clients[0], &format!("flushall; hello 3; client tracking on {options}"))
                .await;
            sides.push(clients);
        }
        let mut history = String::new();
        let mut invalidations = 0;
        for _ in 0..200 {
            let (shapes, is_own) =
                [(READS, true), (WRITES, true), (WRITES, false)][random.usize(..3)];
            let commands = random_commands(&mut random, shapes);
            // With BCAST, Redis ignores NOLOOP for the writes of scripts.
            let is_own =
                is_own && !(options.starts_with("bcast prefix") && commands.contains("'set'"));
            history += &format!("{}: {commands}\n", if is_own { "own" } else { "other" });
            let expected = observe(&mut sides[0], &commands, is_own).await;
            let found = observe(&mut sides[1], &commands, is_own).await;
            assert_eq!(found, expected, "with '{options}' after\n{history}");
            invalidations += found.1.len();
        }
        assert!(invalidations > 0 || options == "optin", "{options}");
    }
}

#[tokio::test]
async fn own_write_that_is_undone_is_reported_despite_noloop() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut client = tracking(&member, "noloop").await;
    call_all(&mut client, "config set maxmemory 100kb; get k").await;
    call_all(&mut client, "multi; set k 1; setrange large 1000000 x; set other 1").await;
    assert!(client.call("exec").await.starts_with("-EXECABORT"));
    assert_eq!(messages(&mut client).await, ["invalidate k"]);
}

#[tokio::test]
async fn messages_are_redirected_to_a_subscriber() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut target = Redis::to(&member).await;
    let id = target.call("client id").await[1..].to_owned();
    target.call("subscribe __redis__:invalidate").await;
    let mut reader = tracking(&member, &format!("redirect {id}")).await;
    call_all(&mut reader, "mget a b; set a 1").await;
    assert_eq!(target.next().await, "message __redis__:invalidate a");

    drop(target);
    until_reply(&mut reader, "client trackinginfo", |info| info.contains("broken_redirect")).await;
    reader.call("set b 1").await;
    assert_eq!(reader.next().await, format!("tracking-redir-broken :{id}"));
    for (options, error) in [
        (&*format!("redirect {id}"), "does not exist"),
        ("prefix a", "requires BCAST"),
        ("bcast", "can't switch BCAST"),
        ("optin optout", "can't use both"),
    ] {
        let reply = reader.call(&format!("client tracking on {options}")).await;
        assert!(reply.contains(error), "{options}: {reply}");
    }
    reader.call("reset").await;
    assert_eq!(reader.call("client getredir").await, ":-1");
    let reply = reader.call("client tracking on bcast prefix ab prefix b prefix a").await;
    assert!(
        reply.starts_with("-ERR Prefix 'ab' overlaps with another provided prefix 'a'"),
        "{reply}"
    );
}

#[tokio::test]
async fn users_learn_only_of_keys_that_they_may_read() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut root = Redis::to(&member).await;
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add app:secret",
        "role add app",
        "role grant-permission app read redis/0/app: --prefix",
        "user grant-role app app",
        "auth enable",
    ] {
        let mut command = std::process::Command::new(quoratectl());
        output(command.args(["--endpoints", member.endpoint()]).args(line.split(' ')));
    }
    assert_eq!(root.call("auth root secret").await, "+OK");
    let mut app = Redis::to(&member).await;
    call_all(&mut app, "hello 3 auth app secret; config get databases").await;
    let id = root.call("client id").await;
    let reply = app.call(&format!("client tracking on redirect {}", &id[1..])).await;
    assert!(reply.starts_with("-NOPERM"), "{reply}");
    call_all(&mut app, "client tracking on bcast").await;
    call_all(&mut root, "mset app:a 1 secret 1; set secret 2; select 1; set app:b 1").await;
    assert_eq!(messages(&mut app).await, ["invalidate app:a"]);
    assert_eq!(
        root.call("acl list").await,
        "user app on roles=app user root on ~* &* +@all roles=root"
    );
}
