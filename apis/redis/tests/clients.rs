//! Server features that Redis clients and tools rely on besides the data commands: limits, INFO, MONITOR, fair
//! blocking, and failover for clients that know only one address.

use std::time::Duration;

use quorate_tasks::clock;
use support::cluster::Cluster;
use support::redis::{Redis, address};
use support::server::{Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(30);
const URLS: &str = "--quorate-redis-urls=redis://127.0.0.1:0";

/// Repeats `command` until the response is right.
pub(super) async fn until_reply(
    client: &mut Redis,
    command: &str,
    is_right: impl Fn(&str) -> bool,
) -> String {
    let deadline = clock::now() + TIMEOUT;
    loop {
        let answer = client.call(command).await;
        if is_right(&answer) {
            return answer;
        }
        assert!(clock::now() < deadline, "{command}: {answer}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn commands_without_keys_respond_like_redis() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut client = Redis::to(&member).await;
    a_page_cannot_write(&member, &mut client).await;
    large_commands_are_answered(&mut client).await;
    who_waits_longest_is_served(&member, &mut client).await;
    consumers_are_served_in_order(&member, &mut client).await;
    all_commands_are_paused(&member, &mut client).await;
    transactions_hold_any_command(&member).await;
    subscribers_miss_no_message(&member, &mut client).await;
    wrong_subcommands_abort_transactions(&mut client).await;
    full_memory_refuses_whole_transactions(&mut client).await;
    reads_count_unless_a_client_does_not_touch(&member).await;
    monitor_shows_each_command_once(&member, &mut client).await;
    slowlog_shows_every_command(&mut client).await;
    subcommands_are_named(&member, &mut client).await;
    info_has_what_tools_read(&mut client).await;
    misses_are_published(&member, &mut client).await;
}

/// Regression: an HTTP request from a browser was answered line by line, and its body was executed as commands.
async fn a_page_cannot_write(member: &Server, client: &mut Redis) {
    let mut page = Redis::to(member).await;
    page.send("POST / HTTP/1.1\r\nHost: x\r\n\r\nSET page wrote\r\n").await;
    assert!(page.read().await.is_err(), "the connection is closed without an answer");
    let mut page = Redis::to(member).await;
    page.send("GET / HTTP/1.1\r\nHost: x\r\n\r\nSET page wrote\r\n").await;
    while page.read().await.is_ok() {}
    assert_eq!(client.call("exists page").await, ":0");
}

/// Regression: a command that was too large closed the connection, and clients reported "broken pipe".
async fn large_commands_are_answered(client: &mut Redis) {
    let large = vec![b'x'; 65 << 20];
    let set: [&[u8]; 3] = [b"set", b"large", &large];
    let refusal = client.call_bytes(&set).await.expect("the connection goes on");
    assert!(refusal.starts_with("-ERR an argument has at most 67108864 bytes"), "{refusal}");
    let fits: [&[u8]; 3] = [b"set", b"large", &large[..40 << 20]];
    assert_eq!(client.call_bytes(&fits).await.unwrap(), "+OK");
    assert_eq!(client.call("strlen large").await, ":41943040");
    assert_eq!(client.call("del large").await, ":1");
}

async fn who_waits_longest_is_served(member: &Server, client: &mut Redis) {
    let mut waiting = Redis::to(member).await;
    waiting.send("blpop line 0\r\n").await;
    until_reply(client, "info clients", |info| info.contains("blocked_clients:1")).await;
    client.send("rpush line x\r\nlpop line\r\n").await;
    assert_eq!(client.read().await.unwrap(), ":1");
    assert_eq!(client.read().await.unwrap(), "$-1", "who has waited gets it");
    assert_eq!(waiting.read().await.unwrap(), "line x");

    // A list that exists only within a transaction does not wake a waiting client.
    waiting.send("blpop line 0\r\n").await;
    until_reply(client, "info clients", |info| info.contains("blocked_clients:1")).await;
    client.send("multi\r\nrpush line x\r\ndel line\r\nset line text\r\nexec\r\n").await;
    for _ in 0..5 {
        client.read().await.unwrap();
    }
    client.call("del line").await;
    client.call("rpush line y").await;
    assert_eq!(waiting.read().await.unwrap(), "line y");

    client.call("xgroup create log workers $ mkstream").await;
    waiting.send("xreadgroup group workers a block 0 streams log >\r\n").await;
    until_reply(client, "info clients", |info| info.contains("blocked_clients:1")).await;
    client.call("flushall").await;
    assert!(waiting.read().await.unwrap().starts_with("-NOGROUP"));
}

/// Regression: a new stream entry woke all consumers of the group, and an arbitrary consumer received the entry. Also,
/// the consumer that arrived last was counted as blocked before it had tried to read for the first time. That first
/// read then took the entry, although other consumers had waited longer.
async fn consumers_are_served_in_order(member: &Server, client: &mut Redis) {
    client.call("xgroup create jobs workers $ mkstream").await;
    let mut all = Vec::new();
    for number in 1..=8 {
        let mut consumer = Redis::to(member).await;
        let read = format!("xreadgroup group workers {number} block 0 streams jobs >\r\n");
        consumer.send(&read).await;
        let blocked = format!("blocked_clients:{number}");
        until_reply(client, "info clients", |info| info.contains(&blocked)).await;
        all.push(consumer);
    }
    for (number, consumer) in all.iter_mut().enumerate() {
        client.call(&format!("xadd jobs * job {number}")).await;
        let served = tokio::time::timeout(TIMEOUT, consumer.read()).await;
        let entry = served.unwrap_or_else(|_| panic!("consumer {number} is next")).unwrap();
        assert!(entry.ends_with(&format!("job {number}")), "{entry}");
    }
}

/// Regression: CLIENT PAUSE did not delay commands without keys.
async fn all_commands_are_paused(member: &Server, client: &mut Redis) {
    let mut other = Redis::to(member).await;
    let began = clock::now();
    assert_eq!(client.call("client pause 300").await, "+OK");
    assert_eq!(other.call("ping").await, "+PONG");
    assert!(clock::now() - began >= Duration::from_millis(300));
    // Regression: scripts that only read waited until writes were allowed again.
    let script = "\"#!lua flags=no-writes\\nreturn 1\"";
    let checksum = other.call(&format!("script load {script}")).await;
    client.call("client pause 60000 write").await;
    for command in [format!("eval {script} 0"), format!("evalsha {checksum} 0")] {
        assert_eq!(other.call(&command).await, ":1");
        other.send(&format!("multi\r\n{command}\r\nexec\r\n")).await;
        for _ in 0..3 {
            other.read().await.unwrap();
        }
    }
    assert_eq!(client.call("client unpause").await, "+OK");
}

/// Regression: if memory was full, a transaction that moved a job from one list to another lost the job.
async fn full_memory_refuses_whole_transactions(client: &mut Redis) {
    client.call("rpush waiting job").await;
    client.call("setrange fill 3000000 x").await;
    client.call("config set maxmemory 1mb").await;
    client.send("multi\r\nlpop waiting\r\nrpush active job\r\nexec\r\n").await;
    let mut replies = Vec::new();
    for _ in 0..4 {
        replies.push(client.read().await.unwrap());
    }
    let refused = "-OOM command not allowed when used memory > 'maxmemory'.";
    let aborted = "-EXECABORT Transaction discarded because of previous errors.";
    assert!(replies.remove(2).starts_with(refused));
    assert_eq!(replies, ["+OK", "+QUEUED", aborted]);
    client.call("config set maxmemory 2gb").await;
    assert_eq!(client.call("llen waiting").await, ":1");
    client.call("del fill waiting").await;
}

/// Regression: EXEC executed the other commands of a transaction that contained a wrong subcommand.
async fn wrong_subcommands_abort_transactions(client: &mut Redis) {
    for wrong in ["xgroup creat s g 0", "client id 1", "object encoding"] {
        client.send(&format!("multi\r\nset partial 1\r\n{wrong}\r\nexec\r\n")).await;
        let replies = [client.read().await, client.read().await, client.read().await];
        let [begun, queued, refused] = replies.map(Result::unwrap);
        assert_eq!([&begun[..], &queued], ["+OK", "+QUEUED"]);
        assert!(refused.starts_with("-ERR "), "{wrong}: {refused}");
        assert!(client.read().await.unwrap().starts_with("-EXECABORT "), "{wrong}");
    }
    assert_eq!(client.call("exists partial").await, ":0");
}

async fn transactions_hold_any_command(member: &Server) {
    let mut client = Redis::to(member).await;
    client.send("multi\r\nsubscribe news\r\nexec\r\n").await;
    let answers = [client.read().await, client.read().await, client.read().await];
    assert_eq!(answers.map(Result::unwrap), ["+OK", "+QUEUED", "subscribe news :1"]);
    let mut client = Redis::to(member).await;
    client.send("multi\r\nssubscribe news\r\nexec\r\nping\r\n").await;
    let answers = [client.read().await, client.read().await, client.read().await];
    let refusal = "-ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client";
    assert_eq!(answers.map(Result::unwrap), ["+OK", "+QUEUED", refusal]);
    assert_eq!(client.read().await.unwrap(), "+PONG");
    // Pub/sub messages are delivered even with CLIENT REPLY OFF.
    let mut client = Redis::to(member).await;
    client.send("client reply off\r\nset quiet 1\r\nsubscribe news\r\n").await;
    assert_eq!(client.read().await.unwrap(), "subscribe news :1");
    // Regression: in transactions, CONFIG GET and MEMORY STATS failed, and PUBLISH returned 0.
    let mut listener = Redis::to(member).await;
    listener.call("subscribe events").await;
    let mut client = Redis::to(member).await;
    client.send("multi\r\nconfig get databases\r\nmemory stats\r\nconfig resetstat\r\n").await;
    client.send("publish events x\r\nconfig set timeout 0\r\nexec\r\n").await;
    for _ in 0..6 {
        client.read().await.unwrap();
    }
    let replies = client.read().await.unwrap();
    assert!(replies.starts_with("databases 16 peak.allocated :"), "{replies}");
    assert!(replies.ends_with(" +OK :1 +OK"), "{replies}");
    assert_eq!(listener.read().await.unwrap(), "message events x");
    let mut client = Redis::to(member).await;
    assert!(client.call("ping a b").await.starts_with("-ERR wrong number of arguments"));
    assert_eq!(client.call("config set zset-max-ziplist-value 64").await, "+OK");
    assert_eq!(client.call("eval \"return redis.call('wait','1','0')\" 0").await, ":0");
    client.call("set seen 1").await;
    assert_eq!(client.call("client no-touch on").await, "+OK");
    assert!(client.call("client info").await.contains("flags=T "));
    client.send("get seen\r\ntouch seen missing\r\nget seen\r\n").await;
    let answers = [client.read().await, client.read().await, client.read().await];
    assert_eq!(answers.map(Result::unwrap), ["1", ":1", "1"]);
    assert!(client.call("client no-touch maybe").await.starts_with("-ERR syntax"));
    client.call("client no-touch off").await;
    client.call("client pause 60000 write").await;
    assert_eq!(client.call("eval_ro \"return 1\" 0").await, ":1");
    client.call("client unpause").await;
}

/// Regression: a SUBSCRIBE in a transaction took effect only after the transaction's changes. Also, UNSUBSCRIBE dropped
/// messages that had already arrived.
async fn subscribers_miss_no_message(member: &Server, client: &mut Redis) {
    let mut subscriber = Redis::to(member).await;
    subscriber.call("hello 3").await;
    subscriber.send("multi\r\npublish own 1\r\nsubscribe own\r\nexec\r\n").await;
    subscriber.send("multi\r\nsubscribe other\r\npublish other 2\r\nexec\r\n").await;
    subscriber.send("publish other 3\r\nunsubscribe other\r\n").await;
    let mut replies = Vec::new();
    while replies.last().is_none_or(|reply| reply != "unsubscribe other :1") {
        replies.push(subscriber.read().await.unwrap());
    }
    replies.retain(|reply| !["+OK", "+QUEUED"].contains(&&reply[..]));
    // A message from before the subscription may be delivered, too.
    replies.retain(|reply| reply != "message own 1");
    let messages = ["message other 2", "message other 3"];
    assert_eq!(replies[..2], [":0 subscribe own :1", "subscribe other :2 :1"]);
    assert!(messages.iter().all(|message| replies.iter().any(|it| it == message)), "{replies:?}");

    // A refused transaction subscribes to nothing.
    subscriber.call("watch key").await;
    client.call("set key 1").await;
    subscriber.send("multi\r\nsubscribe refused\r\nexec\r\n").await;
    for reply in ["+OK", "+QUEUED", "_"] {
        assert_eq!(subscriber.read().await.unwrap(), reply);
    }
    assert_eq!(client.call("publish refused x").await, ":0");
}

/// Regression: CLIENT NO-TOUCH had no effect on transactions, whether it was sent before MULTI or after it.
async fn reads_count_unless_a_client_does_not_touch(member: &Server) {
    let mut client = Redis::to(member).await;
    client.call("set used 1").await;
    assert!(
        client.call("object freq used").await.starts_with("-ERR An LFU maxmemory policy is not")
    );
    client.call("config set maxmemory-policy allkeys-lfu").await;
    assert!(
        client.call("object idletime used").await.starts_with("-ERR An LFU maxmemory policy is")
    );
    // Poll, because the member starts to count reads only a short time after the policy is set.
    let deadline = clock::now() + TIMEOUT;
    while client.call("object freq used").await != ":6" {
        assert!(clock::now() < deadline, "reads are counted");
        client.call("get used").await;
    }
    let reads = "get used\r\n".repeat(100);
    client.send(&format!("multi\r\nclient no-touch on\r\n{reads}exec\r\n")).await;
    for _ in 0..102 {
        client.read().await.unwrap();
    }
    assert!(client.read().await.unwrap().starts_with("+OK 1 1"));
    let frequency = client.call("object freq used").await;
    assert!([":5", ":6"].contains(&&frequency[..]), "{frequency}");
    client.call("config set maxmemory-policy noeviction").await;
}

async fn monitor_shows_each_command_once(member: &Server, client: &mut Redis) {
    let mut monitor = Redis::to(member).await;
    assert_eq!(monitor.call("monitor").await, "+OK");
    client.send("multi\r\nset k 1\r\nexec\r\nblpop nothing 0.01\r\nget k\r\n").await;
    for _ in 0..5 {
        client.read().await.unwrap();
    }
    for command in ["\"multi\"", "\"set\" \"k\" \"1\"", "\"exec\"", "\"blpop\"", "\"get\""] {
        let line = monitor.read().await.unwrap();
        assert!(line.contains(command), "{command}: {line}");
    }
    // As in Redis, MONITOR shows the script first, and then each of its commands with the database that the script has
    // selected.
    let script = "eval \"redis.call('select',2) redis.call('set','it','1') return redis.pcall('nothing')\" 0";
    client
        .send(&format!(
            "{script}\r\nget k\r\nmulti\r\neval \"return redis.call('get','k')\" 0\r\nexec\r\n"
        ))
        .await;
    for _ in 0..5 {
        client.read().await.unwrap();
    }
    for command in [
        "] \"eval\" \"redis.call('select',2)",
        "[2 lua] \"select\" \"2\"",
        "[2 lua] \"set\" \"it\" \"1\"",
        "] \"get\" \"k\"",
        "] \"multi\"",
        "] \"eval\"",
        "[0 lua] \"get\" \"k\"",
        "] \"exec\"",
    ] {
        let line = monitor.read().await.unwrap();
        assert!(line.contains(command), "{command}: {line}");
    }
    client.call("config set slowlog-log-slower-than 0").await;
    client.send("ping\r\nmulti\r\nset slow 1\r\nexec\r\nauth x y\r\nhello 2\r\n").await;
    for _ in 0..6 {
        client.read().await.unwrap();
    }
    let words = " x".repeat(40);
    client.call(&format!("rpush many{words}")).await;
    client.call("config set slowlog-log-slower-than 10000").await;
    let mut line = monitor.read().await.unwrap();
    while !line.contains("\"rpush\"") {
        assert!(!line.contains("\"config\""), "administrative commands are not shown: {line}");
        line = monitor.read().await.unwrap();
    }
    let slow = client.call("slowlog get").await;
    let cut = format!(" rpush many{} ... (11 more arguments) ", &words[..2 * 29]);
    assert!(slow.contains(&cut), "{slow}");
    assert!(slow.contains(" set slow 1 ") && slow.contains(" ping "), "{slow}");
    // Logins are left out of the slow log. Checking a password is always slow, so they would displace all other
    // commands.
    assert!(!slow.contains(" auth ") && !slow.contains(" hello "), "{slow}");
}

/// Regression: the slow log showed a whole transaction as one entry. It also showed only the first command of a
/// pipeline, and none of the commands that scripts called.
async fn slowlog_shows_every_command(client: &mut Redis) {
    client.call("config set slowlog-log-slower-than 0").await;
    client.call("slowlog reset").await;
    let script = "eval \"redis.pcall('get') return redis.call('incr','s')\" 0";
    client.send(&format!("get a\r\nset b 1\r\n{script}\r\n")).await;
    client.send(&format!("multi\r\nget c\r\nping\r\n{script}\r\nexec\r\n")).await;
    client.send("multi\r\nmget d e\r\nget f\r\nexec\r\n").await;
    for _ in 0..12 {
        client.read().await.unwrap();
    }
    client.call("config set slowlog-log-slower-than -1").await;
    client.call(script).await;
    let slow = client.call("slowlog get -1").await;
    let commands =
        ["get a", "set b 1", "incr s", "eval", "multi", "get c", "ping", "incr s", "eval"];
    let commands = commands.into_iter().chain(["multi", "mget d e", "get f"]);
    let mut rest = &slow[..];
    for command in commands.rev() {
        let found = rest.split_once(&format!(" {command} "));
        rest = found.unwrap_or_else(|| panic!("{command}: {slow}")).1;
    }
    assert!(!slow.contains("exec") && !slow.contains(" get  "), "{slow}");
    // Regression: each entry kept a full copy of the client's name, however long the name was.
    client.call("config set slowlog-log-slower-than 0").await;
    client.call(&format!("client setname {}", "x".repeat(10_000))).await;
    assert!(client.call("slowlog get 1").await.len() < 2000);
    client.call("client setname \"\"").await;
    // Regression: `slowlog-max-len` had no effect.
    for len in [200, 3, 0, 128] {
        client.call(&format!("config set slowlog-max-len {len}")).await;
        for _ in 0..=len {
            client.call("ping").await;
        }
        assert_eq!(client.call("slowlog len").await, format!(":{len}"));
    }
    assert!(client.call("config set slowlog-max-len -1").await.contains("must be between 0 and"));
    client.call("config set slowlog-log-slower-than 10000").await;
}

/// Regression: CLIENT LIST, INFO and errors named the command without its subcommand.
async fn subcommands_are_named(member: &Server, client: &mut Redis) {
    let list = client.call("client list").await;
    assert!(list.contains(" cmd=client|list "), "{list}");
    client.call("config resetstat").await;
    client.call("object encoding nothing").await;
    client.call("object encoding").await;
    client.call("eval \"return redis.call('object','encoding','nothing')\" 0").await;
    client.send("multi\r\nobject encoding nothing\r\nexec\r\n").await;
    for _ in 0..3 {
        client.read().await.unwrap();
    }
    let info = client.call("info commandstats").await;
    let line = info.lines().find(|line| line.starts_with("cmdstat_object|encoding:calls=3,"));
    assert!(line.is_some_and(|line| line.contains(",rejected_calls=1,")), "{info}");
    let histogram = client.call("latency histogram object").await;
    assert!(histogram.starts_with("object|encoding calls :2 "), "{histogram}");
    assert_eq!(client.call("latency histogram Object|Encoding").await, histogram);
    let mut subscriber = Redis::to(member).await;
    subscriber.call("subscribe news").await;
    let refusal = subscriber.call("config get save").await;
    assert!(refusal.starts_with("-ERR Can't execute 'config|get': only "), "{refusal}");
}

async fn info_has_what_tools_read(client: &mut Redis) {
    client.call("config resetstat").await;
    client.call("set there 1").await;
    client.call("get there").await;
    client.call("get nowhere").await;
    client.call("lpush there x").await;
    client.call("eval \"return redis.call('strlen','there')\" 0").await;
    let info = client.call("info all").await;
    let field = |name: &str| {
        let found = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        found.unwrap_or_else(|| panic!("{name} in {info}")).trim().to_owned()
    };
    assert_eq!((field("keyspace_hits"), field("keyspace_misses")), ("1".into(), "1".into()));
    for name in [
        "used_memory_rss",
        "used_memory_peak",
        "total_system_memory",
        "used_cpu_user",
        "total_net_input_bytes",
        "total_net_output_bytes",
        "rdb_last_save_time",
    ] {
        assert!(field(name).parse::<f64>().unwrap() > 0.0, "{name}");
    }
    let others = ["uptime_in_seconds", "uptime_in_days", "instantaneous_ops_per_sec"];
    let more = ["mem_fragmentation_ratio", "total_blocking_keys", "lazyfreed_objects"];
    for name in others.iter().chain(&more) {
        field(name).parse::<f64>().unwrap();
    }
    let percent = field("used_memory_peak_perc");
    percent.strip_suffix('%').expect("it is a percentage").parse::<f64>().unwrap();
    assert!(field("cmdstat_get").starts_with("calls=2,usec="), "{info}");
    assert!(field("cmdstat_lpush").ends_with("failed_calls=1"), "{info}");
    assert_eq!(field("errorstat_WRONGTYPE"), "count=1");
    // Regression: the commands of scripts were left out.
    assert!(field("cmdstat_strlen").starts_with("calls=1,"), "{info}");
    let histogram = client.call("latency histogram get").await;
    assert!(histogram.starts_with("get calls :2 histogram_usec :"), "{histogram}");
    let doctor = client.call("latency doctor").await;
    assert!(doctor.starts_with("Latency events are not recorded"), "{doctor}");
    assert_eq!(client.call("command getkeys eval script 0").await, "");
    let refusal = "-ERR Invalid arguments specified for command";
    assert_eq!(client.call("command getkeys zunion 0 x").await, refusal);
}

/// Regression: the `keymiss` event was never published.
async fn misses_are_published(member: &Server, client: &mut Redis) {
    client.call("config set notify-keyspace-events Em").await;
    let mut listener = Redis::to(member).await;
    listener.call("subscribe __keyevent@0__:keymiss").await;
    client.call("get nowhere").await;
    assert_eq!(listener.read().await.unwrap(), "message __keyevent@0__:keymiss nowhere");
    client.call("config set notify-keyspace-events ''").await;
}

/// The master's address, as reported by the sentinel command.
async fn master(client: &mut Redis) -> String {
    client.call("sentinel get-master-addr-by-name mymaster").await.replace(' ', ":")
}

#[tokio::test]
async fn clients_of_sentinel_find_a_live_member() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    let old = address(&cluster.members[leader]).await;
    let mut client = Redis::to(&cluster.members[other]).await;
    let mut listener = Redis::to(&cluster.members[third]).await;
    assert_eq!(listener.call("subscribe +switch-master").await, "subscribe +switch-master :1");
    // Retry: on a busy machine, a member may respond too late to be included in the reply to SENTINEL.
    let deadline = clock::now() + TIMEOUT;
    let mut at_third = Redis::to(&cluster.members[third]).await;
    while master(&mut client).await != old || master(&mut at_third).await != old {
        assert!(clock::now() < deadline, "the leader is the master");
    }
    loop {
        let masters = client.call("sentinel masters").await;
        assert!(masters.starts_with("name mymaster ip 127.0.0.1 port "), "{masters}");
        let sentinels = client.call("sentinel sentinels mymaster").await;
        let count = sentinels.matches(" flags sentinel ").count();
        if masters.contains(" num-other-sentinels 2 ") && count == 2 {
            break;
        }
        assert!(clock::now() < deadline, "{masters} {sentinels}");
    }
    assert!(client.call("role").await.starts_with("master "));
    // Regression: Predis refused the listed replicas, because they report themselves as masters.
    assert_eq!(client.call("sentinel replicas mymaster").await, "");

    cluster.members[leader].kill().await;
    let named = master(&mut client).await;
    assert_ne!(named, old, "a member that is gone is not named");
    assert_eq!(Redis::at(&named).await.unwrap().call("set key value").await, "+OK");
    let output =
        tokio::time::timeout(TIMEOUT, listener.read()).await.expect("it is published").unwrap();
    let (_, output) = output.split_once("mymaster ").expect("the message has the name");
    let (from, to) = old.split_once(':').expect("an address has a port");
    assert!(output.starts_with(&format!("{from} {to} 127.0.0.1 ")), "{output}");
    let new = output.rsplit(' ').next().unwrap();
    assert!(master(&mut client).await.ends_with(new));
}
