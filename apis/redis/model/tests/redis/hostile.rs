//! Scripts that would run forever or use all memory are aborted at the same step on every member.

use std::process::Command;

use bytes::Bytes;
use quorate_redis::reply::{Error, Reply};
use quorate_redis::{Keyspace, Rules};

use crate::entry::BeginEntry as _;

const SCRIPTS: [&str; 29] = [
    "local t = {1} for i = 1, 40 do t = {t, t} end return t",
    "local t = {1} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
    "while true do string.rep('', 2^31 - 1) end",
    "local s = string.rep('1', 170000) while true do tonumber(s) end",
    "local s = string.rep('1', 170000) while true do redis.sha1hex(s) end",
    "local s = 'return a' while true do s = s .. ' and a' loadstring(s) end",
    "while true do end",
    "while true do pcall(function() while true do end end) end",
    "local function f() return pcall(f) end while true do f() end",
    "local s = 'x' while true do s = s .. s end",
    "local s = string.rep('x', 1000000) for i = 1, 1e9 do local t = s .. i end",
    "local s = string.rep('x', 2^30)",
    "local t = {} for i = 1, 1e9 do t[i] = i end",
    "return string.find(string.rep('a', 10000), string.rep('a*', 20) .. 'b')",
    "return string.gsub(string.rep('a', 10000), '(.-)(.-)(.-)b', '')",
    "for i = 1, 1e9 do string.gsub('abc', '%w', '%0%0') end",
    "local t = {} for i = 1, 2e5 do t[i] = i end while true do table.insert(t, 1, 1) end",
    "local t = {} for i = 1, 2e5 do t[i] = -i end while true do table.sort(t) end",
    "local t = {} for i = 1, 2e5 do t[i] = '' end while true do table.concat(t) end",
    "while true do redis.call('incr', 'a') end",
    "for i = 1, 1e5 do redis.call('sadd', 's', i) end while true do redis.call('sunion', 's') end",
    "local c = coroutine.wrap(function() while true do end end) c()",
    "while true do loadstring('while true do end')() end",
    "local a, b = string.rep('x', 8e6), string.rep('x', 8e6) .. 'y' while true do local c = a < b end",
    "local a = string.rep('x', 250000) local b = a .. 'y' while true do local c = a < b end",
    "local t = {} t[1] = t return cjson.encode(t)",
    "setmetatable(_G, {}) while true do end",
    "local s = string.rep('9', 8e6) while true do tonumber(s) end",
    "return string.match(string.rep('(', 100000), string.rep('(', 100000))",
];

/// Scripts that do much work in a single instruction or call. Level 1 charges far too few steps for some of them.
const SLOW: [&str; 6] = [
    "local s = string.rep(string.char(0x90), 6e6) return cmsgpack.unpack(string.char(0xdd, 0, 0x5b, 0x8d, 0x80) .. s)",
    "local s = string.rep('9', 8e6) while true do local n = s + 1 end",
    "local a = string.rep('x', 8e6) while true do local b = a .. 'y' end",
    "local function f(...) return select('#', ...) end local t = {} for i = 1, 7000 do t[i] = i end while true do f(unpack(t)) end",
    "local s = string.rep(' ', 8e6) .. '1' while true do cjson.decode(s) end",
    "local s = string.rep('x', 8e6) while true do struct.size(s) end",
];

/// A keyspace with a low step limit for scripts.
fn space(rules: Rules) -> Keyspace {
    let mut space = Keyspace::default();
    space.set_rules(rules);
    if rules >= Rules::Level2 {
        space.set_script_steps(3_000_000);
    }
    space.begin_entry(1000, 7, false);
    space
}

#[test]
#[ignore = "slow"]
fn hostile_scripts_end_identically_on_all_members() {
    let all =
        SCRIPTS.iter().chain(&SLOW).flat_map(|it| [(it, Rules::Level2), (it, Rules::default())]);
    for (script, rules) in all.chain(SCRIPTS.iter().map(|it| (it, Rules::Level1))) {
        let run = || {
            let mut space = space(rules);
            let words = ["eval", script, "0"].map(|word| Bytes::copy_from_slice(word.as_bytes()));
            (space.work(0).call(&words), space.finish().0.added)
        };
        let one = run();
        let other = run();
        assert!(matches!(one.0, Reply::Error(_)), "{script}: {:?}", one.0);
        assert_eq!(one, other, "{script}");
    }
}

/// Regression: the text of statuses, errors and large numbers was copied into replies without a limit.
#[test]
fn text_that_a_reply_repeats_counts_each_time() {
    for table in [
        "{ok = s}",
        "{err = s}",
        "{big_number = s}",
        "{verbatim_string = {string = s, format = 'txt'}}",
        "s",
    ] {
        let reply = |count: usize| {
            let script = format!(
                "local s = string.rep('1', 100000) local one, all = {table}, {{}} \
                 for i = 1, {count} do all[i] = one end return all"
            );
            let mut space = Keyspace::default();
            space.begin_entry(1000, 7, false);
            let words = ["eval", &script, "0"].map(|word| Bytes::copy_from_slice(word.as_bytes()));
            space.work(0).call(&words)
        };
        assert!(matches!(reply(100), Reply::Array(all) if all.len() == 100), "{table}");
        // This reply would take 300 MB.
        let Reply::Error(Error(text)) = reply(3000) else { panic!("{table} has no limit") };
        assert!(text.starts_with("ERR the script needs too much memory"), "{table}: {text}");
    }
}

/// A script that uses tables as keys. An unmodified Lua hashes such keys by address. The moment at which a table grows
/// would then differ between processes.
const BY_IDENTITY: &str = "
    local p, t, long = {}, {}, {}  for i = 1, 8192 do p[i] = {} end
    for i = 1, 1e9 do
      local k = p[math.random(8192)]  if t[k] then t[k] = nil else t[k] = 1 end
      if i % 100 == 0 then long[#long + 1] = {[k] = {}} end
      if i % 10 == 0 then redis.call('set', 'n', i .. tostring(k)) end
    end";

#[test]
fn scripts_end_at_the_same_step_in_every_process() {
    const CHILD: &str = "QUORATE_TEST_CHILD";
    let ended_at = || {
        let mut space = space(Rules::default());
        let mut all = String::new();
        for script in [BY_IDENTITY, &BY_IDENTITY.replace("% 100", "% 1")] {
            let words = ["eval", script, "0"].map(|word| Bytes::copy_from_slice(word.as_bytes()));
            let reply = space.work(0).call(&words);
            all += &format!("{reply:?} {:?}\n", space.view(0, 1000, 1000, 0).script_stats());
        }
        all
    };
    if let Ok(path) = std::env::var(CHILD) {
        return std::fs::write(path, ended_at()).expect("the directory is there");
    }
    let directory = std::env::temp_dir();
    let own = ended_at();
    let name = "hostile::scripts_end_at_the_same_step_in_every_process";
    assert!(own.contains("too many steps") && own.contains("calls"), "{own}");
    for number in 0..3 {
        let path = directory.join(format!("quorate-hostile-{}-{number}", std::process::id()));
        let test = std::env::current_exe().expect("the test runs");
        let status = Command::new(test).args(["--exact", name]).env(CHILD, &path).output();
        assert!(status.expect("a test can be started").status.success());
        assert_eq!(std::fs::read_to_string(&path).expect("the child wrote it"), own);
        std::fs::remove_file(path).expect("it was there");
    }
}

#[test]
fn memory_addresses_are_not_observable() {
    const SCRIPTS: [&str; 6] = [
        "return tostring(setmetatable({}, {}))",
        "getmetatable = rawget return tostring({}) .. tostring(type)",
        "return tostring(select(2, pcall(function() return _G[{}] end)))",
        "return tostring(select(2, pcall(string.gsub, 'a', 'a', function() error({}) end)))",
        "local n = pairs({}) return tostring(select(2, pcall(n, {[{}] = 1, [{}] = 2})))",
        "local t, all = {}, {} for i = 1, 20 do local k = {} t[k] = 1 t[k] = nil t['k' .. i] = i end \
         for k in pairs(t) do all[#all + 1] = k end return table.concat(all)",
    ];
    let all_rules = [Rules::Level1, Rules::Level2, Rules::default()];
    for (script, rules) in SCRIPTS.iter().flat_map(|it| all_rules.map(|rules| (it, rules))) {
        let run = || {
            let mut space = space(rules);
            let words = ["eval", script, "0"].map(|word| Bytes::copy_from_slice(word.as_bytes()));
            let reply = space.work(0).call(&words);
            format!("{reply:?}")
        };
        let one = run();
        assert!(!one.contains("0x") && !one.contains("Error"), "{script}: {one}");
        assert_eq!(one, run(), "{script}");
    }
}

/// Executes a command, in a new entry if it is deferred. Returns its error text, or an empty string if it succeeds.
fn error_of(space: &mut Keyspace, words: &[&str]) -> String {
    let words: Vec<_> = words.iter().map(|it| Bytes::copy_from_slice(it.as_bytes())).collect();
    let mut reply = space.work(0).call(&words);
    if space.take_deferral() {
        drop(space.finish());
        space.begin_entry(1000, 7, false);
        reply = space.work(0).call(&words);
    }
    match reply {
        Reply::Error(Error(text)) => text.to_string(),
        _ => String::new(),
    }
}

/// Regression: matching took time proportional to the length of the pattern times the length of the names, and this
/// time was not charged.
#[test]
#[ignore = "slow"]
fn matching_patterns_is_bounded() {
    let mut space = space(Rules::default());
    let mut call = |words: &[&str]| error_of(&mut space, words);
    let name = "a".repeat(1 << 20);
    assert_eq!(call(&["set", &name, "1"]) + &call(&["sadd", "set", &name]), "");
    assert_eq!(call(&["keys", "*b"]), "");
    let class = format!("*[{}]", "b-c".repeat(1 << 18));
    for words in [&["keys", &class][..], &["sscan", "set", "0", "match", &class]] {
        assert_eq!(call(words), "ERR matching the pattern takes too many steps");
    }
    let error = call(&["eval", "for i = 1, 1e4 do redis.pcall('keys', '*b') end", "0"]);
    assert!(error.contains("the script takes too many steps"), "{error}");
}

/// Regression: SORT copied a long value for each element, and XREADGROUP copied the consumer's name for each stream.
#[test]
fn repeated_lookups_are_bounded() {
    const TOO_MANY: &str = "ERR the command looks up too many bytes";
    let mut space = space(Rules::default());
    let mut call = |words: &[&str]| error_of(&mut space, words);
    let long = "1".repeat(1 << 20);
    assert_eq!(call(&[&["rpush", "list"][..], &["x"; 10_000]].concat()), "");
    assert_eq!(call(&["hset", "of:x", "long", &long]), "");
    assert_eq!(call(&["sort", "list", "alpha", "limit", "0", "100", "get", "of:*->long"]), "");
    assert_eq!(call(&["sort", "list", "alpha", "get", "of:*->long"]), TOO_MANY);
    assert_eq!(call(&["sort", "list", "alpha", "by", "of:*->long"]), TOO_MANY);
    let script = "for i = 1, 1e4 do redis.pcall('sort', 'list', 'alpha', 'by', 'of:*->long') end";
    assert!(call(&["eval", script, "0"]).contains("the script takes too many steps"));

    assert_eq!(call(&["xgroup", "create", "s", "g", "0", "mkstream"]), "");
    let read = ["xreadgroup", "group", "g", &long, "streams"];
    assert_eq!(call(&[&read[..], &["s", ">"]].concat()), "");
    assert_eq!(call(&[&read[..], &["s"; 10_000], &[">"; 10_000]].concat()), TOO_MANY);
}

/// Regression: a reply was built completely before its size was checked, so repeating an argument exhausted the memory.
#[test]
fn replies_stop_growing_at_their_limit() {
    let mut space = space(Rules::Level3);
    let value = "v".repeat(16 << 20);
    for words in [
        &["set", "k", &value][..],
        &["xadd", "s", "1-1", "f", &value],
        &["xgroup", "create", "s", "g", "0"],
    ] {
        assert_eq!(error_of(&mut space, words), "");
    }
    for words in [
        [&["mget"][..], &["k"; 1000]].concat(),
        [&["xclaim", "s", "g", "c", "0"][..], &["1-1"; 1000], &["force"]].concat(),
        [&["xread", "streams"][..], &["s"; 1000], &["0"; 1000]].concat(),
        [&["xreadgroup", "group", "g", "c", "streams"][..], &["s"; 1000], &["0"; 1000]].concat(),
    ] {
        let words: Vec<_> = words.iter().map(|it| Bytes::copy_from_slice(it.as_bytes())).collect();
        let mebibytes = space.work(0).call(&words).bytes() >> 20;
        assert!((512..550).contains(&mebibytes), "{:?}: {mebibytes} MiB", words[0]);
    }
}

/// Regression: these calls were charged as if the stored data were small, and a loop of them ran for hours.
#[test]
#[ignore = "slow"]
fn scripts_are_charged_for_large_stored_data() {
    let mut space = space(Rules::default());
    let mut call = |words: &[&str]| error_of(&mut space, words);
    assert_eq!(call(&["zadd", "z", "1", &"m".repeat(1 << 20)]), "");
    assert_eq!(call(&["set", "n", &format!("0.{}", "1".repeat(5000))]), "");
    let element = "e".repeat(4096);
    assert_eq!(call(&[&["rpush", "l"][..], &vec![&element[..]; 40_000]].concat()), "");
    for arguments in [
        "'zrangestore', 'd', 'z', 0, -1",
        "'incrbyfloat', 'n', 'inf'",
        "'lindex', 'l', 20000",
        "'lset', 'l', 20000, 'x'",
        "'publish', 'c', ARGV[1]",
    ] {
        let script = format!("for i = 1, 1000 do redis.pcall({arguments}) end");
        assert!(
            call(&["eval", &script, "0", &element]).contains("takes too many steps"),
            "{arguments}"
        );
    }
}

#[test]
fn groups_of_a_stream_are_limited() {
    let mut space = space(Rules::default());
    let mut create =
        |name: &str| error_of(&mut space, &["xgroup", "create", "s", name, "0", "mkstream"]);
    assert!((0..50_000).all(|number| create(&number.to_string()).is_empty()));
    assert_eq!(create(&"g".repeat(6 << 20)), "ERR the consumer groups of the stream exceed 8 MiB");
}

/// Regression: a log entry did not limit work on large streams. The commands of every client in the entry could copy a
/// large stream entry, or rewrite a large record.
#[test]
fn work_on_large_streams_is_deferred_once_the_entry_is_full() {
    let large = "e".repeat(6 << 20);
    for line in ["xread count 1 streams KEY 0", "xclaim KEY g c 0 1-0 force", "xadd KEY * f v"] {
        let mut space = space(Rules::Level3);
        for key in ["small", "a", "b", "c"] {
            let value = if key == "small" { "v" } else { &large };
            assert_eq!(error_of(&mut space, &["xadd", key, "1-0", "f", value]), "");
            for name in ["g", value] {
                assert_eq!(error_of(&mut space, &["xgroup", "create", key, name, "0"]), "");
            }
        }
        drop(space.finish());
        space.begin_entry(1001, 7, false);
        let words = |key| -> Vec<Bytes> {
            line.replace("KEY", key).split(' ').map(|word| word.to_owned().into()).collect()
        };
        let is_deferred = ["a", "b", "c"].into_iter().cycle().take(30).map(words).any(|words| {
            assert!(!matches!(space.work(0).call(&words), Reply::Error(_)), "{line}");
            space.defers([(0, &words[..])])
        });
        assert!(is_deferred, "{line}");
        assert!(!space.defers([(0, &words("small")[..])]), "{line}");
    }
}

/// Splits a command into its words.
fn words_of(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

/// A keyspace in a new log entry. Its hash `h` has the field `kept`, and `fields`, which have expired.
fn with_expired_fields(fields: &[&str]) -> Keyspace {
    let mut space = space(Rules::Level3);
    let pairs: Vec<_> = fields.iter().flat_map(|field| [field, "v"]).collect();
    let count = fields.len().to_string();
    assert_eq!(error_of(&mut space, &[&["hset", "h", "kept", "v"], &pairs[..]].concat()), "");
    assert_eq!(
        error_of(&mut space, &[&["hpexpire", "h", "1", "fields", &count], fields].concat()),
        ""
    );
    drop(space.finish());
    space.begin_entry(2000, 7, false);
    space
}

/// Regression: HSCAN hashed the names of expired fields for free, and a loop of it ran for hours.
#[test]
fn skipping_expired_fields_with_long_names_is_charged() {
    let names: Vec<_> = (0..5).map(|number| number.to_string().repeat(1 << 20)).collect();
    let mut space = with_expired_fields(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let script = "for i = 1, 100 do redis.call('hscan', 'h', 0) end";
    assert!(space.view(0, 2000, 2000, 0).read_nanos_max(&words_of("hscan h 0")) > 2_000_000);
    assert!(error_of(&mut space, &["eval", script, "0"]).contains("takes too many steps"));
}

/// Regression: each HRANDFIELD of a pipeline could skip expired fields for 150 ms, all in one log entry.
#[test]
fn skipping_expired_fields_is_deferred_once_the_entry_is_full() {
    let names: Vec<_> = (0..20_000).map(|number| number.to_string()).collect();
    let mut space = with_expired_fields(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let [slow, fast] = ["hrandfield h", "hrandfield other"].map(words_of);
    let is_deferred = (0..30).any(|_| {
        assert_eq!(space.work(0).call(&slow), Reply::text("kept"));
        space.defers([(0, &slow[..])])
    });
    assert!(is_deferred && !space.defers([(0, &fast[..])]));
}

/// Regression: transactions that first renamed a large key were never deferred.
#[test]
fn transactions_are_deferred_whatever_their_keys_hold_before() {
    let mut space = space(Rules::Level3);
    assert_eq!(error_of(&mut space, &["xadd", "big", "1-0", "f", &"e".repeat(16 << 20)]), "");
    let defers = |space: &Keyspace, lines: [&str; 2]| {
        space.defers(lines.map(words_of).iter().map(|words| (0, &words[..])))
    };
    let reads = ["xread count 1 streams new 0", "sunionstore to new"];
    assert!(!reads.iter().any(|read| defers(&space, ["rename big new", read])));
    for _ in 0..20 {
        assert_eq!(error_of(&mut space, &["xrange", "big", "-", "+"]), "");
    }
    assert!(reads.iter().all(|read| defers(&space, ["rename big new", read])));
    assert!(!defers(&space, ["rename big new", "get lock"]));
}

/// Regression: a command whose key was created after its estimate had no time limit.
#[test]
fn a_command_that_has_become_too_expensive_is_refused_unexecuted() {
    let members: String = (0..10_000).map(|number| format!(" {number}")).collect();
    let [add, union] =
        [format!("sadd s{members}"), format!("sunionstore to{}", " s".repeat(100_000))];
    for is_transaction in [false, true] {
        let mut space = space(Rules::Level3);
        if is_transaction {
            assert_eq!(space.begin_transaction([]), Ok(()));
        }
        assert_eq!(space.work(0).call(&words_of(&add)), Reply::Integer(10_000));
        assert_eq!(space.work(0).call(&words_of(&union)), Reply::Error(Error::TOO_EXPENSIVE));
        if is_transaction {
            assert_eq!(space.end_transaction(), Err(Error::TOO_EXPENSIVE));
        }
    }
}

/// Regression: commands on keys that earlier commands of their entry had filled ran for seconds on the raft thread.
#[test]
fn entries_that_fill_their_own_keys_count_as_long() {
    const SHORT_NANOS_MAX: u64 = 10_000_000;
    let mut space = space(Rules::default());
    let members: String = (0..20_000).map(|number| format!(" {number}")).collect();
    assert_eq!(
        space.work(0).call(&words_of(&format!("sadd big{members}"))),
        Reply::Integer(20_000)
    );
    let view = space.view(0, 1000, 1000, 0);
    let nanos = |lines: &str| {
        lines.split("; ").map(|it| view.nanos_max(&words_of(it))).fold(0, u64::saturating_add)
    };
    for lines in [
        "rename big new; sunionstore to new",
        "swapdb 0 1; smembers new",
        "setbit text 4000000000 1; bitop not to text",
        &format!("sadd new a b; sunion{}", " new".repeat(120)),
        &format!("sadd new a b; sort new{}", " get *".repeat(120)),
        &format!("sadd new a b{}", "; smembers new".repeat(120)),
    ] {
        assert!(nanos(lines) > SHORT_NANOS_MAX, "{lines}");
    }
    for lines in
        ["rename small new; smembers new", "zremrangebyscore z 0 1; zadd z 1 a; zrange z 0 -1"]
    {
        assert!(nanos(lines) < SHORT_NANOS_MAX / 10, "{lines}");
    }
}

/// Regression: LSET could fill one row of a list with gigabytes, and each later change of that row rewrote all of it.
#[test]
fn rows_of_large_elements_are_split() {
    let mut space = space(Rules::default());
    let large = "e".repeat(15 << 20);
    assert_eq!(error_of(&mut space, &[&["rpush", "l"][..], &["x"; 16]].concat()), "");
    for index in 0..16 {
        assert_eq!(error_of(&mut space, &["lset", "l", &index.to_string(), &large]), "");
    }
    drop(space.finish());
    space.begin_entry(1001, 7, false);
    assert_eq!(error_of(&mut space, &["lset", "l", "3", "x"]), "");
    let written: usize = space.finish().0.added.iter().map(|(_, record)| record.len()).sum();
    assert!(written <= 128 << 20, "{written} bytes");
}

/// Regression: these functions read a long argument without a charge.
#[test]
fn scripts_are_charged_for_long_arguments() {
    for call in ["next({}, s)", "string.find('', p)", "pcall(string.match, '', s)"] {
        let script = format!(
            "local p = ('a'):rep(1e5) .. '.' local s = '[' .. p for i = 1, 1000 do {call} end"
        );
        let error = error_of(&mut space(Rules::default()), &["eval", &script, "0"]);
        assert!(error.contains("takes too many steps"), "{call}: {error}");
    }
}

/// In C, these results depend on the processor and the compiler, but all members must compute the same ones.
#[test]
fn numbers_are_converted_and_rounded_as_on_x86_64() {
    let script = "assert(string.format('%x %x', -1, 2^64) == 'ffffffffffffffff 0')
        assert(string.format('%d %d', 1e30, 0/0) == '-9223372036854775808 -9223372036854775808')
        assert(('abc'):sub(1, 1e30) == '')
        assert(1 % 0.1 == 0)";
    let mut space = Keyspace::default();
    space.begin_entry(1000, 7, false);
    assert_eq!(error_of(&mut space, &["eval", script, "0"]), "");
}

/// Regression: Lua's hash function skips the first bytes of these strings, so their hashes collided, and creating them
/// took minutes.
#[test]
fn similar_strings_are_created_in_linear_time() {
    let script =
        "local t, p = {}, ('x'):rep(250) for i = 1, 3e5 do t[i] = string.format('%06d', i) .. p end
        assert(t[7] == '000007' .. p and t[7] ~= t[8])";
    let mut space = Keyspace::default();
    space.begin_entry(1000, 7, false);
    assert_eq!(error_of(&mut space, &["eval", script, "0"]), "");
}
