//! Import cycles between the files of a package.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{paths_in, product_code};

/// The path of a module from the crate's root.
type Module = Vec<String>;

/// Finds the import cycles. Each is a group of files in which every file imports all the others, directly or
/// indirectly.
pub(crate) fn find(files: &BTreeMap<String, String>) -> BTreeSet<Vec<String>> {
    let imports = imports(files);
    let reachable: BTreeMap<&Module, BTreeSet<&Module>> =
        imports.keys().map(|module| (module, reachable(module, &imports))).collect();
    let cycle = |module: &Module| {
        let members = reachable[module].iter().filter(|other| reachable[*other].contains(module));
        members.map(|member| member.join("/")).collect::<Vec<String>>()
    };
    imports.keys().map(cycle).filter(|cycle| cycle.len() > 1).collect()
}

/// The modules that each module imports.
pub(crate) fn imports(files: &BTreeMap<String, String>) -> BTreeMap<Module, BTreeSet<Module>> {
    let modules: BTreeMap<Module, String> =
        files.iter().map(|(path, text)| (module_of(path), product_code(text))).collect();
    let mut imports: BTreeMap<Module, BTreeSet<Module>> =
        modules.keys().map(|module| (module.clone(), BTreeSet::new())).collect();
    let (reexports, used) = paths_within(&modules);
    for (module, mut path) in used {
        // Follow up to four chained re-exports. Few chains are longer than two.
        for _ in 0..4 {
            let is_reexport = |end: &usize| {
                !modules.contains_key(&path[..*end]) && reexports.contains_key(&path[..*end])
            };
            let Some(end) = (1..=path.len()).rev().find(is_reexport) else { break };
            path = [&reexports[&path[..end]][..], &path[end..]].concat();
        }
        let target = (1..=path.len()).rev().find(|end| modules.contains_key(&path[..*end]));
        if let Some(end) = target.filter(|end| path[..*end] != module) {
            imports.entry(module).or_default().insert(path[..end].to_vec());
        }
    }
    imports
}

/// Returns two collections. The first maps each re-exported name to its target. The second lists all other paths, each
/// with the module that uses it. A re-export does not count as an import: a module that uses `B` through `pub use a::B`
/// depends directly on `a`.
fn paths_within(
    modules: &BTreeMap<Module, String>,
) -> (BTreeMap<Module, Module>, Vec<(Module, Module)>) {
    let mut reexports = BTreeMap::new();
    let mut used = Vec::new();
    for (module, code) in modules {
        for statement in code.split_inclusive(';') {
            let is_reexport =
                |line: &&str| line.trim_start().starts_with("pub") && line.contains(" use ");
            let reexport =
                statement.lines().find(is_reexport).and_then(|line| statement.find(line));
            for (_, path) in paths_in(&statement[reexport.unwrap_or(0)..]) {
                let path: Module = path.into_iter().take_while(|word| word != "as").collect();
                let Some(target) = from_root(module, &path, modules) else { continue };
                match (reexport, path.last()) {
                    (Some(_), Some(name)) => {
                        let name = [&module[..], std::slice::from_ref(name)].concat();
                        reexports.insert(name, target);
                    }
                    _ => used.push((module.clone(), target)),
                }
            }
        }
    }
    (reexports, used)
}

fn reachable<'a>(
    from: &'a Module,
    imports: &'a BTreeMap<Module, BTreeSet<Module>>,
) -> BTreeSet<&'a Module> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        pending.extend(imports[module].iter().filter(|target| reached.insert(*target)));
    }
    reached
}

/// The module that a file contains.
fn module_of(path: &str) -> Module {
    let inner = path.split_once("src/").map_or(path, |(_, inner)| inner).trim_end_matches(".rs");
    let parts = inner.split('/').filter(|part| !matches!(*part, "mod" | "lib" | "main"));
    parts.map(str::to_owned).collect()
}

/// The path from the crate's root, if `path` is in this crate.
fn from_root(
    module: &Module,
    path: &[String],
    modules: &BTreeMap<Module, String>,
) -> Option<Module> {
    let supers = path.iter().take_while(|word| *word == "super").count();
    match path.first()?.as_str() {
        "crate" => Some(path[1..].to_vec()),
        "self" => Some([&module[..], &path[1..]].concat()),
        "super" => {
            let end = module.len().checked_sub(supers)?;
            Some([&module[..end], &path[supers..]].concat())
        }
        _ => {
            let child = [&module[..], &path[..1]].concat();
            modules.contains_key(&child).then(|| [&module[..], path].concat())
        }
    }
}

#[test]
fn import_cycles_are_found() {
    let file = |path: &str, text: &str| (path.to_owned(), format!("//! Header.\n{text}\n"));
    let acyclic = [
        file("src/a/mod.rs", "mod b;\nmod c;\npub use c::C;"),
        file("src/a/b.rs", "use super::C;"),
        file("src/a/c.rs", "pub struct C;"),
    ];
    assert!(find(&BTreeMap::from(acyclic.clone())).is_empty());
    let mut cyclic = BTreeMap::from(acyclic);
    cyclic.extend([file("src/a/c.rs", "use crate::a::b::B;")]);
    let found: Vec<_> = find(&cyclic).into_iter().collect();
    assert_eq!(found, [["a/b", "a/c"]]);
}
