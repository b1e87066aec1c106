//! Detects that a program is older than its sources.
//!
//! The sources come from the dep-info files that rustc writes beside each build. A listing of the source directories would also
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

/// The directories of packages, by their names.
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
        if packages.insert(name.to_owned(), package).is_some() {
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

/// The paths in `directory`, if it exists.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The directories of all builds of the package `name`, in the profile of `program`.
fn builds(program: &Path, name: &str) -> impl Iterator<Item = PathBuf> + use<> {
    entries(&program.with_file_name("build").join(name))
}

/// The files from which `program` and the libraries of `packages` were compiled.
fn compiled_files(program: &Path, packages: &Packages) -> BTreeSet<PathBuf> {
    let size = |path: &Path| fs::metadata(path).map(|file| file.len()).ok();
    let has_extension = |file: &Path, extension| file.extension().is_some_and(|it| it == extension);
    let mut sources = BTreeSet::new();
    for build in packages.keys().flat_map(|name| builds(program, name)) {
        let outputs = Vec::from_iter(entries(&build.join("out")));
        // Skip the builds of tests. The program is a link to its build, or a copy of it.
        if !outputs.iter().any(|file| has_extension(file, "rlib") || size(file) == size(program)) {
            continue;
        }
        for dep_info in outputs.iter().filter(|file| has_extension(file, "d")) {
            // The file has the syntax of make, with an empty rule for each source.
            let rules = fs::read_to_string(dep_info).unwrap_or_default();
            let files = rules.lines().filter_map(|line| line.strip_suffix(':'));
            sources.extend(files.map(|file| PathBuf::from(file.replace("\\ ", " "))));
        }
    }
    sources
}

/// The files that the build scripts of `packages` read, such as the patch of Lua.
fn build_script_inputs(program: &Path, packages: &Packages) -> BTreeSet<PathBuf> {
    let mut inputs = BTreeSet::new();
    for (name, package) in packages {
        for build in builds(program, name) {
            let output = fs::read_to_string(build.join("run/stdout")).unwrap_or_default();
            let files = output.lines().filter_map(|line| line.split_once(":rerun-if-changed="));
            inputs.extend(files.map(|(_, file)| package.join(file)));
        }
    }
    inputs
}
