//! A long command that is split into parts has the same reply and effect as the whole command.

use bytes::Bytes;
use quorate_redis::reply::Reply;
use quorate_redis::split::may_split;
use quorate_redis::{Keyspace, command};

use crate::entry::BeginEntry as _;

const ELEMENTS: usize = 12_000;

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

fn call(space: &mut Keyspace, words: &[Bytes]) -> Reply {
    call_in(space, 0, words)
}

/// Executes a command in database `number`.
fn call_in(space: &mut Keyspace, number: usize, words: &[Bytes]) -> Reply {
    space.begin_entry(1000, 7, false);
    let reply = space.work(number).call(words);
    let _ = space.finish();
    reply
}

fn filled() -> Keyspace {
    let mut space = Keyspace::default();
    let all = |pair: &dyn Fn(usize) -> String| (1..=ELEMENTS).map(pair).collect::<String>();
    for line in [
        format!("rpush list{}", all(&|number| format!(" m{number}"))),
        format!("sadd set{}", all(&|number| format!(" m{number}"))),
        format!("zadd sorted{}", all(&|number| format!(" {number} m{number:05}"))),
        format!("zadd names{}", all(&|number| format!(" 0 m{number:05}"))),
        "xadd other 1-0 a b".to_owned(),
        "xgroup create other group 0".to_owned(),
    ] {
        assert!(!matches!(call(&mut space, &words(&line)), Reply::Error(_)));
    }
    for number in 1..=ELEMENTS {
        call(&mut space, &words(&format!("xadd stream {number}-0 a b")));
    }
    call(&mut space, &words("xgroup create stream group 0"));
    space
}

/// Executes a command in parts. Returns the number of parts and the combined reply.
fn in_parts(space: &mut Keyspace, number: usize, words: &[Bytes]) -> (usize, Reply) {
    assert!(may_split(words), "{words:?}");
    let split = space.view(number, 1000, 1000, 0).split(words);
    let mut split = split.unwrap_or_else(|| panic!("{words:?} is not split"));
    let mut parts = 0;
    while let Some(part) = split.next_part() {
        parts += 1;
        split.add(call_in(space, number, &part));
    }
    (parts, split.into_reply().expect("all parts have replies"))
}

#[test]
#[ignore = "slow"]
fn parts_have_the_reply_and_the_effect_of_the_whole_command() {
    let mut space = filled();
    for (line, parts) in [
        ("lpop list 11000", 3),
        ("rpop list 99999", 3),
        ("lmpop 2 none list right count 10000", 2),
        ("blmpop 0 2 none list left count 10001", 3),
        ("zpopmin sorted 11000", 3),
        ("zpopmax sorted 99999", 3),
        ("zmpop 2 none sorted min count 10000", 2),
        ("bzmpop 0 1 sorted max count 6000", 2),
        ("xreadgroup group group one streams stream other > >", 3),
        ("xreadgroup group group one count 7000 noack streams stream >", 2),
        ("ltrim list 0 99", 3),
        ("ltrim list -100 -1", 3),
        ("ltrim list 6000 -1", 2),
        ("ltrim list 0 -6001", 2),
        ("ltrim list 5500 6500", 3),
        ("ltrim list -6500 -5501", 3),
        ("ltrim list 5500 -5501", 3),
        ("ltrim list 1 0", 3),
        ("ltrim list 9000 100", 3),
        ("ltrim list 20000 -1", 3),
        ("ltrim list 0 -20001", 3),
        ("xtrim stream maxlen 10", 3),
        ("xtrim stream minid = 11000-0", 3),
        ("zremrangebyscore sorted (100 +inf", 3),
        ("zremrangebyscore sorted -inf 6000", 2),
        ("zremrangebyscore names 0 0", 2),
        ("zremrangebylex names [m00100 (m09000", 2),
        ("zremrangebyrank sorted 100 11000", 3),
        ("zremrangebyrank sorted 7 -11", 3),
        ("zremrangebyrank sorted -11000 -1001", 2),
    ] {
        let words = words(line);
        let (spec, _) = command::find(&words[0]).unwrap();
        let keys: Vec<&str> =
            spec.keys_of(&words).iter().map(|key| std::str::from_utf8(key).unwrap()).collect();
        for (key, number) in keys.iter().flat_map(|key| [(key, 1), (key, 2)]) {
            call(&mut space, &self::words(&format!("copy {key} {key} db {number} replace")));
        }
        let expected = call_in(&mut space, 1, &words);
        assert_eq!(in_parts(&mut space, 2, &words), (parts, expected), "{line}");
        for key in keys {
            let [whole, split] = [1, 2].map(|number| contents(&mut space, number, key));
            assert!(whole == split, "{line}");
        }
    }
}

/// Regression: each part repeated a name of 64 MiB, so that one command filled the members' disks with log entries.
#[test]
#[ignore = "slow"]
fn commands_with_long_names_have_fewer_parts() {
    let mut space = filled();
    let with_name = |line: &str, mebibytes: usize| {
        let name = Bytes::from(vec![b'x'; mebibytes << 20]);
        let replace = |word: Bytes| if word == "NAME" { name.clone() } else { word };
        words(line).into_iter().map(replace).collect::<Vec<_>>()
    };
    for (key, line) in [
        ("stream", "xreadgroup group group NAME streams stream >"),
        ("stream", "xtrim NAME maxlen 10"),
        ("list", "lpop NAME 11000"),
        ("list", "lmpop 1 NAME left count 11000"),
        ("list", "ltrim NAME 0 99"),
        ("sorted", "zremrangebyrank NAME 100 11000"),
    ] {
        call(&mut space, &with_name(&format!("copy {key} NAME replace"), 8));
        let whole = space.view(0, 1000, 1000, 0).split(&with_name(line, 8));
        assert!(whole.is_none(), "{line} is split");
        for number in [1, 2] {
            call(&mut space, &words(&format!("copy {key} {key} db {number} replace")));
            call(&mut space, &with_name(&format!("copy {key} NAME db {number} replace"), 4));
        }
        let expected = call_in(&mut space, 1, &with_name(line, 4));
        assert!(in_parts(&mut space, 2, &with_name(line, 4)) == (2, expected), "{line}");
    }
}

/// The value of a key, and the pending entries of its consumer group.
fn contents(space: &mut Keyspace, number: usize, key: &str) -> Vec<Reply> {
    let lines = ["lrange KEY 0 -1", "zrange KEY 0 -1 withscores", "xinfo stream KEY full count 0"];
    let lines = lines.map(|line| words(&line.replace("KEY", key)));
    lines.iter().map(|line| call_in(space, number, line)).collect()
}

#[test]
fn random_elements_are_as_many_as_requested() {
    let mut space = filled();
    let len = |reply: &Reply| match reply {
        Reply::Array(all) | Reply::Set(all) => all.len(),
        Reply::Pairs(all) => all.len() / 2,
        _ => panic!("{reply:?}"),
    };
    for line in ["srandmember set -20000", "zrandmember sorted -20000 withscores"] {
        let (parts, reply) = in_parts(&mut space, 0, &words(line));
        assert_eq!((parts, len(&reply)), (4, 20_000), "{line}");
    }
    let (parts, popped) = in_parts(&mut space, 0, &words("spop set 11000"));
    assert_eq!((parts, len(&popped)), (3, 11_000));
    assert_eq!(call(&mut space, &words("scard set")), Reply::Integer(1000));
}

#[test]
fn short_and_missing_keys_are_not_split() {
    let mut space = filled();
    call(&mut space, &words("rpush short a b c"));
    for line in [
        "lpop short 99999",
        "lpop none 99999",
        "spop list",
        "srandmember set 20000",
        "srandmember none -20000",
        // Errors.
        "srandmember set -9223372036854775807",
        "lmpop 1 list other left count 10000",
        "lmpop 01 list left count 10000",
        "bzmpop 0 +1 sorted max count 10000",
        "xtrim stream maxlen = 10 limit 5",
        "xtrim stream maxlen 10 20",
        "xtrim stream maxlen ~ 0",
        "xtrim stream maxlen 11000",
        "xreadgroup group group one streams stream 0",
        "xreadgroup group group one streams stream stream > >",
        "zremrangebyscore sorted 1 100",
        // In these ranges, the first index counts from the end and the second from the start.
        "ltrim list -6500 6000",
        "zremrangebyrank sorted -11000 9000",
        "zunionstore to 1 sorted",
    ] {
        assert!(space.view(0, 1000, 1000, 0).split(&words(line)).is_none(), "{line}");
    }
}

/// Regression: LTRIM removed all elements if the list was too short at the time the command was split.
#[test]
fn elements_that_are_added_meanwhile_are_kept() {
    let mut space = filled();
    let trim = words("ltrim list 13000 -1");
    let mut split = space.view(0, 1000, 1000, 0).split(&trim).unwrap();
    let new: String = (0..2000).map(|number| format!(" new{number}")).collect();
    call(&mut space, &words(&format!("rpush list{new}")));
    while let Some(part) = split.next_part() {
        split.add(call(&mut space, &part));
    }
    assert_eq!(call(&mut space, &words("llen list")), Reply::Integer(1000));
}

/// The reply to `line` if another client executes `between` after the first part.
fn disturbed(space: &mut Keyspace, line: &str, between: &str) -> Reply {
    let mut split = space.view(0, 1000, 1000, 0).split(&words(line)).expect("the command is split");
    let first = split.next_part().expect("the command is split");
    split.add(call(space, &first));
    call(space, &words(between));
    while let Some(part) = split.next_part() {
        split.add(call(space, &part));
    }
    split.into_reply().expect("the command is split")
}

#[test]
fn deleted_key_ends_a_pop_and_empties_a_read() {
    let mut space = filled();
    for (line, between, len) in [
        ("lpop list 11000", "del list", 5000),
        ("srandmember set -11000", "del set", 0),
        ("zrandmember sorted -11000 withscores", "del sorted", 0),
    ] {
        let reply = disturbed(&mut space, line, between);
        assert!(
            matches!(reply, Reply::Array(all) | Reply::Pairs(all) if all.len() == len),
            "{line}"
        );
    }
}

/// Regression: a pop reported the earlier parts as a success, and a trim reported an error as if nothing had changed.
#[test]
fn failed_part_is_an_error_that_reports_the_earlier_parts() {
    let mut space = filled();
    for (line, between) in [
        ("lpop list 11000", "set list text"),
        ("zmpop 1 names min count 11000", "set names text"),
        ("zremrangebyrank sorted 0 11000", "set sorted text"),
        ("xreadgroup group group one streams stream >", "xgroup destroy stream group"),
    ] {
        let Reply::Error(error) = disturbed(&mut space, line, between) else { panic!("{line}") };
        let expected = "ERR the command was partially executed: 1 of 3 steps took effect";
        assert!(error.0.starts_with(expected), "{line}: {error:?}");
    }
}

#[test]
fn write_fits_an_entry_according_to_the_elements_that_it_finds() {
    let space = filled();
    let view = space.view(0, 1000, 1000, 0);
    for line in [
        "lpop list 999999999",
        "blmpop 0 2 none list left count 999999999",
        "spop set 999999999",
        "zpopmax sorted 999999999",
        "ltrim list 1 0",
        "zremrangebyscore sorted -inf inf",
        "zremrangebylex names - +",
        "xtrim stream maxlen 0",
        "xtrim stream minid 99999",
        "xreadgroup group group one streams stream >",
    ] {
        let fits = [3_000, 20_000].map(|micros_max| view.fits_entry(&words(line), micros_max));
        assert_eq!(fits, [false, true], "{line}");
    }
}

#[test]
fn pop_does_not_fit_an_entry_if_its_own_elements_are_large() {
    let mut space = filled();
    let large = Bytes::from(vec![b'x'; 1 << 20]);
    call(&mut space, &[words("rpush list"), vec![large; 260]].concat());
    let fits = |space: &Keyspace| {
        space.view(0, 1000, 1000, 0).fits_entry(&words("rpop list 6000"), 10_000_000)
    };
    assert!(!fits(&space));
    call(&mut space, &words(&format!("rpush list{}", " small".repeat(6000))));
    assert!(fits(&space));
}
