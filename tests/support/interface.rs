//! The lists in `tests/interface/` of the names that users depend on. `QUORATE_BLESS=1` updates them.

use std::collections::BTreeSet;
use std::fs;

use crate::repository;

pub type Names = BTreeSet<String>;

pub fn is_blessing() -> bool {
    std::env::var_os("QUORATE_BLESS").is_some()
}

/// The list of `kind`: its header, and its names.
pub fn listed(kind: &str) -> (String, Names) {
    let text = fs::read_to_string(repository().join(format!("tests/interface/{kind}.txt")));
    let text = text.expect("the list has a header");
    let header = text.split_inclusive('\n').take_while(|line| line.starts_with('#')).collect();
    let names = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    (header, names.map(str::to_owned).collect())
}

/// Compares the list of `kind` with the names that were found, or updates it.
pub fn check(kind: &str, found: &Names) {
    let (header, listed) = listed(kind);
    if is_blessing() {
        let lines: String = found.iter().map(|name| format!("{name}\n")).collect();
        let path = repository().join(format!("tests/interface/{kind}.txt"));
        return fs::write(path, format!("{header}\n{lines}")).expect("the repository is writable");
    }
    let missing: Vec<_> = listed.difference(found).collect();
    assert!(missing.is_empty(), "users may depend on these lines of {kind}.txt: {missing:#?}");
    let new: Vec<_> = found.difference(&listed).collect();
    assert!(new.is_empty(), "new lines, which QUORATE_BLESS=1 adds to {kind}.txt: {new:#?}");
}

/// The paths of the RPCs on the client port, such as `/etcdserverpb.KV/Put`. A test in `tests/internals/interface.rs`
/// checks that the server's table has exactly these.
pub fn client_calls() -> Names {
    let rpcs = listed("calls").1.into_iter().filter(|line| !line.starts_with("/v3/"));
    let ours = rpcs.filter(|path| !path.starts_with("/quorate.peer."));
    ours.chain(STANDARD_CALLS.map(str::to_owned)).collect()
}

/// The RPCs of gRPC's own services, which `calls.txt` does not list.
const STANDARD_CALLS: [&str; 5] = [
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/List",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];
