//! The rules about layers that the dependencies between the crates cannot express.

use crate::source::paths_in;
use crate::{Finding, finds, passes};

/// Directories, and the paths that their code must not use.
const FORBIDDEN: &[(&str, &[&str])] = &[
    // Within the package `quorate`: `server → { net → api | bootstrap }`.
    ("src/net/", &["crate::server", "crate::bootstrap"]),
    ("src/bootstrap/", &["crate::server", "crate::net", "crate::api"]),
    ("src/api/", &["crate::server", "crate::net", "crate::bootstrap", "quorate_storage"]),
    // Front ends do not use each other.
    ("src/api/etcd/", &["crate::api::http"]),
    ("src/api/http/", &["crate::api::etcd"]),
    // Within `quoratectl`: `commands → restore → backup`, and `commands → { import | sync | migrate } → keys`.
    ("crates/ctl/src/backup/", &["crate::commands", "crate::restore"]),
    ("crates/ctl/src/import/", &["crate::commands"]),
    ("crates/ctl/src/keys/", &["crate::commands"]),
    ("crates/ctl/src/migrate/", &["crate::commands"]),
    ("crates/ctl/src/restore/", &["crate::commands"]),
    ("crates/ctl/src/snapshot/", &["crate::commands"]),
    ("crates/ctl/src/supervisor/", &["crate::commands"]),
    ("crates/ctl/src/sync/", &["crate::commands"]),
];

/// The crates that know a data model only through the state and through hooks.
const CORE: &[&str] = &["crates/member/", "crates/raft/"];

/// A released RPC between members, in lower case. It also reports the wall clock.
const WIRE_NAMES: &[&str] = &["redisstatus", "redis_status"];

pub(crate) fn check(path: &str, code: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (directory, forbidden) in FORBIDDEN.iter().filter(|rule| path.starts_with(rule.0)) {
        for (line, segments) in paths_in(code) {
            let used = segments.join("::") + "::";
            if let Some(name) = forbidden.iter().find(|name| used.starts_with(&format!("{name}::")))
            {
                findings.push(Finding::new(
                    path,
                    line,
                    format!("{directory} must not use `{name}`"),
                ));
            }
        }
    }
    if ["src/api/", "crates/grpc/", "apis/"].iter().any(|front_end| path.starts_with(front_end)) {
        for (number, line) in code.lines().enumerate() {
            if line.contains(".blocking_state()") {
                findings.push(Finding::new(path, number + 1, "front ends must await the state"));
            }
        }
    }
    findings
}

/// Checks that the core names no data model, not even in comments and tests.
pub(crate) fn check_core(path: &str, text: &str) -> Vec<Finding> {
    if !CORE.iter().any(|package| path.starts_with(package)) {
        return Vec::new();
    }
    let text = WIRE_NAMES.iter().fold(text.to_lowercase(), |text, name| text.replace(name, ""));
    let finding = |(number, line): (usize, &str)| {
        let name = ["redis", "zookeeper", "dynamodb"].into_iter().find(|it| line.contains(it))?;
        Some(Finding::new(path, number + 1, format!("`{name}` belongs behind `FrontEnd`")))
    };
    text.lines().enumerate().filter_map(finding).collect()
}

#[test]
fn data_models_are_found_in_the_core() {
    let comment = "//! Header.\n// For ZooKeeper.\n";
    finds("crates/member/src/tests.rs", comment, "2: `zookeeper` belongs");
    finds("crates/raft/Cargo.toml", "quorate-redis.workspace = true\n", "1: `redis` belongs");
    passes("crates/raft/src/a.rs", "//! Header.\nuse quorate_proto::RedisStatusReply;\n");
    passes("src/api/a.rs", comment);
}

#[test]
fn forbidden_imports_are_found() {
    let nested = "//! Header.\nuse crate::{\n    api,\n    server::{self, X},\n};\n";
    finds("src/net/a.rs", nested, "4: src/net/ must not use `crate::server`");
    passes("src/server/a.rs", nested);
    let other = "//! Header.\nuse crate::api::etcd::Api;\n";
    finds("src/api/http/a.rs", other, "2: src/api/http/ must not use `crate::api::etcd`");
    passes("src/api/etcd/a.rs", other);
}

#[test]
fn comments_strings_and_tests_are_no_imports() {
    for code in [
        "// use crate::server::X;\nconst T: &str = \"crate::server\";",
        "#[cfg(test)]\nmod tests {\n    use crate::server::X;\n}",
        "fn f<'a>(c: char) -> bool { c == '{' || c == '\"' || c == '\\'' }",
    ] {
        passes("src/net/a.rs", &format!("//! Header.\n{code}\n"));
    }
}

#[test]
fn front_ends_that_lock_the_state_are_found() {
    let lock = "//! Header.\nfn f(member: &Member) {\n    member.reads.blocking_state();\n}\n";
    finds("src/api/etcd/a.rs", lock, "3: front ends must await");
    finds("apis/redis/server/src/a.rs", lock, "3: front ends must await");
    passes("crates/member/src/a.rs", lock);
}
