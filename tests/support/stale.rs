//! Detects that a program is older than its sources.
//!
//! The sources come from the dep-info files that rustc writes to `deps/`. A listing of the source directories would also
//! have unit tests and the code of other platforms, and after an edit of those, no build would renew the program.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_tasks::clock;

/// A source file of `program` that has changed since it was built. `package` is the directory of its package, relative
/// to the root of the `workspace`.
pub fn newer_source(program: &Path, workspace: &Path, package: &Path) -> Option<PathBuf> {
    let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    let built_at = modified(program)?;
    // Ignore times in the future, because no build could catch up with them. The margin covers the rounding.
    let now = SystemTime::UNIX_EPOCH + Duration::from_millis(clock::unix_ms() + 1);
    let mut sources = sources(program, &libraries(workspace, package)).into_iter();
    sources.find(|source| {
        modified(&workspace.join(source)).is_some_and(|time| built_at < time && time <= now)
    })
}

/// The crate names of the package in the directory `package`, and of the workspace's packages that it depends on.
fn libraries(workspace: &Path, package: &Path) -> BTreeSet<String> {
    let manifest = |package: &Path| {
        let path = workspace.join(package).join("Cargo.toml");
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    let root = manifest(Path::new("."));
    let mut names = BTreeSet::new();
    let mut pending = vec![package.to_owned()];
    while let Some(package) = pending.pop() {
        let manifest = manifest(&package);
        let name = text_after(&manifest, "\nname = \"").expect("a package has a name");
        if !names.insert(name.replace('-', "_")) {
            continue;
        }
        let dependencies = manifest.split("\n[dependencies]\n").nth(1).unwrap_or_default();
        for line in dependencies.lines().take_while(|line| !line.starts_with('[')) {
            let name = line.split(['.', ' ']).next().unwrap_or_default();
            let path = text_after(&root, &format!("\n{name} = {{ path = \""));
            pending.extend(path.map(PathBuf::from));
        }
    }
    names
}

/// The text between the first occurrence of `opening` and the next quotation mark.
fn text_after<'t>(text: &'t str, opening: &str) -> Option<&'t str> {
    text.split_once(opening)?.1.split('"').next()
}

/// The files from which `program` and the `libraries` were compiled.
fn sources(program: &Path, libraries: &BTreeSet<String>) -> BTreeSet<PathBuf> {
    let inode = |path: &Path| fs::metadata(path).map(|file| file.ino()).ok();
    let deps = program.with_file_name("deps");
    let mut sources = BTreeSet::new();
    for entry in fs::read_dir(&deps).into_iter().flatten().flatten() {
        // Each build of a crate has a file `NAME-HASH.d`.
        let file = entry.file_name();
        let Some(build) = file.to_str().and_then(|file| file.strip_suffix(".d")) else { continue };
        if !build.rsplit_once('-').is_some_and(|(name, _)| libraries.contains(name)) {
            continue;
        }
        // Skip the builds of unit tests. Cargo creates the program as a hard link to its build in `deps/`.
        let is_library = deps.join(format!("lib{build}.rlib")).exists();
        if !is_library && inode(&deps.join(build)) != inode(program) {
            continue;
        }
        // The file has the syntax of make, with an empty rule for each source.
        let rules = fs::read_to_string(entry.path()).unwrap_or_default();
        let files = rules.lines().filter_map(|line| line.strip_suffix(':'));
        sources.extend(files.map(|file| PathBuf::from(file.replace("\\ ", " "))));
    }
    sources
}
