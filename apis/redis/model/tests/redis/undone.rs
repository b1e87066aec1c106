//! A script or a transaction that reaches a limit has no effect, and every script gets a unique time.
#![expect(clippy::unwrap_used, reason = "it is a test")]

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;
use quorate_data_model::Slot;
use quorate_redis::reply::{Error, Reply};
use quorate_redis::{Garbage, Keyspace, KeyspaceLimits, Loader, Notice, Rules, unique_time_us};

use crate::entry::{AMPLE, BeginEntry as _};

/// A keyspace with its records, as on a member.
#[derive(Default)]
struct Member {
    space: Keyspace,
    disk: BTreeMap<Slot, Vec<u8>>,
    /// The records of the last log entry, including deletion marks.
    added: Vec<(Slot, Vec<u8>)>,
    /// The stored metadata.
    metadata: Vec<u8>,
    entry: u64,
    steps: u64,
}

fn words(text: &[&str]) -> Vec<Bytes> {
    text.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

impl Member {
    fn new(steps: u64) -> Member {
        let mut member = Member { steps, ..Member::default() };
        member.space.set_script_steps(steps);
        member.call(&words(&["ping"]));
        member
    }

    /// Applies a log entry with one command.
    fn call(&mut self, command: &[Bytes]) -> Reply {
        self.begin(false);
        let reply = self.space.work(0).call(command);
        self.finish();
        reply
    }

    fn begin(&mut self, keeps_removed: bool) {
        self.entry += 1;
        self.space.begin_entry(1000 + self.entry / 3, 7, keeps_removed);
    }

    /// Executes a transaction in the current log entry.
    fn transaction(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<Reply>, Error> {
        self.space.begin_transaction(commands.iter().map(Vec::as_slice))?;
        let mut replies = Vec::new();
        for command in commands {
            if !self.space.is_transaction_refused() {
                replies.push(self.space.work(0).call(command));
            }
        }
        self.space.end_transaction().map(|()| replies)
    }

    /// Finishes a log entry, and returns all its effects.
    fn finish(&mut self) -> impl PartialEq + use<> {
        let (journal, notices) = self.space.finish();
        self.disk.extend(journal.added.clone());
        self.added.clone_from(&journal.added);
        let garbage = self.space.take_garbage().into_iter().flat_map(Garbage::records);
        // Sort the records, because the short strings of a flushed database are listed in the order of its hash
        // buckets.
        let mut removed: Vec<_> = journal.orphaned.into_iter().chain(garbage).collect();
        removed.sort_unstable();
        removed.extend(journal.removed);
        for (slot, _) in &removed {
            self.disk.remove(slot);
        }
        self.metadata = self.space.encoded_metadata();
        let keys: Vec<_> = (0..2).map(|number| self.space.keys(number)).collect();
        (
            journal.added,
            removed,
            notices,
            self.metadata.clone(),
            [self.space.bytes() as u64, self.space.memory_bytes()],
            keys,
        )
    }

    /// Loads the keyspace from its records, as a restart does.
    fn load(&mut self) {
        let rules = self.space.rules();
        self.space = Loader::load(&self.metadata, &self.disk).unwrap().0;
        self.space.set_rules(rules);
        self.space.set_script_steps(self.steps);
    }
}

fn eval(script: &str) -> Vec<Bytes> {
    words(&["eval", script, "0"])
}

fn error(reply: &Reply) -> &str {
    match reply {
        Reply::Error(Error(text)) => text,
        other => panic!("{other:?}"),
    }
}

#[test]
fn script_that_reaches_a_limit_is_undone_completely() {
    const WRITES: &str = "redis.call('rpush', 'active', redis.call('lpop', 'waiting'))";
    let mut member = Member::new(500_000);
    member.call(&words(&["rpush", "waiting", "job"]));
    for (end, message) in [
        ("while true do end", "ERR the script takes too many steps"),
        (
            "while true do pcall(function() while true do end end) end",
            "ERR the script takes too many",
        ),
        ("while true do redis.call('incr', 'n') end", "ERR the script takes too many steps"),
        ("local s = 'x' while true do s = s .. s end", "ERR the script needs too much memory"),
        (
            "pcall(function() local s = 'x' while true do s = s .. s end end) return 'caught'",
            "ERR the script needs too much memory",
        ),
    ] {
        // Allow more steps when testing the memory limit, because the script needs them to fill the memory.
        member.space.set_script_steps(if message.contains("memory") {
            100_000_000
        } else {
            500_000
        });
        let reply = member.call(&eval(&format!("{WRITES} {end}")));
        assert!(error(&reply).starts_with(message), "{end}: {reply:?}");
        let lists = ["waiting", "active"].map(|list| member.call(&words(&["llen", list])));
        assert_eq!(lists, [Reply::Integer(1), Reply::Integer(0)], "{end}");
    }
    // If the script itself raises an error, its writes are kept, as in Redis.
    member.call(&eval(&format!("{WRITES} error('failed')")));
    assert_eq!(member.call(&words(&["llen", "active"])), Reply::Integer(1));
}

#[test]
fn script_that_exceeds_the_memory_limit_is_undone() {
    let mut member = Member::new(100_000_000);
    member.call(&words(&["config", "set", "maxmemory", "100kb"]));
    let script = "for i = 1, 1e4 do redis.call('set', i, string.rep('x', 1000)) end";
    let reply = member.call(&eval(script));
    assert!(error(&reply).starts_with("OOM"), "{reply:?}");
    assert_eq!(member.call(&words(&["dbsize"])), Reply::Integer(0));
}

/// Regression: a script that moved a job while memory was full lost the job.
#[test]
fn full_memory_refuses_only_the_first_write_of_a_script() {
    let mut member = Member::new(100_000_000);
    member.call(&words(&["rpush", "waiting", "job"]));
    member.call(&words(&["set", "fill", &"x".repeat(200_000)]));
    member.call(&words(&["config", "set", "maxmemory", "100kb"]));
    let reply = member.call(&eval("redis.call('rpush', 'active', 'job')"));
    assert!(error(&reply).starts_with("OOM"), "{reply:?}");
    let moves = "return redis.call('rpush', 'active', redis.call('lpop', 'waiting'))";
    assert_eq!(member.call(&eval(moves)), Reply::Integer(1));
    let grows = "redis.call('lpop', 'active') redis.call('set', 'more', string.rep('x', 20000)) \
                 redis.call('set', 'last', 'x')";
    let reply = member.call(&eval(grows));
    assert!(error(&reply).starts_with("OOM the script needs more than"), "{reply:?}");
    assert_eq!(member.call(&words(&["exists", "active", "more"])), Reply::Integer(1));
}

/// Commands for the random test. `K` stands for the number of a key, `N` for a number below 600, `D` for a digit and
/// `T` for text of any length. What follows `*` is repeated up to 300 times, and `#` is the number of repetitions.
const SHAPES: &str = "
    set sK T | set sK N px N | append sK T | setrange sK N0D T | setbit sK N00D 1 | getdel sK | incr nK
    | mset * kN N | del * kN | get sK | pfadd pK N | randomkey | scan 0 count 50 | ttl sK
    | sadd mK * N | srem mK * N | sadd mK N | spop mK | spop mK N | smove mK mK N | srandmember mK 3
    | sunionstore mK mK mK | smembers mK | hset hK * fN N | hdel hK * fN | hset hK fN T | hgetall hK
    | hsetex hK px N fields 1 fN T | hpexpire hK D fields 2 fN fN | hpersist hK fields 1 fN | hlen hK
    | hsetex hK px D fields # * fN N | hgetex hK px N fields # * fN | hgetdel hK fields # * fN
    | zadd zK * N mN | zrem zK * mN | zincrby zK N mN | zpopmin zK D | zremrangebyscore zK N N
    | zrange zK 0 -1 withscores | zrank zK mN | zrangestore zK zK D N
    | rpush lK * D | lpush lK * D | rpush lK T | lpop lK | rpop lK N | lrem lK D D | lset lK N T
    | ltrim lK D N | linsert lK before D N | lmove lK lK left right | lrange lK 0 -1 | sort mK store lK
    | xadd xK 0-* f T | xadd xK maxlen N 0-* f N | xdel xK * 0-N | xtrim xK maxlen N
    | xgroup create xK gK 0 mkstream | xgroup destroy xK gK | xgroup setid xK gK 0
    | xgroup delconsumer xK gK cK | xgroup createconsumer xK gK cN
    | xreadgroup group gK cK count N streams xK > | xack xK gK * 0-N | xclaim xK gK cK 0 * 0-N
    | xautoclaim xK gK cK 0 0 | xinfo stream xK full count 0 | xpending xK gK - + 999 cK
    | del ?K | rename ?K ?K | copy ?K ?K replace | pexpire ?K N | persist ?K | move ?K 1
    | publish channel N";

/// Commands that can leave a database nearly empty. The test therefore picks them rarely.
const RARE_SHAPES: &str = "flushdb | flushall | swapdb 0 1";

fn random_commands(random: &mut Rng) -> Vec<Vec<Bytes>> {
    // Often focus on one type, so that commands hit the same key more often.
    let kind = random.choice(['s', 'm', 'h', 'z', 'l', 'x']).unwrap();
    let is_focused = random.bool();
    let mut commands = Vec::new();
    for _ in 0..random.usize(1..12) {
        let shapes = if random.u8(..) < 3 { RARE_SHAPES } else { SHAPES }.split('|');
        let fits = |it: &&str| !is_focused || it.contains(&format!("{kind}K")) || !it.contains('K');
        let shapes: Vec<_> = shapes.filter(fits).collect();
        let shape = random.choice(shapes).unwrap().trim();
        let (once, repeated) =
            shape.split_once('*').filter(|_| shape.contains(" * ")).unwrap_or((shape, ""));
        // Repeat some insertions, because rows and buckets are split only after many insertions.
        let is_repeated =
            (shape.starts_with("linsert") || shape.starts_with("xadd")) && random.u8(..4) == 0;
        let repeats = random.usize(1..300);
        let shape = once.replace('#', &repeats.to_string()) + &repeated.repeat(repeats);
        let mut line = String::new();
        for letter in shape.chars() {
            match letter {
                'K' => line.push(if random.u8(..4) == 0 { '1' } else { '0' }),
                'N' => line += &random.u16(..600).to_string(),
                'D' => line.push(random.digit(10)),
                'T' => line += &"x".repeat([1, 9, 60, 1100, 5000, 17_000][random.usize(..6)]),
                '?' => line.push(kind),
                letter => line.push(letter),
            }
        }
        let command = words(&line.split_whitespace().collect::<Vec<_>>());
        let times = if is_repeated && line.len() < 100 { 200 } else { 1 };
        commands.extend(std::iter::repeat_n(command, times));
    }
    commands
}

/// A script that executes `commands`, and then reaches its memory limit if `is_undone` is set.
fn script_of(commands: &[Vec<Bytes>], is_undone: bool) -> Vec<Bytes> {
    const CALLS: &str = "local at, all = 1, {redis.call('time')} while ARGV[at] do \
        all[#all + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) at = at + ARGV[at] + 1 end";
    let end =
        if is_undone { "redis.call('incr', 'n') string.rep('x', 2^30)" } else { "return all" };
    let mut script = eval(&format!("{CALLS} {end}"));
    for command in commands {
        script.push(command.len().to_string().into());
        script.extend(command.iter().cloned());
    }
    script
}

/// Returns a list of random commands and scripts, and a copy of that list without the scripts that will be undone.
fn random_sequence(random: &mut Rng) -> [Vec<Vec<Bytes>>; 2] {
    let [mut all, mut kept] = [Vec::new(), Vec::new()];
    for _ in 0..random.usize(1..4) {
        let commands = random_commands(random);
        let start = all.len();
        match random.u8(..3) {
            0 => {
                all.push(script_of(&commands, true));
                continue;
            }
            1 => all.push(script_of(&commands, false)),
            _ => all.extend(commands),
        }
        kept.extend_from_slice(&all[start..]);
    }
    [all, kept]
}

/// Compares two members. The first undoes scripts and transactions, including scripts within transactions. The second
/// uses no transactions, restarts occasionally, and skips the commands that the first undoes. Both members must produce
/// the same replies, events and records.
#[test]
#[ignore = "slow"]
fn undone_scripts_and_transactions_leave_no_trace() {
    let variable = |name| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let seed = variable("QUORATE_SEED").unwrap_or_else(|| fastrand::u64(..));
    eprintln!("seed {seed}");
    let mut random = Rng::with_seed(seed);
    let [mut one, mut other] = [0, 1].map(|_| Member::new(100_000_000));
    let rules = match random.u8(..4) {
        0 => Rules::Level2,
        1 => Rules::Level3,
        _ => Rules::default(),
    };
    for member in [&mut one, &mut other] {
        member.space.set_rules(rules);
        member.call(&words(&["config", "set", "notify-keyspace-events", "KAmn"]));
    }
    let is_undone = |it: &Reply| matches!(it, Reply::Error(text) if text.0.contains("were undone"));
    for entry in 0..400 {
        let keeps_removed = random.u8(..4) == 0;
        one.begin(keeps_removed);
        other.begin(keeps_removed);
        for _ in 0..random.usize(1..4) {
            let [mut all, kept] = random_sequence(&mut random);
            let mut replies = match random.u8(..3) {
                0 => {
                    let overflow = ["incr n", "config set maxmemory 1", "incr n"];
                    all.extend(overflow.map(|line| words(&line.split(' ').collect::<Vec<_>>())));
                    assert_eq!(one.transaction(&all), Err(Error::OUT_OF_MEMORY));
                    continue;
                }
                1 => one.transaction(&all).unwrap(),
                _ => all.iter().map(|command| one.space.work(0).call(command)).collect(),
            };
            replies.retain(|reply| !is_undone(reply));
            let expected: Vec<_> = kept.iter().map(|it| other.space.work(0).call(it)).collect();
            assert!(replies == expected, "the replies of entry {entry} differ");
        }
        assert!(one.finish() == other.finish(), "the effects of entry {entry} differ");
        if random.u8(..30) == 0 {
            other.load();
        }
    }
    one.load();
    assert!(one.disk == other.disk && one.space.bytes() == other.space.bytes());
}

/// Compares three members. The second restarts often, and has to count and refuse like the first. The third has
/// ample limits, and skips what the others refuse.
#[test]
#[ignore = "slow"]
fn commands_that_are_stopped_anywhere_leave_no_trace() {
    let seed =
        std::env::var("QUORATE_SEED").map_or_else(|_| fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("seed {seed}");
    let mut random = Rng::with_seed(seed);
    let mut members = [0; 3].map(|_| Member::new(100_000_000));
    let mut refused = 0;
    for entry in 0..1000 {
        let mut commands = random_commands(&mut random);
        if random.u8(..4) == 0 {
            commands = vec![script_of(&commands, false)];
        }
        let mut any = |bits: u32| {
            let bits = random.u32(bits..bits + 14);
            random.u64(..1 << bits)
        };
        let limits = KeyspaceLimits {
            steps: any(12),
            scratch_bytes: any(12),
            disk_bytes: any(12),
            share_bytes: any(16),
            reserve_bytes: 0,
        };
        members.iter_mut().for_each(|member| member.begin(false));
        let [one, restarted, unlimited] = &mut members;
        let results = [one, restarted].map(|member| {
            member.space.set_limits(Some(limits));
            (member.transaction(&commands), member.space.entry_steps())
        });
        assert!(results[0] == results[1], "the results of entry {entry} differ");
        match &results[0].0 {
            Err(_) => refused += 1,
            // Only the limits of a script can make it fail alone, or keep it from being stored.
            Ok(_) if commands[0][0] == "eval" => {
                unlimited.space.set_limits(Some(limits));
                unlimited.transaction(&commands).unwrap();
            }
            replies => assert!(*replies == unlimited.transaction(&commands), "entry {entry}"),
        }
        let [one, restarted, unlimited] = members.each_mut().map(Member::finish);
        assert!(one == restarted && one == unlimited, "the effects of entry {entry} differ");
        if random.u8(..4) == 0 {
            members[1].load();
        }
    }
    assert!((100..900).contains(&refused), "{refused}");
}

/// The elements of the keys in the tests of bulk removals.
const MANY: usize = 4000;

/// Repeats what follows `*` in `line` for each of `numbers`. `N` stands for the number, and `#` for it with `padding`.
fn with_elements(line: &str, numbers: impl Iterator<Item = usize>, padding: usize) -> Vec<Bytes> {
    let (once, repeated) = line.split_once('*').unwrap_or((line, ""));
    let repeated = numbers.map(|number| {
        repeated.replace('#', &format!("{number:0padding$}")).replace('N', &number.to_string())
    });
    let line = once.to_owned() + &repeated.collect::<String>();
    words(&line.split_whitespace().collect::<Vec<_>>())
}

/// For each type, the command that adds elements to the key `k`, and commands that remove some. `LEFT` and `GONE` stand
/// for their numbers.
const REMOVALS: [(&str, &[&str]); 5] = [
    ("zadd k * N #", &["zremrangebyscore k 1 GONE", "zrem k * #"]),
    ("sadd k * #", &["srem k * #"]),
    ("hset k * N #", &["hdel k * N"]),
    ("rpush k * #", &["ltrim k GONE -1"]),
    ("xadd k * N f #", &["xtrim k maxlen LEFT", "xdel k * N"]),
];

/// Commands in the form of `line` that remove about `percent` of the elements. Named elements are scattered.
fn removals(line: &str, percent: usize, padding: usize) -> Vec<Vec<Bytes>> {
    let gone = MANY * percent / 100;
    let line = line.replace("GONE", &gone.to_string()).replace("LEFT", &(MANY - gone).to_string());
    let numbers: Vec<usize> = (0..gone).map(|at| 1 + at * 1237 % MANY).collect();
    let chunks = numbers.chunks(if line.contains('*') { 50 } else { MANY });
    chunks.map(|numbers| with_elements(&line, numbers.iter().copied(), padding)).collect()
}

fn filled(add: &str, padding: usize) -> Member {
    let mut member = Member::new(100_000_000);
    member.begin(false);
    for number in 1..=MANY {
        member.space.work(0).call(&with_elements(add, [number].into_iter(), padding));
    }
    member.finish();
    member
}

/// Regression: at a full share, a transaction could not remove a tenth of a sorted set.
#[test]
#[ignore = "slow"]
fn removals_need_only_a_small_part_of_the_memory_of_their_key() {
    for ((add, lines), padding) in REMOVALS.into_iter().flat_map(|it| [(it, 8), (it, 1000)]) {
        let full = filled(add, padding);
        let share_bytes = full.space.memory_bytes();
        let limits =
            KeyspaceLimits { scratch_bytes: share_bytes / 4, share_bytes, disk_bytes: 0, ..AMPLE };
        for (line, percent) in lines.iter().flat_map(|line| [10, 60, 90, 100].map(|it| (line, it)))
        {
            let remove = |rules| {
                let mut member = Member {
                    disk: full.disk.clone(),
                    metadata: full.metadata.clone(),
                    ..Member::default()
                };
                member.space.set_rules(rules);
                member.load();
                member.begin(false);
                member.space.set_limits(Some(limits));
                member
                    .transaction(&removals(line, percent, padding))
                    .map(|_| member.space.memory_bytes())
            };
            let left = remove(Rules::Level5);
            assert!(
                left.is_ok_and(|left| left < share_bytes),
                "{line}: {percent} % of {padding} bytes"
            );
            assert!(percent > 10 || !line.starts_with("zrem") || remove(Rules::Level4).is_err());
        }
    }
}

/// Compares three members that mix bulk removals with insertions. The first also undoes some. The second restarts after
/// each entry, also with outdated records. The third writes no tombstones for buckets.
#[test]
#[ignore = "slow"]
fn bulk_removals_are_undone_and_loaded_exactly() {
    let seed =
        std::env::var("QUORATE_SEED").map_or_else(|_| fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("seed {seed}");
    let mut random = Rng::with_seed(seed);
    for (add, lines) in REMOVALS {
        let mut members = [0; 3].map(|_| filled(add, 40));
        members[2].space.set_rules(Rules::Level4);
        let mut all_records = members[1].disk.clone();
        for percent in [5, 20, 20, 60, 80, 95, 100] {
            let mut mixed = |percent| {
                let mut commands = removals(random.choice(lines).unwrap(), percent, 40);
                for _ in 0..3 {
                    let numbers = (random.usize(1..MANY)..).take(1 << random.u8(..10));
                    commands
                        .insert(random.usize(..=commands.len()), with_elements(add, numbers, 40));
                }
                commands
            };
            let undone = mixed(98);
            let kept = mixed(percent);
            let mut all = kept.clone();
            all.insert(random.usize(..=kept.len()), script_of(&undone, true));
            for (member, commands) in members.iter_mut().zip([&all, &kept, &kept]) {
                member.begin(true);
                member.transaction(commands).unwrap();
            }
            let [one, restarted, _] = members.each_mut().map(Member::finish);
            assert!(one == restarted, "{add}: {percent} %");
            all_records.extend(members[1].added.clone());
            let (space, outdated) = Loader::load(&members[1].metadata, &all_records).unwrap();
            assert_eq!(all_records.len() - outdated.len(), members[1].disk.len());
            assert_eq!(space.memory_bytes(), members[0].space.memory_bytes());
            members[1].load();
            let dumps = members.each_mut().map(|member| member.call(&words(&["dump", "k"])));
            assert!(dumps[0] == dumps[1] && dumps[0] == dumps[2], "{add}: {percent} %");
        }
    }
}

/// The key versions that an undone script assigned are used again for later changes. WATCH must not mistake the undone
/// changes for those later changes.
#[test]
fn undone_removal_does_not_disturb_watch() {
    let mut member = Member::new(100_000);
    let script = "while true do redis.call('set', 'k', 1) redis.call('del', 'k') end";
    assert!(error(&member.call(&eval(script))).contains("undone"));
    let view = member.space.view(0, 2000, 2000, 0);
    assert!(!view.has_existed_since(b"k", view.newest()));
}

#[test]
fn undone_flush_does_not_drop_the_caches_of_clients() {
    let mut member = Member::new(100_000_000);
    member.space.view(0, 0, 0, 0).record_accesses();
    let undone = script_of(&[words(&["flushdb"])], true);
    let mut last_notice = |first: &[&str]| {
        member.begin(false);
        member.transaction(&[words(first), undone.clone(), words(&["incr", "b"])]).unwrap();
        member.space.finish().1.pop().unwrap()
    };
    let Notice::Accesses(accesses) = last_notice(&["incr", "a"]) else { panic!("all changed") };
    assert!(accesses.iter().map(|access| &access.key[..]).eq([b"a", b"b"]));
    assert_eq!(last_notice(&["flushdb"]), Notice::AllChanged);
}

#[test]
fn expiry_times_do_not_follow_the_jitter_of_the_time_of_day() {
    for (rules, expected) in [(Rules::Level4, 9_000_001), (Rules::Level5, 9_000_000)] {
        let mut space = Keyspace::default();
        space.set_rules(rules);
        space.begin_entry(1000, 7, false);
        let mut call = |unix_ms, line: &str| {
            space.set_time_of_day(unix_ms, u64::MAX);
            space.work(0).call(&words(&line.split(' ').collect::<Vec<_>>()))
        };
        call(5_000_000, "hsetex k pxat 9000000 fields 1 f v");
        call(5_000_000, "pexpireat k 9000000");
        assert_eq!(call(5_000_001, "pexpiretime k"), Reply::Integer(expected));
        assert_eq!(
            call(5_000_001, "hpexpiretime k fields 1 f"),
            Reply::Array(vec![Reply::Integer(expected)])
        );
    }
}

/// Regression: each script of a transaction got the full step limit, so one log entry could take hours.
#[test]
fn transaction_has_the_steps_of_one_script() {
    let mut member = Member::new(5_000_000);
    let incr = words(&["incr", "n"]);
    let endless = eval("redis.call('incr', 'n') while true do end");
    let long = eval("for i = 1, 2e6 do end return redis.call('incr', 'n')");
    let too_long = Err(Error::new("ERR the transaction takes too many steps"));
    let mut run = |rules, commands: &[Vec<Bytes>]| {
        member.space.set_rules(rules);
        member.begin(false);
        let replies = member.transaction(commands);
        member.finish();
        replies
    };
    let latest = Rules::default();
    let replies = run(latest, &[incr.clone(), endless.clone(), long.clone()]).unwrap();
    assert_eq!(replies[2], Reply::Integer(2), "only the endless script is undone");
    assert_eq!(run(latest, &[incr, endless.clone(), endless]), too_long);
    assert_eq!(run(latest, &vec![long.clone(); 5]), too_long);
    // Each of these scripts ends before the first periodic check of its budget, but its steps must still count.
    assert_eq!(run(latest, &vec![eval("string.rep('x', 5e5)"); 1000]), too_long);
    assert_eq!(run(Rules::Level2, &vec![long; 5]).unwrap()[4], Reply::Integer(7));
}

/// Regression test: after the clock of a member had been an hour ahead, TIME stood still for an hour.
#[test]
fn unique_times_follow_corrections_of_the_clock() {
    const HOUR_US: u64 = 3_600_000_000;
    assert_eq!(unique_time_us(HOUR_US, HOUR_US), HOUR_US + 1);
    assert_eq!(unique_time_us(HOUR_US, HOUR_US + 500), HOUR_US + 501);
    assert_eq!(unique_time_us(HOUR_US, 2 * HOUR_US), HOUR_US);
    assert_eq!(unique_time_us(2 * HOUR_US, HOUR_US), 2 * HOUR_US);
}

#[test]
fn every_script_gets_a_different_time() {
    let mut member = Member::new(1_000_000);
    let script = "local t = {} for i = 1, 3 do local now = redis.call('time') \
                  t[i] = now[1] * 1e6 + now[2] end return t";
    let mut times = Vec::new();
    for _ in 0..20 {
        let Reply::Array(replies) = member.call(&eval(script)) else { panic!("three times") };
        times.extend(replies.into_iter().map(|it| match it {
            Reply::Integer(now_us) => now_us,
            other => panic!("{other:?}"),
        }));
        if times.len() == 30 {
            member.load();
        }
    }
    assert!(times.is_sorted_by(|one, next| one < next), "{times:?}");
    assert!(times[0] >= 1_000_000 && times[59] < 1_010_000, "{times:?}");
    // In release 0.2.0, the time has only millisecond precision.
    member.space.set_rules(Rules::Level1);
    let Reply::Array(replies) = member.call(&eval(script)) else { panic!("three times") };
    assert_eq!(replies[0], replies[2]);
}

/// Regression: the error text contained the source location of our own code, so it differed from the text that members
/// running 0.2.0 stored.
#[test]
fn caught_errors_have_the_same_text_as_in_0_2_0() {
    let mut member = Member::new(1_000_000);
    member.space.set_rules(Rules::Level1);
    let script = "local _, e = pcall(cjson.decode, '{bad') return tostring(e)";
    let Reply::Bulk(text) = member.call(&words(&["eval", script, "0"])) else { panic!("a text") };
    let expected = "runtime error: Expected value but found invalid token at character 2\nstack traceback:\n\t[C]: in \
        function 'cjson.decode'\n\t[C]: in upvalue 'try'\n\tredis/src/script/mod.rs:53:37: in function 'pcall'\n\t\
        user_script:1: in main chunk\n\t[C]: in ?\n";
    assert_eq!(str::from_utf8(&text).unwrap(), expected);
}
