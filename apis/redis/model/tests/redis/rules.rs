//! Like `corrected.rs`, tests results that later feature levels have corrected. The results here depend on earlier log
//! entries or on the settings. At feature level 1, all members still compute the results of release 0.2.0.
//! `corrected.rs` covers the cases that need only one log entry.

use bytes::Bytes;
use quorate_redis::reply::{Error, Reply};
use quorate_redis::{Keyspace, Rules};

use crate::entry::BeginEntry as _;

fn space(rules: Rules) -> Keyspace {
    let mut space = Keyspace::default();
    space.set_rules(rules);
    space
}

fn call(space: &mut Keyspace, words: &[&str]) -> Reply {
    let words: Vec<Bytes> =
        words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    space.begin_entry(1000, 7, false);
    let reply = space.work(0).call(&words);
    let _ = space.finish();
    reply
}

fn say(space: &mut Keyspace, line: &str) -> Reply {
    call(space, &line.split(' ').collect::<Vec<_>>())
}

/// Regression: rotating a list with one element emptied the list for a moment, so it lost its expiry.
#[test]
fn rotating_a_single_element_keeps_the_ttl() {
    for command in
        ["lmove l l left right", "blmove l l right left 0", "rpoplpush l l", "brpoplpush l l 0"]
    {
        for (rules, ttl) in [(Rules::Level1, -1), (Rules::Level2, 100)] {
            let mut space = space(rules);
            say(&mut space, "rpush l a");
            say(&mut space, "expire l 100");
            assert_eq!(say(&mut space, command), Reply::text("a"));
            assert_eq!(say(&mut space, "ttl l"), Reply::Integer(ttl), "{command} by {rules:?}");
            assert_eq!(say(&mut space, "lrange l 0 -1"), Reply::Array(vec![Reply::text("a")]));
        }
    }
}

#[test]
fn no_key_has_an_unknown_type() {
    let refusal = Reply::Error(Error::new("ERR unknown type name 'unknown'"));
    let page = Reply::Array(vec![Reply::text("0"), Reply::Array(Vec::new())]);
    for (rules, expected) in [(Rules::Level1, refusal), (Rules::Level2, page)] {
        let mut space = space(rules);
        say(&mut space, "set a 1");
        assert_eq!(say(&mut space, "scan 0 type unknown"), expected, "by {rules:?}");
    }
}

/// Regression: SORT could not store its result while memory was nearly full, which is the normal state under an
/// eviction policy.
#[test]
fn sort_may_store_its_result_while_memory_is_nearly_full() {
    let oom = Reply::Error(Error::OUT_OF_MEMORY);
    for (rules, expected) in [(Rules::Level1, oom), (Rules::Level2, Reply::Integer(3))] {
        let mut space = space(rules);
        say(&mut space, "rpush l 3 1 2");
        let bytes = space.bytes();
        say(&mut space, &format!("config set maxmemory {bytes}"));
        assert_eq!(say(&mut space, "sort l store to"), expected, "by {rules:?}");
    }
}

/// A keyspace whose memory is full.
fn full(rules: Rules) -> Keyspace {
    let mut space = space(rules);
    say(&mut space, &format!("set fill {}", "x".repeat(2000)));
    say(&mut space, "rpush queue job");
    say(&mut space, "config set maxmemory 1kb");
    space
}

/// Regression: `allow-oom` had no effect. A script without that flag was not refused at its start, but ran until its
/// first command that needed memory.
#[test]
fn flags_of_a_script_decide_whether_it_runs_while_memory_is_full() {
    let moves = "redis.call('lpop', 'queue') return redis.call('set', 'active', 'job')";
    let oom = Reply::Error(Error::OUT_OF_MEMORY);
    for (header, command, reply, left) in [
        ("#!lua", "eval", &oom, 1),
        ("#!lua flags=allow-stale", "eval", &oom, 1),
        ("#!lua flags=allow-oom", "eval", &Reply::OK, 0),
        ("#!lua flags=allow-stale,allow-oom", "eval", &Reply::OK, 0),
    ] {
        let mut space = full(Rules::Level2);
        let script = format!("{header}\n{moves}");
        assert_eq!(call(&mut space, &[command, &script, "0"]), *reply, "{header}");
        assert_eq!(say(&mut space, "llen queue"), Reply::Integer(left), "{header}");
    }
    let reads = "#!lua flags=no-writes\nreturn redis.call('llen', 'queue')";
    for command in ["eval", "eval_ro"] {
        let reply = call(&mut full(Rules::Level2), &[command, reads, "0"]);
        assert_eq!(reply, Reply::Integer(1), "{command}");
    }
    // Without a header, the first command that needs memory is refused.
    let reply = call(&mut full(Rules::Level2), &["eval", "return redis.call('incr', 'n')", "0"]);
    assert!(matches!(&reply, Reply::Error(Error(text)) if text.starts_with("OOM ")), "{reply:?}");
}

#[test]
fn headers_of_scripts_are_checked_as_in_redis() {
    let mut space = space(Rules::Level2);
    for (script, error) in [
        ("#!lua", "ERR Invalid script shebang"),
        ("#!python\nreturn 1", "ERR Unexpected engine in script shebang: #!python"),
        ("#!lua no-writes\nreturn 1", "ERR Unknown lua shebang option: no-writes"),
        ("#!lua flags=no-writes,x\nreturn 1", "ERR Unexpected flag in script shebang: x"),
    ] {
        let reply = call(&mut space, &["eval", script, "0"]);
        assert_eq!(reply, Reply::Error(Error(error.into())), "{script}");
    }
    let error = "ERR Can not execute a script with write flag using *_ro command.";
    let reply = call(&mut space, &["eval_ro", "#!lua\nreturn 1", "0"]);
    assert_eq!(reply, Reply::Error(Error::new(error)));
    let reply = call(&mut space, &["eval", "#!lua flags=\nreturn 1", "0"]);
    assert_eq!(reply, Reply::Integer(1));
}

#[test]
fn script_can_ask_for_the_permissions_of_its_user() {
    let guard = |number, args: &[Bytes]| {
        if number == 0 && args.get(1).is_none_or(|key| key != "secret") {
            return Ok(());
        }
        Err(Error::new("NOPERM"))
    };
    let ask = |rules, arguments: &str| {
        let mut space = Keyspace::default();
        space.set_rules(rules);
        space.begin_entry(1000, 7, false);
        let script = format!("return tostring(redis.acl_check_cmd({arguments}))");
        space
            .guarded_work(0, &guard)
            .call(&["eval", &script, "0"].map(|it| Bytes::from(it.to_owned())))
    };
    assert_eq!(ask(Rules::Level2, "'get', 'secret'"), Reply::text("true"));
    assert_eq!(ask(Rules::Level3, "'get', 'secret'"), Reply::text("false"));
    assert_eq!(ask(Rules::Level3, "'get', 'public'"), Reply::text("true"));
    for (arguments, text) in [
        ("", "ERR Please specify at least one argument"),
        ("'nothing'", "ERR Invalid command passed"),
        ("'get'", "ERR Wrong number of args"),
    ] {
        let reply = ask(Rules::Level3, arguments);
        assert!(matches!(&reply, Reply::Error(it) if it.0.starts_with(text)), "{reply:?}");
    }
}

#[test]
fn script_gets_the_members_of_an_unsorted_set_in_order() {
    let script = "return table.concat(redis.call('sort', 's', 'by', 'nosort'))";
    for (rules, expected) in [(Rules::Level2, "cab"), (Rules::Level3, "abc")] {
        let mut space = space(rules);
        say(&mut space, "sadd s c a b");
        assert_eq!(call(&mut space, &["eval", script, "0"]), Reply::text(expected), "{rules:?}");
        assert_eq!(crate::dump::flat(&say(&mut space, "sort s by nosort")), "c a b");
    }
}

#[test]
fn script_can_pass_all_results_of_unpack_to_a_command() {
    for function in ["call", "pcall"] {
        let script = format!(
            "local t = {{}} for i = 1, 7999 do t[i] = 'e' .. i end return redis.{function}('rpush', 'l', unpack(t))"
        );
        let mut new = space(Rules::Level3);
        assert_eq!(call(&mut new, &["eval", &script, "0"]), Reply::Integer(7999));
        assert_eq!(say(&mut new, "lindex l -1"), Reply::text("e7999"));
        let reply = call(&mut space(Rules::Level2), &["eval", &script, "0"]);
        assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
    }
}

/// Regression: SWAPDB aborted every transaction that watched a missing key.
#[test]
fn swapdb_changes_only_the_keys_of_its_databases_for_watch() {
    let mut space = space(Rules::Level3);
    for line in ["set here 1", "set there 1", "move there 1", "set expired 1 px 1"] {
        say(&mut space, line);
    }
    let watched = space.view(0, 2000, 2000, 0).newest();
    space.begin_entry(2000, 7, false);
    space.work(0).call(&["swapdb", "0", "1"].map(Bytes::from));
    space.work(0).call(&["del", "there"].map(Bytes::from));
    let _ = space.finish();
    let view = space.view(0, 2000, 2000, 0);
    let names: [&[u8]; 4] = [b"here", b"there", b"expired", b"missing"];
    assert_eq!(names.map(|name| view.has_existed_since(name, watched)), [true, true, false, false]);
}
