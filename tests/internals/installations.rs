//! All ways to install keep an hour of history, but the package changes no existing member or account.

use std::fs;
use std::process::Command;
use std::time::Duration;

use quorate::config::{AutoCompaction, Config};
use support::deploy::{list, text, variables};
use support::program::output;
use tempfile::TempDir;

use crate::manifests::parse;

const RETENTION: &str = "ETCD_AUTO_COMPACTION_RETENTION";

/// The rest of the first line of `text` that has `before`.
fn after<'a>(text: &'a str, before: &str) -> &'a str {
    let (_, rest) = text.split_once(before).unwrap_or_else(|| panic!("{before} is missing"));
    rest.lines().next().unwrap()
}

fn with_retention(retention: &str) -> Config {
    parse(&[], &[(RETENTION.to_owned(), retention.to_owned())])
}

/// Stand-ins for the tools that `postinst` calls, which fail where the real ones do. The account `quorate` is a file in
/// the directory `group` or `passwd`, and a user's file has the name of its group.
const TOOLS: &str = r#"
mkdir -p group passwd
getent() { [ -e "$1/$2" ]; }
groupadd() { [ ! -e group/quorate ] && touch group/quorate; }
useradd() {
    [ ! -e passwd/quorate ] || return 9
    case "$*" in
        *'--gid quorate'*) [ -e group/quorate ] || return 6 ;;
        *) groupadd || return 9 ;;
    esac
    echo quorate >passwd/quorate
}
install() { [ -e passwd/quorate ] && [ -e group/quorate ]; }
"#;

/// Runs the package's `postinst` in `dir`, which stands for the machine, and returns the settings afterwards.
fn install_package(dir: &TempDir, previous_version: &str) -> String {
    let mut script = format!("{TOOLS}{}", text("debian/postinst"));
    for path in ["/etc/quorate/", "/etc/default/", "/run/", "/var/lib/"] {
        script = script.replace(path, &format!(".{path}"));
        fs::create_dir_all(dir.path().join(&path[1..])).unwrap();
    }
    let arguments = ["-c", &script, "postinst", "configure", previous_version];
    output(Command::new("sh").current_dir(dir).args(arguments));
    fs::read_to_string(dir.path().join("etc/default/quorate")).unwrap()
}

#[test]
fn all_ways_to_install_keep_an_hour() {
    let package = install_package(&TempDir::new().unwrap(), "");
    let manifest = list(&text("kubernetes/quorate.yaml"), "args:").join("\n");
    let values = text("helm/quorate/values.yaml");
    let demo = text("../src/demo/mod.rs");
    let flag = "--auto-compaction-retention=";
    let retentions = [
        ("package", after(&package, &format!("\n{RETENTION}="))),
        ("manifest", after(&manifest, flag)),
        // `tests/interop/helm/test_chart.py` checks that the members get this value.
        ("chart", after(&values, "autoCompactionRetention: ")),
        ("demo", after(&demo, flag).split('"').next().unwrap()),
    ];
    let mut ways = Vec::from(retentions.map(|(way, retention)| (way, with_retention(retention))));
    ways.extend(variables(&text("compose.yaml")).values().map(|all| ("Compose", parse(&[], all))));
    assert_eq!(ways.len(), 7);
    for (way, config) in &ways {
        assert_eq!(config.auto_compaction, with_retention("1h").auto_compaction, "{way}");
    }
}

#[test]
fn only_an_explicit_retention_of_zero_keeps_all_history() {
    assert_eq!(parse(&[], &[]).auto_compaction, AutoCompaction::WhenFull);
    assert_eq!(with_retention("0").auto_compaction, AutoCompaction::Periodic(Duration::ZERO));
}

#[test]
fn package_adds_no_retention_to_an_existing_member() {
    let upgraded = TempDir::new().unwrap();
    fs::create_dir_all(upgraded.path().join("etc/default")).unwrap();
    fs::write(upgraded.path().join("etc/default/quorate"), "ETCD_NAME=m1\n").unwrap();
    assert_eq!(install_package(&upgraded, "0.8.0"), "ETCD_NAME=m1\n");
    // The operator has deleted the file, and sets flags in the unit.
    assert!(!install_package(&TempDir::new().unwrap(), "0.8.0").contains(RETENTION));
    // A purge deletes the settings, but keeps the data.
    let purged = TempDir::new().unwrap();
    fs::create_dir_all(purged.path().join("var/lib/quorate/data")).unwrap();
    assert!(!install_package(&purged, "").contains(RETENTION));
}

/// Regression: the installation failed if only the group existed, or only the user.
#[test]
fn package_creates_whichever_of_user_and_group_is_missing() {
    for existing in [&[][..], &["group"], &["passwd"], &["group", "passwd"]] {
        let machine = TempDir::new().unwrap();
        let account = |database: &str| machine.path().join(database).join("quorate");
        for database in existing {
            fs::create_dir(machine.path().join(database)).unwrap();
            fs::write(account(database), "users\n").unwrap();
        }
        install_package(&machine, "");
        assert!(account("group").exists(), "{existing:?}");
        let group = if existing.contains(&"passwd") { "users\n" } else { "quorate\n" };
        assert_eq!(fs::read_to_string(account("passwd")).unwrap(), group, "{existing:?}");
    }
}
