//! Imports among the parts of `src/raft` point one way: down the list in the header of its `mod.rs`.

use std::collections::BTreeMap;

use crate::{cycles, files_below, is_product_code};

/// Describes each part that the list lacks, and each import of a part that is listed before its importer.
fn violations(files: &BTreeMap<String, String>) -> Vec<String> {
    let header = files["src/raft/mod.rs"].lines();
    let parts: Vec<&str> =
        header.filter_map(|line| line.strip_prefix("//! - `")?.split(['`', '/']).next()).collect();
    let mut found = Vec::new();
    for (module, targets) in cycles::imports(files) {
        // `mod.rs` itself belongs to no part.
        let Some(own) = module.get(1) else { continue };
        let Some(rank) = parts.iter().position(|part| part == own) else {
            found.push(format!("{own} is not listed"));
            continue;
        };
        for target in targets {
            if target.get(1).is_some_and(|part| parts[..rank].contains(&part.as_str())) {
                found.push(format!("{} imports {}", module.join("/"), target.join("/")));
            }
        }
    }
    found
}

#[test]
fn imports_among_the_parts_of_raft_point_one_way() {
    let mut files = files_below("src/raft");
    files.retain(|path, _| is_product_code(path));
    assert_eq!(violations(&files), [""; 0]);
}

#[test]
fn upward_imports_and_unlisted_parts_are_found() {
    let files = [
        ("src/raft/mod.rs", "//! - `high`: a\n//! - `low/`: b\npub use high::High;\n"),
        ("src/raft/high.rs", "use super::low::inner::Low;\n"),
        ("src/raft/low/inner.rs", "use crate::raft::High;\n"),
        ("src/raft/new.rs", ""),
    ];
    let files = files.map(|(path, text)| (path.to_owned(), text.to_owned())).into();
    assert_eq!(violations(&files), ["raft/low/inner imports raft/high", "new is not listed"]);
}
