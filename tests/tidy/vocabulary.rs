//! Words that this project has replaced by the terms of the field.

use crate::Finding;
use crate::source::occurs;
use crate::{finds, passes};

/// Retired words and what to write instead. Compound names count: `NewDoor` and `old_door` contain `door`.
const RETIRED: &[(&str, &str)] = &[
    ("anybody", "the client, caller or member"),
    ("badge", "client entry"),
    ("badges", "client entries"),
    ("birth", "cluster incarnation"),
    ("bury", "clean up, remove"),
    ("calm", "healthy, without faults"),
    ("demolition", "removal"),
    ("door", "API or front end"),
    ("doors", "APIs or front ends"),
    ("excuse", "allow an error"),
    ("excuses", "allowed errors"),
    ("greeter", "TLS acceptor"),
    ("hall", "client registry"),
    ("judge", "checker, check"),
    ("judges", "checkers, checks"),
    ("lapse", "log regression"),
    ("newcomer", "pending handshake or new member"),
    ("newcomers", "pending handshakes or new members"),
    ("nobody", "no client, no member"),
    ("ordeal", "fault test"),
    ("papers", "TLS configuration"),
    ("premises", "data directory"),
    ("seat", "worker"),
    ("seats", "workers"),
    ("somebody", "a client, caller or member"),
    ("stories", "scenarios"),
    ("story", "scenario"),
    ("stranger", "unauthenticated client or unknown member"),
    ("strangers", "unauthenticated clients or unknown members"),
    ("tenant", "owner"),
    ("tenants", "owners"),
    ("visitor", "client"),
    ("visitors", "clients"),
    ("whoever", "the client, caller or member that"),
    ("whomever", "the client, caller or member that"),
    ("wish", "request"),
    ("wishes", "requests"),
];

/// Places where a retired word is allowed, because it is a quotation or a name in a message or file. Each entry is a
/// path prefix and the text that is allowed in those files.
const ALLOWED: &[(&str, &str)] = &[
    // The name of a user without permissions.
    ("crates/state/src/auth/tests.rs", "nobody"),
    ("apis/zookeeper/model/tests/", "nobody"),
    ("tests/interop/ctl_users.sh", "nobody"),
    ("tests/process/etcd/auth.rs", "nobody"),
    ("tests/scripts/conformance/", "nobody"),
    ("tests/support/conformance/", "nobody"),
    // A trait of serde.
    ("crates/client/src/view/tree.rs", "Visitor"),
    ("crates/client/src/view/tree.rs", "visitor"),
    ("apis/dynamodb/model/src/tape.rs", "Visitor"),
    // The incarnation of a cluster in the file IDENTITY and in the metadata of calls, since release 0.1.0.
    ("docs/", "`birth`"),
    ("crates/base/src/data_dir.rs", "\"birth \""),
    ("crates/raft/src/peers/version.rs", "quorate-birth"),
    ("proto/quorate/peer.proto", "//   birth "),
];

/// Files that others wrote, that programs generate, or that contain recorded data.
const SKIPPED: &[&str] = &[
    "Cargo.lock",
    "console/dist/",
    "console/package-lock.json",
    "console/src/kubernetes/schema.txt",
    "proto/etcd/",
    "crates/proto/src/generated/",
    "tests/corpus/",
    "tests/fixtures/",
    "tests/tidy/vocabulary.rs",
];

pub(crate) fn check(path: &str, text: &str) -> Vec<Finding> {
    if SKIPPED.iter().any(|skipped| path.starts_with(skipped)) {
        return Vec::new();
    }
    let allowed: Vec<&str> =
        ALLOWED.iter().filter(|(at, _)| path.starts_with(at)).map(|(_, text)| *text).collect();
    // As a fast path, find the retired words that occur anywhere in the file, even as substrings. Most files have none.
    let lower = text.to_lowercase();
    let retired: Vec<_> = RETIRED.iter().filter(|(word, _)| occurs(word, &lower)).collect();
    let mut findings = Vec::new();
    for (number, (line, lower)) in text.lines().zip(lower.lines()).enumerate() {
        if !retired.iter().any(|(word, _)| occurs(word, lower)) {
            continue;
        }
        let line = allowed.iter().fold(line.to_owned(), |line, text| line.replace(text, " "));
        for part in parts(&line) {
            if let Some((word, instead)) = retired.iter().find(|it| part.eq_ignore_ascii_case(it.0))
            {
                let rule = format!("`{word}` is retired; write: {instead}");
                findings.push(Finding::new(path, number + 1, rule));
            }
        }
    }
    findings
}

/// The words of a line, with compound names taken apart: `OldDoor`, `old_door` and `OLD_DOOR` are two words each.
fn parts(line: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    for word in line.split(|c: char| !c.is_ascii_alphabetic()) {
        let bytes = word.as_bytes();
        let mut start = 0;
        for at in 1..bytes.len() {
            if bytes[at].is_ascii_uppercase() && bytes[at - 1].is_ascii_lowercase() {
                parts.push(&word[start..at]);
                start = at;
            }
        }
        parts.push(&word[start..]);
    }
    parts
}

#[test]
fn retired_words_are_found_in_names_and_texts() {
    for line in ["let old_door = 1;", "struct OldDoor;", "// A door.", "const DOOR_MAX: u8 = 1;"] {
        finds("src/a.rs", &format!("//! Header.\n{line}\n"), "2: `door` is retired");
        finds("docs/a.md", &format!("{line}\n"), "1: `door` is retired");
    }
    passes("src/a.rs", "//! Header.\nstruct Doorbell;\n// Two indoor sensors.\n");
    assert!(RETIRED.is_sorted(), "the list is in alphabetical order");
}
