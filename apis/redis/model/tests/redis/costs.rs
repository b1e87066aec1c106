//! Checks that the estimated cost of each command covers its work. A command that returns, writes or removes many
//! elements must never have a cost of zero. Zero-cost commands are assumed to be fast: they are applied on the raft
//! thread, share log entries, and are not refused in transactions. Also checks that the meter notices this work.

use bytes::Bytes;
use quorate_redis::command::{self, Run};
use quorate_redis::cost::TimeEstimate;
use quorate_redis::reply::Reply;
use quorate_redis::{Keyspace, KeyspaceLimits};

use crate::entry::{AMPLE, BeginEntry as _};

/// The number of elements of each collection.
const ELEMENTS: usize = 4000;

/// A command that touches more elements or records than this must have a nonzero cost.
const FREE_MAX: usize = 1000;

/// For each command on keys, the most expensive call that is possible with a few arguments. `$sha` is the checksum of a
/// stored script, and `$dump` is a dumped list. The keys `text`, `list`, `set`, `hash`, `sorted` and `stream` are
/// large.
const WIDEST: &str = "
    append text x
    bitcount text
    bitfield text set u8 0 1
    bitfield_ro text get u8 0
    bitop or to text text
    bitpos text 1
    blmove list list left right 0
    blmpop 0 1 list left count 4000
    blpop list 0
    brpop list 0
    brpoplpush list list 0
    bzmpop 0 1 sorted min count 4000
    bzpopmax sorted 0
    bzpopmin sorted 0
    config set timeout 7
    copy set to replace
    dbsize
    decr number
    decrby number 1
    del set
    delex text ifne x
    delifeq text x
    digest text
    dump set
    eval return(1) 0
    eval_ro return(1) 0
    evalsha $sha 0
    evalsha_ro $sha 0
    exists set
    expire set 1000
    expireat set 99999999999
    expiretime set
    geoadd sorted 1 1 m1
    geodist sorted m1 m2
    geohash sorted m1
    geopos sorted m1
    georadius sorted 0 0 99999 km
    georadius_ro sorted 0 0 99999 km
    georadiusbymember sorted m1 99999 km
    georadiusbymember_ro sorted m1 99999 km
    geosearch sorted fromlonlat 0 0 byradius 99999 km
    geosearchstore to sorted fromlonlat 0 0 byradius 99999 km
    get text
    getbit text 7
    getdel text
    getex text ex 1000
    getrange text 0 -1
    getset text x
    hdel hash m1
    hexists hash m1
    hexpire hash 1000 fields 1 m1
    hexpireat hash 9999999999 fields 1 m1
    hexpiretime hash fields 1 m1
    hget hash m1
    hgetall hash
    hgetdel hash fields 1 m1
    hgetex hash ex 1000 fields 1 m1
    hincrby hash new 1
    hincrbyfloat hash new 1
    hkeys hash
    hlen hash
    hmget hash m1
    hmset hash m1 x
    hpersist hash fields 1 m1
    hpexpire hash 1000 fields 1 m1
    hpexpireat hash 9999999999 fields 1 m1
    hpexpiretime hash fields 1 m1
    hpttl hash fields 1 m1
    hrandfield hash -4000 withvalues
    hscan hash 0 count 4000
    hset hash m1 x
    hsetex hash ex 1000 fields 1 m1 x
    hsetnx hash m1 x
    hstrlen hash m1
    httl hash fields 1 m1
    hvals hash
    incr number
    incrby number 1
    incrbyfloat number 1
    keys *
    lcs short short
    lindex list 2000
    linsert list before m2000 x
    llen list
    lmove list list left right
    lmpop 1 list left count 4000
    lpop list 4000
    lpos list m1 count 0
    lpush list x
    lpushx list x
    lrange list 0 -1
    lrem list 0 m1
    lset list 2000 x
    ltrim list 1 0
    memory usage set
    mget text
    move set 1
    mset text x
    msetnx new x
    object encoding set
    persist set
    pexpire set 1000
    pexpireat set 99999999999999
    pexpiretime set
    pfadd sketch x
    pfcount sketch
    pfmerge sketch sketch
    psetex text 1000 x
    pttl set
    publish channel x
    randomkey
    rename set to
    renamenx set new
    restore to 0 $dump replace
    rpop list 4000
    rpoplpush list list
    rpush list x
    rpushx list x
    sadd set x
    scan 0 count 4000
    scard set
    script exists $sha
    sdiff set
    sdiffstore to set
    set text x
    setbit text 7 1
    setex text 1000 x
    setnx new x
    setrange text 7 x
    sinter set
    sintercard 1 set
    sinterstore to set
    sismember set m1
    smembers set
    smismember set m1
    smove set to m1
    sort set alpha
    sort_ro set alpha
    spop set 3999
    spublish channel x
    srandmember set -4000
    srem set m1
    sscan set 0 count 4000
    strlen text
    substr text 0 -1
    sunion set
    sunionstore to set
    swapdb 1 2
    touch set
    ttl set
    type set
    unlink set
    xack stream old 1-0
    xadd stream maxlen 0 * a b
    xautoclaim stream old other 0 0 count 4000
    xclaim stream old other 0 1-0
    xdel stream 1-0
    xgroup delconsumer stream old one
    xinfo stream stream full count 0
    xlen stream
    xpending stream old - + 4000
    xrange stream - +
    xread streams stream 0
    xreadgroup group new one streams stream >
    xrevrange stream + -
    xsetid stream 99999999999999-0
    xtrim stream maxlen 0
    zadd sorted 1 x
    zcard sorted
    zcount sorted -inf inf
    zdiff 1 sorted
    zdiffstore to 1 sorted
    zincrby sorted 1 m1
    zinter 1 sorted
    zintercard 1 sorted
    zinterstore to 1 sorted
    zlexcount sorted - +
    zmpop 1 sorted min count 4000
    zmscore sorted m1
    zpopmax sorted 4000
    zpopmin sorted 4000
    zrandmember sorted -4000 withscores
    zrange sorted 0 -1
    zrangebylex sorted - +
    zrangebyscore sorted -inf inf
    zrangestore to sorted 0 -1
    zrank sorted m1
    zrem sorted m1
    zremrangebylex sorted - +
    zremrangebyrank sorted 0 -1
    zremrangebyscore sorted -inf inf
    zrevrange sorted 0 -1
    zrevrangebylex sorted + -
    zrevrangebyscore sorted inf -inf
    zrevrank sorted m1
    zscan sorted 0 count 4000
    zscore sorted m1
    zunion 1 sorted
    zunionstore to 1 sorted
    flushdb
    flushall";

fn words(line: &str) -> Vec<Bytes> {
    line.split_whitespace().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

struct Database {
    space: Keyspace,
    entries: u64,
}

impl Database {
    /// Executes a command as a log entry. Returns its reply and the number of records that it has written or removed.
    fn execute(&mut self, words: &[Bytes]) -> (Reply, usize) {
        self.entries += 1;
        self.space.begin_entry(1000 + self.entries, self.entries, false);
        let reply = self.space.work(0).call(words);
        assert!(!matches!(reply, Reply::Error(_)), "{words:?}: {reply:?}");
        let (journal, _) = self.space.finish();
        (reply, journal.added.len() + journal.removed.len() + journal.orphaned.len())
    }

    /// The calls of [`WIDEST`].
    fn widest_calls(&mut self) -> Vec<Vec<Bytes>> {
        let text = |reply| if let Reply::Bulk(data) = reply { data } else { panic!("{reply:?}") };
        let sha = text(self.execute(&words("script load return(1)")).0);
        let dump = text(self.execute(&words("dump list")).0);
        let replaced = |word: Bytes| match &word[..] {
            b"$sha" => Bytes::copy_from_slice(&sha),
            b"$dump" => Bytes::copy_from_slice(&dump),
            _ => word,
        };
        WIDEST.trim().lines().map(|line| words(line).into_iter().map(replaced).collect()).collect()
    }

    /// Restores the keys that a command uses, because an earlier command may have changed them.
    fn restore_keys(&mut self, words: &[Bytes]) {
        let (spec, _) = command::find(&words[0]).expect("the command exists");
        for key in spec.keys_of(words) {
            let original = Bytes::from([&key[..], b"0"].concat());
            self.execute(&[Bytes::from("copy"), original, key.clone(), Bytes::from("replace")]);
        }
    }

    /// Creates large keys, and a copy of each with `0` appended to its name.
    fn new() -> Database {
        let mut database = Database { space: Keyspace::default(), entries: 0 };
        let all = |pair: &dyn Fn(usize) -> String| (1..=ELEMENTS).map(pair).collect::<String>();
        let names = all(&|number| format!(" m{number}"));
        for line in [
            format!("set text0 {}", "x".repeat(8_000_000)),
            format!("set short0 {}", "x".repeat(2000)),
            format!("rpush list0{names}"),
            format!("sadd set0{names}"),
            format!("hset hash0{}", all(&|number| format!(" m{number} {number}"))),
            format!("zadd sorted0{}", all(&|number| format!(" {number} m{number}"))),
            format!("mset{}", all(&|number| format!(" key{number} x"))),
        ] {
            database.execute(&words(&line));
        }
        for number in 1..=ELEMENTS {
            database.execute(&words(&format!("xadd stream0 {number}-0 a b")));
        }
        for line in [
            "xgroup create stream0 old 0",
            "xreadgroup group old one streams stream0 >",
            "xgroup create stream0 new 0",
        ] {
            database.execute(&words(line));
        }
        for name in ["text", "short", "list", "set", "hash", "sorted", "stream"] {
            database.execute(&words(&format!("copy {name}0 {name}")));
        }
        database
    }
}

fn elements(reply: &Reply) -> usize {
    match reply {
        Reply::Array(all)
        | Reply::Map(all)
        | Reply::Set(all)
        | Reply::Pairs(all)
        | Reply::Named(all) => all.iter().map(elements).sum(),
        Reply::Chunks(chunks) => chunks.len() / 1000,
        _ => 1,
    }
}

#[test]
#[ignore = "slow"]
fn command_with_much_work_is_never_free() {
    let mut database = Database::new();
    let calls = database.widest_calls();
    let mut names: Vec<&[u8]> = calls.iter().map(|words| &words[0][..]).collect();
    names.sort_unstable();
    let specs = command::all().filter(|(spec, _)| !matches!(spec.run, Run::Session));
    let mut all: Vec<&[u8]> = specs.map(|(spec, _)| spec.name.as_bytes()).collect();
    all.sort_unstable();
    let missing: Vec<_> = all.iter().filter(|name| !names.contains(name)).collect();
    assert!(missing.is_empty() && names.len() == all.len(), "WIDEST lacks {missing:?}");

    for words in &calls {
        database.restore_keys(words);
        let cost = database.space.view(0, 2000, 2000, 0).cost(0, words);
        assert!(TimeEstimate::fixed(words).is_none_or(|fixed| fixed == cost), "{words:?}");
        let (reply, records) = database.execute(words);
        let work = elements(&reply) + records;
        assert!(
            work <= FREE_MAX || cost != TimeEstimate::default(),
            "{words:?} is free, but has {work}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn command_with_much_work_is_stopped_by_each_limit() {
    let mut database = Database::new();
    for words in database.widest_calls() {
        database.restore_keys(&words);
        for limits in [
            KeyspaceLimits { steps: 20_000, ..AMPLE },
            KeyspaceLimits { scratch_bytes: 30_000, ..AMPLE },
        ] {
            let space = &mut database.space;
            let before = space.memory_bytes();
            space.begin_entry(1000 + database.entries, 7, false);
            space.set_limits(Some(limits));
            let reply = space.work(0).call(&words);
            let records = space.finish().0.added.len();
            assert!(elements(&reply) + records <= FREE_MAX, "{words:?} within {limits:?}");
            if matches!(reply, Reply::Error(_)) {
                assert_eq!((records, space.memory_bytes()), (0, before), "{words:?}");
            }
        }
    }
}

/// Regression: a consumer's request for its own few pending entries was refused if other consumers had many pending
/// entries.
#[test]
fn pending_entries_of_other_consumers_cost_nothing() {
    let database = Database::new();
    let is_free = |consumer: &str| {
        let words = words(&format!("xreadgroup group old {consumer} streams stream 0"));
        database.space.view(0, 2000, 2000, 0).cost(0, &words) == TimeEstimate::default()
    };
    assert!(is_free("two") && !is_free("one"));
}
