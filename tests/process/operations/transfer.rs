//! `import`, `copy` and `undo` with doubtful input, among other writers, and with a history that retention has cut.

use std::fs;
use std::process::{Command, Stdio};

use support::client::metric;
use support::ctl::{command, ctl, try_ctl};
use support::program::quoratectl;
use support::server::{Server, program_under_test};
use support::wait::block_until;

use crate::client::setup::programs;

fn values(at: &str, prefix: &str) -> String {
    Vec::from_iter(ctl(at, &format!("get --prefix {prefix} --print-value-only")).lines()).join(" ")
}

/// Starts two imports at once, each of which changes other keys. Regression: both succeeded, and left a mixture.
fn race_imports(at: &str, keys: usize, rounds: usize) {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, changed: usize| {
        let line = |number| {
            format!("/app/k{number:03}: {}\n", if number == changed { name } else { "old" })
        };
        let text = format!("{}/app/only-{name}: x\n", String::from_iter((0..keys).map(line)));
        fs::write(folder.path().join(name), &text).unwrap();
        text
    };
    let texts = [file("one", 0), file("other", keys - 1)];
    fs::write(folder.path().join("base"), file("base", keys).replace("/app/only-base: x\n", ""))
        .unwrap();
    let import = |name| {
        let mut import = command(at);
        import.args(["import", "--yes", "--prune=/app/", name]).current_dir(folder.path());
        // On etcd, all keys take several revisions.
        import.args((name == "base").then_some("--split"));
        import.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    };
    for round in 0..rounds {
        assert!(import("base").wait().unwrap().success());
        let succeeded = ["one", "other"].map(import).map(|mut it| it.wait().unwrap().success());
        let stored = ctl(at, "export /app/");
        let winner = texts.iter().position(|text| *text == stored);
        assert!(winner.is_some_and(|at| succeeded[at]), "round {round}: {succeeded:?}\n{stored}");
    }
}

#[test]
#[ignore = "slow"]
fn simultaneous_imports_leave_one_of_the_files() {
    for program in programs() {
        race_imports(Server::start_alone(&program).endpoint(), 150, 5);
    }
}

#[test]
#[ignore = "slow"]
fn simultaneous_imports_leave_one_of_the_files_in_200_rounds() {
    race_imports(Server::start_alone(&program_under_test()).endpoint(), 200, 200);
}

#[test]
fn copy_is_one_revision_that_undo_takes_back() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let at = server.endpoint();
        for pair in ["/test/a secret", "/test/b 2", "/prod/a 0", "/prod/c 3"] {
            ctl(at, &format!("put {pair}"));
        }
        assert_eq!(
            ctl(at, "copy /test /prod --prune --keys-only --yes"),
            "changed /prod/a\ncreated /prod/b\ndeleted /prod/c\n1 to create, 1 to change, 1 to delete, 0 unchanged\n\
             Applied 3 changes\n"
        );
        assert_eq!(ctl(at, "export /prod --strip-prefix"), ctl(at, "export /test/ --strip-prefix"));
        ctl(at, "put /prod/d later");
        ctl(at, "undo 6 --yes");
        for (line, reason) in [
            ("undo 6 --yes", "3 keys changed again"),
            ("undo 7 --prefix=/test/ --yes", "no change to undo"),
            ("copy /typo /prod --prune --yes", "no key to copy"),
            ("copy /prod/x /prod --prune --yes", "neither prefix"),
        ] {
            let error = try_ctl(at, line).unwrap_err();
            assert!(error.contains(reason), "{line}: {error}");
        }
        assert_eq!(values(at, "/prod/"), "0 3 later");
    }
}

/// Regression: `diff` and `undo` sent two requests for each changed key.
#[tokio::test]
async fn values_of_many_changed_keys_are_read_together() {
    const KEYS: usize = 250;
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl(at, "retention set /app/ --keep=1d");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keys.yaml");
    let import = |numbers: std::ops::Range<usize>, edition: &str| {
        let line = |number| format!("/app/k{number:03}: {edition}-{number:0>200}\n");
        fs::write(&file, String::from_iter(numbers.map(line))).unwrap();
        ctl(at, &format!("import {} --prune=/app/ --yes", file.display()));
        ctl(at, "export /app/")
    };
    let original = import(0..KEYS, "old");
    import(10..KEYS + 20, "new");

    let ranges = r#"grpc_server_started_total{grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;
    let before = metric(at, ranges).await;
    let difference = ctl(at, "diff /app/ 2 3");
    assert!(metric(at, ranges).await - before < 10.0);
    let values = |start: &str| -> Vec<usize> {
        difference.lines().filter_map(|line| line.strip_prefix(start)?.parse().ok()).collect()
    };
    assert_eq!(values("-old-"), Vec::from_iter(0..KEYS));
    assert_eq!(values("+new-"), Vec::from_iter(10..KEYS + 20));
    assert_eq!(ctl(at, "diff /app/ 2 3 --max-recv-bytes=10000"), difference);

    ctl(at, "undo 3 --yes");
    assert_eq!(ctl(at, "export /app/"), original);
    ctl(at, "compaction 4");
    assert_eq!(ctl(at, "diff /app/ 2 3"), difference, "from the retained history");
}

/// Regression: `undo` compared revisions, so it refused a key whose value was repeated or restored.
#[test]
#[ignore = "slow"]
fn undo_compares_values() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let at = server.endpoint();
        for value in ["first", "second", "third", "third"] {
            ctl(at, &format!("put /app/port {value}"));
        }
        let repeated = try_ctl(at, "undo 5 --yes").unwrap();
        assert!(
            repeated.contains("changed no value") && !repeated.contains("Applied"),
            "{repeated}"
        );
        assert!(try_ctl(at, "undo 3 --yes").unwrap_err().contains("1 key changed again"));
        assert!(try_ctl(at, "undo 4 --yes").unwrap().ends_with("Stored as revision 6\n"));
        assert_eq!(values(at, "/app/"), "second");
        ctl(at, "undo 3 --yes");
        assert_eq!(values(at, "/app/"), "first");

        let granted = ctl(at, "lease grant 600");
        ctl(at, &format!("put /app/port first --lease={}", granted.split(' ').nth(1).unwrap()));
        assert!(try_ctl(at, "undo 2 --yes").unwrap_err().contains("1 key changed again"));
        ctl(at, "del /app/port");
        ctl(at, "put /app/port first");
        ctl(at, "undo 2 --yes");
        assert_eq!(ctl(at, "get /app/port"), "");
    }
}

#[test]
fn file_of_another_profile_is_imported_only_as_the_sole_argument() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("application-test.yml");
    fs::write(&file, "db: test").unwrap();
    let import = |path: &std::path::Path| {
        ctl(
            at,
            &format!("import {} --profile=prod --prefix=/app/ --lenient --yes", path.display()),
        );
        values(at, "/app/")
    };
    assert_eq!(import(folder.path()), "");
    assert_eq!(import(&file), "test");
    fs::write(folder.path().join("application-prod.yml"), "db: prod").unwrap();
    assert_eq!(import(folder.path()), "prod");
}

/// Regression: one busy key silently ended the history of all others, and one key could not be rolled back alone.
#[test]
#[ignore = "slow"]
fn one_setting_is_restored_after_another_has_filled_the_retained_history() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl(at, "retention set /app/ --keep=30d --max-bytes=50kB");
    for pair in ["port good", "port_admin 1", "port bad", "port_admin 2"] {
        ctl(at, &format!("put /app/{pair}"));
    }
    for _ in 0..5 {
        ctl(at, &format!("put /app/list {}", "x".repeat(20_000)));
    }
    ctl(at, "compaction 10");
    let warning = block_until("the loss is logged", || server.line("has reached its size limit"));
    assert!(warning.contains("/app/list"), "{warning}");
    let error = try_ctl(at, "rollback /app/ --to=3 --yes").unwrap_err();
    assert!(error.contains("size limit") && error.contains("--skip-purged"), "{error}");
    assert!(ctl(at, "rollback --exact /app/port --to=3 --yes").ends_with("--to=10 --exact\n"));
    assert_eq!(values(at, "/app/port"), "good 2");
    ctl(at, "undo 5 --prefix=/app/port_admin --yes");
    assert_eq!(values(at, "/app/port"), "good 1");
    let printed = try_ctl(at, "retention set /app/port --keep=1d").unwrap();
    assert!(printed.contains("shortens the history"), "{printed}");
}

/// Imports `text` as the file `name` below `/app/`.
fn import_file(at: &str, name: &str, text: &str, flags: &str) -> Result<String, String> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(name);
    fs::write(&file, text).unwrap();
    try_ctl(at, format!("import {} --prefix=/app/ --yes {flags}", file.display()).trim_end())
}

#[test]
fn file_in_another_encoding_needs_its_label() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let folder = tempfile::tempdir().unwrap();
    for (name, bytes, line, label, value) in [
        ("a.properties", &b"# \\u00e9\na=\xb3\\u00f3d\xbc"[..], 2, "latin2", "łódź"),
        ("a.env", b"a=5 \x80", 1, "windows-1252", "5 €"),
        ("a.json", b"{\n\n\"a\": \"\x95\x5c\"}", 3, "Shift_JIS", "表"),
        ("a.yaml", b"a\0:\0 \0b\0", 1, "utf-16le", "b"),
    ] {
        let file = folder.path().join(name);
        fs::write(&file, bytes).unwrap();
        let import = format!("import {} --prefix=/app/ --yes", file.display());
        let error = try_ctl(at, &import).unwrap_err();
        assert!(error.contains(&format!("{name}: line {line} ")), "{error}");
        assert!(error.contains("--encoding=LABEL"), "{error}");
        let error = try_ctl(at, &format!("{import} --encoding=replacement")).unwrap_err();
        assert!(error.contains("unsupported encoding"), "{error}");
        try_ctl(at, &format!("{import} --encoding={label}")).unwrap();
        assert_eq!(values(at, "/app/"), value);
    }
    let file = folder.path().join("b.properties");
    fs::write(&file, "b=café").unwrap();
    let error =
        try_ctl(at, &format!("import {} --encoding=latin1 --yes", file.display())).unwrap_err();
    assert!(error.contains("b.properties: the file is UTF-8"), "{error}");
}

/// Regression: after a list in brackets, all levels were parsed before the depth was checked.
#[test]
fn deeply_nested_file_is_refused_within_little_memory() {
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    for level in ["- ", "? ", "[", "{a: "] {
        let levels = level.repeat((4 << 20) / level.len());
        fs::write(&file, format!("a: [\n'b'\n]\nc:\n  {levels}x\n")).unwrap();
        let output = Command::new("sh")
            .args(["-c", r#"ulimit -d 262144 && exec "$0" import --dry-run "$1""#])
            .arg(quoratectl())
            .arg(file.path())
            .output()
            .unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(error.contains("line 5: nested more than 100 levels deep"), "{level}: {error}");
    }
}

#[test]
fn list_is_replaced_as_a_whole() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let at = server.endpoint();
        let import = |name, text| {
            let printed = import_file(at, name, text, "").unwrap();
            assert!(!printed.contains("Warning"), "{printed}");
            values(at, "/app/")
        };
        import("a.yaml", "{a: [ann, bob], ab: kept, b: [{c: 1, d: [2, 3]}, 4], e: [5], f: null}");
        assert_eq!(import("a.yaml", "{a: [ann], b: [{d: [2]}]}"), "ann kept 2 5");
        assert_eq!(import("a.yaml", "e: []"), "ann kept 2");
        import("a.properties", "h[0]=x\nh[1]=y");
        assert_eq!(import("a.properties", "h[0]=x"), "ann kept 2 x");
    }
}

#[test]
#[ignore = "slow"]
fn import_that_may_not_give_what_the_files_say_needs_a_flag() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let base = "{admins: [ann, bob], name: x, db: {host: a}, ports: {80: a}}";
    let granted = ctl(at, "lease grant 600");
    ctl(at, &format!("put /app/color red --lease={}", granted.split(' ').nth(1).unwrap()));
    for (name, text, flag) in [
        ("a.yaml", "admins: ann", "--lenient"),
        ("a.yaml", "admins:", "--lenient"),
        ("a.yaml", "admins: {ann: true}", "--lenient"),
        ("a.yaml", "admins: null", "--lenient"),
        ("a.yaml", "name: null", "--lenient"),
        ("a.yaml", "name: [x]", "--lenient"),
        ("a.yaml", "db: {}", "--lenient"),
        ("a.yaml", "ports: [b]", "--lenient"),
        ("a.yaml", "/app/name: y", "--lenient"),
        ("a.yaml", "routes: {/api: a}", "--lenient"),
        ("a.env", "URL=${HOST}", "--lenient"),
        ("app.conf", "db.password: abc #1", "--format=properties"),
        ("a.yaml", "color: red", "--keep-leases"),
        ("a.yaml", "color: blue", "--keep-leases"),
    ] {
        import_file(at, "a.yaml", base, "--prune=/app/").unwrap();
        let before = ctl(at, "get /app/ --prefix -w json");
        let error = import_file(at, name, text, "").unwrap_err();
        assert!(error.contains(flag), "{text}: {error}");
        assert_eq!(ctl(at, "get /app/ --prefix -w json"), before, "{text}");
        import_file(at, name, text, flag).unwrap();
    }
    import_file(at, "a.yaml", "admins: ann", "--prune=/app/admins").unwrap();
    assert_eq!(values(at, "/app/admins"), "ann");

    ctl(at, "put /test/color green");
    for line in ["copy /test/ /app/ --yes", "edit /app/color"] {
        assert!(try_ctl(at, line).unwrap_err().contains("--keep-leases"), "{line}");
    }
    assert!(try_ctl(at, "put /app/color light blue").unwrap_err().contains("quotes"));
    assert_eq!(values(at, "/app/color"), "blue");
}

#[test]
fn files_of_a_directory_are_not_left_out_silently() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in [("app.yaml", "a: 1"), ("app.env", "B=2"), ("README.md", "")] {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let path = folder.path().display();
    let import = format!("import --prefix=/app/ --prune=/app/ --yes {path}");
    let printed = try_ctl(at, &format!("{import} {path}/app.env")).unwrap();
    assert!(printed.contains("README.md") && !printed.contains("app.env"), "{printed}");
    assert!(try_ctl(at, &import).unwrap_err().contains("app.env is left out"));
    assert_eq!(values(at, "/app/"), "2 1");
}
