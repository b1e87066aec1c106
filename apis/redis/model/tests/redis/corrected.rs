//! Results that release 0.2.0 computes wrongly, and that are corrected from feature level 2 on. At level 1, all members
//! still compute the wrong results.

use bytes::Bytes;
use quorate_redis::reply::{Error, Reply};
use quorate_redis::resp::Version;
use quorate_redis::{Keyspace, Rules};

use crate::entry::BeginEntry as _;

/// Executes commands in one log entry, and returns the last reply.
fn last(rules: Rules, commands: &[&[&str]]) -> Reply {
    let mut space = Keyspace::default();
    space.set_rules(rules);
    space.begin_entry(1000, 7, false);
    let mut reply = Reply::Null;
    for command in commands {
        let words = command.iter().map(|word| Bytes::copy_from_slice(word.as_bytes()));
        reply = space.work(0).call(&words.collect::<Vec<_>>());
    }
    reply
}

/// Asserts that the last reply is `before` at level 1, and `corrected` from level 2 on.
#[track_caller]
fn check(lines: &[&str], before: &Reply, corrected: &Reply) {
    let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    let commands: Vec<&[&str]> = commands.iter().map(|words| &words[..]).collect();
    assert_eq!(last(Rules::Level1, &commands), *before, "{lines:?} at level 1");
    for rules in [Rules::Level2, Rules::default()] {
        assert_eq!(last(rules, &commands), *corrected, "{lines:?} by {rules:?}");
    }
}

#[track_caller]
fn check_script(script: &str, before: &Reply, corrected: &Reply) {
    for (rules, expected) in
        [(Rules::Level1, before), (Rules::Level2, corrected), (Rules::default(), corrected)]
    {
        assert_eq!(last(rules, &[&["eval", script, "0"]]), *expected, "{script} by {rules:?}");
    }
}

fn texts(all: &[&str]) -> Reply {
    Reply::Array(all.iter().map(Reply::text).collect())
}

#[test]
fn negative_number_for_an_unsigned_field_saturates_at_its_maximum() {
    let number = |number| Reply::Array(vec![Reply::Integer(number)]);
    let set = "bitfield n overflow sat set u8 0 -1";
    check(&[set, "bitfield n get u8 0"], &number(0), &number(255));
    check(&["bitfield n set u8 0 -1", "bitfield n get u8 0"], &number(255), &number(255));
}

#[test]
fn positions_at_the_edge_of_the_map_are_found() {
    for place in ["180 1", "10 85.05112878", "180 85.05112878"] {
        let add = format!("geoadd places {place} edge");
        for search in [
            format!("geosearch places fromlonlat {place} byradius 1 km"),
            "georadiusbymember places edge 100 km".to_owned(),
        ] {
            check(&[&add, &search], &texts(&[]), &texts(&["edge"]));
        }
    }
}

/// Regression: rounding made the distance NaN. Storing the NaN crashed every member, and the crash recurred after each
/// restart.
#[test]
fn antipodal_positions_have_a_distance() {
    let add = "geoadd places -102.46745198965073 57.945777559266901 there 1 1 other";
    let search = "places fromlonlat 77.532548008851236 -57.945777567853163 bybox 50000 50000 km";
    let store = format!("geosearchstore to {search} storedist");
    let found = |distance: &str| Reply::Array(vec![texts(&["there", distance])]);
    let number = |distance: &str| Reply::Double(distance.to_owned());
    check(&[add, &store, "zscore to there"], &number("0"), &number("2.002073400000016e+4"));
    let only = "zrem places other";
    let shown = format!("geosearch {search} withdist");
    check(&[add, only, &shown], &found("0.0000"), &found("20020.7340"));
}

/// Regression test for go-redis, which sends the options of GEOSEARCH twice. The last value must apply.
#[test]
fn last_value_of_a_repeated_option_applies() {
    let refusal = Reply::Error(Error::SYNTAX);
    let add = "geoadd places 13.361389 38.115556 Palermo 15.087269 37.502669 Catania";
    let near = "fromlonlat 15 37 fromlonlat 15 37 byradius 1 km byradius 100 km";
    let member = "frommember Catania frommember Palermo bybox 9 9 km bybox 1 1 km";
    let corrected = |found| texts(&[found]);
    check(&[add, &format!("geosearch places {near}")], &refusal, &corrected("Catania"));
    check(&[add, &format!("geosearch places {member}")], &refusal, &corrected("Palermo"));
    check(&[add, &format!("geosearchstore to places {near}")], &refusal, &Reply::Integer(1));
    for exclusive in [
        "fromlonlat 15 37 frommember Palermo byradius 1 km",
        "fromlonlat 15 37 byradius 1 km bybox 1 1 km",
    ] {
        check(&[add, &format!("geosearch places {exclusive}")], &refusal, &refusal);
    }
    check(&["set k v ex 5 ex 100", "ttl k"], &Reply::Integer(-2), &Reply::Integer(100));
    check(&["set k v", "set k w keepttl keepttl", "get k"], &Reply::text("v"), &Reply::text("w"));
    check(&["set k v ex 5 px 100"], &refusal, &refusal);
    check(&["set k v", "getex k ex 5 ex 100", "ttl k"], &Reply::Integer(-1), &Reply::Integer(100));
    check(&["set k v ex 5", "getex k persist persist"], &refusal, &Reply::text("v"));
    check(&["set k v", "getex k ex 5 px 100"], &refusal, &refusal);
    let limits = "sintercard 1 s limit 1 limit 2";
    check(&["sadd s a b c", limits], &refusal, &Reply::Integer(2));
    let limits = "zintercard 1 s limit 1 limit 2";
    check(&["sadd s a b c", limits], &refusal, &Reply::Integer(2));
    let counts = "xrange d - + count 1 count 0";
    check(&["xadd d 1 f v", counts], &refusal, &Reply::NullArray);
    let limits = "xtrim d maxlen ~ 0 limit 1 limit 0";
    check(&["xadd d 1 f v", limits], &refusal, &Reply::Integer(1));
    let samples = "memory usage k samples 1 samples 2";
    check(&[samples], &refusal, &Reply::Null);
}

#[test]
fn last_entry_of_a_stream_is_found_after_a_later_one_was_deleted() {
    let entry = Reply::Array(vec![Reply::text("1-0"), texts(&["f", "v"])]);
    let found = Reply::Named(vec![Reply::text("s"), Reply::Array(vec![entry])]);
    let read = "xread streams s +";
    let lines = ["xadd s 1-0 f v", "xadd s 2-0 f v", "xdel s 2-0", read];
    check(&lines, &Reply::NullArray, &found);
    check(&["xadd s 1-0 f v", read], &found, &found);
    let refusal = Reply::Error(Error::new("ERR the stream last element ID is 0-0"));
    check(&["xgroup create s g 0 mkstream", read], &refusal, &Reply::NullArray);
    check(&["xadd s 1-0 f v", "xdel s 1-0", read], &Reply::NullArray, &Reply::NullArray);
}

#[test]
fn any_number_of_random_elements_may_be_requested() {
    let refusal = Reply::Error(Error::new("ERR value is out of range"));
    for (add, command, both) in [
        ("sadd key a", "srandmember", None),
        ("hset key a 1", "hrandfield", Some("withvalues")),
        ("zadd key 1 a", "zrandmember", Some("withscores")),
    ] {
        let all = format!("{command} key {}", i64::MAX);
        check(&[add, &all], &refusal, &texts(&["a"]));
        if let Some(both) = both {
            check(&[add, &format!("{all} {both}")], &refusal, &refusal);
        }
    }
}

/// Regression: DESC had no effect on lists and sets if BY has no star.
#[test]
fn unsorted_elements_are_returned_in_reverse_by_desc() {
    let list = ["rpush l 2 3 1", "sort l by nothing desc"];
    check(&list, &texts(&["2", "3", "1"]), &texts(&["1", "3", "2"]));
    let part = ["rpush l 2 3 1", "sort l by nothing desc limit 0 2"];
    check(&part, &texts(&["2", "3"]), &texts(&["1", "3"]));
    let set = ["sadd s b c a", "sort s by nothing desc store l", "lrange l 0 -1"];
    check(&set, &texts(&["a", "b", "c"]), &texts(&["c", "b", "a"]));
}

#[test]
fn numbers_may_be_hexadecimal() {
    let refusal = Reply::Error(Error::NOT_A_FLOAT);
    check(&["incrbyfloat n 0x10"], &refusal, &Reply::text("16"));
    check(&["set n -0X1.8", "incrbyfloat n 0x1p-1"], &refusal, &Reply::text("-1"));
    check(&["incrbyfloat n 0x"], &refusal, &refusal);
    check(&["incrbyfloat n 0x1p9999"], &refusal, &refusal);
    check(&["hincrbyfloat h n +0xa", "hget h n"], &Reply::Null, &Reply::text("10"));
    check(&["zadd z 0x10 a", "zincrby z 0x1 a"], &refusal, &Reply::Double("17".into()));
    let refusal = Reply::Error(Error::new("ERR weight value is not a float"));
    check(&["zadd z 2 a", "zunionstore to 1 z weights 0x10"], &refusal, &Reply::Integer(1));

    let refusal = Reply::Error(Error::new("ERR One or more scores can't be converted into double"));
    check(&["rpush l 0x10 2 0xA", "sort l"], &refusal, &texts(&["2", "0xA", "0x10"]));
    for wrong in ["0x", "1x", "nan", "1e999", "0x1p9999"] {
        check(&[&format!("rpush l 1 {wrong}"), "sort l"], &refusal, &refusal);
    }
}

#[test]
fn bounds_of_scores_are_read_like_in_c() {
    let refusal = Reply::Error(Error::new("ERR min or max is not a float"));
    let add = "zadd z 1 a 2 b";
    for (low, count) in
        [("1e400", 0), ("-1e400", 2), ("", 2), ("(", 2), ("(1e400", 0), ("0x2", 1), ("(\t1", 1)]
    {
        check(&[add, &format!("zcount z {low} inf")], &refusal, &Reply::Integer(count));
    }
    for wrong in ["nan", "(-nan", "1x", "1\t", "\t"] {
        check(&[add, &format!("zcount z {wrong} inf")], &refusal, &refusal);
    }
    check(&[add, "zremrangebyscore z  1e400"], &refusal, &Reply::Integer(2));
}

#[test]
fn ids_of_streams_are_read_like_in_c() {
    let refusal =
        Reply::Error(Error::new("ERR Invalid stream ID specified as stream command argument"));
    for (id, added) in [("+5-1", "5-1"), ("\t5-+01", "5-1"), ("5--0", "5-0"), ("+5", "5-0")] {
        check(&[&format!("xadd s {id} a b")], &refusal, &Reply::text(added));
    }
    for wrong in ["5--1", "5-", "-5", "+", "+-1", "5-1-2", "5-1\t", "18446744073709551616"] {
        check(&[&format!("xadd s {wrong} a b")], &refusal, &refusal);
    }
}

#[test]
fn setting_may_be_named_once() {
    let text =
        "ERR CONFIG SET failed (possibly related to argument 'timeout') - duplicate parameter";
    let refusal = Reply::Error(Error::new(text));
    check(&["config set timeout 10 timeout 20"], &Reply::OK, &refusal);
}

#[test]
fn scripts_may_not_block_on_streams() {
    for (name, group) in [("xread", ""), ("xreadgroup", "'group','g','c',")] {
        let call = |block: &str| {
            format!("return redis.pcall('{name}',{group}'block',{block},'streams','s','9')")
        };
        let text = format!("ERR {name} command is not allowed with BLOCK option from scripts");
        let refusal = Reply::Error(Error(text.into()));
        for block in ["0", "'x'"] {
            assert_eq!(last(Rules::default(), &[&["eval", &call(block), "0"]]), refusal, "{name}");
        }
    }
    let read = "return redis.pcall('xread','block',0,'streams','s','9')";
    assert_eq!(last(Rules::Level1, &[&["eval", read, "0"]]), Reply::Null);
}

#[test]
fn numbers_to_sort_may_begin_with_blanks() {
    let refusal = Reply::Error(Error::new("ERR One or more scores can't be converted into double"));
    for (element, corrected) in [
        (" 1", &texts(&[" 1", "2"])),
        ("\t\n-1e0", &texts(&["\t\n-1e0", "2"])),
        (" ", &refusal),
        ("1 ", &refusal),
    ] {
        for (rules, expected) in
            [(Rules::Level1, &refusal), (Rules::Level2, corrected), (Rules::default(), corrected)]
        {
            let reply = last(rules, &[&["rpush", "l", "2", element], &["sort", "l"]]);
            assert_eq!(reply, *expected, "{element:?} by {rules:?}");
        }
    }
}

#[test]
fn strings_of_32_kb_are_compared() {
    let text = |len: usize| format!("set {len} {}", "ab".repeat(len / 2));
    let short = text(6000);
    let long = text(34_000);
    let refusal = |text| Reply::Error(Error::new(text));
    let before = "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";
    check(&[&short, "lcs 6000 6000 len"], &refusal(before), &Reply::Integer(6000));
    let now = "ERR the strings are too long for LCS, which compares up to 32 KB with 32 KB";
    check(&[&long, "lcs 34000 34000 len"], &refusal(before), &refusal(now));
}

#[test]
fn scripts_return_all_types_of_replies() {
    let number = Reply::Integer;
    let setresp = "redis.setresp(3) return";
    check_script(&format!("{setresp} true"), &number(1), &Reply::Boolean(true));
    check_script(&format!("{setresp} false"), &Reply::Null, &Reply::Boolean(false));
    check_script("return true", &number(1), &number(1));
    let empty = Reply::Array(Vec::new());
    // Regression: a big number was returned as a plain string in RESP3.
    check_script("return {big_number='12'}", &empty, &Reply::BigNumber(b"12"[..].into()));
    let verbatim = "return {verbatim_string={string='a', format='txt'}}";
    check_script(verbatim, &empty, &Reply::Formatted(*b"txt", b"a"[..].into()));
    // Regression: verbatim strings were returned as plain strings in RESP3.
    for (format, name) in [("mkd", b"mkd"), ("x", b"x  "), ("longer", b"lon")] {
        let script = format!("return {{verbatim_string={{string='\\255', format='{format}'}}}}");
        check_script(&script, &empty, &Reply::Formatted(*name, [255][..].into()));
    }
    check_script("return {verbatim_string='a'}", &empty, &empty);
    let double = |text: &str| Reply::Double(text.to_owned());
    check_script("return {double=0/0}", &double("0"), &double("nan"));
}

#[test]
fn searches_may_begin_at_position_0() {
    check_script("return string.find('ab', 'a', 0)", &Reply::Null, &Reply::Integer(1));
    check_script("return string.match('ab', '%a', 0)", &Reply::Null, &Reply::text("a"));
}

/// Regression: the error had a line number from our own code.
#[test]
fn errors_of_iterators_have_the_line_of_the_script() {
    let script = "local _, text = pcall(function()\nfor _ in string.gmatch('a', '[') do end end) return text";
    let expected = Reply::text("user_script:2: malformed pattern (missing ']')");
    assert_eq!(last(Rules::default(), &[&["eval", script, "0"]]), expected);
}

#[test]
fn errors_of_scripts_begin_with_a_code() {
    let error = |text| Reply::Error(Error::new(text));
    check_script("return redis.error_reply('-bad')", &error("bad"), &error("ERR bad"));
    let script = "return redis.error_reply('MY bad\\r\\n')";
    check_script(script, &error("MY bad  "), &error("MY bad"));
}

/// Regression: messages of scripts were escaped.
#[test]
fn messages_of_scripts_keep_their_characters() {
    let status = |text: &'static str| Reply::Status(text.into());
    check_script("return {ok='é \"'}", &status("\\xc3\\xa9 \""), &status("é \""));
    let error = |text| Reply::Error(Error::new(text));
    check_script("return {err='X é'}", &error("X \\xc3\\xa9"), &error("X é"));
}

/// Regression: U+FFFD replaced bytes that are not UTF-8.
#[test]
fn messages_of_scripts_keep_their_bytes() {
    for (script, line) in [
        ("return {ok='\\255\\n\\233'}", &b"+\xff \xe9\r\n"[..]),
        ("return {err='-X \\255'}", b"-X \xff\r\n"),
        ("return redis.error_reply('X \\255')", b"-X \xff\r\n"),
        ("return {big_number='\\255'}", b"(\xff\r\n"),
        ("error('\\255', 0)", b"-ERR \xff script: "),
        ("error({err='X \\255'})", b"-X \xff script: "),
    ] {
        let mut written = Vec::new();
        Version::Resp3.write(&last(Rules::default(), &[&["eval", script, "0"]]), &mut written);
        assert!(written.starts_with(line), "{script}: {}", written.escape_ascii());
    }
}

#[test]
fn refused_calls_of_scripts_have_the_errors_of_redis() {
    for (call, before, corrected) in [
        (
            "'nothing'",
            "ERR Unknown command called from script",
            "ERR Unknown Redis command called from script",
        ),
        (
            "'get'",
            "ERR Wrong number of args calling command from script",
            "ERR Wrong number of args calling Redis command from script",
        ),
        (
            "",
            "ERR Please specify at least one argument for this call",
            "ERR Please specify at least one argument for this redis lib call",
        ),
        (
            "'get',{}",
            "ERR Command arguments must be strings or integers",
            "ERR Lua redis lib command arguments must be strings or integers",
        ),
    ] {
        let [before, corrected] = [before, corrected].map(|text| Reply::Error(Error::new(text)));
        check_script(&format!("return redis.pcall({call})"), &before, &corrected);
    }
    let refusal = Reply::Error(Error::wrong_number("ping"));
    check_script("return redis.pcall('ping','a','b')", &Reply::text("a"), &refusal);
}

#[test]
fn tables_may_be_keys_of_tables() {
    let script = "local t = {[KEYS] = 'k'} for i = 1, 9 do t[{}] = i end t.text = 't' t[1] = 'n' \
                  local s = '' for key, value in pairs(t) do s = s .. value end \
                  for key, value in next, t do s = s .. value end return s";
    let refused = last(Rules::Level1, &[&["eval", script, "0"]]);
    assert!(format!("{refused:?}").contains("keys of type table have no order"), "{refused:?}");
    for _ in 0..3 {
        let reply = last(Rules::default(), &[&["eval", script, "0"], &["eval", script, "0"]]);
        assert_eq!(reply, Reply::text("ntk123456789ntk123456789"));
    }
}

#[test]
fn only_errors_of_commands_have_their_own_code() {
    let begins = |script: &str| {
        [Rules::Level1, Rules::Level2].map(|rules| match last(rules, &[&["eval", script, "0"]]) {
            Reply::Error(Error(text)) => text.split(" script: ").next().unwrap_or("").to_owned(),
            other => panic!("{other:?}"),
        })
    };
    assert_eq!(begins("error('LOCKED x', 0)"), ["LOCKED x", "ERR LOCKED x"]);
    assert_eq!(begins("error({err = 'LOCKED x'})"), ["LOCKED x"; 2]);
    // Regression: messages were escaped.
    assert_eq!(begins("error('é \"', 0)"), ["ERR \\xc3\\xa9 \\\"", "ERR é \""]);
    assert_eq!(begins("error({err = 'X é'})"), ["X \\xc3\\xa9", "X é"]);
    let wrong = "redis.call('set', 'k', 'v') redis.call('incr', 'k')";
    assert_eq!(begins(wrong), ["ERR value is not an integer or out of range"; 2]);
    let wrong = "redis.call('set', 'k', 'v') redis.call('lpush', 'k', 'v')";
    assert!(begins(wrong).iter().all(|text| text.starts_with("WRONGTYPE ")));
}

/// Regression: entries that were trimmed before a group read them still counted towards the group's lag.
#[test]
fn lag_of_a_group_is_what_remains_to_be_read() {
    let create = "xgroup create s g 0 mkstream";
    let lag = |commands: &[&str], before: i64, corrected: i64| {
        for (rules, expected) in
            [(Rules::Level1, before), (Rules::Level2, corrected), (Rules::default(), corrected)]
        {
            let lines = [&[create], commands, &["xinfo groups s"]].concat();
            let words: Vec<Vec<&str>> =
                lines.iter().map(|line| line.split(' ').collect()).collect();
            let words: Vec<&[&str]> = words.iter().map(|words| &words[..]).collect();
            let reply = format!("{:?}", last(rules, &words));
            let expected = format!("{:?}, {:?}]", Reply::text("lag"), Reply::Integer(expected));
            assert!(reply.contains(&expected), "{commands:?} by {rules:?}: {reply}");
        }
    };
    let add = ["xadd s 1 f v", "xadd s 2 f v", "xadd s 3 f v", "xadd s 4 f v"];
    let read = "xreadgroup group g c count 1 streams s >";
    lag(&add, 4, 4);
    lag(&[&add[..], &[read]].concat(), 3, 3);
    lag(&[&add[..], &[read, "xtrim s maxlen 2"]].concat(), 3, 2);
    lag(&[&add[..], &[read, "xtrim s maxlen 0"]].concat(), 3, 0);
    lag(&[&add[..], &[read, "xtrim s maxlen 2", read]].concat(), 1, 1);
}

#[test]
fn xsetid_does_not_forget_deleted_entries() {
    let refusal = |limit| {
        let text = format!("ERR The ID specified in XSETID is smaller than {limit}");
        Reply::Error(Error(text.into()))
    };
    let commands =
        ["xadd s 5 f v", "xsetid s 6 maxdeletedid 3", "xsetid s 7 maxdeletedid 0", "xsetid s 2"];
    let corrected = refusal("current max_deleted_entry_id");
    check(&commands, &refusal("the target stream top item"), &corrected);
}
