//! From a repository to the store and back: directories of whole files, overlays, and what a pipeline gets to see.

use std::fs;
use std::process::{Command, Output};

use support::ctl::{command_line, ctl, stdout};
use support::program::quoratectl;
use support::server::{Server, program_under_test};
use tempfile::TempDir;

use crate::client::setup::programs;

const IMPORT: &str = "import --format=files --prefix=/app --prune=/app/";

/// A member, and the working directory of the commands.
struct Checkout {
    server: Server,
    folder: TempDir,
}

impl Checkout {
    fn new() -> Checkout {
        Checkout::of(Server::start_alone(&program_under_test()))
    }

    fn of(server: Server) -> Checkout {
        Checkout { server, folder: tempfile::tempdir().unwrap() }
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, contents).unwrap();
    }

    /// Both output streams of a command that must exit with `code`.
    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        let mut command = command_line(self.server.endpoint(), line);
        let Output { status, stdout, stderr } = command.current_dir(&self.folder).output().unwrap();
        let text = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert_eq!(status.code(), Some(code), "{line}: {text}");
        text
    }

    fn shell(&self, script: &str) -> String {
        stdout(Command::new("sh").args(["-ec", script]).current_dir(&self.folder))
    }

    fn stored(&self) -> String {
        ctl(self.server.endpoint(), "export /app/ --strip-prefix")
    }
}

#[test]
fn directory_reaches_sync_and_export_unchanged() {
    for program in programs() {
        let checkout = Checkout::of(Server::start_alone(&program));
        checkout.write("conf/nginx.conf", "\u{feff}events {}\r\n");
        checkout.write("conf/sites-available/default", "server {}");
        checkout.write("conf/ticket.key", Vec::from_iter(0..=u8::MAX));
        checkout.write("conf/.htpasswd", "");
        checkout.write("conf/.git/HEAD", "ref");
        checkout
            .shell("cd conf; mkdir sites-enabled; ln -s ../sites-available/default sites-enabled");
        assert!(checkout.run("import conf --yes", 1).contains("--format=files"));
        let printed = checkout.run(&format!("{IMPORT} conf --yes"), 0);
        assert!(printed.ends_with("Applied 5 changes\nStored as revision 2\n"), "{printed}");

        checkout.run("sync /app/ synced --once", 0);
        checkout.run("put /app-staging/other 1", 0);
        assert_eq!(checkout.run("export --format=files /app exported", 0), "Wrote 5 files\n");
        checkout.shell("diff -r -x .git conf exported; diff -r exported synced/");
        checkout.run(&format!("{IMPORT} exported --dry-run --exit-code"), 0);

        checkout.shell("rm conf/sites-enabled/default");
        let printed = checkout.run(&format!("{IMPORT} conf --yes"), 0);
        assert!(printed.starts_with("deleted /app/sites-enabled/default\n"), "{printed}");
        checkout.run("export --format=files /app/ earlier --rev=2", 0);
        checkout.shell("diff -r earlier exported");
    }
}

#[test]
fn directory_that_would_not_arrive_changes_nothing() {
    let checkout = Checkout::new();
    checkout.run("put /app/site/a stored", 0);
    checkout.write("empty/.git", "gitdir: elsewhere");
    checkout.write("conf/site", "file");
    checkout.write("large/video", vec![0xff; 2 << 20]);
    for (line, code, reason) in [
        (format!("{IMPORT} empty"), 1, "has no files"),
        (format!("{IMPORT} -"), 1, "needs a directory"),
        (format!("{IMPORT} conf --encoding=latin1"), 128, "unchanged"),
        (format!("{IMPORT} large"), 1, "/app/video exceeds 1.5 MiB"),
        ("import --format=files --prefix=/app/ conf".to_owned(), 1, "such as /app/site/a"),
    ] {
        let error = checkout.run(&format!("{line} --yes"), code);
        assert!(error.contains(reason), "{line}: {error}");
    }
    assert_eq!(checkout.stored(), "site/a: stored\n");
}

#[test]
#[ignore = "slow"]
fn directory_beyond_one_revision_needs_split_only_for_its_changes() {
    let checkout = Checkout::new();
    for number in 0..40 {
        checkout.write(&format!("conf/{number}"), vec![0xff; 1 << 20]);
    }
    let import = format!("{IMPORT} conf --yes");
    assert!(checkout.run(&import, 1).contains("--split writes several revisions"));
    assert_eq!(checkout.stored(), "{}\n");
    checkout.run(&format!("{import} --split"), 0);
    checkout.write("conf/7", "small");
    assert!(checkout.run(&import, 0).contains("Applied 1 change\n"));
}

#[test]
fn later_arguments_override_earlier_ones_only_as_overlays() {
    let checkout = Checkout::new();
    checkout.write("base/app.yaml", "{db: {host: test, port: 1}, hosts: [a, b], debug: x}");
    checkout.write("prod.json", r#"{"db": {"host": "prod"}, "hosts": ["c"], "debug": null}"#);
    let import = "import base prod.json --prefix=/app/ --yes";
    for flags in ["", " --profile=prod"] {
        let error = checkout.run(&format!("{import}{flags}"), 1);
        assert!(error.contains("--overlay") && error.lines().count() == 2, "{error}");
    }
    assert!(!checkout.run(&format!("{import} --overlay"), 0).contains("Warning"));
    assert_eq!(checkout.stored(), "db/host: prod\ndb/port: \"1\"\nhosts/0: c\n");

    // Within one argument, no file comes later.
    checkout.write("base/other.yaml", "debug: y");
    assert!(checkout.run(&format!("{import} --overlay"), 1).contains("duplicate key /app/debug"));

    checkout.write("spring/application.yml", "{a: default, b: default}");
    checkout.write("spring/application-prod.yml", "{a: prod, b: prod}");
    checkout.write("site.yml", "b: site");
    checkout
        .run("import --overlay --profile=prod spring site.yml --prefix=/app --prune=/app --yes", 0);
    assert_eq!(checkout.stored(), "a: prod\nb: site\n");
}

/// The commands that would each change `/app/password` from `second` to `first`.
fn commands_with_a_difference(checkout: &Checkout) -> [&'static str; 4] {
    checkout.write("app.yaml", "/app/password: first");
    for pair in ["/app/password first", "/app/password second", "/old/password first"] {
        checkout.run(&format!("put {pair}"), 0);
    }
    ["undo 3", "import app.yaml", "copy /old/ /app/", "rollback /app/ --to=2"]
}

#[test]
fn dry_run_has_an_exit_code_for_differences() {
    let checkout = Checkout::new();
    let lines = commands_with_a_difference(&checkout);
    for line in lines {
        let difference = checkout.run(&format!("{line} --dry-run"), 0);
        assert_eq!(checkout.run(&format!("{line} --dry-run --exit-code"), 79), difference);
        assert!(checkout.run(&format!("{line} --yes --exit-code"), 1).contains("--dry-run"));
    }
    checkout.run("rollback /app/ --to=2 --dry-run --exit-code -w json", 79);
    checkout.run("import missing.yaml --dry-run --exit-code", 1);
    checkout.run("undo 3 --yes", 0);
    for line in &lines[1..] {
        checkout.run(&format!("{line} --dry-run --exit-code"), 0);
    }
}

/// Regression: a pipeline's log had the old and the new password.
#[test]
fn values_are_shown_only_on_a_terminal_in_a_dry_run_or_as_json() {
    let checkout = Checkout::new();
    for line in commands_with_a_difference(&checkout) {
        assert!(checkout.run(&format!("{line} --dry-run"), 0).contains("-second\n+first\n"));
        assert!(!checkout.run(&format!("{line} --dry-run --keys-only"), 0).contains("first"));
        let log = checkout.run(&format!("{line} --yes"), 0);
        assert!(log.starts_with("changed /app/password\n"), "{log}");
        assert!(!log.contains("first") && !log.contains("second"), "{log}");
        checkout.run("put /app/password second", 0);

        let program = quoratectl();
        let at = checkout.server.endpoint();
        let typed =
            format!("{} --endpoints={at} --command-timeout=60s {line} --yes", program.display());
        let screen = checkout.shell(&format!("SHELL=/bin/sh script -qec '{typed}' /dev/null"));
        assert!(screen.contains("+first"), "{screen}");
        checkout.run("put /app/password second", 0);
    }
    // `first` in base64.
    assert!(checkout.run("rollback /app/ --to=2 --yes -w json", 0).contains("Zmlyc3Q="));
}
