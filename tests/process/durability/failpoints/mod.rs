//! Tests that crash members at failpoints: `tests/run.sh --features=failpoints failpoints::`. Without the feature, only
//! the list of failpoints is checked.
//!
//! - `crashes`: a crash and a power loss before and after each durable step.
//! - `crashing_entry`: a log entry that crashes every member which applies it.

mod crashes;
mod crashing_entry;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use support::failpoints::{BUGS, FAILPOINTS, KNOBS, TAKEOVER};

/// Collects the names of the failpoints in the sources below `dir`.
fn collect(dir: &Path, names: &mut BTreeSet<String>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, names);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let calls = text.split("fail_point!(").skip(1);
            let name = |call: &str| {
                Some(call.trim_start().strip_prefix('"')?.split_once('"')?.0.to_owned())
            };
            names.extend(calls.filter_map(name));
        }
    }
}

#[test]
fn all_failpoints_are_listed() {
    let mut found = BTreeSet::new();
    for folder in ["src", "apis", "crates"] {
        collect(&support::repository().join(folder), &mut found);
    }
    let listed = FAILPOINTS.iter().map(|point| point.name).chain(KNOBS).chain(BUGS).chain(TAKEOVER);
    let listed: BTreeSet<String> = listed.map(str::to_owned).collect();
    let missing: Vec<_> = found.symmetric_difference(&listed).collect();
    assert!(missing.is_empty(), "only in the code, or only in support/failpoints.rs: {missing:?}");
    let count = FAILPOINTS.len() + KNOBS.len() + BUGS.len() + TAKEOVER.len();
    assert_eq!(listed.len(), count, "a name is listed twice");
}
