//! The tests refuse a program that is older than its sources, and no other.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use support::stale::newer_source;

const ROOT_MANIFEST: &str = r#"[workspace.dependencies]
the-log = { path = "log" }
the-store = { path = "store" }
the-client = { path = "client" }

[package]
name = "server"

[dependencies]
bytes = "1"
the-store.workspace = true

[dev-dependencies]
the-client.workspace = true
"#;

/// A workspace after `cargo test`: each file, and its content.
const FILES: [(&str, &str); 17] = [
    ("Cargo.toml", ROOT_MANIFEST),
    (
        "store/Cargo.toml",
        "[package]\nname = \"the-store\"\n[dependencies]\nthe-log.workspace = true\n",
    ),
    ("log/Cargo.toml", "[package]\nname = \"the-log\"\n"),
    ("client/Cargo.toml", "[package]\nname = \"the-client\"\n"),
    ("main.rs", ""),
    ("tests.rs", ""),
    ("log/a b.rs", ""),
    ("client/lib.rs", ""),
    ("store/input", ""),
    ("debug/build/the-store/5/run/stdout", "cargo::rerun-if-changed=input\n"),
    ("debug/build/server/1/out/server", "the program"),
    ("debug/build/server/1/out/server.d", "server-1: main.rs\n\nmain.rs:\n"),
    ("debug/build/server/2/out/server-2.d", "server-2: main.rs tests.rs\n\nmain.rs:\ntests.rs:\n"),
    ("debug/build/the-log/3/out/libthe_log-3.rlib", ""),
    ("debug/build/the-log/3/out/the_log-3.d", "log/a\\ b.rs:\n"),
    ("debug/build/the-client/4/out/libthe_client-4.rlib", ""),
    ("debug/build/the-client/4/out/the_client-4.d", "client/lib.rs:\n"),
];

#[test]
fn only_a_changed_source_of_the_program_makes_it_stale() {
    let workspace = tempfile::tempdir().unwrap();
    let path = |file: &str| workspace.path().join(file);
    let touch = |file: &str, unix_seconds: u64| {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(unix_seconds);
        File::open(path(file)).unwrap().set_modified(time).unwrap();
    };
    for (file, content) in FILES {
        fs::create_dir_all(path(file).parent().unwrap()).unwrap();
        fs::write(path(file), content).unwrap();
        touch(file, 1000);
    }
    fs::hard_link(path("debug/build/server/1/out/server"), path("debug/server")).unwrap();
    let newer = || newer_source(&path("debug/server"), workspace.path(), Path::new("."));
    assert_eq!(newer(), None);

    for unused in ["tests.rs", "client/lib.rs"] {
        touch(unused, 2000);
        assert_eq!(newer(), None, "{unused}");
    }
    for used in ["main.rs", "log/a b.rs", "store/input"] {
        touch(used, 2000);
        assert_eq!(newer(), Some(PathBuf::from(used)));
        touch(used, u32::MAX.into());
        assert_eq!(newer(), None, "{used} has a time in the future");
    }
}
