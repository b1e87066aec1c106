//! The tour in `docs/architecture.md` stays short, and names only functions that its files define.

use std::fs;

use crate::root;
use crate::source::{functions, is_word, product_code};

const FILES_MAX: usize = 12;

/// Whether the source `text` defines `name`, which is `function` or `Type::method`, outside of its tests.
fn defines(text: &str, name: &str) -> bool {
    let code = product_code(text);
    let lines: Vec<&str> = code.lines().collect();
    functions(&code).iter().any(|function| {
        // The top-level item that contains the function begins at the last line without indentation.
        let item = lines[..function.line].iter().rfind(|line| line.starts_with(is_word));
        let block = item.filter(|item| item.starts_with("impl"));
        match name.split_once("::") {
            Some((owner, method)) => {
                function.name == method
                    && block.is_some_and(|block| block.ends_with(&format!(" {owner} {{")))
            }
            None => function.name == name && block.is_none(),
        }
    })
}

#[test]
fn the_tour_names_functions_that_exist() {
    let page = fs::read_to_string(root().join("docs/architecture.md")).unwrap();
    let tour = page.split("\n## ").find(|section| section.starts_with("A tour")).unwrap();
    let rows: Vec<&str> = tour.lines().filter_map(|line| line.strip_prefix("| [")).collect();
    assert!((1..=FILES_MAX).contains(&rows.len()), "the tour has {} files", rows.len());
    for row in rows {
        let (path, description) = row.split_once(']').unwrap();
        let text = fs::read_to_string(root().join(path)).unwrap();
        for name in description.split('`').skip(1).step_by(2) {
            assert!(defines(&text, name), "{path} does not define `{name}`");
        }
    }
}

#[test]
fn a_function_counts_only_for_its_own_type() {
    let text = "impl Read for Log {\n    fn read() {}\n}\n// fn gone() {}\nfn free() {}\n";
    for name in ["Log::read", "free"] {
        assert!(defines(text, name), "{name}");
    }
    for name in ["Node::read", "read", "Log::free", "gone"] {
        assert!(!defines(text, name), "{name}");
    }
}
