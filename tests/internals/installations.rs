//! All ways to install give a new cluster the same limits, and the package gives them to no existing one.

use std::fs;
use std::process::Command;

use quorate::config::Config;
use support::deploy::{list, text, variables};
use support::program::output;
use tempfile::TempDir;

use crate::manifests::parse;

const RETENTION: &str = "ETCD_AUTO_COMPACTION_RETENTION";
const TIME_LIMIT: &str = "ETCD_QUORATE_COMMAND_TIME_LIMIT";
const WATCH_RULE: &str = "ETCD_QUORATE_INITIAL_WATCH_RULE";

/// The rest of the first line of `text` that has `before`.
fn after<'a>(text: &'a str, before: &str) -> &'a str {
    let (_, rest) = text.split_once(before).unwrap_or_else(|| panic!("{before} is missing"));
    rest.lines().next().unwrap()
}

fn from_variables(retention: &str, time_limit: &str, watch_rule: &str) -> Config {
    let pairs = [(RETENTION, retention), (TIME_LIMIT, time_limit), (WATCH_RULE, watch_rule)];
    parse(&[], &pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

fn from_file(file: &str) -> Config {
    let value = |name| after(file, &format!("\n{name}="));
    from_variables(value(RETENTION), value(TIME_LIMIT), value(WATCH_RULE))
}

/// Runs the package's `postinst` in `dir`, which stands for the machine, and returns the settings afterwards.
fn install_package(dir: &TempDir, previous_version: &str) -> String {
    let stubs = "getent() { :; }; install() { :; }; dpkg() { false; }";
    let mut script = format!("{stubs}\n{}", text("debian/postinst"));
    for path in ["/etc/quorate/", "/etc/default/", "/run/", "/var/lib/"] {
        script = script.replace(path, &format!(".{path}"));
        fs::create_dir_all(dir.path().join(&path[1..])).unwrap();
    }
    let arguments = ["-c", &script, "postinst", "configure", previous_version];
    output(Command::new("sh").current_dir(dir).args(arguments));
    fs::read_to_string(dir.path().join("etc/default/quorate")).unwrap()
}

#[test]
fn all_ways_to_install_keep_an_hour_allow_three_seconds_and_protect_watches() {
    let mut ways = vec![("package", from_file(&install_package(&TempDir::new().unwrap(), "")))];
    let runbook = text("../docs/operations.md");
    let files = runbook.split("<<END").filter_map(|rest| Some(rest.split_once("\nEND\n")?.0));
    let set_ups = files.filter(|file| file.contains("ETCD_QUORATE_MEMBERS="));
    ways.extend(set_ups.map(|file| ("runbook", from_file(file))));
    ways.extend(variables(&text("compose.yaml")).values().map(|all| ("Compose", parse(&[], all))));

    let manifest = text("kubernetes/quorate.yaml");
    let flags = list(&manifest, "args:").join("\n");
    let time_limit = after(&manifest, &format!("{{name: {TIME_LIMIT}, value: "));
    let retention = after(&flags, "--auto-compaction-retention=");
    let watch_rule =
        |yaml| after(yaml, &format!("{{name: {WATCH_RULE}, value: ")).trim_matches(['"', '}']);
    let time_limit = time_limit.trim_end_matches('}');
    ways.push(("manifest", from_variables(retention, time_limit, watch_rule(&manifest))));

    // `tests/interop/helm/test_chart.py` checks that the members get these values.
    let values = "helm/quorate/values.yaml";
    let helpers = "helm/quorate/templates/_helpers.tpl";
    let [values, helpers] = [values, helpers].map(text);
    let time_limit = after(&helpers, "{{- if .Release.IsInstall -}}\n");
    let members = text("helm/quorate/templates/statefulset.yaml");
    let retention = after(&values, "autoCompactionRetention: ");
    ways.push(("chart", from_variables(retention, time_limit, watch_rule(&members))));

    let demo = text("../src/demo/mod.rs");
    let value = |flag| after(&demo, flag).split('"').next().unwrap();
    let retention = value("--auto-compaction-retention=");
    let time_limit = value("--quorate-command-time-limit=");
    let watch_rule = value("--quorate-initial-watch-rule=");
    ways.push(("demo", from_variables(retention, time_limit, watch_rule)));

    assert_eq!(ways.len(), 8);
    let limits = |config: &Config| {
        (config.auto_compaction, config.command_time_limit, config.creates_watch_rule)
    };
    for (way, config) in &ways {
        assert_eq!(limits(config), limits(&from_variables("1h", "3s", "true")), "{way}");
    }
    let defaults =
        from_variables("0", &format!("{:?}", quorate::limits::COMMAND_TIME_DEFAULT), "false");
    assert_eq!(limits(&parse(&[], &[])), limits(&defaults));
}

#[test]
fn package_adds_no_limits_to_an_existing_member() {
    let has_limits =
        |settings: &str| [RETENTION, TIME_LIMIT, WATCH_RULE].iter().any(|it| settings.contains(it));
    let upgraded = TempDir::new().unwrap();
    fs::create_dir_all(upgraded.path().join("etc/default")).unwrap();
    fs::write(upgraded.path().join("etc/default/quorate"), "ETCD_NAME=m1\n").unwrap();
    assert_eq!(install_package(&upgraded, "0.6.0"), "ETCD_NAME=m1\n");
    // The operator has deleted the file, and sets flags in the unit.
    assert!(!has_limits(&install_package(&TempDir::new().unwrap(), "0.6.0")));
    // A purge deletes the settings, but keeps the data.
    let purged = TempDir::new().unwrap();
    fs::create_dir_all(purged.path().join("var/lib/quorate/data")).unwrap();
    assert!(!has_limits(&install_package(&purged, "")));
}
