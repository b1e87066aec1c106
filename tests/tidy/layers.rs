//! Which module may import which, and which directories may name an external crate.

use crate::source::paths_in;
use crate::{Finding, finds, passes};

/// Modules that may import only each other. Every module may use them.
const LEAVES: &[&str] = &["pb", "limits", "identity", "level"];

/// Helpers that every layer may use.
const HELPERS: &[&str] =
    &["config", "logging", "memory", "metrics", "tasks", "data_dir", "clock", "release", "tls"];

/// The layers of the server, and what each may import; see `docs/architecture.md`.
/// `main → server → { net | bootstrap } → api → member → { raft | watch } → state → storage`, with `wal` under `raft`.
/// `state`, `storage` and `wal` are crates, whose manifests say what they may import.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "main",
        &[
            "server",
            "net",
            "bootstrap",
            "api",
            "member",
            "raft",
            "watch",
            "wal",
            "state",
            "storage",
        ],
    ),
    ("server", &["net", "bootstrap", "api", "member", "raft", "watch", "wal", "state", "storage"]),
    ("net", &["api", "member", "raft"]),
    ("bootstrap", &["member", "raft", "wal", "state", "storage"]),
    ("api", &["member", "raft", "watch", "state"]),
    ("member", &["raft", "watch", "wal", "state", "storage"]),
    ("raft", &["wal", "state", "storage"]),
    ("watch", &["state", "storage"]),
    ("wal", &[]),
    ("state", &[]),
    ("storage", &[]),
];

/// Directories that may use gRPC.
const TONIC: &[&str] = &[
    "src/api/",
    "src/bootstrap/",
    "src/net/",
    "src/raft/",
    "src/server/",
    "crates/client/",
    "crates/ctl/",
    "crates/proto/",
];

/// External crates that only some directories may use, so that a change of such a crate's interface affects only those
/// directories.
const CRATES: &[(&str, &[&str])] = &[
    ("openraft", &["src/raft/"]),
    ("openraft_rt_tokio", &["src/raft/"]),
    ("sled", &["crates/storage/"]),
    ("tonic", TONIC),
    ("tonic_prost", TONIC),
];

pub(crate) fn check(path: &str, code: &str) -> Vec<Finding> {
    let mut findings = check_crates(path, code);
    if path.starts_with("src/") {
        findings.extend(check_imports(path, code));
        findings.extend(check_front_ends(path, code));
    }
    findings
}

/// Finds imports between modules of the server that the layers forbid.
fn check_imports(path: &str, code: &str) -> Vec<Finding> {
    let own = top_module(path);
    let mut findings = Vec::new();
    for (line, segments) in paths_in(code) {
        let Some(other) = our_module(path, &segments) else { continue };
        if let Some(rule) = forbidden(own, &other) {
            findings.push(Finding::new(path, line, rule));
        }
    }
    findings
}

/// Checks that the front ends do not depend on each other. They may share only `grpc`, `shutdown` and their services.
/// Also checks that they do not block on the state.
fn check_front_ends(path: &str, code: &str) -> Vec<Finding> {
    let Some(own) = path.strip_prefix("src/api/").and_then(|rest| rest.split('/').next()) else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    for (line, segments) in paths_in(code) {
        if let ["crate", "api", other, ref rest @ ..] =
            segments.iter().map(String::as_str).collect::<Vec<_>>()[..]
            && other != own
            && rest.first() != Some(&"service")
            && !["grpc", "shutdown"].contains(&other)
        {
            findings.push(Finding::new(
                path,
                line,
                format!("the front end `{own}` must not use `{other}`"),
            ));
        }
    }
    for (number, line) in code.lines().enumerate() {
        if line.contains(".blocking_state()") {
            findings.push(Finding::new(path, number + 1, "front ends must await the state"));
        }
    }
    findings
}

/// The rule that an import of `other` by `own` breaks, if any.
fn forbidden(own: &str, other: &str) -> Option<String> {
    let known = |module| {
        LEAVES.contains(&module)
            || HELPERS.contains(&module)
            || LAYERS.iter().any(|(layer, _)| *layer == module)
    };
    if own == other || own == "lib" {
        return None;
    }
    if let Some(unknown) = [own, other].into_iter().find(|module| !known(module)) {
        return Some(format!("tests/tidy/layers.rs has no layer for module `{unknown}`"));
    }
    let allowed = match LAYERS.iter().find(|(layer, _)| *layer == own) {
        _ if LEAVES.contains(&other) => true,
        Some((_, right)) => right.contains(&other) || HELPERS.contains(&other),
        // A leaf may use only leaves. A helper may also use other helpers.
        None => HELPERS.contains(&own) && HELPERS.contains(&other),
    };
    (!allowed).then(|| format!("`{own}` must not import `{other}`: imports point right only"))
}

/// The module below the crate's root that a file belongs to.
fn top_module(path: &str) -> &str {
    let inner = path.strip_prefix("src/").unwrap_or(path);
    let end = inner.find(['/', '.']).unwrap_or(inner.len());
    &inner[..end]
}

/// The module of this crate that a path names, if the path starts at the crate's root.
fn our_module(path: &str, segments: &[String]) -> Option<String> {
    let is_bin = top_module(path) == "main";
    match segments.first()?.as_str() {
        "quorate" if is_bin => segments.get(1).cloned(),
        "crate" if !is_bin => segments.get(1).cloned(),
        "super" if !is_bin => {
            let climbed = segments.iter().take_while(|s| *s == "super").count();
            (climbed == depth(path)).then(|| segments.get(climbed).cloned()).flatten()
        }
        _ => None,
    }
}

/// The number of `super` segments in the path from a file's module to the crate's root.
fn depth(path: &str) -> usize {
    let inner = path.strip_prefix("src/").unwrap_or(path);
    inner.split('/').filter(|part| !matches!(*part, "mod.rs" | "lib.rs" | "main.rs")).count()
}

fn check_crates(path: &str, code: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (line, segments) in paths_in(code) {
        let Some((name, folders)) = CRATES.iter().find(|(name, _)| *name == segments[0]) else {
            continue;
        };
        if !folders.iter().any(|folder| path.starts_with(folder)) {
            let rule = format!("`{name}` is named only in {}", folders.join(", "));
            findings.push(Finding::new(path, line, rule));
        }
    }
    findings
}

/// Checks that the member names no data model, not even in comments and tests.
pub(crate) fn check_member(path: &str, text: &str) -> Vec<Finding> {
    if !path.starts_with("src/member/") {
        return Vec::new();
    }
    let finding = |(number, line): (usize, &str)| {
        let name = ["redis", "zookeeper", "dynamodb"].into_iter().find(|it| line.contains(it))?;
        Some(Finding::new(path, number + 1, format!("`{name}` belongs behind `LogHooks`")))
    };
    text.to_lowercase().lines().enumerate().filter_map(finding).collect()
}

#[test]
fn data_models_are_found_in_the_member() {
    finds("src/member/tests.rs", "//! Header.\n// For ZooKeeper.\n", "2: `zookeeper` belongs");
    passes("src/api/a.rs", "//! Header.\n// For ZooKeeper.\n");
}

#[test]
fn imports_that_point_left_are_found() {
    let left = [
        ("src/watch/a.rs", "use crate::member::Handle;", "`watch` must not import `member`"),
        ("src/watch/a.rs", "use crate::{pb, raft::X};", "`watch` must not import `raft`"),
        ("src/bootstrap/a.rs", "use crate::net::X;", "`bootstrap` must not import `net`"),
        ("src/raft/a.rs", "fn f() { crate::watch::Hub::new() }", "`raft` must not import `watch`"),
        ("src/watch/a.rs", "use super::super::raft::X;", "`watch` must not import `raft`"),
        ("src/watch/mod.rs", "use super::raft::X;", "`watch` must not import `raft`"),
        ("src/limits.rs", "use crate::pb::{\n    a,\n};\nuse crate::config::C;", "5: `limits`"),
        ("src/api/etcd/kv.rs", "use crate::{\n    limits,\n    server::{self, X},\n};", "4: `api`"),
        ("src/redis/a.rs", "use crate::member::Handle;", "no layer for module `redis`"),
    ];
    for (path, code, expected) in left {
        finds(path, &format!("//! Header.\n{code}\n"), expected);
    }
}

#[test]
fn imports_that_point_right_pass() {
    let right = [
        ("src/main.rs", "use quorate::{config::Config, server};"),
        ("src/lib.rs", "pub mod state;\npub use crate::state::State;"),
        ("src/api/etcd/kv.rs", "use crate::member::{self, Handle};\nuse crate::metrics;"),
        ("src/raft/log_store.rs", "use super::codec::X;\nuse crate::wal::Wal;"),
        ("src/watch/a/b.rs", "use super::super::range::R;\nuse crate::storage::Backend;"),
        ("src/watch/a.rs", "// use crate::raft::X;\nconst T: &str = \"crate::raft\";"),
        ("src/watch/a.rs", "#[cfg(test)]\nmod tests {\n    use crate::raft::X;\n}"),
        ("src/watch/a.rs", "fn f<'a>(c: char) -> bool { c == '{' || c == '\"' || c == '\\'' }"),
        ("src/config/mod.rs", "use crate::logging::LogSettings;\nuse super::identity::MemberId;"),
        ("src/member/mod.rs", "pub(in crate::member) fn f() {}"),
    ];
    for (path, code) in right {
        passes(path, &format!("//! Header.\n{code}\n"));
    }
}

#[test]
fn external_crates_outside_of_their_folders_are_found() {
    for (path, code, expected) in [
        ("src/member/a.rs", "use openraft::Raft;", "`openraft` is named only in src/raft/"),
        ("src/raft/a.rs", "fn f() { sled::open(1) }", "`sled` is named only in crates/storage/"),
        ("src/member/a.rs", "use {bytes::Bytes, tonic::Status};", "`tonic` is named only in"),
        ("crates/state/src/a.rs", "fn f(x: tonic::Code) {}", "`tonic` is named only in"),
    ] {
        finds(path, &format!("//! Header.\n{code}\n"), expected);
    }
    passes("src/raft/a.rs", "//! Header.\nuse openraft::Raft;\n");
    passes("src/server/a.rs", "//! Header.\nuse crate::storage::sled::SledBackend;\n");
    passes("src/server/a.rs", "//! Header: openraft and sled are fine in words.\nlet sled = 1;\n");
}

#[test]
fn front_ends_that_use_each_other_or_lock_the_state_are_found() {
    let other = "//! Header.\nuse crate::api::etcd::Api;\n";
    finds("src/api/http/a.rs", other, "2: the front end `http` must not use `etcd`");
    passes("src/api/etcd/a.rs", other);
    passes("src/api/http/a.rs", "//! Header.\nuse crate::api::grpc::Body;\n");
    let lock = "//! Header.\nfn f(member: &Member) {\n    member.reads.blocking_state();\n}\n";
    finds("src/api/etcd/a.rs", lock, "3: front ends must await");
    passes("src/member/a.rs", lock);
}
