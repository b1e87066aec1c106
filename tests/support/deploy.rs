//! Reads the files in `deploy/`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::skip::skip;

pub fn deploy(path: &str) -> PathBuf {
    crate::repository().join("deploy").join(path)
}

pub fn text(path: &str) -> String {
    let path = deploy(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Whether the program `name` is installed; reports a skip if not.
pub fn has(name: &str) -> bool {
    let mut asked = Command::new(name);
    let is_here = asked.arg("--help").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok();
    if !is_here {
        skip(&format!("there is no {name}"));
    }
    is_here
}

/// The items of the list `name` in a Kubernetes manifest.
pub fn list<'a>(manifest: &'a str, name: &str) -> Vec<&'a str> {
    let lines = manifest.lines().skip_while(|line| line.trim() != name).skip(1);
    lines.map_while(|line| line.trim().strip_prefix("- ")).collect()
}

/// The environment variables of each service in a compose file, including the variables that all services share.
pub fn variables(compose: &str) -> BTreeMap<String, Vec<(String, String)>> {
    let mut common = Vec::new();
    let mut services = BTreeMap::new();
    let mut service = None;
    for line in compose.lines() {
        if let Some(name) = line.strip_prefix("  quorate-").and_then(|it| it.strip_suffix(':')) {
            service = Some(format!("quorate-{name}"));
        }
        let Some((name, value)) = line.trim().split_once(": ") else { continue };
        if name.starts_with("ETCD_") {
            let pair = (name.to_owned(), value.trim_matches('"').to_owned());
            match &service {
                None => common.push(pair),
                Some(service) => {
                    let own = services.entry(service.clone()).or_insert_with(|| common.clone());
                    own.push(pair);
                }
            }
        }
    }
    services
}
