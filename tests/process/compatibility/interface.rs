//! Names that users, their tools and other members depend on: environment variables, commands, RPCs, metrics, JSON
//! fields, files, the interface of the Rust client, and the values of the Helm chart. `tests/internals/interface.rs`
//! checks the flags.
//!
//! `tests/interface/` lists these names, one file per kind. A listed name may be removed only if `CHANGELOG.md` gives a
//! reason. `QUORATE_BLESS=1 tests/run.sh interface::` updates the lists.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use granit_parser::{Event, Parser};
use quorate_tasks::clock;
use serde_json::Value;
use support::client::http_get;
use support::cluster::Cluster;
use support::interface::{Names, check, is_blessing, listed};
use support::program::{output, quoratectl};
use support::repository;
use support::server::program_under_test;

use super::rust_interface;

/// How long a new cluster may take to export all metrics and to create all files.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Checks names that appear only after a cluster has run for a moment.
async fn check_live(kind: &str, mut look: impl AsyncFnMut() -> Names) {
    let (_, listed) = listed(kind);
    let deadline = clock::now() + TIMEOUT;
    let mut found = Names::new();
    while clock::now() < deadline && (is_blessing() || found != listed) {
        found.extend(look().await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    check(kind, &found);
}

/// Adds the files below `folder` with this extension, except tests.
fn sources(folder: &Path, extension: &str, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("the sources are readable") {
        let path = entry.expect("the sources are readable").path();
        let is_test = path.file_name().is_some_and(|it| it.to_string_lossy().contains("tests"));
        if is_test {
            continue;
        }
        if path.is_dir() {
            sources(&path, extension, files);
        } else if path.extension().is_some_and(|it| it == extension) {
            files.push(path);
        }
    }
}

fn read_sources(folders: &[&str], extension: &str) -> Vec<String> {
    let mut files = Vec::new();
    folders.iter().for_each(|folder| sources(&repository().join(folder), extension, &mut files));
    let text = |path: &PathBuf| fs::read_to_string(path).expect("the sources are readable");
    files.iter().map(text).collect()
}

/// The sources of the server and of `quoratectl` that may read the environment.
const PROGRAM_SOURCES: [&str; 9] = [
    "src",
    "apis/dynamodb/server/src",
    "apis/redis/server/src",
    "apis/zookeeper/server/src",
    "crates/base/src",
    "crates/ctl/src",
    "crates/grpc/src",
    "crates/member/src",
    "crates/raft/src",
];

#[test]
fn environment_variables_remain() {
    let mut found = Names::new();
    for text in read_sources(&PROGRAM_SOURCES, "rs") {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for line in code.lines().filter(|line| !line.trim_start().starts_with("//")) {
            let is_read = line.contains("env::var");
            for word in line.split('"').skip(1).step_by(2) {
                let is_name = word.bytes().all(|b| b.is_ascii_uppercase() || b == b'_');
                let is_ours = word.starts_with("ETCD") || word.starts_with("QUORATE");
                if is_name && word.len() > 3 && (is_read || is_ours) {
                    found.insert(word.to_owned());
                }
            }
        }
    }
    check("environment", &found);
}

/// The paths of all calls, from the `.proto` files, and their paths in the JSON gateway.
#[test]
fn calls_remain() {
    let mut found = Names::new();
    for text in read_sources(&["proto/etcd", "proto/quorate"], "proto") {
        let mut package = "";
        let mut service = "";
        for line in text.lines() {
            match line.split([' ', '(', ';']).filter(|word| !word.is_empty()).collect::<Vec<_>>()[..]
            {
                ["package", name, ..] => package = name,
                ["service", name, ..] => service = name,
                ["rpc", name, ..] => {
                    found.insert(format!("/{package}.{service}/{name}"));
                }
                _ => {}
            }
        }
    }
    let table = repository().join("src/api/etcd/methods.rs");
    for line in fs::read_to_string(table).expect("the table of RPCs").lines() {
        // `Put Unary … "etcdserverpb.KV" "Put" ["kv/put"],`
        if let [_, service, " ", name, " [", paths @ ..] = &line.split('"').collect::<Vec<_>>()[..]
        {
            found.extend(
                paths.iter().step_by(2).map(|path| format!("/v3/{path} /{service}/{name}")),
            );
        }
    }
    check("calls", &found);
}

/// Adds the options in a help text, with the name of the command.
fn options(command: &str, help: &str, found: &mut Names) {
    for line in help.lines().map(str::trim_start).filter(|line| line.starts_with('-')) {
        // `-w, --write-out <WRITE_OUT>`
        let Some((_, flag)) = line.split_once("--") else { continue };
        let end = flag.find(|c: char| c != '-' && !c.is_ascii_alphanumeric());
        let flag = &flag[..end.unwrap_or(flag.len())];
        if flag != "help" {
            found.insert(format!("{command} --{flag}"));
        }
    }
}

/// Adds a command of `quoratectl` with its options and subcommands.
fn describe(words: &[&str], found: &mut Names) {
    let help = output(Command::new(quoratectl()).args(words).arg("--help")).stdout;
    let help = String::from_utf8(help).expect("help texts are UTF-8");
    let name = words.join(" ");
    found.insert(name.clone());
    options(&name, &help, found);
    let (_, commands) = help.split_once("Commands:\n").unwrap_or_default();
    for line in commands.lines().take_while(|line| !line.is_empty()) {
        // Descriptions are indented further than names.
        let command = line.strip_prefix("  ").filter(|line| !line.starts_with(' '));
        let command = command.and_then(|line| line.split(' ').next());
        if let Some(command) = command.filter(|name| *name != "help") {
            describe(&[words, &[command]].concat(), found);
        }
    }
}

#[test]
fn commands_of_quoratectl_remain() {
    let text = |words: &[&str]| {
        let text = output(Command::new(quoratectl()).args(words)).stdout;
        String::from_utf8(text).expect("help texts are UTF-8")
    };
    let mut found = Names::new();
    options("options", &text(&["options"]), &mut found);
    for line in text(&["help"]).lines().filter_map(|line| line.strip_prefix("  ")) {
        let name = line.split(' ').next().unwrap_or_default();
        if !matches!(name, "help" | "options") {
            describe(&[name], &mut found);
        }
    }
    // `--help` hides this flag. The tests of the package's units check that it works.
    found.insert("backup verify --default-max-age".to_owned());
    check("commands", &found);
}

#[test]
fn interface_of_the_rust_client_remains() {
    check("client", &rust_interface::list(&repository().join("crates/client/src")));
}

/// Adds the leaves of the next YAML value, which is at `path`. Returns false at the end of a list.
fn defaults<'a>(
    events: &mut impl Iterator<Item = Event<'a>>,
    path: &str,
    found: &mut Names,
) -> bool {
    let before = found.len();
    let leaf = match events.next() {
        Some(Event::Scalar { value, .. }) => format!("{value:?}"),
        Some(Event::MappingStart { .. }) => {
            while let Some(Event::Scalar { value: key, .. }) = events.next() {
                defaults(events, &format!("{path}.{key}"), found);
            }
            "{}".to_owned()
        }
        Some(Event::SequenceStart { .. }) => {
            while defaults(events, &format!("{path}[]"), found) {}
            "[]".to_owned()
        }
        _ => return false,
    };
    if found.len() == before {
        found.insert(format!("{path} = {leaf}"));
    }
    true
}

/// Adds the rules of `node`, the part of the JSON `schema` for the value at `path`. Each alternative gets its own line.
fn rules(schema: &Value, node: &Value, path: &str, found: &mut Names) {
    for (keyword, value) in node.as_object().expect("a schema is an object") {
        match (keyword.as_str(), value) {
            ("$schema" | "definitions" | "description", _) => {}
            ("$ref", Value::String(target)) => {
                rules(schema, schema.pointer(&target[1..]).expect("it is defined"), path, found);
            }
            ("properties", Value::Object(all)) => {
                for (name, node) in all {
                    rules(schema, node, &format!("{path}.{name}"), found);
                }
            }
            ("items", _) => rules(schema, value, &format!("{path}[]"), found),
            ("type" | "enum", Value::Array(all)) => {
                found.extend(all.iter().map(|value| format!("{path}: {keyword} {value}")));
            }
            _ => {
                found.insert(format!("{path}: {keyword} {value}"));
            }
        }
    }
}

#[test]
fn values_of_the_chart_remain() {
    let read =
        |name| fs::read_to_string(repository().join("deploy/helm/quorate").join(name)).unwrap();
    let mut found = Names::new();
    let values = read("values.yaml");
    let events = Parser::new_from_str(&values).map(|event| event.expect("the values are YAML").0);
    let mut events = events.skip_while(|event| !matches!(event, Event::MappingStart { .. }));
    defaults(&mut events, "", &mut found);
    let schema: Value = serde_json::from_str(&read("values.schema.json")).unwrap();
    rules(&schema, &schema, "", &mut found);
    check("chart", &found);
}

/// The name, type and labels of each metric that has a value.
fn metrics(text: &str) -> Names {
    let mut found = Names::new();
    for family in text.split("# TYPE ").skip(1) {
        let (head, samples) = family.split_once('\n').unwrap_or((family, ""));
        let samples: Vec<&str> = samples.lines().filter(|line| !line.starts_with('#')).collect();
        if samples.is_empty() {
            continue;
        }
        let mut names = BTreeSet::new();
        for labels in samples.iter().filter_map(|sample| sample.split_once('{')) {
            // Splitting at `="` yields the rest of the previous value, followed by the next label name.
            let (before_values, _) = labels.1.rsplit_once("=\"").unwrap_or_default();
            let parts = before_values.split("=\"");
            names.extend(parts.filter_map(|part| part.rsplit([',', '"']).next()));
        }
        let names: Vec<&str> = names.into_iter().collect();
        found.insert(format!("{head} {}", names.join(",")).trim_end().to_owned());
    }
    found
}

/// The paths of all values in a JSON document. Ids of members become `*`.
fn fields(value: &Value, path: &str, found: &mut Names) {
    match value {
        Value::Object(all) => {
            for (name, value) in all {
                let is_id = name.len() >= 12 && name.bytes().all(|b| b.is_ascii_hexdigit());
                fields(
                    value,
                    &format!("{path}.{}", if is_id { "*" } else { name.as_str() }),
                    found,
                );
            }
        }
        Value::Array(all) => {
            all.iter().for_each(|value| fields(value, &format!("{path}[]"), found));
        }
        _ => {
            found.insert(path.to_owned());
        }
    }
}

/// Collects the paths of the files below `folder`, with `N` in place of each number in a path. Skips the contents of
/// sled's directory, because sled chooses those names.
fn files(folder: &Path, path: &str, found: &mut Names) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        // Skip this directory, because its files depend on whether the storage has flushed yet.
        if name == "rows" {
            continue;
        }
        let mut path = path.to_owned();
        for c in name.chars() {
            match c {
                '0'..='9' if path.ends_with('N') => {}
                '0'..='9' => path.push('N'),
                _ => path.push(c),
            }
        }
        if entry.path().is_dir() && name != "sled" {
            files(&entry.path(), &(path + "/"), found);
        } else {
            found.insert(path);
        }
    }
}

#[tokio::test]
async fn metrics_pages_and_files_remain() {
    let flags = [
        "--metrics=extensive",
        "--quorate-redis-urls=redis://127.0.0.1:0",
        "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
        "--quorate-dynamodb-urls=http://127.0.0.1:0",
    ];
    let cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    check_live("metrics", async || {
        let mut found = Names::new();
        for endpoint in cluster.endpoints() {
            found.extend(metrics(&http_get(&endpoint, "/metrics").await));
        }
        found
    })
    .await;
    check_live("pages", async || {
        let mut found = Names::new();
        for member in &cluster.members {
            let peers = member.launched().addresses.peer_url.as_str();
            for (at, port, page) in [
                (member.endpoint(), "client", "/health"),
                (member.endpoint(), "client", "/version"),
                (member.endpoint(), "client", "/debug/vars"),
                (peers, "peer", "/version"),
                (peers, "peer", "/members"),
            ] {
                let text = http_get(at, page).await;
                let value = serde_json::from_str(&text).expect("the page is JSON");
                fields(&value, &format!("{port} {page} "), &mut found);
            }
        }
        found
    })
    .await;
    check_live("files", async || {
        let mut found = Names::new();
        for member in &cluster.members {
            files(&member.launched().data_dir, "", &mut found);
        }
        found
    })
    .await;
}
