//! RESTORE reads the dumps of Redis, and both Redis and RESTORE read our dumps.
//!
//! With `REDIS_SERVER=127.0.0.1:6379`, a real Redis 7.4 restores our dumps, too. The test **replaces keys** on that
//! server.
#![expect(clippy::unwrap_used, reason = "it is a test")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use quorate_redis::reply::{Error, Reply};
use quorate_redis::{Keyspace, Rules};

use crate::entry::BeginEntry as _;

/// Payloads that DUMP returned on Redis 7.0.15, for keys in each of its encodings. The hashes whose fields expire are
/// from Redis 7.4.
const DUMPED: &[(&str, &str)] = &[
    ("text", "0007612076616c75650a0015b2f899b8be20d5"),
    ("number", "00c0b30a001da3a02b63e122e5"),
    ("wide", "00c2a08601000a00f12403506f2fa674"),
    ("long", "00c30b40780361626361e069020162630a00c494a1702ae23e06"),
    (
        "list",
        "1201021f1f0000000500816102dffb02c12c02f270110104f400f2052a0100000009ff0a001cae9d6c9a2e1aa3",
    ),
    ("ints", "0b0e0200000003000000010002002c010a00e510b28e7b9529aa"),
    ("set", "0203c3094046017979e03900017979c00101780a008e5de01a6961a821"),
    ("hash", "10121200000004008166028176028167020c01ff0a00de133993f783817e"),
    (
        "expiring",
        "1900d8c32cbb0300002c2c00000009008161020101f400d8c32cbb030000098162020201f47bd8c32cbb0300000981630203010001ff0c001c7a22c96eb8a221",
    ),
    ("expiring-large", "1800d8c32cbb03000003010161c001407c0162c002000163c0030c00298a66446ef0d668"),
    ("large", "04010166c3094046017a7ae03900017a7a0a00f52cbfbb6ba7997a"),
    (
        "sorted",
        "111d1d0000000600816302dffd0281610283312e350481620283696e6604ff0a008ad580ebec10beeb",
    ),
    ("zlarge", "0501c3094046016d6de03900016d6d9a9999999999b93f0a00ff7dd274e7c2685d"),
    (
        "nodes",
        "1203020d0d0000000200816102816202ff020d0d0000000200816302816402ff020a0a0000000100816502ff0a00ec52\
         36a76020a1db",
    ),
    (
        "stream",
        "13011000000000000000050000000000000001c3404a405112510000001f000301010102018166028167020020090000\
         200105010181780205600c601c0079200c40080edfff020101856f7468657206030106202000044013030401817a2021\
         00ff03090005010700040103677270050281ffffffffffffffff0100000000000000050000000000000002c7e65598a2\
         010000010103616e6ec7e65598a201000001000000000000000500000000000000020a0078b550c576d8bed8",
    ),
];

/// Commands for the keys above, with the replies of Redis.
const CONTENT: &[(&str, &str)] = &[
    ("get text", "a value"),
    ("get number", "-77"),
    ("get wide", "100000"),
    ("strlen long", "120"),
    ("getrange long 117 -1", "abc"),
    ("lrange list 0 -1", "a -5 300 70000 5000000000"),
    ("smismember ints 1 2 300 3", "1 1 1 0"),
    ("scard set", "3"),
    ("smismember set x 1 y", "1 1 0"),
    ("hmget hash f g", "v 12"),
    ("hmget expiring a b c", "1 2 3"),
    ("hpexpiretime expiring fields 3 a b c", "4102444800000 4102444800123 -1"),
    ("hmget expiring-large a b c", "1 2 3"),
    ("hpexpiretime expiring-large fields 3 a b c", "4102444800000 4102444800123 -1"),
    ("hstrlen large f", "70"),
    ("zrange sorted 0 -1 withscores", "c -3 a 1.5 b inf"),
    ("zrange zlarge 0.2 +inf byscore", ""),
    ("zcount zlarge 0.1 0.1", "1"),
    ("lrange nodes 0 -1", "a b c d e"),
    ("xrange stream - +", "5-1 f 1 g x 5-2 f 2 g y 9-0 f 4 g z"),
    ("xpending stream grp", "1 5-2 5-2 ann 1"),
    ("xreadgroup group grp ben streams stream >", "stream 9-0 f 4 g z"),
    ("xadd stream 9-* f v", "9-1"),
];

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

/// The texts and numbers in a reply.
pub(crate) fn flat(reply: &Reply) -> String {
    match reply {
        Reply::Status(text) => text.to_string(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(data) => String::from_utf8(data.to_vec()).unwrap(),
        Reply::Double(text) => text.clone(),
        Reply::Null => "null".to_owned(),
        Reply::Array(all)
        | Reply::Map(all)
        | Reply::Set(all)
        | Reply::Pairs(all)
        | Reply::Named(all) => all.iter().map(flat).collect::<Vec<_>>().join(" "),
        other => format!("{other:?}"),
    }
}

fn restore(space: &mut Keyspace, name: &str, options: &str, payload: &[u8]) -> Reply {
    let mut line = words(&format!("restore {name} 0 payload{options}"));
    line[3] = Bytes::copy_from_slice(payload);
    space.work(0).call(&line)
}

fn dump(space: &mut Keyspace, name: &str) -> Vec<u8> {
    match space.work(0).call(&words(&format!("dump {name}"))) {
        Reply::Bulk(data) => data.to_vec(),
        other => panic!("{name}: {other:?}"),
    }
}

fn from_hex(hex: &str) -> Vec<u8> {
    let pairs = hex.as_bytes().chunks(2).map(|pair| std::str::from_utf8(pair).unwrap());
    pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect()
}

fn payloads() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    DUMPED.iter().map(|(name, hex)| (*name, from_hex(hex)))
}

fn restored() -> Keyspace {
    let mut space = Keyspace::default();
    space.begin_entry(1000, 7, false);
    for (name, payload) in payloads() {
        assert_eq!(restore(&mut space, name, "", &payload), Reply::OK, "{name}");
    }
    space
}

fn check(space: &mut Keyspace) {
    for (command, expected) in CONTENT {
        assert_eq!(flat(&space.work(0).call(&words(command))), *expected, "{command}");
    }
}

#[test]
fn keys_of_redis_are_restored() {
    check(&mut restored());
}

#[test]
fn current_payloads_need_level_4() {
    // The first two are from Redis 8.8, and the last is from Valkey 9.1.
    for (hex, command, expected) in [
        ("000568656c6c6f0e00112907093607347b", "get k", "hello"),
        (
            "1b0110000001a2cda97eb400000000000000001d1d0000000a0001010001010181660200010201000100018176020401ff01\
             81000001a2cda97eb40081000001a2cda97eb4000000010040644064010870726f647563657201076d657373616765810000\
             01a2cda97eb40001000e004699753b37f32fd2",
            "xlen k",
            "1",
        ),
        (
            "16010161c00100d8c32cbb0300005000b133a38cf0164cbf",
            "hpexpiretime k fields 1 a",
            "4102444800000",
        ),
    ] {
        let mut space = Keyspace::default();
        space.set_rules(Rules::Level3);
        space.begin_entry(1000, 7, false);
        assert!(
            flat(&restore(&mut space, "k", "", &from_hex(hex))).contains("version or checksum")
        );
        space.set_rules(Rules::Level4);
        assert_eq!(restore(&mut space, "k", "", &from_hex(hex)), Reply::OK, "{command}");
        assert_eq!(flat(&space.work(0).call(&words(command))), expected);
    }
}

#[test]
fn own_dumps_are_restored() {
    let mut space = restored();
    for (name, _) in DUMPED {
        let payload = dump(&mut space, name);
        let refusal = Error::new("BUSYKEY Target key name already exists.");
        assert_eq!(restore(&mut space, name, "", &payload), Reply::Error(refusal));
        assert_eq!(restore(&mut space, name, " replace", &payload), Reply::OK, "{name}");
    }
    check(&mut space);
}

#[test]
fn damaged_payloads_are_refused() {
    let mut space = restored();
    for (name, payload) in payloads() {
        for at in 0..payload.len() {
            let mut damaged = payload.clone();
            damaged[at] ^= 0x11;
            let reply = restore(&mut space, "damaged", "", &damaged);
            assert!(matches!(reply, Reply::Error(_)), "{name}, byte {at}: {reply:?}");
        }
    }
}

/// Recomputes the checksum.
fn seal(payload: &mut [u8]) {
    let end = payload.len() - 8;
    let add = |sum: u64, byte: &u8| {
        (0..8).fold(sum ^ u64::from(*byte), |sum, _| {
            sum >> 1 ^ if sum & 1 == 1 { 0x95AC_9329_AC4B_C9B5 } else { 0 }
        })
    };
    let sum = payload[..end].iter().fold(0, add);
    payload[end..].copy_from_slice(&sum.to_le_bytes());
}

#[test]
fn forged_payloads_do_no_harm() {
    /// RDB types. The type is the first byte of a payload.
    const HASHES_WITH_DEADLINES: [u8; 3] = [22, 24, 25];
    let seed = std::env::var("QUORATE_SEED").map_or(fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let payloads: Vec<_> = payloads().collect();
    let mut space = Keyspace::default();
    let mut accepted = 0;
    for _ in 0..20_000 {
        // Each payload is an entry, because the commands of one entry share a limit on their steps.
        let _ = space.finish();
        space.begin_entry(1000, 7, false);
        let (_, payload) = &payloads[random.usize(..payloads.len())];
        let mut forged = payload.clone();
        for _ in 0..=random.usize(..3) {
            let at = random.usize(..payload.len() - 10);
            forged[at] = random.u8(..);
        }
        seal(&mut forged);
        if restore(&mut space, "forged", " replace", &forged) == Reply::OK {
            accepted += 1;
            // A hash whose fields have all expired is accepted, but not stored.
            let has_deadlines = HASHES_WITH_DEADLINES.contains(&forged[0]);
            if has_deadlines && flat(&space.work(0).call(&words("exists forged"))) == "0" {
                continue;
            }
            assert!(!dump(&mut space, "forged").is_empty());
            for command in ["xrange forged - +", "xinfo stream forged full", "lrange forged 0 -1"] {
                space.work(0).call(&words(command));
            }
        }
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn earlier_releases_refuse_it_and_so_does_their_level() {
    let mut space = Keyspace::default();
    space.set_rules(Rules::Level1);
    space.begin_entry(1000, 7, false);
    let reply = flat(&space.work(0).call(&words("dump a")));
    assert!(reply.contains("ERR unknown command 'dump'"), "{reply}");
}

/// Regression: after a correction of the wall clocks, the idle time of restored stream entries was either years or
/// zero.
#[test]
fn idle_times_of_pending_entries_survive_on_clusters_with_other_clocks() {
    const UNIX_MS: u64 = 1_700_000_000_000;
    let call = |space: &mut Keyspace, (clock_ms, unix_ms): (u64, u64), line: &[Bytes]| {
        space.begin_entry(clock_ms, 7, false);
        space.set_time_of_day(unix_ms, 0);
        let reply = space.work(0).call(line);
        let _ = space.finish();
        reply
    };
    let mut one = Keyspace::default();
    let mut other = Keyspace::default();
    for line in [
        "xgroup create stream group 0 mkstream",
        "xadd stream 1-0 field value",
        "xreadgroup group group consumer streams stream >",
    ] {
        call(&mut one, (50_000, UNIX_MS), &words(line));
    }
    let Reply::Bulk(payload) = call(&mut one, (51_000, UNIX_MS + 1000), &words("dump stream"))
    else {
        panic!("a dump")
    };
    let mut restore = words("restore stream 0 payload");
    restore[3] = Bytes::copy_from_slice(&payload);
    let there = |after_ms: u64| (UNIX_MS * 2 + after_ms, UNIX_MS + after_ms);
    assert_eq!(call(&mut other, there(1000), &restore), Reply::OK);
    let pending = words("xpending stream group - + 9");
    let shown = flat(&call(&mut other, there(3000), &pending));
    assert!(shown.contains("3000"), "{shown}");
    for (space, now) in [(&mut one, (53_000, UNIX_MS + 3000)), (&mut other, there(3000))] {
        let shown = flat(&call(space, now, &words("xinfo stream stream full")));
        assert!(shown.contains(&format!("seen-time {UNIX_MS} ")), "{shown}");
    }
}

#[test]
fn redis_restores_them() {
    let Some((address, _in_use)) = crate::oracle::reserve() else { return };
    let mut server = BufReader::new(TcpStream::connect(address).unwrap());
    let mut call = |args: &[Bytes]| {
        let mut out = format!("*{}\r\n", args.len()).into_bytes();
        for arg in args {
            out.extend([format!("${}\r\n", arg.len()).as_bytes(), arg, b"\r\n"].concat());
        }
        server.get_mut().write_all(&out).unwrap();
        let mut line = String::new();
        server.read_line(&mut line).unwrap();
        let Some(len) = line.trim_end().strip_prefix('$') else { return line.into_bytes() };
        let mut data = vec![0; len.parse::<usize>().unwrap() + 2];
        server.read_exact(&mut data).unwrap();
        data.truncate(data.len() - 2);
        data
    };
    let mut space = restored();
    for (name, _) in DUMPED {
        let mut line = words(&format!("restore {name} 0 payload replace"));
        line[3] = dump(&mut space, name).into();
        assert_eq!(call(&line), b"+OK\r\n", "{name}");
        let payload = call(&words(&format!("dump {name}")));
        assert_eq!(restore(&mut space, name, " replace", &payload), Reply::OK, "{name}");
    }
    check(&mut space);
}
