//! Checks that pure crates use nothing nondeterministic. A crate has to be pure if members use it to apply the log,
//! because all members must compute the same result.

use crate::source::{paths_in, words};
use crate::{Finding, finds, is_server, passes};

/// Crates whose results may depend on more than their input, besides those of the server. All others are pure.
const IMPURE_PACKAGES: &[&str] = &[
    "crates/client/",  // networks and clocks
    "crates/ctl/",     // a program
    "crates/space/",   // free disk space
    "crates/dial/",    // network connections
    "crates/dns-srv/", // network requests
    "crates/http1/",   // network requests
    "crates/os/",      // system calls
    "crates/proto/",   // message types with gRPC clients
    "crates/storage/", // threads and files
    "crates/tasks/",   // threads, tasks and clocks
    "crates/tls/",     // files
    "crates/wal/",     // threads and files
];

/// Words that pure crates may not use. Time, randomness, hash order, tasks and log lines differ between members, and
/// floating point results may differ between machines.
pub(crate) const IMPURE: &[&str] = &[
    "async",
    "await",
    "tokio",
    "Instant",
    "SystemTime",
    "HashMap",
    "HashSet",
    "f32",
    "f64",
    "rand",
    "fastrand",
    "tracing",
];

/// Exceptions in pure crates: a path, and the words that are allowed there. Each comment says why these words cannot
/// make members diverge.
const EXCEPTIONS: &[(&str, &[&str])] = &[
    // Redis scores are floating point. Their functions come from `libm`, which is the same on every machine.
    ("apis/redis/model/src/", &["f32", "f64"]),
    // Floating point is used only for numbers in the JSON of requests. Numbers in the log are decimals.
    ("apis/dynamodb/model/src/tape.rs", &["f64"]),
    // Fractions in flags are floating point, as in Go. The state does not use this crate.
    ("crates/go-duration/src/", &["f64"]),
    // These maps and sets are used for lookups. Their iteration order never affects a result.
    ("apis/redis/model/src/spec.rs", &["HashMap"]),
    ("apis/redis/model/src/commands/combine.rs", &["HashMap", "HashSet"]),
    ("apis/redis/model/src/commands/sets.rs", &["HashSet"]),
    ("apis/redis/model/src/script/program.rs", &["HashMap"]),
    // Watches belong to the connections of one member.
    ("apis/zookeeper/model/src/watches.rs", &["HashMap"]),
];

/// Files that read a clock of the standard library. All other code uses `clock` of `crates/tasks`, which the simulation
/// controls.
const CLOCK_READERS: &[&str] = &[
    "crates/client/src/clock.rs",
    "crates/ctl/src/calendar.rs",
    "crates/ctl/src/commands/access/cert.rs",
    "crates/ctl/src/client/clock.rs",
    "crates/ctl/src/client/zookeeper/connection.rs",
    "crates/storage/src/sled/writer.rs",
    "crates/tasks/src/clock.rs",
    "crates/wal/src/writer.rs",
    "crates/base/src/logging/mod.rs",
];

pub(crate) fn is_pure(path: &str) -> bool {
    !is_server(path) && !IMPURE_PACKAGES.iter().any(|package| path.starts_with(package))
}

pub(crate) fn check(path: &str, code: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !CLOCK_READERS.contains(&path) {
        for (line, segments) in paths_in(code) {
            if let [.., clock @ ("Instant" | "SystemTime"), "now"] = &as_strs(&segments)[..] {
                let rule = format!("`{clock}::now` is for `clock` of crates/tasks");
                findings.push(Finding::new(path, line, rule));
            }
        }
    }
    if !is_pure(path) {
        return findings;
    }
    for (line, _, word) in words(code) {
        if IMPURE.contains(&word) && !is_exception(path, word) {
            findings.push(Finding::new(path, line, format!("`{word}` makes members differ")));
        }
    }
    findings
}

pub(crate) fn is_exception(path: &str, word: &str) -> bool {
    EXCEPTIONS.iter().any(|(prefix, words)| path.starts_with(prefix) && words.contains(&word))
}

fn as_strs(segments: &[String]) -> Vec<&str> {
    segments.iter().map(String::as_str).collect()
}

#[test]
fn impure_words_are_found_only_in_the_code_of_pure_crates() {
    let code = "//! Header.\nfn f() {\n    HashMap::new();\n}\n";
    finds("crates/state/src/a.rs", code, "3: `HashMap` makes members differ");
    passes("crates/member/src/a.rs", code);
    passes("crates/state/src/a.rs", "//! No HashMap, no async.\nlet a = \"f64\"; // tokio\n");
    let test = "//! Header.\n#[cfg(test)]\nmod tests {\n    use tokio::x;\n}\n";
    passes("crates/state/src/a.rs", test);
}

#[test]
fn clock_readers_are_found_outside_of_their_files() {
    let code = "//! Header.\nfn f() {\n    Instant::now();\n}\n";
    finds("crates/member/src/a.rs", code, "3: `Instant::now`");
    passes("crates/tasks/src/clock.rs", code);
    passes("crates/member/src/a.rs", "//! Header.\nfn f() {\n    clock::now();\n}\n");
}
