//! Compares what `import` reads from generated files with what release 0.4.0 and a later one read.

use std::fs;
use std::path::Path;
use std::process::Command;

use support::program::quoratectl;
use support::seed;
use support::server::{Server, program_under_test};

const FILES: usize = 400;

const FILE_NAMES: &[&str] = &[
    "input",
    "input",
    "a.conf",
    ".env",
    "a.yaml",
    "a.json",
    "a.toml",
    "a.properties",
    "prod.tfvars",
    "a.yaml.local",
];
const NAMES: &[&str] = &["host", "db_host", "db.port", "PORT", "Url", "a-b", "export x"];
const SEPARATORS: &[&str] = &["=", "=", " = ", ": "];
const VALUES: &[&str] = &[
    "db1",
    "80",
    "0x10",
    "true",
    "",
    "two words",
    "db1 # primary",
    "#fff",
    "\"quoted\"",
    "'single'",
    "[\"a\",\"b\"]",
    "{\"a\": 1}",
    "a ; b",
    r"C:\data",
    "http://a:1/?b=c",
    "${HOME}",
    "null",
    r"jdbc\:h2",
    "é",
];

fn generate(random: &mut fastrand::Rng) -> String {
    let separator = random.choice(SEPARATORS).unwrap();
    let mut text = random.choice(["", "", "", "# comment\n", "[section]\n"]).unwrap().to_owned();
    for _ in 0..random.usize(1..4) {
        let name = random.choice(NAMES).unwrap();
        text += &format!("{name}{separator}{}\n", random.choice(VALUES).unwrap());
    }
    text
}

/// Whether the file shows that it is not in the format in which 0.4.0 has read it.
fn was_misread(name: &str, text: &str) -> bool {
    text.contains(r"\:")
        || (name == "a.toml" && text.contains(['[', '{']))
        || (name == "prod.tfvars" && text.contains(" ;"))
}

/// Checks that each file keeps the keys of `newer`. If only `older` reads it, it gets those keys and a warning.
pub(super) fn compare(older: &Path, newer: &Path) {
    let server = Server::start_alone(&program_under_test());
    let folder = tempfile::tempdir().unwrap();
    let mut random = fastrand::Rng::with_seed(seed());
    let mut only_older = 0;
    for _ in 0..FILES {
        let name = random.choice(FILE_NAMES).unwrap();
        let text = generate(&mut random);
        fs::write(folder.path().join(name), &text).unwrap();
        let import = |program: &Path| {
            let mut command = Command::new(program);
            command.args(["--endpoints", server.endpoint(), "--command-timeout=60s"]);
            command.args(["import", "--dry-run", name]).current_dir(folder.path()).output().unwrap()
        };
        let keys =
            |program| Some(import(program)).filter(|it| it.status.success()).map(|it| it.stdout);
        let current = import(quoratectl());
        let context = format!("{name}:\n{text}\n{current:?}");
        if let Some(expected) = keys(newer) {
            assert_eq!(current.stdout, expected, "{context}");
        } else if let Some(expected) = keys(older).filter(|_| !was_misread(name, &text)) {
            assert_eq!(current.stdout, expected, "{context}");
            assert!(str::from_utf8(&current.stderr).unwrap().contains("--format"), "{context}");
            only_older += 1;
        }
    }
    assert!(only_older > 0, "no file tells the releases apart");
}
