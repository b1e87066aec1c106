//! Imports among the parts of `crates/raft/src` point one way: down the list in the header of its `lib.rs`.

use std::collections::BTreeMap;

use crate::{cycles, files_below, is_product_code};

/// Describes each part that the list lacks, and each import of a part that is listed before its importer.
fn violations(files: &BTreeMap<String, String>) -> Vec<String> {
    let header = files["crates/raft/src/lib.rs"].lines();
    let parts: Vec<&str> =
        header.filter_map(|line| line.strip_prefix("//! - `")?.split(['`', '/']).next()).collect();
    let mut found = Vec::new();
    for (module, targets) in cycles::imports(files) {
        // `lib.rs` itself belongs to no part.
        let Some(own) = module.first() else { continue };
        let Some(rank) = parts.iter().position(|part| part == own) else {
            found.push(format!("{own} is not listed"));
            continue;
        };
        for target in targets {
            if target.first().is_some_and(|part| parts[..rank].contains(&part.as_str())) {
                found.push(format!("{} imports {}", module.join("/"), target.join("/")));
            }
        }
    }
    found
}

#[test]
fn imports_among_the_parts_of_raft_point_one_way() {
    let mut files = files_below("crates/raft/src");
    files.retain(|path, _| is_product_code(path));
    assert_eq!(violations(&files), [""; 0]);
}

#[test]
fn upward_imports_and_unlisted_parts_are_found() {
    let files = [
        ("crates/raft/src/lib.rs", "//! - `high`: a\n//! - `low/`: b\npub use high::High;\n"),
        ("crates/raft/src/high.rs", "use super::low::inner::Low;\n"),
        ("crates/raft/src/low/inner.rs", "use crate::High;\n"),
        ("crates/raft/src/new.rs", ""),
    ];
    let files = files.map(|(path, text)| (path.to_owned(), text.to_owned())).into();
    assert_eq!(violations(&files), ["low/inner imports high", "new is not listed"]);
}
