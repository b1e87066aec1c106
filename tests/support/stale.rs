//! Detects that a program is older than its sources.
//!
//! The sources come from the dep-info files that rustc writes to `deps/`. A listing of the source directories would also
//! have unit tests and the code of other platforms, and after an edit of those, no build would renew the program.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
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
    let packages = packages(workspace, package);
    let mut sources = compiled_files(program, &packages);
    sources.extend(build_script_inputs(program, &packages));
    sources.into_iter().find(|source| {
        modified(&workspace.join(source)).is_some_and(|time| built_at < time && time <= now)
    })
}

/// The directories of packages, by the names of their crates.
type Packages = BTreeMap<String, PathBuf>;

/// The package in the directory `package`, and the workspace's packages that it depends on.
fn packages(workspace: &Path, package: &Path) -> Packages {
    let manifest = |package: &Path| {
        let path = workspace.join(package).join("Cargo.toml");
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    let root = manifest(Path::new("."));
    let mut packages = Packages::new();
    let mut pending = vec![package.to_owned()];
    while let Some(package) = pending.pop() {
        let manifest = manifest(&package);
        let name = text_after(&manifest, "\nname = \"").expect("a package has a name");
        if packages.insert(name.replace('-', "_"), package).is_some() {
            continue;
        }
        let dependencies = manifest.split("\n[dependencies]\n").nth(1).unwrap_or_default();
        for line in dependencies.lines().take_while(|line| !line.starts_with('[')) {
            let name = line.split(['.', ' ']).next().unwrap_or_default();
            let path = text_after(&root, &format!("\n{name} = {{ path = \""));
            pending.extend(path.map(PathBuf::from));
        }
    }
    packages
}

/// The text between the first occurrence of `opening` and the next quotation mark.
fn text_after<'t>(text: &'t str, opening: &str) -> Option<&'t str> {
    text.split_once(opening)?.1.split('"').next()
}

/// The files from which `program` and the libraries of `packages` were compiled.
fn compiled_files(program: &Path, packages: &Packages) -> BTreeSet<PathBuf> {
    let size = |path: &Path| fs::metadata(path).map(|file| file.len()).ok();
    let deps = program.with_file_name("deps");
    let mut sources = BTreeSet::new();
    for entry in fs::read_dir(&deps).into_iter().flatten().flatten() {
        // Each build of a crate has a file `NAME-HASH.d`.
        let file = entry.file_name();
        let Some(build) = file.to_str().and_then(|file| file.strip_suffix(".d")) else { continue };
        if !build.rsplit_once('-').is_some_and(|(name, _)| packages.contains_key(name)) {
            continue;
        }
        // Skip the builds of unit tests. The program is a link to its build in `deps/`, or a copy of it.
        let is_library = deps.join(format!("lib{build}.rlib")).exists();
        if !is_library && size(&deps.join(build)) != size(program) {
            continue;
        }
        // The file has the syntax of make, with an empty rule for each source.
        let rules = fs::read_to_string(entry.path()).unwrap_or_default();
        let files = rules.lines().filter_map(|line| line.strip_suffix(':'));
        sources.extend(files.map(|file| PathBuf::from(file.replace("\\ ", " "))));
    }
    sources
}

/// The files that the build scripts of `packages` read, such as the patch of Lua.
fn build_script_inputs(program: &Path, packages: &Packages) -> BTreeSet<PathBuf> {
    let mut inputs = BTreeSet::new();
    for entry in fs::read_dir(program.with_file_name("build")).into_iter().flatten().flatten() {
        // Each run of a build script has a directory `PACKAGE-HASH`.
        let run = entry.file_name();
        let Some((name, _)) = run.to_str().and_then(|run| run.rsplit_once('-')) else { continue };
        let Some(package) = packages.get(&name.replace('-', "_")) else { continue };
        let output = fs::read_to_string(entry.path().join("output")).unwrap_or_default();
        let files = output.lines().filter_map(|line| line.split_once(":rerun-if-changed="));
        inputs.extend(files.map(|(_, file)| package.join(file)));
    }
    inputs
}
